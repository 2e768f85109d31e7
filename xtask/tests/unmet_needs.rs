//! `cargo xtask test` on machines that lack tools or downloads. Stubs stand for all programs, and for one test binary.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

/// The needs that `stub.sh` declares, each for a test of that name.
const NEEDS: [&str; 7] = [
    "browser",
    "components",
    "image",
    "packages",
    "pypi",
    "standalone",
    "tracer-packages",
];

/// Runs the command with only these programs on `PATH`. Returns whether it succeeded, and its output.
fn run_with(programs: &[&str], arguments: &[&str], is_ci: bool) -> (bool, String) {
    let folder = tempfile::tempdir().expect("a directory");
    let stub = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/unmet_needs/stub.sh");
    symlink("/bin/sh", folder.path().join("sh")).expect("a link");
    for program in programs.iter().chain(&["cargo", "cc", "nice", "tests"]) {
        symlink(&stub, folder.path().join(program)).expect("a link");
    }

    let output = Command::new(env!("CARGO_BIN_EXE_xtask"))
        .arg("test")
        .args(arguments)
        .env_clear()
        .env("PATH", folder.path())
        .env("CARGO_TARGET_DIR", folder.path())
        .env("CI", is_ci.to_string())
        .env("NEEDS", NEEDS.join(" "))
        .output()
        .expect("xtask starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), text)
}

#[test]
fn tests_run_without_tools_and_after_failed_downloads() {
    for (programs, reason) in [
        (&[][..], "no python3 with venv found"),
        (&["npm", "node", "chromium"], "no python3 with venv found"),
        (
            &[
                "npm",
                "node",
                "chromium",
                "python3",
                "rustup",
                "micromamba",
                "apt-get",
            ],
            "pip cannot download from PyPI",
        ),
    ] {
        let (has_passed, output) = run_with(programs, &[], false);
        assert!(
            has_passed && output.contains("1 passed, 0 failed, 7 skipped"),
            "{output}"
        );
        for need in NEEDS {
            assert!(
                output.contains(&format!("SKIPPED, needs {need}: ")),
                "{need}: {output}"
            );
        }

        let (before_build, _) = output.split_once("Build the tests").unwrap();
        for named in [reason, "needs wasm-target: `rustup target add", "needs image: "] {
            assert!(before_build.contains(named), "{named}: {output}");
        }
    }
}

#[test]
fn unmet_need_fails_ci_before_the_build() {
    let (has_passed, output) = run_with(&[], &[], true);
    assert!(
        !has_passed && output.contains("these needs are not met"),
        "{output}"
    );
    assert!(!output.contains("Build the tests"), "{output}");
}

#[test]
fn ignored_leaves_out_what_cargo_test_runs() {
    let (_, output) = run_with(&[], &["--ignored", "--no-lint"], false);
    assert!(output.contains("0 passed, 0 failed, 7 skipped"), "{output}");
}
