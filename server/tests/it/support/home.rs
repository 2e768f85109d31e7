//! `Home`: the real binary with its own data directory on free ports, with its children.
//!
//! [`HomeBuilder::start`] returns when the handlers are placed. Dropping a `Home` kills the process. Its children then
//! end too, because their standard input closes. Compiled code is shared with all later home nodes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::{Handler, HandlerState};
use cleave_protocol::api::nodes::Node;
use cleave_protocol::api::placement::{Accepted, PlacementStatus};
use cleave_protocol::api::queues::Queue;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::client::{Client, Req, Response};
use super::components::{SHOP, component};
use super::hosts::{Host, Hosts};
use super::logged_process::{LoggedProcess, cleave_command};
use super::node_entry::owner_key;
use super::port_forwarder::PortForwarder;
use super::process::{children_of, is_alive, send_signal};
use super::slots::Slot;
use super::visitor::Visitor;
use super::{WATCHDOG, wait_for};

/// Configuration of the shop, with every trace recorded and short pauses between retries.
pub(crate) const RULES: &str = r#"
[ingress]
root = "frontend"

[traces]
sampling = "all"

[edge."checkout -> shop:email/email"]
via = "queue"
tries = 3
backoff = "20ms"
timeout = "10s"
"#;

/// Configuration without the shop. It must not name the shop's handlers.
const RULES_WITHOUT_SHOP: &str = "[traces]\nsampling = \"all\"\n";

/// Timeout of a start, in which a busy machine may have to compile ten components.
const START_WATCHDOG: Duration = WATCHDOG.saturating_mul(4);
/// Folder that replaces the user's one for state, below the directory of the home node.
const STATE: &str = "state";

/// Options of a home node.
#[derive(Debug)]
pub(crate) struct HomeBuilder {
    rules: String,
    components: Vec<PathBuf>,
    /// Handlers with other names than their components.
    copies: Vec<(String, PathBuf)>,
    options: Options,
    ports: Vec<PortForwarder>,
    needs_slot: bool,
    /// True if handlers wait for machines that join later.
    needs_machines: bool,
    /// The commands that fill the data directory.
    setup: Vec<Vec<String>>,
}

/// Arguments and environment of the process.
#[derive(Debug, Clone, Default)]
struct Options {
    /// Program that starts the process on another host.
    launcher: Vec<String>,
    arguments: Vec<String>,
    variables: Vec<(&'static str, String)>,
    /// True if the client of the API sends the key of the node's owner.
    sends_key: bool,
}

/// A running home node.
#[derive(Debug)]
pub(crate) struct Home {
    directory: TempDir,
    options: Options,
    running: Option<LoggedProcess>,
    pub(crate) api: Client,
    pub(crate) ingress: Client,
    /// Ports of UI and ingress, if the process runs on another host.
    _ports: Vec<PortForwarder>,
    /// `None` if another home node of the same test has one.
    _slot: Option<Slot>,
}

impl Home {
    /// Returns a builder with the ten handlers and the configuration of the shop.
    pub(crate) fn shop() -> HomeBuilder {
        Self::with(&SHOP)
    }

    /// Returns a builder with these components. It has the shop's configuration if they include all handlers named
    /// there.
    pub(crate) fn with(components: &[&str]) -> HomeBuilder {
        let is_shop = ["frontend", "checkout"]
            .iter()
            .all(|name| components.contains(name));
        HomeBuilder {
            rules: if is_shop { RULES } else { RULES_WITHOUT_SHOP }.to_owned(),
            components: components.iter().map(|name| component(name)).collect(),
            copies: Vec::new(),
            options: Options::default(),
            ports: Vec::new(),
            needs_slot: true,
            needs_machines: false,
            setup: Vec::new(),
        }
    }

    /// Returns the data directory.
    pub(crate) fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Returns the handlers folder.
    pub(crate) fn folder(&self) -> PathBuf {
        self.data().join("handlers")
    }

    /// Returns the folder of its stored load tests, which does not exist before the first one.
    pub(crate) fn load_runs(&self) -> PathBuf {
        self.directory.path().join(STATE).join("cleave/runs")
    }

    /// Returns its `XDG_STATE_HOME`.
    pub(crate) fn state(&self) -> PathBuf {
        self.directory.path().join(STATE)
    }

    /// Returns the path of `cleave.toml`.
    pub(crate) fn rules_file(&self) -> PathBuf {
        self.directory.path().join("cleave.toml")
    }

    /// Copies a component into the handlers folder under a name, as a user does.
    pub(crate) fn install_component(&self, name: &str, from: &str) {
        std::fs::copy(component(from), self.folder().join(format!("{name}.wasm")))
            .expect("the folder takes a file");
    }

    pub(crate) fn pid(&self) -> u32 {
        self.running.as_ref().expect("home runs").child.id()
    }

    /// Returns the address of the API, for `--server`.
    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.api.address())
    }

    pub(crate) fn visitor(&self) -> Visitor {
        Visitor::new(&self.ingress)
    }

    #[track_caller]
    pub(crate) fn handlers(&self) -> Vec<Handler> {
        self.api.fetch(&endpoints::HANDLERS).items
    }

    #[track_caller]
    pub(crate) fn nodes(&self) -> Vec<Node> {
        self.api.fetch(&endpoints::NODES).items
    }

    /// Returns the node with this name.
    #[track_caller]
    pub(crate) fn node(&self, name: &str) -> Node {
        let nodes = self.nodes();
        let found = nodes.iter().find(|node| node.name.as_str() == name);
        found
            .cloned()
            .unwrap_or_else(|| panic!("no node `{name}` in {nodes:?}"))
    }

    #[track_caller]
    pub(crate) fn placement(&self) -> PlacementStatus {
        self.api.fetch(&endpoints::PLACEMENT)
    }

    /// Waits until a handler is in the wanted state, and returns it.
    #[track_caller]
    pub(crate) fn wait_handler(&self, name: &str, what: &str, wanted: impl Fn(&Handler) -> bool) -> Handler {
        wait_for(&format!("`{name}` to be {what}"), || {
            let handlers = self.handlers();
            let found = handlers.into_iter().find(|handler| handler.name.as_str() == name);
            match found {
                Some(handler) if wanted(&handler) => Ok(handler),
                other => Err(format!("{other:?}")),
            }
        })
    }

    /// Waits until a handler serves and is placed.
    #[track_caller]
    pub(crate) fn wait_serving(&self, name: &str) -> Handler {
        self.wait_handler(name, "serving", |handler| {
            handler.state == HandlerState::Serving && !handler.nodes.is_empty()
        })
    }

    /// Waits until a queue is in the wanted state, and returns it.
    #[track_caller]
    pub(crate) fn wait_queue(&self, name: &str, wanted: impl Fn(&Queue) -> bool) -> Queue {
        wait_for(&format!("the messages of `{name}`"), || {
            let queues = self.api.fetch(&endpoints::QUEUES).items;
            match queues.into_iter().find(|queue| queue.name.as_str() == name) {
                Some(queue) if wanted(&queue) => Ok(queue),
                other => Err(format!("{other:?}")),
            }
        })
    }

    /// Waits until the placement of this generation is applied.
    #[track_caller]
    pub(crate) fn wait_placed(&self, generation: u64) -> PlacementStatus {
        wait_for(&format!("placement {generation}"), || {
            let status = self.placement();
            if status.settled && status.actual_generation >= generation {
                Ok(status)
            } else {
                Err(format!("{status:?}"))
            }
        })
    }

    /// Requests a placement and waits until it is applied.
    #[track_caller]
    pub(crate) fn place(&self, placement: &Value) -> PlacementStatus {
        let request = Req::to(&endpoints::PLACE).json(placement);
        let response = self.api.send(request);
        assert_eq!(response.status.as_u16(), 202, "{}", response.text());
        self.wait_placed(response.expect::<Accepted>().generation)
    }

    #[track_caller]
    pub(crate) fn place_apart(&self) {
        self.place(&json!({"mode": "apart"}));
    }

    /// Calls a function through the API.
    #[track_caller]
    pub(crate) fn call(&self, interface: &str, function: &str, args: &Value) -> Response {
        self.call_within(interface, function, args, None)
    }

    /// Calls a function through the API, with its own timeout.
    #[track_caller]
    pub(crate) fn call_within(
        &self,
        interface: &str,
        function: &str,
        args: &Value,
        ms: Option<u64>,
    ) -> Response {
        let mut body = json!({ "args": args });
        if let Some(ms) = ms {
            body["timeout_ms"] = json!(ms);
        }
        let call = endpoints::call(interface, function);
        self.api.send(Req::to(&call).json(&body))
    }

    /// Kills the process with `kill -9` and waits until it is gone. Returns its children, which are read from `/proc`
    /// before.
    pub(crate) fn kill(&mut self) -> Vec<u32> {
        let children = children_of(self.pid());
        self.running.take().expect("home runs").kill();
        children
    }

    /// Sends Ctrl-C and waits for the end.
    pub(crate) fn interrupt(&mut self) -> (ExitStatus, Vec<String>) {
        send_signal(self.pid(), libc::SIGINT);
        self.wait_end()
    }

    /// Waits until the process ends by itself. Returns its exit status and its log.
    pub(crate) fn wait_end(&mut self) -> (ExitStatus, Vec<String>) {
        let mut running = self.running.take().expect("home runs");
        let status = wait_for("home to end", || {
            running.final_status().ok_or_else(|| running.tail())
        });
        (status, running.log())
    }

    /// Starts again with the same data, while another node is home.
    pub(crate) fn stand_by(&mut self) {
        assert!(self.running.is_none(), "home still runs");
        self.running = Some(spawn(self.directory.path(), &self.options));
    }

    /// Waits until the process has logged a line with this text.
    #[track_caller]
    pub(crate) fn wait_logged(&self, text: &str) {
        let running = self.running.as_ref().expect("the node runs");
        wait_for(&format!("`{text}` in the log"), || {
            running.text_after(text).map(drop).ok_or_else(|| running.tail())
        });
    }

    /// Waits until a node that stands by is home and serves its handlers.
    pub(crate) fn wait_until_home(&mut self) {
        let running = self.running.take().expect("the node runs");
        let (running, api, ingress) = wait_started(running);
        self.running = Some(running);
        (self.api, self.ingress) = (api, ingress);
        self.wait_placed(1);
    }

    /// Waits until a node that stands by is home. Returns false if it ends instead.
    pub(crate) fn becomes_home(&mut self) -> bool {
        let running = self.running.as_mut().expect("the node runs");
        let is_home = wait_for("the start or the end", || {
            let is_home = running.text_after("cleave: ingress  http://").is_some();
            (is_home || running.exit_status().is_some())
                .then_some(is_home)
                .ok_or_else(|| running.tail())
        });
        if is_home {
            self.wait_until_home();
        }
        is_home
    }

    /// Starts again with the same data and arguments.
    pub(crate) fn restart(&mut self) {
        self.restart_with(&[]);
    }

    /// Starts again at the same addresses, so that clients can reconnect.
    pub(crate) fn restart_on_same_ports(&mut self) {
        let addresses = ["--ui", self.api.address(), "--ingress", self.ingress.address()];
        self.restart_with(&addresses.map(str::to_owned));
    }

    fn restart_with(&mut self, more: &[String]) {
        self.begin_restart(more);
        self.wait_placed(1);
    }

    /// Starts again with more arguments. Returns when the addresses are printed, which is before the handlers are placed.
    pub(crate) fn begin_restart(&mut self, more: &[String]) {
        assert!(self.running.is_none(), "home still runs");
        let mut options = self.options.clone();
        options.arguments.extend_from_slice(more);
        let (running, api, ingress) = start(self.directory.path(), &options);
        self.running = Some(running);
        (self.api, self.ingress) = (api, ingress);
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        let Some(mut running) = self.running.take() else {
            return;
        };
        let children = children_of(running.child.id());
        running.kill();
        if std::thread::panicking() {
            eprintln!("--- the end of home's log ---\n{}", running.tail());
            return;
        }
        // The next home node must not share the machine with the rest of this one.
        wait_for("the children to end with their home", || {
            let alive: Vec<_> = children.iter().filter(|pid| is_alive(**pid)).collect();
            if alive.is_empty() { Ok(()) } else { Err(format!("{alive:?} live")) }
        });
    }
}

impl HomeBuilder {
    /// Adds the components in a folder, under the names of their files.
    pub(crate) fn components_in(mut self, folder: &Path) -> Self {
        let files = std::fs::read_dir(folder).expect("the folder exists");
        let files = files.map(|file| file.expect("the folder can be read").path());
        self.components.extend(files);
        self
    }

    /// Adds a component once for each name.
    pub(crate) fn copies(mut self, of: &str, names: &[&str]) -> Self {
        let copies = names.iter().map(|name| ((*name).to_owned(), component(of)));
        self.copies.extend(copies);
        self
    }

    /// Returns the names of all handlers, with their components.
    fn handlers(&self) -> Vec<(String, PathBuf)> {
        let named = self.components.iter().map(|file| {
            let name = file.file_stem().and_then(|name| name.to_str());
            (name.expect("a component has a name").to_owned(), file.clone())
        });
        named.chain(self.copies.iter().cloned()).collect()
    }

    /// Replaces the configuration.
    pub(crate) fn rules(mut self, rules: &str) -> Self {
        rules.clone_into(&mut self.rules);
        self
    }

    /// Adds sections to the configuration.
    pub(crate) fn more_rules(mut self, rules: &str) -> Self {
        self.rules.push('\n');
        self.rules.push_str(rules);
        self
    }

    /// Runs at the same time as another home node of the same test.
    pub(crate) fn beside(mut self, _: &Home) -> Self {
        self.needs_slot = false;
        self
    }

    /// Sets `--placement`.
    pub(crate) fn placement(mut self, placement: &str) -> Self {
        let arguments = ["--placement".to_owned(), placement.to_owned()];
        self.options.arguments.extend(arguments);
        self
    }

    /// Begins a cluster at this address. Certificates are renewed every 10 s.
    pub(crate) fn cluster(mut self, listen: SocketAddr) -> Self {
        let arguments = ["--listen".to_owned(), listen.to_string()];
        self.options.arguments.extend(arguments);
        let rotation = ("CLEAVE_CERT_ROTATION", "10s".to_owned());
        self.options.variables.push(rotation);
        self
    }

    /// Gives up early on a queue engine that cannot be reached.
    pub(crate) fn with_short_engine_timeout(mut self) -> Self {
        self.options
            .variables
            .push(("CLEAVE_ENGINE_OPEN_SECONDS", "4".to_owned()));
        self
    }

    /// Sets an environment variable of the node.
    pub(crate) fn with_variable(mut self, name: &'static str, value: &str) -> Self {
        self.options.variables.push((name, value.to_owned()));
        self
    }

    /// Runs on a host, and begins a cluster at this address. UI and ingress are available here too.
    pub(crate) fn on_host(self, hosts: &Hosts, host: Host, listen: SocketAddr) -> Self {
        let mut builder = self.cluster(listen);
        builder.options.launcher = hosts.launcher(host);
        for option in ["--ui", "--ingress"] {
            let port = hosts.forward_port(host);
            let arguments = [option.to_owned(), port.address.to_string()];
            builder.options.arguments.extend(arguments);
            builder.ports.push(port);
        }
        builder
    }

    /// Lets other hosts reach the UI, too.
    pub(crate) fn with_public_ui(mut self) -> Self {
        let mut arguments = self.options.arguments.iter_mut();
        let ui = arguments
            .find(|argument| argument.as_str() == "--ui")
            .and_then(|_| arguments.next());
        let address = ui.expect("`on_host` has set the address");
        *address = address.replace("127.0.0.1", "0.0.0.0");
        self
    }

    /// Lets the start return before the handlers are placed, because some may only run on machines that join later.
    pub(crate) fn before_its_machines(mut self) -> Self {
        self.needs_machines = true;
        self
    }

    /// Restores a backup into the data directory before the start.
    pub(crate) fn restored(mut self, backup: &Path, options: &[&str]) -> Self {
        let command = [
            env!("CARGO_BIN_EXE_cleave"),
            "restore",
            backup.to_str().expect("a text"),
        ];
        let words = command.iter().chain(options).map(|word| (*word).to_owned());
        self.setup.push(words.collect());
        self
    }

    /// Copies the key, machines and tokens of another node into the data directory, as `cp` does.
    pub(crate) fn copy_of(mut self, original: &Home) -> Self {
        let identity = original.data().join("identity").display().to_string();
        self.setup
            .push(["cp", "-a", &identity, "data"].map(str::to_owned).into());
        self
    }

    /// Starts the node through another program.
    pub(crate) fn launcher(mut self, launcher: Vec<String>) -> Self {
        self.options.launcher = launcher;
        self
    }

    /// Proves the owner as commands do, for a node that cannot find the user of a connection.
    pub(crate) fn with_owner_key(mut self) -> Self {
        self.options.sends_key = true;
        self
    }

    /// Creates the data directory and the configuration.
    fn create_directory(&self) -> TempDir {
        let directory = tempfile::tempdir().expect("a directory for home");
        let folder = directory.path().join("data/handlers");
        std::fs::create_dir_all(&folder).expect("the handlers' folder");
        for (name, file) in self.handlers() {
            std::fs::copy(file, folder.join(format!("{name}.wasm"))).expect("the folder takes a file");
        }
        for (program, arguments) in self.setup.iter().filter_map(|command| command.split_first()) {
            super::finish(
                std::process::Command::new(program)
                    .args(arguments)
                    .current_dir(&directory),
            )
            .ok();
        }
        std::fs::write(directory.path().join("cleave.toml"), &self.rules).expect("the rules can be written");
        directory
    }

    /// Starts a node while another one is home. It has no listeners before [`Home::wait_until_home`].
    pub(crate) fn stand_by(self) -> Home {
        let directory = self.create_directory();
        copy_code_cache_to(&directory.path().join("data/code"));
        Home {
            running: Some(spawn(directory.path(), &self.options)),
            directory,
            options: self.options,
            api: Client::new(""),
            ingress: Client::new(""),
            _ports: self.ports,
            _slot: None,
        }
    }

    /// Starts the home node and waits until its handlers are placed.
    pub(crate) fn start(self) -> Home {
        let slot = self.needs_slot.then(Slot::take);
        let handlers = self.handlers();
        let directory = self.create_directory();
        // Only one home node compiles at a time. Two would take as long as both in sequence, and compile everything
        // twice.
        let mut compiled = CACHED_COMPONENTS.lock();
        copy_code_cache_to(&directory.path().join("data/code"));
        let (running, api, ingress) = if handlers.iter().all(|(_, file)| compiled.contains(file)) {
            drop(compiled);
            start(directory.path(), &self.options)
        } else {
            let started = start(directory.path(), &self.options);
            save_code_cache(&directory.path().join("data/code"));
            compiled.extend(handlers.iter().map(|(_, file)| file.clone()));
            started
        };
        let home = Home {
            directory,
            options: self.options,
            running: Some(running),
            api,
            ingress,
            _ports: self.ports,
            _slot: slot,
        };
        if !self.needs_machines {
            home.wait_placed(1);
        }
        for (name, _) in &handlers {
            home.wait_handler(name, "read", |handler| handler.state != HandlerState::Loading);
        }
        home
    }
}

fn start(directory: &Path, options: &Options) -> (LoggedProcess, Client, Client) {
    let (running, mut api, ingress) = wait_started(spawn(directory, options));
    if options.sends_key {
        api = api.with_token(&owner_key(&directory.join(STATE)));
    }
    (running, api, ingress)
}

fn spawn(directory: &Path, options: &Options) -> LoggedProcess {
    let Options {
        launcher,
        arguments,
        variables,
        ..
    } = options;
    let is_missing = |option: &str| !arguments.iter().any(|argument| argument == option);
    let mut command = cleave_command(launcher);
    command
        .args(["up", "--data", "data", "--config", "cleave.toml"])
        .args(is_missing("--ui").then_some("--ui=127.0.0.1:0"))
        .args(is_missing("--ingress").then_some("--ingress=127.0.0.1:0"))
        .args(arguments)
        .current_dir(directory)
        .env("XDG_STATE_HOME", directory.join(STATE))
        .envs(variables.iter().cloned());
    LoggedProcess::start(&mut command)
}

/// Waits until the process has printed the addresses of its listeners.
fn wait_started(mut running: LoggedProcess) -> (LoggedProcess, Client, Client) {
    let began = Instant::now();
    loop {
        if let (Some(ui), Some(ingress)) = (
            running.text_after("cleave: Cleave   http://"),
            running.text_after("cleave: ingress  http://"),
        ) {
            return (running, Client::new(&ui), Client::new(&ingress));
        }
        let ended = running.exit_status();
        if ended.is_some() || began.elapsed() > START_WATCHDOG {
            running.kill();
            panic!("home did not start ({ended:?}):\n{}", running.tail());
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Code that was compiled in this test run, in a directory of the build. Code of earlier runs is not used, so each run
/// compiles everything once.
static CODE_CACHE: LazyLock<PathBuf> = LazyLock::new(|| {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("it-code");
    let _ = std::fs::remove_dir_all(&directory);
    std::fs::create_dir_all(&directory).expect("a directory for code");
    directory
});
/// Components with code in the cache.
static CACHED_COMPONENTS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Copies the cached code into a new data directory.
pub(super) fn copy_code_cache_to(to: &Path) {
    std::fs::DirBuilder::new()
        .mode(0o700)
        .create(to)
        .expect("a directory for code");
    copy_missing(&CODE_CACHE, to);
}

/// Adds the code that a home node compiled to the cache.
fn save_code_cache(from: &Path) {
    copy_missing(from, &CODE_CACHE);
}

fn copy_missing(from: &Path, to: &Path) {
    let Ok(entries) = std::fs::read_dir(from) else {
        return;
    };
    for entry in entries.flatten() {
        let target = to.join(entry.file_name());
        let name = entry.file_name().to_string_lossy().into_owned();
        // Home nodes of a cluster also store the components there.
        let is_code = !name.starts_with('.') && !name.ends_with(".wasm") && entry.path().is_file();
        // Code is useless without the folders of its component.
        let hash = name.split('-').next().unwrap_or_default();
        if is_code && !from.join(format!("{hash}.files")).exists() && !target.exists() {
            std::fs::copy(entry.path(), target).expect("compiled code can be copied");
        }
    }
}
