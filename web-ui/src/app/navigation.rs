//! `Navigation`: keeps the address bar and the current page in sync. Links are ordinary links.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use cleave_protocol::url::encode;
use leptos::ev;
use leptos::prelude::*;
use wasm_bindgen::{JsCast, JsValue};

use super::focus::focus;
use crate::route::Route;

/// Interval and number of the attempts to scroll back, while the page loads its content.
const SCROLL_INTERVAL: Duration = Duration::from_millis(50);
const SCROLL_ATTEMPTS: u32 = 200;
/// Maximum number of remembered scroll positions.
const POSITIONS_MAX: usize = 1_000;

thread_local! {
    /// Scroll position at which the user left each address. The browser would restore it before the content exists.
    static POSITIONS: RefCell<BTreeMap<String, f64>> = const { RefCell::new(BTreeMap::new()) };
    /// Target of the last link that the user followed from the content of a page.
    static FOLLOWED_LINK: Cell<Option<Route>> = const { Cell::new(None) };
    /// Position that the page has yet to reach.
    static SCROLL_TARGET: Cell<Option<f64>> = const { Cell::new(None) };
    /// Control whose input has made the current history entry.
    static TYPED_INTO: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// What a change of the current page does to the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Adds an entry, so that Back undoes it.
    Choice,
    /// One of many inputs into the named control, such as a key. Consecutive ones share an entry.
    Input(&'static str),
    /// Changes the current entry, as for a selection or a zoom.
    InPlace,
}

/// Handle to the current route.
#[derive(Clone, Copy)]
pub struct Navigation {
    /// Page that the address names.
    pub route: RwSignal<Route>,
}

/// Returns the navigation of this window.
pub fn navigation() -> Navigation {
    expect_context()
}

/// Returns the target of the last link in the content of a page, once. The sidebar and the keyboard have none.
pub fn take_followed_link() -> Option<Route> {
    FOLLOWED_LINK.take()
}

impl Navigation {
    /// Reads the address, and follows clicks on links and the browser's back and forward buttons.
    pub fn start() -> Self {
        let navigation = Self {
            route: RwSignal::new(current_route()),
        };
        if let Ok(history) = window().history() {
            // Fails only if the value is not an object.
            let _ = js_sys::Reflect::set(&history, &"scrollRestoration".into(), &"manual".into());
        }
        window_event_listener(ev::popstate, move |_| {
            TYPED_INTO.set(None);
            let route = current_route();
            // A link within the page, such as "Skip to content", scrolls by itself.
            if navigation.route.with_untracked(|shown| *shown == route) {
                return;
            }
            navigation.remember_position();
            SCROLL_TARGET.set(POSITIONS.with_borrow(|positions| positions.get(&route.path()).copied()));
            navigation.route.set(route);
            scroll_back(SCROLL_ATTEMPTS);
        });
        for input in ["wheel", "pointerdown", "keydown"] {
            window_event_listener_untyped(input, |_| SCROLL_TARGET.set(None));
        }
        window_event_listener(ev::click, move |event| {
            let Some((link, route)) = clicked_link(&event) else {
                return;
            };
            event.prevent_default();
            let is_in_content = link.closest("main").is_ok_and(|main| main.is_some());
            FOLLOWED_LINK.set(is_in_content.then(|| route.clone()));
            // Such a link changes the state of its page, so the scroll position and the focus stay.
            if link.has_attribute("data-in-place") {
                navigation.push(&route)
            } else {
                navigation.go(&route)
            }
        });
        navigation
    }

    /// Navigates to a page and adds a history entry.
    pub fn go(self, route: &Route) {
        if current_route() != *route {
            self.write_address(route, false);
            window().scroll_to_with_x_and_y(0.0, 0.0);
            // Moves the focus to the new page, for screen readers and keyboard users.
            focus("#main");
        }
    }

    /// Returns a function like [`Self::go`] for the end of a request. It does nothing if the user has left this page.
    pub fn go_later(self) -> impl Fn(&Route) + Clone + Send + Sync + 'static {
        let place = self.route.get_untracked().place();
        move |route: &Route| {
            if self.route.get_untracked().place() == place {
                self.go(route);
            }
        }
    }

    /// Changes the state of the current page and adds a history entry.
    pub fn push(self, route: &Route) {
        self.write(Step::Choice, route);
    }

    /// Changes the state of the current page. Two states can have one address, such as no period and one without ends.
    pub fn write(self, step: Step, route: &Route) {
        let control = match step {
            Step::Input(control) => Some(control),
            Step::Choice | Step::InPlace => None,
        };
        let continues = step == Step::InPlace || control.is_some() && control == TYPED_INTO.get();
        let replaces = continues || current_route().path() == route.path();

        self.write_address(route, replaces);
        if !replaces {
            TYPED_INTO.set(control);
        }
    }

    fn remember_position(self) {
        let y = SCROLL_TARGET.take().or_else(|| window().scroll_y().ok());
        POSITIONS.with_borrow_mut(|positions| {
            if positions.len() >= POSITIONS_MAX {
                positions.clear();
            }
            positions.insert(self.route.with_untracked(Route::path), y.unwrap_or_default());
        });
    }

    fn write_address(self, route: &Route, replace: bool) {
        if !replace {
            TYPED_INTO.set(None);
            self.remember_position();
        }
        let path = route.path();
        if let Ok(history) = window().history() {
            // Fails only if the browser limits the number of changes. The page is updated anyway.
            let _ = if replace {
                history.replace_state_with_url(&JsValue::NULL, "", Some(&path))
            } else {
                history.push_state_with_url(&JsValue::NULL, "", Some(&path))
            };
        }
        self.route.set(route.clone());
    }
}

/// Scrolls to the target as soon as the page is long enough, unless the user acts first.
fn scroll_back(attempts: u32) {
    let attempt = move || {
        let Some(y) = SCROLL_TARGET.get() else { return };
        // Only an earlier attempt counts, because content that arrives above can still move the page.
        if attempts == 0 || window().scroll_y().is_ok_and(|now| (now - y).abs() < 1.0) {
            return SCROLL_TARGET.set(None);
        }
        window().scroll_to_with_x_and_y(0.0, y);
        scroll_back(attempts - 1);
    };
    set_timeout(attempt, SCROLL_INTERVAL);
}

/// Returns true if the page came from another machine. Only then does Cleave use HTTPS.
pub fn is_remote() -> bool {
    let protocol = window().location().protocol();
    protocol.is_ok_and(|protocol| protocol == "https:")
}

/// Leaves the UI for the login page, which leads back to the current page.
pub fn log_in() {
    let next = encode(&current_route().path());
    // Fails only if the browser does not allow any navigation.
    let _ = window().location().set_href(&format!("/login?next={next}"));
}

fn current_route() -> Route {
    let location = window().location();
    let path = location.pathname().unwrap_or_default();
    let query = location.search().unwrap_or_default();
    Route::parse(&path, query.trim_start_matches('?'))
}

/// Returns true if a click on a link opens it in this tab. Modifier keys and other buttons open another one.
fn is_plain_click(event: &web_sys::MouseEvent) -> bool {
    let modified = event.ctrl_key() || event.meta_key() || event.shift_key() || event.alt_key();
    !event.default_prevented() && event.button() == 0 && !modified
}

/// Returns the internal link that a plain click follows, with its route.
fn clicked_link(event: &web_sys::MouseEvent) -> Option<(web_sys::Element, Route)> {
    if !is_plain_click(event) {
        return None;
    }
    let element: web_sys::Element = event.target()?.dyn_into().ok()?;
    let link = element.closest("a[href]").ok()??;
    let href = link.get_attribute("href")?;
    if !href.starts_with('/') || link.has_attribute("download") || link.has_attribute("target") {
        return None;
    }
    let (path, query) = href.split_once('?').unwrap_or((&href, ""));
    let route = Route::parse(path, query);
    Some((link, route))
}
