//! Policies on the map: the panel of an edge changes them, and an open breaker looks open.

use cleave_chromium::{Chromium, Page, Theme};

use super::resilience::run_off_thread;
use super::{axe, is_set, run_scenario, screenshots_dir};
use crate::support::{Home, Req, cleave};

const FORM: &str = "[data-form='policy']";

/// Scenario: the ads fail. A user adds a breaker and a fallback, and sees them act.
#[test]
#[ignore = "needs browser"]
fn breaker_is_added_in_the_panel_and_opens_on_the_map() {
    let home = Home::with(&["frontend", "catalog", "currency", "cart", "ad"]).start();
    cleave(&[
        "fault",
        "set",
        "ad",
        "--errors",
        "100%",
        "--for",
        "1h",
        "--server",
        &home.url(),
    ])
    .ok();
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&format!("{}/?show=frontend..ad", home.url())).await;
        add_policy(&mut page).await;
        run_off_thread(|| (0..3).for_each(|_| drop(home.ingress.send(Req::get("/")))));
        page.wait_for("[data-switch='frontend-ad']").await;
        let counts =
            "Array.from(document.querySelectorAll('.policy-controls .facts div'), fact => fact.textContent)";
        let expected = "circuit breaker opened1,refused by the circuit breaker1,fallbacks3";
        page.wait_until("the decisions", &format!("{counts}.join() === '{expected}'"))
            .await;
        assert!(
            page.text("[data-label='frontend-ad']")
                .await
                .starts_with("breaker open")
        );
        assert!(page.text("[data-policy-notes]").await.contains("breaker open"));
        for (name, theme, width) in [("wide", Theme::Light, 1_400), ("narrow", Theme::Dark, 390)] {
            page.set_theme(theme).await;
            page.set_viewport(width, 1_100, 1.0).await;
            page.wait_for(".map[data-stale='false']").await;
            page.wait_until_idle().await;
            assert_eq!(page.horizontal_overflow().await, Vec::<String>::new());
            axe::check(&mut page, name).await;
            if is_set("CLEAVE_SCREENSHOTS") {
                page.screenshot(&screenshots_dir().join(format!("open-breaker-{name}.png")))
                    .await;
            }
        }
        page.select_option(&format!("{FORM} [name='breaker']"), "off")
            .await;
        page.press_by_keyboard("[data-action='apply-policy']").await;
        page.wait_until("the closed line", "!document.querySelector('[data-switch]')")
            .await;
        page.evaluate("(AbortSignal.timeout = () => AbortSignal.abort(), 0)")
            .await;
        page.press_by_keyboard("[data-action='apply-policy']").await;
        let alert = page.text(".policy-controls [role='alert']").await;
        assert!(alert.contains("did not respond within 15 s"), "{alert}");
        let mut complaints = page.take_console_errors().await;
        // The browser reports the refusal of the invalid fallback.
        complaints.retain(|complaint| !complaint.contains("/api/v1/policies/edge"));
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
}

async fn add_policy(page: &mut Page) {
    let field = |name: &str| format!("{FORM} [name='{name}']");
    // By keyboard, because the text above it can arrive late and move it away from the pointer.
    page.press_by_keyboard(".policy-controls summary").await;
    page.select_option(&field("breaker"), "on").await;
    page.type_into(&field("timeout"), "9000").await;
    page.type_into(&field("failures"), "2").await;
    page.type_into(&field("pause"), "3600000").await;
    page.type_into(&field("fallback"), "cart").await;
    page.press_by_keyboard("[data-action='apply-policy']").await;
    assert!(
        page.text(".policy-controls [role='alert']")
            .await
            .contains("does not export")
    );
    page.type_into(&field("fallback"), r#"{"get-ads": {"ok": []}}"#)
        .await;
    page.press_by_keyboard("[data-action='apply-policy']").await;
    let text = "document.querySelector('[data-policy-text]').innerText";
    page.wait_until(
        "the new policy",
        &format!("/^Timeout of 9.* s; circuit breaker after 2 failures/.test({text})"),
    )
    .await;
}
