//! The headline that each step of the labs must show, as a regular expression.

use cleave_chromium::Page;
use serde_json::json;

const HALF_DONE: &str =
    r"Without the rule, \d steps break this promise: an order is done by all services or by none";
const TWO_VALUES: &str = r"Without the rule, \d+ steps break this promise: only one value is chosen";
const TWO_LEADERS: &str =
    r"Without the rule, [6-9] steps break this promise: each term has at most one leader";

const COMMIT: [&str; 9] = [
    "payment-1 and shipping-1 voted yes, and both have committed the order",
    "checkout-1 is down, and payment-1 and shipping-1 stay locked",
    "checkout-2 had to abort its order, because payment-1 and shipping-1 are still locked",
    "payment-1 and shipping-1 have committed the waiting order, and are free again",
    "payment-1 did its step, and had to undo it when shipping-1 refused",
    r"The customer had a response after [1-9][\d.]*\s[µm]?s, although payment-1 was down. .*",
    "Two-phase commit needed 9 writes to disk, the saga 5, and the outbox 6",
    HALF_DONE,
    HALF_DONE,
];

const PAXOS: [&str; 9] = [
    r"“tea” is chosen: [3-5] of 5 acceptors have accepted proposal \d*[13579]",
    r"proposer-2 wanted “milk”, but its proposal \d*[02468] had to be “tea”",
    r"proposer-2 overtook with number \d*[02468], and “milk” is chosen. proposer-1 learned that with number (?!1\.)\d+",
    r"Prepare \d+ got 2 of 5 promises. That is no quorum, so nothing is chosen",
    r"“tea” is chosen: [3-5] of 5 acceptors have accepted proposal (?!1\.)\d+",
    r"Both proposers know that “(tea|milk)” is chosen, by proposals \d*[13579] and \d*[02468]",
    TWO_VALUES,
    TWO_VALUES,
    TWO_VALUES,
];

const RAFT: [&str; 11] = [
    r"raft-\d is the leader of term [1-9]\d*, with [3-5] of 5 votes",
    r"[2-5] candidates split the vote of term (\d+), and nobody won. raft-\d won term (?!\1\.)\d+",
    r"“tea” is committed as entry [2-9] in all 5 logs",
    r"(raft-\d) leads term \d+ now, while (?!\1)raft-\d still acts as the leader of term \d+",
    r"“coffee” is entry (\d+) at raft-\d, and not committed. “juice” is entry (?!\1 )\d+ at the 4 others, and committed",
    r"(raft-\d) has replaced “coffee” by the entries of (?!\1)raft-\d",
    "“milk” is in 2 of 5 logs. That is no quorum, so it is not committed",
    "All 5 logs have the same committed values: tea, juice(, milk)? and sugar",
    TWO_LEADERS,
    r"Without the rule, \d steps break this promise: a leader has every entry that was committed before its term",
    TWO_LEADERS,
];

const GOSSIP: [&str; 8] = [
    r"The rumour reached all (12|50) participants in [1-9]\d*\.\d rounds",
    r"Telling two others took \d+\.\d rounds, and telling four took \d+\.\d",
    r"Although half of the messages got lost, all (12|50) participants knew the rumour after \d+\.\d rounds",
    "100 times as many participants need only 1.6 times as many rounds: 16.5 instead of 10.2",
    "Each of the (10 running participants regards at least 2|45 running participants regards at least 5) others as failed",
    "All (12|50) participants regard each other as alive again",
    r"Without the rule, \d steps break this promise: somebody tells a rumour until everybody knows it",
    r"Without the rule, \d steps break this promise: a failed participant returns only with a new heartbeat",
];

/// Checks the headline of the open step.
pub(super) async fn check(page: &mut Page, lab: &str, step: usize) {
    let patterns: &[&str] = match lab {
        "two-phase-commit" => &COMMIT,
        "paxos" => &PAXOS,
        "raft" => &RAFT,
        _ => &GOSSIP,
    };
    let pattern = patterns[step - 1];
    let lesson = page.text(".proof-finding").await;
    let test = format!(
        "new RegExp({}).test({})",
        json!(format!(r"^{pattern}\.$")),
        json!(lesson)
    );
    assert_eq!(page.evaluate(&test).await, true, "step {step} of {lab}: {lesson}");
}
