//! Real ZooKeeper servers from Debian's package: a single one, or an ensemble of three.
//!
//! They run without the package's scripts and configuration, which listen on all addresses and enable JMX and the admin
//! server. Each start costs about a second of CPU time, so tests that do not disturb a server should share it.

use std::fs;
use std::io::Read;
use std::process::Command;
use std::time::Duration;

use super::{Program, Server, reserve_address};

/// The server, whose manifest names most of its libraries.
pub(super) const JAR: &str = "/usr/share/java/zookeeper.jar";
/// What the manifest lacks: without the first, there is no log; without the second, each TLS connection fails.
const FURTHER_JARS: &str = "/usr/share/java/slf4j-simple.jar:/usr/share/java/netty-codec.jar";

/// Time after which a question about the state of a server is given up. Callers ask again.
const REPORT_TIMEOUT: Duration = Duration::from_millis(250);

/// Options for a cheap start.
const JAVA_OPTIONS: [&str; 7] = [
    "-Xshare:auto",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",
    "-Xmx512m",
    "-Djava.net.preferIPv4Stack=true",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
];

const DEFAULTS: [(&str, &str); 5] = [
    ("admin.enableServer", "false"),
    ("jmx.log4j.disable", "true"),
    ("4lw.commands.whitelist", "srvr,mntr"),
    // All clients have the same address.
    ("maxClientCnxns", "0"),
    // In KiB. Each start begins a log file of this size.
    ("preAllocSize", "4096"),
];

/// Starts a single server, which writes every change to the disk before it answers. `settings` are names and values as
/// in `zoo.cfg`.
pub fn single(settings: &[(&str, &str)]) -> Server {
    Server::start(Program::ZooKeeper, &DEFAULTS, settings)
}

/// Starts three servers. They have not necessarily elected a leader yet: see [`leader`].
pub fn ensemble() -> Vec<Server> {
    let members = [(); 3].map(|()| {
        let (quorum, election) = (reserve_address(), reserve_address());
        format!("{quorum}:{}", election.port())
    });
    let start = |id| {
        single(&[
            ("myid", id),
            ("server.1", &members[0]),
            ("server.2", &members[1]),
            ("server.3", &members[2]),
            // A silent member is given up after 2.5 s, and sessions last up to the usual 40 s.
            ("tickTime", "500"),
            ("initLimit", "20"),
            ("syncLimit", "5"),
            ("maxSessionTimeout", "40000"),
        ])
    };
    ["1", "2", "3"].map(start).into()
}

/// Returns the URL of an engine that uses all of these servers.
pub fn url(servers: &[Server]) -> String {
    let hosts: Vec<String> = servers.iter().map(Server::host).collect();
    format!("zookeeper://{}", hosts.join(","))
}

/// Returns the position of the server that leads the others, if there is one.
pub fn leader(servers: &[Server]) -> Option<usize> {
    let leads = |server| report(server, "srvr").contains("Mode: leader");
    servers.iter().position(leads)
}

/// Returns the number of sessions that have neither ended nor expired.
pub fn sessions(server: &Server) -> Option<u32> {
    let report = report(server, "mntr");
    let number = report
        .lines()
        .find_map(|line| line.strip_prefix("zk_global_sessions"));
    number?.trim().parse().ok()
}

/// Returns the answer to one of ZooKeeper's commands of four letters. It is empty if the server does not answer.
fn report(server: &Server, command: &str) -> String {
    let mut answer = String::new();
    if let Ok(mut connection) = server.request(command.as_bytes()) {
        // A starting server can accept a connection that it never answers.
        let _ = connection.set_read_timeout(Some(REPORT_TIMEOUT));
        // What has arrived until an error is kept.
        let _ = connection.read_to_string(&mut answer);
    }
    answer
}

fn member_id(server: &Server) -> Option<&str> {
    let (_, id) = server.settings.iter().find(|(name, _)| name == "myid")?;
    Some(id)
}

/// Returns true if the server serves clients. A member of an ensemble only has to answer, because it needs the others.
pub(super) fn is_ready(server: &Server) -> bool {
    let report = report(server, "srvr");
    report.contains("Mode: ") || member_id(server).is_some() && report.contains("not currently serving")
}

/// Writes the configuration, and adds the arguments of `java`.
pub(super) fn configure(server: &Server, java: &mut Command) {
    let directory = server.directory.path();
    let mut lines = vec![
        format!("dataDir={}", directory.display()),
        "clientPortAddress=127.0.0.1".to_owned(),
        format!("clientPort={}", server.port),
    ];
    for (name, value) in &server.settings {
        if name.starts_with("jute.") {
            // These are only read from the properties of Java.
            java.arg(format!("-D{name}={value}"));
        } else {
            lines.push(format!("{name}={value}"));
        }
    }
    let config = directory.join("zoo.cfg");
    fs::write(&config, lines.join("\n")).expect("the temporary directory is writable");
    if let Some(id) = member_id(server) {
        fs::write(directory.join("myid"), id).expect("the temporary directory is writable");
    }
    java.args(JAVA_OPTIONS)
        .args(["-cp", &format!("{JAR}:{FURTHER_JARS}")])
        .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
        .arg(config);
}
