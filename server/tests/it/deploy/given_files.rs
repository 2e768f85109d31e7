//! `cleave up FILE…`.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::Handler;

use super::file_names::answering;
use super::next_steps::{failing_start, shell};
use crate::demo::DemoProcess;
use crate::support::{
    Client, Req, Slot, UserModules, adding, cleave, cleave_in, finish, plug, read_component, wait_for,
};

/// A working directory, and a directory for temporary files.
struct Workspace {
    work: tempfile::TempDir,
    temporary: tempfile::TempDir,
    _slot: Slot,
}

impl Workspace {
    fn new() -> Self {
        Self {
            work: tempfile::tempdir().expect("a directory"),
            temporary: tempfile::tempdir().expect("a directory"),
            _slot: Slot::take(),
        }
    }

    fn write(&self, file: &str, content: &[u8]) -> PathBuf {
        let path = self.work.path().join(file);
        fs::write(&path, content).expect("a file is written");
        path
    }

    fn up(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cleave"));
        command
            .args(["up", "--ui=127.0.0.1:0", "--ingress=127.0.0.1:0"])
            .args(arguments)
            .current_dir(&self.work)
            .env("TMPDIR", self.temporary.path())
            .stdin(Stdio::null());
        command
    }
}

fn count_entries(directory: &tempfile::TempDir) -> usize {
    fs::read_dir(directory).expect("the directory exists").count()
}

/// Starts a node, waits until it serves this number of handlers, and stops it.
fn assert_serves(workspace: &Workspace, arguments: &[&str], expected: usize) {
    let mut running = DemoProcess::start(workspace.up(arguments));
    let api = Client::new(&running.wait_for_output("Cleave   http://"));
    wait_for(&format!("{expected} handlers with {arguments:?}"), || {
        let handlers = api.fetch(&endpoints::HANDLERS).items;
        let is_done = handlers.len() == expected && handlers.iter().all(Handler::serves_fully);
        if is_done { Ok(()) } else { Err(format!("{handlers:?}")) }
    });
    running.stop_with_signal(libc::SIGINT);
}

/// Waits until the handler `app` of a node gives this answer.
fn wait_for_answer(running: &mut DemoProcess, expected: u32) {
    let server = format!("http://{}", running.wait_for_output("Cleave   http://"));
    wait_for(&format!("the answer {expected}"), || {
        let answer = cleave(&["call", "app", "answer", "--server", &server]).stdout;
        if answer == format!("{expected}\n") { Ok(()) } else { Err(answer) }
    });
}

#[test]
#[ignore = "needs components"]
fn files_are_served_and_followed_and_never_changed() {
    let workspace = Workspace::new();
    let file = workspace.write("my_app.wasm", &answering(1));
    workspace.write("site", &read_component("guests/http-echo"));
    workspace.write("admin.wasm", &read_component("guests/http-echo"));
    let mut running = DemoProcess::start(workspace.up(&["my_app.wasm", "site", "admin.wasm"]));
    let server = format!("http://{}", running.wait_for_output("Cleave   http://"));
    let address = running.wait_for_output("ingress  http://");

    // The first file that serves HTTP has the root.
    for (name, path) in [("site", "/"), ("admin", "/~admin/")] {
        running.wait_for_output(&format!("{name} serves version"));
        let url = format!("    http://{address}{path}");
        wait_for(&url, || {
            let output = running.output();
            if output.lines().any(|line| line == url) { Ok(()) } else { Err(output) }
        });
        assert!(Client::new(&address).send(Req::get(path)).status.is_success());
    }

    let call = format!("cleave call {}", running.wait_for_output("cleave call "));
    assert_eq!(shell(&call).ok().stdout, "1\n");
    workspace.write("my_app.wasm", &answering(2));
    wait_for("the new version", || {
        let answer = shell(&call).stdout;
        if answer == "2\n" { Ok(()) } else { Err(answer) }
    });

    let other = workspace.write("other.wasm", &answering(3));
    cleave(&[
        "deploy",
        &other.to_string_lossy(),
        "--name",
        "my-app",
        "--server",
        &server,
    ])
    .ok();
    cleave(&["handler", "rm", "admin", "--server", &server]).ok();
    let (status, output) = running.stop_with_signal(libc::SIGINT);
    assert!(status.success(), "{output}");
    assert_eq!(fs::read(file).unwrap(), answering(2));
    assert_eq!(count_entries(&workspace.work), 4);

    // A folder that is deleted is not offered as a place for files.
    let temporary = workspace.temporary.path().to_string_lossy();
    assert!(!output.contains(&*temporary), "{output}");
    assert_eq!(count_entries(&workspace.temporary), 0);
}

#[test]
#[ignore = "needs components"]
fn configuration_applies_and_a_data_directory_keeps_its_handlers() {
    let workspace = Workspace::new();
    workspace.write("one.wasm", &read_component("guests/http-echo"));
    workspace.write("cleave.toml", b"[ingress]\nroot = \"absent\"\n");
    for _ in 0..2 {
        let mut running = DemoProcess::start(workspace.up(&["one.wasm", "--data", "kept"]));
        running.wait_for_output("using the configuration in ./cleave.toml");
        running.wait_for_output("/~one/");
        running.stop_with_signal(libc::SIGINT);
    }
}

#[test]
fn latest_of_a_build_and_a_deployment_serves_and_neither_is_lost() {
    let workspace = Workspace::new();
    let read = |file: &str| fs::read(workspace.work.path().join(file)).unwrap();
    let up = ["app.wasm", "--data", "kept"];
    workspace.write("app.wasm", &answering(1));
    let mut running = DemoProcess::start(workspace.up(&up));
    wait_for_answer(&mut running, 1);

    workspace.write("kept/handlers/app.wasm", &answering(2));
    wait_for_answer(&mut running, 2);
    running.stop_with_signal(libc::SIGINT);
    assert_eq!(read("app.wasm"), answering(1));

    let mut running = DemoProcess::start(workspace.up(&up));
    running.wait_for_output("app keeps the version that was deployed");
    wait_for_answer(&mut running, 2);

    workspace.write("app.wasm", &answering(3));
    wait_for_answer(&mut running, 3);
    running.wait_for_output("which is now in kept/handlers/app.wasm.");
    running.stop_with_signal(libc::SIGINT);
    assert_eq!(read("kept/handlers/app.wasm.replaced"), answering(2));
}

#[test]
fn first_web_handler_keeps_the_root_in_starts_with_other_files_or_none() {
    let workspace = Workspace::new();
    let [kiosk, _] = UserModules::Web.write(workspace.work.path(), 0);
    workspace.write("stall.wasm", &fs::read(kiosk).unwrap());

    for files in [
        &["stall.wasm", "kiosk.wasm", "pricing.wasm"][..],
        &["kiosk.wasm"],
        &[],
    ] {
        let mut running = DemoProcess::start(workspace.up(&[files, &["--data", "kept"]].concat()));
        let ingress = Client::new(&running.wait_for_output("ingress  http://"));
        wait_for("the start page", || {
            let response = ingress.send(Req::get("/"));
            if response.status.is_success() { Ok(()) } else { Err(response.text()) }
        });
        if !files.is_empty() {
            running.wait_for_output("/~kiosk");
        }
        running.stop_with_signal(libc::SIGINT);
    }
}

#[test]
fn parts_outlast_their_file_and_a_backup_until_a_file_is_named_without_the_option() {
    let workspace = Workspace::new();
    let composed = |price| plug(&adding(1, &["prices"], "app"), &adding(price, &[], "prices"));
    let file = workspace.write("shop.wasm", &composed(10));

    assert_serves(&workspace, &["shop.wasm", "--parts", "--data", "kept"], 2);
    fs::remove_file(file).unwrap();
    assert_serves(&workspace, &["--data", "kept"], 2);

    cleave_in(
        workspace.work.path(),
        &["backup", "copy.tar.gz", "--data", "kept"],
    )
    .ok();
    cleave_in(
        workspace.work.path(),
        &["restore", "copy.tar.gz", "--data", "restored"],
    )
    .ok();
    assert_serves(&workspace, &["--data", "restored"], 2);

    workspace.write("shop.wasm", &composed(20));
    assert_serves(&workspace, &["shop.wasm", "--data", "restored"], 1);
    let handlers = fs::read_dir(workspace.work.path().join("restored/handlers"));
    assert_eq!(
        handlers.unwrap().count(),
        1,
        "the copy is not taken for a deployed version"
    );
}

#[test]
fn same_command_starts_again_after_its_file_was_deployed() {
    for (deploy_flags, up_flags, expected) in [
        (&["--parts"][..], &[][..], 2),
        (&[], &[], 1),
        (&[], &["--parts"], 2),
    ] {
        let workspace = Workspace::new();
        let composed = plug(&adding(1, &["prices"], "app"), &adding(10, &[], "prices"));
        workspace.write("shop.wasm", &composed);
        let up = ["shop.wasm", "--data", "kept"];

        let mut running = DemoProcess::start(workspace.up(&up));
        let server = format!("http://{}", running.wait_for_output("Cleave   http://"));
        running.wait_for_output("cleave call ");
        let deploy = [&["deploy", "shop.wasm", "--server", &server], deploy_flags].concat();
        cleave_in(workspace.work.path(), &deploy).ok();
        running.stop_with_signal(libc::SIGINT);

        assert_serves(&workspace, &[&up, up_flags].concat(), expected);
    }
}

#[test]
fn one_rejected_file_keeps_all_others_from_changing_the_data_directory() {
    let workspace = Workspace::new();
    let up = ["one.wasm", "two.wasm", "--data", "kept"];
    workspace.write("one.wasm", &answering(1));
    workspace.write("two.wasm", &failing_start());
    let said = finish(&mut workspace.up(&up)).failed(1).stderr;
    assert!(said.contains("given together with `two`"), "{said}");
    assert_serves(&workspace, &["--data", "kept"], 0);

    workspace.write("two.wasm", &answering(2));
    assert_serves(&workspace, &up, 2);
    workspace.write("one.wasm", &answering(10));
    workspace.write("two.wasm", &failing_start());
    let mut running = DemoProcess::start(workspace.up(&up));
    let server = format!("http://{}", running.wait_for_output("Cleave   http://"));
    wait_for("the last good version", || {
        let answer = cleave(&["call", "one", "answer", "--server", &server]).stdout;
        if answer == "1\n" { Ok(()) } else { Err(answer) }
    });
    running.stop_with_signal(libc::SIGINT);
}

#[test]
fn ends_if_it_cannot_serve_the_files() {
    let workspace = Workspace::new();
    workspace.write("a_b.wasm", &answering(1));
    workspace.write("a-b.wasm", &answering(2));
    workspace.write("letter.wasm", b"a letter");
    workspace.write("broken.wasm", &failing_start());

    for (arguments, expected) in [
        (&["absent.wasm"][..], "`absent.wasm`: the file cannot be read"),
        (&["a_b.wasm", "letter.wasm"], "`letter.wasm`: the file is text"),
        (&["a_b.wasm", "a-b.wasm"], "would both become the handler `a-b`"),
        (&["broken.wasm"], "could not start"),
    ] {
        let ran = finish(&mut workspace.up(arguments)).failed(1);
        assert!(ran.stderr.contains(expected), "{ran:?}");
    }
    assert_eq!(count_entries(&workspace.temporary), 0);
}
