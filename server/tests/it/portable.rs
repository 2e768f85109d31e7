//! The whole product on the portable alternatives to the calls of Linux, which it uses if there is no `/proc`.

use std::process::{Command, Stdio};

use cleave_protocol::api::nodes::UsageHistory;

use crate::demo::DemoProcess;
use crate::support::{Client, Home, Req, between, card_form, finish, wait_for};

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
        .with_owner_key()
        .start();
    Client::new(home.api.address())
        .send(Req::get("/api/v1/status"))
        .problem(401);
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
    load.env("XDG_STATE_HOME", home.state());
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

#[test]
#[ignore = "needs user-namespaces"]
fn browser_of_the_owner_is_logged_in_by_a_private_file() {
    let folder = tempfile::tempdir().unwrap();
    let opener = folder.path().join("xdg-open");
    let script = r#"printf '#!/bin/sh\necho "$1" >"$0.argument"\n' >"$0" && chmod +x "$0""#;
    finish(Command::new("sh").args(["-c", script]).arg(&opener)).ok();

    let mut up = Command::new(WITHOUT_PROC[0]);
    up.args(&WITHOUT_PROC[1..])
        .args([env!("CARGO_BIN_EXE_cleave"), "up", "--open"])
        .args(["--ui=127.0.0.1:0", "--ingress=127.0.0.1:0"])
        .current_dir(&folder)
        .env("XDG_STATE_HOME", folder.path())
        .env("DISPLAY", ":0")
        .env("PATH", format!("{}:/usr/bin:/bin", folder.path().display()));
    let mut node = DemoProcess::start(up);
    let api = Client::new(&node.wait_for_output("Cleave   http://"));

    let file = wait_for("the browser", || {
        let argument = std::fs::read_to_string(opener.with_extension("argument")).unwrap_or_default();
        argument
            .strip_suffix('\n')
            .map(str::to_owned)
            .ok_or_else(String::new)
    });
    let page = std::fs::read_to_string(file).unwrap();
    let link = between(&page, api.address(), "\"").replace("&amp;", "&");
    let login = api.send(Req::get(&link));
    let cookie = login.header("set-cookie").split(';').next().unwrap();
    let status = api.send(Req::get("/api/v1/status").header("cookie", cookie));
    assert_eq!(status.status, 200);

    let guess = api.send(Req::get("/login?key=0"));
    assert_eq!(guess.header("set-cookie"), "");
}
