//! `Deployment`: adds the participants of a lab to a demo for the time of a lesson, and removes them.

use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::HandlerState;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::api::{self, problem_text};
use crate::app::components::{async_state, prose};
use crate::app::lesson::Lesson;
use crate::app::live::{fetch_on_connect, live, on_restart};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::format;

#[derive(Clone, Copy)]
pub struct Deployment {
    /// Name of the lab.
    lab: &'static str,
    lesson: Lesson,
    /// Participants that the node can deploy. Empty unless it is a demo, and `None` until that is known.
    handlers: RwSignal<Option<Vec<HandlerName>>>,
    /// Number of them that serve.
    serving: Memo<usize>,
    /// Number of them that are not deployed.
    missing: Memo<usize>,
    /// True from the request to deploy them until all of them serve.
    is_requested: RwSignal<bool>,
    error: RwSignal<Option<String>>,
}

impl Deployment {
    pub fn new(lab: &'static str, lesson: Lesson) -> Self {
        let handlers = RwSignal::new(None::<Vec<HandlerName>>);
        fetch_on_connect(move || {
            spawn_local(async move {
                // A failure does not mean that the node has no labs. The next connection asks again.
                let Ok(labs) = api::fetch(&endpoints::LABS).await else {
                    return;
                };
                let own = labs.items.into_iter().find(|known| known.name == lab);
                let _ = handlers.try_set(Some(own.map(|lab| lab.handlers).unwrap_or_default()));
            });
        });
        let deployed = live().handlers;
        let serving = Memo::new(move |_| {
            let names = handlers.get().unwrap_or_default();
            deployed.with(|list| {
                let own = list.items().iter().filter(|one| names.contains(&one.name));
                own.filter(|one| one.state == HandlerState::Serving && !one.nodes.is_empty())
                    .count()
            })
        });
        let missing = Memo::new(move |_| {
            let names = handlers.get().unwrap_or_default();
            deployed.map_or(0, |all| {
                names
                    .iter()
                    .filter(|name| all.iter().all(|one| one.name != **name))
                    .count()
            })
        });
        let is_requested = RwSignal::new(false);
        on_restart(move || is_requested.set(false));
        let deployment = Self {
            lab,
            lesson,
            handlers,
            serving,
            missing,
            is_requested,
            error: RwSignal::new(None),
        };
        Effect::new(move |_| {
            if serving.get() == deployment.size() {
                is_requested.set(false);
            }
        });
        deployment
    }

    fn size(self) -> usize {
        self.handlers.item_count()
    }

    /// Returns true if the node is a demo that has this lab.
    pub fn is_available(self) -> bool {
        self.size() > 0
    }

    pub fn is_running(self) -> bool {
        self.serving.get() > 0
    }

    pub fn is_incomplete(self) -> bool {
        self.missing.get() > 0
    }

    /// Returns true until all requested participants serve. A lab must not begin with some of them.
    pub fn is_starting(self) -> bool {
        self.is_requested.get()
    }

    fn request(self, is_deployed: bool) {
        self.is_requested.set(is_deployed);
        self.error.set(None);
        spawn_local(async move {
            let outcome = if is_deployed {
                self.lesson.start_lab(self.lab).await
            } else {
                api::fetch(&endpoints::DELETE_LAB.at(self.lab))
                    .await
                    .map_err(problem_text)
            };
            if let Err(text) = outcome {
                let _ = self.is_requested.try_set(false);
                let _ = self.error.try_set(Some(text));
            }
        });
    }

    /// Returns what replaces the buttons of a step while the lab does not run.
    pub fn offer(self) -> AnyView {
        self.offer_as("This lab is not running", "Start this lab")
    }

    /// Returns the button that deploys the participants, below a title.
    pub fn offer_as(self, title: &'static str, label: &'static str) -> AnyView {
        if self.handlers.is_none() {
            return async_state::skeleton();
        }
        let size = self.size();
        let remedy = if self.is_starting() {
            let progress = move || format!(" {} of {size} participants run …", self.serving.get());
            view! { <p class="soft" role="status"><span class="pulse" aria-hidden="true"></span>{progress}</p> }.into_any()
        } else if size > 0 {
            let added = format::plural(self.missing.get() as u64, "handler", "handlers");
            view! {
                <p class="soft">{format!("It adds {added} to this demo, until you leave by the menu or close the tab.")}</p>
                <p><button class="btn go" data-action="deploy-lab" on:click=move |_| self.request(true)>{label}</button></p>
            }
            .into_any()
        } else {
            view! {
                <p class="soft">"Its participants are handlers that ship with Cleave:"</p>
                <pre class="command"><code>"cleave demo --labs"</code></pre>
            }
            .into_any()
        };
        view! { <div class="face" data-face="empty"><h2>{title}</h2>{remedy}</div> }.into_any()
    }

    /// Returns the button that removes the participants, and the error of the last request.
    pub fn controls(self) -> AnyView {
        let is_hidden = move || !self.is_running() || self.is_starting();
        view! {
            {move || self.error.get().map(|text| view! { <span class="bad" role="alert">{prose::with_code(&text)}</span> })}
            <Show when=move || !is_hidden()>
                <button class="btn" data-action="delete-lab" on:click=move |_| self.request(false)>"Remove its handlers"</button>
            </Show>
        }
        .into_any()
    }
}
