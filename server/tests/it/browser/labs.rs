//! The labs: every step is completed by pressing its buttons in order, and its lesson must have the right values.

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

/// Completes every step of every lab.
pub(super) async fn complete_all(page: &mut Page) {
    page.wait_for("main[data-page='map']").await;
    page.type_char('g').await;
    page.type_char('b').await;
    page.wait_for(".lab-link").await;
    for lab in page.attributes(".lab-link", "data-lab").await {
        page.click(&format!("[data-lab='{lab}']")).await;
        deploy(page).await;
        let steps = page.texts(".lesson-list a").await.len();
        for step in 1..=steps {
            page.wait_for(&format!("[data-step='{step}']")).await;
            complete_step(page, &lab, step).await;
            check_costs(page).await;
            if step < steps {
                page.type_char(']').await;
            }
        }
        page.wait_for(&format!("[data-summary='{lab}']")).await;
        assert_eq!(page.texts(".lesson-list a.done").await.len(), steps, "{lab}");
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
async fn press_all(page: &mut Page, name: &str) -> String {
    page.wait_for("[data-action='do-1']").await;
    let buttons = page.attributes("[data-action^='do-']", "data-action").await;
    for button in buttons {
        page.click(&format!("[data-action='{button}']")).await;
    }
    let ended = "document.querySelector('[data-proof]')?.dataset.proof";
    let proof = page.wait_until(&format!("the goal of {name}"), ended).await;
    proof.as_str().unwrap_or_default().to_owned()
}

/// Completes the open step. Chance or a busy machine can prevent its effect, so it is repeated if the page offers that.
async fn complete_step(page: &mut Page, lab: &str, step: usize) {
    const REPEATS_MAX: usize = 3;
    let name = format!("step {step} of {lab}");
    let mut proof = press_all(page, &name).await;
    for _ in 0..REPEATS_MAX {
        if proof == "missed" {
            assert_eq!(
                page.text("[data-action='repeat']").await,
                "Repeat this step",
                "{name}"
            );
            page.click("[data-action='repeat']").await;
            proof = press_all(page, &name).await;
        }
    }
    assert_eq!(proof, "done", "{name}: {}", page.text(".proof").await);
    lessons::check(page, lab, step).await;
    picture::check(page, lab, step).await;
}

/// Lets the coordinator of two-phase commit return, although it was not away.
async fn miss_effect(page: &mut Page) {
    page.click(".lesson-list li:nth-child(4) a").await;
    page.wait_for("[data-step='4']").await;
    assert_eq!(press_all(page, "a step without its cause").await, "missed");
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
