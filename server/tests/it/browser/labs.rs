//! The labs: every step runs once by pressing its buttons in order, and its lesson must have the right values.

mod from_demo;
mod lessons;
mod picture;

use cleave_chromium::Page;

use super::cleave;
use crate::labs;
use crate::support::Home;

/// Number of participants in the lab Gossip. The demo has 50, which need most of a core in an unoptimised build.
const GOSSIP_PARTICIPANTS: usize = 12;

/// Starts the participants of `cleave demo --labs`, with fewer in the lab Gossip.
pub(super) fn start() -> Home {
    let last = format!("gossip-{GOSSIP_PARTICIPANTS:02}");
    labs::start(|name| !name.starts_with("gossip-") || name <= last.as_str())
}

/// Columns of the table that compares orders: the way, calls, messages and writes, and two durations.
const COST_COLUMNS: usize = 6;

/// True if all participants of Raft have the same log, and know that it is committed.
const LOGS_AGREE: &str = "(() => {
    const log = row => [...row.querySelectorAll('.board-cell')].map(cell => cell.title).join();
    const logs = [...document.querySelectorAll('.board [data-of]')].map(log);
    return new Set(logs).size === 1 && !document.querySelector('.board [data-status=uncommitted]');
})()";

/// How the open step has ended. A page that reports a long wait still watches, so that is no end.
const PROOF: &str =
    "(proof => proof && !proof.textContent.includes('Nothing showed it within') && proof.dataset.proof)
    (document.querySelector('[data-proof]'))";

/// Runs every step of every lab.
pub(super) async fn complete_all(page: &mut Page) {
    page.wait_for("main[data-page='map']").await;
    page.type_char('g').await;
    page.type_char('b').await;
    page.wait_for(".lab-link").await;
    for lab in page.attributes(".lab-link", "data-lab").await {
        page.click(&format!("[data-lab='{lab}']")).await;
        deploy(page).await;
        let steps = page.texts(".lesson-list a").await.len();
        let mut completed = 0;
        for step in 1..=steps {
            page.wait_for(&format!("[data-step='{step}']")).await;
            if (lab.as_str(), step) == ("gossip", 2) {
                completed += usize::from(race_rumours(page).await);
            } else {
                complete_step(page, &lab, step).await;
                completed += 1;
            }
            check_costs(page).await;
            if step < steps {
                page.type_char(']').await;
            }
        }
        page.wait_for(&format!("[data-summary='{lab}']")).await;
        assert_eq!(page.texts(".lesson-list a.done").await.len(), completed, "{lab}");
        assert!(!page.texts("[data-list='lab-events'] tbody tr").await.is_empty());
        if lab == "two-phase-commit" {
            miss_effect(page).await;
        }
        cleave::visit(page, "labs").await;
    }
}

/// Starts the open lab, unless it runs.
async fn deploy(page: &mut Page) {
    page.wait_for("[data-action='do-1'], [data-action='deploy-lab']")
        .await;
    if !page.texts("[data-action='deploy-lab']").await.is_empty() {
        page.click("[data-action='deploy-lab']").await;
    }
}

/// Presses the buttons of the open step, and returns how it ends.
async fn press_all(page: &mut Page, lab: &str, step: usize) -> String {
    page.wait_for("[data-action='do-1']").await;
    let buttons = page.attributes("[data-action^='do-']", "data-action").await;
    for button in buttons {
        if (lab, step, button.as_str()) == ("raft", 8, "do-2") {
            // Returning participants can elect another leader, which would drop the value.
            page.wait_until("equal logs", LOGS_AGREE).await;
        }
        page.click(&format!("[data-action='{button}']")).await;
    }
    let proof = page
        .wait_until(&format!("the goal of step {step} of {lab}"), PROOF)
        .await;
    proof.as_str().unwrap_or_default().to_owned()
}

/// Starts two rumours, which take random paths. The page must report the effect exactly if the second one was faster.
/// Returns true if it was.
async fn race_rumours(page: &mut Page) -> bool {
    let is_done = press_all(page, "gossip", 2).await == "done";
    let text = page
        .text(if is_done { ".proof-finding" } else { "[data-proof='missed'] .lesson-words" })
        .await;
    let rounds: Vec<f64> = text
        .split(' ')
        .filter_map(|word| word.trim_end_matches('.').parse().ok())
        .collect();
    let [two, four] = rounds[..] else {
        panic!("both rumours reach everybody: {text}");
    };
    // The numbers are rounded, so equal ones fit both results.
    if is_done {
        assert!(four <= two, "{text}");
        lessons::check(page, "gossip", 2).await;
    } else {
        assert!(four >= two, "{text}");
        assert_eq!(page.text("[data-action='repeat']").await, "Repeat this step");
    }
    picture::check(page, "gossip", 2).await;
    is_done
}

/// Completes the open step.
async fn complete_step(page: &mut Page, lab: &str, step: usize) {
    let proof = press_all(page, lab, step).await;
    assert_eq!(
        proof,
        "done",
        "step {step} of {lab}: {}",
        page.text(".proof").await
    );
    lessons::check(page, lab, step).await;
    picture::check(page, lab, step).await;
}

/// Lets the coordinator of two-phase commit return, although it was not away.
async fn miss_effect(page: &mut Page) {
    page.click(".lesson-list li:nth-child(4) a").await;
    page.wait_for("[data-step='4']").await;
    assert_eq!(press_all(page, "two-phase-commit", 4).await, "missed");
    assert_eq!(page.text(".proof-finding").await, "The effect did not occur.");
    page.click("[data-action='repeat']").await;
    page.wait_for("[data-step='2']").await;
}

/// Checks what the participants have counted, if the step compares orders.
async fn check_costs(page: &mut Page) {
    let cells = page.texts("[data-list='order-costs'] td").await;
    for row in cells.chunks(COST_COLUMNS) {
        let counted = match row[0].as_str() {
            "two-phase-commit" => ["4", "0", "9"],
            "saga" => ["2", "0", "5"],
            _ => ["0", "5", "6"],
        };
        assert_eq!(row[1..4], counted, "{row:?}");
    }
}
