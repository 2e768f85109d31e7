//! The card of a composed file or of one of its parts, with links to the other handlers of that file.

use cleave_protocol::HandlerName;
use cleave_protocol::api::composition::Composition;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::Handler;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::api;
use crate::app::components::{badges, next_steps, prose};
use crate::app::live::live;
use crate::{format, headlines};

/// What the card shows. It has no statistics, so the links stay while the user presses them.
#[derive(Clone, PartialEq)]
struct ComposedFile {
    handler: HandlerName,
    file_name: String,
    composition: Composition,
    inner_parts: Vec<HandlerName>,
}

impl ComposedFile {
    fn of(name: &HandlerName, all: &[Handler]) -> Option<Self> {
        let find = |name: &HandlerName| all.iter().find(|handler| handler.name == *name);
        let whole = find(find(name)?.part_of.as_ref().unwrap_or(name))?;
        let inner = all
            .iter()
            .filter(|other| other.part_of.as_ref() == Some(&whole.name));
        Some(Self {
            handler: whole.name.clone(),
            file_name: whole.file_name(),
            composition: whole.composition.clone()?,
            inner_parts: inner.map(|part| part.name.clone()).collect(),
        })
    }
}

pub fn card(name: &HandlerName) -> AnyView {
    let live = live();
    let name = StoredValue::new(name.clone());
    let file = Memo::new(move |_| {
        live.handlers
            .with(|list| ComposedFile::of(&name.get_value(), list.items()))
    });
    let card = move |file: ComposedFile| {
        view! { <section class="card file-parts" aria-label="Parts"><h2>"Parts"</h2>{body(&name.get_value(), &file)}</section> }
    };
    (move || file.get().map(card)).into_any()
}

fn body(name: &HandlerName, file: &ComposedFile) -> AnyView {
    if *name != file.handler {
        return view! {
            <p>"It is a part of the file of " {badges::handler_link(&file.handler)} ", and is replaced and deleted with that."</p>
        }
        .into_any();
    }

    let step = file.composition.step(name, &format::shell_word(&file.file_name));
    if file.composition.can_come_apart() {
        return view! { {next_steps::list(&[step])} {take_apart_button(name)} }.into_any();
    }

    let links = Vec::from_iter(file.inner_parts.iter().map(badges::handler_link));
    let is_empty = links.is_empty();
    view! {
        <p>{prose::with_code(&headlines::sentence(&step.text))}</p>
        <p class="buttons" hidden=is_empty>
            <span data-part="outer">{badges::handler_label(name)}<span class="soft">" (this handler)"</span></span>
            {links}
        </p>
    }
    .into_any()
}

fn take_apart_button(name: &HandlerName) -> AnyView {
    let is_busy = RwSignal::new(false);
    let error = RwSignal::new(None::<String>);
    let endpoint = endpoints::DEPLOY_PARTS.at(name);
    let press = move |_| {
        is_busy.set(true);
        let endpoint = endpoint.clone();
        spawn_local(async move {
            let problem = api::fetch_slowly(&endpoint).await.err();
            // The card of the parts may have replaced the button.
            let _ = error.try_set(problem.as_ref().map(api::problem_text));
            let _ = is_busy.try_set(false);
        });
    };
    view! {
        <p class="buttons">
            <button class="btn small go" type="button" data-action="deploy-parts" disabled=move || is_busy.get() on:click=press>
                {move || if is_busy.get() { "Deploying …" } else { "Deploy as parts" }}
            </button>
            {prose::alert(error)}
        </p>
    }
    .into_any()
}
