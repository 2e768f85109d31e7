//! Checks that a handler can receive the messages of a queue: it must export `cleave:queue/consumer`,
//! `wasi:messaging/incoming-handler` or `wasi:cli/run`. Pure.

use cleave_call::wit_type::{FunctionType, WitType};
use cleave_protocol::builtin::messaging::{INCOMING_HANDLER, handle};
use cleave_protocol::builtin::program::{self, RUN};
use cleave_protocol::builtin::queue::{CONSUMER, on_message};
use cleave_protocol::{HandlerName, InterfaceName};

use super::artifact::Artifact;

/// Returns true for the interfaces with which handlers receive messages. Any number of handlers can export them,
/// because each queue names its handler.
pub fn is_consumer(interface: &InterfaceName) -> bool {
    matches!(
        interface.unversioned(),
        "cleave:queue/consumer" | "wasi:messaging/incoming-handler"
    )
}

/// Returns the interface with which a handler receives messages. If it exports several, `cleave:queue/consumer` comes
/// first, and `wasi:cli/run` last.
pub fn consumer_interface(artifact: &Artifact) -> Option<&InterfaceName> {
    let functions = [on_message(), handle(), program::run(), program::async_run()];
    let mut exported = functions
        .iter()
        .filter_map(|function| artifact.find_function(function));
    exported.next().map(|function| &function.path.interface)
}

/// Returns the reason why a handler cannot receive messages, with the remedy. `artifact` is `None` if there is no such
/// handler.
pub fn consumer_problem(handler: &HandlerName, artifact: Option<&Artifact>) -> Option<String> {
    let Some(artifact) = artifact else {
        return Some(format!(
            "there is no handler `{handler}`; add `{handler}.wasm` to the handlers folder"
        ));
    };
    let (exported, expected) = if let Some(exported) = artifact.find_function(&on_message()) {
        (exported, on_message_type())
    } else if let Some(exported) = artifact.find_function(&handle()) {
        (exported, handle_type())
    } else if consumer_interface(artifact).is_some() {
        return None;
    } else {
        return Some(format!(
            "`{handler}` does not export `{CONSUMER}`, `{INCOMING_HANDLER}` or `{RUN}`; export one of them, or choose \
             another handler"
        ));
    };
    (exported.hash != expected.hash()).then(|| {
        format!(
            "`{handler}` exports `{}` as {}, but Cleave calls {}; build it with the WIT of this version",
            exported.path,
            exported.ty.signature(),
            expected.signature()
        )
    })
}

/// Returns the type of `on-message`, as in `handlers/wit/queue.wit`.
fn on_message_type() -> FunctionType {
    let optional = |ty| WitType::Option(Box::new(ty));
    let fields = [
        ("id", WitType::String),
        ("queue", WitType::String),
        ("topic", optional(WitType::String)),
        ("sender", WitType::String),
        ("body", WitType::List(Box::new(WitType::U8))),
        ("order-key", optional(WitType::String)),
        ("attempt", WitType::U32),
        ("tries", WitType::U32),
        ("sent-ms", WitType::U64),
    ];
    let message = fields.map(|(name, ty)| (name.to_owned(), ty));
    FunctionType {
        params: vec![("message".to_owned(), WitType::Record(message.into()))],
        result: Some(WitType::Result(None, Some(Box::new(WitType::String)))),
        is_async: false,
    }
}

/// Returns the type of `handle` in `wasi:messaging/incoming-handler`.
fn handle_type() -> FunctionType {
    let errors = [
        ("timeout", None),
        ("connection", Some(WitType::String)),
        ("permission-denied", Some(WitType::String)),
        ("other", Some(WitType::String)),
    ]
    .map(|(name, payload)| (name.to_owned(), payload));
    FunctionType {
        params: vec![("message".to_owned(), WitType::StoreBound("a resource"))],
        result: Some(WitType::Result(
            None,
            Some(Box::new(WitType::Variant(errors.into()))),
        )),
        is_async: false,
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::builtin::queue::Message;

    use super::*;
    use cleave_call::json;

    #[test]
    fn message_matches_its_type_and_the_contract() {
        let ty = on_message_type();
        let message = Message {
            id: "7",
            queue: "news",
            topic: Some("letters"),
            sender: "shop",
            body: b"dear",
            order_key: None,
            attempt: 1,
            tries: 3,
            sent_ms: 1 << 41,
        };
        let decoded = json::decode_arguments(&ty, &message.encode()).unwrap();
        let decoded = &decoded["message"];
        assert_eq!(
            (&decoded["topic"], &decoded["order-key"], &decoded["tries"]),
            (&"letters".into(), &serde_json::Value::Null, &3.into())
        );
        let contract = include_str!("../../../../handlers/wit/queue.wit");
        let (_, contract) = contract.split_once("interface consumer").unwrap();
        let lines = contract.lines().map(str::trim);
        let declared: Vec<&str> = lines
            .filter(|line| line.ends_with(',') && !line.starts_with("///"))
            .collect();
        let [(_, WitType::Record(fields))] = ty.params.as_slice() else {
            panic!("{ty:?}")
        };
        let fields: Vec<String> = fields.iter().map(|(name, ty)| format!("{name}: {ty},")).collect();
        assert_eq!(declared, fields);
        assert!(contract.contains("on-message: func(message: message) -> result<_, string>;"));
    }

    #[test]
    fn missing_handler_is_explained() {
        let reason = consumer_problem(&HandlerName::parse("mailer").unwrap(), None).unwrap();
        assert!(reason.contains("`mailer.wasm`"), "{reason}");
    }
}
