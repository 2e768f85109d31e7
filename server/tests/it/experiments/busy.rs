//! A busy handler, and the cores of the processes of a side.

use std::collections::BTreeSet;
use std::fs;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::experiments::Side;
use serde_json::json;

use super::figures::{SCENARIO, measure};
use super::{TestLease, run};
use crate::support::Home;

/// Returns the different lists of cores that the threads of a process may use.
fn core_lists(pid: u32) -> BTreeSet<String> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("the process runs");
    let statuses = threads
        .flatten()
        .flat_map(|thread| fs::read_to_string(thread.path().join("status")));
    let list = |status: String| {
        let mut lines = status.lines();
        Some(
            lines
                .find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?
                .trim()
                .to_owned(),
        )
    };
    statuses.filter_map(list).collect()
}

/// Returns the lists of the process of `cart`, and those of the other process.
fn division(side: &Side) -> [BTreeSet<String>; 2] {
    [true, false].map(|is_of_cart| {
        let mut nodes = side.nodes.iter();
        let node = nodes.find(|node| node.name.as_str().ends_with("cart") == is_of_cart);
        core_lists(node.expect("the side has two").pid)
    })
}

#[test]
fn side_divides_the_cores_of_the_node_among_all_its_threads_also_after_a_restart() {
    let home = Home::shop().start();
    let lease = TestLease::begin(&home);
    let placement = json!({"mode": "groups", "groups": [["cart"]]});
    let free = json!({"placement": placement});
    let divided = json!({"placement": placement, "cores": {"handlers": ["cart"], "count": 1}});
    lease.set_overlay(&free);
    if cleave_os::system()
        .usable_cores()
        .is_none_or(|cores| cores.len() < 2)
    {
        return assert!(lease.try_overlay(&divided).status.is_client_error());
    }

    let home_pid = home.api.fetch(&endpoints::NODES).items[0].pid;
    let all = core_lists(home_pid);
    let [own, rest] = division(&lease.set_overlay(&divided));
    assert_eq!((own.len(), rest.len()), (1, 1), "{own:?} {rest:?}");
    assert!(own.iter().all(|list| list.parse::<u32>().is_ok()), "{own:?}");
    assert!(rest != own && rest != all, "{rest:?}");
    assert_eq!(core_lists(home_pid), all);

    let mut killed = divided.clone();
    killed["killed"] = json!("cart");
    lease.try_overlay(&killed).expect::<Side>();
    assert_eq!(division(&lease.set_overlay(&divided)), [own, rest]);

    assert_eq!(division(&lease.set_overlay(&free)), [all.clone(), all]);
}

#[test]
#[ignore = "needs quiet"]
fn busy_handler_fills_its_cores_while_the_other_operations_keep_their_rate() {
    const CALLS_PER_CORE_SECOND: f64 = 25.0;
    let home = Home::shop().start();
    run(&home, "fault set cart --cpu 40ms --for 10m").ok();
    let arguments = "--faults=busy --fault-handlers cart --rate 40";
    let (report, screen) = measure(&home, &SCENARIO.replace("weight = 7", "weight = 57"), arguments);

    let busy = &report["resilience"]["busy"][0];
    assert_eq!(busy["handlers"], json!(["cart"]), "{screen}");
    let Some(sides) = busy["sides"].as_array().filter(|sides| !sides.is_empty()) else {
        // Other programs can take the cores, even while no other test runs.
        return assert_ne!(busy["outcome"], "undecided", "{busy:#}");
    };

    let number = |value: &serde_json::Value| value.as_f64().expect("a number");
    assert_eq!(busy["busy_operations"], json!(["empty cart"]));
    assert!(
        (number(&busy["other_rate_per_s"]) - 38.0).abs() < 1e-6,
        "{busy:#}"
    );
    for side in sides {
        let of_round = number(&side["operations"]) / number(&busy["rounds"]);
        assert!((19.0..=21.0).contains(&of_round), "{busy:#}");
    }
    let used_cores = number(&busy["cpu_use"]) * number(&busy["own_cores"]);
    let calls_per_core = number(&sides[1]["busy_per_s"]) / used_cores;
    assert!(
        (calls_per_core / CALLS_PER_CORE_SECOND - 1.0).abs() < 0.3,
        "{busy:#}"
    );
}
