//! Root component: sidebar, banner and the page for the current address.
//!
//! Pages fetch data; components only display what they get. Every view has four states (`components/async_state.rs`).
//! The content security policy forbids inline scripts and `style` attributes, so custom properties are set through
//! CSSOM.

mod address;
mod api;
mod browser_storage;
mod components;
mod double_click;
mod files;
mod focus;
mod keyboard;
mod lesson;
mod live;
mod navigation;
mod optional;
mod pages;
mod search_dialog;
mod shell;
mod theme;
mod unload_guard;
mod version;
mod waiting;
mod while_shown;

use leptos::prelude::*;
use wasm_bindgen::prelude::wasm_bindgen;

use self::files::Files;
use self::live::Live;
use self::navigation::Navigation;
use self::pages::load::repetition::MeasureAgain;
use self::pages::map::LastChange;
use crate::load_form::LoadForm;
use crate::route::Route;

/// Starts the UI. Runs when the module is loaded.
#[wasm_bindgen(start)]
pub fn start() {
    std::panic::set_hook(Box::new(|info| {
        web_sys::console::error_1(&info.to_string().into());
    }));
    if let Some(placeholder) = document().get_element_by_id("boot") {
        placeholder.remove();
    }
    mount_to_body(app);
}

fn app() -> impl IntoView {
    let navigation = Navigation::start();
    provide_context(navigation);
    let live = Live::start();
    provide_context(live);
    let files = Files::start(navigation, live);
    provide_context(files);
    provide_context(LastChange::new());
    provide_context(MeasureAgain::default());
    provide_context(RwSignal::new(LoadForm::default()));
    let help = RwSignal::new(false);
    let search = RwSignal::new(false);
    keyboard::start(navigation, help, search);
    double_click::start();
    let place = Memo::new(move |_| navigation.route.get().place());
    let page = move || pages::show(place.get());
    view! {
        <a class="skip" href="#main">"Skip to content"</a>
        {shell::sidebar(navigation, help, search)}
        <main id="main" tabindex="-1" data-page=move || place.with(Route::page)>
            {files.status()}
            {page}
        </main>
        {shell::banner()}
        {lesson::bar::view(navigation)}
        {keyboard::help_dialog(help)}
        {search_dialog::dialog(search)}
        {files.overlays()}
    }
}
