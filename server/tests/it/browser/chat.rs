//! The chat example in two pages of a browser.

use cleave_chromium::Chromium;

use super::{run_scenario, screenshots_dir};
use crate::support::Home;

#[test]
#[ignore = "needs browser"]
fn pages_of_the_chat_talk_over_websockets() {
    let home = Home::with(&["examples/chat"]).start();
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut ada = chromium.open().await;
        let mut grace = chromium.open().await;
        let has_line = |line: &str| format!("document.querySelector('#lines').innerText.includes({line:?})");
        for (page, name) in [(&mut ada, "Ada"), (&mut grace, "Grace")] {
            page.goto(&format!(
                "http://{}/~chat/lobby?name={name}",
                home.ingress.address()
            ))
            .await;
            page.wait_until("the greeting", &has_line(&format!("{name} joined")))
                .await;
        }
        grace.type_into("input", "<b>hello</b>").await;
        grace.click("button").await;
        ada.wait_until("the line", &has_line("Grace: <b>hello</b>")).await;
        assert_eq!(grace.take_console_errors().await, [""; 0]);
        grace.close().await;
        ada.wait_until("the farewell", &has_line("Grace left")).await;
    });
}
