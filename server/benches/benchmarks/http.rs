//! HTTP through a handler, compared with `wasmtime serve` 48, which runs the same component: large bodies here, and
//! small requests in [`small`].
//!
//! Both servers are separate processes on loopback. The client reads the response while it sends the request, and
//! checks that nothing is missing.

mod small;

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::process::Process;
use crate::table::{Bound, Row, format_rounded, measure_paired};

/// Number of measurements of each server.
const ROUNDS: usize = 9;
/// Length of a request body: 100 MiB.
const BODY_BYTES: usize = 100 << 20;
const CHUNK_BYTES: usize = 1 << 20;
/// Number of bytes that are kept of a response.
const START_BYTES: usize = 1 << 10;
/// Timeout of a start, and of a step without progress.
const WATCHDOG: Duration = Duration::from_secs(60);
/// Name of the listener.
const LISTENER: &str = "ingress";

/// Paths of the component: it returns the number of bytes, or the body itself.
const UPLOAD: &str = "/length";
const ECHO: &str = "/";

/// Rows of the comparison, with their paths.
const ROWS: [(&str, &str); 2] = [("upload_vs_wasmtime", UPLOAD), ("echo_vs_wasmtime", ECHO)];

/// Runs all benchmarks of `http`.
pub fn rows() -> Vec<Row> {
    let directory = tempfile::tempdir().expect("a directory for home");
    let component = component();
    let cleave = cleave(directory.path(), &component);
    // Before the comparison, because a server keeps memory for later requests.
    let growth = growth_mb(&cleave);
    let mut rows: Vec<Row> = match wasmtime(&component, &[]) {
        Ok(wasmtime) => ROWS
            .map(|(name, path)| compare(name, path, &cleave, &wasmtime))
            .into(),
        Err(reason) => ROWS.map(|(name, _)| Row::not_compared(name, reason)).into(),
    };
    rows.extend(small::rows(&cleave, &component));
    rows.push(Row {
        name: "body_mb",
        value: growth,
        limit: Bound::AtMost(32.0),
        target: 16.0,
        detail: format!(
            "{} MB more resident memory while bodies of 100 MiB pass through a new server",
            format_rounded(growth)
        ),
    });
    rows
}

fn compare(name: &'static str, path: &str, cleave: &Process, wasmtime: &Process) -> Row {
    let mb_per_s = |server: &Process| BODY_BYTES as f64 / 1e6 / send_body(server, path, || {}).as_secs_f64();
    let measured = measure_paired(ROUNDS, || mb_per_s(cleave), || mb_per_s(wasmtime));
    measured.row(
        name,
        Bound::AtLeast(0.8),
        1.0,
        ("Cleave", "wasmtime serve", "MB/s"),
    )
}

/// Returns the growth of a server's resident memory while bodies pass through it, in MB.
fn growth_mb(server: &Process) -> f64 {
    let before = server.resident_mb();
    let mut largest = before;
    for (_, path) in ROWS {
        send_body(server, path, || largest = largest.max(server.resident_mb()));
    }
    largest - before
}

fn component() -> PathBuf {
    let components = std::env::var_os("CLEAVE_COMPONENTS");
    let components = components.expect("`cargo xtask bench` says where components are");
    Path::new(&components).join("guests/http-echo.wasm")
}

/// Starts Cleave with the component as its only handler.
fn cleave(directory: &Path, component: &Path) -> Process {
    let folder = directory.join("data/handlers");
    std::fs::create_dir_all(&folder).expect("a folder for the handlers");
    std::fs::copy(component, folder.join("echo.wasm")).expect("a copy of the component");
    std::fs::write(directory.join("cleave.toml"), "[ingress]\nroot = \"echo\"\n").expect("its rules");
    let cleave = Process::cleave(directory, &[LISTENER]);
    let began = Instant::now();
    // The listener is open before the handler is compiled.
    while !exchange(&cleave, "/status/204", 0, || {})
        .start
        .starts_with("HTTP/1.1 204")
    {
        assert!(began.elapsed() < WATCHDOG, "the handler serves");
        std::thread::sleep(Duration::from_millis(20));
    }
    cleave
}

/// Starts `wasmtime serve` with these options. The error is the reason why it cannot be compared.
fn wasmtime(component: &Path, options: &[&str]) -> Result<Process, &'static str> {
    let version = Command::new("wasmtime").arg("--version").output();
    if !version.is_ok_and(|output| output.stdout.starts_with(b"wasmtime 52.")) {
        return Err(
            "`wasmtime` 52 is not installed; `cargo install --locked wasmtime-cli --version ^52` installs it",
        );
    }
    let mut child = Command::new("wasmtime")
        .args(["serve", "--addr", "127.0.0.1:0"])
        .args(options)
        .arg(component)
        .stderr(Stdio::piped())
        .spawn()
        .expect("wasmtime starts");
    let stderr = child.stderr.take().expect("its messages are piped");
    let mut lines = BufReader::new(stderr).lines().map_while(Result::ok);
    let url = lines.find_map(|line| Some(line.strip_prefix("Serving HTTP on ")?.to_owned()));
    // The remaining output is read, so that it cannot fill the pipe.
    std::thread::spawn(move || lines.for_each(drop));
    let url = url.expect("wasmtime prints its URL");
    Ok(Process::from_child(child, LISTENER, url))
}

/// Sends a large body and returns the time until the response is complete. `watch` is called after each sent chunk.
fn send_body(server: &Process, path: &str, watch: impl FnMut()) -> Duration {
    let began = Instant::now();
    let Received { start, bytes } = exchange(server, path, BODY_BYTES, watch);
    let elapsed = began.elapsed();
    let is_complete = match path {
        UPLOAD => start.contains(&BODY_BYTES.to_string()),
        _ => bytes > BODY_BYTES,
    };
    assert!(
        start.starts_with("HTTP/1.1 200") && is_complete,
        "{path}: {bytes} bytes: {start}"
    );
    elapsed
}

/// Returns the host and port of a server.
fn address(server: &Process) -> &str {
    let url = server.url(LISTENER).trim_end_matches('/');
    url.strip_prefix("http://").expect("an HTTP server")
}

/// What a client received.
struct Received {
    /// The beginning of the response.
    start: String,
    bytes: usize,
}

/// Sends a request with a body of this length, and receives the response at the same time.
fn exchange(server: &Process, path: &str, length: usize, mut watch: impl FnMut()) -> Received {
    let address = address(server);
    let mut stream = TcpStream::connect(address).expect("the server accepts connections");
    for limited in [
        stream.set_read_timeout(Some(WATCHDOG)),
        stream.set_write_timeout(Some(WATCHDOG)),
    ] {
        limited.expect("a socket has timeouts");
    }
    let response = stream.try_clone().expect("a second handle of the socket");
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n"
    );
    std::thread::scope(|scope| {
        let receiving = scope.spawn(|| receive(response));
        stream
            .write_all(head.as_bytes())
            .expect("the server reads the head");
        let chunk = vec![7; CHUNK_BYTES];
        for _ in 0..length / CHUNK_BYTES {
            stream.write_all(&chunk).expect("the server reads the body");
            watch();
        }
        receiving.join().expect("the response arrives")
    })
}

/// Reads until the server closes the connection.
fn receive(mut response: TcpStream) -> Received {
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut received = Received {
        start: String::new(),
        bytes: 0,
    };
    loop {
        let read = response.read(&mut buffer).expect("the server answers in time");
        if read == 0 {
            return received;
        }
        received.bytes += read;
        if received.start.len() < START_BYTES {
            let part = &buffer[..read.min(START_BYTES)];
            received.start.push_str(&String::from_utf8_lossy(part));
        }
    }
}
