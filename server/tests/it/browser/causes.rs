//! From the map to the reason of a crash, the functions of a slow call, and the outcomes in the views of a trace.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use cleave_chromium::Chromium;

use super::gallery::Gallery;
use super::{run_scenario, screenshots_dir};
use crate::support::{Home, Req, card_form};
use crate::trace_causes::{CRASH, deploy_pricing, start};

#[test]
#[ignore = "needs browser"]
fn crash_shows_its_function_after_two_clicks_and_a_slow_call_its_profile() {
    let home = start("[ingress]\ntimeout = \"60s\"\n", "(call $work (i32.const 30))");
    let slow = home
        .ingress
        .send(Req::get("/report"))
        .header("x-trace-id")
        .to_owned();
    deploy_pricing(&home, CRASH);
    let url = home.url();

    let scenario = async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&url).await;
        page.click("[data-ailment='pricing'] a[href^='/traces']").await;
        page.click("a[href^='/traces/']").await;
        let has_function =
            "document.querySelector('.stack-trace')?.innerText.includes('at pricing::price_of_item')";
        page.wait_until("the stack", has_function).await;
        Gallery::new().take(&mut page, "trace-crash").await;

        page.goto(&format!("{url}/traces/{slow}")).await;
        page.click("[data-action='show-cause']").await;
        let has_functions = "/sign[^]*verify/.test(document.querySelector('[data-profile]')?.innerText)";
        page.wait_until("the profile", has_functions).await;
        Gallery::new().take(&mut page, "trace-profile").await;

        let count = "document.querySelectorAll('.logs li').length";
        page.goto(&format!("{url}/logs?from=1&to=2")).await;
        page.wait_until("no lines", "document.body.innerText.includes('No line matches')")
            .await;
        Gallery::new().take(&mut page, "logs-period").await;
        let choose = "(select => { select.value = '5'; select.dispatchEvent(new Event('change', { bubbles: true })) })";
        page.evaluate(&format!(
            "{choose}(document.querySelector('[data-action=period]'))"
        ))
        .await;
        page.wait_until("the lines of the crashes", &format!("{count} > 0"))
            .await;
    };

    // The map shows only recent failures, so they go on until the scenario ends, also by a panic.
    let (running, ended) = mpsc::channel::<()>();
    let ingress = home.ingress.clone();
    std::thread::spawn(move || {
        while ended.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
            let _ = ingress.try_send(Req::get("/quote"));
        }
    });
    run_scenario(scenario);
    drop(running);
}

#[test]
#[ignore = "needs browser"]
fn dead_mail_and_declined_card_are_marked_in_the_views_of_their_traces() {
    let home = Home::shop().start();
    let url = home.url();
    let [undeliverable, declined] = ["2039", "2020"].map(|year| {
        let mut visitor = home.visitor();
        visitor.add("storm-kettle", 1);
        let form = card_form("robin@nowhere")
            .map(|(name, usual)| (name, if name == "card_year" { year } else { usual }));
        let response = visitor.post("/cart/checkout", &form);
        format!("{url}/traces/{}", response.header("x-trace-id"))
    });
    let has_text = |selector: &str, text: &str| {
        format!(
            "[...document.querySelectorAll(\"{selector}\")].some(one => one.textContent.includes('{text}'))"
        )
    };

    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&format!("{url}/traces")).await;
        for text in ["dead, ", "retried, ", "a call returned an error"] {
            page.wait_until(text, &has_text(".row-error", text)).await;
        }

        page.goto(&undeliverable).await;
        page.wait_for("[data-handler='email'][data-outcome='dead'][data-node='home']")
            .await;
        page.wait_until("the summary", &has_text("[data-journey] h2", "A message is dead"))
            .await;

        page.goto(&declined).await;
        let row = "[data-handler='payment'][data-outcome='returned-error']";
        page.wait_until("the returned error", &has_text(row, "the card has expired"))
            .await;
        Gallery::new().take(&mut page, "trace-declined").await;
    });
}
