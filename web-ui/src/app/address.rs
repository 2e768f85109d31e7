//! `Address`: the filters, periods, tabs and sort orders of a page. The address is their only copy.
//!
//! A control reads and writes one part of it through a [`Binding`], so it follows Back, Forward and a reload. Each choice
//! adds a history entry. Not here: the controls (`components/controls.rs`), and the text of an address (`route.rs`).

use leptos::prelude::*;

use super::navigation::{Navigation, Step, navigation};
use crate::route::Route;

/// State `T` of the current page, as its address has it.
pub struct Address<T: Send + Sync + 'static> {
    pub state: Memo<T>,
    route_of: Callback<T, Route>,
    navigation: Navigation,
}

impl<T: Send + Sync + 'static> Clone for Address<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T: Send + Sync + 'static> Copy for Address<T> {}

impl<T: Clone + Default + PartialEq + Send + Sync + 'static> Address<T> {
    /// `read` returns `None` for the routes of other pages. `route_of` is its inverse.
    pub fn new(
        read: impl Fn(Route) -> Option<T> + Send + Sync + 'static,
        route_of: impl Fn(T) -> Route + Send + Sync + 'static,
    ) -> Self {
        let navigation = navigation();
        // The state stays while another page replaces this one, so that nothing is fetched.
        let state = Memo::new(move |previous: Option<&T>| {
            read(navigation.route.get()).unwrap_or_else(|| previous.cloned().unwrap_or_default())
        });

        Self {
            state,
            route_of: Callback::new(route_of),
            navigation,
        }
    }

    /// Changes the state, and adds a history entry.
    pub fn edit(self, change: impl FnOnce(&mut T)) {
        self.write(Step::Choice, change);
    }

    /// Changes the state. `step` says what that does to the history.
    pub fn write(self, step: Step, change: impl FnOnce(&mut T)) {
        let mut state = self.state.get_untracked();
        change(&mut state);
        self.navigation.write(step, &self.route_of.run(state));
    }

    /// Returns the part of the state that one control shows and changes.
    pub fn bind<V: Send + Sync + 'static>(
        self,
        read: impl Fn(&T) -> V + Send + Sync + 'static,
        change: impl Fn(&mut T, V) + Send + Sync + 'static,
    ) -> Binding<V> {
        Binding::new(
            move || self.state.with(&read),
            move |step, value| self.write(step, |state| change(state, value)),
        )
    }
}

/// Value of a control, and the way to change it.
pub struct Binding<V: Send + Sync + 'static> {
    /// No memo: each new address must reach the control, because it may show what was typed but never applied.
    value: Signal<V>,
    write: Callback<(Step, V)>,
}

impl<V: Send + Sync + 'static> Clone for Binding<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V: Send + Sync + 'static> Copy for Binding<V> {}

impl<V: Send + Sync + 'static> Binding<V> {
    pub fn new(
        read: impl Fn() -> V + Send + Sync + 'static,
        write: impl Fn(Step, V) + Send + Sync + 'static,
    ) -> Self {
        Self {
            value: Signal::derive(read),
            write: Callback::new(move |(step, value): (Step, V)| write(step, value)),
        }
    }

    /// Returns the value, and subscribes the current effect.
    pub fn get(self) -> V
    where
        V: Clone,
    {
        self.value.get()
    }

    pub fn write(self, step: Step, value: V) {
        self.write.run((step, value));
    }
}
