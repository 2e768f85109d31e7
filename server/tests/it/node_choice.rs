//! Which node a command reaches if it names none. The nodes have a network of their own, and so their default ports.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::demo::DemoProcess;
use crate::support::{CommandOutput, Slot, finish, read_component};

const DEV_PROJECT: &str = r#"
[dev]
handler = "stock"
build = ["cp", "src/stock.wasm", "stock.wasm"]
component = "stock.wasm"
watch = ["src"]
"#;

/// The folders and the network of one user.
struct Machine {
    root: tempfile::TempDir,
    /// Keeps the network namespace alive.
    network: DemoProcess,
}

impl Machine {
    fn new() -> Self {
        let mut holder = Command::new("unshare");
        holder.args([
            "--net",
            "sh",
            "-c",
            "ip link set lo up && echo ready. && exec sleep infinity",
        ]);
        let mut network = DemoProcess::start(holder);
        network.wait_for_output("ready");
        let root = tempfile::tempdir().expect("a directory");
        Self { root, network }
    }

    fn folder(&self, name: &str) -> PathBuf {
        let folder = self.root.path().join(name);
        fs::create_dir_all(&folder).expect("a directory");
        folder
    }

    fn write(&self, folder: &str, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.folder(folder).join(name), content).expect("a file");
    }

    fn command(&self, folder: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        command
            .args(["--net", "--target", &self.network.id().to_string()])
            .arg(env!("CARGO_BIN_EXE_cleave"))
            .args(arguments)
            .current_dir(self.folder(folder))
            .env("XDG_STATE_HOME", self.folder("state"))
            .env("TMPDIR", self.folder("tmp"))
            .env_remove("CLEAVE_SERVER")
            .stdin(Stdio::null());
        command
    }

    fn start(&self, folder: &str, arguments: &[&str], mark: &str) -> DemoProcess {
        let mut node = DemoProcess::start(self.command(folder, arguments));
        node.wait_for_output(mark);
        node
    }

    fn status(&self, folder: &str) -> CommandOutput {
        finish(&mut self.command(folder, &["status", "--json"]))
    }

    #[track_caller]
    fn assert_reaches(&self, folder: &str, port: u16) {
        assert_is_of(self.status(folder), port);
    }

    #[track_caller]
    fn assert_fails(&self, folder: &str, reason: &str) {
        let error = self.status(folder).failed(1).stderr;
        assert!(error.contains(reason) && error.contains("--server"), "{error}");
    }
}

#[track_caller]
fn assert_is_of(status: CommandOutput, port: u16) {
    let status = status.ok().json().to_string();
    assert!(
        status.contains(&format!("\"ui\":\"127.0.0.1:{port}\"")),
        "{status}"
    );
}

#[test]
#[ignore = "needs namespaces, nsenter"]
fn command_reaches_the_node_of_its_project_or_fails() {
    let _slot = Slot::take();
    let machine = Machine::new();
    machine.write("shop", "cleave.toml", "");
    machine.write("idle", "cleave.toml", "");
    machine.write("app", "cleave.toml", DEV_PROJECT);
    machine.write("app/src", "stock.wasm", read_component("currency"));

    let shop = machine.start("shop", &["up"], "ingress  http://");
    let trial = [
        "up",
        "--data=trial",
        "--ui=127.0.0.1:7171",
        "--ingress=127.0.0.1:0",
    ];
    let _trial = machine.start("shop", &trial, "ingress  http://");
    machine.assert_reaches("shop", 7070);
    machine.assert_reaches("elsewhere", 7070);
    machine.assert_fails("idle", "no node runs for the project");

    let app = machine.start("app", &["dev"], "stock serves version");
    machine.assert_reaches("app/src", 7071);
    machine.assert_reaches("shop/data", 7070);
    machine.assert_fails("elsewhere", "7070, http://127.0.0.1:7071");
    let mut named = machine.command("app", &["status", "--json"]);
    assert_is_of(finish(named.env("CLEAVE_SERVER", "http://127.0.0.1:7070")), 7070);

    let _demo = machine.start("tour", &["demo", "--no-open"], "Ctrl-C stops");
    machine.assert_reaches("tour", 7072);
    machine.assert_reaches("idle", 7072);

    // A killed node leaves its entry.
    app.stop_with_signal(libc::SIGKILL);
    machine.assert_fails("app", "no node runs for the project");
    shop.stop_with_signal(libc::SIGTERM);
    machine.assert_reaches("elsewhere", 7072);

    let mut service = machine.command("service", &["up", "--ingress=127.0.0.1:0"]);
    service.env("XDG_STATE_HOME", machine.folder("service"));
    let mut service = DemoProcess::start(service);
    service.wait_for_output("ingress  http://");
    machine.assert_fails("elsewhere", "7070, http://127.0.0.1:7072");
    machine.assert_reaches("tour", 7072);
}
