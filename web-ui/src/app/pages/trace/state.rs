//! `TraceState`: state that the parts of the trace page share.
//!
//! The address reflects the view state with a short delay. Spans are not stored in signals.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::api::rows::TraceHead;
use cleave_protocol::{SpanId, TraceId};
use leptos::prelude::*;

use super::chart::Chart;
use crate::app::live::FetchState;
use crate::app::navigation::{Navigation, Step, navigation};
use crate::app::version::Version;
use crate::route::{Route, TraceView};

/// Delay before the address is updated. Browsers limit the number of updates per second.
const ADDRESS_DEBOUNCE: Duration = Duration::from_millis(250);

/// Handle to the shared state. It is cheap to copy.
#[derive(Clone, Copy)]
pub struct TraceState {
    pub id: TraceId,
    /// Summary of the trace.
    pub head: RwSignal<FetchState<Arc<TraceHead>>>,
    /// True if the trace was deleted after it was loaded.
    pub is_deleted: RwSignal<bool>,
    /// View state: selection, zoom, folds and search.
    pub view: RwSignal<TraceView>,
    /// Span whose details are open.
    pub selected: Memo<Option<SpanId>>,
    /// Time range of the bar that the last single click hit, in ns. A double click zooms to it. Its second click can hit
    /// something else, because the first one opens the details.
    pub clicked_range: StoredValue<Option<(u64, u64)>>,
    chart: StoredValue<Rc<RefCell<Chart>>, LocalStorage>,
    navigation: Navigation,
    /// Incremented with each change, so that only the last of several is written to the address.
    address_version: Version,
}

impl TraceState {
    /// Creates the state from the current address.
    pub fn new(id: TraceId) -> Self {
        let navigation = navigation();
        let named = move || match navigation.route.get() {
            Route::Trace(_, Some(view)) => *view,
            _ => TraceView::default(),
        };
        let head: RwSignal<FetchState<Arc<TraceHead>>> = RwSignal::new(FetchState::Loading);
        let view = RwSignal::new(untrack(named));
        let chosen = Memo::new(move |_| view.with(|view| view.span));
        let state = Self {
            id,
            head,
            is_deleted: RwSignal::new(false),
            view,
            selected: chosen,
            clicked_range: StoredValue::new(None),
            chart: StoredValue::new_local(Rc::new(RefCell::new(Chart::default()))),
            navigation,
            address_version: Version::default(),
        };
        // Follows the browser's back and forward buttons, and links to other spans of this trace.
        Effect::new(move |before: Option<()>| {
            let named = named();
            if before.is_some() && view.with_untracked(|view| *view != named) {
                view.set(named);
                state.with_chart(Chart::sync_with_state);
            }
        });
        state
    }

    /// Changes the view state without a history entry, as for a selection or a fold.
    pub fn edit(self, change: impl FnOnce(&mut TraceView)) {
        self.write(Step::InPlace, change);
    }

    /// Changes the view state. `step` says what that does to the history.
    pub fn write(self, step: Step, change: impl FnOnce(&mut TraceView)) {
        self.address_version.advance();
        self.view.update(change);
        self.write_address(step);
    }

    /// Changes the view state frequently. Only the last change is written to the address.
    pub fn edit_debounced(self, change: impl FnOnce(&mut TraceView)) {
        self.view.update(change);
        let now = self.address_version.advance();
        set_timeout(
            move || {
                if self.address_version.is_current(now) {
                    self.write_address(Step::InPlace);
                }
            },
            ADDRESS_DEBOUNCE,
        );
    }

    pub fn select(self, span: SpanId) {
        self.edit(|view| view.span = Some(span));
        self.with_chart(Chart::request_redraw);
    }

    /// Selects a span, and scrolls to its row.
    pub fn show(self, span: SpanId) {
        self.select(span);
        self.with_chart(|chart| chart.reveal(span));
    }

    fn write_address(self, step: Step) {
        let view = self.view.get_untracked();
        let view = (view != TraceView::default()).then(|| Box::new(view));
        let route = Route::Trace(self.id, view);
        // Also updates the shared route, so that back and forward compare with the current view.
        self.navigation.write(step, &route);
    }

    /// Calls `act` with the chart. Returns `None` if the page was closed or the chart is in use.
    pub fn with_chart<T>(self, act: impl FnOnce(&mut Chart) -> T) -> Option<T> {
        let chart = self.chart.try_get_value()?;
        let mut chart = chart.try_borrow_mut().ok()?;
        Some(act(&mut chart))
    }
}
