//! Instructions for a system without handlers: start the demo shop or install a component.

use leptos::prelude::*;

use super::badges;
use crate::app::live::live;
use crate::app::optional::OptionalSignal;
use crate::format;

/// Returns the instructions. `more` are further sections.
pub fn first_handler(more: impl IntoView) -> AnyView {
    let live = live();
    // The path of the handlers folder comes from the server. The command is shown once it is known.
    let copy = Memo::new(move |_| {
        live.status.map(|status| {
            let folder = &status.handlers_folder;
            let folder = format::shell_word(&format!("{folder}/"));
            format!("cp my-handler.wasm {folder}")
        })
    });
    view! {
        <div class="first-handler" data-face="empty">
            <section>
                <h2>"Try the demo shop"</h2>
                <p class="soft">"A shop of ten handlers and a queue. Run this in another terminal: it starts beside this Cleave."</p>
                {command("cleave demo".to_owned())}
            </section>
            <section>
                <h2>"Install a handler"</h2>
                <p class="soft">
                    "A handler is a WebAssembly component. Copy its file into the handlers folder, or drop it on any page."
                </p>
                {move || copy.get().map(command)}
            </section>
            {more.into_any()}
        </div>
    }
    .into_any()
}

fn command(text: String) -> AnyView {
    badges::copyable(text.clone().into_any(), text, "Copy the command")
}
