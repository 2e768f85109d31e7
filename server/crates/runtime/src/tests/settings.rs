//! Tests of settings: a guest reads them, and its secrets are hidden.

use cleave_protocol::Grants;
use cleave_protocol::builtin::settings::{HandlerSettings, Setting};

use super::*;

/// Returns a secret of a handler.
fn secret_settings() -> HandlerSettings {
    HandlerSettings {
        settings: vec![Setting {
            name: "key".to_owned(),
            value: "hunter2".to_owned(),
            is_secret: true,
        }],
        ..HandlerSettings::default()
    }
}

/// Deploys a handler that has settings.
fn deploy(harness: &Harness, handler: &str, wasm: &[u8]) {
    let (artifact, _) = harness.runtime.compile(wasm).unwrap();
    let policy = HandlerPolicy {
        grants: Grants {
            settings: true,
            ..Grants::default()
        },
        ..HandlerPolicy::default()
    };
    harness.runtime.deploy(&name(handler), &artifact, policy).unwrap();
}

fn tell(x: u64) -> Call {
    call("reader", "test:reader/reader@0.1.0", "tell", x)
}

#[tokio::test]
async fn secret_that_a_guest_prints_and_throws_is_hidden() {
    let mut harness = Harness::new(|call| {
        assert_eq!(call.function.to_string(), "cleave:state/settings.load");
        assert_eq!(call.caller, name("reader"));
        Box::pin(async { Ok(Reply::new(secret_settings().encode())) })
    });
    let mut log_lines = harness.runtime.recorder.log_lines();
    deploy(&harness, "reader", &guests::settings_reader());
    assert_eq!(harness.value(sampled(tell(0))).await, encode_u64(7));
    assert_eq!(harness.spans.recv().await.unwrap().logs[0].message, "[secret]");
    assert_eq!(log_lines.recv().await.unwrap().message, "[secret]");
    let error = harness.call(tell(1)).await.unwrap_err();
    assert!(error.message.ends_with(": [secret]"), "{error}");
    assert_eq!(harness.router.received_calls.lock().len(), 1);
}

#[tokio::test]
async fn secret_in_the_error_of_another_handler_is_hidden() {
    let harness = Harness::new(|call| {
        let is_load = call.function.to_string() == "cleave:state/settings.load";
        Box::pin(async move {
            if is_load {
                Ok(Reply::new(secret_settings().encode()))
            } else {
                Err(CallError::new(ErrorCode::Trapped, "the key hunter2 is wrong"))
            }
        })
    });
    deploy(&harness, "front", &guests::front());
    let error = harness.call(ask(1)).await.unwrap_err();
    assert!(error.message.ends_with("the key [secret] is wrong"), "{error}");
}
