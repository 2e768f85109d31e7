//! Drag and drop of the box of a handler, or of an external service.
//!
//! Touch input scrolls and never drags. A click stays a click. Escape cancels a drag.

use cleave_protocol::HandlerName;
use cleave_protocol::api::map::{MapLayout, Rect};
use leptos::ev::PointerEvent;
use leptos::prelude::*;
use wasm_bindgen::JsCast;

use super::super::placement_change::DragState;
use crate::app::live::FetchState;
use crate::app::while_shown;
use crate::map::{Move, drop_target};

/// Minimum pointer movement of a drag, in px. A shorter one is a click.
const DRAG_THRESHOLD: f64 = 6.0;

/// A map whose boxes can be dragged.
#[derive(Clone, Copy)]
pub struct DragArea {
    pub state: RwSignal<Option<DragState>>,
    pub layout: Memo<FetchState<MapLayout>>,
    on_drop: Callback<Move>,
    /// True from Escape until the click that ends the press.
    is_cancelled: StoredValue<bool>,
}

impl DragArea {
    pub fn new(
        state: RwSignal<Option<DragState>>,
        layout: Memo<FetchState<MapLayout>>,
        on_drop: Callback<Move>,
    ) -> Self {
        let is_cancelled = StoredValue::new(false);
        while_shown::on_escape(move || {
            let is_dragging = state.with_untracked(Option::is_some);
            if is_dragging {
                is_cancelled.set_value(true);
                state.set(None);
            }
            is_dragging
        });

        Self {
            state,
            layout,
            on_drop,
            is_cancelled,
        }
    }
}

/// Drag state of one handler box.
#[derive(Clone, Copy)]
pub struct HandlerDrag {
    area: DragArea,
    name: StoredValue<HandlerName>,
}

impl HandlerDrag {
    pub fn new(area: DragArea, name: HandlerName) -> Self {
        Self {
            area,
            name: StoredValue::new(name),
        }
    }

    /// Returns the place of a box that rests `at` and follows the pointer, and whether it is dragged.
    pub fn follow(self, at: Memo<Rect>) -> (Memo<Rect>, Memo<bool>) {
        let offset = Memo::new(move |_| {
            self.area.state.with(|drag| {
                let drag = drag.as_ref().filter(|drag| drag.is_past_threshold)?;
                self.name
                    .with_value(|name| *name == drag.handler)
                    .then_some(drag.offset)
            })
        });
        let rect = Memo::new(move |_| {
            let (mut rect, (x, y)) = (at.get(), offset.get().unwrap_or_default());
            (rect.x, rect.y) = (rect.x + x, rect.y + y);
            rect
        });
        (rect, Memo::new(move |_| offset.get().is_some()))
    }

    pub fn begin(self, event: &PointerEvent) {
        if event.button() != 0 || event.pointer_type() == "touch" {
            return;
        }
        if let Some(target) = event
            .current_target()
            .and_then(|target| target.dyn_into::<web_sys::Element>().ok())
        {
            // Without the capture, the drag ends when the pointer leaves the box.
            let _ = target.set_pointer_capture(event.pointer_id());
        }
        self.area.is_cancelled.set_value(false);
        self.area.state.set(Some(DragState {
            handler: self.name.get_value(),
            start: (f64::from(event.client_x()), f64::from(event.client_y())),
            offset: (0.0, 0.0),
            change: None,
            is_past_threshold: false,
        }));
    }

    pub fn update(self, event: &PointerEvent) {
        let at = (f64::from(event.client_x()), f64::from(event.client_y()));
        let Some(frame) = event
            .current_target()
            .and_then(|target| target.dyn_into::<web_sys::Element>().ok())
            .and_then(|target| target.parent_element())
        else {
            return;
        };
        if self.area.state.with_untracked(Option::is_none) {
            return;
        }
        let corner = frame.get_bounding_client_rect();
        let point = (at.0 - corner.left(), at.1 - corner.top());
        let name = self.name.get_value();
        let change = self
            .area
            .layout
            .with_untracked(|layout| drop_target(layout.ready()?, &name, point));
        self.area.state.update(|drag| {
            let Some(drag) = drag else { return };
            drag.offset = (at.0 - drag.start.0, at.1 - drag.start.1);
            drag.is_past_threshold |= drag.offset.0.hypot(drag.offset.1) >= DRAG_THRESHOLD;
            drag.change = change.filter(|_| drag.is_past_threshold);
        });
    }

    /// Ends the drag. The state is kept until the following click event was handled.
    pub fn end(self) {
        let Some(drag) = self.area.state.get_untracked() else {
            return;
        };
        if !drag.is_past_threshold {
            self.area.state.set(None);
            return;
        }
        if let Some(change) = drag.change {
            self.area.on_drop.run(change);
        }
        set_timeout(move || self.area.state.set(None), std::time::Duration::ZERO);
    }

    /// Ignores the click event that follows a drag, also a cancelled one.
    pub fn click(self, event: &web_sys::MouseEvent) {
        let was_dragged = self
            .area
            .state
            .with_untracked(|drag| drag.as_ref().is_some_and(|drag| drag.is_past_threshold));
        // A click by keyboard has no detail.
        let was_cancelled = self.area.is_cancelled.get_value() && event.detail() > 0;
        self.area.is_cancelled.set_value(false);

        if was_dragged || was_cancelled {
            event.prevent_default();
        }
    }
}
