//! `Server`: real Redis, Postgres, NATS and ZooKeeper servers for tests and benchmarks.
//!
//! - Each server has its data in a temporary directory and listens on a free port of 127.0.0.1. Dropping it ends its
//!   process and deletes its data.
//! - A missing program is a panic. So tests declare it with `#[ignore = "needs redis"]`, `postgres`, `nats` or
//!   `zookeeper`.
//! - The functions block the thread: starting Postgres or ZooKeeper takes one to two seconds, the others a few milliseconds.

pub mod pooler;
pub mod zookeeper;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use cleave_common::test_port::reserve_address;
use cleave_os::procfs::ProcessStat;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;

/// Time after which a server that does not answer is an error.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time that Postgres gets to end its child processes.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that a process gets to react to SIGSTOP. A thread that waits for the disk reacts only after that.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(60);

/// The program of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    Redis,
    Postgres,
    Nats,
    ZooKeeper,
}

impl Program {
    /// Returns true if its server can be started. Benchmarks leave out the others.
    pub fn is_installed(self) -> bool {
        find(self).is_some()
    }

    /// Returns the names or absolute paths of suitable executables, the preferred one first.
    fn names(self) -> &'static [&'static str] {
        match self {
            Self::Redis => &["redis-server", "valkey-server"],
            Self::Postgres => &["postgres"],
            Self::Nats => &["nats-server"],
            Self::ZooKeeper => &[zookeeper::JAR],
        }
    }
}

/// A running server.
#[derive(Debug)]
pub struct Server {
    program: Program,
    executable: PathBuf,
    /// Names and values in the syntax of the program.
    settings: Vec<(String, String)>,
    directory: TempDir,
    port: u16,
    /// `None` after [`Server::kill`].
    process: Option<Child>,
}

/// Starts Redis or Valkey, which writes every change to the disk before it answers.
///
/// `settings` are names and values as in `redis.conf`. They replace those of the test.
pub fn redis(settings: &[(&str, &str)]) -> Server {
    let durable = [("appendonly", "yes"), ("appendfsync", "always"), ("save", "")];
    Server::start(Program::Redis, &durable, settings)
}

/// Starts a Sentinel. `settings` are names and values as in `sentinel.conf`, such as `sentinel monitor`.
pub fn redis_sentinel(settings: &[(&str, &str)]) -> Server {
    Server::start(Program::Redis, &[], settings)
}

/// Starts Postgres with an empty database and its default durability. `settings` are names and values as in
/// `postgresql.conf`.
pub fn postgres(settings: &[(&str, &str)]) -> Server {
    Server::start(Program::Postgres, &[], settings)
}

/// Starts NATS with JetStream, which writes every message to the disk before it answers. Versions before 2.10 cannot do
/// that: they write to the disk every two minutes.
///
/// `settings` are names and values as in `nats-server.conf`; those of JetStream begin with `jetstream.`. They replace
/// those of the test.
pub fn nats(settings: &[(&str, &str)]) -> Server {
    Server::start(Program::Nats, &[("jetstream.sync_interval", "always")], settings)
}

/// Waits until SIGSTOP has stopped all threads of a process. One thread receives the signal. Until that one is scheduled,
/// the others still answer requests.
pub fn wait_until_stopped(process: u32) {
    let deadline = Instant::now() + FREEZE_TIMEOUT;
    let runs = |thread: fs::DirEntry| {
        let stat = ProcessStat::read(format!("{process}/task/{}", thread.file_name().display()));
        stat.is_some_and(|stat| stat.is_alive() && stat.state != 'T')
    };
    while fs::read_dir(format!("/proc/{process}/task")).is_ok_and(|threads| threads.flatten().any(runs)) {
        assert!(Instant::now() < deadline, "process {process} does not stop");
        pause();
    }
}

impl Server {
    fn start(program: Program, defaults: &[(&str, &str)], settings: &[(&str, &str)]) -> Self {
        let executable = find(program).unwrap_or_else(|| {
            let names = program.names().join("` or `");
            panic!("no `{names}` found; `cargo xtask test --install` installs it on Debian")
        });
        let replaced = |name: &str| settings.iter().any(|(other, _)| *other == name);
        let mut server = Self {
            program,
            executable,
            settings: defaults
                .iter()
                .filter(|(name, _)| !replaced(name))
                .chain(settings)
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            directory: tempfile::tempdir().expect("a temporary directory can be created"),
            port: reserve_address().port(),
            process: None,
        };
        if program == Program::Postgres {
            server.create_database();
        }
        if let Err(log) = server.launch() {
            panic!("`{}` does not start:\n{log}", server.executable.display());
        }
        server
    }

    /// Returns the address for clients.
    pub fn url(&self) -> String {
        let port = self.port;
        match self.program {
            Program::Redis => format!("redis://127.0.0.1:{port}"),
            Program::Postgres => format!("postgres://postgres@127.0.0.1:{port}/postgres"),
            Program::Nats => format!("nats://127.0.0.1:{port}"),
            Program::ZooKeeper => format!("zookeeper://127.0.0.1:{port}"),
        }
    }

    /// Returns host and port, as `127.0.0.1:2181`.
    pub fn host(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns true if the program can write every change to the disk before it answers. Only old versions of NATS
    /// cannot.
    pub fn is_durable(&self) -> bool {
        self.program != Program::Nats || can_sync_each_message(&self.executable)
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Stops the process and its children until [`Server::resume`], like a machine that hangs. Connections stay open.
    pub fn freeze(&self) {
        self.send_to_all(Signal::STOP);
    }

    /// Continues after [`Server::freeze`].
    pub fn resume(&self) {
        self.send_to_all(Signal::CONT);
    }

    /// Sends a signal to the process and then to its children.
    fn send_to_all(&self, signal: Signal) {
        let Some(process) = &self.process else { return };
        let send = |id: u32| {
            if let Some(pid) = i32::try_from(id).ok().and_then(Pid::from_raw) {
                // It may have ended in the meantime.
                let _ = kill_process(pid, signal);
            }
            if signal == Signal::STOP {
                wait_until_stopped(id);
            }
        };
        send(process.id());
        let processes = ProcessStat::read_all().into_iter();
        let children = processes.filter(|(_, stat)| stat.parent == process.id());
        children.for_each(|(id, _)| send(id));
    }

    /// Ends the process at once, like a crash. The data stays.
    pub fn kill(&mut self) {
        // A frozen process would not react.
        self.resume();
        let Some(mut process) = self.process.take() else {
            return;
        };
        if self.program == Program::Postgres {
            // This signal also ends the child processes. There is no checkpoint, so the next start recovers the data.
            let _ = kill_process(Pid::from_child(&process), Signal::QUIT);
            let deadline = Instant::now() + STOP_TIMEOUT;
            while matches!(process.try_wait(), Ok(None)) && Instant::now() < deadline {
                pause();
            }
        }
        let _ = process.kill();
        let _ = process.wait();
    }

    /// Ends the process if it runs, and starts it with the same data and port.
    pub fn restart(&mut self) {
        self.kill();
        if let Err(log) = self.launch() {
            panic!("`{}` does not start again:\n{log}", self.executable.display());
        }
    }

    /// Like [`Server::restart`], but without the data.
    pub fn restart_empty(&mut self) {
        self.kill();
        self.directory = tempfile::tempdir().expect("a temporary directory can be created");
        if self.program == Program::Postgres {
            self.create_database();
        }
        self.restart();
    }

    /// Starts the process and waits until it answers. The error is the end of its log.
    fn launch(&mut self) -> Result<(), String> {
        let log_path = self.directory.path().join("server.log");
        let log = File::create(&log_path).expect("the temporary directory is writable");
        let mut command = self.command();
        command
            .stdout(log.try_clone().expect("a file can be opened twice"))
            .stderr(log);
        let mut process = command
            .spawn()
            .map_err(|error| format!("start the process: {error}"))?;
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let runs = matches!(process.try_wait(), Ok(None));
            if runs && self.is_ready(&process) {
                self.process = Some(process);
                return Ok(());
            }
            if !runs || Instant::now() >= deadline {
                let _ = process.kill();
                let _ = process.wait();
                let log = fs::read(&log_path).unwrap_or_default();
                let end = &log[log.len().saturating_sub(2_000)..];
                return Err(String::from_utf8_lossy(end).into_owned());
            }
            pause();
        }
    }

    fn command(&self) -> Command {
        let is_java = self.program == Program::ZooKeeper;
        let mut command = self.new_command(if is_java { Path::new("java") } else { &self.executable });
        let port = self.port.to_string();
        let directory = self.directory.path();
        match self.program {
            Program::Redis if self.settings.iter().any(|(name, _)| name == "sentinel monitor") => {
                // A Sentinel needs a file, in which it keeps what it has learned.
                let config = directory.join("sentinel.conf");
                if !config.exists() {
                    let lines = self
                        .settings
                        .iter()
                        .map(|(name, value)| format!("{name} {value}"));
                    let text = lines.collect::<Vec<_>>().join("\n");
                    fs::write(&config, text).expect("the temporary directory is writable");
                }
                command
                    .arg(config)
                    .args(["--sentinel", "--bind", "127.0.0.1", "--port", &port]);
            }
            Program::Redis => {
                command.args(["--bind", "127.0.0.1", "--port", &port, "--dir"]);
                command.arg(directory);
                for (name, value) in &self.settings {
                    command.arg(format!("--{name}")).arg(value);
                }
            }
            Program::Postgres => {
                command.arg("-D").arg(self.data_path()).args(["-p", &port]);
                command.args([
                    "-c",
                    "listen_addresses=127.0.0.1",
                    "-c",
                    "unix_socket_directories=",
                ]);
                for (name, value) in &self.settings {
                    command.arg("-c").arg(format!("{name}={value}"));
                }
            }
            Program::Nats => {
                let config = directory.join("nats-server.conf");
                fs::write(&config, self.nats_config()).expect("the temporary directory is writable");
                command.arg("--config").arg(config);
            }
            Program::ZooKeeper => zookeeper::configure(self, &mut command),
        }
        command
    }

    /// Returns a command that runs in the temporary directory, as a user that the program accepts.
    fn new_command(&self, executable: &Path) -> Command {
        let mut command = Command::new(executable);
        command.current_dir(self.directory.path()).stdin(Stdio::null());
        // Cargo sets this for rustc, but Redis has the same allocator.
        command.env_remove("MALLOC_CONF");
        if self.program == Program::Postgres
            && let Some((user, group)) = postgres_user()
        {
            command.uid(user).gid(group);
        }
        command
    }

    fn data_path(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn create_database(&self) {
        if let Some((user, group)) = postgres_user() {
            std::os::unix::fs::chown(self.directory.path(), Some(user), Some(group))
                .expect("root can change the owner of its directory");
        }
        // The path of the server can be a link to the folder that also has `initdb`.
        let server = self.executable.canonicalize().expect("the file was just found");
        let output = self
            .new_command(&server.with_file_name("initdb"))
            .arg("-D")
            .arg(self.data_path())
            .args(["--username=postgres", "--auth=trust", "--encoding=UTF8"])
            .args(["--no-locale", "--no-sync"])
            .output()
            .expect("`initdb` can be started");
        assert!(
            output.status.success(),
            "`initdb` failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    fn nats_config(&self) -> String {
        let can_sync = can_sync_each_message(&self.executable);
        let mut server = format!("listen: \"127.0.0.1:{}\"\n", self.port);
        let mut jetstream = format!("store_dir: \"{}\"\n", self.data_path().display());
        for (name, value) in &self.settings {
            match name.strip_prefix("jetstream.") {
                // Older versions refuse the setting.
                Some("sync_interval") if !can_sync => {}
                Some(name) => jetstream.push_str(&format!("{name}: {value}\n")),
                None => server.push_str(&format!("{name}: {value}\n")),
            }
        }
        format!("{server}jetstream {{\n{jetstream}}}\n")
    }

    /// Returns true if the server answers clients.
    fn is_ready(&self, process: &Child) -> bool {
        match self.program {
            Program::Redis => self
                .first_answer(b"PING\r\n")
                .is_ok_and(|answer| answer == *b"+PONG"),
            Program::Nats => self.first_answer(b"").is_ok_and(|answer| answer == *b"INFO "),
            Program::ZooKeeper => zookeeper::is_ready(self),
            Program::Postgres => {
                // Its first line is the process id, and its eighth is the state.
                let file = fs::read_to_string(self.data_path().join("postmaster.pid")).unwrap_or_default();
                let lines: Vec<&str> = file.lines().map(str::trim).collect();
                let id = process.id().to_string();
                lines.first() == Some(&id.as_str()) && lines.get(7) == Some(&"ready")
            }
        }
    }

    /// Sends a request and returns the first bytes of the answer.
    fn first_answer(&self, request: &[u8]) -> io::Result<[u8; 5]> {
        let mut answer = [0; 5];
        self.request(request)?.read_exact(&mut answer)?;
        Ok(answer)
    }

    /// Sends a request over a new connection.
    fn request(&self, request: &[u8]) -> io::Result<TcpStream> {
        let mut connection = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        connection.set_read_timeout(Some(Duration::from_secs(5)))?;
        connection.write_all(request)?;
        Ok(connection)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Finds the program on `PATH` or where Debian installs it.
fn find(program: Program) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut folders: Vec<PathBuf> = std::env::split_paths(&path).collect();
    // Only root has this folder on its `PATH`.
    folders.push("/usr/sbin".into());
    if program == Program::Postgres {
        folders.extend(newest_postgres());
    }
    program
        .names()
        .iter()
        .flat_map(|name| folders.iter().map(move |folder| folder.join(name)))
        .find(|file| file.is_file())
}

/// Returns the folder with the programs of the newest Postgres that Debian's packages have installed.
fn newest_postgres() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    let folders = versions.filter_map(|folder| {
        let version: u32 = folder.file_name().to_str()?.parse().ok()?;
        Some((version, folder.path().join("bin")))
    });
    folders.max().map(|(_, folder)| folder)
}

/// Returns user and group for Postgres if this process runs as root, which Postgres refuses.
fn postgres_user() -> Option<(u32, u32)> {
    if !geteuid().is_root() {
        return None;
    }
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let find = |name: &str| {
        // The fields are name, password, user and group.
        let fields: Vec<&str> = users
            .lines()
            .map(|line| line.split(':').collect::<Vec<_>>())
            .find(|fields| fields.first() == Some(&name))?;
        let number = |index: usize| fields.get(index)?.parse::<u32>().ok();
        Some((number(2)?, number(3)?))
    };
    find("postgres").or_else(|| find("nobody"))
}

/// Returns true if NATS knows the setting `sync_interval`, which came with version 2.10.
fn can_sync_each_message(executable: &Path) -> bool {
    let output = Command::new(executable).arg("--version").output();
    let text =
        String::from_utf8(output.map_or_else(|_| Vec::new(), |output| output.stdout)).unwrap_or_default();
    // The text is like `nats-server: v2.10.4`.
    let mut numbers = text
        .split_once(": v")
        .map_or("", |(_, version)| version)
        .split('.')
        .map(|number| number.parse::<u32>().unwrap_or(u32::MAX));
    (numbers.next(), numbers.next()) >= (Some(2), Some(10))
}

fn pause() {
    std::thread::sleep(Duration::from_millis(5));
}
