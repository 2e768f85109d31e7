//! The confirmation page after an order, and the page with the numbers of the last order.

use shop::{Order, OrderItem};

use sdk::http::Response;

use super::{Failure, recommended_products, trace_link};
use crate::Backends;
use crate::markup::{escape, page, product_list};
use crate::prices::{Prices, format_money};
use crate::session::Session;

pub(crate) fn confirmation<W: Backends>(world: &W, session: &Session, order: &Order) -> String {
    let rows = order.items.iter().map(row).collect::<String>();
    let address = &order.address;
    let recommended = recommended_products(
        world,
        order.items.iter().map(|item| item.product_id.clone()).collect(),
    );
    let recommendations = product_list(
        "recommendations",
        "You may also like",
        &recommended,
        &Prices::new(world, session),
    );
    let main = format!(
        "<h1>Thank you for your order</h1><section class=\"receipt\" aria-label=\"Order\"><dl>\
         <dt>Order</dt><dd id=\"order-id\">{}</dd><dt>Tracking no.</dt><dd id=\"tracking-id\">{}</dd>\
         <dt>Payment ref.</dt><dd id=\"transaction-id\">{}</dd><dt>To</dt><dd>{}, {}, {} {}, {}</dd></dl>\
         <table><thead><tr><th scope=\"col\">Product</th><th scope=\"col\">Quantity</th><th scope=\"col\">Price</th></tr>\
         </thead><tbody>{rows}<tr class=\"carriage\"><th scope=\"row\" colspan=\"2\">Shipping</th><td>{}</td></tr></tbody>\
         <tfoot><tr><th scope=\"row\" colspan=\"2\">Total</th><td id=\"total\">{}</td></tr></tfoot></table>\
         <p>A confirmation is on its way to your inbox. <a href=\"/\">Continue shopping</a></p>{}</section>{recommendations}",
        escape(&order.order_id),
        escape(&order.tracking_id),
        escape(&order.transaction_id),
        escape(&address.name),
        escape(&address.street),
        escape(&address.postcode),
        escape(&address.city),
        escape(&address.country),
        escape(&format_money(&order.shipping)),
        escape(&format_money(&order.total)),
        trace_link(session.trace_id.as_deref(), "order"),
    );
    page(world, session, "Thank you", Some(0), &main)
}

/// Shows the numbers of the last order of this visitor.
pub(crate) fn last_order(world: &impl Backends, session: &Session) -> Result<Response, Failure> {
    let order = session
        .last_order
        .as_ref()
        .ok_or_else(|| Failure::NotFound("There is no recent order".to_owned()))?;
    let main = format!(
        "<h1>Your last order</h1><section class=\"receipt\" aria-label=\"Order\"><dl>\
         <dt>Order</dt><dd id=\"order-id\">{}</dd><dt>Tracking no.</dt><dd id=\"tracking-id\">{}</dd></dl>\
         <p>The confirmation in your inbox has the details. <a href=\"/\">Continue shopping</a></p>{}</section>",
        escape(&order.order_id),
        escape(&order.tracking_id),
        trace_link(order.trace_id.as_deref(), "order"),
    );
    Ok(Response::html(
        200,
        page(world, session, "Your last order", None, &main),
    ))
}

fn row(item: &OrderItem) -> String {
    let id = escape(&item.product_id);
    let name = escape(&item.name);
    format!(
        "<tr data-product=\"{id}\"><th scope=\"row\"><a href=\"/product/{id}\">{name}</a></th><td>{}</td><td>{}</td></tr>",
        item.quantity,
        escape(&format_money(&item.cost))
    )
}
