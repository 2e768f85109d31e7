//! Form that calls a function of the handler. It is generated from WIT types and shows the JSON beside it.
//!
//! Form and JSON edit the same draft, so they always agree. Arguments of recorded calls can be loaded into the form.
//! The draft is not stored in the address, because arguments can contain personal data.

use std::sync::Arc;

use cleave_protocol::HandlerName;
use cleave_protocol::api::calls::{CallReply, CallRequest, RecordedCall};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_requests::RequestLine;
use cleave_protocol::api::problem::Problem;
use cleave_protocol::api::queues::{Message, MessageState};
use cleave_protocol::api::wit::{Interface, Side};
use cleave_protocol::readable::readable;
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::Value;

use crate::app::address::Address;
use crate::app::components::controls::{self, choice};
use crate::app::components::form::{self, Form};
use crate::app::components::{badges, prose, value};
use crate::app::live::live;
use crate::app::pages::map::LastChange;
use crate::app::version::Version;
use crate::app::{api, shell};
use crate::form as model;
use crate::form::FieldError;
use crate::format;
use crate::route::Route;
use crate::wit_type::{self, WitMember, WitType};

/// Maximum number of recorded calls in the list.
const RECORDED_MAX: u32 = 10;

/// Function that can be called.
#[derive(Clone)]
struct Callable {
    /// Name in the list and in the address: `currency.convert`.
    name: String,
    interface: String,
    function: String,
    params: Vec<WitMember>,
    result: Option<WitType>,
}

#[derive(Clone)]
enum CallState {
    Idle,
    Pending,
    Replied(CallReply),
    Failed(Problem),
}

#[derive(Clone, Copy)]
struct CallForm {
    handler: StoredValue<HandlerName>,
    callables: StoredValue<Vec<Callable>>,
    /// Name of the function, or none for the first.
    address: Address<Option<String>>,
    /// Index of the function that the form is built for.
    selected: RwSignal<usize>,
    params: StoredValue<Vec<WitMember>>,
    form: Form,
    json: RwSignal<String>,
    json_error: RwSignal<Option<String>>,
    state: RwSignal<CallState>,
    /// Incremented with each call and each selection of a function.
    version: Version,
    messages: RwSignal<Vec<Message>>,
    /// Recorded calls of the selected function.
    recorded_calls: RwSignal<Vec<RecordedCall>>,
}

/// Returns the card, or nothing if the handler has no callable function.
pub fn card(handler: &HandlerName, interfaces: &Arc<Vec<Interface>>) -> AnyView {
    let all = callables(interfaces);
    let address = function_in_address(handler.clone());
    let index = address
        .state
        .with_untracked(|name| index_of(&all, name.as_deref()));
    let Some(first) = all.get(index).cloned() else {
        return ().into_any();
    };
    let draft = model::initial_parts(&first.params);
    let caller = CallForm {
        handler: StoredValue::new(handler.clone()),
        callables: StoredValue::new(all),
        address,
        selected: RwSignal::new(index),
        params: StoredValue::new(first.params),
        form: Form::new(draft),
        json: RwSignal::new(String::new()),
        json_error: RwSignal::new(None),
        state: RwSignal::new(CallState::Idle),
        version: Version::default(),
        messages: RwSignal::new(Vec::new()),
        recorded_calls: RwSignal::new(Vec::new()),
    };
    Effect::new(move |_| {
        let name = address.state.get();
        let index = caller.callables.with_value(|all| index_of(all, name.as_deref()));
        if index != caller.selected.get_untracked() {
            untrack(|| caller.select(index));
        }
    });
    // Updates the JSON and the errors when the form changes.
    Effect::new(move |_| {
        let draft = caller.form.draft.get();
        let pretty = serde_json::to_string_pretty(&draft).unwrap_or_default();
        let same = serde_json::from_str::<Value>(&caller.json.get_untracked()).ok() == Some(draft.clone());
        if !same {
            caller.json.set(pretty);
        }
        let errors = caller.params.with_value(|params| model::check(params, &draft));
        caller.form.errors.set(errors);
        caller.json_error.set(None);
    });
    caller.fetch_messages();
    caller.fetch_recorded_calls();
    caller.view()
}

fn function_in_address(handler: HandlerName) -> Address<Option<String>> {
    let read = |route| match route {
        Route::Handler(_) => Some(None),
        Route::Function(_, function) => Some(Some(function)),
        _ => None,
    };
    Address::new(read, move |function| match function {
        Some(function) => Route::Function(handler.clone(), function),
        None => Route::Handler(handler.clone()),
    })
}

/// Returns the index of a function, or that of the first if this version has none of that name.
fn index_of(all: &[Callable], name: Option<&str>) -> usize {
    let index = name.and_then(|name| {
        let listed = all.iter().position(|each| each.name == name);
        listed.or_else(|| all.iter().position(|each| each.has_span_name(name)))
    });
    index.unwrap_or_default()
}

impl Callable {
    /// Returns true for the name by which a trace links to it: `shop:currency/currency.convert`, with any version.
    fn has_span_name(&self, name: &str) -> bool {
        name.rsplit_once('.').is_some_and(|(interface, function)| {
            function == self.function && interface.split('@').next() == self.interface.split('@').next()
        })
    }
}

/// Returns `currency` for `shop:currency/currency@0.1.0`.
fn short_name(interface: &str) -> &str {
    let name = interface.rsplit('/').next().unwrap_or_default();
    name.split('@').next().unwrap_or_default()
}

fn callables(interfaces: &[Interface]) -> Vec<Callable> {
    let exports = interfaces
        .iter()
        .filter(|interface| interface.side == Side::Export);
    exports
        .clone()
        .flat_map(|at| {
            let short = short_name(&at.name);
            let is_unique = exports
                .clone()
                .filter(|other| short_name(&other.name) == short)
                .count()
                == 1;
            let prefix = if is_unique { short } else { at.name.as_str() };
            at.functions.iter().map(move |function| Callable {
                name: format!("{prefix}.{}", function.name),
                interface: at.name.clone(),
                function: function.name.clone(),
                params: wit_type::params(interfaces, at, function),
                result: wit_type::result(interfaces, at, function),
            })
        })
        // Methods of resources cannot be called by name.
        .filter(|callable| !callable.function.starts_with('['))
        .collect()
}

impl CallForm {
    fn view(self) -> AnyView {
        let name_of = move |name: &Option<String>| {
            self.callables.with_value(|all| {
                let callable = all.get(index_of(all, name.as_deref()));
                callable.map(|callable| callable.name.clone()).unwrap_or_default()
            })
        };
        let function = self.address.bind(name_of, |name, chosen| *name = Some(chosen));
        let functions = move || {
            self.callables
                .with_value(|all| Vec::from_iter(all.iter().map(|each| choice(&each.name, &each.name))))
        };
        let none = move || {
            self.form.revision.track();
            self.params
                .with_value(Vec::is_empty)
                .then(|| view! { <p class="small soft">"No parameters."</p> })
        };
        let obstacle = Memo::new(move |_| {
            let has_invalid_json = self.json_error.with(Option::is_some);
            self.form
                .errors
                .with(|errors| model::obstacle(errors, has_invalid_json))
        });
        let waiting = move || self.state.with(|response| matches!(response, CallState::Pending));
        view! {
            <section class="card caller" aria-label="Try it" data-caller="">
                <div class="card-head">
                    <h2>"Try it"</h2>
                    <label class="small soft">"Function "
                        {controls::select("function", "Function", function, functions)}
                    </label>
                </div>
                <div class="caller-sides">
                    <form class="fields" data-call="form" on:submit=move |event| { event.prevent_default(); self.call() }>
                        {form::fields(self.form, self.params)}{none}
                        <p class="buttons">
                            <button class="btn go" type="submit" data-action="call" aria-describedby="call-obstacle" disabled=move || obstacle.with(Option::is_some) || waiting()>"Call"</button>
                            <button class="btn" type="button" on:click=move |_| self.reset()>"Clear"</button>
                        </p>
                        <p class="small bad" id="call-obstacle">{prose::changing(move || obstacle.get())}</p>
                        <p class="small soft">"Traces and edges name the caller "<code>"cli"</code>", as for every call by hand: from this page, a terminal or the API."</p>
                    </form>
                    <div class="caller-json">
                        <label class="small soft" for="call-json">"Arguments as JSON"</label>
                        <textarea id="call-json" class="code" rows="9" spellcheck="false" prop:value=self.json
                            on:input=move |event| self.set_json(event_target_value(&event))></textarea>
                        <p class="small bad" role="status">{prose::changing(move || self.json_error.get())}</p>
                        {move || self.recorded_list()}
                    </div>
                </div>
                <div class="answer" aria-live="polite">{move || self.reply_view()}</div>
            </section>
        }
        .into_any()
    }

    fn selected_callable(self) -> Option<Callable> {
        let chosen = self.selected.get_untracked();
        self.callables.with_value(|all| all.get(chosen).cloned())
    }

    fn select(self, index: usize) {
        self.selected.set(index);
        if let Some(callable) = self.selected_callable() {
            self.params.set_value(callable.params);
        }
        self.fetch_recorded_calls();
        self.version.advance();
        self.state.set(CallState::Idle);
        self.reset();
    }

    fn reset(self) {
        self.form
            .replace(self.params.with_value(|params| model::initial_parts(params)));
    }

    fn set_json(self, text: String) {
        self.json.set(text);
        match serde_json::from_str::<Value>(&self.json.get_untracked()) {
            Ok(draft) => self.form.replace(draft),
            Err(error) => self.json_error.set(Some(format!("Invalid JSON: {error}."))),
        }
    }

    fn call(self) {
        let Some(callable) = self.selected_callable() else {
            return;
        };
        self.state.set(CallState::Pending);
        let version = self.version.advance();
        let args = self.form.draft.get_untracked();
        let path = api::call(&self.handler.get_value(), &callable.interface, &callable.function);
        spawn_local(async move {
            let request = CallRequest {
                args,
                ..CallRequest::default()
            };
            let response = api::send(&path, &request).await;
            // Another function may have been selected, or the page closed.
            if !self.version.is_current(version) {
                return;
            }

            let response = match response {
                Ok(reply) => CallState::Replied(reply),
                Err(problem) => {
                    self.show_field_error(&problem);
                    CallState::Failed(problem)
                }
            };
            self.state.set(response);
        });
    }

    /// Shows an error from the server at the field that caused it.
    fn show_field_error(self, problem: &Problem) {
        let pointer = problem
            .pointer
            .as_deref()
            .and_then(|pointer| pointer.strip_prefix("/args"));
        if let Some(pointer) = pointer {
            let fault = FieldError {
                pointer: pointer.to_owned(),
                message: problem.detail.clone(),
            };
            let _ = self.form.errors.try_update(|errors| errors.push(fault));
        }
    }

    fn reply_view(self) -> AnyView {
        match self.state.get() {
            CallState::Idle => ().into_any(),
            CallState::Pending => view! { <p class="soft">"Calling …"</p> }.into_any(),
            CallState::Failed(problem) => {
                let trace = problem.trace_id.map(|id| {
                    view! { <a class="btn small" href=Route::Trace(id, None).path()>"View trace"</a> }
                });
                view! {
                    <div class="answer-head"><b class="bad">{problem.title}</b>{trace}</div>
                    <p class="soft">{prose::with_code(&problem.detail)}</p>
                    {problem.stack.map(|stack| view! { <pre class="code" tabindex="0" translate="no">{readable(&stack)}</pre> })}
                }
                .into_any()
            }
            CallState::Replied(reply) => {
                let ty = self.selected_callable().and_then(|callable| callable.result);
                let shown = match &ty {
                    Some(ty) => value::value(ty, &reply.result),
                    None => view! { <span class="soft">"No result."</span> }.into_any(),
                };
                let json = serde_json::to_string_pretty(&reply.result).unwrap_or_default();
                let took = format!("responded in {}", format::duration(reply.duration_ns));
                let change: LastChange = expect_context();
                let handler = self.handler.get_value();
                let measure = move |_| change.ask_about(vec![handler.clone()], self.request_line());
                view! {
                    <div class="answer-head" data-answer="">
                        <b>{took}</b>
                        <a class="btn small" data-action="answer-trace" href=Route::Trace(reply.trace_id, None).path()>"View trace"</a>
                        <a class="btn small" data-action="measure-call" href="/" on:click=measure>"Measure this"</a>
                        {badges::copy_button(json, "Copy the result as JSON")}
                    </div>
                    {shown}
                }
                .into_any()
            }
        }
    }

    /// Returns the call in the form, as a load test takes it.
    fn request_line(self) -> Option<RequestLine> {
        let Callable {
            interface, function, ..
        } = self.selected_callable()?;
        let namesakes = self
            .callables
            .with_value(|all| all.iter().filter(|other| other.function == function).count());
        let interface = if namesakes > 1 { format!("@{interface}") } else { String::new() };
        format!(
            "{}{interface} {function} {}",
            self.handler.get_value(),
            self.json.get_untracked()
        )
        .parse()
        .ok()
    }

    /// Fetches the latest calls of the selected function with their arguments. The list is empty if `[traces]
    /// arguments` is off.
    fn fetch_recorded_calls(self) {
        self.recorded_calls.set(Vec::new());
        let Some(callable) = self.selected_callable() else {
            return;
        };
        let chosen = self.selected.get_untracked();
        let interface = format!("{}@{}", self.handler.get_value(), callable.interface);
        let path = endpoints::RECORDED_CALLS.at(interface).at(&callable.function);
        spawn_local(async move {
            let page = api::fetch(&path).await;
            // Another function may have been selected, or the page closed.
            if self.selected.try_get_untracked() == Some(chosen) {
                let _ = self
                    .recorded_calls
                    .try_set(page.map(|page| page.items).unwrap_or_default());
            }
        });
    }

    /// Fetches the latest messages for this handler. Queued calls always store their arguments.
    fn fetch_messages(self) {
        let name = self.handler.get_value();
        let queues: Vec<String> = live().queues.with_untracked(|list| {
            let queues = list.items().iter();
            let own = queues.map(|queue| queue.name.to_string());
            own.filter(|queue| queue.ends_with(&format!(".{name}"))).collect()
        });
        spawn_local(async move {
            let mut recorded = Vec::new();
            for queue in queues {
                for state in ["dead", "done"] {
                    let path = endpoints::MESSAGES
                        .at(&queue)
                        .with("state", state)
                        .with("limit", RECORDED_MAX);
                    if let Ok(page) = api::fetch(&path).await {
                        recorded.extend(
                            page.items
                                .into_iter()
                                .filter(|message| message.arguments.is_some()),
                        );
                    }
                }
            }
            let _ = self.messages.try_set(recorded);
        });
    }

    fn recorded_list(self) -> AnyView {
        let chosen = self.selected.get();
        let wanted = self.callables.with_value(|all| {
            let callable = all.get(chosen)?;
            let interface = callable.interface.split('@').next().unwrap_or_default();
            Some(format!("{interface}.{}", callable.function))
        });
        let mut suggestions: Vec<AnyView> = self
            .recorded_calls
            .with(|calls| calls.iter().map(|call| self.recorded_call_entry(call)).collect());
        let messages: Vec<AnyView> = self.messages.with(|recorded| {
            let own = recorded
                .iter()
                .filter(|message| Some(without_version(&message.function)) == wanted);
            own.take(RECORDED_MAX as usize)
                .map(|message| self.message_entry(message))
                .collect()
        });
        suggestions.extend(messages);
        if suggestions.is_empty() {
            return ().into_any();
        }
        view! {
            <details class="recorded" data-recorded="">
                <summary class="small soft">"Replay a recorded call"</summary>
                <ul>{suggestions}</ul>
            </details>
        }
        .into_any()
    }

    fn recorded_call_entry(self, call: &RecordedCall) -> AnyView {
        let when = shell::time_of_day(call.start_unix_ns / 1_000_000);
        let ended = if call.failed { "failed" } else { "called" };
        let text = format!("{ended} by {}, {when}", call.caller);
        self.arguments_entry(text, call.arguments.clone())
    }

    fn message_entry(self, message: &Message) -> AnyView {
        let arguments = message.arguments.clone().unwrap_or_default();
        let state = match message.state {
            MessageState::Dead => "dead",
            _ => "done",
        };
        let when = shell::time_of_day(u64::try_from(message.enqueued_unix_ms).unwrap_or_default());
        let text = format!(
            "message, {state}, of {when}, {}",
            format::size(message.body_bytes)
        );
        self.arguments_entry(text, arguments)
    }

    fn arguments_entry(self, text: String, arguments: Value) -> AnyView {
        view! {
            <li>
                <span class="num-left">{text}</span>
                <button type="button" class="btn tiny" data-action="take-arguments" on:click=move |_| self.form.replace(arguments.clone())>"Use these arguments"</button>
            </li>
        }
        .into_any()
    }
}

/// Removes the version from `shop:email/email@0.1.0.send`.
fn without_version(function: &str) -> String {
    match function.split_once('@') {
        Some((interface, rest)) => {
            let name = rest.rsplit('.').next().unwrap_or_default();
            format!("{interface}.{name}")
        }
        None => function.to_owned(),
    }
}
