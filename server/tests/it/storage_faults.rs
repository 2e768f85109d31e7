//! A home node that cannot write its files for a while, because of a limit of the system. Checks the errors, and that
//! everything recovers without a restart.

use cleave_protocol::api::Status;
use cleave_protocol::api::queues::Queue;
use serde_json::json;

use super::support::{Home, Req, Visitor, card_form, full_disk_launcher, limit_file_size, wait_for};

fn status(home: &Home) -> Status {
    home.api.get("/api/v1/status")
}

/// Returns the number of messages that the queue of e-mails has ever accepted.
fn emails(home: &Home) -> u64 {
    let queues: Vec<Queue> = home.api.list("/api/v1/queues");
    let queue = queues
        .iter()
        .find(|queue| queue.name.as_str() == "checkout.email");
    queue.map_or(0, |queue| {
        queue.done + queue.ready + queue.delayed + queue.leased + queue.dead
    })
}

fn add(visitor: &mut Visitor) -> u16 {
    let form = [("product_id", "glowworm-lantern"), ("quantity", "1")];
    visitor.post("/cart", &form).status.as_u16()
}

fn order(visitor: &mut Visitor) -> u16 {
    let response = visitor.post("/cart/checkout", &card_form("robin@harbour.example"));
    response.status.as_u16()
}

fn wait_ready(home: &Home) {
    wait_for("home to write again", || {
        match home.api.send(Req::get("/readyz")) {
            response if response.status.is_success() => Ok(()),
            response => Err(response.text()),
        }
    });
}

#[test]
fn recovers_from_failed_writes() {
    let home = Home::shop().start();
    let mut visitors: Vec<Visitor> = (0..4).map(|_| home.visitor()).collect();
    for visitor in &mut visitors {
        assert_eq!(add(visitor), 303);
    }
    for round in 0..2 {
        limit_file_size(home.pid(), Some(0));
        let orders = emails(&home);
        for visitor in &mut visitors {
            assert_ne!(order(visitor), 200, "no order without its e-mail");
            assert_ne!(add(visitor), 303);
            // Only the first round contains names that are new to the trace store.
            assert_eq!(
                visitor.get("/product/glowworm-lantern").status.as_u16(),
                200,
                "reading goes on"
            );
        }
        assert_eq!(emails(&home), orders);
        let problem = wait_for("home to report the reason", || {
            let response = home.api.send(Req::get("/readyz"));
            let faults = status(&home).store_faults;
            let has = |store: &str| faults.iter().any(|fault| fault.store == store);
            if has("queue") && has("traces") && response.status.as_u16() == 503 {
                Ok(response.problem(503))
            } else {
                Err(format!("{} {faults:?}", response.text()))
            }
        });
        assert!(problem.detail.contains("queue.db"), "{}", problem.detail);
        let faults = status(&home).store_faults;
        let is_known = |store: &str| ["queue", "traces", "logs"].contains(&store);
        assert!(
            faults.len() <= 3 && faults.iter().all(|fault| is_known(&fault.store)),
            "one report for each database: {faults:?}"
        );

        limit_file_size(home.pid(), None);
        wait_ready(&home);
        assert_eq!(status(&home).store_faults, []);
        let before = status(&home).spans;
        for visitor in &mut visitors {
            assert_eq!(
                order(visitor),
                200,
                "round {round}: what was in the cart is still there"
            );
            assert_ne!(order(visitor), 200, "round {round}: and is bought once");
            assert_eq!(add(visitor), 303);
        }
        wait_for("the traces to be stored", || {
            let now = status(&home).spans;
            assert_eq!(now.dropped, before.dropped, "round {round}");
            if now.recorded > before.recorded { Ok(()) } else { Err(format!("{now:?}")) }
        });
        wait_for("the e-mails", || match emails(&home) - orders {
            4 => Ok(()),
            other => Err(format!("{other} of 4")),
        });
    }
}

#[test]
fn survives_a_file_size_limit_below_current_size() {
    let home = Home::with(&["cart"]).start();
    let add = || {
        let args = json!(["robin", {"product-id": "mug", "quantity": 1}]);
        home.call("shop:cart/cart", "add-item", &args)
    };
    assert!(add().status.is_success());
    limit_file_size(home.pid(), Some(1));
    assert!(add().text().contains("storage"), "{}", add().text());
    limit_file_size(home.pid(), None);
    wait_ready(&home);
    assert!(add().text().contains("ok"), "{}", add().text());
}

/// SQLite empties the `-shm` file of a killed process when it opens the database, and then needs the same space again.
/// Here that space is free from the start, so that any write before the last database is open takes it.
#[test]
#[ignore = "needs namespaces"]
fn no_database_takes_the_space_that_another_needs_to_open() {
    for database in ["traces.db", "logs.db", "queue.db"] {
        let launcher = full_disk_launcher(&format!("rm data/{database}-shm"));
        let mut home = Home::with(&[]).launcher(launcher).start();
        home.kill();

        home.stand_by();
        assert!(home.becomes_home(), "{database}: {:#?}", home.wait_end());
    }
}

#[test]
#[ignore = "needs namespaces"]
fn start_without_space_for_the_databases_names_the_full_disk() {
    let mut home = Home::with(&[]).launcher(full_disk_launcher("true")).start();
    home.interrupt();

    home.stand_by();
    let (status, log) = home.wait_end();
    let error = log.last().expect("it says why");
    assert_eq!(status.code(), Some(1), "{error}");
    assert!(
        error.contains("`data/traces.db`: the disk is full") && error.contains("free some space"),
        "{error}"
    );
}
