//! Each form of a report names the kind of build of the node. The tests of the experiments check their own reports.

use cleave_protocol::api::Build;
use serde_json::json;

use crate::support::{Home, cleave_in, wait_for};

#[test]
fn runs_and_predictions_name_the_kind_of_build() {
    let home = Home::shop().start();
    let server = home.url();
    let folder = tempfile::tempdir().unwrap();
    let run = |line: &str| cleave_in(folder.path(), &Vec::from_iter(line.split(' ')));
    let label = Build::CURRENT.label();

    for _ in 0..60 {
        home.visitor().page("/cart");
    }
    wait_for("enough stored requests", || {
        let ran = run(&format!("predict --server {server}"));
        (ran.code == Some(0)).then_some(()).ok_or(ran.stderr)
    });

    let files = "--runs-dir runs --html a.html --markdown a.md --junit a.xml";
    run(&format!(
        "load --server {server} --rate 20 --duration 1s --warmup 0s {files}"
    ));
    for file in ["a.html", "a.md", "a.xml"] {
        let text = std::fs::read_to_string(folder.path().join(file)).unwrap();
        assert!(text.contains(label), "{text}");
    }

    for line in [
        "load show 1 --runs-dir runs",
        "load diff 1 1 --runs-dir runs",
        &format!("predict --server {server}"),
        &format!("predict --server {server} --split cart"),
    ] {
        let text = run(line).ok().stdout;
        assert!(text.contains(label), "{line}: {text}");
        assert_eq!(
            run(&format!("{line} --json")).json()["build"],
            json!(Build::CURRENT),
            "{line}"
        );
    }

    assert_eq!(
        run("load ls --runs-dir runs --json").json()[0]["build"],
        json!(Build::CURRENT)
    );
    let list = run("load ls --runs-dir runs").ok().stdout;
    assert_eq!(list.contains(label), Build::CURRENT == Build::Debug, "{list}");
}
