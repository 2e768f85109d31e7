//! Actions on the handler pages: reading a contract, filling a form, calling, uploading, deleting.

use cleave_chromium::Page;

use super::cleave;
use super::gallery::Gallery;
use crate::support::{Home, component};

/// Reads the instructions on the map and on the handlers page, and runs the command for the current folder.
pub(super) async fn install_first(page: &mut Page, home: &Home) {
    page.goto(&home.url()).await;
    page.wait_for(".first-handler section + section .command").await;
    assert_eq!(page.text(".first-handler .command").await, "cleave demo");
    Gallery::new().take(page, "map-empty").await;
    page.wait_for(".first-handler ~ [data-drop]").await;
    cleave::visit(page, "handlers").await;
    page.wait_for("main[data-page='handlers'] .first-handler section + section .command")
        .await;
    Gallery::new().take(page, "handlers-empty").await;

    let command = page.text(".first-handler section + section .command").await;
    let folder = tempfile::tempdir().unwrap();
    std::fs::copy(component("examples/hello"), folder.path().join("my-handler.wasm")).unwrap();
    let status = std::process::Command::new("sh")
        .args(["-c", &command])
        .current_dir(&folder)
        .status();
    assert!(status.unwrap().success(), "{command}");
    page.wait_for("tr[data-handler='my-handler']").await;
}

/// Fills the form of `currency.convert` with invalid and then with valid values, and reads the result.
pub(super) async fn call_manually(page: &mut Page) {
    cleave::visit(page, "handlers").await;
    page.click("tr[data-handler='currency'] .row-link").await;
    page.wait_for("main[data-page='handler'] [data-caller]").await;
    page.select_option("[data-action='function']", "currency.convert")
        .await;
    page.wait_for("[id='field/amount/units']").await;

    page.type_into("[id='field/amount/units']", "many").await;
    page.wait_until(
        "the fault at its field",
        "document.querySelector('[data-field=\"/amount/units\"] > .field-wrong').innerText.includes('whole number')",
    )
    .await;
    assert_eq!(
        page.evaluate("document.querySelector('[data-action=call]').disabled")
            .await,
        true
    );
    page.type_into("[id='field/amount/units']", "12").await;
    page.type_into("[id='field/amount/currency']", "EUR").await;
    page.type_into("[id='field/to']", "USD").await;
    page.wait_until(
        "the JSON to follow the form",
        "JSON.parse(document.querySelector('#call-json').value).amount.units === 12",
    )
    .await;
    page.click("[data-action='call']").await;
    page.wait_for("[data-answer]").await;
    assert!(page.text(".answer").await.contains("USD"));
    Gallery::new().take(page, "handler").await;

    page.click(".contract .type-link").await;
    page.wait_until(
        "the definition to have the focus",
        "document.activeElement.classList.contains('type')",
    )
    .await;
    page.click("[data-action='answer-trace']").await;
    page.wait_for("main[data-page='trace']").await;
}

/// Reads the arguments of the open trace's call, repeats it, and finds it among the recorded calls.
pub(super) async fn replay_call(page: &mut Page) {
    let call = "[data-span][data-handler='currency'] .wf-name";
    page.click(call).await;
    page.wait_for("[data-arguments]").await;
    assert!(page.text("[data-arguments] pre").await.contains("\"units\": 12"));
    Gallery::new().take(page, "trace-arguments").await;
    let before = page.evaluate("location.pathname").await;
    page.click("[data-action='again']").await;
    page.wait_until(
        "the trace of the second call",
        &format!("location.pathname !== {before} && !document.querySelector('.trace-details')"),
    )
    .await;
    page.click(call).await;
    page.wait_for("[data-arguments]").await;
    page.click("[data-action='other-arguments']").await;
    page.wait_for("main[data-page='handler'] [data-caller]").await;
    page.wait_until(
        "the function of the call",
        "document.querySelector(\"[data-action='function']\").value === 'currency.convert'",
    )
    .await;
    page.click("[data-recorded] summary").await;
    page.click("[data-action='take-arguments']").await;
    page.wait_until(
        "the form to have what was recorded",
        "JSON.parse(document.querySelector('#call-json').value).amount.units === 12",
    )
    .await;
}

/// Uploads a handler with the button of the page and deletes it again.
pub(super) async fn upload(page: &mut Page) {
    cleave::visit(page, "handlers").await;
    page.choose_file(".drop input", &component("examples/hello"))
        .await;
    page.click("[data-action='deploy']").await;
    assert!(page.text("[data-deployed]").await.contains("is running on home"));
    page.click("[data-action='close-deploy']").await;
    page.wait_for("tr[data-handler='hello']").await;
    Gallery::new().take(page, "handlers-upload").await;
    page.click("tr[data-handler='hello'] .row-link").await;
    page.wait_for("main[data-page='handler'] [data-action='delete']")
        .await;
    page.click("[data-action='delete']").await;
    let warning = page.text(".confirm").await;
    assert!(
        warning.contains("No route, queue or other handler leads to it."),
        "{warning}"
    );
    page.click("[data-action='delete-really']").await;
    page.wait_for("main[data-page='handlers']").await;
    page.wait_until(
        "the handler to be gone",
        "!document.querySelector(\"tr[data-handler='hello']\")",
    )
    .await;
}

/// Deleting a handler warns about its callers. Cancels the deletion.
pub(super) async fn warn_of_callers(page: &mut Page, home: &Home) {
    for name in ["catalog", "recommendation"] {
        home.install_component(name, name);
        page.wait_for(&format!("tr[data-handler='{name}']")).await;
    }
    cleave::serving_handlers(page).await;
    page.click("tr[data-handler='catalog'] .row-link").await;
    page.wait_for("main[data-page='handler'] [data-action='delete']")
        .await;
    page.click("[data-action='delete']").await;
    let warning = page.text(".confirm").await;
    assert!(
        warning.contains("Calls from recommendation will fail."),
        "{warning}"
    );
    page.wait_until(
        "the focus on the harmless answer",
        "document.activeElement.matches('.confirm [data-action=delete-really] + button')",
    )
    .await;
    page.press_key("Escape", 27).await;
    page.wait_until(
        "the focus on the first button",
        "document.activeElement.matches('[data-action=delete]')",
    )
    .await;
}
