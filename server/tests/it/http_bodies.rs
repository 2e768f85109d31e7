//! Streamed HTTP bodies, with a handler in the home process and in a child.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use http::Method;

use crate::support::{Home, Req, WATCHDOG, wait_for};

const RULES: &str = r#"
[ingress]
root = "HANDLER"
max_body = "24MiB"
routes = { "/api" = "HANDLER" }
"#;

fn start(handler: &str, placement: &str) -> Home {
    Home::with(&[&format!("guests/{handler}")])
        .rules(&RULES.replace("HANDLER", handler))
        .placement(placement)
        .start()
}

fn post(path: &str, body: Vec<u8>) -> Req {
    Req::new(Method::POST, path).body("application/octet-stream", body)
}

#[test]
#[ignore = "needs components"]
fn bodies_pass_through_a_handler_in_every_placement() {
    for placement in ["together", "apart"] {
        let home = start("http-echo", placement);
        // Empty, complete before the call starts, and streamed.
        for length in [0, 1_000, 100_000, 20 << 20] {
            let body: Vec<u8> = (0..length).map(|n| (n % 251) as u8).collect();
            let response = home.ingress.send(post("/", body.clone()));
            assert_eq!(response.status.as_u16(), 200, "{placement}: {}", response.text());
            assert!(response.body == body, "{placement}: {length} bytes");
            assert_eq!(response.headers.get_all("set-cookie").iter().count(), 2);
        }
        let response = home.ingress.send(post("/", vec![0; (24 << 20) + 1]));
        assert_eq!(response.status.as_u16(), 413, "{placement}");
        let response = home.ingress.send(Req::get("/status/204"));
        assert_eq!((response.status.as_u16(), response.body.len()), (204, 0));
        let response = home.ingress.send(Req::new(Method::HEAD, "/"));
        assert_eq!((response.status.as_u16(), response.body.len()), (200, 0));
        let response = home.ingress.send(Req::get("/api/status/404"));
        assert_eq!(response.status.as_u16(), 404, "the route is not part of the path");
    }
}

#[test]
#[ignore = "needs components"]
fn client_sends_its_body_when_the_handler_reads() {
    for placement in ["together", "apart"] {
        let home = start("http-echo", placement);
        for (path, first) in [
            ("/length", "HTTP/1.1 100 Continue"),
            ("/unread", "HTTP/1.1 200 OK"),
        ] {
            let mut stream = TcpStream::connect(home.ingress.address()).unwrap();
            stream.set_read_timeout(Some(WATCHDOG)).unwrap();
            let head = format!(
                "POST {path} HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\ncontent-length: 100000\r\n\r\n"
            );
            stream.write_all(head.as_bytes()).unwrap();
            let mut received = vec![0; first.len()];
            stream.read_exact(&mut received).unwrap();
            assert_eq!(String::from_utf8_lossy(&received), first, "{placement}: {path}");
        }
    }
}

/// Returns all that the ingress sends for a path.
fn receive_all(home: &Home, path: &str) -> String {
    let mut stream = TcpStream::connect(home.ingress.address()).expect("the ingress listens");
    stream
        .set_read_timeout(Some(WATCHDOG))
        .expect("the timeout is valid");
    let head = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("the ingress reads");
    let mut received = String::new();
    stream
        .read_to_string(&mut received)
        .expect("the response is text");
    received
}

#[test]
#[ignore = "needs components"]
fn only_an_event_stream_outlasts_a_pause_beyond_the_timeout() {
    let check = |placement| {
        // The timeout also limits the wait for the head, which includes the start of an instance.
        let home = Home::with(&["guests/http-echo"])
            .rules("[ingress]\nroot = \"http-echo\"\ntimeout = \"5s\"\n")
            .placement(placement)
            .start();
        home.wait_serving("http-echo");
        let events = receive_all(&home, "/pause/6000/text/event-stream");
        assert!(events.ends_with("after\n\r\n0\r\n\r\n"), "{placement}: {events}");
        let cut = receive_all(&home, "/pause/50000/text/plain");
        assert!(cut.ends_with("before\n\r\n"), "{placement}: {cut}");
        let id = cut.lines().find_map(|line| line.strip_prefix("x-trace-id: "));
        let path = format!("/api/v1/traces/{}", id.expect("every response has its trace"));
        wait_for("the key in the trace", || {
            let trace = home.api.send(Req::get(&path)).text();
            if trace.contains("raise `timeout` in [ingress]") { Ok(()) } else { Err(trace) }
        });
    };
    std::thread::scope(|scope| {
        scope.spawn(|| check("together"));
        check("apart");
    });
}

#[test]
#[ignore = "needs components"]
fn async_handler_streams_many_bodies_at_once() {
    for placement in ["together", "apart"] {
        let home = start("http-async", placement);
        let ingress = &home.ingress;
        let bodies: Vec<Vec<u8>> = (0..20).map(|n| vec![n; 1 << 20]).collect();
        std::thread::scope(|scope| {
            for body in &bodies {
                scope.spawn(move || {
                    let response = ingress.send(post("/", body.clone()));
                    assert_eq!(response.status.as_u16(), 200, "{placement}: {}", response.text());
                    assert!(response.body == body, "{placement}: another body");
                });
            }
        });
        // The handler traps while it writes the response.
        let cut = ingress.try_send(post("/trap", vec![7; 1 << 20]));
        assert!(
            !cut.is_ok_and(|response| response.status.is_success()),
            "{placement}"
        );
        let response = ingress.send(post("/", vec![7; 100]));
        assert_eq!((response.status.as_u16(), response.body.len()), (200, 100));
    }
}
