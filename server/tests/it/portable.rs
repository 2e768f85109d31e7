//! The whole product on the portable alternatives to the calls of Linux, which it uses if there is no `/proc`.

use std::process::{Command, Stdio};

use cleave_protocol::api::nodes::UsageHistory;

use crate::support::{Home, Req, card_form, finish};

/// Starts a program for which `/proc` is an empty folder.
const WITHOUT_PROC: [&str; 7] = [
    "unshare",
    "--user",
    "--map-root-user",
    "--mount",
    "sh",
    "-c",
    r#"mount -t tmpfs tmpfs /proc && exec "$0" "$@""#,
];

#[test]
#[ignore = "needs user-namespaces"]
fn shop_runs_apart_and_reports_no_figure_that_it_lacks() {
    let mut home = Home::shop()
        .launcher(WITHOUT_PROC.map(str::to_owned).into())
        .start();
    home.place_apart();
    let mut visitor = home.visitor();
    visitor.add("storm-kettle", 1);
    let order = visitor.post("/cart/checkout", &card_form("robin@harbour.example"));
    assert!(order.text().contains("ORD-"), "{}", order.text());

    assert!(home.node("home").cpu_seconds.unwrap() > 0.0);
    assert_eq!(home.node("cart").cpu_seconds, None);
    for node in home.nodes() {
        assert_eq!(
            (node.memory_bytes, node.resident_bytes, node.api_cpu_seconds),
            (None, None, None)
        );
    }
    let history: UsageHistory = home.api.get("/api/v1/nodes/usage");
    let of_home = history
        .nodes
        .iter()
        .find(|node| node.name.as_str() == "home")
        .unwrap();
    assert_eq!(of_home.memory_bytes.last(), Some(&None));
    let metrics = home.api.send(Req::get("/metrics")).text();
    assert!(
        metrics.contains("cleave_node_up{") && !metrics.contains("cleave_node_resident_bytes{"),
        "{metrics}"
    );

    let mut load = Command::new(WITHOUT_PROC[0]);
    load.args(&WITHOUT_PROC[1..])
        .args([
            env!("CARGO_BIN_EXE_cleave"),
            "load",
            "--json=-",
            "--no-save",
            "--rate=10",
            "--seed=1",
            "--duration=2s",
            "--warmup=0s",
        ])
        .args([
            "--server",
            &home.url(),
            "--target",
            &format!("http://{}", home.ingress.address()),
        ]);
    let report = finish(load.stdin(Stdio::null())).json();
    let result = &report["placements"]["apart"];
    assert!(result["requests"].as_u64() > Some(0), "{report}");
    assert!(
        result["cpu_seconds_per_request"].is_null() && result["memory_bytes"].is_null(),
        "{result}"
    );

    let (status, log) = home.interrupt();
    assert!(status.success(), "{log:?}");
}
