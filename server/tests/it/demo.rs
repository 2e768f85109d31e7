//! `cleave demo` as a user runs it, starting in an empty directory: the shop, `--keep`, exporting, changing a handler
//! and cleaning up.

mod compare;
mod help_examples;
mod lessons;
mod process;

use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::{Handler, HandlerState};
use cleave_protocol::api::traces::TraceDetail;
use serde_json::Value;
use tempfile::TempDir;

pub(crate) use self::process::DemoProcess;
use crate::support::{
    Client, CommandOutput, Req, SHOP, Slot, Visitor, card_form, children_of, command_with_hangup, component,
    finish, is_alive, send_signal, wait_for,
};

/// Working directory of a user, initially empty, and a directory for temporary files.
#[derive(Debug)]
pub(crate) struct Workspace {
    directory: TempDir,
    _slot: Slot,
}

/// A running shop.
#[derive(Debug)]
pub(crate) struct Shop {
    pub(crate) running: DemoProcess,
    shop: Client,
    pub(crate) cleave: Client,
}

impl Workspace {
    pub(crate) fn new() -> Self {
        let slot = Slot::take();
        let directory = tempfile::tempdir().expect("a directory");
        for name in ["work", "tmp"] {
            std::fs::create_dir(directory.path().join(name)).expect("a directory");
        }
        Self {
            directory,
            _slot: slot,
        }
    }

    fn work(&self) -> PathBuf {
        self.directory.path().join("work")
    }

    fn temporary(&self) -> PathBuf {
        self.directory.path().join("tmp")
    }

    /// Returns the content of the directory for temporary files.
    fn temporary_files(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.temporary()).expect("it is there");
        entries.flatten().map(|entry| entry.path()).collect()
    }

    fn prepare(&self, command: &mut Command) {
        command
            .current_dir(self.work())
            .env_remove("RUST_LOG")
            .env_remove("CLEAVE_LOG")
            .env_remove("DISPLAY")
            .env_remove("WAYLAND_DISPLAY")
            .env("TMPDIR", self.temporary())
            .env("XDG_STATE_HOME", self.directory.path())
            .stdin(Stdio::null());
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = command_with_hangup(env!("CARGO_BIN_EXE_cleave"));
        command.args(arguments);
        self.prepare(&mut command);
        command
    }

    /// Runs a command that must end by itself.
    #[track_caller]
    fn run(&self, arguments: &[&str]) -> CommandOutput {
        finish(&mut self.command(arguments))
    }

    #[track_caller]
    pub(crate) fn open(&self, arguments: &[&str]) -> Shop {
        Shop::open(self.command(arguments))
    }
}

impl Shop {
    #[track_caller]
    pub(crate) fn open(command: Command) -> Self {
        let mut running = DemoProcess::start(command);
        let shop = Client::new(&running.wait_for_output("The shop   http://"));
        let cleave = Client::new(&running.wait_for_output("Cleave     http://"));
        running.wait_for_output("Ctrl-C stops");
        Self {
            running,
            shop,
            cleave,
        }
    }

    /// Buys something and returns the trace of the checkout, which must include at least `nodes` nodes.
    #[track_caller]
    pub(crate) fn buy(&self, nodes: usize) -> TraceDetail {
        buy(&self.shop, &self.cleave, nodes)
    }

    /// Runs the printed command that gives each handler its own process, and buys something again. `command` creates a
    /// command of the binary with these arguments.
    #[track_caller]
    pub(crate) fn buy_apart(&self, command: impl FnOnce(&[&str]) -> Command) {
        let output = self.running.output();
        let printed = output.lines().find(|line| line.contains("cleave place apart"));
        let words = printed.expect("the next command").split_whitespace();
        let arguments: Vec<_> = words.skip(1).collect();
        finish(&mut command(&arguments)).ok();
        assert_eq!(self.buy(NODES_APART).summary.placement, "apart");
    }
}

/// The home node, the frontend, the checkout and the five handlers that it calls.
const NODES_APART: usize = 8;

#[track_caller]
fn buy(shop: &Client, cleave: &Client, nodes: usize) -> TraceDetail {
    let mut visitor = Visitor::new(shop);
    visitor.add("storm-kettle", 1);
    let response = visitor.post("/cart/checkout", &card_form("robin@harbour.example"));
    assert_eq!(response.status.as_u16(), 200, "{}", response.text());
    assert!(response.text().contains("ORD-"), "{}", response.text());
    find_trace(cleave, response.header("x-trace-id"), nodes)
}

#[track_caller]
fn find_trace(cleave: &Client, id: &str, nodes: usize) -> TraceDetail {
    wait_for(&format!("the trace {id} of {nodes} nodes"), || {
        let response = cleave.send(Req::get(&format!("/api/v1/traces/{id}")));
        if !response.status.is_success() {
            return Err(response.text());
        }
        let detail: TraceDetail = response.expect();
        if detail.summary.nodes as usize >= nodes {
            Ok(detail)
        } else {
            Err(format!("{:?}", detail.summary))
        }
    })
}

/// Waits until the node has noticed the file of a handler, and all routes lead to it.
#[track_caller]
fn wait_until_placed(cleave: &Client, name: &str) {
    wait_for(&format!("the place of `{name}`"), || {
        let status = cleave.fetch(&endpoints::PLACEMENT);
        let mut places = status.handlers.iter();
        let is_placed = places.any(|(handler, place)| handler.as_str() == name && !place.nodes.is_empty());
        (is_placed && status.settled)
            .then_some(())
            .ok_or_else(|| format!("{status:?}"))
    });
}

/// Checks that the error is a single line that contains all these words.
#[track_caller]
fn assert_one_line_error(ran: &CommandOutput, words: &[&str]) {
    let lines: Vec<_> = ran.stderr.lines().collect();
    assert!(
        lines.len() == 1 && words.iter().all(|word| lines[0].contains(word)),
        "{words:?} in one line of:\n{}",
        ran.stderr
    );
}

#[test]
fn demo_runs_anywhere_and_leaves_no_files() {
    let workspace = Workspace::new();
    let rules = workspace.work().join("cleave.toml");
    std::fs::write(&rules, "this is = no configuration of ours").unwrap();
    // A build or an update can replace the program file while it runs. New nodes still run the same program.
    let build = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let program = build.path().join("cleave");
    std::fs::hard_link(env!("CARGO_BIN_EXE_cleave"), &program).unwrap();
    let mut command = Command::new(&program);
    workspace.prepare(command.arg("demo"));
    let shop = Shop::open(command);
    std::fs::remove_file(&program).unwrap();
    assert_eq!(shop.buy(1).summary.placement, "together");
    let queues: Value = shop.cleave.get("/api/v1/queues");
    assert!(queues.to_string().contains("checkout.email"), "{queues}");

    shop.buy_apart(|arguments| workspace.command(arguments));

    let children = children_of(shop.running.child.id());
    assert_eq!(workspace.temporary_files().len(), 1, "its data");
    let (status, output) = shop.running.stop_with_signal(libc::SIGINT);
    assert!(status.success(), "{status}:\n{output}");
    assert_eq!(workspace.temporary_files(), [] as [PathBuf; 0]);
    assert!(children.iter().all(|pid| !is_alive(*pid)));
    let entries: Vec<_> = std::fs::read_dir(workspace.work()).unwrap().flatten().collect();
    assert_eq!(entries.len(), 1, "{entries:?}");
    assert!(output.lines().count() < 20, "it is short:\n{output}");
}

#[test]
fn two_demos_run_at_once_and_end_with_any_signal() {
    let workspace = Workspace::new();
    let first = workspace.open(&["demo", "--no-open"]);
    let second = workspace.open(&["demo", "--no-open"]);
    assert_ne!(first.shop.address(), second.shop.address());
    for shop in [&first, &second] {
        let output = shop.running.output();
        for (client, port) in [(&shop.shop, 8080), (&shop.cleave, 7070)] {
            let is_moved = client.address() != format!("127.0.0.1:{port}");
            assert_eq!(
                output.contains(&format!("Port {port} is in use")),
                is_moved,
                "{output}"
            );
        }
        shop.buy(1);
    }
    assert_eq!(workspace.temporary_files().len(), 2);
    for (shop, signal) in [(first, libc::SIGTERM), (second, libc::SIGHUP)] {
        // `timeout` sends the signal to the process and to its group. This must not count as a second Ctrl-C.
        send_signal(shop.running.child.id(), signal);
        let (status, output) = shop.running.stop_with_signal(signal);
        assert!(status.success(), "{status}:\n{output}");
    }
    assert_eq!(workspace.temporary_files(), [] as [PathBuf; 0]);
}

#[test]
fn demo_data_is_always_deleted() {
    let workspace = Workspace::new();
    let mut starting = DemoProcess::start(workspace.command(&["demo"]));
    starting.wait_for_output("starting the shop");
    let (status, output) = starting.stop_with_signal(libc::SIGINT);
    assert!(status.success(), "{status}:\n{output}");
    assert_eq!(
        workspace.temporary_files(),
        [] as [PathBuf; 0],
        "after Ctrl-C while it started"
    );

    let mut shop = workspace.open(&["demo", "--placement", "apart"]);
    // An incomplete request prevents a graceful shutdown.
    let mut request = TcpStream::connect(shop.shop.address()).unwrap();
    request
        .write_all(b"POST /cart HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: 100\r\n\r\nproduct")
        .unwrap();
    let pid = shop.running.child.id();
    let children = children_of(pid);
    assert_eq!(children.len(), SHOP.len());
    send_signal(pid, libc::SIGINT);
    shop.running.wait_for_output("draining");
    let (status, output) = shop.running.stop_with_signal(libc::SIGINT);
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("second Ctrl-C"), "{output}");
    assert_eq!(
        workspace.temporary_files(),
        [] as [PathBuf; 0],
        "after a second Ctrl-C"
    );

    // A killed process cannot delete its files. The next demo does.
    let mut killed = workspace.open(&["demo"]);
    killed.running.child.kill().unwrap();
    killed.running.wait_exit();
    let left = workspace.temporary_files();
    assert_eq!(left.len(), 1);
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let ran = workspace.run(&["demo", "--ui", &address]).failed(1);
    assert_one_line_error(&ran, &[&address, "in use", "--ui"]);
    assert!(!left[0].exists());
    assert_eq!(
        workspace.temporary_files(),
        [] as [PathBuf; 0],
        "after a start that failed"
    );
}

/// Returns a component with an additional custom section, which changes nothing.
fn changed_component(name: &str) -> Vec<u8> {
    let mut bytes = std::fs::read(component(name)).expect("the component can be read");
    bytes.extend(b"\x00\x05\x04mine");
    bytes
}

#[test]
fn demo_keeps_a_given_directory() {
    let workspace = Workspace::new();
    let arguments = ["demo", "--data", "my shop"];
    let shop = workspace.open(&arguments);
    let bought = shop.buy(1);
    let (status, output) = shop.running.stop_with_signal(libc::SIGINT);
    assert!(
        status.success() && output.contains("cleave demo --data 'my shop'"),
        "{output}"
    );

    let changed = changed_component("catalog");
    let file = workspace.work().join("my shop/handlers/catalog.wasm");
    std::fs::write(&file, &changed).unwrap();
    let deleted = file.with_file_name("email.wasm");
    std::fs::remove_file(&deleted).unwrap();
    let shop = workspace.open(&arguments);
    let output = shop.running.output();
    assert!(
        output.contains("Not started, because you deleted them: email.") && !deleted.exists(),
        "{output}"
    );
    workspace.run(&["demo", "--export", "original"]).ok();
    std::fs::copy(
        workspace.work().join("original/data/handlers/email.wasm"),
        &deleted,
    )
    .unwrap();
    wait_until_placed(&shop.cleave, "email");
    assert!(
        output.contains("Not updated, because you changed them: catalog."),
        "{output}"
    );
    assert_eq!(std::fs::read(&file).unwrap(), changed);
    let id = bought.summary.trace_id.to_string();
    assert_eq!(
        find_trace(&shop.cleave, &id, 1).summary.trace_id,
        bought.summary.trace_id
    );
    shop.buy(1);

    let second = workspace.run(&arguments).failed(1);
    assert_one_line_error(&second, &["already running", "`my shop`", "--data"]);
    shop.running.stop_with_signal(libc::SIGINT);
    // SQLite stores `user_version` at byte 60 of the file.
    let database = workspace.work().join("my shop/queue.db");
    let mut newer = std::fs::read(&database).unwrap();
    newer[60..64].copy_from_slice(&2_099_010_100_u32.to_be_bytes());
    std::fs::write(&database, newer).unwrap();
    let ran = workspace.run(&arguments).failed(1);
    assert!(
        ran.stderr.contains("queue.db") && ran.stderr.contains("a newer version of Cleave"),
        "{}",
        ran.stderr
    );
}

#[test]
fn exported_shop_starts_with_the_printed_command() {
    let workspace = Workspace::new();
    let ran = workspace.run(&["demo", "--export", "my shop"]).ok();
    let config = workspace.work().join("my shop/cleave.toml");
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let own = std::fs::read(repository.join("cleave.toml")).unwrap();
    assert_eq!(std::fs::read(&config).unwrap(), own);
    let up = ran
        .stdout
        .lines()
        .find_map(|line| line.trim().strip_prefix("cleave up "));
    let up = up.expect("the next command");

    let file = workspace.work().join("my shop/data/handlers/catalog.wasm");
    let original = std::fs::read(&file).unwrap();
    let changed = changed_component("catalog");
    std::fs::write(&file, &changed).unwrap();
    let refused = workspace.run(&["demo", "--export", "my shop"]).failed(1);
    assert_one_line_error(&refused, &["catalog.wasm` differs", "--force"]);
    assert_eq!(std::fs::read(&file).unwrap(), changed);

    let mut shell = Command::new("sh");
    let binary = env!("CARGO_BIN_EXE_cleave");
    shell.args([
        "-c",
        &format!("exec '{binary}' up {up} --ui 127.0.0.1:0 --ingress 127.0.0.1:0"),
    ]);
    workspace.prepare(&mut shell);
    let mut running = DemoProcess::start(shell);
    let shop = Client::new(&running.wait_for_output("ingress  http://"));
    let cleave = Client::new(&running.wait_for_output("Cleave   http://"));
    wait_for("the shop to be open", || {
        let response = shop.try_send(Req::get("/"))?;
        response
            .status
            .is_success()
            .then_some(())
            .ok_or_else(|| response.text())
    });
    buy(&shop, &cleave, 1);
    let (status, output) = running.stop_with_signal(libc::SIGINT);
    assert!(status.success(), "{output}");

    workspace.run(&["demo", "--export", "my shop", "--force"]).ok();
    assert_eq!(std::fs::read(&file).unwrap(), original);
}

#[test]
fn reports_unusable_directories_with_a_fix() {
    let workspace = Workspace::new();
    // A file in place of a directory: even root cannot write into it.
    let file = workspace.work().join("file");
    std::fs::write(&file, "in the way").unwrap();
    let mut command = workspace.command(&["demo"]);
    command.env("TMPDIR", &file);
    assert_one_line_error(
        &finish(&mut command).failed(1),
        &["temporary directory", "file`", "TMPDIR", "--data"],
    );
    let ran = workspace.run(&["demo", "--data", "file"]).failed(1);
    assert_one_line_error(&ran, &["`file` cannot be written", "--data"]);
    let ran = workspace.run(&["demo", "--export", "file"]).failed(1);
    assert_one_line_error(&ran, &["file/", "choose another directory"]);
    assert_eq!(std::fs::read(&file).unwrap(), b"in the way");
}

#[test]
fn opens_a_browser_and_discards_its_output() {
    let workspace = Workspace::new();
    let tools = workspace.directory.path().join("bin");
    std::fs::create_dir(&tools).unwrap();
    let opener = tools.join("xdg-open");
    let opened = workspace.directory.path().join("opened");
    let script = format!(
        "#!/bin/sh\necho noise\necho noise >&2\necho \"$1\" >> '{}'\n",
        opened.display()
    );
    std::fs::write(&opener, script).unwrap();
    std::fs::set_permissions(&opener, std::fs::Permissions::from_mode(0o755)).unwrap();
    let arguments = ["demo", "--data", "shop"];
    let start = |display: &str, more: &[&str]| {
        let mut command = workspace.command(&[&arguments[..], more].concat());
        command.env("PATH", &tools).env("DISPLAY", display);
        Shop::open(command)
    };
    for (display, more) in [("", &[][..]), (":9", &["--no-open"][..])] {
        let (status, output) = start(display, more).running.stop_with_signal(libc::SIGINT);
        assert!(status.success() && !output.contains("browser"), "{output}");
        assert!(!opened.exists(), "{display:?} {more:?}");
    }

    let shop = start(":9", &[]);
    let page = wait_for("the browser", || {
        let text = std::fs::read_to_string(&opened).unwrap_or_default();
        if text.ends_with('\n') { Ok(text) } else { Err(text) }
    });
    assert_eq!(page, format!("http://{}\n", shop.cleave.address()));
    let (_, output) = shop.running.stop_with_signal(libc::SIGINT);
    assert!(!output.contains("noise"), "{output}");

    std::fs::remove_file(&opener).unwrap();
    let mut shop = start(":9", &[]);
    let reason = shop.running.wait_for_output("cannot open a browser: ");
    assert!(
        reason.contains("xdg-open") && reason.contains(shop.cleave.address()),
        "{reason}"
    );
}

/// Starts the shop in a new file system with these options, mounted at `mount`.
fn start_on_mount(workspace: &Workspace, mount: &str, options: &str, arguments: &[&str]) -> Shop {
    let script =
        format!("mkdir -p {mount} && mount -t tmpfs -o {options} tmpfs {mount} && exec \"$0\" \"$@\"");
    let mut command = Command::new("unshare");
    command
        .args(["--user", "--map-root-user", "--mount"])
        .args(["sh", "-c", &script, env!("CARGO_BIN_EXE_cleave")])
        .args(arguments);
    workspace.prepare(&mut command);
    Shop::open(command)
}

#[test]
#[ignore = "needs user-namespaces"]
fn serves_without_an_executable_code_cache() {
    let workspace = Workspace::new();
    for (mount, options, word) in [
        ("shop", "noexec,mode=700", "noexec"),
        ("shop/code", "size=64k,mode=700", "cannot write compiled code"),
    ] {
        let arguments = ["demo", "--data", "shop", "--placement", "apart"];
        let shop = start_on_mount(&workspace, mount, options, &arguments);
        shop.buy(NODES_APART);
        let handlers: Vec<Handler> = shop.cleave.list("/api/v1/handlers");
        assert!(
            handlers
                .iter()
                .all(|handler| handler.state == HandlerState::Serving),
            "{handlers:?}"
        );
        let (status, output) = shop.running.stop_with_signal(libc::SIGINT);
        assert!(status.success() && output.contains(word), "{status}:\n{output}");
    }
}

#[test]
#[ignore = "needs components"]
fn explains_how_to_add_handlers() {
    let workspace = Workspace::new();
    let data = "it's data";
    let arguments = [
        "up",
        "--data",
        data,
        "--ui",
        "127.0.0.1:0",
        "--ingress",
        "127.0.0.1:0",
    ];
    let mut running = DemoProcess::start(workspace.command(&arguments));
    let cleave = Client::new(&running.wait_for_output("Cleave   http://"));
    let copy = running.wait_for_output("cp my-handler.wasm ");
    assert!(running.output().contains("`cleave demo`"), "{}", running.output());
    std::fs::copy(
        component("examples/hello"),
        workspace.work().join("my-handler.wasm"),
    )
    .unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("cp my-handler.wasm {copy}")]);
    workspace.prepare(&mut shell);
    finish(&mut shell).ok();
    wait_for("the handler to serve", || {
        let handlers: Vec<Handler> = cleave.list("/api/v1/handlers");
        let serves = handlers
            .iter()
            .any(|handler| handler.name.as_str() == "my-handler");
        serves.then_some(()).ok_or_else(|| format!("{handlers:?}"))
    });
}
