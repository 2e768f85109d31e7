//! Form for a load test, with the equivalent command.

use cleave_protocol::api::placement::Placement;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::progress::{CurrentTest, is_running, start};
use crate::app::components::badges;
use crate::app::components::text_field::{FormError, error_of};
use crate::app::focus;
use crate::app::live::{Live, live};
use crate::app::optional::OptionalSignal;
use crate::load_form::LoadForm;
use crate::load_form::refusal::SCENARIO;
use crate::load_form::subjects::{Field, FieldKind, GROUPS, Subject};
use crate::load_test;

/// State of the form.
#[derive(Clone, Copy)]
struct FormState {
    form: RwSignal<LoadForm>,
    error: FormError,
    test: CurrentTest,
    /// True until the node has answered the request to start.
    is_starting: RwSignal<bool>,
    /// The test that this form has started, by its start, with the texts that it had then.
    started: RwSignal<Option<(u64, LoadForm)>>,
}

impl FormState {
    fn submit(self, current: &Placement) {
        if self.is_starting.get_untracked() || self.test.with_untracked(is_running) {
            return;
        }

        let form = self.form.get_untracked();
        let request = match form.request(current) {
            Ok(request) => request,
            Err(error) => return self.error.set(Some(error)),
        };
        self.error.set(None);
        self.is_starting.set(true);
        spawn_local(async move {
            match start(self.test, &request).await {
                Ok(started_unix_ms) => _ = self.started.try_set(Some((started_unix_ms, form))),
                Err(reason) => _ = self.error.try_set(Some(form.refusal(&reason))),
            }
            let _ = self.is_starting.try_set(false);
        });
    }

    /// Shows the errors that only the load generator finds, such as an unknown handler. `refused` gets the start of such a test.
    fn follow_refusals(self, refused: RwSignal<Option<u64>>) {
        let found = Memo::new(move |_| {
            let (started_unix_ms, form) = self.started.get()?;
            let error = self.test.and_then(|test| {
                let is_own = test.started_unix_ms == started_unix_ms && load_test::is_refused(test);
                Some(form.refusal(test.error.as_ref().filter(|_| is_own)?))
            })?;
            (!error.0.is_empty()).then_some((started_unix_ms, error))
        });
        Effect::new(move |_| {
            if let Some((started_unix_ms, error)) = found.get() {
                refused.set(Some(started_unix_ms));
                self.error.set(Some(error));
            }
        });
    }
}

/// Unfolds a field, and gives it the focus.
fn reveal(name: &str) {
    let selector = format!(".load-form [name='{name}']");
    if let Some(folded) = focus::find(&selector).and_then(|field| field.closest("details").ok()?) {
        // The name is constant and valid, so this cannot fail.
        let _ = folded.set_attribute("open", "");
    }
    focus::focus(&selector);
}

pub fn card(test: CurrentTest, refused: RwSignal<Option<u64>>) -> AnyView {
    let state = FormState {
        // It outlives the page, because a report opens in its place.
        form: expect_context(),
        error: RwSignal::new(None),
        test,
        is_starting: RwSignal::new(false),
        started: RwSignal::new(None),
    };
    state.follow_refusals(refused);
    Effect::new(move |_| {
        if let Some(name) = state.error.map(|(name, _)| *name) {
            reveal(name);
        }
    });

    let live = live();
    let submit = move |event: leptos::ev::SubmitEvent| {
        event.prevent_default();
        state.submit(&current_placement(live));
    };
    let subject = Memo::new(move |_| state.form.with(|form| Subject::find(&form.subject)));
    let option = |one: &Subject| {
        let is_selected = one.value == subject.get_untracked().value;
        view! { <option value=one.value selected=is_selected>{one.label}</option> }
    };
    let subjects = GROUPS.map(|(heading, subjects)| {
        view! { <optgroup label=heading>{subjects.iter().map(option).collect_view()}</optgroup> }
    });
    let choose = move |event| {
        state.error.set(None);
        state
            .form
            .update(|form| form.subject = event_target_value(&event));
    };
    let fields = move |fields: &'static [Field]| fields.iter().map(|one| field(state, one)).collect_view();
    view! {
        <section class="card" aria-label="New load test">
            <h2>"New load test"</h2>
            <form class="load-form" on:submit=submit>
                <label class="load-wide">
                    <span>"Measure"</span>
                    <select name="subject" on:change=choose>{subjects}</select>
                </label>
                {move || fields(subject.get().fields)}
                <details class="load-wide" hidden=move || subject.get().more.is_empty()>
                    <summary>"More options"</summary>
                    <div class="load-form">{move || fields(subject.get().more)}</div>
                </details>
                {scenario(state, subject)}
                <p class="buttons load-wide">
                    <button class="btn go" type="submit" data-action="start-load" disabled=move || test.with(is_running)>"Start"</button>
                    {error_of(state.error, "")}
                </p>
            </form>
            {command(state)}
        </section>
    }
    .into_any()
}

fn field(FormState { form, error, .. }: FormState, field: &'static Field) -> AnyView {
    let Field { name, label, kind } = *field;
    let text = form.with_untracked(|form| form.texts.get(name).cloned().unwrap_or_default());
    let set = move |text: String| form.update(|form| drop(form.texts.insert(name, text)));
    match kind {
        FieldKind::Flag(_) => {
            let toggle = move |event| set(if event_target_checked(&event) { "on" } else { "" }.to_owned());
            let is_set = !text.is_empty();
            view! { <label class="load-flag"><input type="checkbox" name=name prop:checked=is_set on:change=toggle />{label}</label> }
                .into_any()
        }
        FieldKind::Optional(hint) | FieldKind::Required(hint) | FieldKind::Preset(hint) => view! {
            <label>
                <span>{label}</span>
                <input name=name placeholder=hint autocomplete="off" aria-invalid=move || error.is_some_and(|(field, _)| *field == name).to_string() prop:value=text on:input=move |event| set(event_target_value(&event)) />
                {error_of(error, name)}
            </label>
        }
        .into_any(),
    }
}

fn scenario(FormState { form, error, .. }: FormState, subject: Memo<&'static Subject>) -> AnyView {
    let text = form.with_untracked(|form| form.scenario.clone());
    let is_open = !text.is_empty();
    view! {
        <details class="load-wide" open=is_open hidden=move || !subject.get().has_scenario()>
            <summary>"Scenario"</summary>
            <p class="small soft">
                "Requests in TOML. The default is "<code>"scenario.toml"</code>" beside "<code>"cleave.toml"</code>
                ", or else GET requests that this node has served. "<code>"cleave load scenario"</code>" writes one from a recording of a browser."
            </p>
            <textarea
                name=SCENARIO
                rows="8"
                prop:value=text
                spellcheck="false"
                aria-label="Scenario in TOML"
                placeholder="[[operations]]\nname = \"home page\"\nsteps = [{ method = \"GET\", path = \"/\", status = 200 }]"
                on:input=move |event| form.update(|form| form.scenario = event_target_value(&event))
            ></textarea>
            <p class="traffic-error">{error_of(error, SCENARIO)}</p>
        </details>
    }
    .into_any()
}

fn current_placement(live: Live) -> Placement {
    live.placement.map_or_default(|status| status.desired.clone())
}

/// Returns the equivalent command with its files while the form is valid.
fn command(state: FormState) -> AnyView {
    let live = live();
    let text = Memo::new(move |_| {
        let request = state
            .form
            .with(|form| form.request(&current_placement(live)))
            .ok()?;
        live.status
            .map(|status| request.script(&status.ingress, &status.ui))
    });
    let shown = move || {
        text.get().map(|text| {
            view! {
                <div class="command-line" data-command="">
                    <pre class="command" tabindex="0"><code>{text.clone()}</code></pre>
                    {badges::copy_button(text, "Copy the command")}
                </div>
            }
        })
    };
    shown.into_any()
}
