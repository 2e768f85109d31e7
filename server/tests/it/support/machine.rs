//! `JoinedMachine`: `cleave join` with its own data directory, and an address of its own on loopback.
//!
//! To its cluster it looks like another machine. It compiles only components that no home node has compiled before it.
//! Dropping it kills the agent, and its nodes end with it.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitStatus;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::machines::{CreatedMachineToken, Machine, MachineState};
use serde_json::json;
use tempfile::TempDir;

use super::client::Req;
use super::home::{Home, copy_code_cache_to};
use super::hosts::{Host, Hosts};
use super::logged_process::{LoggedProcess, cleave_command};
use super::process::{children_of, is_alive, send_signal};
use super::wait_for;

/// Returns an address on loopback that no other test process uses. `host` is 1 to 3; the ports of two clusters must be
/// 100 apart.
pub(crate) fn cluster_address(host: u8, port: u16) -> SocketAddr {
    assert!((1..=3).contains(&host), "{host} needs more than two bits");
    // A process id has up to 22 bits, and 24 bits of an address on loopback are free.
    let ip = 0x7f00_0000 | ((std::process::id() << 2) & 0x00ff_ffff) | u32::from(host);
    SocketAddr::from((Ipv4Addr::from(ip), port))
}

/// Returns true if home can use a machine.
pub(crate) fn is_ready(machine: &Machine) -> bool {
    machine.state == MachineState::Ready
}

/// Returns true if home has given up a machine.
pub(crate) fn is_lost(machine: &Machine) -> bool {
    machine.state == MachineState::Lost
}

/// A machine of a cluster, with its agent.
#[derive(Debug)]
pub(crate) struct JoinedMachine {
    name: &'static str,
    /// Program that starts the agent on another host.
    launcher: Vec<String>,
    directory: TempDir,
    arguments: Vec<String>,
    running: Option<LoggedProcess>,
    /// True while its processes are stopped.
    is_frozen: bool,
}

impl JoinedMachine {
    /// Joins the cluster of a home node with a new token.
    pub(crate) fn join(home: &Home, name: &'static str, listen: SocketAddr) -> Self {
        Self::join_with(Vec::new(), home, name, listen)
    }

    /// Joins on a host of a test network, after which the machine is named.
    pub(crate) fn join_on(hosts: &Hosts, host: Host, home: &Home, listen: SocketAddr) -> Self {
        Self::join_with(hosts.launcher(host), home, host.name(), listen)
    }

    /// Joins on a host whose disk has space for the certificate, but not for compiled code.
    pub(crate) fn join_with_full_disk(hosts: &Hosts, host: Host, home: &Home, listen: SocketAddr) -> Self {
        // Nobody else sees the small disk, because `ip netns exec` gives each process its own mounts.
        let mount = "mount -t tmpfs -o size=64k,mode=700 tmpfs data && exec \"$0\" \"$@\"";
        let mut launcher = hosts.launcher(host);
        launcher.extend(["sh", "-c", mount].map(str::to_owned));
        Self::join_with(launcher, home, host.name(), listen)
    }

    fn join_with(launcher: Vec<String>, home: &Home, name: &'static str, listen: SocketAddr) -> Self {
        let create = Req::to(&endpoints::CREATE_MACHINE_TOKEN).json(&json!({ "name": name }));
        let created: CreatedMachineToken = home.api.send(create).expect();
        let listen = listen.to_string();
        let arguments = [created.home.as_str(), "--name", name, "--listen", listen.as_str()];
        let directory = tempfile::tempdir().expect("a directory for the agent");
        std::fs::create_dir(directory.path().join("data")).expect("a data directory");
        copy_code_cache_to(&directory.path().join("data/code"));
        let mut machine = Self {
            name,
            launcher,
            directory,
            arguments: arguments.map(str::to_owned).into(),
            running: None,
            is_frozen: false,
        };
        machine.start_with(&["--token", &created.token]);
        machine
    }

    /// Starts the agent again, with the certificate that it got before.
    pub(crate) fn restart(&mut self) {
        self.start_with(&[]);
    }

    /// Starts the agent again at another address.
    pub(crate) fn restart_at(&mut self, listen: SocketAddr) {
        *self
            .arguments
            .last_mut()
            .expect("the last argument is the address") = listen.to_string();
        self.restart();
    }

    /// Returns the data directory.
    pub(crate) fn data(&self) -> std::path::PathBuf {
        self.directory.path().join("data")
    }

    fn start_with(&mut self, more: &[&str]) {
        assert!(self.running.is_none(), "the agent still runs");
        let mut command = cleave_command(&self.launcher);
        command
            .arg("join")
            .args(&self.arguments)
            .args(more)
            .args(["--data", "data"])
            .current_dir(self.directory.path());
        self.running = Some(LoggedProcess::start(&mut command));
    }

    fn pid(&self) -> u32 {
        self.running.as_ref().expect("the agent runs").child.id()
    }

    /// Sends a signal to the agent.
    pub(crate) fn signal(&self, signal: i32) {
        send_signal(self.pid(), signal);
    }

    /// Stops the agent and its nodes, as a suspended virtual machine.
    pub(crate) fn freeze(&mut self) {
        self.is_frozen = true;
        // The agent stops first. A node that is stopped before its `exec` would keep the agent from stopping.
        self.signal(libc::SIGSTOP);
        self.signal_nodes(libc::SIGSTOP);
    }

    /// Continues after [`JoinedMachine::freeze`].
    pub(crate) fn resume(&mut self) {
        self.is_frozen = false;
        self.signal_nodes(libc::SIGCONT);
        self.signal(libc::SIGCONT);
    }

    fn signal_nodes(&self, signal: i32) {
        for node in children_of(self.pid()) {
            send_signal(node, signal);
        }
    }

    /// Waits until the agent has no nodes.
    pub(crate) fn wait_without_nodes(&self) {
        wait_for(&format!("`{}` to end its nodes", self.name), || {
            let nodes = children_of(self.pid());
            if nodes.is_empty() { Ok(()) } else { Err(format!("{nodes:?}")) }
        });
    }

    /// Kills the agent, as a loss of power would.
    pub(crate) fn kill(&mut self) {
        self.running.take().expect("the agent runs").kill();
    }

    /// Waits until the agent has ended by itself. Returns its exit status and its log.
    pub(crate) fn wait_end(&mut self) -> (ExitStatus, String) {
        let mut running = self.running.take().expect("the agent runs");
        let status = wait_for("the agent to end", || {
            running.final_status().ok_or_else(|| running.tail())
        });
        (status, running.tail())
    }

    /// Waits until home shows the machine as wanted.
    #[track_caller]
    pub(crate) fn wait(&self, home: &Home, what: &str, wanted: impl Fn(&Machine) -> bool) -> Machine {
        wait_for(&format!("`{}` to be {what}", self.name), || {
            let machines = home.api.fetch(&endpoints::MACHINES).items;
            let found = machines.iter().find(|machine| machine.name.as_str() == self.name);
            match found.filter(|machine| wanted(machine)) {
                Some(machine) => Ok(machine.clone()),
                None => Err(format!("{machines:?}")),
            }
        })
    }
}

impl Drop for JoinedMachine {
    fn drop(&mut self) {
        if self.is_frozen {
            // Stopped nodes would not notice the end of their agent.
            self.resume();
        }
        let Some(mut running) = self.running.take() else {
            return;
        };
        let children = children_of(running.child.id());
        running.kill();
        if std::thread::panicking() {
            eprintln!(
                "--- the end of the log of `{}` ---\n{}",
                self.name,
                running.tail()
            );
            return;
        }
        wait_for("the nodes to end with their agent", || {
            if children.iter().any(|pid| is_alive(*pid)) {
                Err(format!("{children:?}"))
            } else {
                Ok(())
            }
        });
    }
}
