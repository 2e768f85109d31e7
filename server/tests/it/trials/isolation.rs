//! A temporary node and a restored copy, with a configuration in which everything leads to one server.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::demo::DemoProcess;
use crate::support::{Slot, UserModules, cleave_in, componentize, contracts, finish, wait_for};

/// `ping` starts a request to an address, and does not wait for more than 0.2 s.
const SENDER: &str = r#"(module
    (import "wasi:http/types@0.2.12" "[constructor]fields" (func $headers (result i32)))
    (import "wasi:http/types@0.2.12" "[constructor]outgoing-request" (func $request (param i32) (result i32)))
    (import "wasi:http/types@0.2.12" "[method]outgoing-request.set-authority"
        (func $address (param i32 i32 i32 i32) (result i32)))
    (import "wasi:http/types@0.2.12" "[method]outgoing-request.set-path-with-query"
        (func $path (param i32 i32 i32 i32) (result i32)))
    (import "wasi:http/outgoing-handler@0.2.12" "handle" (func $send (param i32 i32 i32 i32)))
    (import "wasi:clocks/monotonic-clock@0.2.12" "subscribe-duration" (func $timer (param i64) (result i32)))
    (import "wasi:io/poll@0.2.12" "[method]pollable.block" (func $wait (param i32)))
    (memory (export "memory") 1)
    (data (i32.const 0) "/")
    (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 512))
    (func (export "user:sender/pings#ping") (param $text i32) (param $length i32) (local $sent i32)
        (local.set $sent (call $request (call $headers)))
        (drop (call $address (local.get $sent) (i32.const 1) (local.get $text) (local.get $length)))
        (drop (call $path (local.get $sent) (i32.const 1) (i32.const 0) (i32.const 1)))
        (call $send (local.get $sent) (i32.const 0) (i32.const 0) (i32.const 128))
        (call $wait (call $timer (i64.const 200000000)))))"#;
const SENDER_WORLD: &str = "package user:sender; interface pings { ping: func(address: string); }
    world sender {
        import wasi:http/outgoing-handler@0.2.12; import wasi:clocks/monotonic-clock@0.2.12; export pings;
    }";

/// A folder with `sender.wasm`, other modules and `cleave.toml`.
struct Project {
    folder: TempDir,
    /// Never answers. Its connections wait to be counted.
    server: TcpListener,
    address: SocketAddr,
    _slot: Slot,
}

impl Project {
    fn new() -> Self {
        let server = TcpListener::bind("127.0.0.1:0").expect("a free port");
        server.set_nonblocking(true).expect("the socket is open");
        let project = Self {
            folder: tempfile::tempdir().expect("a directory"),
            address: server.local_addr().expect("the socket is bound"),
            server,
            _slot: Slot::take(),
        };

        project.write("sender.wasm", componentize(SENDER, contracts(), SENDER_WORLD));
        UserModules::Web.write(project.path(), 1);
        UserModules::Functions.write(project.path(), 1);
        project
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    fn write(&self, file: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.path().join(file), content).expect("the folder is writable");
    }

    fn configure(&self) {
        let address = self.address;
        let rules = format!(
            "[handler.sender]\nhosts = ['{address}']\nsockets = ['{address}']\n\
             [handler.pricing]\ndatabases = ['app']\n\
             [database.app]\nurl = 'postgres://ann@{address}/app'\nmigrations = '.'\n\
             [service.tax]\naddress = 'http://{address}'\ninterface = 'user:billing/tax'\n\
             [queue]\nengine = 'redis://{address}'\n\
             [otlp]\nexport = 'http://{address}'\n\
             [store]\nengine = 'postgres://ann@{address}/cleave'\nsecret = '{}'\n",
            "s".repeat(32)
        );
        self.write("cleave.toml", rules);
    }

    fn up(&self, arguments: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cleave"));
        command
            .args(["up", "--ui=127.0.0.1:0", "--ingress=127.0.0.1:0"])
            .args(arguments.split(' '))
            .current_dir(self.path())
            .stdin(Stdio::null());
        command
    }

    /// Starts a node, uses its handlers before and after a deployment, and returns its output.
    fn try_out(&self, arguments: &str) -> String {
        let mut node = DemoProcess::start(self.up(arguments));
        let server = format!("--server=http://{}", node.wait_for_output("Cleave   http://"));
        let run = |words: &[&str]| cleave_in(self.path(), &[words, &[&server]].concat());
        let address = format!("[\"{}\"]", self.address);
        let ping = || run(&["call", "sender", "ping", &address]);

        wait_for("the handlers", || {
            let listed = run(&["handler", "ls"]).stdout;
            let serving = listed.lines().filter(|line| line.contains("serving"));
            let names = serving.filter(|line| line.starts_with("sender") || line.starts_with("billing"));
            if names.count() == 2 { Ok(()) } else { Err(listed) }
        });
        ping().ok();
        let refused = run(&["call", "billing", "total", "[1]"]).failed(1);
        assert!(refused.stderr.contains("`--allow grpc:tax`"), "{refused:?}");

        // A deployment reads `cleave.toml` again.
        run(&["deploy", "sender.wasm"]).ok();
        let refused = run(&["deploy", "tax.wasm", "--name", "pricing"]).failed(1);
        assert!(refused.stderr.contains("`--allow db:app`"), "{refused:?}");
        ping().ok();

        node.stop_with_signal(libc::SIGINT).1
    }

    fn count_connections(&self) -> usize {
        self.server.incoming().map_while(Result::ok).count()
    }

    fn assert_reaches_only_what_is_allowed(&self, arguments: &str) {
        let output = self.try_out(arguments);
        assert_eq!(self.count_connections(), 0, "{output}");
        let remedy = format!("`--allow {}`", self.address);
        assert!(output.contains(&remedy), "{output}");

        let output = self.try_out(&format!("{arguments} --allow {}", self.address));
        assert!(
            self.count_connections() > 0 && !output.contains("is denied"),
            "{output}"
        );
    }
}

#[test]
fn temporary_node_reaches_only_what_its_command_allows() {
    let project = Project::new();
    project.configure();
    project.assert_reaches_only_what_is_allowed("sender.wasm billing.wasm");

    let compare = [
        "compare",
        "kiosk.wasm",
        "pricing.wasm",
        "billing.wasm",
        "sender.wasm",
    ];
    let refused = cleave_in(project.path(), &compare).failed(1);
    assert!(refused.stderr.contains("`--allow db:app`"), "{refused:?}");
    assert!(!refused.stderr.contains("deploy the handler"), "{refused:?}");
    assert_eq!(project.count_connections(), 0);
}

#[test]
fn copy_reaches_only_what_its_command_allows() {
    let project = Project::new();
    let mut original =
        DemoProcess::start(project.up("sender.wasm billing.wasm pricing.wasm --data original"));
    for name in ["sender", "billing", "pricing"] {
        original.wait_for_output(&format!("{name} serves version"));
    }
    original.stop_with_signal(libc::SIGINT);

    let refused = finish(&mut project.up("--data original --allow db:app")).failed(1);
    assert!(
        refused.stderr.contains("only for a temporary node"),
        "{refused:?}"
    );

    cleave_in(project.path(), &["backup", "all.tar.gz", "--data", "original"]).ok();
    cleave_in(
        project.path(),
        &["restore", "all.tar.gz", "--data", "copy", "--as-copy"],
    )
    .ok();
    project.configure();
    project.assert_reaches_only_what_is_allowed("--data copy");
}
