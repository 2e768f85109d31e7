//! Tests of streamed HTTP bodies, with guests that write, stop or trap in the middle of one.

use cleave_call::dispatch::{BodyError, BodyStream, BoxedBody, Progress};
use futures_util::stream;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};

use super::http_exchanges::get;
use super::*;

/// Writes 128 KiB, which is more than a response that is answered as a whole.
const START: &str = "(call $start (local.get $out)) (call $write (i32.const 32))";
const START_BYTES: usize = 128 << 10;

/// Returns a request with a streamed body, which ends when the sender is dropped.
fn post(handler: &str) -> (Call, mpsc::Sender<Bytes>) {
    let (sender, receiver) = mpsc::channel(1);
    let frames = stream::unfold(receiver, async |mut receiver| {
        let data = receiver.recv().await?;
        Some((Ok::<_, BodyError>(Frame::data(data)), receiver))
    });
    let progress = Progress::new(Instant::now() + WATCHDOG);
    let body = BodyStream::new(StreamBody::new(Box::pin(frames)), progress);
    let call = Call {
        body: Some(body),
        ..get(handler)
    };
    (call, sender)
}

/// Returns the bytes that came with the head of a response, and the rest of its body.
fn split(reply: &Reply) -> (usize, BoxedBody) {
    let response = http_call::Response::decode(&reply.value).unwrap();
    assert_eq!(response.status, 200);
    let rest = reply.body.as_ref().expect("the response is streamed").take();
    (response.body.len(), rest.expect("nobody has read it"))
}

/// Reads up to `wanted` bytes. Returns their number, or the error that ended the body.
async fn read(body: &mut BoxedBody, wanted: usize) -> Result<usize, BodyError> {
    let mut bytes = 0;
    while bytes < wanted {
        let frame = tokio::time::timeout(WATCHDOG, body.frame()).await;
        match frame.expect("a body ends").transpose()? {
            Some(frame) => bytes += frame.into_data().map_or(0, |data| data.len()),
            None => break,
        }
    }
    Ok(bytes)
}

async fn wait_for_idle(harness: &Harness) {
    let waiting = async {
        while harness.instance_stats().busy > 0 {
            tokio::task::yield_now().await;
        }
    };
    let waited = tokio::time::timeout(WATCHDOG, waiting).await;
    waited.expect("the guest ends");
}

#[tokio::test]
async fn response_is_streamed_while_its_guest_runs() {
    let gate = Arc::new(Semaphore::new(0));
    let opened = Arc::clone(&gate);
    let harness = Harness::new(move |_| {
        let gate = Arc::clone(&opened);
        Box::pin(async move {
            gate.acquire().await.unwrap().forget();
            Ok(Reply::new(Bytes::new()))
        })
    });
    let instructions = format!("{START} (call $pass) (call $write (i32.const 3)) (call $finish)");
    harness.serve("web", &guests::http_guest("", &instructions));
    let reply = harness.call(get("web")).await.unwrap();
    let (first, mut rest) = split(&reply);
    assert_eq!(
        read(&mut rest, START_BYTES - first).await,
        Ok(START_BYTES - first)
    );
    assert_eq!(harness.instance_stats().busy, 1, "the guest waits");
    gate.add_permits(1);
    assert_eq!(read(&mut rest, usize::MAX).await, Ok(3 * 4_096));
    wait_for_idle(&harness).await;
    assert_eq!(harness.instance_stats().idle, 1);
}

#[tokio::test]
async fn incomplete_response_ends_with_an_error() {
    let harness = Harness::without_router();
    // A trap, and a guest that does nothing more.
    for end in ["unreachable", "(loop $again (br $again))"] {
        let wasm = guests::http_guest("", &format!("{START} {end}"));
        harness.serve("web", &wasm);
        let reply = harness
            .call(with_timeout(get("web"), Duration::from_millis(500)))
            .await;
        let (first, mut rest) = split(&reply.unwrap());
        let error = read(&mut rest, usize::MAX).await.unwrap_err();
        assert!(first > 0, "{end}: {error}");
        wait_for_idle(&harness).await;
    }
    let ended = harness.instance_stats().ended;
    assert_eq!((ended.trap, ended.deadline), (1, 1));
    // Before the response has begun, the call itself fails.
    let small = "(call $start (local.get $out)) (call $write (i32.const 1)) unreachable";
    harness.serve("web", &guests::http_guest("", small));
    let error = harness.call(get("web")).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Trapped, "{error}");
}

#[tokio::test]
async fn body_without_an_end_is_complete_when_its_guest_returns() {
    let harness = Harness::without_router();
    harness.serve("web", &guests::http_guest("", START));
    let (first, mut rest) = split(&harness.call(get("web")).await.unwrap());
    assert_eq!(read(&mut rest, usize::MAX).await.ok(), Some(START_BYTES - first));

    let small = "(call $start (local.get $out)) (call $write (i32.const 1))";
    harness.serve("web", &guests::http_guest("", small));
    harness.call(get("web")).await.unwrap();
    wait_for_idle(&harness).await;
    assert_eq!(harness.instance_stats().ended.trap, 0);
}

#[tokio::test]
async fn guest_that_blocks_a_shared_instance_is_read() {
    let harness = Harness::without_router();
    for (end, is_complete) in [("(call $finish)", true), ("unreachable", false), ("", true)] {
        let wasm = guests::http_guest(guests::ASYNC_IMPORT, &format!("{START} {end}"));
        harness.serve("web", &wasm);
        let reply = harness.call(get("web")).await.unwrap();
        let (first, mut rest) = split(&reply);
        let read = read(&mut rest, usize::MAX).await;
        let expected = is_complete.then_some(START_BYTES - first);
        assert_eq!(read.as_ref().ok(), expected.as_ref(), "{end}: {read:?}");
        wait_for_idle(&harness).await;
    }
}

#[tokio::test]
async fn reader_that_gives_up_stops_the_guest() {
    let harness = Harness::new(|_| Box::pin(pending()));
    harness.serve("web", &guests::http_guest("", &format!("{START} (call $pass)")));
    let reply = harness.call(get("web")).await.unwrap();
    drop(reply);
    wait_for_idle(&harness).await;
    assert_eq!(harness.instance_stats().ended.cancelled, 1);
}

#[tokio::test]
async fn reader_that_gives_up_is_no_failure_of_the_guest() {
    let harness = Harness::without_router();
    // A guest that returns when it can write no more, and one that traps.
    for end in ["", "unreachable"] {
        let instructions = format!("{START} (call $write (i32.const 1000)) {end}");
        harness.serve("web", &guests::http_guest("", &instructions));
        drop(harness.call(get("web")).await.unwrap());
        wait_for_idle(&harness).await;
    }
    assert_eq!(harness.instance_stats().ended.trap, 0);
}

#[tokio::test]
async fn request_is_streamed_to_its_guest() {
    let harness = Harness::without_router();
    let instructions = "(if (i32.ne (call $read (local.get $request)) (i32.const 300000)) (then unreachable))
        (call $start (local.get $out)) (call $finish)";
    harness.serve("web", &guests::http_guest("", instructions));
    for round in 0..3 {
        let (call, body) = post("web");
        let sending = async {
            for _ in 0..3 {
                body.send(Bytes::from(vec![7; 100_000])).await.unwrap();
            }
            drop(body);
        };
        let (reply, ()) = tokio::join!(harness.call(call), sending);
        assert!(reply.unwrap().body.is_none(), "a small response is whole");
        assert_eq!(harness.instance_stats().created, 1, "{round}");
    }
}

#[tokio::test]
async fn unread_request_ends_with_its_exchange() {
    let harness = Harness::without_router();
    // The guest keeps the request in its instance.
    let instructions = "(call $start (local.get $out)) (call $finish)";
    harness.serve("web", &guests::http_guest("", instructions));
    let (call, body) = post("web");
    harness.call(call).await.unwrap();
    assert_eq!(harness.instance_stats().idle, 1);
    assert!(body.is_closed(), "the client can stop sending");
}

#[tokio::test]
async fn guest_can_read_on_after_its_response() {
    let harness = Harness::without_router();
    let instructions = "(call $start (local.get $out)) (call $finish)
        (if (i32.ne (call $read (local.get $request)) (i32.const 200000)) (then unreachable))";
    harness.serve("web", &guests::http_guest("", instructions));
    let (call, body) = post("web");
    let reply = harness.call(call).await.unwrap();
    assert!(reply.body.is_none(), "the response is complete");
    for _ in 0..2 {
        body.send(Bytes::from(vec![7; 100_000])).await.unwrap();
    }
    drop(body);
    wait_for_idle(&harness).await;
    let stats = harness.instance_stats();
    assert_eq!((stats.idle, stats.ended.trap), (1, 0));
}

#[tokio::test]
async fn complete_response_ends_an_unread_request() {
    let gate = Arc::new(Semaphore::new(0));
    let opened = Arc::clone(&gate);
    let harness = Harness::new(move |_| {
        let gate = Arc::clone(&opened);
        Box::pin(async move {
            gate.acquire().await.unwrap().forget();
            Ok(Reply::new(Bytes::new()))
        })
    });
    let instructions = "(call $start (local.get $out)) (call $finish) (call $pass)
        (if (call $read (local.get $request)) (then unreachable))";
    harness.serve("web", &guests::http_guest("", instructions));
    let (call, body) = post("web");
    harness.call(call).await.unwrap();
    assert!(body.is_closed(), "the client can stop sending");
    assert_eq!(harness.instance_stats().busy, 1, "the guest continues to run");
    gate.add_permits(1);
    wait_for_idle(&harness).await;
    assert_eq!(harness.instance_stats().ended.trap, 0);
}
