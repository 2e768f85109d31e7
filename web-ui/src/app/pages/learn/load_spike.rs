//! Tour step in which a queue absorbs a load spike: many orders arrive at once and their emails are sent slowly.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use cleave_protocol::api::endpoints;
use leptos::task::spawn_local;
use serde_json::json;

use super::actions::{EMAIL_QUEUE, OnProgress, get};
use super::changes::{change_placement, queue_emails};
use super::result::StepResult;
use super::shop;
use crate::app::waiting::{TIMEOUT_MS, sleep};
use crate::format;
use crate::series::Series;

/// Number of customers who order at the same time. Each places several orders in sequence.
const BUYERS: usize = 5;
const PURCHASES_PER_BUYER: usize = 4;
/// One-way delay to the email handler. It is the maximum that a placement accepts.
const EMAIL_DELAY: &str = "200ms";
const POLL_INTERVAL_MS: u64 = 80;

/// Progress of the orders.
#[derive(Default)]
struct PurchaseStats {
    done: Cell<usize>,
    /// Total time of all orders, in ns.
    total_ns: Cell<u64>,
    error: RefCell<Option<String>>,
}

/// Runs the step.
pub async fn absorb_spike(report: OnProgress<'_>) -> Result<StepResult, String> {
    const ALL: usize = BUYERS * PURCHASES_PER_BUYER;
    queue_emails(report).await?;
    report("Moving the email handler far away …".to_owned());
    // The delay of a queued edge has no effect. This one applies between all nodes, and `email` has the only other one.
    change_placement(json!({ "mode": "groups", "groups": [["email"]], "delay": EMAIL_DELAY })).await?;
    let product = shop::first_product().await?;
    let orders = Rc::new(PurchaseStats::default());
    let began = js_sys::Date::now();
    for buyer in 0..BUYERS {
        spawn_local(buy(Rc::clone(&orders), product.clone(), buyer));
    }
    let mut line = Series::default();
    let mut highest = 0;
    let mut bought = None;
    loop {
        let waiting = queue_depth().await?;
        highest = highest.max(waiting);
        line.push(waiting as f64);
        if let Some(error) = orders.error.take() {
            return Err(error);
        }
        let now = js_sys::Date::now();
        let done = orders.done.get();
        if done == ALL {
            bought = bought.or(Some((now, waiting)));
        }
        match bought {
            Some(_) if waiting == 0 => break,
            Some(_) => report(format!("All orders placed; {} waiting …", emails(waiting))),
            None => report(format!(
                "{done} of {ALL} orders placed, {} waiting …",
                emails(waiting)
            )),
        }
        if now - began > TIMEOUT_MS as f64 {
            return Err(format!(
                "{done} of {ALL} orders placed, {} waiting.",
                emails(waiting)
            ));
        }
        sleep(POLL_INTERVAL_MS).await;
    }
    let (ended, left) = bought.unwrap_or((began, 0));
    let since = |from: f64, to: f64| format::age((to - from).max(0.0) as u64);
    let finding = format!("{} piled up, and no customer waited for them.", emails(highest));
    let mut result = StepResult::new(finding)
        .claim(
            highest > 1,
            "No emails piled up: the orders came too slowly on this busy machine.",
        )
        .duration("time per order", orders.total_ns.get() / ALL as u64)
        .number("all orders", since(began, ended))
        .number("emails still queued then", format::count(left))
        .number(
            "last email sent",
            format!("{} later", since(ended, js_sys::Date::now())),
        )
        .link("/queues/checkout.email", "The queue")
        .link("/", "The map");
    result.series = Some(line);
    Ok(result)
}

async fn buy(orders: Rc<PurchaseStats>, product: String, buyer: usize) {
    for number in 0..PURCHASES_PER_BUYER {
        let customer = buyer * PURCHASES_PER_BUYER + number;
        match shop::buy(&product, customer, "wren@harbour.example").await {
            Ok(reply) => orders.total_ns.set(orders.total_ns.get() + reply.duration_ns),
            Err(error) => {
                orders.error.replace(Some(error));
                return;
            }
        }
        orders.done.set(orders.done.get() + 1);
    }
}

fn emails(count: u64) -> String {
    format::plural(count, "email", "emails")
}

/// Returns the number of emails that are not sent yet.
async fn queue_depth() -> Result<u64, String> {
    let queues = get(&endpoints::QUEUES).await?;
    let queue = queues
        .items
        .iter()
        .find(|queue| queue.name.as_str() == EMAIL_QUEUE);
    Ok(queue.map_or(0, |queue| queue.ready + queue.delayed + queue.leased))
}
