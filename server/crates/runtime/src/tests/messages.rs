//! Tests of `wasi:messaging`: a guest receives messages and sends them to another destination.

use cleave_protocol::builtin::messaging::{INCOMING_HANDLER, Message, decode_outcome, handle};
use cleave_protocol::builtin::queue::{QueueFault, Request, encode_reply};

use super::*;

fn deliver(body: &[u8]) -> Call {
    let message = Message {
        topic: "requests",
        headers: vec![("Content-Type", "text/plain"), ("kind", "test")],
        body,
    };
    Call {
        function: Arc::new(handle()),
        args: message.encode(),
        ..call("forwarder", MATH, "f", 0)
    }
}

/// Replies as home does for a handler that may send everything except `secret`.
fn reply_of_queue(call: &Call) -> Reply {
    let request = Request::decode(&call.args).unwrap();
    let sent = if request.body == "secret" {
        Err(QueueFault::NoSuchQueue(request.destination))
    } else {
        Ok("7".to_owned())
    };
    Reply {
        is_err: sent.is_err(),
        ..Reply::new(encode_reply(&sent))
    }
}

#[tokio::test]
async fn guest_forwards_messages_on_both_engines() {
    for (imports, engine) in [
        ("", EngineKind::Sync),
        (guests::ASYNC_IMPORT, EngineKind::Concurrent),
    ] {
        let harness = Harness::new(|call| Box::pin(async move { Ok(reply_of_queue(&call)) }));
        let wasm = guests::message_forwarder(imports);
        assert_eq!(cleave_inspect::required_engine(&wasm), engine);
        let (artifact, _) = harness.runtime.compile(&wasm).unwrap();
        let interface = message_consumer::consumer_interface(&artifact).unwrap();
        assert_eq!(interface.as_str(), INCOMING_HANDLER);
        let problem = message_consumer::consumer_problem(&name("forwarder"), Some(&*artifact));
        assert_eq!(problem, None);
        harness.serve("forwarder", &wasm);
        for received in [deliver(b"hello"), sampled(deliver(b"hello"))] {
            let value = harness.value(received).await;
            assert_eq!(decode_outcome(&value), Ok(Ok(())));
            let sent = harness.router.received_calls.lock().pop().unwrap();
            assert_eq!(sent.function.to_string(), "cleave:queue/queue.send");
            let expected = Request {
                destination: "news".into(),
                body: Bytes::from_static(b"hello"),
                headers: vec![
                    ("kind".into(), "test".into()),
                    ("content-type".into(), "text/plain".into()),
                ],
                ..Request::default()
            };
            assert_eq!(Request::decode(&sent.args), Ok(expected));
        }
        let failures: [(&[u8], &str); 2] = [
            (b"!", "no price"),
            (b"secret", "`forwarder` may not send to `news`"),
        ];
        for (body, reason) in failures {
            let reply = harness.call(deliver(body)).await.unwrap();
            assert!(reply.is_err);
            let text = decode_outcome(&reply.value).unwrap().unwrap_err();
            assert!(text.contains(reason), "{text}");
        }
        assert_eq!(harness.instance_stats().created, 1);
    }
}
