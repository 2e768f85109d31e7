//! `cleave load --scale` against a real home node, and `cleave load --demo`.

use std::process::Stdio;

use cleave_common::test_seed::seeded_command;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::placement::Mode;

use crate::demo::DemoProcess;
use crate::support::{Home, Slot, finish, is_alive, wait_for};

#[test]
fn replicas_run_beside_the_placement_and_end_with_ctrl_c() {
    let home = Home::shop().start();
    let before = home.placement().desired;
    let mut load = seeded_command(env!("CARGO_BIN_EXE_cleave"));
    load.args(["load", "--scale", "catalog=2"])
        .args(["--target", &format!("http://{}", home.ingress.address())])
        .args(["--server", &home.url()])
        .env_remove("RUST_LOG")
        .stdin(Stdio::null());
    let load = DemoProcess::start(load);
    let nodes = wait_for("replicas of a handler", || {
        let experiment = home.api.fetch(&endpoints::STATUS).experiment;
        let sides = endpoints::SIDES.at(&experiment.ok_or_else(|| load.output())?.id);
        let sides = home.api.fetch(&sides).items;
        let is_scaled = sides.iter().any(|side| {
            let replicas = &side.placement.actual.replicas;
            side.placement.settled && replicas.values().any(|replicas| *replicas == 2)
        });
        let nodes: Vec<_> = sides.into_iter().flat_map(|side| side.nodes).collect();
        is_scaled.then_some(nodes).ok_or_else(|| load.output())
    });
    assert_eq!(home.placement().actual, before);

    let (status, output) = load.stop_with_signal(libc::SIGINT);
    assert!(
        output.contains("stopped before every placement was measured"),
        "{status}: {output}"
    );
    let after = home.placement();
    assert_eq!((after.actual.mode, after.desired), (Mode::Together, before));
    assert!(!nodes.iter().any(|node| node.pid != 0 && is_alive(node.pid)));
}

/// The run is repeated with another shop, because the first one has ended.
#[test]
fn load_starts_a_demo_shop_for_each_run_that_leaves_no_files() {
    let _slot = Slot::take();
    let [temporary, runs] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let measure = |arguments: &[&str]| {
        let mut load = seeded_command(env!("CARGO_BIN_EXE_cleave"));
        load.arg("load")
            .args(arguments)
            .args(["--json", "-", "--runs-dir"])
            .arg(runs.path())
            .env("TMPDIR", temporary.path())
            .stdin(Stdio::null());
        let output = finish(&mut load);
        let report = output.json();
        let shop = &report["placements"]["together"];
        assert!(shop["requests"].as_u64() > Some(0), "{report}");
        assert_eq!(shop["errors"], 0, "{report}");
        let files = std::fs::read_dir(temporary.path()).expect("it is there");
        assert_eq!(files.count(), 0, "{}", output.stderr);
        report
    };
    let short = ["--rate=20", "--seed=1", "--warmup=100ms", "--duration=500ms"];
    let first = measure(&[&["--demo"][..], &short].concat());
    let second = measure(&["repeat", "last"]);
    assert_eq!(second["plan"]["schedule_hash"], first["plan"]["schedule_hash"]);
}
