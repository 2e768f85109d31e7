//! Tests of streamed bodies: over every transport, with slow readers, early answers and failures.

use cleave_call::dispatch::{BodyError, BodyStream, Progress};
use futures_util::stream;
use http::HeaderMap;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};

use super::super::codec_loopback::CodecLoopback;
use super::transports::{TRANSPORTS, dial, pair};
use super::*;

const CHUNK_BYTES: usize = 64 << 10;

/// Returns the streamed body of the call as the result.
pub(super) async fn collect(call: Call) -> Result<Reply, CallError> {
    let body = call.body.expect("the call has a streamed body");
    let body = body.collect(16 << 20).await;
    body.map(Reply::new)
        .map_err(|error| CallError::new(ErrorCode::Invalid, error.to_string()))
}

/// Returns the streamed body of the call as that of the reply, while it arrives.
pub(super) fn relay(call: Call) -> Reply {
    let body = call.body.expect("the call has a streamed body");
    let progress = Arc::clone(body.progress());
    Reply {
        body: body.take().map(|body| BodyStream::for_reply(body, progress)),
        ..Reply::new(call.args)
    }
}

/// Returns a body without an end. Its chunks are counted when they are produced.
pub(super) fn endless(call: &Call, produced: &Arc<AtomicUsize>) -> Reply {
    let produced = Arc::clone(produced);
    let chunks = stream::repeat_with(move || {
        produced.fetch_add(1, Ordering::SeqCst);
        Ok(Frame::data(Bytes::from_static(&[7; CHUNK_BYTES])))
    });
    let body = BodyStream::for_reply(StreamBody::new(chunks), Progress::new(call.deadline));
    Reply {
        body: Some(body),
        ..Reply::new(Bytes::new())
    }
}

/// Reads only the first frame of the call's streamed body. Answers after `released`.
pub(super) async fn taste(call: &Call, released: &Semaphore) -> Reply {
    let body = call.body.as_ref().and_then(BodyStream::take);
    let mut body = body.expect("the call has a streamed body");
    let first = body.frame().await.expect("the body is not empty");
    assert!(first.is_ok());
    drop(body);
    released.acquire().await.unwrap().forget();
    Reply::new(Bytes::from_static(b"enough"))
}

/// Answers after the first frame of the call's streamed body, and reads on until its end. The reply also has a streamed
/// body if the arguments are `streamed`.
pub(super) async fn read_on(call: &Call, body_bytes: &Arc<AtomicUsize>) -> Reply {
    let body = call.body.as_ref().and_then(BodyStream::take);
    let mut body = body.expect("the call has a streamed body");
    let first = body.frame().await.expect("the body is not empty");
    let first = first.unwrap().into_data().unwrap();
    let body_bytes = Arc::clone(body_bytes);
    Tasks::new().spawn("late reader", async move {
        let rest = body.collect().await.expect("the body is complete").to_bytes();
        body_bytes.store(first.len() + rest.len(), Ordering::SeqCst);
    });
    let reply = StreamBody::new(stream::iter([Ok(Frame::data(Bytes::from_static(b"early")))]));
    let reply = BodyStream::for_reply(reply, Progress::new(call.deadline));
    Reply {
        body: (call.args == "streamed").then_some(reply),
        ..Reply::new(call.args.clone())
    }
}

/// Answers an HTTP request. The body of the response is streamed: `got ` and that of the request.
pub(super) fn respond(call: &Call) -> Reply {
    let request = http_call::Request::decode(&call.args).unwrap();
    let head = http_call::Response {
        status: 200,
        headers: Vec::new(),
        body: Bytes::from_static(b"got "),
    };
    let rest = StreamBody::new(stream::iter([Ok(Frame::data(request.body))]));
    Reply {
        body: Some(BodyStream::for_reply(rest, Progress::new(call.deadline))),
        ..Reply::new(head.encode())
    }
}

fn streamed(function: &str, frames: Vec<Result<Frame<Bytes>, BodyError>>) -> Call {
    let call = call(function, "args");
    let progress = Progress::new(call.deadline);
    let body = BodyStream::new(StreamBody::new(stream::iter(frames)), progress);
    Call {
        body: Some(body),
        ..call
    }
}

/// Returns the frames of a body of 3 MB with a trailer, and its data.
fn large_body() -> (Vec<Result<Frame<Bytes>, BodyError>>, Vec<u8>) {
    let data: Vec<u8> = (0..3_000_000u32).map(|n| (n % 251) as u8).collect();
    // Smaller and larger than a frame on the wire, and empty.
    let (first, rest) = data.split_at(100);
    let chunks = [first, &[], rest].map(|chunk| Ok(Frame::data(Bytes::copy_from_slice(chunk))));
    let mut trailers = HeaderMap::new();
    trailers.insert("checksum", "7".parse().unwrap());
    let frames = chunks.into_iter().chain([Ok(Frame::trailers(trailers))]);
    (frames.collect(), data)
}

#[tokio::test]
async fn bodies_arrive_complete_on_every_transport() {
    for transport in TRANSPORTS {
        let harness = Harness::new();
        let (web, cart) = pair(&harness);
        let client = dial(&web, &cart, transport);
        let (frames, data) = large_body();
        let reply = with_watchdog(client.dispatch(streamed("collect", frames))).await;
        assert!(reply.unwrap().value == data, "{transport}");
        // The reply begins before the call has ended.
        let (frames, _) = large_body();
        let reply = with_watchdog(client.dispatch(streamed("relay", frames)))
            .await
            .unwrap();
        assert_eq!(reply.value, "args");
        let body = reply.body.unwrap().take().unwrap();
        let body = with_watchdog(body.collect()).await.unwrap();
        assert_eq!(body.trailers().unwrap()["checksum"], "7", "{transport}");
        assert!(body.to_bytes() == data, "{transport}");
        eventually(async || cart.quic.incoming_calls.count() == 0).await;
        assert_eq!(
            cart.quic.rejection_counters(),
            super::super::RejectionCounters::default(),
            "{transport}"
        );
    }
}

#[tokio::test]
async fn unwanted_body_is_not_sent() {
    for transport in ["quic", "uds"] {
        let harness = Harness::new();
        let (web, cart) = pair(&harness);
        let client = dial(&web, &cart, transport);
        for (function, code) in [
            ("echo", None),
            ("nothing", Some(ErrorCode::NotFound)),
            ("trap", Some(ErrorCode::Trapped)),
        ] {
            let call = streamed(function, large_body().0);
            let body = call.body.clone().unwrap();
            let reply = with_watchdog(client.dispatch(call)).await;
            assert_eq!(
                reply.err().map(|error| error.code),
                code,
                "{transport}: {function}"
            );
            assert!(!body.is_taken(), "{transport}: {function} did not read it");
        }
        eventually(async || cart.quic.incoming_calls.count() == 0).await;
    }
}

#[tokio::test]
async fn callee_can_answer_after_it_has_stopped_reading() {
    struct ReleaseOnDrop(Arc<FakeHandler>);
    impl Drop for ReleaseOnDrop {
        fn drop(&mut self) {
            self.0.release_waits.add_permits(1);
        }
    }
    for transport in ["quic", "uds", "tcp"] {
        let harness = Harness::new();
        let (web, cart) = pair(&harness);
        let client = dial(&web, &cart, transport);
        // The caller knows that nobody reads its body before the callee answers.
        let upload = ReleaseOnDrop(Arc::clone(&cart.handler));
        let chunks = stream::repeat_with(move || {
            let _until_the_end = &upload;
            Ok::<_, BodyError>(Frame::data(Bytes::from_static(&[7; CHUNK_BYTES])))
        });
        let call = call("taste", "");
        let progress = Progress::new(call.deadline);
        let call = Call {
            body: Some(BodyStream::new(StreamBody::new(chunks), progress)),
            ..call
        };
        let reply = with_watchdog(client.dispatch(call)).await;
        assert_eq!(reply.unwrap().value, "enough", "{transport}");
        eventually(async || cart.quic.incoming_calls.count() == 0).await;
    }
}

#[tokio::test]
async fn callee_can_read_on_after_its_reply() {
    for transport in TRANSPORTS {
        let harness = Harness::new();
        let (web, cart) = pair(&harness);
        let client = dial(&web, &cart, transport);
        for args in ["whole", "streamed"] {
            let (sender, receiver) = mpsc::channel(1);
            let frames = stream::unfold(receiver, async |mut receiver| {
                let data: Bytes = receiver.recv().await?;
                Some((Ok::<_, BodyError>(Frame::data(data)), receiver))
            });
            let call = call("read-on", args);
            let progress = Progress::new(call.deadline);
            let body = BodyStream::new(StreamBody::new(Box::pin(frames)), progress);
            let chunk = || Bytes::from_static(&[7; CHUNK_BYTES]);
            sender.send(chunk()).await.unwrap();
            let reply = client.dispatch(Call {
                body: Some(body),
                ..call
            });
            let reply = with_watchdog(reply).await.unwrap();
            assert_eq!(reply.value, args, "{transport}");
            assert_eq!(reply.body.is_some(), args == "streamed", "{transport}");
            if let Some(body) = reply.body {
                // It ends before the call does.
                let body = with_watchdog(body.collect(5)).await;
                assert_eq!(body.unwrap(), "early", "{transport}");
            }
            // More than the window of the stream.
            for _ in 0..40 {
                with_watchdog(sender.send(chunk())).await.unwrap();
            }
            drop(sender);
            let body_bytes = || cart.handler.body_bytes.swap(0, Ordering::SeqCst);
            eventually(async || body_bytes() == 41 * CHUNK_BYTES).await;
            eventually(async || cart.quic.incoming_calls.count() == 0).await;
        }
        let rejected = cart.quic.rejection_counters();
        assert_eq!(
            rejected,
            super::super::RejectionCounters::default(),
            "{transport}"
        );
    }
}

#[tokio::test]
async fn slow_reader_blocks_neither_memory_nor_other_calls() {
    for transport in ["quic", "uds", "tcp"] {
        let harness = Harness::new();
        let (web, cart) = pair(&harness);
        let client = dial(&web, &cart, transport);
        let reply = with_watchdog(client.dispatch(call("source", ""))).await.unwrap();
        let mut body = reply.body.unwrap().take().unwrap();
        let first = with_watchdog(body.frame()).await.unwrap().unwrap();
        assert_eq!(first.into_data().unwrap()[0], 7);
        let produced = || cart.handler.produced_chunks.load(Ordering::SeqCst) * CHUNK_BYTES;
        // The window of the stream fills up.
        eventually(async || produced() > 512 << 10).await;
        let large = vec![1; 5 << 20];
        let reply = with_watchdog(client.dispatch(call("echo", large.clone()))).await;
        assert!(reply.unwrap().value == large, "{transport}");
        assert!(produced() < 2 << 20, "{transport}: {}", produced());
        drop(body);
        eventually(async || cart.quic.incoming_calls.count() == 0).await;
        with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
    }
}

#[tokio::test]
async fn incomplete_bodies_fail_with_their_reason() {
    for transport in ["quic", "tcp"] {
        let harness = Harness::new();
        let (web, cart) = pair(&harness);
        let client = dial(&web, &cart, transport);
        let broken = || {
            let reason = BodyError::Incomplete("the disk is full".into());
            vec![Ok(Frame::data(Bytes::from_static(b"half"))), Err(reason)]
        };
        let error = with_watchdog(client.dispatch(streamed("collect", broken())))
            .await
            .unwrap_err();
        assert!(error.message.contains("the disk is full"), "{error}");
        let reply = with_watchdog(client.dispatch(streamed("relay", broken())))
            .await
            .unwrap();
        let body = reply.body.unwrap().take().unwrap();
        let error = with_watchdog(body.collect()).await.unwrap_err();
        assert!(error.to_string().contains("the disk is full"), "{error}");
        // The callee's node dies during a body.
        let reply = with_watchdog(client.dispatch(call("source", ""))).await.unwrap();
        let body = reply.body.unwrap().take().unwrap();
        web.quic.peer_down(&cart.name, 1);
        let error = with_watchdog(body.collect()).await.unwrap_err();
        assert!(matches!(error, BodyError::Incomplete(_)), "{transport}: {error}");
    }
}

#[tokio::test]
async fn stalled_call_ends_without_progress() {
    let harness = Harness::new();
    let (web, cart) = pair(&harness);
    let client = dial(&web, &cart, "quic");
    with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
    let deadline = Instant::now() + Duration::from_millis(100);
    let body = StreamBody::new(stream::pending::<Result<Frame<Bytes>, BodyError>>());
    let stalled = Call {
        deadline,
        body: Some(BodyStream::new(body, Progress::new(deadline))),
        ..call("collect", "")
    };
    assert_eq!(
        error_code(with_watchdog(client.dispatch(stalled)).await),
        ErrorCode::Deadline
    );
    eventually(async || cart.quic.incoming_calls.count() == 0).await;
}

#[tokio::test]
async fn codec_loopback_passes_bodies_on() {
    let loopback = CodecLoopback::wrap(FakeHandler::new());
    let (frames, data) = large_body();
    let reply = with_watchdog(loopback.dispatch(streamed("relay", frames)))
        .await
        .unwrap();
    let body = reply.body.unwrap().collect(4 << 20).await;
    assert!(body.unwrap() == data);
}
