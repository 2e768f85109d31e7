//! The leases of the tour and the labs, with the requests that their pages send. `browser/labs/from_demo.rs` has the pages.

mod random_steps;

use std::collections::BTreeSet;
use std::fs;

use cleave_protocol::TraceId;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::experiments::{Experiment, Side};
use cleave_protocol::api::lessons::{EXPIRES_IN_MS_MAX, Lesson};
use cleave_protocol::api::placement::{Mode, PlacementStatus};
use cleave_protocol::api::queues::Queue;
use serde_json::{Value, json};

use super::{Shop, Workspace};
use crate::support::{Client, Req, Response, SHOP, wait_for};

const DEMO: [&str; 4] = ["demo", "--no-open", "--ui=127.0.0.1:0", "--ingress=127.0.0.1:0"];
const EMAIL_EDGE: &str = "checkout -> shop:email/email";
const EMAIL_QUEUE: &str = "checkout.email";

/// A tab of a browser with its lesson.
#[derive(Clone, Copy)]
struct Tab<'a> {
    api: &'a Client,
    id: &'a str,
}

impl Tab<'_> {
    fn renew_for(self, expires_in_ms: u64) -> Lesson {
        let request = Req::to(&endpoints::RENEW_LESSON.at(self.id));
        self.api
            .send(request.json(&json!({"expires_in_ms": expires_in_ms})))
            .expect()
    }

    fn renew(self) -> Lesson {
        self.renew_for(EXPIRES_IN_MS_MAX)
    }

    fn try_change(self, change: &Value) -> Response {
        self.renew();
        self.api
            .send(Req::to(&endpoints::CHANGE_LESSON.at(self.id)).json(change))
    }

    #[track_caller]
    fn change(self, change: &Value) -> Lesson {
        self.try_change(change).expect()
    }

    fn place(self, placement: &Value) {
        self.change(&json!({"place": placement}));
        settled(self.api);
    }

    fn start_lab(self, lab: &str) {
        self.renew();
        accept(
            self.api,
            Req::to(&endpoints::DEPLOY_LAB.at(lab).with("lesson", self.id)),
            &json!({}),
        );
        wait_for_lab(self.api, lab);
    }

    fn leave(self) {
        self.renew();
        self.api.fetch(&endpoints::END_LESSON.at(self.id));
    }
}

#[track_caller]
fn accept(api: &Client, request: Req, body: &Value) {
    let response = api.send(request.json(body));
    assert!(response.status.is_success(), "{body}: {}", response.text());
}

fn settled(api: &Client) -> PlacementStatus {
    wait_for("the placement", || {
        let status = api.fetch(&endpoints::PLACEMENT);
        if status.settled { Ok(status) } else { Err(format!("{status:?}")) }
    })
}

fn participants(api: &Client, lab: &str) -> BTreeSet<String> {
    let labs = api.fetch(&endpoints::LABS).items.into_iter();
    let handlers = labs
        .filter(|known| known.name == lab)
        .flat_map(|lab| lab.handlers);
    handlers.map(|name| name.to_string()).collect()
}

fn wait_for_lab(api: &Client, lab: &str) {
    let wanted = participants(api, lab);
    wait_for(lab, || {
        let status = api.fetch(&endpoints::PLACEMENT);
        let placed = BTreeSet::from_iter(status.handlers.keys().map(ToString::to_string));
        (status.settled && placed.is_superset(&wanted))
            .then_some(())
            .ok_or_else(|| format!("{status:?}"))
    });
}

/// Returns the handlers that do not belong to the shop.
fn added_handlers(api: &Client) -> BTreeSet<String> {
    let handlers = api.fetch(&endpoints::HANDLERS).items.into_iter();
    let names = handlers.map(|handler| handler.name.to_string());
    names.filter(|name| !SHOP.contains(&name.as_str())).collect()
}

fn email_queue(api: &Client) -> Option<Queue> {
    let mut queues = api.fetch(&endpoints::QUEUES).items.into_iter();
    queues.find(|queue| queue.name.as_str() == EMAIL_QUEUE)
}

fn pause(expires_in_ms: u64) -> Value {
    json!({"pause": {"queue": EMAIL_QUEUE, "expires_in_ms": expires_in_ms}})
}

fn delay(handler: &str, delay_ms: u64) -> Value {
    json!({"handler": handler, "fault": {"delay_ms": delay_ms, "expires_in_ms": 3_600_000}})
}

/// Returns the handler and the delay of each fault.
fn delays(api: &Client) -> BTreeSet<(String, u64)> {
    let faults = api.fetch(&endpoints::FAULTS).items.into_iter();
    faults
        .map(|one| (one.handler.to_string(), one.fault.delay_ms))
        .collect()
}

fn catalog_pid(api: &Client) -> u32 {
    let mut nodes = api.fetch(&endpoints::NODES).items.into_iter();
    let node = nodes.find(|node| node.name.as_str() == "catalog");
    node.map_or(0, |node| node.pid)
}

fn tour_kills_only_its_own_process(tab: Tab<'_>) {
    let split = json!({"mode": "groups", "groups": [["catalog"]]});
    let kill = json!({"kill": "catalog"});
    accept(tab.api, Req::to(&endpoints::PLACE), &split);
    settled(tab.api);
    let of_user = catalog_pid(tab.api);

    tab.try_change(&kill).problem(400);
    tab.place(&split);
    tab.try_change(&kill).problem(400);
    assert_eq!(catalog_pid(tab.api), of_user);

    tab.place(&json!({"mode": "together"}));
    tab.place(&split);
    let of_tour = catalog_pid(tab.api);
    tab.change(&kill);
    wait_for("a new process", || {
        let pid = catalog_pid(tab.api);
        (![0, of_tour].contains(&pid))
            .then_some(())
            .ok_or_else(String::new)
    });

    tab.leave();
    tab.try_change(&kill).problem(400);
    accept(tab.api, Req::to(&endpoints::PLACE), &json!({"mode": "together"}));
    settled(tab.api);
}

fn pause_of_the_tour_holds_messages_until_it_expires(shop: &Shop, tab: Tab<'_>) {
    tab.change(&pause(EXPIRES_IN_MS_MAX));
    shop.buy(1);
    let queue = email_queue(tab.api).expect("the edge is queued");
    assert_eq!((queue.paused, queue.ready), (true, 1), "{queue:?}");

    tab.change(&pause(1));
    wait_for("the email", || {
        let queue = email_queue(tab.api).expect("the edge is queued");
        (queue.done == 1 && !queue.paused)
            .then_some(())
            .ok_or_else(|| format!("{queue:?}"))
    });
    assert!(!tab.renew().has_changes);
}

fn tour_deletes_only_its_own_message(shop: &Shop, tab: Tab<'_>) {
    let own = |trace_id: TraceId| json!({"own-message": {"queue": EMAIL_QUEUE, "trace_id": trace_id}});
    let set_paused = |paused: bool| {
        let request = Req::to(&endpoints::PAUSE_QUEUE.at(EMAIL_QUEUE));
        accept(tab.api, request, &json!({"paused": paused}));
    };
    set_paused(true);
    let [before, of_tour, after] = [(); 3].map(|()| shop.buy(1).summary.trace_id);

    tab.try_change(&own(TraceId(1))).problem(404);
    assert!(tab.change(&own(of_tour)).has_changes);
    tab.leave();

    let waiting = endpoints::MESSAGES.at(EMAIL_QUEUE).with("state", "ready");
    let left = tab.api.fetch(&waiting).items.into_iter();
    let senders = Vec::from_iter(left.filter_map(|message| Some(message.trace?.trace_id)));
    assert_eq!(senders, [after, before]);
    set_paused(false);
}

fn lab_ends_only_its_own_faults(tab: Tab<'_>) {
    let of_user = json!({"items": [delay("cart", 1), delay("payment-1", 1)]});
    accept(tab.api, Req::to(&endpoints::SET_FAULTS), &of_user);
    let before = delays(tab.api);

    let refused = tab.try_change(&json!({"inject": [delay("checkout-1", 2), delay("payment-1", 2)]}));
    assert!(refused.problem(400).detail.contains("`payment-1`"));
    tab.change(&json!({"inject": [delay("checkout-1", 2)]}));
    assert_eq!(delays(tab.api).len(), 3);
    tab.change(&json!({"end-faults": ["checkout-1", "payment-1"]}));
    assert_eq!(delays(tab.api), before);
    tab.api.fetch(&endpoints::CLEAR_FAULTS);
}

#[test]
fn lab_leaves_the_file_and_the_queue_of_a_user_with_its_name() {
    let workspace = Workspace::new();
    let command = [&DEMO[..], &["--data=kept"]].concat();
    workspace.open(&command).running.stop_with_signal(libc::SIGKILL);

    let data = workspace.work().join("kept");
    let config = fs::read_to_string(data.join("cleave.toml")).unwrap();
    let own_queue = "\n[queue.orders]\nhandler = 'search-1'\n";
    fs::write(data.join("cleave.toml"), config + own_queue).unwrap();

    let shop = workspace.open(&command);
    let api = &shop.cleave;
    let message = json!({"text": "an order", "delay_ms": 3_600_000});
    accept(api, Req::to(&endpoints::SEND_MESSAGE.at("orders")), &message);
    accept(api, Req::to(&endpoints::DEPLOY_LAB.at("pubsub")), &json!({}));

    let own_file = data.join("handlers/search-1.wasm");
    fs::write(&own_file, "the user's").unwrap();
    api.fetch(&endpoints::DELETE_LAB.at("pubsub"));

    assert!(own_file.exists() && !data.join("handlers/newsletter-1.wasm").exists());
    let mut queues = api.fetch(&endpoints::QUEUES).items.into_iter();
    let orders = queues.find(|queue| queue.name.as_str() == "orders");
    assert_eq!(orders.map(|queue| queue.delayed), Some(1));
}

#[test]
fn lessons_leave_alone_what_is_not_theirs_and_end_with_the_node() {
    let workspace = Workspace::new();
    let command = [&DEMO[..], &["--data=kept"]].concat();
    let shop = workspace.open(&command);
    let api = &shop.cleave;
    let tab = Tab { api, id: "tab" };
    tour_kills_only_its_own_process(tab);
    pause_of_the_tour_holds_messages_until_it_expires(&shop, tab);
    tour_deletes_only_its_own_message(&shop, tab);
    tab.start_lab("two-phase-commit");
    lab_ends_only_its_own_faults(tab);

    let status = |api: &Client| {
        let path = endpoints::CALL
            .at("payment-1@cleave:labs/resource-manager")
            .at("status");
        api.send(Req::to(&path).json(&json!({}))).expect::<Value>()["result"].take()
    };
    let new = status(api);
    let start = endpoints::CALL
        .at("payment-1@cleave:labs/resource-manager")
        .at("start");
    let names = json!([["checkout-1", "checkout-2"], ["payment-1", "shipping-1"]]);
    accept(api, Req::to(&start), &json!({"args": names}));
    assert_ne!(status(api), new);

    tab.start_lab("pubsub");
    accept(api, Req::to(&endpoints::DEPLOY_LAB.at("pubsub")), &json!({}));
    tab.place(&json!({"mode": "groups", "groups": [["ad"]]}));
    tab.change(&pause(EXPIRES_IN_MS_MAX));
    shop.running.stop_with_signal(libc::SIGKILL);

    let shop = workspace.open(&command);
    let api = &shop.cleave;
    let tab = Tab { api, id: "tab" };
    assert!(!tab.renew().has_changes);
    assert_eq!(added_handlers(api), participants(api, "pubsub"));
    assert_eq!(settled(api).actual.mode, Mode::Together);
    assert!(email_queue(api).is_some_and(|queue| !queue.paused));
    tab.start_lab("two-phase-commit");
    assert_eq!(status(api), new);
}

#[test]
fn side_of_a_comparison_has_no_processes_for_labs() {
    let workspace = Workspace::new();
    let shop = workspace.open(&DEMO);
    let api = &shop.cleave;
    // With the shop, they are more handlers than a machine can have processes.
    for lab in ["raft", "gossip"] {
        Tab { api, id: "tab" }.start_lab(lab);
    }

    let begin = Req::to(&endpoints::BEGIN_EXPERIMENT).json(&json!({"kind": "comparison", "title": "trial"}));
    let id = api.send(begin).expect::<Experiment>().id;
    let overlay = Req::to(&endpoints::SET_OVERLAY.at(&id)).json(&json!({"placement": {"mode": "apart"}}));
    api.send(overlay).expect::<Side>();
    let nodes = wait_for("the plan of the side", || {
        let side = api.fetch(&endpoints::SIDES.at(&id)).items.remove(0);
        let places = side.placement.handlers.into_values();
        let nodes = BTreeSet::from_iter(places.map(|place| place.desired_node));
        if nodes.is_empty() { Err(String::new()) } else { Ok(nodes) }
    });
    assert_eq!(nodes.len(), SHOP.len() + 1, "{nodes:?}");
    api.fetch(&endpoints::END_EXPERIMENT.at(&id));
}
