//! The wheel and the packages for npm, installed from their files by the real installers.

use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Stdio};

use super::{Root, package, run, text};
use crate::demo::Shop;
use crate::support::finish;

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
#[ignore = "needs python3, packages"]
fn pip_installs_and_removes_the_wheel() {
    let root = Root::new();
    let folder = root.path("system");
    run("python3", &folder, &["-m", "venv", "."]).ok();
    let pip = root.system("bin/pip").display().to_string();
    run(
        &pip,
        &folder,
        &["install", "--no-index", &package(".whl").display().to_string()],
    )
    .ok();

    root.try_demo("bin/cleave");
    let licenses = root
        .files()
        .into_iter()
        .find(|file| file.ends_with("/third-party-licenses.txt"));
    assert!(text(&root.system(&licenses.unwrap())).contains("\nwasmtime 52."));

    run(&pip, &folder, &["uninstall", "--yes", "cleave-cli"]).ok();
    assert_eq!(root.files().iter().find(|file| file.contains("cleave")), None);
}

#[test]
#[ignore = "needs npm, packages"]
fn launcher_of_npm_passes_arguments_signals_and_exit_codes() {
    let root = Root::new();
    let install = |name: &str| {
        let file = package(&format!("{name}-{VERSION}.tgz")).display().to_string();
        let options = [
            "install",
            "--global",
            "--offline",
            "--prefix=my tools",
            "--cache=../tmp/npm",
            &file,
        ];
        run("npm", &root.path("system"), &options).ok();
    };
    let cleave = |arguments: &[&str]| {
        let mut command = Command::new(root.system("my tools/bin/cleave"));
        command
            .args(arguments)
            .env("TMPDIR", root.path("tmp"))
            .stdin(Stdio::null());
        command
    };
    let binary_package = if cfg!(target_arch = "x86_64") {
        "cleave-cli-linux-x64"
    } else {
        "cleave-cli-linux-arm64"
    };

    install("cleave-cli");
    let missing = finish(&mut cleave(&["--version"])).failed(1);
    assert!(missing.stderr.contains(binary_package), "{}", missing.stderr);

    install(binary_package);
    let refused = finish(&mut cleave(&["two $words"])).failed(2);
    assert!(refused.stderr.contains("two $words"), "{}", refused.stderr);

    let demo = || {
        Shop::open(cleave(&[
            "demo",
            "--no-open",
            "--data",
            &root.path("tmp/shop").display().to_string(),
        ]))
    };
    for signal in [libc::SIGINT, libc::SIGTERM] {
        let shop = demo();
        shop.buy(1);
        let (status, output) = shop.running.stop_with_signal(signal);
        assert!(status.success(), "{status}:\n{output}");
    }
    let (status, _) = demo().running.stop_with_signal(libc::SIGKILL);
    assert_eq!(status.signal(), Some(libc::SIGKILL));
}
