//! Effects of the buttons: calls of participants, and faults. Everything uses the public API.

mod measured_order;

use cleave_protocol::api::calls::{CallReply, CallRequest};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::faults::HandlerFault;
use cleave_protocol::api::lessons::LessonChange;
use cleave_protocol::{HandlerName, TraceId};
use futures_util::future::join_all;
use leptos::prelude::*;
use serde_json::{Value, json};

use self::measured_order::MeasuredOrder;
use crate::app::api::{self, problem_text};
use crate::app::components::prose;
use crate::app::lesson::Lesson;
use crate::app::waiting::sleep;
use crate::format;
use crate::labs::commit::OrderCost;
use crate::labs::{Action, Lab, LabEffect, Participant, answer_lines, answer_text};
use crate::route::Route;

/// Timeout of a call in ms. It is shorter than that of a request, so that its error arrives.
const CALL_TIMEOUT_MS: u64 = 14_000;
/// Timeout of `status` before an action and for a verdict, in ms. A slow participant must not count as stopped.
const STATUS_TIMEOUT_MS: u64 = 8_000;
/// Time for which an action waits for a participant to act on, in ms. It is enough for two elections.
const SELECTION_MS: f64 = 20_000.0;

const NOBODY: &str = "No participant has the necessary state now. Do the previous steps, or wait a moment.";

/// Result of an action.
#[derive(Clone, Default, PartialEq)]
pub struct ActionResult {
    pub text: String,
    /// Steps of an exercise.
    pub lines: Vec<String>,
    /// Time until the last call had its answer.
    pub answer_ns: u64,
    /// Trace of the last call.
    trace: Option<TraceId>,
    /// Orders to compare.
    orders: Vec<MeasuredOrder>,
}

/// Performs the effect of a button. An error is a text for the user.
pub async fn perform(
    lab: &Lab,
    action: &Action,
    participants: &[Participant],
) -> Result<ActionResult, String> {
    let selected = (action.selected)(participants);
    match action.effect {
        LabEffect::Resume => end_faults(participants).await,
        _ if selected.is_empty() => Err(NOBODY.to_owned()),
        LabEffect::Call { function, arguments } => {
            call_each(&selected, function, &arguments(participants)).await
        }
        LabEffect::Inject { faults, seconds } => {
            let names = participants.iter().map(|one| one.name.clone());
            let (names, others): (Vec<_>, Vec<_>) =
                names.partition(|name| selected.iter().any(|one| one.name == *name));
            inject(faults(&names, &others, seconds)).await?;
            Ok(text(&format!(
                "The injected fault of {} lasts {seconds} s.",
                format::list(&names)
            )))
        }
        LabEffect::Violate { rule } => {
            let can_simulate = |one: &&Participant| one.is_answering && one.interface == lab.interfaces[0];
            let callee = participants.iter().find(can_simulate).ok_or(NOBODY)?;
            Ok(ActionResult {
                lines: answer_lines(&call(callee, "violate", &json!([rule])).await?.result),
                ..text("A simulation without the rule:")
            })
        }
        LabEffect::CompareOrders => Ok(ActionResult {
            orders: measured_order::place_all(selected[0]).await?,
            ..text("The same order in three ways:")
        }),
    }
}

/// Ends the faults of the lab, and names the participants that keep one of the user.
async fn end_faults(participants: &[Participant]) -> Result<ActionResult, String> {
    let names = participants
        .iter()
        .filter_map(|one| HandlerName::parse(&one.name).ok());
    let mut names: Vec<_> = names.collect();
    Lesson::Labs
        .change(LessonChange::EndFaults(names.clone()))
        .await?;

    let faults = api::fetch(&endpoints::FAULTS).await.map_err(problem_text)?.items;
    names.retain(|name| faults.iter().any(|fault| fault.handler == *name));
    Ok(if names.is_empty() {
        text("No participant has an injected fault now.")
    } else {
        text(&format!(
            "Faults that were not injected here stay at {}. End them on the map.",
            format::list(&names)
        ))
    })
}

/// Reads the states until the action has a participant to act on, such as a leader after an election.
pub async fn states_for(action: &Action, mut states: Vec<Participant>) -> Vec<Participant> {
    let deadline = js_sys::Date::now() + SELECTION_MS;
    loop {
        states = read_states(states).await;
        let is_started = states.iter().any(|one| !one.status.state.is_empty());
        if !is_started || !(action.selected)(&states).is_empty() || js_sys::Date::now() > deadline {
            return states;
        }
        sleep(super::CHECK_INTERVAL_MS).await;
    }
}

/// Reads the states of all participants, at the same time. The live ones can be older than the last action.
pub async fn read_states(participants: Vec<Participant>) -> Vec<Participant> {
    let read = |mut participant: Participant| async move {
        let status = status(&participant.name, &participant.interface, STATUS_TIMEOUT_MS).await;
        participant.update(status.as_ref());
        participant
    };
    join_all(participants.into_iter().map(read)).await
}

/// Returns the result of `status`, unless the call fails.
pub async fn status(name: &str, interface: &str, timeout_ms: u64) -> Option<Value> {
    let name = HandlerName::parse(name).ok()?;
    let request = CallRequest {
        timeout_ms: Some(timeout_ms),
        // Otherwise the list of traces would contain little else.
        sampled: Some(false),
        ..CallRequest::default()
    };
    let reply = api::send(&api::call(&name, interface, "status"), &request).await;
    Some(reply.ok()?.result)
}

/// Calls the same function of several participants, one after the other. Ends with the first error.
pub async fn call_each(
    callees: &[&Participant],
    function: &str,
    arguments: &Value,
) -> Result<ActionResult, String> {
    let mut result = ActionResult::default();
    for callee in callees {
        let reply = call(callee, function, arguments).await?;
        let duration = format::duration(reply.duration_ns);
        result.lines = answer_lines(&reply.result);
        result.text = if result.lines.is_empty() {
            let answer = answer_text(&reply.result);
            format!(
                "{} responded to “{function}” after {duration}: {answer}",
                callee.name
            )
        } else {
            format!("{} responded after {duration}:", callee.name)
        };
        (result.trace, result.answer_ns) = (Some(reply.trace_id), reply.duration_ns);
        // The answer of the next participant would hide the error.
        if reply.result.get("err").is_some() {
            break;
        }
    }
    Ok(result)
}

fn text(text: &str) -> ActionResult {
    ActionResult {
        text: text.to_owned(),
        ..ActionResult::default()
    }
}

pub async fn inject(faults: Vec<HandlerFault>) -> Result<(), String> {
    Lesson::Labs.change(LessonChange::Inject(faults)).await
}

async fn call(callee: &Participant, function: &str, arguments: &Value) -> Result<CallReply, String> {
    let name = HandlerName::parse(&callee.name).map_err(|error| error.to_string())?;
    let request = CallRequest {
        args: arguments.clone(),
        timeout_ms: Some(CALL_TIMEOUT_MS),
        ..CallRequest::default()
    };
    let path = api::call(&name, &callee.interface, function);
    api::send(&path, &request).await.map_err(problem_text)
}

impl ActionResult {
    pub fn costs(&self) -> Vec<OrderCost> {
        self.orders.iter().map(|order| order.cost.clone()).collect()
    }

    pub fn view(self) -> AnyView {
        let lines: Vec<_> = self
            .lines
            .into_iter()
            .map(|line| view! { <li>{line}</li> })
            .collect();
        let lines = (!lines.is_empty()).then(|| view! { <ol class="lab-run">{lines}</ol> });
        let trace = self.trace.map(|id| {
            view! { <p class="buttons"><a class="btn small" data-link="" href=Route::Trace(id, None).path()>"Trace of the call"</a></p> }
        });
        let orders = (!self.orders.is_empty()).then(|| measured_order::table(self.orders));
        view! { <p class="soft small lab-answer">{prose::with_code(&self.text)}</p>{lines}{orders}{trace} }
            .into_any()
    }
}
