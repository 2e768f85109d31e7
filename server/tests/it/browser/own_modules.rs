//! From the drop of two modules to the cost of their split, and on to what a new version changes.

use cleave_chromium::{Chromium, Page};
use serde_json::json;

use super::dropped_files::drop_files;
use super::gallery::Gallery;
use super::{report, run_scenario, screenshots_dir};
use crate::demo::Workspace;
use crate::support::{Home, UserModules, plug};

const COUNT_CLICKS: &str = "window.clicks = 0; addEventListener('click', () => window.clicks++, true)";
/// Lets a comparison end after the fewest rounds. Its repetition has as many.
const SHORTEN_COMPARISON: &str = "(real => { window.fetch = (url, init) => {
    const asked = init?.method === 'POST' && String(url).endsWith('/load-tests') && JSON.parse(init.body);
    const body = asked.split ? JSON.stringify({ ...asked, duration_s: 1, rate_per_s: 20 }) : init?.body;
    return real(url, { ...init, body });
} })(window.fetch.bind(window))";

#[test]
#[ignore = "needs browser"]
fn web_handler_on_an_empty_node_is_measured_and_measured_again() {
    let home = Home::with(&[]).start();
    measure_twice(&home.url(), UserModules::Web, "POST /quote {\"items\": 3}");
}

#[test]
#[ignore = "needs browser"]
fn functions_on_an_empty_node_are_measured_and_measured_again() {
    let home = Home::with(&[]).start();
    measure_twice(&home.url(), UserModules::Functions, "billing total [7]");
}

#[test]
#[ignore = "needs browser"]
fn modules_in_the_demo_are_measured_and_measured_again() {
    let workspace = Workspace::new();
    let demo = workspace.open(&["demo", "--ui", "127.0.0.1:0", "--ingress", "127.0.0.1:0"]);
    let url = format!("http://{}", demo.cleave.address());
    // The stored run lacks the value of this parameter, because of its name.
    measure_twice(&url, UserModules::Web, "GET /~kiosk/?key=a");
    measure_twice(&url, UserModules::Functions, "billing total 7");
}

#[test]
#[ignore = "needs browser"]
fn composed_file_is_taken_apart_by_a_button_and_stays_so_with_a_new_version() {
    let home = Home::with(&[]).start();
    let folder = tempfile::tempdir().unwrap();
    let write = |calls| {
        let [caller, callee] = UserModules::Web
            .write(folder.path(), calls)
            .map(|file| std::fs::read(file).unwrap());
        let file = folder.path().join("shop.wasm");
        std::fs::write(&file, plug(&caller, &callee)).unwrap();
        file
    };

    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&home.url()).await;
        let is_apart =
            "document.querySelector('[data-parts]')?.innerText.includes('2 parts run as handlers')";

        drop_files(&mut page, "h1", &[write(20)]).await;
        page.click("[data-action='deploy']").await;
        page.click("[data-action='take-apart']:not([disabled])").await;
        page.wait_until("the parts", is_apart).await;
        page.wait_for("[data-action='measure-deployed']:not([hidden])")
            .await;
        Gallery::new().take(&mut page, "own-parts").await;

        page.click("[data-action='close-deploy']").await;
        drop_files(&mut page, "h1", &[write(2)]).await;
        page.wait_until(
            "the note",
            "document.querySelector('[data-note]').innerText.includes('taken apart too')",
        )
        .await;
        page.click("[data-action='deploy']").await;
        page.wait_until("the new parts", is_apart).await;

        let has_no_file_actions = "!document.querySelector('[data-action=delete], [data-drop]')";
        page.click("[data-action='open-handler']").await;
        page.click("[aria-label='Parts'] a[data-handler='shop-pricing']")
            .await;
        page.wait_for("[aria-label='Parts'] a[data-handler='shop']").await;
        page.wait_until("the page of the part", has_no_file_actions).await;
        Gallery::new().take(&mut page, "own-part").await;
    });

    let [stored, newest] = [home.folder().join("shop.wasm"), folder.path().join("shop.wasm")]
        .map(|file| std::fs::read(file).unwrap());
    assert!(stored.starts_with(&newest));
    home.wait_serving("shop-pricing");
}

fn measure_twice(url: &str, modules: UserModules, typed: &str) {
    let folder = tempfile::tempdir().unwrap();
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.add_init_script(COUNT_CLICKS).await;
        page.add_init_script(SHORTEN_COMPARISON).await;
        page.goto(url).await;

        let [caller, callee] = modules.write(folder.path(), 20);
        drop_files(&mut page, "h1", &[callee, caller]).await;
        deploy_and_measure(&mut page).await;
        type_request(&mut page, modules, typed).await;
        page.click("[data-action='measure']").await;
        report::wait_for_frame(&mut page).await;
        let [_, callee] = modules.names();
        report::wait_for_text(&mut page, "h1", &format!("With {callee} in its own process")).await;
        assert_eq!(page.evaluate("window.clicks").await, 3);

        let [caller, _] = modules.write(folder.path(), 2);
        drop_files(&mut page, "iframe", &[caller]).await;
        deploy_and_measure(&mut page).await;
        page.wait_for("[data-load='running']").await;
        report::wait_for_text(&mut page, "h1", ": 2 calls instead of 20").await;
        let labels = report::texts(&mut page, ".bars h2").await;
        let operation = labels[0].trim_start_matches("now: ");
        assert_eq!(
            labels,
            [format!("now: {operation}"), format!("before: {operation}")]
        );

        page.evaluate("document.querySelector('[data-benefits] button')?.click()")
            .await;
        page.wait_until(
            "the end of the faults",
            "!document.querySelector('[data-benefits]')",
        )
        .await;
        Gallery::new().take(&mut page, "own-measured-again").await;
        let mut complaints = page.take_console_errors().await;
        // A test can end by itself while the request to stop it is on its way.
        complaints.retain(|text| !(text.contains("404 (Not Found)") && text.contains("/load-tests\"")));
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
}

async fn deploy_and_measure(page: &mut Page) {
    page.click("[data-action='deploy']").await;
    page.click("[data-action='measure-deployed']:not([hidden])").await;
}

/// The first proposal enters at the caller, and has the focus. The user types over it.
async fn type_request(page: &mut Page, modules: UserModules, typed: &str) {
    page.wait_for("[name='request']:focus").await;
    let [caller, callee] = modules.names();
    assert!(
        page.text(".request-form li span")
            .await
            .ends_with(&format!("may reach {caller} and {callee}"))
    );
    let warns = page
        .evaluate("!document.querySelector('[data-changes-data]').hidden")
        .await;
    assert_eq!(warns, modules == UserModules::Functions);

    page.evaluate("document.activeElement.select()").await;
    page.command("Input.insertText", json!({ "text": typed })).await;
    Gallery::new().take(page, "own-requests").await;
}
