//! Messages of a queue: tabs by state, search, live list and older pages.
//!
//! The newest page is fetched again when a message changes its state. The list stays as it is while the user points at
//! it, has selected messages, reads older pages or has paused it. An action of the page ends that, and so do counters
//! which show that all its messages are gone.

use std::collections::BTreeSet;

use cleave_protocol::QueueName;
use cleave_protocol::api::problem::Problem;
use cleave_protocol::api::queues::{Message, MessageSelector, MessageState, Queue};
use cleave_protocol::api::{Page, endpoints};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::changes::Changes;
use super::{counters, row, search, selection};
use crate::app::address::Address;
use crate::app::api;
use crate::app::components::async_state;
use crate::app::components::hold::Hold;
use crate::app::components::table::{self, Column};
use crate::app::live::{FetchState, Live, follow, store_result};
use crate::app::optional::OptionalSignal;
use crate::app::version::Version;
use crate::format;
use crate::message_search::{MessageSearch, STATES, count_in_state, query};
use crate::route::Route;

/// State of the list.
#[derive(Clone, Copy)]
pub struct MessagesState {
    pub name: StoredValue<QueueName>,
    pub live: Live,
    pub changes: Changes,
    pub address: Address<MessageSearch>,
    /// Search in the address. It always has a state.
    pub search: Memo<MessageSearch>,
    pub list: RwSignal<FetchState<Vec<Message>>>,
    /// Ids of the selected messages.
    pub selected: RwSignal<BTreeSet<i64>>,
    /// Result of the last action.
    pub notice: RwSignal<Option<String>>,
    /// True until the user resumes the list.
    pub is_stopped: Memo<bool>,
    /// True while the list must not change by itself.
    is_still: Memo<bool>,
    /// Cursor of older messages.
    next: RwSignal<Option<String>>,
    is_paused: RwSignal<bool>,
    has_older_pages: RwSignal<bool>,
    /// True if messages have changed since the list was fetched.
    is_outdated: RwSignal<bool>,
    is_fetching: RwSignal<bool>,
    /// Incremented with each request. Responses to earlier ones are ignored.
    version: Version,
    hold: Hold,
}

pub fn card(live: Live, name: QueueName, queue: Memo<Option<Queue>>, changes: Changes) -> AnyView {
    let messages = MessagesState::new(live, name, queue, changes);
    messages.follow(queue);
    let list = async_state::list(
        messages.list,
        move || messages.fetch(),
        move || empty(messages),
        move || table(messages),
    );
    let has_older = Memo::new(move |_| messages.next.is_some());
    view! {
        <section class="card flush queue-messages" aria-label="Messages">
            <div class="tabs" role="tablist" aria-label="Messages by state">{tabs(messages, queue)}</div>
            {search::fields(messages)}
            {selection::bar(messages)}
            {messages.hold.frame(list)}
            {move || has_older.get().then(|| view! {
                <p class="more"><button class="btn small" data-action="older" on:click=move |_| messages.fetch_older()>"Older messages"</button></p>
            })}
        </section>
    }
    .into_any()
}

/// Returns a tab for each state, with its message count.
fn tabs(messages: MessagesState, queue: Memo<Option<Queue>>) -> AnyView {
    let tab = |(state, label): (MessageState, &'static str)| {
        let count = Memo::new(move |_| queue.map_or(0, |queue| count_in_state(queue, state)));
        let is_bad = move || state == MessageState::Dead && count.get() > 0;
        let shown = move || {
            let text = format::count(count.get());
            // The numbers are those of the whole queue, so they do not describe the lists of a search.
            let is_filtered = messages.search.with(MessageSearch::is_filtered);
            queue.map(|queue| queue.figure(text)).filter(|_| !is_filtered)
        };
        view! {
            <button
                role="tab"
                data-tab=state.as_str()
                aria-selected=move || (messages.state() == state).to_string()
                tabindex=move || if messages.state() == state { "0" } else { "-1" }
                on:click=move |_| messages.address.edit(|search| search.state = Some(state))
            >
                {label} " " <span class="num" class:bad=is_bad class:faint=move || !is_bad()>{shown}</span>
            </button>
        }
    };
    STATES.map(tab).into_any()
}

fn empty(messages: MessagesState) -> AnyView {
    if messages.search.with_untracked(MessageSearch::is_filtered) {
        return async_state::empty(
            "No message matches",
            "Change the key, the error or the period above, or select another state.",
            "",
        );
    }
    let (title, text) = match messages.state() {
        MessageState::Dead => (
            "No dead messages",
            "This is the dead-letter queue. It holds messages that failed every attempt, with their errors.",
        ),
        MessageState::Leased => (
            "No messages being processed",
            "Messages show up here while they are being processed.",
        ),
        MessageState::Done => (
            "No processed messages",
            "Processed messages stay here for a while.",
        ),
        MessageState::Ready => (
            "No messages waiting",
            "Messages show up here until their processing begins.",
        ),
    };
    async_state::empty(title, text, "")
}

const CHOICE: Column<'static> = Column::new("select", "choice", "Tick messages to act on several at once.");

/// Returns the columns after the checkbox.
fn columns(state: MessageState) -> [Column<'static>; 7] {
    let (due, explanation) = match state {
        MessageState::Ready => ("next attempt", "The earliest time at which it can be processed."),
        MessageState::Leased => ("lease ends", "When the consumer's lease on the message expires."),
        MessageState::Done => ("done", "When its processing ended."),
        MessageState::Dead => ("died", "When it moved to the dead-letter queue."),
    };
    [
        Column::new(
            "message",
            "",
            "The id of the message. It links to its content and history.",
        ),
        Column::new(
            "content",
            "",
            "The beginning of its arguments or body, and its last error.",
        ),
        Column::new(
            "attempts",
            "num",
            "Attempts so far, and the number after which the message is dead.",
        ),
        Column::new("sent", "num wide", "When the message was enqueued."),
        Column::new(due, "num wide", explanation),
        Column::new(
            "traces",
            "wide",
            "The traces of the sender and of the last attempt, if they were recorded.",
        ),
        Column::new("retry", "unnamed", "Returns a dead message to the queue."),
    ]
}

fn table(messages: MessagesState) -> AnyView {
    let all = move || messages.list.map_or_default(Clone::clone);
    let are_all_selected = move || {
        let ids = messages.list.with(ids);
        messages.selected.with(|selected| *selected == ids)
    };
    let select_all = move |event| {
        messages.selected.set(if event_target_checked(&event) {
            messages.list.with_untracked(ids)
        } else {
            BTreeSet::new()
        });
    };
    let checkbox = view! {
        <input type="checkbox" aria-label="Select all messages in the list" data-action="select-all"
            prop:checked=are_all_selected on:change=select_all />
    };
    let choice = CHOICE.header_with(checkbox.into_any());
    let headers = move || table::headers(&columns(messages.state()));
    let explanations = move || table::explanations(&columns(messages.state()));
    view! {
        <table class="rows messages">
            <thead><tr>{choice}{headers}</tr></thead>
            <tbody>
                <For each=all key=row::key children=move |message| row::view(messages, &message) />
            </tbody>
        </table>
        {explanations}
    }
    .into_any()
}

fn ids(list: &FetchState<Vec<Message>>) -> BTreeSet<i64> {
    list.items().iter().map(|message| message.id).collect()
}

/// Returns true if no message that was listed in this state is left. Those that only move on may still be read.
fn are_gone(queue: &Queue, listed: MessageState) -> bool {
    let is_empty = |state| count_in_state(queue, state) == 0;
    match listed {
        MessageState::Done | MessageState::Dead => is_empty(listed),
        MessageState::Ready | MessageState::Leased => STATES.into_iter().all(|(state, _)| is_empty(state)),
    }
}

impl MessagesState {
    fn new(live: Live, name: QueueName, queue: Memo<Option<Queue>>, changes: Changes) -> Self {
        // Dead messages need attention. Later changes do not switch the tab.
        let has_dead = queue.with_untracked(|queue| queue.as_ref().is_some_and(|queue| queue.dead > 0));
        let initial = if has_dead { MessageState::Dead } else { MessageState::Ready };
        let read = move |route| match route {
            Route::Queue(_, search) => Some(MessageSearch {
                state: search.state.or(Some(initial)),
                ..search
            }),
            _ => None,
        };
        let own = name.clone();
        let address = Address::new(read, move |search| Route::Queue(own.clone(), search));
        let selected: RwSignal<BTreeSet<i64>> = RwSignal::new(BTreeSet::new());
        let list: RwSignal<FetchState<Vec<Message>>> = RwSignal::new(FetchState::Loading);
        let is_paused = RwSignal::new(false);
        let has_older_pages = RwSignal::new(false);
        let is_stopped = Memo::new(move |_| {
            is_paused.get() || has_older_pages.get() || !selected.with(BTreeSet::is_empty)
        });
        let hold = Hold::new();
        let has_rows = move || list.is_some_and(|list| !list.is_empty());
        Self {
            name: StoredValue::new(name),
            live,
            changes,
            address,
            search: address.state,
            list,
            selected,
            notice: RwSignal::new(None),
            is_stopped,
            // Without rows, nothing can move under the pointer.
            is_still: Memo::new(move |_| is_stopped.get() || (hold.is_held.get() && has_rows())),
            next: RwSignal::new(None),
            is_paused,
            has_older_pages,
            is_outdated: RwSignal::new(false),
            is_fetching: RwSignal::new(false),
            version: Version::default(),
            hold,
        }
    }

    /// Fetches the list for each new search, and again after changes.
    fn follow(self, queue: Memo<Option<Queue>>) {
        let counters = counters(queue);
        Effect::new(move |_| {
            follow(self.search);
            self.list.set(FetchState::Loading);
            self.next.set(None);
            self.notice.set(None);
            self.renew();
        });
        self.changes.listen(move || self.renew());

        let are_gone = Memo::new(move |_| queue.is_some_and(|queue| are_gone(queue, self.state())));
        Effect::new(move |_| {
            if are_gone.get() && self.is_still.get_untracked() && !self.list.with_untracked(ids).is_empty() {
                untrack(|| self.renew());
            }
        });

        Effect::new(move |previous: Option<()>| {
            follow(counters);
            self.live.reconnects.track();
            if previous.is_some() {
                self.is_outdated.set(true);
            }
        });
        Effect::new(move |_| {
            if self.is_outdated.get() && !self.is_fetching.get() && !self.is_still.get() {
                self.fetch_newest(true);
            }
        });
    }

    /// Returns the state of the selected tab.
    pub fn state(self) -> MessageState {
        let state = self.search.with(|search| search.state);
        state.unwrap_or(MessageState::Ready)
    }

    pub fn pause(self) {
        self.is_paused.set(true);
    }

    /// Makes the list live, without a selection and older pages, and fetches it.
    pub fn renew(self) {
        self.is_paused.set(false);
        self.has_older_pages.set(false);
        self.selected.update(BTreeSet::clear);
        self.fetch();
    }

    /// Returns a selection of all messages that match the search.
    fn matching(self) -> MessageSelector {
        let now_ms = js_sys::Date::now() as u64;
        self.search.with_untracked(|search| search.selection(now_ms))
    }

    /// Returns the selected messages, or all that match the search if none are selected.
    pub fn selection(self) -> MessageSelector {
        let matching = self.matching();
        let ids = Vec::from_iter(self.selected.get_untracked());
        if ids.is_empty() {
            matching
        } else {
            // Messages whose state has changed since are left out.
            MessageSelector {
                ids: Some(ids),
                state: matching.state,
                ..MessageSelector::default()
            }
        }
    }

    /// Fetches the newest messages and replaces the list, also while the user works with it.
    pub fn fetch(self) {
        self.fetch_newest(false);
    }

    fn fetch_newest(self, is_automatic: bool) {
        self.is_outdated.set(false);
        self.request(None, move |page| {
            if is_automatic && self.is_still.get_untracked() {
                // The user began to work with the list during the request.
                self.is_outdated.set(true);
                return;
            }
            if let Ok(page) = &page {
                self.next.set(page.next.clone());
                self.has_older_pages.set(false);
            }
            store_result(self.list, page.map(|page| page.items));
        });
    }

    /// Fetches the next page and adds it at the end.
    fn fetch_older(self) {
        self.has_older_pages.set(true);
        self.request(self.next.get_untracked(), move |page| match page {
            Ok(page) => {
                self.next.set(page.next);
                self.list.update(|list| {
                    if let FetchState::Ready(list) = list {
                        list.extend(page.items);
                    }
                });
            }
            Err(problem) => self.notice.set(Some(problem.detail)),
        });
    }

    /// Requests a page. `take` is not called if another request follows, or the page is closed.
    fn request(self, before: Option<String>, take: impl FnOnce(Result<Page<Message>, Problem>) + 'static) {
        let newest = endpoints::MESSAGES
            .at(self.name.get_value())
            .query(&query(self.matching()));
        let path = newest.with_all(before.map(|before| ("before", before)).as_slice());
        let version = self.version.advance();
        self.is_fetching.set(true);
        spawn_local(async move {
            let page = api::fetch(&path).await;
            if self.version.is_current(version) {
                self.is_fetching.set(false);
                take(page);
            }
        });
    }
}
