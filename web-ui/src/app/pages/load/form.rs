//! Form for a load test, with the equivalent command.

use cleave_protocol::api::placement::Placement;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::progress::{CurrentTest, is_running, start};
use crate::app::components::badges;
use crate::app::components::text_field::{FormError, error_of};
use crate::app::live::{Live, live};
use crate::app::optional::OptionalSignal;
use crate::load_form::LoadForm;
use crate::load_form::subjects::{Field, FieldKind, GROUPS, Subject};

/// State of the form.
#[derive(Clone, Copy)]
struct FormState {
    form: RwSignal<LoadForm>,
    error: FormError,
}

pub fn card(test: CurrentTest) -> AnyView {
    let state = FormState {
        // It outlives the page, because a report opens in its place.
        form: expect_context(),
        error: RwSignal::new(None),
    };
    let live = live();
    let is_starting = StoredValue::new(false);
    let submit = move |event: leptos::ev::SubmitEvent| {
        event.prevent_default();
        // The second click of a double click.
        if is_starting.get_value() {
            return;
        }

        let request = state
            .form
            .with_untracked(|form| form.request(&current_placement(live)));
        match request {
            Ok(request) => {
                state.error.set(None);
                is_starting.set_value(true);
                spawn_local(async move {
                    if let Err(error) = start(test, &request).await {
                        let _ = state.error.try_set(Some(("", error)));
                    }
                    let _ = is_starting.try_set_value(false);
                });
            }
            Err(error) => state.error.set(Some(error)),
        }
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
    // An error must not be folded away.
    let more = NodeRef::<leptos::html::Details>::new();
    Effect::new(move |_| {
        let invalid = state.error.map(|(name, _)| *name);
        let mut folded = subject.get_untracked().more.iter();
        if let Some(more) = more
            .get()
            .filter(|_| folded.any(|field| Some(field.name) == invalid))
        {
            more.set_open(true);
        }
    });
    view! {
        <section class="card" aria-label="New load test">
            <h2>"New load test"</h2>
            <form class="load-form" on:submit=submit>
                <label class="load-wide">
                    <span>"Measure"</span>
                    <select name="subject" on:change=choose>{subjects}</select>
                </label>
                {move || fields(subject.get().fields)}
                <details class="load-wide" node_ref=more hidden=move || subject.get().more.is_empty()>
                    <summary>"More options"</summary>
                    <div class="load-form">{move || fields(subject.get().more)}</div>
                </details>
                {scenario(state.form, subject)}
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

fn field(FormState { form, error }: FormState, field: &'static Field) -> AnyView {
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
                <input name=name placeholder=hint autocomplete="off" prop:value=text on:input=move |event| set(event_target_value(&event)) />
                {error_of(error, name)}
            </label>
        }
        .into_any(),
    }
}

fn scenario(form: RwSignal<LoadForm>, subject: Memo<&'static Subject>) -> AnyView {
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
                name="scenario"
                rows="8"
                prop:value=text
                spellcheck="false"
                aria-label="Scenario in TOML"
                placeholder="[[operations]]\nname = \"home page\"\nsteps = [{ method = \"GET\", path = \"/\", status = 200 }]"
                on:input=move |event| form.update(|form| form.scenario = event_target_value(&event))
            ></textarea>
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
