//! The page of a handler follows the node, and its questions name all that they affect.

use cleave_chromium::{Chromium, Page};
use cleave_protocol::api::endpoints;

use super::resilience::run_off_thread;
use super::{run_scenario, screenshots_dir};
use crate::support::{Home, Req, adding, plug};

const STATE_IS_STOPPED: &str = "document.querySelector('.facts .state')?.innerText === 'stopped'";

/// It is the node that notices a change, so nothing can come between its check and the action.
async fn assert_refused_once(page: &mut Page) {
    let complaints = page.take_console_errors().await;
    assert!(
        matches!(&complaints[..], [one] if one.contains(" 412 ")),
        "{complaints:?}"
    );
}

#[test]
#[ignore = "needs browser"]
fn page_asks_again_for_a_new_canary_and_notices_a_deletion() {
    let home = Home::with(&[]).start();
    let send = |request: Req| {
        let response = run_off_thread(|| home.api.send(request));
        assert!(response.status.is_success(), "{}", response.text());
    };
    let deploy = |name: &str, file: Vec<u8>| {
        send(Req::to(&endpoints::DEPLOY_HANDLER.at(name)).body("application/wasm", file));
    };
    deploy("sum", adding(1, &[], "sum"));
    deploy(
        "shop",
        plug(&adding(1, &["prices"], "app"), &adding(10, &[], "prices")),
    );

    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&format!("{}/handlers/sum", home.url())).await;

        page.click("[data-action='stop']").await;
        assert!(!page.text(".confirm").await.contains("canary"));
        let canary = Req::to(&endpoints::START_CANARY.at("sum").with("share", "0.1"));
        send(canary.body("application/wasm", adding(2, &[], "sum")));
        page.click("[data-action='stop-really']").await;
        let names_canary = "document.querySelector('.confirm')?.innerText.includes('Its canary')";
        page.wait_until("the second question", names_canary).await;
        assert!(!run_off_thread(|| home.wait_serving("sum")).stopped);
        assert_refused_once(&mut page).await;

        // The second half of a double click answers no question.
        page.evaluate(
            "document.querySelector('[data-action=stop-really]').dispatchEvent(new MouseEvent('click', { bubbles: true, detail: 2 }))",
        )
        .await;
        page.click("[data-action='stop-really']").await;
        page.wait_until("the stop", STATE_IS_STOPPED).await;

        page.wait_for("[data-action='start']").await;
        page.evaluate(
            "(button => { button.click(); button.click() })(document.querySelector('[data-action=start]'))",
        )
        .await;
        page.wait_for("[data-action='restart']").await;
        assert_eq!(page.take_console_errors().await, [""; 0]);

        send(Req::to(&endpoints::DELETE_HANDLER.at("sum")));
        page.wait_for("[data-finding='gone']").await;
        page.wait_until(
            "no action",
            "!document.querySelector('[data-action=delete], .facts')",
        )
        .await;
        deploy("sum", adding(1, &[], "sum"));
        page.wait_for("[data-action='delete']").await;

        let version = || run_off_thread(|| home.wait_serving("sum")).version;
        page.click("[data-action='delete']").await;
        assert!(page.text(".confirm").await.contains(&version()));
        deploy("sum", adding(3, &[], "sum"));
        let names_version = format!(
            "document.querySelector('.confirm')?.innerText.includes('{}')",
            version()
        );
        page.click("[data-action='delete-really']").await;
        page.wait_until("the question about the new version", &names_version)
            .await;

        page.goto(&format!("{}/handlers/shop", home.url())).await;
        let mut complaints = page.take_console_errors().await;
        // A poll can reach the node between the deletion and the moment at which the page learns of it.
        complaints.retain(|complaint| !complaint.contains(" 404 "));
        assert!(
            matches!(&complaints[..], [one] if one.contains(" 412 ")),
            "{complaints:?}"
        );

        page.click("[data-action='deploy-parts']").await;
        page.wait_for("[aria-label='Parts'] a[data-handler='shop-prices']")
            .await;
        page.click("[data-action='delete']").await;
        let question = page.text(".confirm").await;
        assert!(
            question.contains("Its parts go with it: shop-prices."),
            "{question}"
        );
        assert_eq!(page.take_console_errors().await, [""; 0]);
    });
}
