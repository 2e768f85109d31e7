//! The tour by keyboard alone: each step runs once and shows its result. A button undoes all changes, and so does
//! leaving the tour.

use cleave_chromium::Page;
use cleave_protocol::api::calls::MessageSize;

use super::cleave;
use super::gallery::Gallery;

/// Runs all steps.
pub(super) async fn complete_tutorial(page: &mut Page) {
    let gallery = Gallery::new();
    page.wait_for("main[data-page='map']").await;
    page.type_char('g').await;
    page.type_char('l').await;
    for step in 1..=10 {
        page.wait_for(&format!("[data-step='{step}']")).await;
        page.press_by_keyboard("[data-action='do']").await;
        wait_step_result(page, step).await;
        check_claim(page, step).await;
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
    let notice = page.text(".proof [data-finding='gone']").await;
    assert!(notice.contains("The result below is from before"), "{notice}");
}

/// Returns the value that the result shows with this label.
async fn shown(page: &mut Page, label: &str) -> String {
    let labels = page.texts(".proof .facts dt").await;
    let values = page.texts(".proof .facts dd").await;
    let found = labels.iter().zip(values).find(|(own, _)| *own == label);
    found.unwrap_or_else(|| panic!("no `{label}` in {labels:?}")).1
}

/// Parses a duration such as `1.5 ms`, into ms.
fn to_ms(text: &str) -> f64 {
    let mut words = text.split_whitespace();
    let number: f64 = words.next().and_then(|word| word.parse().ok()).expect("a number");
    match words.next() {
        Some("s") => number * 1e3,
        Some("ms") => number,
        Some("µs") => number / 1e3,
        _ => number / 1e6,
    }
}

/// Checks that the values of a result show what its text claims. Times are only compared with delays that the step has
/// caused, or as the page has compared them.
async fn check_claim(page: &mut Page, step: u8) {
    let headline = page.text(".proof-finding").await;
    let first_number = headline
        .split([' ', '\u{a0}', '\u{202f}', '×', '%'])
        .find_map(|word| word.parse::<f64>().ok());
    let is_shown = match step {
        1 => {
            let took = headline
                .split(" took ")
                .nth(1)
                .and_then(|rest| rest.split(',').next());
            let ratio = to_ms(took.expect("a duration")) / to_ms(&shown(page, "sum of the steps").await);
            (0.97..1.03).contains(&ratio) && page.texts(".proof .steps tbody tr").await.len() >= 9
        }
        2 => {
            let transit = shown(page, "steps 3 and 8").await;
            let (together, apart) = transit.split_once(" → ").expect("two values");
            first_number >= Some(1.0) && to_ms(together) <= to_ms(apart)
        }
        3 => {
            headline.ends_with("over quic.")
                && page
                    .text("[data-note='placement']")
                    .await
                    .contains("Your own returns")
                && shown(page, "failed during the switch").await.starts_with("0 of")
        }
        4 => {
            !shown(page, "failed calls of catalog").await.starts_with("0 of")
                && shown(page, "failed calls of currency").await.starts_with("0 of")
        }
        5 => {
            // Each email needs a round trip of 400 ms, and the last one is sent during the last order.
            let orders = to_ms(&shown(page, "all orders").await);
            first_number.is_some_and(|emails| (2.0..=20.0).contains(&emails))
                && orders + to_ms(&shown(page, "last email sent").await) >= 400.0
        }
        6 => first_number >= Some(2.0) && shown(page, "last error").await.contains("invalid-recipient"),
        7 => to_ms(&shown(page, "wait in the queue").await) >= 1_000.0,
        8 => {
            let far = shown(page, "far, median").await;
            to_ms(&far) >= 40.0 && headline.starts_with(&format!("The call takes {far},"))
        }
        9 => first_number.is_some_and(|percent| percent > 0.0 && percent < 100.0),
        // `shown_sizes` reads the last one.
        _ => true,
    };
    assert!(is_shown, "step {step}: {}", page.text(".proof").await);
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
    let call = page.text(".proof .facts dd").await;
    (call.split('"').nth(1).expect("an id").to_owned(), sizes)
}

/// Splits a handler off in the third step and opens another page, which ends that placement.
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
        "the end of the tour",
        "document.querySelector(\"[data-banner='tour']:not([hidden])\")?.innerText.includes('has ended')",
    )
    .await;
}

/// Waits for the result of a step, in which the page must say that the effect occurred.
async fn wait_step_result(page: &mut Page, step: u8) {
    let ended = "document.querySelector('[data-proof]:not([data-proof=doing])')?.dataset.proof";
    let proof = page.wait_until(&format!("the end of step {step}"), ended).await;
    assert_eq!(proof, "done", "step {step}: {}", page.text(".proof").await);
    let links = page.attributes("[data-link]", "href").await;
    assert!(!links.is_empty(), "step {step} links what it did");
}
