//! Actions on the pages of queues: pausing, sending, reading errors, correcting and retrying messages.

use cleave_chromium::Page;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::{MessageSelector, Queue};
use http::Method;
use serde_json::{Value, json};

use super::cleave;
use super::gallery::Gallery;
use super::resilience::run_off_thread;
use super::true_state::wait_text;
use crate::support::{Home, Req, card_form, messages, rejecting_consumer, send_request, wait_for};

/// An address to which no e-mail can be sent.
const WRONG_ADDRESS: &str = "robin@nowhere";
/// Field for the content of a message.
const CONTENT: &str = "[data-form='edit'] [name='content']";

/// Deploys the handler of the queue `orders`, and sends a first message, which creates the queue.
pub(super) fn start_orders(home: &Home) {
    let request =
        Req::new(Method::PUT, "/api/v1/handlers/clerk").body("application/wasm", rejecting_consumer());
    let response = home.api.send(request);
    assert_eq!(response.status.as_u16(), 200, "{}", response.text());
    let request = Req::new(Method::POST, "/api/v1/queues/orders/messages").json(&json!({ "text": "tea" }));
    let _: Value = home.api.send(request).expect();
    wait_for("the first message", || {
        let detail: Value = home.api.get("/api/v1/queues/orders");
        (detail["queue"]["done"] == 1)
            .then_some(())
            .ok_or_else(|| detail.to_string())
    });
}

/// Pauses the queue and sends a message, which waits until the queue is resumed. Its handler rejects it.
pub(super) async fn pause_and_send(page: &mut Page) {
    cleave::visit(page, "queues").await;
    page.click("tr[data-queue='orders'] .row-link").await;
    page.wait_for("main[data-page='queue'] [data-tab='ready'][aria-selected='true']")
        .await;
    page.click("[data-action='pause-queue']").await;
    page.wait_for("[data-obstacle='paused']").await;

    page.click("[data-action='open-send']").await;
    page.select_option("[data-form='send'] [name='format']", "json")
        .await;
    page.type_into("[data-form='send'] [name='content']", "!coffee")
        .await;
    page.click("[data-action='send']").await;
    page.wait_for("[data-form='send'] [role='alert']").await;
    page.select_option("[data-form='send'] [name='format']", "text")
        .await;
    page.click("[data-action='send']").await;
    page.wait_for("[data-sent]").await;
    page.wait_for("tr[data-message]").await;
    assert!(
        page.text("tr[data-message] .message-words")
            .await
            .contains("!coffee")
    );

    page.click("[data-action='resume-queue']").await;
    page.wait_until(
        "the dead message",
        "document.querySelector(\"[data-tab='dead'] .num\").innerText === '1'",
    )
    .await;
    page.click("[data-tab='dead']").await;
    page.wait_for("tr[data-message] [data-action='retry']").await;
    Gallery::new().take(page, "queue-dead").await;
}

/// Retries the dead message in vain, then together with all others after a confirmation that has their number.
pub(super) async fn retry(page: &mut Page) {
    page.click("tr[data-message] [data-action='retry']").await;
    wait_failures(page, 4).await;
    page.click("[data-action='retry-all']").await;
    let question = page.text(".queue-messages .confirm").await;
    assert!(question.contains("1 dead message"), "{question}");
    page.click("[data-action='retry-all-really']").await;
    wait_failures(page, 6).await;
}

/// Waits until the only message has this number of failed attempts, and is dead again.
async fn wait_failures(page: &mut Page, attempts: u32) {
    let failed = format!(
        "(async () => {{
            const {{ queue }} = await (await fetch('/api/v1/queues/orders')).json();
            if (queue.failed_attempts === {attempts} && queue.dead === 1) return true;
            throw JSON.stringify(queue);
        }})()"
    );
    page.wait_until(&format!("{attempts} failed attempts"), &failed)
        .await;
    page.wait_for("tr[data-message] [data-action='retry']").await;
}

/// Opens the dead message, reads the error of each attempt, corrects the content and retries it.
pub(super) async fn correct(page: &mut Page) {
    page.click("tr[data-message] .row-link").await;
    page.wait_for("main[data-page='message'] [data-state='dead']")
        .await;
    let errors = page.texts("[data-attempt] .message-error").await;
    assert!(errors.len() >= 2, "{errors:?}");
    assert!(
        errors.iter().all(|error| error.contains("no price")),
        "{errors:?}"
    );
    Gallery::new().take(page, "message").await;

    page.click("[data-action='edit']").await;
    page.type_into(CONTENT, "{\"coffee\":3}").await;
    page.click("[data-action='format']").await;
    page.wait_until(
        "one entry per line",
        &format!("document.querySelector({}).value.includes('\\n')", json!(CONTENT)),
    )
    .await;
    page.click("[data-action='save-retry']").await;
    page.wait_for("main[data-page='message'] [data-state='done']")
        .await;
    assert_eq!(page.text("[data-content]").await, "{\n  \"coffee\": 3\n}");
}

/// Reads why the messages wait, and deletes them. Each button spares those that arrive during its question.
pub(super) async fn delete_while_refused(page: &mut Page, home: &Home) {
    let fault = [
        "fault",
        "set",
        "clerk",
        "--errors",
        "100%",
        "--for",
        "1h",
        "--server",
        &home.url(),
    ];
    cleave(&fault).ok();
    let send = |text: &str| {
        // The delay keeps it from being leased during a question.
        let message = json!({"text": text, "delay_ms": if text == "refused" { 0 } else { 3_600_000 }});
        run_off_thread(|| home.api.send(send_request("orders", &message))).expect::<Value>()["id"].as_i64()
    };

    send("refused");
    page.goto(&format!("{}/queues/orders?state=ready", home.url()))
        .await;
    page.wait_for("[data-obstacle='failing']").await;
    assert!(
        page.text("[data-last-failure='refused']")
            .await
            .contains("refused: ")
    );

    for action in ["purge", "delete-all"] {
        page.click(&format!("[data-action='{action}']")).await;
        page.wait_for(&format!("[data-action='{action}-really']")).await;
        let later = send("later");
        page.click(&format!("[data-action='{action}-really']")).await;

        wait_for("the deletion", || {
            let left: Vec<_> = run_off_thread(|| messages(home, "orders", "ready"))
                .iter()
                .map(|message| Some(message.id))
                .collect();
            if left == [later] { Ok(()) } else { Err(format!("{left:?}")) }
        });
    }
}

/// Ticked messages leave the list, whether this page deletes them or another client.
pub(super) async fn purge_while_ticked(page: &mut Page, home: &Home) {
    const IS_RENEWED: &str = "!document.querySelector(\"tr[data-message], [data-action='delete-selected']\")";
    const TICK: &str = "tr[data-message] input[type='checkbox']";
    let send = || {
        let message = json!({"text": "later", "delay_ms": 3_600_000});
        let _: Value = run_off_thread(|| home.api.send(send_request("orders", &message))).expect();
    };

    // Until the page has the result of its last deletion, it can list a deleted message, and would clear a tick.
    wait_text(page, ".queue-messages [data-notice]", "deleted.").await;
    let ticked = run_off_thread(|| messages(home, "orders", "ready"))[0].id;
    page.click(&format!("tr[data-message='{ticked}'] input[type='checkbox']"))
        .await;
    page.wait_for("[data-action='delete-selected']").await;
    page.click("[data-action='purge']").await;
    page.wait_for("[data-action='purge-really']").await;
    // It is spared, so the counters do not show that the ticked one is gone.
    send();
    page.click("[data-action='purge-really']").await;
    let is_gone =
        format!("!document.querySelector(\"tr[data-message='{ticked}'], [data-action='delete-selected']\")");
    page.wait_until("the list without the purged message", &is_gone)
        .await;

    page.click(TICK).await;
    page.wait_for("[data-action='delete-selected']").await;
    let delete = Req::to(&endpoints::DELETE_MESSAGES.at("orders")).json(&json!(MessageSelector::all()));
    let _: Value = run_off_thread(|| home.api.send(delete)).expect();
    page.wait_until("the empty list", IS_RENEWED).await;
}

/// Each key selects a tab and takes the focus there. Only the selected tab is a stop of the Tab key.
pub(super) async fn move_between_tabs(page: &mut Page) {
    let tabs = page.attributes("[role='tab']", "data-tab").await;
    let last = tabs.len() - 1;
    page.click("[role='tab']").await;

    for (key, at) in [
        ("ArrowRight", 1),
        ("End", last),
        ("ArrowRight", 0),
        ("ArrowLeft", last),
        ("Home", 0),
    ] {
        page.send_key(key).await;
        page.wait_for(&format!("[data-tab='{}'][aria-selected='true']:focus", tabs[at]))
            .await;
        assert_eq!(
            page.attributes("[role='tab'][tabindex='0']", "data-tab").await,
            [tabs[at].as_str()]
        );
    }
}

/// Figures and curves of a row are on one line, although their captions differ in length.
pub(super) async fn align_charts_on_phone(page: &mut Page) {
    page.set_viewport(390, 800, 1.0).await;
    page.wait_until_idle().await;

    for part in ["b", "svg"] {
        let tops = format!(
            "Array.from(document.querySelectorAll('.queue-charts {part}'), part => Math.round(part.getBoundingClientRect().top))"
        );
        let tops: Vec<i64> = serde_json::from_value(page.evaluate(&tops).await).expect("a list of numbers");
        assert_eq!(tops.len(), 8);
        assert!(tops.chunks(2).all(|row| row[0] == row[1]), "{part}: {tops:?}");
    }
}

/// Places an order whose e-mail cannot be sent, and waits until the message is dead.
pub(super) fn fail_email(home: &Home) {
    let mut visitor = home.visitor();
    visitor.add("storm-kettle", 1);
    // The checkout accepts any address with an @.
    let response = visitor.post("/cart/checkout", &card_form(WRONG_ADDRESS));
    assert_eq!(response.status.as_u16(), 200, "{}", response.text());
    wait_for("the dead e-mail", || {
        let queues: Vec<Queue> = home.api.list("/api/v1/queues");
        let is_dead = queues.iter().any(|queue| queue.dead == 1);
        is_dead.then_some(()).ok_or_else(|| format!("{queues:?}"))
    });
}

/// Opens the dead e-mail in its queue, corrects the address in the arguments of the call and retries it.
pub(super) async fn correct_email(page: &mut Page) {
    page.wait_for("[data-tab='dead'][aria-selected='true']").await;
    page.click("tr[data-message] .row-link").await;
    page.wait_for("main[data-page='message'] [data-attempt='3']")
        .await;
    page.click("[data-action='edit']").await;
    page.wait_for(CONTENT).await;
    let arguments = page
        .evaluate(&format!("document.querySelector({}).value", json!(CONTENT)))
        .await;
    let arguments = arguments.as_str().expect("a text");
    let arguments = arguments.replace(WRONG_ADDRESS, "robin@harbour.example");
    page.type_into(CONTENT, &arguments).await;
    page.click("[data-action='save-retry']").await;
    page.wait_for("main[data-page='message'] [data-state='done']")
        .await;
}
