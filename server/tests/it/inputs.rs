//! Unusual but harmless use of files, terminals and connections: logs that nobody reads, text encodings of editors,
//! forwarded ports, and half-closed or idle connections.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::process::{Child, ChildStderr, Command, Stdio};

use http::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{
    Client, ClosedPort, Home, Req, cleave, command_with_hangup, component, send_signal, wait_for,
};

/// A home node started through a shell. The test reads its log.
struct ShellHome {
    directory: TempDir,
    child: Child,
    log: Option<BufReader<ChildStderr>>,
    api: Client,
    ingress: Client,
}

impl ShellHome {
    /// Starts the home node. The shell runs `prelude` first.
    fn start(prelude: &str, components: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a directory for home");
        let folder = directory.path().join("data/handlers");
        std::fs::create_dir_all(&folder).expect("the handlers' folder");
        for name in components {
            let file = component(name);
            let target = folder.join(file.file_name().expect("a component has a name"));
            std::fs::copy(&file, target).expect("the folder takes a file");
        }
        let mut child = command_with_hangup("sh")
            .args([
                "-c",
                &format!("{prelude}exec \"$0\" \"$@\""),
                env!("CARGO_BIN_EXE_cleave"),
            ])
            .args([
                "up",
                "--data",
                "data",
                "--ui",
                "127.0.0.1:0",
                "--ingress",
                "127.0.0.1:0",
            ])
            .current_dir(directory.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary under test starts");
        let mut log = BufReader::new(child.stderr.take().expect("stderr is piped"));
        let mut client = |mark: &str| {
            let mut line = String::new();
            while !line.starts_with(mark) {
                line.clear();
                let read = log.read_line(&mut line).expect("home speaks UTF-8");
                assert!(read > 0, "home ended before it printed `{mark}`");
            }
            Client::new(line.trim_start_matches(mark).trim())
        };
        let (api, ingress) = (
            client("cleave: Cleave   http://"),
            client("cleave: ingress  http://"),
        );
        Self {
            directory,
            child,
            log: Some(log),
            api,
            ingress,
        }
    }

    fn folder(&self) -> std::path::PathBuf {
        self.directory.path().join("data/handlers")
    }

    fn wait_call(&self, function: &str, args: &Value, expected: &Value) {
        let request = || Req::new(Method::POST, &format!("/api/v1/call/{function}"));
        wait_for(function, || {
            let response = self.api.send(request().json(&json!({ "args": args })));
            let result = serde_json::from_slice(&response.body).unwrap_or(Value::Null)["result"].clone();
            (result == *expected).then_some(()).ok_or_else(|| response.text())
        });
    }

    /// Sends a signal until the home node ends, like a terminal that closes.
    fn end(&mut self, signal: i32) -> Option<i32> {
        send_signal(self.child.id(), signal);
        let ended = wait_for("home to end", || match self.child.try_wait() {
            Ok(Some(status)) => Ok(status),
            other => {
                if signal == libc::SIGHUP {
                    send_signal(self.child.id(), signal);
                }
                Err(format!("{other:?}"))
            }
        });
        ended.code()
    }
}

impl Drop for ShellHome {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
#[ignore = "needs components"]
fn runs_and_stops_with_a_closed_log() {
    for signal in [libc::SIGINT, libc::SIGHUP] {
        let mut home = ShellHome::start("", &["examples/hello"]);
        home.wait_call(
            "example:hello/greeter/greet",
            &json!(["Ada"]),
            &json!("Hello, Ada!"),
        );
        drop(home.log.take());
        // Each of these actions logs a line.
        std::fs::write(home.folder().join("broken.wasm"), "x").unwrap();
        std::fs::copy(component("catalog"), home.folder().join("catalog.wasm")).unwrap();
        let server = format!("http://{}", home.api.address());
        wait_for("the newer file to be served", || {
            let listed = cleave(&["ls", "--server", &server]).ok().stdout;
            let is_served = listed.contains("catalog") && listed.contains("rejected");
            is_served.then_some(()).ok_or(listed)
        });
        cleave(&["place", "apart", "--server", &server]).ok();
        home.wait_call(
            "example:hello/greeter/greet",
            &json!(["Ada"]),
            &json!("Hello, Ada!"),
        );
        assert_eq!(home.end(signal), Some(0), "signal {signal}");
    }
}

/// Runs a command with a closed standard output.
fn run_with_closed_stdout(arguments: &[&str]) -> (Option<i32>, String) {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let child = Command::new(env!("CARGO_BIN_EXE_cleave"))
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(writer)
        .stderr(Stdio::piped())
        .spawn();
    let output = child.and_then(Child::wait_with_output).expect("the command ends");
    (
        output.status.code(),
        String::from_utf8_lossy(&output.stderr).into_owned(),
    )
}

/// Sends a request, closes the sending half of the connection, and returns the first line of the response.
fn send_half_closed(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("the listener is open");
    stream.write_all(request.as_bytes()).expect("the request is sent");
    stream.shutdown(Shutdown::Write).expect("the half is shut");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("an answer of text");
    response.lines().next().unwrap_or_default().to_owned()
}

#[test]
fn accepts_tunnelled_requests_and_escapes_output() {
    let rules = "[traces]\nsampling = \"all\"\n[otlp]\nlisten = \"127.0.0.1:0\"\n";
    let home = Home::with(&["currency"]).rules(rules).start();
    let url = home.url();
    let otlp = home.api.get::<Value>("/api/v1/status")["otlp"]["listen"].clone();
    let otlp = otlp.as_str().expect("the listener is open");

    // A span with texts that contain terminal control sequences.
    let hostile = "\u{1b}[31mred\u{1b}]0;title\u{7}\nline\u{202e}";
    let id = format!("{:032x}", 7);
    let now = cleave_common::clock::Clock::system().unix_ns();
    let span = json!({
        "traceId": id, "spanId": format!("{:016x}", 1), "name": hostile, "kind": 2,
        "startTimeUnixNano": now.to_string(), "endTimeUnixNano": (now + 5_000).to_string(),
        "status": {"code": 2, "message": hostile},
    });
    let body = json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]}).to_string();
    let length = body.len();
    // The client uses the port of a tunnel, which the server does not know.
    let head = "HTTP/1.1\r\nhost: localhost:9000";
    let json = "content-type: application/json";
    for (address, request) in [
        (
            otlp,
            format!("POST /v1/traces {head}\r\n{json}\r\ncontent-length: {length}\r\n\r\n{body}"),
        ),
        (home.api.address(), format!("GET /api/v1/status {head}\r\n\r\n")),
        (home.api.address(), format!("GET / {head}\r\n\r\n")),
        (home.ingress.address(), format!("GET /~currency/ {head}\r\n\r\n")),
    ] {
        let response = send_half_closed(address, &request);
        let expected = if address == home.ingress.address() { " 404 " } else { " 200 " };
        assert!(response.contains(expected), "{request}: {response}");
    }
    let marked = "\u{feff}{\"args\": [{\"currency\": \"EUR\", \"units\": 1, \"nanos\": 0}, \"EUR\"]}";
    let request = Req::new(Method::POST, "/api/v1/call/shop:currency/currency/convert");
    let response: Value = home.api.send(request.body("application/json", marked)).expect();
    assert_eq!(response["result"]["ok"]["units"], 1, "{response}");
    let shown = |arguments: &[&str]| cleave(&[arguments, &["--server", &url]].concat()).ok().stdout;
    wait_for("the span", || {
        let listed = shown(&["trace"]);
        listed.contains(&id).then_some(()).ok_or(listed)
    });
    for arguments in [
        &["trace"][..],
        &["trace", &id],
        &["trace", "--json"],
        &["trace", &id, "--json"],
    ] {
        let text = shown(arguments);
        assert!(!text.contains(['\u{1b}', '\u{7}', '\u{202e}']), "{text:?}");
        assert!(text.contains("[31mred"), "{text:?}");
    }
    let value: Value = serde_json::from_str(&shown(&["trace", &id, "--json"])).unwrap();
    assert_eq!(value["summary"]["name"], hostile);
    check_commands_with_closed_stdout(&url, &id);
}

fn check_commands_with_closed_stdout(url: &str, id: &str) {
    for arguments in [
        &["ls"][..],
        &["ls", "--json"],
        &["trace"],
        &["trace", id],
        &["trace", "--follow"],
        &["place"],
        &["queue", "ls"],
    ] {
        let (code, stderr) = run_with_closed_stdout(&[arguments, &["--server", url]].concat());
        assert_eq!(code, Some(0), "{arguments:?}: {stderr}");
        assert!(
            stderr.is_empty() || arguments.contains(&"--follow"),
            "{arguments:?}: {stderr}"
        );
    }
    assert_eq!(run_with_closed_stdout(&["--help"]), (Some(0), String::new()));
}

#[test]
#[ignore = "needs components"]
fn idle_connections_do_not_block_others() {
    // The visitors need more connections than both limits allow. The soft limit is raised to the hard one.
    let home = ShellHome::start("ulimit -Sn 64; ulimit -Hn 256; ", &["examples/hello"]);
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", home.child.id())).unwrap();
    let files = limits
        .lines()
        .find(|line| line.starts_with("Max open files"))
        .unwrap();
    assert_eq!(
        files.split_whitespace().skip(3).take(2).collect::<Vec<_>>(),
        ["256", "256"]
    );
    let idle: Vec<TcpStream> = (0..400)
        .map(|_| TcpStream::connect(home.ingress.address()).expect("a visitor comes in"))
        .collect();
    let response = home.api.send(Req::get("/api/v1/status"));
    assert_eq!(response.status.as_u16(), 200);
    let files = std::fs::read_dir(format!("/proc/{}/fd", home.child.id()))
        .unwrap()
        .count();
    assert!(
        files < 230,
        "{files} of 256 files are open: too few are left for others"
    );
    let response = home.ingress.send(Req::get("/~hello/"));
    assert_eq!(
        response.status.as_u16(),
        404,
        "an answer of the ingress itself: {}",
        response.text()
    );
    home.wait_call(
        "example:hello/greeter/greet",
        &json!(["Ada"]),
        &json!("Hello, Ada!"),
    );
    drop(idle);
}

/// Returns a text in the encodings that editors use.
fn editor_encodings(text: &str) -> [(&'static str, Vec<u8>); 5] {
    let wide = |bytes: fn(u16) -> [u8; 2]| format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect();
    [
        ("plain", text.into()),
        ("marked", format!("\u{feff}{text}").into()),
        ("with returns", text.replace('\n', "\r\n").into()),
        ("UTF-16", wide(u16::to_le_bytes)),
        ("UTF-16, the other way", wide(u16::to_be_bytes)),
    ]
}

#[test]
fn reads_files_in_common_editor_encodings() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("saved.txt");
    let path = file.display().to_string();
    let closed = ClosedPort::reserve();
    let unreachable = ["--server", &closed.url];
    let load = [
        "load",
        "--target",
        &closed.url,
        "--duration",
        "1ms",
        "--warmup",
        "1ms",
    ];
    let catalog = component("catalog").display().to_string();
    let arguments = format!("@{path}");
    let placement = "# Café\n[placement]\nmode = \"groups\"\ngroups = [[\"cart\"]]\n";
    let scenario = "# Café\nname = \"x\"\n[[operations]]\nname = \"é\"\nsteps = [{ path = \"/\" }]\n";
    // Expected text after the file was read: the next error, or the result.
    let cases: [(&str, Vec<&str>, &str); 4] = [
        (
            "# Café\n[handler.catalog]\nmemory = \"32MiB\"\n",
            vec!["check", "--config", &path, &catalog],
            "memory 32MiB",
        ),
        (
            placement,
            [&["place", &path][..], &unreachable].concat(),
            "no node is running",
        ),
        (
            scenario,
            [&load[..], &["--scenario", &path], &unreachable].concat(),
            "scenario \"x\"",
        ),
        (
            "[\"Café\"]\n",
            [&["call", "a:b/c", "d", &arguments][..], &unreachable].concat(),
            "no node is running",
        ),
    ];
    for (text, command, expected) in &cases {
        for (how, bytes) in editor_encodings(text) {
            std::fs::write(&file, bytes).unwrap();
            let ran = cleave(command);
            let output = format!("{}{}", ran.stdout, ran.stderr);
            assert!(output.contains(expected), "{command:?}, {how}: {output}");
        }
        let ansi: Vec<u8> = text.chars().map(|character| character as u8).collect();
        std::fs::write(&file, ansi).unwrap();
        let output = cleave(command).stderr;
        assert!(
            output.contains("saved.txt") && output.contains("not UTF-8"),
            "{command:?}: {output}"
        );
    }
    assert!(Path::new(&path).exists());
}
