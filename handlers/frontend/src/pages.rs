//! Pages and their forms. Forms redirect to a page, so that going back or reloading does not repeat them. Only a placed
//! order is rendered directly, because it is stored nowhere. A reload then redirects to a page with its numbers.

mod cart;
mod failure;
mod home;
mod order;
mod product;

use sdk::http::{Form, Response};
use sdk::{Log, Outcome};
use shop::{Cart, Catalog, Item, Product, Recommendation};

pub(crate) use cart::{add_to_cart, cart, change_quantity, checkout, empty_cart};
pub(crate) use failure::{Failure, failure};
pub(crate) use home::home;
pub(crate) use order::last_order;
pub(crate) use product::product;

use crate::markup::escape;
use crate::session::{Session, cookie, is_currency};

pub(crate) fn switch_currency(form: &Form) -> Response {
    let currency = form.get("currency");
    let back = form.get("back");
    let elsewhere = !back.starts_with('/') || back.starts_with("//") || back.contains(['\\', '\r', '\n']);
    let response = Response::see_other(if elsewhere { "/" } else { back });
    if is_currency(currency) {
        response.with_header("set-cookie", cookie("currency", currency))
    } else {
        response
    }
}

/// Links to the trace of an order or a request. The ingress redirects the link to the web UI.
fn trace_link(trace_id: Option<&str>, subject: &str) -> String {
    let link = trace_id.map(|id| {
        let id = escape(id);
        format!(
            "<p><a id=\"trace\" href=\"/~ingress/traces/{id}\">See how Cleave handled this {subject}</a></p>"
        )
    });
    link.unwrap_or_default()
}

/// Returns the items in the cart, for pages that work without them.
fn cart_items(world: &(impl Cart + Log), session: &Session) -> Option<Vec<Item>> {
    world.get_cart(session.id.clone()).optional(world, "cart")
}

fn item_count(items: &[Item]) -> u32 {
    items
        .iter()
        .fold(0, |sum, item| sum.saturating_add(item.quantity))
}

/// Returns products that go with the given ones, or none if the recommendation handler fails.
fn recommended_products(
    world: &(impl Catalog + Recommendation + Log),
    product_ids: Vec<String>,
) -> Vec<Product> {
    let ids = world
        .list_recommendations(product_ids.clone())
        .optional(world, "recommendation")
        .unwrap_or_default();
    ids.into_iter()
        // A constant fallback does not know what the visitor already sees.
        .filter(|id| !product_ids.contains(id))
        .filter_map(|id| world.get_product(id).optional(world, "catalog"))
        .collect()
}
