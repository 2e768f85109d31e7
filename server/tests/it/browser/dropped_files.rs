//! Files that are dropped on any page: components are offered for deployment, and other files are named.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};

use cleave_chromium::{Chromium, Page};
use serde_json::json;

use super::gallery::Gallery;
use super::resilience::run_off_thread;
use super::text::TRANSLATE;
use super::{run_scenario, screenshots_dir};
use crate::support::{Home, cleave, component, read_component};

const DEPLOY: &str = "[data-action='deploy']";
const CLOSE: &str = "[data-action='close-deploy']";

/// Scenario: a user drops components on pages that have nothing to do with handlers, and follows the next steps.
#[test]
#[ignore = "needs browser"]
fn dropped_components_are_deployed_after_a_confirmation() {
    let home = Home::with(&["currency"]).start();
    let folder = tempfile::tempdir().unwrap();
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&format!("{}/logs", home.url())).await;
        deploy_one(&mut page, &home, folder.path()).await;
        deploy_several(&mut page, &home, folder.path()).await;
        reload_during_upload(&mut page, &home, folder.path()).await;
        replace_in_translation(&mut page, &home, folder.path()).await;
        assert_no_complaints(&mut page, &[]).await;
    });
}

/// Files that Cleave does not take, with what it says about each.
const WRONG_FILES: [(&str, &[u8], &str); 14] = [
    ("<b>app.wasm", b"<!doctype html>", "is an HTML page"),
    ("a.toml", b"[[operations]]", "is a scenario"),
    ("notes.txt", b"Buy milk.\n", "is text"),
    ("prices.csv", "größe,preis\n1,2\n".as_bytes(), "is text"),
    ("Cargo.toml", b"[package]\nname = 'a'\n", "is text"),
    ("shot.png", b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR", "is a picture"),
    ("logo.svg", b"<svg></svg>", "is a picture"),
    ("paper.pdf", b"%PDF-1.7\n", "is a PDF document"),
    ("film.mp4", b"\0\0\0\x18ftypmp42\x01", "is binary data"),
    ("all.zip", b"PK\x03\x04", "is an archive"),
    ("empty.json", b"", "is empty"),
    ("empty.wasm", b"", "is empty"),
    ("none.json", b"{}", "has no spans"),
    ("package.json", br#"{"name": "a"}"#, "has name, but no spans"),
];

/// Scenario: a user drops a failed download, a damaged component and traces on the page of the nodes.
#[test]
#[ignore = "needs browser"]
fn dropped_files_go_by_their_content() {
    let home = Home::with(&[]).start();
    let folder = tempfile::tempdir().unwrap();
    let file = |name, content: &[u8]| write(folder.path(), name, content);
    let span = json!([{
        "traceId": format!("{:032x}", 1), "id": format!("{:016x}", 1), "name": "get", "kind": "SERVER",
        "timestamp": 1_700_000_000_000_000_u64, "duration": 900, "localEndpoint": { "serviceName": "web" },
    }]);
    let traces = [file("traces.wasm", span.to_string().as_bytes())];
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&format!("{}/nodes", home.url())).await;

        let others = WRONG_FILES.map(|(name, content, _)| file(name, content));
        drop_files(&mut page, "h1", &others).await;
        assert!(page.text("[data-takes]").await.contains("components (.wasm)"));
        let problems = page.texts(".import-status li").await;
        for (name, _, reason) in WRONG_FILES {
            let expected = format!("{name} was skipped: the file {reason}");
            assert!(
                problems.iter().any(|text| text.starts_with(&expected)),
                "{expected}: {problems:#?}"
            );
        }
        assert!(page.texts("[data-imported]").await.is_empty());
        Gallery::new().take(&mut page, "drop-wrong-files").await;

        let hello = read_component("examples/hello");
        let components = [
            file("earlier.txt", &hello),
            file("cut.wasm", &hello[..hello.len() / 2]),
        ];
        drop_files(&mut page, "h1", &components).await;
        page.click(DEPLOY).await;
        assert!(
            page.text("[data-offer='cut.wasm'] [data-failed]")
                .await
                .contains("cut short")
        );
        Gallery::new().take(&mut page, "drop-rejected").await;
        page.click(CLOSE).await;
        assert_eq!(handler_names(&home), [""; 0]);

        drop_files(&mut page, "h1", &traces).await;
        page.wait_for("main[data-page='map'] [data-part='web']").await;
        assert_eq!(
            page.text("[data-imported]").await,
            "Imported 1 span in 1 trace from 1 file."
        );
        page.click("[data-nav='traces']").await;
        page.wait_until("no report", "!document.querySelector('[data-imported]')")
            .await;
        page.choose_file(".query-bar [data-action='import']", &traces[0])
            .await;
        page.wait_for("main[data-page='trace'] [data-span]").await;
        assert_no_complaints(&mut page, &[" 422 ", " 400 "]).await;
    });
}

/// Scenario: a user whose role is `operate` tries to deploy a component.
#[test]
#[ignore = "needs browser"]
fn a_role_that_may_not_deploy_is_named() {
    // No other test uses this address, so the port stays free.
    let address = TcpListener::bind("127.0.0.65:0").unwrap().local_addr().unwrap();
    let rules = format!("[ui]\nproxy_listen = \"{address}\"\n");
    let home = Home::with(&[]).rules(&rules).start();
    let create = [
        "token",
        "create",
        "ada",
        "--role",
        "operate",
        "--json",
        "--server",
        &home.url(),
    ];
    let created = cleave(&create).ok().json();
    let url = start_proxy(address, created["token"].as_str().unwrap());

    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&format!("{url}/handlers")).await;
        page.choose_file(".drop input", &component("examples/hello"))
            .await;
        page.click(DEPLOY).await;
        let refusal = page.text("[data-failed]").await;
        assert!(
            refusal.contains("ada has the role operate, and this needs admin"),
            "{refusal}"
        );
        page.wait_for(".deploy a[href='/login']").await;
        Gallery::new().take(&mut page, "drop-not-permitted").await;
        assert_no_complaints(&mut page, &[" 403 "]).await;
    });
    assert_eq!(handler_names(&home), [""; 0]);
}

/// Cancels the first offer. Then deploys the file with the keyboard, and runs the command that the page shows.
async fn deploy_one(page: &mut Page, home: &Home, folder: &Path) {
    let files = [write(folder, "my_app.wasm", &read_component("examples/hello"))];
    drag(page, "h1", &files, &["dragEnter", "dragOver"]).await;
    page.wait_for(".drop-target:not([hidden])").await;
    Gallery::new().take(page, "drop-hint").await;
    drop_files(page, "h1", &files).await;
    wait_for_name(page, "my-app").await;
    page.press_key("Escape", 27).await;
    page.wait_for(".deploy:not([open])").await;
    assert_eq!(handler_names(home), ["currency"]);

    drop_files(page, "h1", &files).await;
    wait_for_name(page, "my-app").await;
    assert_eq!(page.texts("[data-note]").await, ["A new handler."]);
    Gallery::new().take(page, "drop-offer").await;
    page.send_key("Enter").await;
    assert!(
        page.text("[data-deployed]")
            .await
            .contains("my-app is running on home")
    );
    page.wait_for(&format!("{CLOSE}:focus")).await;
    let command = page.text(".deploy [data-next-step='command'] pre").await;
    let line = command.replacen("cleave", env!("CARGO_BIN_EXE_cleave"), 1);
    let output = std::process::Command::new("sh")
        .args(["-c", &line])
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("Hello"),
        "{command}: {output:?}"
    );

    page.press_by_keyboard("[data-action='open-handler']").await;
    page.wait_for(".deploy:not([open])").await;
    assert_eq!(page.text("main [data-next-step='command'] pre").await, command);
    Gallery::new().take(page, "handler-next-steps").await;
}

/// Drops two files that get the same name, one that replaces a handler, and a caller before its provider.
async fn deploy_several(page: &mut Page, home: &Home, folder: &Path) {
    let files = [
        ("web_app.wasm", "guests/http-echo"),
        ("web.app.wasm", "recommendation"),
        ("currency.wasm", "currency"),
        ("catalog.wasm", "catalog"),
    ]
    .map(|(name, source)| write(folder, name, &read_component(source)));
    drop_files(page, "h1", &files).await;
    wait_for_name(page, "web-app").await;
    let notes = page.texts("[data-note]").await;
    assert!(
        notes[1].starts_with("web_app.wasm has this name too"),
        "{notes:?}"
    );
    assert!(notes[2].starts_with("Replaces version"), "{notes:?}");
    page.wait_for(&format!("{DEPLOY}:disabled")).await;
    Gallery::new().take(page, "drop-several").await;

    page.type_into("[data-offer='web.app.wasm'] input", "advice")
        .await;
    page.wait_for(&format!("{DEPLOY}:enabled")).await;
    assert_eq!(page.text(DEPLOY).await, "Deploy 3, replace 1");
    page.click("[data-offer='currency.wasm'] [data-action='remove-offer']")
        .await;
    page.click(DEPLOY).await;
    page.wait_for(&format!("{CLOSE}:focus")).await;
    assert_eq!(
        handler_names(home),
        ["advice", "catalog", "currency", "my-app", "web-app"]
    );
    let links = page.attributes(".deploy [data-next-step='open'] a", "href").await;
    assert!(
        links[0].starts_with(&format!("http://{}/", home.ingress.address())),
        "{links:?}"
    );
    let advice = page.text("[data-offer='web.app.wasm']").await;
    assert!(!advice.contains("shop:catalog"), "{advice}");
    Gallery::new().take(page, "drop-deployed").await;
    page.click(CLOSE).await;
}

/// Holds back the next upload until `sendUpload()` is called.
const HOLD_UPLOAD: &str = "(send => {
    XMLHttpRequest.prototype.send = function (body) {
        XMLHttpRequest.prototype.send = send;
        window.sendUpload = () => send.call(this, body);
    };
})(XMLHttpRequest.prototype.send)";

/// The browser asks while a deployment runs, and no longer afterwards.
async fn reload_during_upload(page: &mut Page, home: &Home, folder: &Path) {
    let files = [write(folder, "ad.wasm", &read_component("ad"))];
    page.evaluate(HOLD_UPLOAD).await;
    drop_files(page, "h1", &files).await;
    wait_for_name(page, "ad").await;
    page.click(DEPLOY).await;
    page.wait_until("the upload", "!!window.sendUpload").await;

    page.evaluate("location.reload()").await;
    assert_eq!(page.take_console_errors().await, ["dialog: beforeunload"]);
    page.evaluate("sendUpload()").await;
    page.wait_for(&format!("{CLOSE}:focus")).await;
    assert!(page.text("[data-deployed]").await.contains("ad is running"));

    page.goto(&format!("{}/handlers/my-app", home.url())).await;
    page.wait_for("[data-drop='my-app']").await;
    assert_no_complaints(page, &[]).await;
}

/// Drops a file on the card of a handler, and then one with missing imports on the open dialog, in a translated page.
async fn replace_in_translation(page: &mut Page, home: &Home, folder: &Path) {
    let version = || run_off_thread(|| home.wait_serving("my-app").version);
    let before = version();
    let files = [write(folder, "next.wasm", &read_component("currency"))];
    page.evaluate(TRANSLATE).await;
    drag(page, "[data-drop]", &files, &["dragEnter", "dragOver"]).await;
    Gallery::new().take(page, "drop-hint-of-handler").await;
    drop_files(page, "[data-drop]", &files).await;
    wait_for_name(page, "my-app").await;
    let label = format!("document.querySelector(\"{DEPLOY}\").innerText === '译Replace'");
    page.wait_until("the translated button", &label).await;

    page.click(DEPLOY).await;
    let title = "document.querySelector('#deploy-title').innerText === '译Deployed'";
    page.wait_until("the translated result", title).await;
    assert_ne!(version(), before);

    let files = [write(folder, "checkout.wasm", &read_component("checkout"))];
    drop_files(page, ".deploy h2", &files).await;
    wait_for_name(page, "checkout").await;
    page.click(DEPLOY).await;
    page.wait_for(".deploy [data-next-step='provide'] font").await;
    let command = page.text(".deploy [data-next-step='command'] pre").await;
    assert!(command.starts_with("cleave call checkout"), "{command}");
    Gallery::new().take(page, "drop-missing-imports").await;
}

fn write(folder: &Path, name: &str, content: &[u8]) -> PathBuf {
    let path = folder.join(name);
    std::fs::write(&path, content).unwrap();
    path
}

fn handler_names(home: &Home) -> Vec<String> {
    let handlers = run_off_thread(|| home.handlers());
    handlers.iter().map(|handler| handler.name.to_string()).collect()
}

/// Sends the events of a drag from outside of the browser, at the centre of the visible part of an element.
async fn drag(page: &mut Page, selector: &str, files: &[PathBuf], events: &[&str]) {
    let centre = format!(
        "(box => [box.left + box.width / 2, (box.top + Math.min(box.bottom, innerHeight)) / 2])(document.querySelector('{selector}').getBoundingClientRect())"
    );
    let at = page.wait_until(selector, &centre).await;
    let data = json!({ "items": [], "files": files, "dragOperationsMask": 1 });
    for event in events {
        let event = json!({ "type": event, "x": at[0], "y": at[1], "data": data });
        page.command("Input.dispatchDragEvent", event).await;
    }
}

pub(super) async fn drop_files(page: &mut Page, selector: &str, files: &[PathBuf]) {
    drag(page, selector, files, &["dragEnter", "dragOver", "drop"]).await;
}

/// Waits until a field with this name has the focus.
async fn wait_for_name(page: &mut Page, name: &str) {
    let is_proposed = format!("document.querySelector('.deploy[open] input:focus').value === '{name}'");
    page.wait_until(name, &is_proposed).await;
}

/// Fails if the page has reported problems, other than responses with the expected statuses.
async fn assert_no_complaints(page: &mut Page, statuses: &[&str]) {
    let mut complaints = page.take_console_errors().await;
    complaints.retain(|complaint| !statuses.iter().any(|status| complaint.contains(status)));
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}

/// Stands in for a reverse proxy with HTTPS, and for the login of its user. Returns its URL.
fn start_proxy(node: SocketAddr, token: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let login = format!("\r\nAuthorization: Bearer {token}\r\nHost: ");
    std::thread::spawn(move || {
        for browser in listener.incoming().flatten() {
            let Ok(mut server) = TcpStream::connect(node) else {
                return;
            };
            let mut responses = server.try_clone().unwrap();
            let mut back = browser.try_clone().unwrap();
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut responses, &mut back);
                back.shutdown(Shutdown::Write)
            });
            let login = login.clone();
            std::thread::spawn(move || forward_requests(browser, &mut server, &login));
        }
    });
    url
}

/// Copies requests, and rewrites their heads. The browser writes each head at once.
fn forward_requests(mut browser: TcpStream, server: &mut TcpStream, login: &str) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(count @ 1..) = browser.read(&mut buffer) {
        // Latin-1 keeps the bytes of a body.
        let text: String = buffer[..count].iter().copied().map(char::from).collect();
        let text =
            text.replacen("\r\nHost: ", login, 1)
                .replacen("\r\nOrigin: http:", "\r\nOrigin: https:", 1);
        // The node can refuse a request before it has read the body.
        let _ = server.write_all(&Vec::from_iter(text.chars().map(|c| c as u8)));
    }
}
