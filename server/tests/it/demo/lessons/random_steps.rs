//! Two tabs do random steps of the tour and the labs, while an operator changes the same settings.

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::endpoints;
use cleave_protocol::api::lessons::EXPIRES_IN_MS_MAX;
use cleave_protocol::api::placement::Placement;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{
    DEMO, EMAIL_EDGE, EMAIL_QUEUE, Tab, Workspace, accept, added_handlers, delay, delays, email_queue,
    participants, pause, settled, wait_for_lab,
};
use crate::support::{Client, Req, wait_for};

const SEED: u64 = 99;
/// All tabs are closed after each round.
const ROUNDS: usize = 3;
const STEPS_PER_ROUND: usize = 25;

/// A lab, and its participant that gets faults.
type Lab = (&'static str, &'static str);

const SMALL_LABS: [Lab; 2] = [("two-phase-commit", "payment-1"), ("pubsub", "search-1")];
const LARGE_LABS: [Lab; 3] = [
    ("paxos", "acceptor-1"),
    ("raft", "raft-1"),
    ("gossip", "gossip-01"),
];
/// The delays tell whose fault it is.
const OPERATOR_DELAY_MS: u64 = 1;
const LAB_DELAY_MS: u64 = 2;

/// All that the tour or a lab can change.
#[derive(Debug, Clone, PartialEq)]
struct Settings {
    placement: Placement,
    is_queued: bool,
    is_paused: bool,
    delays: BTreeSet<(String, u64)>,
    handlers: BTreeSet<String>,
}

impl Settings {
    fn read(api: &Client) -> Self {
        let callers = api.fetch(&endpoints::HANDLER.at("email")).handler.callers;
        Self {
            placement: settled(api).actual,
            is_queued: callers.iter().any(|caller| caller.queued),
            is_paused: email_queue(api).is_some_and(|queue| queue.paused),
            delays: delays(api),
            handlers: added_handlers(api),
        }
    }

    #[track_caller]
    fn await_on(&self, api: &Client) {
        wait_for(&format!("{self:?}"), || {
            let found = Self::read(api);
            (found == *self).then_some(()).ok_or_else(|| format!("{found:?}"))
        });
    }
}

struct Scenario<'a> {
    api: &'a Client,
    labs: &'a [Lab],
    random: StdRng,
    /// What the operator has set.
    expected: Settings,
    /// The id of the lesson in each tab.
    tabs: [String; 2],
    /// The tab that has started a lab, unless the operator has.
    owners: BTreeMap<&'static str, usize>,
}

impl Scenario<'_> {
    fn step(&mut self) {
        for index in 0..self.tabs.len() {
            self.tab(index).renew();
        }

        let index = self.random.random_range(0..self.tabs.len());
        match self.random.random_range(0..10) {
            0..3 => self.step_of_tour(index),
            3..5 => self.step_of_lab(index),
            5 => self.reload(index),
            6 => self.close(index),
            _ => self.change_of_operator(),
        }
    }

    fn tab(&self, index: usize) -> Tab<'_> {
        let id = &self.tabs[index];
        Tab { api: self.api, id }
    }

    /// Chance alone could leave out a lab.
    fn start_all_labs(&mut self) {
        for (lab, _) in self.labs {
            self.owners.insert(*lab, 0);
            self.tab(0).start_lab(lab);
        }
    }

    fn step_of_tour(&mut self, index: usize) {
        let delayed = json!({"recommendation -> shop:catalog/catalog": {"delay": "20ms"}});
        let changes = [
            json!({"place": {"mode": "together"}}),
            json!({"place": {"mode": "groups", "groups": [["email"]], "delay": "200ms"}}),
            json!({"place": {"mode": "groups", "groups": [["catalog"]], "edges": delayed}}),
            json!({"queue": EMAIL_EDGE}),
            json!({"queue": EMAIL_EDGE}),
            pause(EXPIRES_IN_MS_MAX),
            pause(0),
        ];
        let change = changes.choose(&mut self.random).expect("there are changes");
        self.tab(index).change(change);
    }

    fn step_of_lab(&mut self, index: usize) {
        let (lab, participant) = *self.labs.choose(&mut self.random).expect("there are labs");
        let repeats = self.random.random_ratio(1, 3);
        if !self.expected.handlers.contains(participant) && !self.owners.contains_key(lab) {
            self.owners.insert(lab, index);
            self.tab(index).start_lab(lab);
        }

        let tab = self.tab(index);
        let injected = tab.try_change(&json!({"inject": [delay(participant, LAB_DELAY_MS)]}));
        let is_taken = self
            .expected
            .delays
            .contains(&(participant.to_owned(), OPERATOR_DELAY_MS));
        assert_eq!(injected.status.is_success(), !is_taken, "{}", injected.text());
        if repeats {
            tab.change(&json!({"end-faults": [participant]}));
        }
    }

    fn reload(&self, index: usize) {
        let tab = self.tab(index);
        let before = tab.renew();
        tab.renew_for(EXPIRES_IN_MS_MAX / 2);
        assert_eq!(tab.renew(), before);
    }

    /// The user leaves, or closes the tab so that its lease expires.
    fn close(&mut self, index: usize) {
        if self.random.random() {
            self.tab(index).leave();
        } else {
            self.tab(index).renew_for(1);
        }
        self.tabs[index] = format!("{:x}", self.random.random::<u64>());

        let ended = Vec::from_iter(self.owners.extract_if(.., |_, owner| *owner == index));
        for (lab, _) in ended {
            self.await_removal(lab);
        }
    }

    /// Faults end with their handlers, also those of the operator.
    fn await_removal(&mut self, lab: &str) {
        let removed = participants(self.api, lab);
        self.expected.handlers.retain(|name| !removed.contains(name));
        self.expected.delays.retain(|(name, _)| !removed.contains(name));
        wait_for("the end of the lab", || {
            let mut left = added_handlers(self.api);
            left.extend(delays(self.api).into_iter().map(|(name, _)| name));
            left.is_disjoint(&removed)
                .then_some(())
                .ok_or_else(|| format!("{left:?}"))
        });
    }

    fn change_of_operator(&mut self) {
        let (lab, participant) = *self.labs.choose(&mut self.random).expect("there are labs");
        let is_on = self.random.random();
        match self.random.random_range(0..5) {
            0 if is_on => self.place(&json!({"mode": "groups", "groups": [["cart", "catalog"]]})),
            0 => self.place(&json!({"mode": "together"})),
            1 => {
                let via = if is_on { "queue" } else { "call" };
                accept(
                    self.api,
                    Req::to(&endpoints::SET_DELIVERY),
                    &json!({"edge": EMAIL_EDGE, "via": via}),
                );
                self.expected.is_queued = is_on;
                assert_eq!(Settings::read(self.api).is_queued, is_on);
            }
            2 => {
                accept(
                    self.api,
                    Req::to(&endpoints::PAUSE_QUEUE.at(EMAIL_QUEUE)),
                    &json!({"paused": is_on}),
                );
                self.expected.is_paused = is_on;
                assert_eq!(Settings::read(self.api).is_paused, is_on);
            }
            3 => {
                let handler = if added_handlers(self.api).contains(participant) { participant } else { "ad" };
                let faults = json!({"items": [delay(handler, OPERATOR_DELAY_MS)]});
                accept(self.api, Req::to(&endpoints::SET_FAULTS), &faults);
                self.expected
                    .delays
                    .insert((handler.to_owned(), OPERATOR_DELAY_MS));
            }
            _ => self.set_lab(lab, is_on),
        }
    }

    fn place(&mut self, placement: &Value) {
        accept(self.api, Req::to(&endpoints::PLACE), placement);
        self.expected.placement = serde_json::from_value(placement.clone()).expect("it is a placement");
        assert_eq!(settled(self.api).actual, self.expected.placement);
    }

    fn set_lab(&mut self, lab: &str, is_deployed: bool) {
        self.owners.remove(lab);
        if is_deployed {
            accept(self.api, Req::to(&endpoints::DEPLOY_LAB.at(lab)), &json!({}));
            wait_for_lab(self.api, lab);
            self.expected.handlers.extend(participants(self.api, lab));
        } else {
            self.api.fetch(&endpoints::DELETE_LAB.at(lab));
            self.await_removal(lab);
        }
    }
}

/// Returns the resident memory of all nodes. Their proportional size would depend on other tests, which share the binary.
/// The figure in the API is that of the last periodic measurement, which can precede the first request.
fn memory_bytes(api: &Client) -> u64 {
    let nodes = api.fetch(&endpoints::NODES).items.into_iter();
    nodes
        .filter_map(|node| cleave_os::system().resident_bytes(node.pid))
        .sum()
}

#[test]
fn node_has_only_the_settings_of_the_operator_and_its_former_memory_afterwards() {
    run(&SMALL_LABS, ROUNDS);
}

#[test]
#[ignore = "soak: the node keeps the routes of seventy participants for a minute"]
fn all_labs_leave_no_settings_and_no_memory() {
    let rounds =
        std::env::var("CLEAVE_LESSON_ROUNDS").map_or(ROUNDS, |count| count.parse().expect("a number"));
    run(&[SMALL_LABS.as_slice(), &LARGE_LABS].concat(), rounds);
}

fn run(labs: &[Lab], rounds: usize) {
    let workspace = Workspace::new();
    let shop = workspace.open(&DEMO);
    let api = &shop.cleave;
    // The queue of the emails then exists, also while its edge is not queued.
    shop.buy(1);
    let first = Settings::read(api);
    let first_bytes = memory_bytes(api);
    let mut scenario = Scenario {
        api,
        labs,
        random: StdRng::seed_from_u64(SEED),
        expected: first.clone(),
        tabs: ["left", "right"].map(str::to_owned),
        owners: BTreeMap::new(),
    };

    let offered = api.fetch(&endpoints::LABS).items;
    assert_eq!(
        offered.len(),
        SMALL_LABS.len() + LARGE_LABS.len(),
        "list each lab here"
    );
    scenario.start_all_labs();
    for _ in 0..rounds {
        (0..STEPS_PER_ROUND).for_each(|_| scenario.step());
        (0..scenario.tabs.len()).for_each(|index| scenario.close(index));
        scenario.expected.await_on(api);
    }

    // The operator's own processes and labs need memory, too.
    scenario.place(&json!(first.placement));
    for (lab, _) in labs {
        scenario.set_lab(lab, false);
    }
    wait_for(&format!("at most 20 % more than {first_bytes} bytes"), || {
        let bytes = memory_bytes(api);
        eprintln!("{bytes} bytes after {first_bytes}");
        (bytes <= first_bytes + first_bytes / 5)
            .then_some(())
            .ok_or_else(|| bytes.to_string())
    });
}
