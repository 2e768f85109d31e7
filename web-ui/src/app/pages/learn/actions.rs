//! Actions of the tour's steps. They change the placement, call the shop or kill a process, and measure the effect. Each
//! one checks the claims of its text on its own calls.
//!
//! All actions use the public API. Their changes end with the tour's lease, see `changes`.

use std::cell::RefCell;
use std::rc::Rc;

use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::lessons::LessonChange;
use cleave_protocol::api::nodes::{Node, NodeState};
use cleave_protocol::api::queues::Message;
use cleave_protocol::{CallerStages, HandlerName, Span, TraceId, Transport};
use leptos::task::spawn_local;
use serde_json::json;

use super::changes::{change_placement, own_email, pause_emails, queue_emails};
use super::result::StepResult;
use super::{load_spike, overhead, protocols, shop};
use crate::app::api::{self, problem_text};
use crate::app::lesson::Lesson;
use crate::app::waiting::{TIMEOUT_MS, poll_until, sleep};
use crate::format;
use crate::steps;

/// Number of calls per measurement.
const SAMPLE_CALLS: usize = 12;
/// Time for which an email is held in its queue, in ms.
const PAUSE_MS: u64 = 1_000;
/// Longest pause of the queue while the order is placed, in ms. It also ends if the page is reloaded meanwhile.
const ORDER_PAUSE_MS: u64 = 10_000;
/// One-way delay to the distant catalog, in ms.
const DISTANCE_MS: u64 = 20;
/// Edges that the tour uses.
const CATALOG_EDGE: &str = "recommendation -> shop:catalog/catalog";
pub(super) const EMAIL_EDGE: &str = "checkout -> shop:email/email";
pub(super) const EMAIL_QUEUE: &str = "checkout.email";

const MOVED_MEANWHILE: &str = "The calls took another way, because the placement was changed meanwhile.";

pub(super) type OnProgress<'a> = &'a dyn Fn(String);

/// Runs a step.
pub async fn run_step(number: u8, report: OnProgress<'_>) -> Result<StepResult, String> {
    match number {
        1 => nine_steps(report).await,
        2 => compare_placements(report).await,
        3 => split(report).await,
        4 => kill_node(report).await,
        5 => load_spike::absorb_spike(report).await,
        6 => retry_dead_message(report).await,
        7 => follow_queued_message(report).await,
        8 => add_network_delay(report).await,
        9 => overhead::show_overhead(report).await,
        _ => protocols::compare(report).await,
    }
}

pub(super) async fn get<Q, T: serde::de::DeserializeOwned>(
    endpoint: &Endpoint<Q, (), T>,
) -> Result<T, String> {
    api::fetch(endpoint).await.map_err(problem_text)
}

async fn nine_steps(report: OnProgress<'_>) -> Result<StepResult, String> {
    report("Calling recommendation, which calls the catalog …".to_owned());
    let call = MeasuredCall::read(shop::recommend().await?.trace_id).await?;
    let span = &call.span;
    let finding = format!(
        "{} took {}, in nine steps.",
        span.name,
        format::duration(span.duration_ns)
    );
    let steps = call.steps();
    let sum = steps::total(&steps);
    let result = StepResult::new(finding)
        .claim(
            sum.abs_diff(span.duration_ns) <= span.duration_ns / 100,
            "The steps do not add up to the call.",
        )
        .duration("sum of the steps", sum)
        .trace(span.trace_id, "The trace");
    Ok(StepResult { steps, ..result })
}

/// A call of the catalog.
struct MeasuredCall {
    span: Span,
    stages: CallerStages,
}

impl MeasuredCall {
    /// Waits for the call in the trace of a recommendation.
    async fn read(trace: TraceId) -> Result<Self, String> {
        let find = |detail: &_| shop::find_client_span(detail, "recommendation");
        let (_, (span, stages)) = shop::wait_for_trace(trace, find).await?;
        // The recommendation can respond without the catalog, for example after a timeout of the user's policy.
        if let Some(reason) = span.reason() {
            return Err(format!("The call of the catalog did not succeed: {reason}"));
        }
        Ok(Self { span, stages })
    }

    fn has_left_process(&self) -> bool {
        self.span.transport.is_some_and(Transport::is_between_nodes)
    }

    fn steps(&self) -> Vec<steps::CallStep> {
        steps::steps(&self.stages, self.span.connect_ns(), "catalog")
    }
}

/// Makes several calls, and returns the one with the median duration. Stored calls of earlier steps had
/// other placements, so they do not count.
async fn measure_calls(report: OnProgress<'_>, label: &str) -> Result<MeasuredCall, String> {
    let mut traces = Vec::new();
    for number in 1..=SAMPLE_CALLS {
        report(format!("{label}: call {number} of {SAMPLE_CALLS} …"));
        traces.push(shop::recommend().await?.trace_id);
    }
    let mut calls = Vec::new();
    for trace in traces {
        calls.push(MeasuredCall::read(trace).await?);
    }
    calls.sort_by_key(|call| call.span.duration_ns);
    Ok(calls.swap_remove(SAMPLE_CALLS / 2))
}

async fn compare_placements(report: OnProgress<'_>) -> Result<StepResult, String> {
    move_together(report).await?;
    let together = measure_calls(report, "Together").await?;
    move_apart(report).await?;
    let apart = measure_calls(report, "Apart").await?;
    let times = apart.span.duration_ns as f64 / together.span.duration_ns.max(1) as f64;
    let finding = format!("Apart, the same call takes {}× as long.", format::ratio(times));
    let run = |call: &MeasuredCall| format::duration(call.stages.callee.run);
    let transit = |call: &MeasuredCall| format::duration(call.stages.travel);
    Ok(StepResult::new(finding)
        .claim(
            apart.has_left_process() && !together.has_left_process(),
            MOVED_MEANWHILE,
        )
        .claim(
            times > 1.0 && apart.stages.travel > together.stages.travel,
            "The call apart was not slower. Other work on this machine has delayed the calls together.",
        )
        .duration("together, median", together.span.duration_ns)
        .duration("apart, median", apart.span.duration_ns)
        .number(
            "steps 3 and 8",
            format!("{} → {}", transit(&together), transit(&apart)),
        )
        .number("function", format!("{} → {}", run(&together), run(&apart)))
        .trace(together.span.trace_id, "A call together")
        .trace(apart.span.trace_id, "A call apart")
        .link("/", "The map"))
}

pub(super) async fn move_together(report: OnProgress<'_>) -> Result<(), String> {
    report("Moving all handlers into one process …".to_owned());
    change_placement(json!({ "mode": "together" })).await
}

pub(super) async fn move_apart(report: OnProgress<'_>) -> Result<(), String> {
    report("Moving each handler into its own process …".to_owned());
    change_placement(json!({ "mode": "apart" })).await
}

pub(super) async fn split_catalog(report: OnProgress<'_>) -> Result<(), String> {
    report("Moving the catalog into its own process …".to_owned());
    change_placement(json!({ "mode": "groups", "groups": [["catalog"]] })).await
}

/// Splits the catalog off while it is called. Returns the number of these calls, and of those that failed.
async fn split_under_calls(report: OnProgress<'_>) -> Result<(u64, u64), String> {
    move_together(report).await?;
    report("Moving the catalog into its own process, while it is called …".to_owned());
    let outcome = Rc::new(RefCell::new(None));
    let slot = Rc::clone(&outcome);
    spawn_local(async move {
        slot.replace(Some(split_catalog(&|_| ()).await));
    });
    let mut calls = 0;
    let mut failed = 0;
    loop {
        calls += 1;
        failed += u64::from(shop::first_product().await.is_err());
        if let Some(switched) = outcome.take() {
            return switched.map(|()| (calls, failed));
        }
        sleep(10).await;
    }
}

async fn split(report: OnProgress<'_>) -> Result<StepResult, String> {
    let (calls, failed) = split_under_calls(report).await?;
    let typical = measure_calls(report, "Split").await?;
    let nodes = get(&endpoints::NODES).await?;
    let child = nodes.items.iter().find(|node| has_catalog(node));
    let finding = format!(
        "The catalog moved from the shared process into its own; calls reach it over {}.",
        typical.span.transport.ok_or("No call was recorded.")?.as_str()
    );
    Ok(StepResult::new(finding)
        .claim(typical.has_left_process(), MOVED_MEANWHILE)
        .claim(
            failed == 0,
            "Calls failed during the switch. Does a policy or other load limit the catalog?",
        )
        .number(
            "failed during the switch",
            format!("{failed} of {}", format::plural(calls, "call", "calls")),
        )
        .number(
            "process ID",
            child.map_or_else(String::new, |node| node.pid.to_string()),
        )
        .duration("call, median", typical.span.duration_ns)
        .duration("in transit", typical.stages.travel)
        .trace(typical.span.trace_id, "A call")
        .link("/", "The map")
        .link("/nodes", "The nodes"))
}

fn has_catalog(node: &Node) -> bool {
    node.handlers.iter().any(|name| name.as_str() == "catalog")
}

async fn kill_node(report: OnProgress<'_>) -> Result<StepResult, String> {
    // Otherwise the catalog could keep a process of the user, which the node would refuse to kill.
    move_together(report).await?;
    split_catalog(report).await?;
    let catalog = async || {
        let nodes = get(&endpoints::NODES).await?;
        Ok(nodes.items.into_iter().find(has_catalog))
    };
    let before = poll_until("the catalog's node", catalog).await?;
    report(format!("Killing process {} …", before.pid));
    let handler = HandlerName::parse("catalog").map_err(|error| error.to_string())?;
    Lesson::Tour.change(LessonChange::Kill(handler)).await?;
    let began = js_sys::Date::now();
    let mut failed = 0_u64;
    let mut others_failed = 0_u64;
    let mut attempts = 0_u64;
    let after = loop {
        attempts += 1;
        // Only success or failure matters here.
        if shop::first_product().await.is_err() {
            failed += 1;
        }
        let other = shop::call("shop:currency/currency", "supported-currencies", json!({}));
        others_failed += u64::from(other.await.is_err());
        let now = catalog().await?;
        let is_back = |node: &Node| node.state == NodeState::Ready && node.incarnation > before.incarnation;
        if let Some(node) = now.filter(is_back)
            && shop::first_product().await.is_ok()
        {
            break node;
        }
        if js_sys::Date::now() - began > TIMEOUT_MS as f64 {
            return Err("The catalog did not restart.".to_owned());
        }
        report(format!(
            "{failed} of {} to the catalog failed so far …",
            format::plural(attempts, "call", "calls")
        ));
        sleep(60).await;
    };
    let away = (js_sys::Date::now() - began) as u64;
    let finding = format!("The catalog restarted on its own after {}.", format::age(away));
    Ok(StepResult::new(finding)
        .claim(
            failed > 0,
            "No call failed: the catalog was back before one arrived.",
        )
        .claim(
            others_failed == 0,
            "Calls of currency failed too. Does a policy or other load limit it?",
        )
        .number("failed calls of catalog", format!("{failed} of {attempts}"))
        .number(
            "failed calls of currency",
            format!("{others_failed} of {attempts}"),
        )
        .number(
            "process ID before → now",
            format!("{} → {}", before.pid, after.pid),
        )
        .number("starts", format::count(after.incarnation))
        .link("/nodes", "Events")
        .link("/traces?status=error", "Failed calls"))
}

async fn retry_dead_message(report: OnProgress<'_>) -> Result<StepResult, String> {
    queue_emails(report).await?;
    let product = shop::first_product().await?;
    // The checkout accepts this address, but no email can be sent to it.
    let reply = shop::buy(&product, 0, "wren@nowhere").await?;
    own_email(reply.trace_id).await?;
    let path = endpoints::MESSAGES.at(EMAIL_QUEUE).with("limit", 20);
    let ours = |message: &Message| message.trace.is_some_and(|link| link.trace_id == reply.trace_id);
    let dead_message = poll_until(
        "the email to be given up on (the backoff between attempts grows)",
        async || {
            for state in ["ready", "leased", "dead"] {
                let page = get(&path.with("state", state)).await?;
                let Some(message) = page.items.into_iter().find(ours) else {
                    continue;
                };
                if state == "dead" {
                    return Ok(Some(message));
                }
                let why = message
                    .last_error
                    .map_or_else(String::new, |error| format!(": {}", error.message));
                report(format!("Attempt {} of {}{why} …", message.attempt, message.tries));
            }
            Ok(None)
        },
    );
    let message = dead_message.await?;
    let error = message.last_error.map_or_else(String::new, |error| error.message);
    let finding = format!(
        "After {} the message is dead; the order still stands.",
        format::plural(message.attempt.into(), "attempt", "attempts")
    );
    let result = StepResult::new(finding)
        .claim(
            message.attempt > 1,
            "The message was not tried again. Its edge needs two or more tries.",
        )
        .duration("order", reply.duration_ns)
        .number("last error", error)
        .link("/queues/checkout.email", "Open the dead message")
        .trace(reply.trace_id, "Trace of the order");
    Ok(match message.attempt_trace {
        Some(link) => result.trace(link.trace_id, "Trace of the last attempt"),
        None => result,
    })
}

async fn follow_queued_message(report: OnProgress<'_>) -> Result<StepResult, String> {
    queue_emails(report).await?;
    report("Placing an order …".to_owned());
    let product = shop::first_product().await?;
    pause_emails(ORDER_PAUSE_MS).await?;
    let reply = shop::buy(&product, 0, "wren@harbour.example").await;
    // Also after an order that failed.
    pause_emails(PAUSE_MS).await?;
    let reply = reply?;
    report("Sending the email …".to_owned());
    let (detail, linked) = shop::wait_for_trace(reply.trace_id, |detail| {
        let mut linked = detail.linked.iter();
        // The wait is known only when the span that sent the message has arrived.
        linked
            .find(|linked| linked.follows && detail.summary.missing == 0)
            .cloned()
    })
    .await?;
    let finding = format!(
        "The order took {}. Its email waited {} in the queue, and has a trace of its own.",
        format::duration(detail.summary.duration_ns),
        format::duration(linked.wait_ns)
    );
    Ok(StepResult::new(finding)
        .claim(
            linked.wait_ns >= PAUSE_MS * 1_000_000,
            "The email did not wait: the queue was resumed meanwhile.",
        )
        .duration("wait in the queue", linked.wait_ns)
        .number("spans", format::count(detail.summary.spans.into()))
        .duration("email", linked.duration_ns)
        .trace(reply.trace_id, "Trace of the order")
        .trace(linked.trace_id, "Trace of the email"))
}

async fn add_network_delay(report: OnProgress<'_>) -> Result<StepResult, String> {
    split_catalog(report).await?;
    let near = measure_calls(report, "Near").await?;
    report(format!("Moving the catalog {DISTANCE_MS} ms away …"));
    let delay = json!({ CATALOG_EDGE: { "delay": format!("{DISTANCE_MS}ms") } });
    change_placement(json!({ "mode": "groups", "groups": [["catalog"]], "edges": delay })).await?;
    let far = measure_calls(report, "Far").await?;
    let finding = format!(
        "The call takes {}, {} of it in transit.",
        format::duration(far.span.duration_ns),
        format::duration(far.stages.travel)
    );
    let mut result = StepResult::new(finding)
        .claim(far.stages.travel >= 2 * DISTANCE_MS * 1_000_000, MOVED_MEANWHILE)
        .claim(
            far.span.duration_ns > near.span.duration_ns,
            "The near calls were as slow. This machine is busy with other work.",
        )
        .duration("near, median", near.span.duration_ns)
        .duration("far, median", far.span.duration_ns)
        .duration("function", far.stages.callee.run)
        .trace(near.span.trace_id, "A call near")
        .trace(far.span.trace_id, "A call far")
        .link("/edges", "The edges");
    result.steps = far.steps();
    Ok(result)
}
