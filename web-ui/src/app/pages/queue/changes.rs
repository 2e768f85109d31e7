//! `Changes`: tells the page that one of its actions has changed messages, so that its figures and its list follow.

use leptos::prelude::*;

use crate::app::live::{Live, live};

#[derive(Clone, Copy)]
pub struct Changes {
    live: Live,
    count: RwSignal<u32>,
}

impl Changes {
    pub fn new() -> Self {
        Self {
            live: live(),
            count: RwSignal::new(0),
        }
    }

    /// Can be called after the page was closed.
    pub fn announce(self) {
        self.live.fetch_queues();
        self.count.try_update(|count| *count += 1);
    }

    /// Calls `renew` after each announcement.
    pub fn listen(self, renew: impl Fn() + 'static) {
        Effect::watch(move || self.count.get(), move |_, _, _| renew(), false);
    }
}
