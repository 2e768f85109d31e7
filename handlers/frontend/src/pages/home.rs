//! The home page: all products, a category, or search results.

use std::collections::BTreeSet;

use sdk::Outcome;
use sdk::http::{Form, Response, percent_encode};
use shop::Product;

use super::{Failure, cart_items, item_count};
use crate::Backends;
use crate::markup::{ad_list, escape, page, product_card};
use crate::prices::Prices;
use crate::session::Session;

pub(crate) fn home<W: Backends>(world: &W, session: &Session, query: &Form) -> Result<Response, Failure> {
    let silent = |error| Failure::HandlerUnavailable("catalog", error);
    let words = query.get("q");
    let category = query.get("category");
    let found = match words {
        "" => world.list_products().required("catalog").map_err(silent)?,
        words => world
            .search_products(words.to_owned())
            .required("catalog")
            .map_err(silent)?,
    };
    let categories = categories(&found, category);
    let shown = found
        .iter()
        .filter(|product| category.is_empty() || product.categories.iter().any(|c| c == category));
    let prices = Prices::new(world, session);
    let cards = shown
        .map(|product| product_card(product, &prices))
        .collect::<String>();
    let cart = cart_items(world, session);
    let ad_categories = if category.is_empty() { vec![] } else { vec![category.to_owned()] };
    let ads = world
        .get_ads(ad_categories)
        .optional(world, "ad")
        .unwrap_or_default();
    let (heading, intro) = heading(words, category);
    let grid = match cards.as_str() {
        "" => "<p id=\"nothing\">Nothing found. <a href=\"/\">Show all products</a>.</p>".to_owned(),
        cards => format!("<ul class=\"grid\" id=\"products\">{cards}</ul>"),
    };
    let main = format!("<h1>{heading}</h1>{intro}{categories}{}{grid}", ad_list(&ads));
    Ok(Response::html(
        200,
        page(world, session, "Home", cart.as_deref().map(item_count), &main),
    ))
}

fn heading(words: &str, category: &str) -> (String, &'static str) {
    match (words, category) {
        ("", "") => (
            "Packed for the next small adventure".to_owned(),
            "<p class=\"intro\">Lanterns, kettles, kites: things that last, chosen by people who use them.</p>",
        ),
        ("", category) => (format!("All for {}", escape(category)), ""),
        (words, _) => (format!("Results for “{}”", escape(words)), ""),
    }
}

fn categories(products: &[Product], current: &str) -> String {
    let all = products
        .iter()
        .flat_map(|product| &product.categories)
        .collect::<BTreeSet<_>>();
    let links = all.into_iter().map(|category| {
        let current_attribute = if category == current { " aria-current=\"page\"" } else { "" };
        format!(
            "<a href=\"/?category={}\"{current_attribute}>{}</a>",
            percent_encode(category),
            escape(category)
        )
    });
    let everything = if current.is_empty() { " aria-current=\"page\"" } else { "" };
    format!(
        "<nav class=\"categories\" aria-label=\"Categories\"><a href=\"/\"{everything}>All products</a>{}</nav>",
        links.collect::<String>()
    )
}
