//! Instructions for a system without handlers: start the demo shop or install a component.

use leptos::prelude::*;

use super::badges;
use crate::app::live::live;
use crate::app::optional::OptionalSignal;
use crate::deployment;

/// Returns the instructions. `more` are further sections.
pub fn first_handler(more: impl IntoView) -> AnyView {
    let live = live();
    // The command is shown once the server has described its folder.
    let install = Memo::new(move |_| {
        live.status
            .map(|status| deployment::install_command(&status.handlers_folder, status.is_temporary))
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
                    "A handler is a WebAssembly component. Drop its file on any page, or run this command."
                </p>
                {move || install.get().map(command)}
            </section>
            {more.into_any()}
        </div>
    }
    .into_any()
}

fn command(text: String) -> AnyView {
    badges::copyable(text.clone().into_any(), text, "Copy the command")
}
