//! The node's running or last test, as the card above the map shows it. `traffic.rs` decides when it does.

use leptos::prelude::*;

use super::traffic::CARD;
use crate::app::components::prose;
use crate::app::optional::OptionalSignal;
use crate::app::pages::load::estimates;
use crate::app::pages::load::progress::{self, CurrentTest};
use crate::load_test::{self, is_measuring};
use crate::route::Route;

pub fn text(test: CurrentTest) -> AnyView {
    let heading =
        Memo::new(move |_| test.map(|test| format!("{}: {}", load_test::heading(test), test.title)));
    let failure = Memo::new(move |_| test.and_then(load_test::failure));
    let is_paused = Memo::new(move |_| test.is_some_and(load_test::measures_costs));
    view! {
        <p class="small strong" data-load-title="">{move || heading.get()}</p>
        {move || failure.get().map(|error| view! { <p class="small bad traffic-error" role="alert">{prose::with_code(&error)}</p> })}
        {progress::phase(test)}
        {progress::notices(test)}
        {estimates::list(test)}
        {move || is_paused.get().then(|| view! { <p class="small soft" data-paused="">"Each side runs in processes of its own. The map is paused until the report opens."</p> })}
    }
    .into_any()
}

pub fn actions(test: CurrentTest) -> AnyView {
    let is_running = Memo::new(move |_| test.is_some_and(is_measuring));
    let report = Memo::new(move |_| {
        test.and_then(|test| {
            // The page of the load tests has the report that is no stored run.
            load_test::report(test).or_else(|| progress::has_only_page(test).then_some(Route::Load(None)))
        })
    });
    view! {
        {move || report.get().map(|report| view! { <a class="btn small" data-action="open-report" href=report.path()>"Open the report"</a> })}
        {move || is_running.get().then(|| progress::stop_button(CARD))}
    }
    .into_any()
}
