//! The cart page: items, costs and the checkout form.

use sdk::Outcome;
use sdk::http::{Form, Response};
use shop::{Address, Card, CartFault, CheckoutFault, Item, Money, OrderRequest, Product};

use super::{Failure, item_count, order, recommended_products};
use crate::Backends;
use crate::markup::{escape, page, product_list};
use crate::prices::{Prices, format_money};
use crate::session::{PlacedOrder, Session};

/// Fields of the checkout form: name, label, autocomplete token and initial value. The card is fake, but its number
/// passes the checksum.
const FIELDS: [(&str, &str, &str, &str); 10] = [
    ("email", "E-mail", "email", "robin@harbour.example"),
    ("name", "Name", "name", "Robin Thimble"),
    ("street", "Street", "street-address", "3 Ferry Steps"),
    ("postcode", "Postcode", "postal-code", "4021"),
    ("city", "City", "address-level2", "Ternhaven"),
    ("country", "Country", "country-name", "Norway"),
    ("card_number", "Card number", "cc-number", "4539 1488 0343 6467"),
    ("card_month", "Month", "cc-exp-month", "1"),
    ("card_year", "Year", "cc-exp-year", "2039"),
    ("card_code", "Code", "cc-csc", "672"),
];

pub(crate) fn add_to_cart(
    world: &impl Backends,
    session: &Session,
    form: &Form,
) -> Result<Response, Failure> {
    let quantity = form
        .number("quantity")
        .ok_or_else(|| Failure::Invalid("The quantity is not a number".to_owned()))?;
    // Only existing products go into the cart, so every cart can be displayed and ordered.
    let product = super::product::find_product(world, form.get("product_id"))?;
    let added = world.add_item(
        session.id.clone(),
        Item {
            product_id: product.id,
            quantity,
        },
    );
    added.map_err(cart_failure)?;
    Ok(Response::see_other("/cart"))
}

/// Changes the quantity of one product. The button `remove` takes it out of the cart.
pub(crate) fn change_quantity(
    world: &impl Backends,
    session: &Session,
    form: &Form,
) -> Result<Response, Failure> {
    let quantity = match form.get("remove") {
        "" => form
            .number("quantity")
            .ok_or_else(|| Failure::Invalid("The quantity is not a number".to_owned()))?,
        _ => 0,
    };
    let product_id = form.get("product_id").to_owned();
    let changed = world.set_quantity(session.id.clone(), Item { product_id, quantity });
    changed.map_err(cart_failure)?;
    Ok(Response::see_other("/cart"))
}

pub(crate) fn empty_cart(world: &impl Backends, session: &Session) -> Result<Response, Failure> {
    world.empty_cart(session.id.clone()).map_err(cart_failure)?;
    Ok(Response::see_other("/cart"))
}

pub(crate) fn cart(world: &impl Backends, session: &Session) -> Result<Response, Failure> {
    let page = render(world, session, &Form::default(), None)?;
    Ok(Response::html(200, page))
}

pub(crate) fn checkout(world: &impl Backends, session: &Session, form: &Form) -> Result<Response, Failure> {
    let request = match request(session, form) {
        Ok(request) => request,
        Err(reason) => return Ok(Response::html(422, render(world, session, form, Some(&reason))?)),
    };
    match world.place_order(request) {
        Ok(order) => {
            let placed = PlacedOrder::new(&order, session);
            let page = order::confirmation(world, session, &order);
            Ok(Response::html(200, page).with_header("set-cookie", placed.to_cookie()))
        }
        // After a reload of the confirmation, the cart is empty.
        Err(CheckoutFault::CartEmpty) if session.last_order.is_some() => Ok(Response::see_other("/order")),
        Err(CheckoutFault::CartEmpty) => Ok(Response::see_other("/cart")),
        Err(CheckoutFault::Invalid(reason) | CheckoutFault::Declined(reason)) => {
            Ok(Response::html(422, render(world, session, form, Some(&reason))?))
        }
        Err(CheckoutFault::ShippingFailed(reason)) => Err(Failure::HandlerFailed("checkout", reason)),
        Err(CheckoutFault::CallFailed(error)) => Err(Failure::HandlerUnavailable("checkout", error)),
    }
}

fn request(session: &Session, form: &Form) -> Result<OrderRequest, String> {
    let text = |name: &str| form.get(name).to_owned();
    let month = form
        .number("card_month")
        .ok_or("the expiry month is not a number")?;
    let year = form
        .number("card_year")
        .ok_or("the expiry year is not a number")?;
    Ok(OrderRequest {
        user_id: session.id.clone(),
        currency: session.currency.clone(),
        email: text("email"),
        address: address(form),
        card: Card {
            number: text("card_number"),
            code: text("card_code"),
            expiry_month: month,
            expiry_year: year,
        },
    })
}

fn address(form: &Form) -> Address {
    let text = |name: &str| form.get(name).to_owned();
    Address {
        name: text("name"),
        street: text("street"),
        postcode: text("postcode"),
        city: text("city"),
        country: text("country"),
    }
}

/// Renders the page. After a rejected order, it includes the visitor's input and the reason.
fn render<W: Backends>(
    world: &W,
    session: &Session,
    form: &Form,
    refusal: Option<&str>,
) -> Result<String, Failure> {
    let items = world.get_cart(session.id.clone()).map_err(cart_failure)?;
    let prices = Prices::new(world, session);
    if items.is_empty() {
        let main = "<h1>Your cart</h1><p id=\"cart-empty\">Your cart is empty. \
                    <a href=\"/\">Browse the shop</a>.</p>";
        return Ok(page(world, session, "Your cart", Some(0), main));
    }
    let mut rows = String::new();
    let mut total = None;
    for item in &items {
        let product = super::product::find_product(world, &item.product_id)?;
        let price = prices.convert(&product.price);
        let cost = price.times(item.quantity).unwrap_or(price);
        rows.push_str(&row(&product, item.quantity, &cost));
        total = add_amount(total, cost);
    }
    if let Some(quote) = world
        .quote(address(form), items.clone())
        .optional(world, "shipping")
    {
        let shipping_cost = prices.convert(&quote);
        rows.push_str(&format!(
            "<tr class=\"carriage\"><th scope=\"row\" colspan=\"2\">Shipping</th><td id=\"shipping\">{}</td></tr>",
            escape(&format_money(&shipping_cost))
        ));
        total = add_amount(total, shipping_cost);
    }
    let total = total
        .map(|total| escape(&format_money(&total)))
        .unwrap_or_default();
    let recommended = recommended_products(world, items.iter().map(|item| item.product_id.clone()).collect());
    let main = format!(
        "<h1>Your cart</h1><div class=\"cart\"><section aria-label=\"Contents\"><table id=\"cart\">\
         <thead><tr><th scope=\"col\">Product</th><th scope=\"col\">Quantity</th><th scope=\"col\">Price</th></tr></thead>\
         <tbody>{rows}</tbody><tfoot><tr><th scope=\"row\" colspan=\"2\">Total</th><td id=\"total\">{total}</td></tr>\
         </tfoot></table><form action=\"/cart/empty\" method=\"post\"><button class=\"quiet\" id=\"empty-cart\">\
         Empty the cart</button></form></section>{}</div>{}",
        checkout_form(form, refusal),
        product_list("recommendations", "You may also like", &recommended, &prices)
    );
    Ok(page(world, session, "Your cart", Some(item_count(&items)), &main))
}

fn row(product: &Product, quantity: u32, cost: &Money) -> String {
    let id = escape(&product.id);
    let name = escape(&product.name);
    let cost = escape(&format_money(cost));
    format!(
        "<tr data-product=\"{id}\"><th scope=\"row\"><a href=\"/product/{id}\">\
         <img src=\"/pictures/{id}.svg\" alt=\"\" width=\"64\" height=\"48\">{name}</a></th>\
         <td data-quantity=\"{quantity}\"><form class=\"quantity\" action=\"/cart/quantity\" method=\"post\">\
         <input type=\"hidden\" name=\"product_id\" value=\"{id}\"><input type=\"number\" name=\"quantity\" min=\"0\" max=\"999\" \
         value=\"{quantity}\" aria-label=\"Quantity of {name}\" required><button class=\"quiet\">Update</button>\
         <button class=\"quiet\" name=\"remove\" value=\"1\" aria-label=\"Remove {name}\">Remove</button></form></td><td>{cost}</td></tr>"
    )
}

/// Adds an amount to a total. Returns `None` if the currencies differ, which happens if the currency handler fails in
/// between.
fn add_amount(total: Option<Money>, more: Money) -> Option<Money> {
    match total {
        None => Some(more),
        Some(total) => total.plus(&more),
    }
}

fn checkout_form(form: &Form, refusal: Option<&str>) -> String {
    let alert = refusal.map(|reason| {
        format!(
            "<p class=\"alert\" id=\"refusal\" role=\"alert\">{}.</p>",
            escape(reason)
        )
    });
    let fields = FIELDS.iter().map(|(name, label, autocomplete, sample)| {
        let typed = form.get(name);
        // Card data is not sent back, so a rejected card must be typed again.
        let value = if typed.is_empty() || name.starts_with("card_") { sample } else { &typed };
        let kind = if *name == "email" { "email" } else { "text" };
        format!(
            "<label class=\"{name}\">{label} <input type=\"{kind}\" name=\"{name}\" value=\"{}\" \
             autocomplete=\"{autocomplete}\" required></label>",
            escape(value)
        )
    });
    format!(
        "<section aria-labelledby=\"buy-title\"><h2 id=\"buy-title\">Checkout</h2>{}\
         <form action=\"/cart/checkout\" method=\"post\" class=\"checkout\" id=\"checkout\">{}\
         <button id=\"place-order\">Place order</button>\
         <p class=\"detail\">Demo: the card is fake and nothing is charged.</p></form></section>",
        alert.unwrap_or_default(),
        fields.collect::<String>()
    )
}

fn cart_failure(fault: CartFault) -> Failure {
    match fault {
        CartFault::Invalid(reason) => Failure::Invalid(format!("Cart: {reason}")),
        CartFault::Storage(reason) => Failure::HandlerFailed("cart", reason),
        CartFault::Busy => {
            Failure::HandlerFailed("cart", "others changed the cart at the same time".to_owned())
        }
        CartFault::CallFailed(error) => Failure::HandlerUnavailable("cart", error),
    }
}
