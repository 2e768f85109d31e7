//! What `cleave load` chooses by itself: its requests, and the placement with which a split is compared.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::support::{ClosedPort, Home, cleave_in, finish};

fn write_scenario(file: &Path, operation: &str) {
    let text = format!("[[operations]]\nname = '{operation}'\nsteps = [{{ path = '/cart' }}]\n");
    fs::write(file, text).expect("the folder is writable");
}

#[test]
fn requests_are_chosen_by_one_rule_and_named() {
    let home = Home::shop().start();
    let ingress = format!("http://{}", home.ingress.address());
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let sends = |options: &str, operation: &str, origin: &str| {
        let line = format!("load --once --server {} {options}", home.url());
        let ran = cleave_in(folder.path(), &Vec::from_iter(line.split_whitespace()));
        assert!(
            ran.stdout.starts_with(&format!("step 1 of `{operation}`")),
            "{options}: {}{}",
            ran.stdout,
            ran.stderr
        );
        assert!(
            ran.stderr.starts_with("Requests: ") && ran.stderr.contains(origin),
            "{options}: {}",
            ran.stderr
        );
    };

    // The shop keeps its requests in the folder of another project, but another server gets those of the project.
    fs::write(folder.path().join("cleave.toml"), "").expect("the folder is writable");
    write_scenario(&folder.path().join("scenario.toml"), "of this folder");
    sends("", "index", "the demo shop");
    sends(&format!("--target {ingress}/"), "index", "the demo shop");
    sends(
        &format!("--target {}", home.url()),
        "of this folder",
        "the project's",
    );
    sends(&format!("--target {}/", home.url()), "GET /", "--target");

    write_scenario(&home.rules_file().with_file_name("scenario.toml"), "of the node");
    sends("", "of the node", "the project's");
    sends(&format!("--target {ingress}"), "of the node", "the project's");
    sends("--target /", "GET /", "--target");
    sends(
        &format!("--target {ingress}/cart?a={{b}}"),
        "GET /cart",
        "--target",
    );
    sends(
        "--target /cart --scenario scenario.toml",
        "of this folder",
        "not from the path",
    );
}

#[test]
fn split_is_measured_from_a_complete_split_which_is_restored() {
    let home = Home::shop().start();
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let run = |line: &str| {
        let line = format!("{line} --server {}", home.url());
        cleave_in(folder.path(), &Vec::from_iter(line.split(' ')))
    };
    let all = "ad,cart,catalog,checkout,currency,email,frontend,payment,recommendation,shipping";
    let placed = run(&format!("place --split {all} --json")).ok().json();

    let report = run("load --split ad --target / --rate 10 --seed 1 --duration 1s --no-save --json -").json();
    let comparison = &report["comparisons"][0];
    assert_eq!(
        [&comparison["base"], &comparison["other"]],
        ["together", "ad-apart"]
    );
    assert_eq!(report["placements"]["ad-apart"]["processes"], 2);
    assert_eq!(json!(home.placement().desired), placed["desired"]);
}

#[test]
fn invalid_seed_in_the_environment_is_refused() {
    let port = ClosedPort::reserve();
    let mut load = Command::new(env!("CARGO_BIN_EXE_cleave"));
    load.args(["load", "--no-save", "--target", &port.url, "--server", &port.url]);

    let refused = finish(load.env("CLEAVE_LOAD_SEED", "-1")).failed(2);
    assert!(
        refused.stderr.contains("CLEAVE_LOAD_SEED is \"-1\""),
        "{}",
        refused.stderr
    );
}
