//! Settings that the tour changes: the placement, and the delivery of the edge to the email handler.
//!
//! The browser stores the previous settings before the first change, until they are restored. So they can also be
//! restored after the page was closed.

use std::cell::Cell;

use cleave_protocol::api::edges::{Delivery, DeliveryChange};
use cleave_protocol::api::endpoints;
use serde_json::{Value, json};

use super::actions::{EMAIL_EDGE, OnProgress, get};
use super::load_spike::queue_depth;
use crate::app::api::{self, problem_text};
use crate::app::browser_storage::{store, stored};
use crate::app::waiting::{poll_until, submit_placement};

const PLACEMENT_KEY: &str = "cleave.learn.before";
/// Set while the tour has queued an edge that was not queued before.
const DELIVERY_KEY: &str = "cleave.learn.queued";

thread_local! {
    /// True while settings are being restored.
    static IS_RESTORING: Cell<bool> = const { Cell::new(false) };
    /// True while another page is open. A step that still runs must not change settings then.
    static IS_LEFT: Cell<bool> = const { Cell::new(false) };
}

/// Allows or forbids changes by steps that still run.
pub fn set_left(is_left: bool) {
    IS_LEFT.set(is_left);
}

fn check_open() -> Result<(), String> {
    if IS_LEFT.get() { Err("The tour was left.".to_owned()) } else { Ok(()) }
}

/// Returns true if there are settings to restore.
pub fn is_changed() -> bool {
    !stored(PLACEMENT_KEY).is_empty() || !stored(DELIVERY_KEY).is_empty()
}

/// Requests a placement and waits until it is active. Stores the previous placement.
pub async fn change_placement(wanted: Value) -> Result<(), String> {
    let status = get(&endpoints::PLACEMENT).await?;
    check_open()?;
    if stored(PLACEMENT_KEY).is_empty() {
        let before = serde_json::to_value(&status.desired).unwrap_or_default();
        store(PLACEMENT_KEY, &with_all_parts(before).to_string());
    }
    submit_placement(&with_all_parts(wanted)).await
}

/// Adds the missing parts of a placement as empty ones, because the server would keep their current values.
fn with_all_parts(mut placement: Value) -> Value {
    for part in ["replicas", "edges"] {
        if placement.get(part).is_none() {
            placement[part] = json!({});
        }
    }
    placement
}

/// Queues the calls of the checkout to the email handler, unless they are queued already.
pub async fn queue_emails(report: OnProgress<'_>) -> Result<(), String> {
    let handlers = get(&endpoints::HANDLERS).await?;
    check_open()?;
    let email = handlers
        .items
        .iter()
        .find(|handler| handler.name.as_str() == "email");
    let mut callers = email.into_iter().flat_map(|email| &email.callers);
    if callers.any(|caller| caller.handler.as_str() == "checkout" && caller.queued) {
        return Ok(());
    }
    report("Putting a queue in front of the email handler …".to_owned());
    store(DELIVERY_KEY, "true");
    set_delivery(Delivery::Queue).await
}

async fn set_delivery(via: Delivery) -> Result<(), String> {
    let edge = EMAIL_EDGE.parse()?;
    let sent = api::send(&endpoints::SET_DELIVERY, &DeliveryChange { edge, via }).await;
    sent.map_err(problem_text)
}

/// Restores the settings from before the tour. Messages in the queue are delivered first.
pub async fn restore() -> Result<(), String> {
    if IS_RESTORING.replace(true) {
        return Ok(());
    }
    let restored = restore_changed().await;
    IS_RESTORING.set(false);
    restored
}

async fn restore_changed() -> Result<(), String> {
    let before: Value = serde_json::from_str(&stored(PLACEMENT_KEY)).unwrap_or_default();
    if before.is_object() {
        submit_placement(&before).await?;
    }
    store(PLACEMENT_KEY, "");
    if !stored(DELIVERY_KEY).is_empty() {
        let is_empty = async || Ok((queue_depth().await? == 0).then_some(()));
        poll_until("the queue to be empty", is_empty).await?;
        set_delivery(Delivery::Call).await?;
    }
    store(DELIVERY_KEY, "");
    Ok(())
}
