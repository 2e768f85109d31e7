//! The picture of a lab shows what its steps have done, causes faults, and replays the run.

use cleave_chromium::Page;
use serde_json::json;

/// Lists labels that cover a participant, and controls that do not stand beside the text within 900 px.
const FLAWS: &str = "(() => {
    const all = selector => [...document.querySelectorAll(selector)];
    const box = element => element.getBoundingClientRect();
    const overlap = (a, b) => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
    const figures = all('.stage-figure, .stage-words').map(box);
    const labels = all('.stage-message:not(.bare)').filter(label => figures.some(one => overlap(box(label), one)));
    const text = box(all('[data-step]')[0]);
    const controls = all('.picture-controls').filter(one => box(one).left < text.right || box(one).bottom + scrollY > 900);
    return [...labels, ...controls].map(element => element.textContent);
})()";

/// Checks the picture after a step.
pub(super) async fn check(page: &mut Page, lab: &str, step: usize) {
    if (lab, step) == ("raft", 3) {
        let committed = page.texts("[data-status='committed'][title='tea']").await;
        assert_eq!(
            committed.len(),
            5,
            "the lesson appears after the picture has shown it"
        );
    }
    assert_eq!(page.evaluate(FLAWS).await, json!([]), "step {step} of {lab}");
    match (lab, step) {
        ("two-phase-commit", 1) => {
            page.wait_for("[data-of='payment-1'] [data-status='committed']")
                .await
        }
        ("paxos", 1) => headline(page, "is chosen: a quorum has accepted number").await,
        ("raft", 5) => {
            headline(page, "still acts as leader").await;
            page.wait_for("[data-state='leader'][data-condition='cut off']")
                .await;
            let isolated = page
                .attributes("[data-condition='cut off']", "data-participant")
                .await;
            page.wait_for(&format!(
                "[data-of='{}'] [data-status='uncommitted']",
                isolated[0]
            ))
            .await;
            page.wait_for(".stage-message.lost").await;
        }
        ("raft", 6) => page.wait_for(".board-dropped s").await,
        ("raft", 11) => {
            store_value(page).await;
            cause_faults(page).await;
            replay(page).await;
        }
        ("gossip", 1) => {
            let all = page.texts("[data-participant]").await.len();
            headline(page, &format!("{all} of {all} know rumour 1")).await;
        }
        _ => {}
    }
}

async fn headline(page: &mut Page, text: &str) {
    let has_text = format!("document.querySelector('[data-headline]').textContent.includes({text:?})");
    page.wait_until(&format!("`{text}` above the picture"), &has_text)
        .await;
}

/// Gives the leader a value outside of a step, and ends its selection.
async fn store_value(page: &mut Page) {
    page.press_by_keyboard("[data-state='leader']").await;
    page.click("[data-action='store']").await;
    page.wait_for("[data-status='committed'][title='water']").await;
    page.press_by_keyboard(".stage-figure[aria-pressed='true']").await;
}

/// Stops a participant and cuts a link by keyboard, and ends both faults.
async fn cause_faults(page: &mut Page) {
    const LINK: &str = "[data-ends='raft-2 raft-3']";
    page.press_by_keyboard("[data-participant='raft-1']").await;
    page.wait_for("[data-action='stop']").await;
    for is_active in [true, false] {
        page.press_by_keyboard("[data-action='stop']").await;
        page.press_by_keyboard(LINK).await;
        page.wait_for(&format!("{LINK}[aria-pressed='{is_active}']"))
            .await;
        let is_stopped = "!!document.querySelector('[data-participant=raft-1][data-condition=stopped]')";
        page.wait_until("the mark of raft-1", &format!("{is_stopped} == {is_active}"))
            .await;
    }
}

/// Goes to the beginning, and steps to the first request for a vote, which has a trace.
async fn replay(page: &mut Page) {
    let step_to_request = "(async () => {
        const slider = document.querySelector('.picture input');
        slider.value = 1;
        slider.dispatchEvent(new Event('input', { bubbles: true }));
        for (let step = 0; step < 30; step++) {
            await new Promise(requestAnimationFrame);
            const request = document.querySelector('[data-message=RequestVote]');
            if (request) return [request.textContent, request.getAttribute('href')];
            document.querySelector('[data-action=step]').click();
        }
    })()";
    let request = page.evaluate(step_to_request).await;
    assert_eq!(request[0], "RequestVote term 1");
    assert!(
        request[1]
            .as_str()
            .is_some_and(|href| href.starts_with("/traces/")),
        "{request}"
    );
    assert_eq!(page.text("[data-headline]").await, "There is no leader.");
    page.click("[data-action='live']").await;
}
