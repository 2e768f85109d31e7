//! The card of a canary on the handler's page: both versions' numbers, the share, rollback and promotion.

use cleave_chromium::Chromium;

use super::gallery::Gallery;
use super::{run_scenario, screenshots_dir};
use crate::canaries::{Files, ask, canary};

#[test]
#[ignore = "needs browser"]
fn canary_is_compared_rolled_back_and_promoted() {
    let files = Files::new();
    let home = files.home().start();
    let two = files.path("two");
    let start = [
        "start",
        "price",
        &two,
        "--share",
        "25%",
        "--rollback-if",
        "errors=+90%",
    ];
    canary(&home, &start).ok();
    let taken = (0..40).filter(|_| ask(&home, 1_000) == 2).count();
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        for path in ["/", "/handlers"] {
            page.goto(&format!("{}{path}", home.url())).await;
            assert_eq!(
                page.text("[data-handler='price'] .canary-mark").await,
                "canary 25%"
            );
        }
        page.goto(&format!("{}/handlers/price", home.url())).await;
        page.wait_for("[data-canary='running']").await;
        assert_eq!(
            page.texts("[data-row='calls'] td").await,
            [40 - taken, taken].map(|calls| calls.to_string())
        );
        assert_eq!(
            page.texts("[data-row='returned errors'] td").await,
            ["0".to_owned(), format!("{taken} (100%)")]
        );
        Gallery::new().take(&mut page, "handler-canary").await;
        page.select_option("[data-canary-share]", "0.5").await;
        page.click("[data-action='share']").await;
        let share = "document.querySelector('[data-row=share] td').innerText === '50%'";
        page.wait_until("the new share", share).await;
        page.click("[data-action='rollback']").await;
        page.click("[data-action='rollback-really']").await;
        page.wait_for("[data-canary='rolled back']").await;
        canary(&home, &start).ok();
        page.click("[data-action='promote']").await;
        page.click("[data-action='promote-really']").await;
        page.wait_for("[data-canary='promoted']").await;
        assert_eq!(page.take_console_errors().await, [""; 0]);
    });
}
