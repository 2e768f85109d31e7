//! Policies in the side panel and on the edges page: what they have decided on an edge, and the form that changes them.

use std::collections::BTreeSet;

use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::policies::{PolicySettings, RETRIES_DEFAULT};
use cleave_protocol::policy::BreakerPolicy;
use cleave_protocol::{EdgeName, HandlerName, InterfaceName, Transport};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::MapState;
use crate::activity::Subject;
use crate::app::api;
use crate::app::components::badges;
use crate::app::components::text_field::{FormError, error_of, text_field};
use crate::app::live::{Live, on_restart};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::edge_id::EdgeId;
use crate::policy_form::{PolicyForm, decision_counts, refusal};
use crate::{format, headlines};

/// State of the section of one interface.
#[derive(Clone, Copy)]
struct Section {
    name: StoredValue<EdgeName>,
    /// `None` before its first call.
    edge: Memo<Option<Edge>>,
    settings: RwSignal<Option<PolicySettings>>,
    /// The fields, once the current policy has arrived for them.
    initial_form: RwSignal<Option<PolicyForm>>,
    error: FormError,
    is_sending: RwSignal<bool>,
    is_saved: RwSignal<bool>,
}

/// Returns what policies do now to the requests that the ingress sends to a handler, which have no line on the map.
pub fn ingress_note(view: MapState, handler: &HandlerName) -> Option<String> {
    view.edges.with(|edges| {
        let mut own = edges
            .iter()
            .filter(|edge| edge.callee == *handler && edge.caller == HandlerName::ingress());
        own.find_map(|edge| edge.policy_notes().into_iter().next())
    })
}

/// Returns a section for each interface of an edge. For a handler, these are the edges from the ingress on which
/// policies have decided something.
pub fn controls(live: Live, subject: Subject) -> AnyView {
    let (caller, callee) = match subject {
        Subject::Edge(caller, callee) => (caller, callee),
        Subject::Handler(name) => (HandlerName::ingress(), name),
    };
    if !accepts_policies(&callee) {
        return ().into_any();
    }
    let from = caller.clone();
    let to = callee.clone();
    let interfaces = Memo::new(move |_| interfaces(live, &from, &to));
    let section = move |interface| {
        let caller = caller.clone();
        Section::new(live, EdgeName { caller, interface }, callee.clone()).view()
    };
    view! { <For each=move || interfaces.get() key=Clone::clone children=section /> }.into_any()
}

/// Returns the section of one edge, while policies apply to it.
pub fn of_edge(live: Live, id: EdgeId) -> AnyView {
    let wanted = id.clone();
    let applies = Memo::new(move |_| {
        live.edges
            .any_item(|edge| EdgeId::from(edge) == wanted && apply_to(edge))
    });
    let section = move || {
        let EdgeId {
            caller,
            callee,
            interface,
        } = id.clone();
        applies
            .get()
            .then(|| Section::new(live, EdgeName { caller, interface }, callee).view())
    };
    section.into_any()
}

/// Returns true if an edge has a section. One from the ingress gets it when policies have decided something.
pub fn apply_to(edge: &Edge) -> bool {
    let has_caller = !edge.caller.is_reserved() || edge.policy_status.is_some();
    has_caller && edge.transport != Transport::Queue && accepts_policies(&edge.callee)
}

fn accepts_policies(callee: &HandlerName) -> bool {
    !callee.is_reserved() || callee.as_service().is_some()
}

/// Returns the interfaces of the direct calls from one handler to another, also those without a call so far.
fn interfaces(live: Live, caller: &HandlerName, callee: &HandlerName) -> BTreeSet<InterfaceName> {
    let mut interfaces: BTreeSet<InterfaceName> = live.handlers.with(|list| {
        let handlers = list.items().iter();
        let imports =
            (handlers.filter(|handler| handler.name == *caller)).flat_map(|handler| &handler.imports);
        let served = imports.filter(|import| import.served_by.as_ref() == Some(callee));
        served.map(|import| import.interface.clone()).collect()
    });
    live.edges.with(|list| {
        let edges = list.items().iter();
        for edge in edges.filter(|edge| edge.caller == *caller && edge.callee == *callee) {
            if edge.transport == Transport::Queue {
                interfaces.remove(&edge.interface);
            } else if apply_to(edge) {
                interfaces.insert(edge.interface.clone());
            }
        }
    });
    interfaces
}

impl Section {
    fn new(live: Live, name: EdgeName, callee: HandlerName) -> Self {
        let wanted = name.clone();
        let edge = Memo::new(move |_| {
            let is_it = |edge: &&Edge| edge.callee == callee && wanted.matches(&edge.caller, &edge.interface);
            live.edges.find_item(is_it)
        });
        let section = Self {
            name: StoredValue::new(name),
            edge,
            settings: RwSignal::new(None),
            initial_form: RwSignal::new(None),
            error: RwSignal::new(None),
            is_sending: RwSignal::new(false),
            is_saved: RwSignal::new(false),
        };
        let applied = Memo::new(move |_| edge.and_then(|edge| edge.policy.clone()));
        Effect::new(move |_| {
            // Someone else may have changed it.
            applied.with(|_| ());
            section.fetch(false);
        });
        on_restart(move || {
            section.is_saved.set(false);
            section.fetch(true);
        });
        section
    }

    /// Fetches the settings. `fills_form` replaces what the user has typed.
    fn fetch(self, fills_form: bool) {
        let name = self.name.get_value();
        spawn_local(async move {
            // The panel may have been closed.
            match api::fetch(&endpoints::POLICIES).await {
                Ok(settings) => {
                    if fills_form {
                        let setting = settings.of_edge(&name.caller, &name.interface);
                        let form = setting.map(|setting| PolicyForm::new(&setting.policy));
                        let _ = self.initial_form.try_set(Some(form.unwrap_or_default()));
                    }
                    let _ = self.settings.try_set(Some(settings));
                }
                Err(problem) => drop(self.error.try_set(Some(("", problem.detail)))),
            }
        });
    }

    fn view(self) -> AnyView {
        let name = self.name.get_value();
        let title = if name.caller.is_reserved() {
            format!("Policies of {} → {}", name.caller, name.interface.unversioned())
        } else {
            format!("Policies of {}", name.interface.unversioned())
        };
        let notes = move || {
            let notes = self.edge.map(Edge::policy_notes)?;
            let text = format!("Now: {}.", notes.join(", "));
            (!notes.is_empty()).then(|| view! { <p class="small warn" data-policy-notes="">{text}</p> })
        };
        let decisions = Memo::new(move |_| {
            let status = self
                .edge
                .and_then(|edge| Some(edge.policy_status.as_ref()?.decisions));
            decision_counts(status.unwrap_or_default())
        });
        let counts = move || {
            let counts: Vec<_> = decisions
                .get()
                .into_iter()
                .map(|(label, count)| badges::fact(label, format::count(count)))
                .collect();
            (!counts.is_empty())
                .then(|| view! { <dl class="facts small" title="Since the start">{counts}</dl> })
        };
        let form = move || self.initial_form.get().map(|initial| self.form(initial));
        view! {
            <section class="policy-controls" data-policy=name.to_string()>
                <h3 class="small">{title}</h3>
                <p class="small soft" data-policy-text="">{move || self.summary()}</p>
                <details on:toggle=move |_| self.fetch(true)>
                    <summary class="small">"Change the edge policy"</summary>
                    {form}
                    {error_of(self.error, "")}
                </details>
                {notes}
                {counts}
            </section>
        }
        .into_any()
    }

    fn summary(self) -> Option<String> {
        let name = self.name.get_value();
        let settings = self.settings.get()?;
        let mut text = match settings.of_edge(&name.caller, &name.interface) {
            None => "Only those that apply to all calls.".to_owned(),
            Some(setting) => {
                let problem = setting
                    .problem
                    .as_ref()
                    .map(|problem| format!(" Problem: {problem}."));
                let policy = headlines::sentence_case(&setting.policy.to_string());
                format!("{policy}.{}", problem.unwrap_or_default())
            }
        };
        if !settings.enabled {
            text.push_str(" All policies except timeouts are turned off.");
        }
        Some(text)
    }

    fn form(self, initial: PolicyForm) -> AnyView {
        let had_breaker = initial.has_breaker;
        let form = RwSignal::new(initial);
        let field = move |name, label, placeholder: &str, text: fn(&mut PolicyForm) -> &mut String| {
            text_field(form, self.error, name, label, placeholder.to_owned(), text)
        };
        let has_breaker = Memo::new(move |_| form.with(|form| form.has_breaker));
        let breaker = move || {
            let BreakerPolicy { failures, pause_ms } = BreakerPolicy::default();
            has_breaker.get().then(|| {
                [
                    field(
                        "failures",
                        "Failures that open it",
                        &failures.to_string(),
                        |form| &mut form.failures,
                    ),
                    field(
                        "pause",
                        "Milliseconds to a probe",
                        &pause_ms.to_string(),
                        |form| &mut form.pause_ms,
                    ),
                ]
            })
        };
        let switch = move |event| form.update(|form| form.has_breaker = event_target_value(&event) == "on");
        let limit = [
            field("rate", "Rate limit, as 100/s", "none", |form| &mut form.rate),
            field("burst", "Burst", "one second", |form| &mut form.burst),
        ];
        let retries = [
            field("idempotent", "Idempotent functions, or *", "none", |form| {
                &mut form.idempotent
            }),
            field(
                "retries",
                "Retries of these functions",
                &RETRIES_DEFAULT.to_string(),
                |form| &mut form.retries,
            ),
        ];
        let timeout = field("timeout", "Timeout in milliseconds", "none", |form| {
            &mut form.timeout_ms
        });
        let label = r#"Fallback: a handler, or {"FUNCTION": RESULT}"#;
        let fallback = field("fallback", label, "none", |form| &mut form.fallback);
        let saved = move || self.is_saved.get().then_some("Applied until Cleave restarts.");
        view! {
            <form class="load-form" data-form="policy" on:input=move |_| self.is_saved.set(false) on:submit=move |event| { event.prevent_default(); self.send(&form.get_untracked()) }>
                {timeout}
                <label>
                    <span>"Circuit breaker"</span>
                    <select name="breaker" on:change=switch>
                        <option value="off" selected=!had_breaker>"Off"</option>
                        <option value="on" selected=had_breaker>"On"</option>
                    </select>
                </label>
                {breaker}
                {limit}
                {retries}
                <div class="load-wide">{fallback}</div>
                <p class="buttons load-wide">
                    <button class="btn small go" type="submit" data-action="apply-policy" disabled=self.is_sending>"Apply"</button>
                    <span class="small soft" role="status">{saved}</span>
                </p>
            </form>
        }
        .into_any()
    }

    fn send(self, form: &PolicyForm) {
        self.is_saved.set(false);
        let change = match form.change(self.name.get_value()) {
            Ok(change) => change,
            Err(error) => return self.error.set(Some(error)),
        };
        self.error.set(None);
        self.is_sending.set(true);
        spawn_local(async move {
            let sent = api::send(&endpoints::SET_EDGE_POLICY, &change).await;
            // The panel may have been closed.
            let _ = self.is_sending.try_set(false);
            let _ = self.is_saved.try_set(sent.is_ok());
            match sent {
                Ok(settings) => drop(self.settings.try_set(Some(settings))),
                Err(problem) => drop(self.error.try_set(Some(refusal(&problem.detail)))),
            }
        });
    }
}
