//! `Process`: a measured server in its own process and directory.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cleave_os::procfs::{self, ProcessStat};

/// With this variable, each error of Wasmtime captures a backtrace, even one that ends an instance normally.
pub const BACKTRACE_VARIABLE: &str = "RUST_BACKTRACE";

/// A running server. Dropping it stops the process.
pub struct Process {
    child: Child,
    /// Names and URLs of its listeners, such as `http://127.0.0.1:1234`.
    listeners: Vec<(String, String)>,
}

impl Process {
    /// Starts `cleave up` with the `cleave.toml` of the directory. Returns when the URLs of these listeners are known.
    pub fn cleave(directory: &Path, names: &[&str]) -> Self {
        let binary = std::env::var_os("CLEAVE_BENCH_BINARY").map_or_else(|| program("cleave"), PathBuf::from);
        let mut child = Command::new(binary)
            .current_dir(directory)
            .args(["up", "--ui", "127.0.0.1:0", "--ingress", "127.0.0.1:0"])
            // No run may find what an earlier one has cached.
            .env("XDG_CACHE_HOME", directory.join("cache"))
            .env_remove(BACKTRACE_VARIABLE)
            .stderr(Stdio::piped())
            .spawn()
            .expect("home starts");
        let stderr = child.stderr.take().expect("its messages are piped");
        let mut lines = BufReader::new(stderr).lines().map_while(Result::ok);
        let mut urls: Vec<(String, String)> = Vec::new();
        while let Some(missing) = names
            .iter()
            .find(|wanted| urls.iter().all(|(name, _)| name != **wanted))
        {
            let line = lines.next();
            let line = line
                .unwrap_or_else(|| panic!("the home node ended before it printed the URL of `{missing}`"));
            let words: Vec<&str> = line.split_whitespace().collect();
            if let ["cleave:", name, url] = words.as_slice()
                && url.starts_with("http://")
            {
                urls.push(((*name).to_owned(), (*url).to_owned()));
            }
        }
        // The remaining output is read, so that it cannot fill the pipe.
        std::thread::spawn(move || lines.for_each(drop));
        Self {
            child,
            listeners: urls,
        }
    }

    /// Starts the shop in an empty directory, with the listeners `Cleave` and `ingress`. Returns when it serves.
    pub fn shop(directory: &Path) -> Self {
        const RULES: &str =
            "[ingress]\nroot = \"frontend\"\n[edge.\"checkout -> shop:email/email\"]\nvia = \"queue\"\n";
        copy_components(directory);
        std::fs::write(directory.join("cleave.toml"), RULES).expect("the shop's rules");
        let shop = Self::cleave(directory, &["Cleave", "ingress"]);
        shop.place("together");
        shop
    }

    /// Changes the placement of the shop, and waits until it is applied.
    pub fn place(&self, placement: &str) {
        self.command(&["place", placement]);
    }

    /// Runs a command of `cleave` for this node.
    pub fn command(&self, arguments: &[&str]) {
        let ended = Command::new(program("cleave"))
            .args(arguments)
            .args(["--server", self.url("Cleave")])
            .stdout(Stdio::null())
            .status();
        assert!(
            ended.is_ok_and(|status| status.success()),
            "`cleave {}` failed",
            arguments.join(" ")
        );
    }

    /// Starts a server that prints its address, and ends when its standard input closes.
    pub fn native(command: &mut Command, name: &str) -> Self {
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = piped.spawn().expect("the native server starts");
        let mut address = String::new();
        BufReader::new(child.stdout.take().expect("its output is piped"))
            .read_line(&mut address)
            .expect("it says where it is");
        Self::from_child(child, name, format!("http://{}", address.trim()))
    }

    /// Wraps another running server and its URL.
    pub fn from_child(child: Child, name: &str, url: String) -> Self {
        Self {
            child,
            listeners: vec![(name.to_owned(), url)],
        }
    }

    /// Kills the process and waits for its end.
    pub fn stop(&mut self) {
        // Both fail only if it has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Returns the URL of a listener.
    pub fn url(&self, listener: &str) -> &str {
        let found = self.listeners.iter().find(|(name, _)| name == listener);
        found.map_or_else(
            || panic!("the URL of the listener `{listener}` is unknown"),
            |(_, url)| url,
        )
    }

    /// Returns its CPU time and that of its running child processes so far.
    pub fn cpu_ns(&self) -> f64 {
        self.ids().filter_map(cleave_os::process_cpu_seconds).sum::<f64>() * 1e9
    }

    /// Returns the same with its children that have ended, such as compilers. Those count in ticks of the kernel.
    pub fn total_cpu_ns(&self) -> f64 {
        let ended = cleave_os::system().ended_children_cpu_seconds(self.child.id());
        self.cpu_ns() + ended.expect("it runs") * 1e9
    }

    /// Returns its process ID and those of its children.
    fn ids(&self) -> impl Iterator<Item = u32> {
        let own = self.child.id();
        ProcessStat::read_all()
            .into_iter()
            .filter(move |(id, process)| *id == own || process.parent == own)
            .map(|(id, _)| id)
    }

    /// Returns how often the threads of these processes have gone to sleep so far.
    pub fn wake_ups(&self) -> f64 {
        self.sum_of_threads(|thread| {
            let status = thread.join("status");
            procfs::field(status.to_str()?, "voluntary_ctxt_switches")?
                .parse()
                .ok()
        })
    }

    fn sum_of_threads(&self, read: impl Fn(&Path) -> Option<f64>) -> f64 {
        self.ids()
            .filter_map(|id| std::fs::read_dir(format!("/proc/{id}/task")).ok())
            .flat_map(Iterator::flatten)
            .filter_map(|thread| read(&thread.path()))
            .sum()
    }

    /// Returns the resident memory in MB.
    pub fn resident_mb(&self) -> f64 {
        let bytes = cleave_os::system()
            .resident_bytes(self.child.id())
            .expect("it runs");
        bytes as f64 / 1e6
    }

    /// Returns the proportional set size of these processes in MB.
    pub fn proportional_mb(&self) -> f64 {
        let bytes = self.ids().filter_map(|id| cleave_os::system().memory_bytes(id));
        bytes.sum::<u64>() as f64 / 1e6
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Copies the built components into the handlers folder of a data directory.
pub fn copy_components(directory: &Path) {
    let folder = directory.join("data/handlers");
    std::fs::create_dir_all(&folder).expect("a folder for the handlers");
    for entry in std::fs::read_dir(components())
        .expect("built components")
        .flatten()
    {
        let file = entry.path();
        if file.extension().is_some_and(|extension| extension == "wasm") {
            std::fs::copy(&file, folder.join(entry.file_name())).expect("a copy");
        }
    }
}

/// Returns a built component, such as `guests/sql-client`.
pub fn read_component(name: &str) -> Vec<u8> {
    let file = components().join(format!("{name}.wasm"));
    std::fs::read(&file).unwrap_or_else(|error| panic!("cannot read `{}`: {error}", file.display()))
}

fn components() -> PathBuf {
    let folder = std::env::var_os("CLEAVE_COMPONENTS");
    folder
        .expect("`cargo xtask bench` says where components are")
        .into()
}

/// Writes a file below a directory, with the folders that it needs.
pub fn write_file(directory: &Path, path: &str, content: &[u8]) {
    let path = directory.join(path);
    let created = std::fs::create_dir_all(path.parent().expect("it is in the directory"));
    created
        .and_then(|()| std::fs::write(path, content))
        .expect("the directory is writable");
}

/// Returns the path of another built program.
pub fn program(name: &str) -> PathBuf {
    let folder =
        std::env::var_os("CLEAVE_BENCH_PROGRAMS").expect("`cargo xtask bench` says where programs are");
    PathBuf::from(folder).join(name)
}
