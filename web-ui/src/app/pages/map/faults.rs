//! Injected faults on the map: their marks on boxes and lines, a list of all active ones, and the form in the side
//! panel.

use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::faults::{FaultQuery, HandlerFault};
use cleave_protocol::{HandlerName, NodeName};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::{MapState, side_panel};
use crate::activity::Subject;
use crate::app::api;
use crate::app::components::prose;
use crate::app::components::text_field::{FormError, error_of, text_field};
use crate::app::live::Live;
use crate::app::optional::OptionalSignal;
use crate::fault_form::{self, FaultEffect, FaultForm, Unit};
use crate::kill;

/// Handler, caller and replica of a fault.
type FaultKey = (HandlerName, Option<HandlerName>, Option<NodeName>);

fn key(fault: &HandlerFault) -> FaultKey {
    (fault.handler.clone(), fault.caller.clone(), fault.replica.clone())
}

/// Returns the fault of a handler or an edge with its remaining time. The past has none.
pub fn mark(view: MapState, subject: Subject) -> Memo<Option<String>> {
    Memo::new(move |_| {
        if view.shown_unix_ms.get().is_some() {
            return None;
        }
        view.live.faults.and_then(|faults| {
            let mut found = faults
                .iter()
                .filter(|fault| fault_form::subject(fault) == subject);
            let first = fault_form::describe(found.next()?);
            Some(match found.count() {
                0 => first,
                others => format!("{first} · {others} more"),
            })
        })
    })
}

/// Returns the list of all active faults. It is hidden while there are none.
pub fn card(view: MapState) -> AnyView {
    let faults = view.live.faults;
    let has_any = Memo::new(move |_| faults.is_some_and(|list| !list.is_empty()));
    let shown = move || {
        has_any.get().then(|| {
            let error = RwSignal::new(None);
            let end = move |_| end_faults(view.live, endpoints::CLEAR_FAULTS, error);
            view! {
                <section class="card fault-card" aria-label="Injected faults">
                    <div class="card-head">
                        <h2 class="warn">"Injected faults"</h2>
                        <button class="btn small" data-action="end-faults" on:click=end>"End all"</button>
                    </div>
                    {prose::alert(error)}
                    {list(view, |_| true)}
                </section>
            }
        })
    };
    shown.into_any()
}

/// Ends the faults that a request selects. `error` gets the reason if that fails.
fn end_faults<Q: 'static>(live: Live, path: Endpoint<Q, (), ()>, error: RwSignal<Option<String>>) {
    api::submit(path, (), error, move |()| live.fetch_faults());
}

/// Returns the faults of a handler or an edge, and the form that injects another one.
pub fn controls(view: MapState, subject: Subject) -> AnyView {
    let (Subject::Handler(callee) | Subject::Edge(_, callee)) = &subject;
    let is_service = callee.as_service().is_some();
    if callee.is_external() && !(is_service && matches!(subject, Subject::Edge(..))) {
        let hint = if is_service { " Its edges can." } else { "" };
        let text = format!("No node runs {callee}, so it cannot be moved or get a fault.{hint}");
        return view! { <p class="small soft">{text}</p> }.into_any();
    }
    let concerned = subject.clone();
    let is_own = move |fault: &HandlerFault| match &concerned {
        Subject::Handler(name) => fault.handler == *name || fault.caller.as_ref() == Some(name),
        Subject::Edge(..) => fault_form::subject(fault) == concerned,
    };
    view! {
        <div class="fault-controls">
            {list(view, is_own)}
            <details><summary class="small">"Inject a fault"</summary>{form(view.live, subject)}</details>
        </div>
    }
    .into_any()
}

/// Returns a row for each selected fault. Rows keep their elements while the remaining time changes.
fn list(view: MapState, is_shown: impl Fn(&HandlerFault) -> bool + Send + Sync + 'static) -> AnyView {
    let keys = move || {
        view.live.faults.with(|faults| {
            let shown = faults.items().iter().filter(|fault| is_shown(fault));
            shown.map(key).collect::<Vec<FaultKey>>()
        })
    };
    view! { <ul class="fault-list small"><For each=keys key=Clone::clone children=move |key| row(view, key) /></ul> }
        .into_any()
}

fn row(view: MapState, own_key: FaultKey) -> AnyView {
    let (handler, caller, replica) = own_key.clone();
    let subject = match &caller {
        None => Subject::Handler(handler.clone()),
        Some(caller) => Subject::Edge(caller.clone(), handler.clone()),
    };
    let name = subject.to_string();
    let parameter = subject.to_parameter();
    let href = side_panel::address(view, subject);
    let text = move || {
        view.live.faults.and_then(|faults| {
            faults
                .iter()
                .find(|fault| key(fault) == own_key)
                .map(fault_form::describe)
        })
    };
    let error = RwSignal::new(None);
    let path = endpoints::CLEAR_FAULT.at(&handler);
    let (path, target) = match (&caller, &replica) {
        (Some(caller), _) => (path.with("from", caller), name.clone()),
        (None, Some(node)) => (path.with("replica", node), format!("{name} on {node}")),
        // Faults of single callers and replicas have rows of their own.
        (None, None) => (path.with("own", true), name.clone()),
    };
    let end = move |_| end_faults(view.live, path.clone(), error);
    view! {
        <li data-fault=parameter>
            <a data-in-place="" href=href>{name}</a>
            <span class="warn">{text}</span>
            <button class="btn tiny" data-action="end-fault" aria-label=format!("End the fault of {target}") on:click=end>"End"</button>
            {prose::alert(error)}
        </li>
    }
    .into_any()
}

/// State of the form.
#[derive(Clone, Copy)]
struct FormState {
    live: Live,
    subject: StoredValue<Subject>,
    form: RwSignal<FaultForm>,
    error: FormError,
    is_sending: RwSignal<bool>,
}

fn form(live: Live, subject: Subject) -> AnyView {
    let options: Vec<_> = FaultEffect::options(&subject)
        .map(|(value, label)| view! { <option value=value>{label}</option> })
        .collect();
    let state = FormState {
        live,
        subject: StoredValue::new(subject),
        form: RwSignal::new(FaultForm::default()),
        error: RwSignal::new(None),
        is_sending: RwSignal::new(false),
    };
    let choose = move |event| {
        let effect = FaultEffect::parse(&event_target_value(&event));
        // The amount may have another unit.
        state.form.update(|form| {
            form.effect = effect;
            form.amount.clear();
        });
    };
    let effect = Memo::new(move |_| state.form.with(|form| form.effect));
    let amount = move || {
        effect.get().amount().map(|(unit, default, _)| {
            let label = match unit {
                Unit::Milliseconds => "Milliseconds",
                Unit::Percent => "Percent of the calls",
            };
            let default = default.to_string();
            text_field(state.form, state.error, "amount", label, default, |form| {
                &mut form.amount
            })
        })
    };
    let seconds = move || {
        let has_end = effect.get() != FaultEffect::Kill;
        has_end.then(|| {
            let label = "Seconds until it ends";
            let default = FaultForm::SECONDS_DEFAULT.to_string();
            text_field(state.form, state.error, "seconds", label, default, |form| {
                &mut form.seconds
            })
        })
    };
    let reach = move || {
        let kills = matches!(effect.get(), FaultEffect::Kill | FaultEffect::Down);
        kills.then(|| view! { <p class="small soft load-wide">{move || state.kill_effect()}</p> })
    };
    view! {
        <form class="load-form" data-form="fault" on:submit=move |event| { event.prevent_default(); state.send() }>
            <label class="load-wide"><span>"Effect"</span><select name="effect" on:change=choose>{options}</select></label>
            {reach}
            {amount}
            {seconds}
            <p class="buttons load-wide">
                <button class="btn small go" type="submit" data-action="inject" disabled=state.is_sending>"Inject"</button>
                {error_of(state.error, "")}
            </p>
        </form>
    }
    .into_any()
}

impl FormState {
    fn kill_effect(self) -> Option<String> {
        let (Subject::Handler(name) | Subject::Edge(_, name)) = self.subject.get_value();
        self.live.handlers.and_then(|all| {
            let killed = all.iter().find(|handler| handler.name == name)?;
            Some(kill::handler_effect(killed, all))
        })
    }

    fn send(self) {
        let fault = match self.form.with_untracked(FaultForm::fault) {
            Ok(fault) => fault,
            Err(error) => return self.error.set(Some(error)),
        };
        let (handler, from) = match self.subject.get_value() {
            Subject::Handler(name) => (name, None),
            Subject::Edge(caller, callee) => (callee, Some(caller)),
        };
        let path = endpoints::SET_FAULT
            .at(&handler)
            .query(&FaultQuery { from, replica: None });
        self.error.set(None);
        self.is_sending.set(true);
        spawn_local(async move {
            let sent = match fault {
                Some(fault) => api::send(&path, &fault).await.map(drop),
                None => api::fetch(&endpoints::KILL_HANDLER.at(handler)).await,
            };
            self.live.fetch_faults();
            // The panel may have been closed.
            let _ = self.is_sending.try_set(false);
            let _ = self.error.try_set(sent.err().map(|problem| ("", problem.detail)));
        });
    }
}
