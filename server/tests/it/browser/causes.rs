//! From the map to the reason of a crash, and the functions of a slow call.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use cleave_chromium::Chromium;

use super::gallery::Gallery;
use super::{run_scenario, screenshots_dir};
use crate::support::Req;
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
