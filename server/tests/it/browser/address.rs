//! The address is the only state of a page: every control follows Back, Forward and a reload, and every menu stays on
//! the screen of a phone.
//!
//! `address/table.rs` lists the pages and their controls. A page or a control that it lacks fails the test.

mod table;

use std::collections::BTreeSet;

use cleave_chromium::{Chromium, Page};
use http::Method;
use serde_json::{Value, json};

use self::table::{Action, Control, Entry, Menu, NOT_STATE, PAGES};
use super::gallery::WIDTHS;
use super::{external, load_runs, queues, resilience, run_scenario, screenshots_dir};
use crate::support::{Home, Req, messages, wait_for};

/// Source of the routes, in which `Route::page` names every page.
const ROUTES: &str = include_str!("../../../../web-ui/src/route.rs");

/// Everything that has a state which the user can change.
const STATEFUL: &str =
    "select, input, textarea, [role=tab], .sort, [aria-pressed], [aria-expanded], [aria-haspopup]";

/// Returns what a control shows, or `null` if it is not on the page.
const SHOWN: &str = "(selector => {
    const control = document.querySelector(selector);
    if (!control) return null;
    if (control.matches('.sort')) return control.closest('th').ariaSort ?? 'unsorted';
    if (control.matches('input, select')) return control.ariaValueText ?? control.value;
    return control.ariaSelected ?? control.ariaPressed ?? control.ariaExpanded;
})";

/// Scenario: a user changes every control of every page, goes back and forward through all changes, and reloads. Then
/// the user opens the menus on a phone.
#[test]
#[ignore = "needs browser"]
fn every_control_follows_the_address() {
    let listed = BTreeSet::from_iter(PAGES.iter().map(|entry| entry.page));
    assert_eq!(listed, page_names(), "list each page in address/table.rs");

    let home = start();
    let subjects = [
        ("TRACE", resilience::call(&home)),
        ("OTHER", resilience::call(&home)),
        ("MESSAGE", messages(&home, "orders", "done")[0].id.to_string()),
    ];

    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&format!("{}/start", home.url())).await;
        page.wait_for("main[data-page='missing']").await;

        for entry in PAGES {
            let fill = |address: String, (name, id): &(&str, String)| address.replace(name, id);
            let address = subjects.iter().fold(entry.address.to_owned(), fill);
            check_history(&mut page, entry, &address).await;
            check_menus(&mut page, entry, &address).await;
        }

        let mut complaints = page.take_console_errors().await;
        // The browser reports the address of the missing page.
        complaints.retain(|complaint| !complaint.contains(" 404 "));
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
}

/// Starts a node on which every page has something to show.
pub(super) fn start() -> Home {
    let rules = "[traces]\nsampling = \"all\"\n[queue.orders]\nhandler = \"clerk\"\ntries = 1\n";
    let home = Home::with(&["frontend", "catalog", "currency", "cart", "ad"])
        .rules(rules)
        .start();
    queues::start_orders(&home);
    load_runs::store_two(&home);

    for service in external::SERVICES {
        let request = Req::new(Method::POST, "/api/v1/traces/import");
        let _: Value = home
            .api
            .send(request.body("application/json", external::file_of(service)))
            .expect();
    }

    home.visitor().page("/");
    wait_for("the edges of the shop", || {
        let costs = home.api.send(Req::get("/api/v1/edges/costs?since=1")).text();
        costs.contains("shop:ad/").then_some(()).ok_or(costs)
    });
    home
}

fn page_names() -> BTreeSet<&'static str> {
    let (_, rest) = ROUTES.split_once("pub fn page(&self)").expect("`Route::page`");
    let (body, _) = rest.split_once("\n    }\n").expect("the end of the function");
    body.split('"').skip(1).step_by(2).collect()
}

/// Follows a link, which is much quicker than loading the UI again.
pub(super) async fn open(page: &mut Page, address: &str, content: &str) {
    let link = format!(
        "Object.assign(document.createElement('a'), {{ href: {} }})",
        json!(address)
    );
    page.evaluate(&format!(
        "(link => {{ document.body.append(link); link.click(); link.remove(); }})({link})"
    ))
    .await;
    page.wait_for(content).await;
}

/// The address, and what some controls show at it.
struct Snapshot {
    /// Expression that reads both, or is false while one of the controls is missing.
    read: String,
    value: Value,
}

impl Snapshot {
    async fn take(page: &mut Page, controls: &[Control]) -> Self {
        let selectors = json!(Vec::from_iter(controls.iter().map(|control| control.selector)));
        let read = format!(
            "(shown => !shown.includes(null) && JSON.stringify([location.pathname + location.search, ...shown]))({selectors}.map({SHOWN}))"
        );
        let value = page.wait_until(&format!("the controls {selectors}"), &read).await;
        Self { read, value }
    }

    async fn wait_restored(&self, page: &mut Page, after: &str) {
        let Self { read, value } = self;
        let is_restored = format!("(now => {{ if (now !== {value}) throw now; return true; }})({read})");
        page.wait_until(&format!("{value} after {after}"), &is_restored)
            .await;
    }
}

async fn check_history(page: &mut Page, entry: &Entry, address: &str) {
    let mut snapshots = vec![Snapshot::take(page, &[]).await];
    let content = format!("main[data-page='{}'] {}", entry.page, entry.content);
    open(page, address, &content).await;

    // A control can appear only with the one before it, so each snapshot has the controls so far.
    for (index, control) in entry.controls.iter().enumerate() {
        snapshots.push(Snapshot::take(page, &entry.controls[..=index]).await);
        change(page, control).await;
    }
    snapshots.push(Snapshot::take(page, entry.controls).await);
    assert_all_listed(page, entry).await;

    for snapshot in snapshots.iter().rev().skip(1) {
        page.evaluate("history.back()").await;
        snapshot.wait_restored(page, "Back").await;
    }
    for snapshot in snapshots.iter().skip(1) {
        page.evaluate("history.forward()").await;
        snapshot.wait_restored(page, "Forward").await;
    }

    page.evaluate("window.isOld = true").await;
    page.command("Page.reload", json!({})).await;
    page.wait_until("the reload", "!window.isOld").await;
    page.wait_for(&format!("main[data-page='{}']", entry.page)).await;
    snapshots.last().unwrap().wait_restored(page, "a reload").await;
}

/// Changes a control, and waits until it and the address show that.
async fn change(page: &mut Page, control: &Control) {
    let read = format!("[location.href, {SHOWN}({})]", json!(control.selector));
    let before = page.evaluate(&read).await;
    act(page, control.selector, control.action).await;

    let what = format!("`{}` and the address to change from {before}", control.selector);
    page.wait_until(
        &what,
        &format!("{read}.every((now, at) => now !== null && now !== {before}[at])"),
    )
    .await;
}

async fn act(page: &mut Page, selector: &str, action: Action) {
    match action {
        Action::Click => page.click(selector).await,
        Action::Choose(value) => {
            page.wait_for(&format!("{selector} option[value='{value}']"))
                .await;
            page.select_option(selector, value).await;
        }
        Action::Set(value) => page.select_option(selector, value).await,
        Action::Type(text) => page.type_into(selector, text).await,
        Action::Submit(text) => {
            page.type_into(selector, text).await;
            page.send_key("Enter").await;
        }
    }
}

async fn assert_all_listed(page: &mut Page, entry: &Entry) {
    let mut known = Vec::from_iter(NOT_STATE.iter().map(|(selector, _reason)| *selector));
    for same in PAGES.iter().filter(|other| other.page == entry.page) {
        known.extend(same.controls.iter().map(|control| control.group));
        known.extend(same.menus.iter().map(|menu| menu.group));
    }

    page.wait_until("the content", "!document.querySelector('main .skeleton')")
        .await;
    let unknown = json!(format!("main :is({STATEFUL}):not({})", known.join(", ")));
    let unknown =
        format!("Array.from(document.querySelectorAll({unknown}), control => control.cloneNode().outerHTML)");
    assert_eq!(
        page.evaluate(&unknown).await,
        json!([]),
        "list these controls of the page {} in address/table.rs",
        entry.page
    );
}

async fn check_menus(page: &mut Page, entry: &Entry, address: &str) {
    if entry.menus.is_empty() {
        return;
    }

    let [desktop, phone] = WIDTHS;
    page.set_viewport(phone.0, phone.1, 1.0).await;
    open(page, address, entry.content).await;
    page.wait_until(
        "the layout of the map",
        "!document.querySelector('[data-stale=true]')",
    )
    .await;
    for menu in entry.menus {
        check_menu(page, menu).await;
    }
    page.set_viewport(desktop.0, desktop.1, 1.0).await;
}

async fn check_menu(page: &mut Page, menu: &Menu) {
    act(page, menu.opener, menu.action).await;
    page.wait_for(menu.item).await;
    let shown = format!(
        "document.querySelector({})?.closest('.menu, [role=listbox]')",
        json!(menu.item)
    );
    let is_on_screen = format!(
        "(({{ left, top, right, bottom, height }}) =>
            height > 0 && left >= 0 && top >= 0 && right <= innerWidth && bottom <= innerHeight
        )({shown}.getBoundingClientRect())"
    );
    page.wait_until(
        &format!("the menu of `{}` on the screen", menu.opener),
        &is_on_screen,
    )
    .await;

    page.send_key("Escape").await;
    let is_closed = format!("!{shown}?.checkVisibility() && document.activeElement !== document.body");
    page.wait_until(
        &format!("Escape to close the menu of `{}`", menu.opener),
        &is_closed,
    )
    .await;
}
