//! The tour by keyboard alone: each step is completed and shows its result. A button undoes all changes, and so does
//! leaving the tour.

use chromium::Page;
use protocol::api::calls::MessageSize;

use super::cleave;
use super::gallery::Gallery;

/// Completes all steps.
pub(super) async fn complete_tutorial(page: &mut Page) {
    let gallery = Gallery::new();
    page.wait_for("main[data-page='map']").await;
    page.type_char('g').await;
    page.type_char('l').await;
    for step in 1..=10 {
        page.wait_for(&format!("[data-step='{step}']")).await;
        page.press_by_keyboard("[data-action='do']").await;
        wait_step_result(page, step).await;
        if [1, 5, 10].contains(&step) {
            gallery.take(page, &format!("learn-{step}")).await;
        }
        if step < 10 {
            page.type_char(']').await;
        }
    }
    let done = page.texts(".lesson-list a.done").await;
    assert_eq!(done.len(), 10, "{done:?}");
    assert_eq!(page.evaluate("location.pathname").await, "/learn/10");
    page.press_by_keyboard("[data-action='undo']").await;
    page.wait_until(
        "the placement to be put back",
        "!document.querySelector('[data-action=undo]')",
    )
    .await;
}

/// Returns the product of the last step, and the sizes of its request and response for each protocol.
pub(super) async fn shown_sizes(page: &mut Page) -> (String, [[MessageSize; 2]; 3]) {
    assert_eq!(
        page.texts(".protocols thead .num").await,
        ["binary RPC", "gRPC", "JSON"]
    );
    let cells = page.texts(".protocols td").await;
    let (bytes, times) = cells.split_at(12);
    assert!(
        times.len() == 3 && times.iter().all(|time| time.ends_with('s')),
        "{times:?}"
    );
    let number = |row: usize, column: usize| {
        bytes[3 * row + column]
            .replace(',', "")
            .parse()
            .expect("a number")
    };
    let sizes = [0, 1, 2].map(|column| {
        [0, 2].map(|row| MessageSize {
            payload_bytes: number(row, column),
            framed_bytes: number(row + 1, column),
        })
    });
    let [rpc, grpc, json] = sizes.map(|[request, response]| request.framed_bytes + response.framed_bytes);
    assert_eq!(
        page.text(".proof-finding").await.replace(',', ""),
        format!("Request and response take {rpc} bytes as binary RPC {grpc} as gRPC and {json} as JSON.")
    );
    let call = page.text(".proof dd").await;
    (call.split('"').nth(1).expect("an id").to_owned(), sizes)
}

/// Splits a handler off in the third step and opens another page, which restores the placement.
pub(super) async fn leave_tutorial(page: &mut Page) {
    page.click(".lesson-list li:nth-child(3) a").await;
    page.wait_for("[data-step='3']").await;
    page.press_by_keyboard("[data-action='do']").await;
    wait_step_result(page, 3).await;
    // A link of the result that opens another tab does not leave the tour. The last listener keeps the test in one tab.
    page.evaluate(
        "(link => {
            addEventListener('click', event => event.preventDefault(), { once: true });
            link.dispatchEvent(new MouseEvent('click', { ctrlKey: true, bubbles: true, cancelable: true }));
        })(document.querySelector('[data-link]'))",
    )
    .await;
    cleave::visit(page, "nodes").await;
    page.wait_until(
        "the settings to be restored",
        "document.querySelector(\"[data-banner='tour']:not([hidden])\")?.innerText.includes('are restored')",
    )
    .await;
}

/// Waits for the result of a step. A slow machine may take long, as long as there is progress.
async fn wait_step_result(page: &mut Page, step: u8) {
    const TURNS_MAX: usize = 4;
    for attempt in 1.. {
        let found = page
            .evaluate("document.querySelector('[data-proof]')?.dataset.proof ?? ''")
            .await;
        match found.as_str().unwrap_or_default() {
            "done" => break,
            "failed" => panic!("step {step}: {}", page.text(".proof").await),
            _ if attempt > TURNS_MAX => panic!("step {step} does not end: {}", page.text(".proof").await),
            _ => {}
        }
        let ended = "(async () => { for (let at = 0; at < 250; at++) {
            if (['done', 'failed'].includes(document.querySelector('[data-proof]')?.dataset.proof)) break;
            await new Promise(go => setTimeout(go, 100)); } return true })()";
        page.evaluate(ended).await;
    }
    let links = page.attributes("[data-link]", "href").await;
    assert!(!links.is_empty(), "step {step} links what it did");
}
