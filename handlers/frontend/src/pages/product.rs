//! The product page.

use sdk::Outcome;
use sdk::http::Response;
use shop::{Catalog, CatalogFault, Product};

use super::{Failure, cart_items, item_count, recommended_products};
use crate::Backends;
use crate::markup::{ad_list, escape, page, product_list};
use crate::prices::Prices;
use crate::session::Session;

pub(crate) fn product<W: Backends>(world: &W, session: &Session, id: &str) -> Result<Response, Failure> {
    let product = find_product(world, id)?;
    let prices = Prices::new(world, session);
    let offer = product_details(&product, &prices.format_converted(&product.price));
    let cart = cart_items(world, session);
    let known = cart.iter().flatten().map(|item| item.product_id.clone());
    let recommended = recommended_products(world, known.chain([product.id.clone()]).collect());
    let ads = world
        .get_ads(product.categories.clone())
        .optional(world, "ad")
        .unwrap_or_default();
    let recommendations = product_list("recommendations", "You may also like", &recommended, &prices);
    let main = format!("{offer}{recommendations}{}", ad_list(&ads));
    Ok(Response::html(
        200,
        page(
            world,
            session,
            &product.name,
            cart.as_deref().map(item_count),
            &main,
        ),
    ))
}

/// Returns the product with this id, which comes from the client.
pub(super) fn find_product(world: &impl Catalog, id: &str) -> Result<Product, Failure> {
    match world.get_product(id.to_owned()) {
        Err(CatalogFault::NotFound(id)) => Err(Failure::NotFound(format!("We do not sell “{id}”"))),
        result => result
            .required("catalog")
            .map_err(|error| Failure::HandlerUnavailable("catalog", error)),
    }
}

fn product_details(product: &Product, price: &str) -> String {
    let id = escape(&product.id);
    let name = escape(&product.name);
    let summary = escape(&product.summary);
    let texts = product
        .description
        .iter()
        .map(|text| format!("<p>{}</p>", escape(text)))
        .collect::<String>();
    let categories = product.categories.iter().map(|category| {
        let category = escape(category);
        format!("<a href=\"/?category={category}\">{category}</a>")
    });
    let categories = categories.collect::<Vec<_>>().join(", ");
    let price = escape(price);
    format!(
        "<article class=\"offer\" data-product=\"{id}\">\
         <img src=\"/pictures/{id}.svg\" alt=\"Drawing: {name}\" width=\"480\" height=\"360\">\
         <div><h1>{name}</h1><p class=\"intro\">{summary}</p><p class=\"price\" id=\"price\">{price}</p>\
         <form action=\"/cart\" method=\"post\" class=\"buy\"><input type=\"hidden\" name=\"product_id\" value=\"{id}\">\
         <label>Quantity <input type=\"number\" name=\"quantity\" value=\"1\" min=\"1\" max=\"99\" required></label>\
         <button id=\"add-to-cart\">Add to cart</button></form>{texts}\
         <p class=\"detail\">Categories: {categories}</p></div></article>"
    )
}
