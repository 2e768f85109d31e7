//! gRPC steps with a `.proto` file, against a server that returns each message.

use std::convert::Infallible;
use std::sync::Arc;

use cleave_grpc::prost_reflect::prost::encoding;
use cleave_load_model::scenario::Inputs;
use cleave_load_model::secrets;
use http::HeaderMap;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;

use super::*;
use crate::test_server::ClosedPort;
use crate::variables::Draw;

const PROTO: &str = "
syntax = 'proto3';
package t;
import 'google/protobuf/timestamp.proto';
service Echo { rpc Say(Note) returns (Note); rpc Watch(Note) returns (stream Note); }
enum Colour { NONE = 0; RED = 1; }
message Note {
  string user_id = 1; int64 count = 2; bool done = 3; repeated Note notes = 4; map<string, Note> named = 5;
  Colour colour = 6; google.protobuf.Timestamp at = 7; oneof choice { string left = 8; string right = 9; }
}";

struct Folder(tempfile::TempDir);

impl Inputs for Folder {
    fn bytes(&self, _: &str) -> Result<Vec<u8>, cleave_protocol::InvalidInput> {
        Err("no such file".into())
    }

    fn text(&self, _: &str) -> Result<String, cleave_protocol::InvalidInput> {
        Err("no such file".into())
    }

    fn path(&self, file: &str) -> std::path::PathBuf {
        self.0.path().join(file)
    }

    fn environment(&self, _: &str) -> Result<String, cleave_protocol::InvalidInput> {
        Err("it is not set".into())
    }
}

/// Returns a scenario with one step on each line from 6 on.
fn source(steps: &[&str]) -> String {
    let variables = "{ yes = { values = ['true'] }, word = { values = ['pelican'] } }";
    let steps: String = steps.iter().map(|step| format!("{{ {step} }},\n")).collect();
    format!("proto = 't.proto'\nvariables = {variables}\n[[operations]]\nname = 'x'\nsteps = [\n{steps}]")
}

fn parse(steps: &[&str]) -> Result<Scenario, Problems> {
    let folder = Folder(tempfile::tempdir().unwrap());
    std::fs::write(folder.path("t.proto"), PROTO).unwrap();
    Scenario::parse_with(&source(steps), &folder)
}

/// Returns the message with the status in `x-status`, and has the header `x-note` in its trailers.
async fn echo(
    request: Request<Incoming>,
) -> http::Result<http::Response<impl hyper::body::Body<Data = Bytes, Error = Infallible>>> {
    let (head, body) = request.into_parts();
    let mut trailers = HeaderMap::new();
    trailers.insert(
        "grpc-status",
        head.headers.get("x-status").cloned().unwrap_or_else(|| 0.into()),
    );
    trailers.insert("grpc-message", "no%20such%20note".parse().unwrap());
    trailers.extend(
        head.headers
            .get("x-note")
            .map(|note| ("x-note".parse::<http::HeaderName>().unwrap(), note.clone())),
    );
    let body = Full::new(body.collect().await.unwrap().to_bytes());
    http::Response::builder().body(body.with_trailers(std::future::ready(Some(Ok(trailers)))))
}

/// Sends the steps as one user, until one fails.
async fn send_to(address: std::net::SocketAddr, steps: &[&str]) -> Result<(), Failure> {
    let work = Workload {
        target: Target::resolve(&format!("http://{address}")).await.unwrap(),
        scenario: Arc::new(parse(steps).unwrap()),
        values: Arc::default(),
    };
    let mut session = Session::new(7);
    for step in &work.scenario.operations[0].steps {
        work.request(&mut session, step, Draw::Arrival(0)).await?;
    }
    Ok(())
}

/// Sends the steps to a server that accepts one connection.
async fn send(steps: &[&str]) -> Result<(), Failure> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let serving = async {
        let stream = TokioIo::new(listener.accept().await.unwrap().0);
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        let _ = server
            .serve_connection(stream, hyper::service::service_fn(echo))
            .await;
        std::future::pending().await
    };
    tokio::select! {
        sent = send_to(address, steps) => sent,
        never = serving => never,
    }
}

#[tokio::test]
async fn steps_have_variables_metadata_checks_and_captures() {
    let first = "grpc = 't.Echo/Say', headers = { X-Note = 'note {session}' }, contains = 'RED', \
        json = { user_id = '{session}', count = '{session}', done = '{yes}', colour = 'RED', \
            notes = [{ left = 'a {word}' }], named = { k = { userId = '{session}' } }, at = '2030-01-02T03:04:05Z' }, \
        check = { '/userId' = '7', '/count' = 7, '/done' = true, '/notes/0/done' = false, '/named/k/userId' = '7' }, \
        capture = { left = { json = '/notes/0/left' }, note = { header = 'x-note' }, at = { json = '/at' } }";
    let second = "grpc = '/t.Echo/Say', json = { right = '{left}, {note}', at = '{at}' }, \
        check = { '/right' = 'a pelican, note 7', '/at' = '2030-01-02T03:04:05Z', '/count' = '0' }";
    assert_eq!(send(&[first, second, "grpc = 't.Echo/Say'"]).await, Ok(()));
    let failed = async |step| send(&[step]).await.unwrap_err().to_string();
    assert_eq!(
        failed("grpc = 't.Echo/Say', json = { count = 7 }, check = { '/count' = 8 }").await,
        "check of `/count` failed in step 1 of `x` (t.Echo/Say)"
    );
    assert_eq!(
        failed("grpc = 't.Echo/Say', json = { notes = [{ count = '{word}' }] }").await,
        "the message of step 1 of `x` (t.Echo/Say): `count` needs a value of the type `int64`"
    );
}

#[tokio::test]
async fn only_the_expected_status_of_the_server_succeeds() {
    let outcome = async |keys: &str| {
        let sent = send(&[&format!("grpc = 't.Echo/Say', {keys}")]).await;
        sent.map_or_else(|failure| failure.to_string(), |()| "success".to_owned())
    };
    assert_eq!(outcome("headers = { x-status = 5 }").await, "status not-found");
    assert_eq!(outcome("status = 'not-found'").await, "status ok");
    let expected = "headers = { x-status = 5, x-note = 'a' }, status = ['ok', 'NOT_FOUND'], contains = 'no such note', \
        capture = { note = { header = 'x-note' } }";
    assert_eq!(outcome(expected).await, "success");
    let closed = ClosedPort::reserve();
    let sent = send_to(closed.address, &["grpc = 't.Echo/Say', status = 'unavailable'"]).await;
    assert_eq!(sent, Err(Failure::Connect));
}

#[test]
fn mistakes_are_found_before_the_run() {
    let say = |keys: &str| format!("grpc = 't.Echo/Say', {keys}");
    for (step, expected) in [
        ("grpc = 'Say'".to_owned(), "`t.Echo/Say`"),
        ("grpc = 't.Ecko/Say'".to_owned(), "did you mean `t.Echo/Say`?"),
        ("grpc = 't.Echo/Watch'".to_owned(), "call a unary method"),
        (say("path = '/'"), "does not apply to a gRPC step"),
        (say("status = 200"), "not a gRPC status"),
        (say("status = 'not-fund'"), "did you mean `not-found`?"),
        (
            say("json = { named = { a = { cont = '{word}' } } }"),
            "did you mean `count`?",
        ),
        (
            say("json = { count = 'pelican', left = '{word}' }"),
            "type `int64`",
        ),
        (
            say("json = { notes = { done = true } }"),
            "type `repeated t.Note`",
        ),
        (say("json = { colour = 'pelican' }"), "type `t.Colour`"),
        (say("json = { at = 'pelican' }"), "`google.protobuf.Timestamp`"),
        (say("json = { left = 'a', right = 'b' }"), "`oneof`"),
        (say("json = [1]"), "write a table"),
        (
            say("check = { '/notes/0/user_id' = 'a' }"),
            "did you mean `userId`?",
        ),
        (
            say("capture = { a = { json = '/named/k/cont' } }"),
            "did you mean `count`?",
        ),
    ] {
        let problems = parse(&["grpc = 't.Echo/Say'", &step]).unwrap_err();
        let text = problems.to_string();
        assert!(
            text.starts_with("line 7: ") && text.contains(expected),
            "{step}: {text}"
        );
        assert!(
            problems.0.len() == 1 && !text.contains("pelican"),
            "{step}: {text}"
        );
    }
}

#[test]
fn proto_is_a_file_that_only_trusted_scenarios_read() {
    let source = source(&["grpc = 't.Echo/Say'"]);
    let refused = Scenario::parse(&source).unwrap_err().to_string();
    assert!(
        refused.starts_with("line 1: cannot read `t.proto`: only a scenario file"),
        "{refused}"
    );
    assert_eq!(secrets::redact(&source).names, ["t.proto"]);
}

#[test]
fn deep_and_malformed_responses_are_refused() {
    let scenario = parse(&["grpc = 't.Echo/Say'"]).unwrap();
    let call = scenario.operations[0].steps[0].grpc.as_ref().unwrap();
    let nested = |levels| {
        (0..levels).fold(Vec::new(), |inner: Vec<u8>, _| {
            let mut outer = Vec::new();
            encoding::bytes::encode(4, &inner, &mut outer);
            outer
        })
    };
    assert!(call.decode(&mut nested(20)).is_some());
    for mut response in [
        nested(5_000),
        vec![0x7b; 1 << 20],
        vec![0x22, 9, 1],
        vec![0x0a, 1, 0xff],
    ] {
        assert!(call.decode(&mut response).is_none());
    }
}
