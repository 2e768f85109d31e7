//! `Deploy`: the dialog that offers components for deployment, and then says what to do next.
//!
//! Nothing is sent before the user confirms the names. Then all files are deployed, or none.
//! A deployment goes on if the dialog is closed, and a failure opens it again.

use std::collections::BTreeMap;

use cleave_protocol::HandlerName;
use cleave_protocol::api::composition::Composition;
use cleave_protocol::api::deployment::{DeploymentQuery, rejected_handler};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::Handler;
use cleave_protocol::api::problem::Problem;
use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos::{ev, html};
use web_sys::File;

use crate::app::api;
use crate::app::components::{next_steps, prose};
use crate::app::focus::focus;
use crate::app::live::Live;
use crate::app::navigation::navigation;
use crate::app::optional::OptionalSignal;
use crate::app::pages::load::repetition::MeasureAgain;
use crate::app::pages::map::LastChange;
use crate::deployment::{self, Offer, Stage};
use crate::route::{MapUrl, Route};
use crate::{format, headlines};

/// State of the dialog.
#[derive(Clone, Copy)]
pub(super) struct Deploy {
    live: Live,
    is_open: RwSignal<bool>,
    offers: RwSignal<Vec<Offer>>,
    /// Content of the offers, by their ids.
    files: StoredValue<BTreeMap<u32, File>, LocalStorage>,
    next_id: StoredValue<u32>,
    /// True from the confirmation until the node has responded.
    is_busy: RwSignal<bool>,
    /// True if the last confirmation has replaced a handler.
    has_replaced: RwSignal<bool>,
    /// Share of the files that was sent.
    sent: RwSignal<f64>,
}

impl Deploy {
    pub(super) fn new(live: Live) -> Self {
        Self {
            live,
            is_open: RwSignal::new(false),
            offers: RwSignal::new(Vec::new()),
            files: StoredValue::new_local(BTreeMap::new()),
            next_id: StoredValue::new(0),
            is_busy: RwSignal::new(false),
            has_replaced: RwSignal::new(false),
            sent: RwSignal::new(0.0),
        }
    }

    /// Adds files to the dialog, and opens it. `handler` is proposed in place of the name of the file.
    pub(super) fn offer(self, files: Vec<File>, handler: Option<&HandlerName>) {
        if files.is_empty() {
            return;
        }
        if !self.is_busy.get_untracked() {
            // The new file is often the corrected version of one that has failed.
            let is_open = self.is_open.get_untracked();
            self.retain(|offer| is_open && offer.stage == Stage::Offered);
        }

        let first = self.next_id.get_value();
        for (id, file) in (first..).zip(files) {
            let derived = HandlerName::from_file_name(&file.name());
            let offer = Offer {
                id,
                file_name: format::escape_bidi(file.name()),
                size_bytes: file.size() as u64,
                name: handler.unwrap_or(&derived).to_string(),
                stage: Stage::Offered,
            };
            self.offers.update(|offers| offers.push(offer));
            self.files.update_value(|files| _ = files.insert(id, file));
            self.next_id.set_value(id + 1);
        }
        self.is_open.set(true);
        focus_soon(format!("#offer-{first}"));
    }

    fn retain(self, is_kept: impl Fn(&Offer) -> bool) {
        self.offers.update(|offers| offers.retain(is_kept));
        let ids: Vec<u32> = self
            .offers
            .with_untracked(|offers| offers.iter().map(|offer| offer.id).collect());
        self.files
            .update_value(|files| files.retain(|id, _| ids.contains(id)));
    }

    fn change(self, id: u32, change: impl FnOnce(&mut Offer)) {
        self.offers.update(|offers| {
            if let Some(offer) = offers.iter_mut().find(|offer| offer.id == id) {
                change(offer);
            }
        });
    }

    fn remove(self, id: u32) {
        self.retain(|offer| offer.id != id);
        if self.offers.with_untracked(Vec::is_empty) {
            self.is_open.set(false);
        } else {
            focus_soon(".offer-name:not([hidden]) input, [data-action=close-deploy]".to_owned());
        }
    }

    fn confirm(self) {
        let plan = self.offers.with_untracked(|offers| deployment::plan(offers));
        if !plan.is_empty() && !self.is_busy.get_untracked() {
            self.has_replaced.set(
                plan.iter()
                    .any(|(_, name)| self.live.handler(name, |_| ()).is_some()),
            );
            self.is_busy.set(true);
            spawn_local(self.run(plan, false));
        }
    }

    /// Deploys a file again, as its parts.
    fn take_apart(self, id: u32, name: HandlerName) {
        if !self.is_busy.get_untracked() {
            self.is_busy.set(true);
            spawn_local(self.run(vec![(id, name)], true));
        }
    }

    /// Without `as_parts`, only the new version of a handler that runs as parts is taken apart.
    async fn run(self, plan: Vec<(u32, HandlerName)>, as_parts: bool) {
        let failed = self.upload(&plan, as_parts).await.err();
        self.refresh_deployed().await;
        self.is_busy.set(false);

        match failed {
            Some(id) => {
                self.is_open.set(true);
                focus_soon(format!("#offer-{id}"));
            }
            None => focus_soon(".deploy [data-action=close-deploy]".to_owned()),
        }
    }

    /// Deploys the files in one step. The error is the id of the offer that shows the reason.
    async fn upload(self, plan: &[(u32, HandlerName)], as_parts: bool) -> Result<(), u32> {
        let files: Vec<(HandlerName, File)> = self.files.with_value(|files| {
            plan.iter()
                .filter_map(|(id, name)| Some((name.clone(), files.get(id)?.clone())))
                .collect()
        });
        let is_apart = |name: &&HandlerName| {
            as_parts || untrack(|| self.live.handler(name, Handler::is_apart)) == Some(true)
        };
        let query = DeploymentQuery::with_parts(plan.iter().map(|(_, name)| name).filter(is_apart));

        let ids: Vec<u32> = plan.iter().map(|(id, _)| *id).collect();
        self.sent.set(0.0);
        self.set_stages(&ids, &Stage::Sending);
        let sent_ids = ids.clone();
        let progress = move |share: f64| {
            self.sent.set(share);
            if share >= 1.0 {
                self.set_stages(&sent_ids, &Stage::Compiling);
            }
        };

        match api::upload_form(&endpoints::DEPLOY_HANDLERS.query(&query), &files, progress).await {
            Ok(handlers) => {
                for (id, handler) in ids.into_iter().zip(handlers.items) {
                    self.change(id, |offer| offer.stage = Stage::Deployed(Box::new(handler)));
                }
                Ok(())
            }
            Err(problem) => {
                let rejected = plan
                    .iter()
                    .find(|(_, name)| Some(name.as_str()) == rejected_handler(&problem));
                let id = rejected.map_or(ids[0], |(id, _)| *id);
                let stage = deployment::failed(problem, ids.len());
                self.set_stages(&ids, &Stage::Offered);
                self.change(id, |offer| offer.stage = stage);
                Err(id)
            }
        }
    }

    fn set_stages(self, ids: &[u32], stage: &Stage) {
        for id in ids {
            self.change(*id, |offer| offer.stage = stage.clone());
        }
    }

    /// Fetches the handlers again, because new files may provide imports of earlier ones, or call them. Entry points then come first.
    async fn refresh_deployed(self) {
        for offer in self.offers.get_untracked() {
            if let Some(handler) = offer.deployed()
                && let Ok(detail) = api::fetch(&endpoints::HANDLER.at(&handler.name)).await
            {
                self.change(offer.id, |offer| {
                    offer.stage = Stage::Deployed(Box::new(detail.handler));
                });
            }
        }
        self.offers.update(|offers| {
            offers.sort_by_key(|offer| !offer.deployed().is_some_and(Handler::is_entry_point))
        });
    }

    /// Returns the buttons that measure what was deployed: again for a new version on a report, and else for the first time.
    fn measure_buttons(self, pending: Memo<usize>) -> AnyView {
        let navigation = navigation();
        let is_repetition = move || {
            self.has_replaced.get()
                && matches!(
                    navigation.route.get(),
                    Route::Load(Some(_)) | Route::LoadDiff { .. }
                )
        };
        let again: MeasureAgain = expect_context();
        let change: LastChange = expect_context();
        let deployed = move || {
            let name = |offer: &Offer| Some(offer.deployed()?.name.clone());
            self.offers
                .with(|offers| Vec::from_iter(offers.iter().filter_map(name)))
        };
        let rank = move |_| {
            self.is_open.set(false);
            change.ask_for_ranking(deployed());
            navigation.go(&Route::Map(MapUrl::default()));
        };
        let measure = move |_| {
            self.is_open.set(false);
            if is_repetition() {
                return again.request();
            }

            change.ask_about(deployed(), None);
            navigation.go(&Route::Map(MapUrl::default()));
        };

        // A composed file has nothing to split before it is taken apart.
        let is_whole = |offer: &Offer| {
            let composition = offer.deployed().and_then(|handler| handler.composition.as_ref());
            composition.is_some_and(Composition::can_come_apart)
        };
        let is_hidden = move || {
            pending.get() > 0 || self.is_busy.get() || self.offers.with(|offers| offers.iter().all(is_whole))
        };
        view! {
            <button class="btn go" type="button" data-action="rank-deployed" hidden=move || is_hidden() || is_repetition() on:click=rank>"Rank the cuts"</button>
            <button class="btn" class:go=is_repetition type="button" data-action="measure-deployed" hidden=is_hidden on:click=measure>
                {move || if is_repetition() { "Measure again" } else { "Measure the split" }}
            </button>
        }
        .into_any()
    }

    /// Returns the dialog. The browser closes it on Escape.
    pub(super) fn dialog(self) -> AnyView {
        let element = NodeRef::<html::Dialog>::new();
        Effect::new(move |_| {
            let Some(element) = element.get() else { return };
            match (self.is_open.get(), element.open()) {
                // Fails only if the dialog is already open.
                (true, false) => drop(element.show_modal()),
                (false, true) => element.close(),
                _ => {}
            }
        });
        // The event comes later, so the next drop can have opened the dialog again.
        let closed = move |_| {
            if element.get_untracked().is_some_and(|element| !element.open()) {
                self.is_open.set(false);
            }
        };
        let submit = move |event: ev::SubmitEvent| {
            event.prevent_default();
            self.confirm();
        };

        let pending = Memo::new(move |_| {
            self.offers
                .with(|offers| offers.iter().filter(|offer| offer.is_pending()).count())
        });
        let title = move || match (self.is_busy.get(), pending.get()) {
            (true, _) => "Deploying …",
            (false, 0) => "Deployed",
            (false, 1) => "Deploy this component?",
            (false, _) => "Deploy these components?",
        };
        let ids = move || {
            self.offers
                .with(|offers| offers.iter().map(|offer| offer.id).collect::<Vec<u32>>())
        };
        view! {
            <dialog class="help deploy" node_ref=element aria-labelledby="deploy-title" on:close=closed>
                <form on:submit=submit>
                    <h2 id="deploy-title">{title}</h2>
                    <ul class="deploy-files"><For each=ids key=Clone::clone children=move |id| self.row(id) /></ul>
                    {self.buttons(pending)}
                </form>
            </dialog>
        }
        .into_any()
    }

    fn buttons(self, pending: Memo<usize>) -> AnyView {
        let plan = Memo::new(move |_| self.offers.with(|offers| deployment::plan(offers)));
        let asks = move || pending.get() > 0 && !self.is_busy.get();
        let label = Memo::new(move |_| {
            let exists = |name: &HandlerName| self.live.handler(name, |_| ()).is_some();
            let replacing = plan.with(|plan| plan.iter().filter(|(_, name)| exists(name)).count());
            deployment::confirmation(pending.get(), replacing)
        });
        view! {
            <p class="buttons">
                <button class="btn go" type="submit" data-action="deploy" hidden=move || !asks() disabled=move || plan.with(Vec::is_empty)>
                    {label}
                </button>
                {self.measure_buttons(pending)}
                <button class="btn" type="button" data-action="close-deploy" on:click=move |_| self.is_open.set(false)>
                    {move || if asks() { "Cancel" } else { "Close" }}
                </button>
            </p>
        }
        .into_any()
    }

    fn row(self, id: u32) -> AnyView {
        let offer = Memo::new(move |_| {
            self.offers
                .with(|offers| offers.iter().find(|offer| offer.id == id).cloned())
        });
        let Some(first) = offer.get_untracked() else {
            return ().into_any();
        };
        let stage = Memo::new(move |_| offer.map_or(Stage::Offered, |offer| offer.stage.clone()));
        let is_pending = Memo::new(move |_| offer.is_some_and(Offer::is_pending));

        let is_removable =
            move || is_pending.get() && !self.is_busy.get() && self.offers.with(|offers| offers.len() > 1);
        let removal = format!("Remove {}", first.file_name);
        let file_name = first.file_name.clone();
        view! {
            <li data-offer=file_name>
                <p class="offer-file">
                    <b translate="no">{first.file_name}</b>
                    <span class="soft small">{format::size(first.size_bytes)}</span>
                    <button class="btn tiny" type="button" data-action="remove-offer" aria-label=removal
                        hidden=move || !is_removable() on:click=move |_| self.remove(id)>"remove"</button>
                </p>
                <div class="offer-name" hidden=move || !is_pending.get()>{self.name_field(id, first.name, offer)}</div>
                <div class="offer-stage" role="status">{move || self.stage(id, stage.get())}</div>
            </li>
        }
        .into_any()
    }

    /// Returns the field for the name, with the effect of that name.
    fn name_field(self, id: u32, proposed: String, offer: Memo<Option<Offer>>) -> AnyView {
        let handler = Memo::new(move |_| {
            let offer = offer.get()?;
            Some(self.offers.with(|all| offer.handler(all)))
        });
        let note = Memo::new(move |_| match handler.get() {
            Some(Ok(name)) => match self.live.handler(&name, deployment::replacement) {
                Some(text) => ("small warn", text),
                None => ("small soft", "A new handler.".to_owned()),
            },
            Some(Err(reason)) => ("small bad", reason),
            None => ("", String::new()),
        });

        let typed = move |event: ev::Event| self.change(id, |offer| offer.name = event_target_value(&event));
        let is_invalid = move || handler.is_some_and(Result::is_err).to_string();
        view! {
            <label>
                <span class="soft">"Handler name"</span>
                <input id=format!("offer-{id}") name="handler" autocomplete="off" autocapitalize="none" spellcheck="false"
                    aria-describedby=format!("offer-note-{id}") aria-invalid=is_invalid
                    readonly=move || self.is_busy.get() prop:value=proposed on:input=typed />
            </label>
            <p id=format!("offer-note-{id}") class=move || note.get().0 aria-live="polite" data-note="">
                {move || prose::with_code(&note.get().1)}
            </p>
        }
        .into_any()
    }

    fn stage(self, id: u32, stage: Stage) -> AnyView {
        match stage {
            Stage::Offered => ().into_any(),
            Stage::Sending => {
                let sent = move || self.sent.get();
                view! { <p class="soft">"Sending …"</p> <progress max="1" prop:value=sent aria-label="Sent"></progress> }
                    .into_any()
            }
            Stage::Compiling => {
                view! { <p class="soft">"Compiling and starting …"</p> <progress aria-label="Compiling"></progress> }
                    .into_any()
            }
            Stage::Deployed(handler) => self.result(id, &handler),
            Stage::Failed(problem) => failure(&problem),
        }
    }

    /// Says what a file is composed of, with the button that takes it apart.
    fn parts(self, id: u32, name: &HandlerName, composition: &Composition) -> AnyView {
        let description = headlines::sentence(&composition.describe());
        let name = name.clone();
        let button = composition.can_come_apart().then(|| {
            view! {
                <p><button class="btn go" type="button" data-action="take-apart" disabled=move || self.is_busy.get()
                    on:click=move |_| self.take_apart(id, name.clone())>"Deploy as parts"</button>
                    <span class="small soft">" Then you can measure their split."</span></p>
            }
        });
        view! { <p data-parts="">{prose::with_code(&description)}</p>  {button} }.into_any()
    }

    fn result(self, id: u32, handler: &Handler) -> AnyView {
        let name = &handler.name;
        let parts = handler
            .composition
            .as_ref()
            .map(|composition| self.parts(id, name, composition));
        let warnings: Vec<_> = deployment::other_warnings(handler)
            .map(|text| view! { <p class="small warn">{prose::with_code(&headlines::sentence(text))}</p> })
            .collect();
        let page = format!("/handlers/{name}");
        let label = format!("Open the page of {name}");
        view! {
            <p class="ok" data-deployed="">{prose::with_code(&deployment::outcome(handler))}</p>
            {parts}
            <div class="offer-stage" hidden=move || self.is_busy.get()>{next_steps::list(&handler.next_steps)} {warnings}</div>
            <p><a href=page data-action="open-handler" on:click=move |_| self.is_open.set(false)>{label}</a></p>
        }
        .into_any()
    }
}

fn failure(problem: &Problem) -> AnyView {
    let text = format!("{}: {}", problem.title, headlines::sentence(&problem.detail));
    let login = (problem.code == "role-required")
        .then(|| view! { <p><a href="/login" target="_self">"Log in with another token"</a></p> });
    view! { <p class="bad" data-failed="">{prose::with_code(&text)}</p> {login} }.into_any()
}

/// Moves the focus when the dialog shows its new state. Does nothing while it is closed.
fn focus_soon(selector: String) {
    request_animation_frame(move || _ = focus(&selector));
}
