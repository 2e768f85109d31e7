//! Form for a load test, with the equivalent command.

use leptos::prelude::*;
use leptos::task::spawn_local;
use protocol::api::load_tests::LoadTestState;
use protocol::api::placement::Placement;

use super::progress::{CurrentTest, start};
use crate::app::components::badges;
use crate::app::components::text_field::{FormError, error_of, text_field};
use crate::app::live::live;
use crate::load_form::{LoadForm, Subject};

/// State of the form.
#[derive(Clone, Copy)]
struct FormState {
    form: RwSignal<LoadForm>,
    error: FormError,
}

pub fn card(test: CurrentTest) -> AnyView {
    let state = FormState {
        form: RwSignal::new(LoadForm::default()),
        error: RwSignal::new(None),
    };
    let submit = move |event: leptos::ev::SubmitEvent| {
        event.prevent_default();
        let request = state
            .form
            .with_untracked(|form| form.request(&current_placement()));
        match request {
            Ok(request) => {
                state.error.set(None);
                spawn_local(async move {
                    if let Err(error) = start(test, &request).await {
                        let _ = state.error.try_set(Some(("", error)));
                    }
                });
            }
            Err(error) => state.error.set(Some(error)),
        }
    };
    let is_running = move || {
        test.with(|test| {
            test.as_ref()
                .is_some_and(|test| test.state == LoadTestState::Running)
        })
    };
    let is_split = Memo::new(move |_| state.form.with(|form| form.subject == Subject::Split));
    let subjects = Subject::ALL
        .into_iter()
        .map(|(_, value, label)| view! { <option value=value>{label}</option> })
        .collect_view();
    view! {
        <section class="card" aria-label="New load test">
            <h2>"New load test"</h2>
            <form class="load-form" on:submit=submit>
                <label class="load-wide">
                    <span>"Measure"</span>
                    <select name="subject" on:change=move |event| state.form.update(|form| form.subject = Subject::parse(&event_target_value(&event)))>
                        {subjects}
                    </select>
                </label>
                {move || is_split.get().then(|| view! {
                    <div class="load-wide">{text_field(state.form, state.error, "handlers", "Handlers to split off", "names, separated by commas", |form| &mut form.handlers)}</div>
                })}
                {text_field(state.form, state.error, "rate", "Requests per second", "automatic", |form| &mut form.rate)}
                {text_field(state.form, state.error, "seconds", "Duration in seconds", "automatic", |form| &mut form.seconds)}
                {text_field(state.form, state.error, "thresholds", "Thresholds", "p99<50ms, errors<1%", |form| &mut form.thresholds)}
                {text_field(state.form, state.error, "name", "Name of the run", "optional", |form| &mut form.name)}
                <details class="load-wide">
                    <summary>"Scenario"</summary>
                    <p class="small soft">"Requests in TOML. The default is "<code>"scenario.toml"</code>" beside "<code>"cleave.toml"</code>", or else the mix of the demo shop."</p>
                    <textarea
                        name="scenario"
                        rows="8"
                        spellcheck="false"
                        aria-label="Scenario in TOML"
                        placeholder="[[operations]]\nname = \"home page\"\nsteps = [{ method = \"GET\", path = \"/\", status = 200 }]"
                        on:input=move |event| state.form.update(|form| form.scenario = event_target_value(&event))
                    ></textarea>
                </details>
                <p class="buttons load-wide">
                    <button class="btn go" type="submit" data-action="start-load" disabled=is_running>"Start"</button>
                    {error_of(state.error, "")}
                </p>
            </form>
            {command(state)}
        </section>
    }
    .into_any()
}

fn current_placement() -> Placement {
    live().placement.with_untracked(|placement| {
        placement
            .ready()
            .map(|status| status.desired.clone())
            .unwrap_or_default()
    })
}

/// Returns the equivalent command with its files while the form is valid.
fn command(state: FormState) -> AnyView {
    let live = live();
    let text = Memo::new(move |_| {
        let placement = live.placement.with(|placement| {
            let status = placement.ready();
            status.map(|status| status.desired.clone()).unwrap_or_default()
        });
        let request = state.form.with(|form| form.request(&placement)).ok()?;
        live.status.with(|status| {
            let status = status.as_ref()?;
            Some(request.script(&status.ingress, &status.ui))
        })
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
