//! `cleave load --scale` against a real home node, and `cleave load --demo`.

use std::process::Stdio;

use cleave_common::test_seed::seeded_command;
use cleave_protocol::api::placement::Mode;

use crate::demo::DemoProcess;
use crate::support::{Home, Slot, finish, wait_for};

#[test]
fn ctrl_c_restores_the_placement() {
    let home = Home::shop().start();
    let before = home.placement().desired;
    let mut load = seeded_command(env!("CARGO_BIN_EXE_cleave"));
    // With this seed, the placement with replicas comes first.
    load.args(["load", "--scale", "catalog=2", "--seed", "1"])
        .args(["--target", &format!("http://{}", home.ingress.address())])
        .args(["--server", &home.url()])
        .env_remove("RUST_LOG")
        .stdin(Stdio::null());
    let load = DemoProcess::start(load);
    wait_for("replicas of a handler", || {
        let placement = home.placement().actual;
        let is_scaled = placement.replicas.values().any(|replicas| *replicas == 2);
        is_scaled.then_some(()).ok_or_else(|| placement.to_string())
    });
    let (status, output) = load.stop_with_signal(libc::SIGINT);
    assert!(
        output.contains("stopped before every placement was measured"),
        "{status}: {output}"
    );
    let after = home.placement();
    assert_eq!((after.actual.mode, after.desired), (Mode::Together, before));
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
