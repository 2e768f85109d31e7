//! `Hosts`: three hosts on one network, each in a network namespace of its own.
//!
//! A bridge in a fourth namespace connects them, so the network of the machine itself stays as it is. Packets get lost as
//! in a real network: silently, in one direction or in both. Dropping the hosts removes everything.
//!
//! This needs root and `ip`, which tests declare with `#[ignore = "needs namespaces"]`.

use std::fs::File;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::command::{CommandOutput, finish};
use super::logged_process::cleave_command;
use super::port_forwarder::PortForwarder;
use super::wait_for;

/// Folder in which `ip` names namespaces.
const NAMESPACES: &str = "/run/netns";
/// Start of the names of all namespaces, before the process id of the test.
const PREFIX: &str = "cleave-";
/// Namespace of the bridge.
const SWITCH: &str = "switch";
/// MAC address that no interface has.
const NOWHERE: &str = "02:00:00:00:00:01";

/// Number of networks that this process has created.
static CREATED: AtomicU32 = AtomicU32::new(0);

/// A host. The letter is its name and that of its machine in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Host {
    A = 1,
    B,
    C,
}

impl Host {
    const ALL: [Self; 3] = [Self::A, Self::B, Self::C];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::A => "a",
            Self::B => "b",
            Self::C => "c",
        }
    }

    /// Returns its IPv4 address with a port.
    pub(crate) fn address(self, port: u16) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::new(10, 213, 0, self as u8), port))
    }

    /// Returns its IPv6 address with a port.
    pub(crate) fn address_v6(self, port: u16) -> SocketAddr {
        SocketAddr::from((Ipv6Addr::new(0xfd21, 3, 0, 0, 0, 0, 0, self as u16), port))
    }
}

/// The hosts, and the bridge between them.
#[derive(Debug)]
pub(crate) struct Hosts {
    /// Start of the names of their namespaces.
    prefix: String,
    /// Sockets of emulated wires.
    directory: TempDir,
    /// Processes of emulated wires, which end when their standard input closes.
    wires: Vec<Child>,
}

impl Hosts {
    /// Creates the hosts. Panics if that is not possible here.
    pub(crate) fn create() -> Self {
        remove_leftovers();
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        let hosts = Self {
            prefix: format!("{PREFIX}{}-{number}-", std::process::id()),
            directory: tempfile::tempdir().expect("a directory for the wires"),
            wires: Vec::new(),
        };
        hosts.connect_all().expect("the hosts can be created");
        hosts
    }

    fn connect_all(&self) -> Result<(), String> {
        ip(&["netns", "add", &self.namespace(SWITCH)])?;
        self.ip(SWITCH, "link add bridge type bridge")?;
        self.ip(SWITCH, "link set bridge up")?;
        for host in Host::ALL {
            let name = host.name();
            let namespace = self.namespace(host.name());
            ip(&["netns", "add", &namespace])?;
            self.ip(name, "link set lo up")?;
            let wire = format!("link add port-{name} type veth peer name eth0 netns {namespace}");
            self.ip(SWITCH, &wire)?;
            self.plug_in(host)?;
        }
        Ok(())
    }

    /// Connects the interface of a host to the bridge and gives it its addresses.
    fn plug_in(&self, host: Host) -> Result<(), String> {
        let name = host.name();
        self.ip(SWITCH, &format!("link set port-{name} master bridge up"))?;
        self.ip(name, "link set eth0 up")?;
        self.ip(name, &format!("addr add {}/24 dev eth0", host.address(0).ip()))?;
        // Without `nodad`, the address could be used only after a second.
        let v6 = host.address_v6(0).ip();
        self.ip(name, &format!("addr add {v6}/64 dev eth0 nodad"))
    }

    /// Returns the command that runs another one on a host, as the same process.
    pub(super) fn launcher(&self, host: Host) -> Vec<String> {
        let namespace = self.namespace(host.name());
        ["ip", "netns", "exec", &namespace].map(str::to_owned).into()
    }

    /// Runs `cleave` on a host to its end, with an access token.
    pub(crate) fn cleave(&self, host: Host, token: &str, arguments: &[&str]) -> CommandOutput {
        let mut command = cleave_command(&self.launcher(host));
        command
            .args(arguments)
            .env("CLEAVE_TOKEN", token)
            .stdin(Stdio::null());
        finish(&mut command)
    }

    /// Makes a port on loopback of a host available at the same address here.
    pub(super) fn forward_port(&self, host: Host) -> PortForwarder {
        let namespace = Path::new(NAMESPACES).join(self.namespace(host.name()));
        PortForwarder::start(File::open(namespace).expect("the host exists"))
    }

    /// Loses all packets to and from a host.
    pub(crate) fn isolate(&self, host: Host) {
        self.change(SWITCH, &format!("link set port-{} nomaster", host.name()));
    }

    /// Ends the isolation of a host.
    pub(crate) fn reconnect(&self, host: Host) {
        self.change(SWITCH, &format!("link set port-{} master bridge", host.name()));
    }

    /// Loses all packets from one host to another, but none in the other direction.
    pub(crate) fn cut(&self, from: Host, to: Host) {
        for address in [to.address(0).ip(), to.address_v6(0).ip()] {
            let entry = format!("neigh replace {address} lladdr {NOWHERE} dev eth0 nud permanent");
            self.change(from.name(), &entry);
        }
    }

    /// Ends the loss of packets from one host to another.
    pub(crate) fn mend(&self, from: Host, to: Host) {
        for address in [to.address(0).ip(), to.address_v6(0).ip()] {
            self.change(from.name(), &format!("neigh del {address} dev eth0"));
        }
    }

    /// Delays all packets of a host by 15 to 25 ms in each direction, and loses 1 % of them. Panics if neither the
    /// kernel nor vde can do that. Connections of the host break.
    pub(crate) fn slow_down(&mut self, host: Host) {
        let delay = |interface: &str| format!("qdisc add dev {interface} root netem delay 20ms 5ms loss 1%");
        let name = host.name();
        let port = format!("port-{}", host.name());
        if self.tc(SWITCH, &delay(&port)).is_ok() {
            self.tc(name, &delay("eth0"))
                .expect("both directions can be delayed");
        } else {
            self.replace_wire(host).expect("vde can delay packets");
        }
    }

    /// Replaces the wire of a host by two virtual switches with a filter between them.
    fn replace_wire(&mut self, host: Host) -> Result<(), String> {
        let name = host.name();
        self.ip(SWITCH, &format!("link del port-{name}"))?;
        let ends = [(SWITCH, format!("port-{name}")), (name, "eth0".to_owned())];
        let mut sockets = Vec::new();
        for (at, interface) in ends {
            let socket = self.directory.path().join(format!("{name}-{interface}"));
            let mut switch = Command::new("ip");
            switch
                .args(["netns", "exec", &self.namespace(at), "vde_switch"])
                .args(["-t", &interface, "-s"])
                .arg(&socket);
            self.start_wire(&mut switch)?;
            wait_for("a virtual switch", || {
                if socket.join("ctl").exists() {
                    Ok(())
                } else {
                    Err(format!("{} does not exist", socket.display()))
                }
            });
            sockets.push(socket.display().to_string());
        }
        self.plug_in(host)?;
        let mut filter = Command::new("wirefilter");
        filter.args(["-d", "20+5", "-l", "1", "-v", &sockets.join(":")]);
        self.start_wire(&mut filter)
    }

    fn start_wire(&mut self, command: &mut Command) -> Result<(), String> {
        let started = command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        self.wires
            .push(started.map_err(|error| format!("{command:?}: {error}"))?);
        Ok(())
    }

    fn namespace(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Changes the network. That works, because creating it did.
    #[track_caller]
    fn change(&self, at: &str, arguments: &str) {
        self.ip(at, arguments).expect("the network can be changed");
    }

    /// Runs `ip` in a namespace.
    fn ip(&self, at: &str, arguments: &str) -> Result<(), String> {
        let namespace = self.namespace(at);
        let arguments: Vec<&str> = ["-n", &namespace]
            .into_iter()
            .chain(arguments.split(' '))
            .collect();
        ip(&arguments)
    }

    fn tc(&self, at: &str, arguments: &str) -> Result<(), String> {
        let mut command = Command::new("tc");
        command
            .args(["-n", &self.namespace(at)])
            .args(arguments.split(' '));
        run(&mut command)
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for wire in &mut self.wires {
            drop(wire.stdin.take());
            let _ = wire.wait();
        }
        for name in Host::ALL.map(Host::name).into_iter().chain([SWITCH]) {
            // Fails if it could not be created.
            let _ = ip(&["netns", "del", &self.namespace(name)]);
        }
    }
}

fn ip(arguments: &[&str]) -> Result<(), String> {
    run(Command::new("ip").args(arguments))
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(format!(
            "{command:?}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        ))
    }
}

/// Removes the namespaces of tests that were killed, and ends the processes there.
fn remove_leftovers() {
    for entry in std::fs::read_dir(NAMESPACES).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let process = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
        let process = process.and_then(|process| process.parse::<u32>().ok());
        if process.is_some_and(|process| !Path::new(&format!("/proc/{process}")).exists()) {
            let processes = Command::new("ip").args(["netns", "pids", &name]).output();
            let processes = processes.map(|output| output.stdout).unwrap_or_default();
            let ids = String::from_utf8_lossy(&processes);
            for id in ids
                .lines()
                .filter_map(|line| Pid::from_raw(line.trim().parse().ok()?))
            {
                // It may have ended in the meantime.
                let _ = kill_process(id, Signal::KILL);
            }
            // Another test may be faster.
            let _ = ip(&["netns", "del", &name]);
        }
    }
}
