//! `wasi:messaging@0.2.0-draft` (types, producer, request-reply): resources are kept here, sending becomes a call of
//! `cleave:queue/queue`.
//!
//! The message goes to the topic of the given name, or else to the queue. Content type and metadata are its headers.
//! `cleave.toml` selects the engine of each queue, so the name of a client has no effect. Queues have no replies:
//! functions of `request-reply` return an error. Handlers receive messages through `incoming-handler`, see
//! `runtime/arguments.rs`.

use bytes::Bytes;
use cleave_protocol::builtin::messaging::{self, CONTENT_TYPE_HEADER};
use cleave_protocol::builtin::queue::{self, Function, Options, QueueFault, Request, decode_reply};
use cleave_protocol::value::ValueError;
use cleave_protocol::{CallError, ErrorCode, FunctionPath, Grants, HandlerName};
use futures_util::FutureExt as _;
use wasmtime::component::{ComponentType, Linker, Lower, Resource};

use super::interface::Interface;
use super::{Capability, functions, host_call_hook};
use crate::artifact::Artifact;
use crate::engine::EngineKind;
use crate::grants::ConfigSection;
use crate::store_state::StoreState;

/// The interfaces that this module implements.
const TYPES: &str = "wasi:messaging/types@0.2.0-draft";
const PRODUCER: &str = "wasi:messaging/producer@0.2.0-draft";
const REQUEST_REPLY: &str = "wasi:messaging/request-reply@0.2.0-draft";

/// A connection to the queues.
struct Client {
    is_connected: bool,
}

/// Options of a request. They have no effect, because requests always fail.
struct RequestOptions;

/// A message that the guest sends or receives.
#[derive(Clone)]
pub(crate) struct Message {
    /// The topic or queue from which the guest received it.
    topic: Option<String>,
    content_type: Option<String>,
    metadata: Vec<(String, String)>,
    data: Bytes,
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum MessagingError {
    #[component(name = "timeout")]
    Timeout,
    #[component(name = "connection")]
    Connection(String),
    #[component(name = "permission-denied")]
    PermissionDenied(String),
    #[component(name = "other")]
    Other(String),
}

/// The result of a function that can fail.
type Fallible<T> = wasmtime::Result<(Result<T, MessagingError>,)>;

impl Message {
    /// Decodes the arguments of a call of `incoming-handler`.
    pub(crate) fn decode(args: &Bytes) -> Result<Self, ValueError> {
        let messaging::Message { topic, headers, body } = messaging::Message::decode(args)?;
        let mut message = Self {
            topic: Some(topic.to_owned()),
            content_type: None,
            metadata: Vec::with_capacity(headers.len()),
            data: args.slice_ref(body),
        };
        for (name, value) in headers {
            if name.eq_ignore_ascii_case(CONTENT_TYPE_HEADER) {
                message.content_type = Some(value.to_owned());
            } else {
                message.metadata.push((name.to_owned(), value.to_owned()));
            }
        }
        Ok(message)
    }

    /// Returns the request that sends the message.
    fn into_request(self, destination: String) -> Request {
        let content_type = self
            .content_type
            .map(|value| (CONTENT_TYPE_HEADER.to_owned(), value));
        Request {
            destination,
            body: self.data,
            options: Options::default(),
            headers: self.metadata.into_iter().chain(content_type).collect(),
        }
    }

    /// Returns the size that counts for the limit of the instance, in bytes.
    fn size(&self) -> usize {
        let metadata = self
            .metadata
            .iter()
            .map(|entry| entry.0.len() + entry.1.len() + size_of_val(entry));
        let content_type = self.content_type.as_ref().map_or(0, String::len);
        self.data.len() + content_type + metadata.sum::<usize>()
    }
}

impl From<CallError> for MessagingError {
    fn from(error: CallError) -> Self {
        match error.code {
            ErrorCode::Deadline => Self::Timeout,
            ErrorCode::Overloaded | ErrorCode::Unreachable => Self::Connection(error.message),
            ErrorCode::Rejected => Self::PermissionDenied(error.message),
            _ => Self::Other(error.message),
        }
    }
}

impl MessagingError {
    fn from_fault(guest: &StoreState, fault: QueueFault) -> Self {
        let handler = &guest.handler;
        let section = guest.policy.section(handler);
        match fault {
            // A destination without a grant looks as if it did not exist.
            QueueFault::NoSuchQueue(name) => Self::PermissionDenied(format!(
                "`{handler}` may not send to `{name}`; add it to `queues` or `topics` under {section} in \
                 cleave.toml and deploy it again"
            )),
            QueueFault::CallFailed(error) => error.into(),
            fault => Self::Other(fault.to_string()),
        }
    }
}

pub(super) struct Messaging;

impl Capability for Messaging {
    fn serves(&self, interface: &str) -> bool {
        [TYPES, PRODUCER, REQUEST_REPLY].contains(&interface)
    }

    fn link(&self, linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
        let enter = host_call_hook(engine);
        define_types(Interface::new(linker, TYPES, enter)?)?;
        let mut producer = Interface::new(linker, PRODUCER, enter)?;
        producer.function("send", |guest, args| send(guest, args).boxed())?;
        define_request_reply(Interface::new(linker, REQUEST_REPLY, enter)?)
    }

    fn warnings(&self, artifact: &Artifact, handler: &HandlerName, grants: &Grants) -> Vec<String> {
        let mut warnings = Vec::new();
        if !grants.allows_messages() && artifact.uses(PRODUCER) {
            let section = ConfigSection::of(handler, grants);
            warnings.push(format!(
                "it imports `wasi:messaging/producer`, but has no grant for any queue or topic, so each message is \
                 denied; to allow some, write `queues = [\"NAME\"]` or `topics = [\"NAME\"]` under \
                 {section} in cleave.toml and deploy it again"
            ));
        }
        if artifact.uses(REQUEST_REPLY) {
            warnings.push(
                "it imports `wasi:messaging/request-reply`, but queues have no replies, so each request and each \
                 reply fails; call the other handler directly, or let it send a message back"
                    .to_owned(),
            );
        }
        warnings
    }

    /// Home checks the grant for each message, so that the handler gets an error of its own interface.
    fn calls(&self, artifact: &Artifact, _: &Grants) -> Vec<FunctionPath> {
        let send = artifact.uses(PRODUCER).then_some(Function::Send.as_str());
        functions(queue::INTERFACE, send)
    }
}

fn define_types(mut types: Interface<'_>) -> wasmtime::Result<()> {
    types.resource::<Client>("client")?;
    types.resource_function("[static]client.connect", connect)?;
    types.resource_function("[method]client.disconnect", disconnect)?;
    types.resource_with_drop::<Message>("message", |guest, message| {
        guest.limiter.remove_message(message.size());
    })?;
    types.resource_function("[constructor]message", new_message)?;
    types.resource_function("[method]message.topic", topic)?;
    types.resource_function("[method]message.content-type", content_type)?;
    types.resource_function("[method]message.set-content-type", set_content_type)?;
    types.resource_function("[method]message.data", data)?;
    types.resource_function("[method]message.set-data", set_data)?;
    types.resource_function("[method]message.metadata", metadata)?;
    types.resource_function("[method]message.add-metadata", add_metadata)?;
    types.resource_function("[method]message.set-metadata", set_metadata)?;
    types.resource_function("[method]message.remove-metadata", remove_metadata)
}

fn define_request_reply(mut request_reply: Interface<'_>) -> wasmtime::Result<()> {
    request_reply.resource::<RequestOptions>("request-options")?;
    request_reply.resource_function("[constructor]request-options", new_request_options)?;
    request_reply.resource_function("[method]request-options.set-timeout-ms", set_request_option)?;
    request_reply.resource_function("[method]request-options.set-expected-replies", set_request_option)?;
    request_reply.resource_function("request", request)?;
    request_reply.resource_function("reply", reply)
}

fn connect(guest: &mut StoreState, (_name,): (String,)) -> Fallible<Resource<Client>> {
    Ok((Ok(guest.table.push(Client { is_connected: true })?),))
}

fn disconnect(guest: &mut StoreState, (client,): (Resource<Client>,)) -> Fallible<()> {
    guest.table.get_mut(&client)?.is_connected = false;
    Ok((Ok(()),))
}

/// Adds a message to the store's table.
pub(crate) fn add_message(guest: &mut StoreState, message: Message) -> wasmtime::Result<Resource<Message>> {
    guest.limiter.add_message(message.size())?;
    Ok(guest.table.push(message)?)
}

fn take_message(guest: &mut StoreState, message: Resource<Message>) -> wasmtime::Result<Message> {
    let message = guest.table.delete(message)?;
    guest.limiter.remove_message(message.size());
    Ok(message)
}

fn change_message(
    guest: &mut StoreState,
    message: &Resource<Message>,
    change: impl FnOnce(&mut Message),
) -> wasmtime::Result<()> {
    let message = guest.table.get_mut(message)?;
    guest.limiter.remove_message(message.size());
    change(message);
    guest.limiter.add_message(message.size())
}

fn new_message(guest: &mut StoreState, (data,): (Vec<u8>,)) -> wasmtime::Result<(Resource<Message>,)> {
    let message = Message {
        topic: None,
        content_type: None,
        metadata: Vec::new(),
        data: data.into(),
    };
    Ok((add_message(guest, message)?,))
}

fn topic(guest: &mut StoreState, (message,): (Resource<Message>,)) -> wasmtime::Result<(Option<String>,)> {
    Ok((guest.table.get(&message)?.topic.clone(),))
}

fn content_type(
    guest: &mut StoreState,
    (message,): (Resource<Message>,),
) -> wasmtime::Result<(Option<String>,)> {
    Ok((guest.table.get(&message)?.content_type.clone(),))
}

fn set_content_type(
    guest: &mut StoreState,
    (message, content_type): (Resource<Message>, String),
) -> wasmtime::Result<()> {
    change_message(guest, &message, |message| {
        message.content_type = Some(content_type)
    })
}

fn data(guest: &mut StoreState, (message,): (Resource<Message>,)) -> wasmtime::Result<(Vec<u8>,)> {
    Ok((guest.table.get(&message)?.data.to_vec(),))
}

fn set_data(guest: &mut StoreState, (message, data): (Resource<Message>, Vec<u8>)) -> wasmtime::Result<()> {
    change_message(guest, &message, |message| message.data = data.into())
}

type Metadata = Vec<(String, String)>;

fn metadata(
    guest: &mut StoreState,
    (message,): (Resource<Message>,),
) -> wasmtime::Result<(Option<Metadata>,)> {
    let metadata = &guest.table.get(&message)?.metadata;
    Ok(((!metadata.is_empty()).then(|| metadata.clone()),))
}

fn add_metadata(
    guest: &mut StoreState,
    (message, key, value): (Resource<Message>, String, String),
) -> wasmtime::Result<()> {
    change_message(guest, &message, |message| {
        message.metadata.retain(|(name, _)| *name != key);
        message.metadata.push((key, value));
    })
}

fn set_metadata(
    guest: &mut StoreState,
    (message, metadata): (Resource<Message>, Metadata),
) -> wasmtime::Result<()> {
    change_message(guest, &message, |message| message.metadata = metadata)
}

fn remove_metadata(
    guest: &mut StoreState,
    (message, key): (Resource<Message>, String),
) -> wasmtime::Result<()> {
    change_message(guest, &message, |message| {
        message.metadata.retain(|(name, _)| *name != key);
    })
}

/// Converts a topic of the standard, which can be any text, to the characters that names of queues have.
fn to_queue_name(topic: &str) -> String {
    let name = topic.to_ascii_lowercase().replace(['_', ' '], "-");
    name.trim_start_matches('/').replace(['/', ':'], ".")
}

/// Sends a message as a call through the router.
async fn send(
    guest: &mut StoreState,
    (client, destination, message): (Resource<Client>, String, Resource<Message>),
) -> wasmtime::Result<Result<(), MessagingError>> {
    let message = take_message(guest, message)?;
    if !guest.table.get(&client)?.is_connected {
        let reason = "the client is disconnected; connect a new one".to_owned();
        return Ok(Err(MessagingError::Connection(reason)));
    }
    let args = message.into_request(to_queue_name(&destination)).encode();
    let called = guest.call_built_in(queue::INTERFACE, Function::Send.as_str(), args, decode_reply);
    let reply = match called.await {
        Ok(reply) => reply,
        Err(error) => return Ok(Err(error.into())),
    };
    Ok(match reply {
        Ok(Ok(_id)) => Ok(()),
        Ok(Err(fault)) => Err(MessagingError::from_fault(guest, fault)),
        Err(error) => Err(MessagingError::Other(format!(
            "the reply of the queue cannot be decoded: {error}"
        ))),
    })
}

fn new_request_options(guest: &mut StoreState, (): ()) -> wasmtime::Result<(Resource<RequestOptions>,)> {
    Ok((guest.table.push(RequestOptions)?,))
}

fn set_request_option(
    guest: &mut StoreState,
    (options, _value): (Resource<RequestOptions>, u32),
) -> wasmtime::Result<()> {
    guest.table.get(&options)?;
    Ok(())
}

type RequestArguments = (
    Resource<Client>,
    String,
    Resource<Message>,
    Option<Resource<RequestOptions>>,
);

fn request(
    guest: &mut StoreState,
    (_client, _topic, _message, options): RequestArguments,
) -> Fallible<Vec<Resource<Message>>> {
    if let Some(options) = options {
        guest.table.delete(options)?;
    }
    Ok((Err(no_replies()),))
}

fn reply(
    guest: &mut StoreState,
    (_received, message): (Resource<Message>, Resource<Message>),
) -> Fallible<()> {
    take_message(guest, message)?;
    Ok((Err(no_replies()),))
}

fn no_replies() -> MessagingError {
    MessagingError::Other(
        "queues have no replies; call the other handler directly, or let it send a message back".to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use crate::host::interface::tests::assert_both_engines_define;

    /// A component that imports every function, with the types of the standard.
    const IMPORTS: &str = r#"(component
        (import "wasi:messaging/types@0.2.0-draft" (instance $types
            (type $errors (variant (case "timeout") (case "connection" string) (case "permission-denied" string)
                (case "other" string)))
            (export "error" (type $error (eq $errors)))
            (type $pairs (list (tuple string string)))
            (export "metadata" (type $metadata (eq $pairs)))
            (export "client" (type $client (sub resource)))
            (export "message" (type $message (sub resource)))
            (export "[static]client.connect" (func (param "name" string)
                (result (result (own $client) (error $error)))))
            (export "[method]client.disconnect" (func (param "self" (borrow $client))
                (result (result (error $error)))))
            (export "[constructor]message" (func (param "data" (list u8)) (result (own $message))))
            (export "[method]message.topic" (func (param "self" (borrow $message)) (result (option string))))
            (export "[method]message.content-type" (func (param "self" (borrow $message))
                (result (option string))))
            (export "[method]message.set-content-type" (func (param "self" (borrow $message))
                (param "content-type" string)))
            (export "[method]message.data" (func (param "self" (borrow $message)) (result (list u8))))
            (export "[method]message.set-data" (func (param "self" (borrow $message)) (param "data" (list u8))))
            (export "[method]message.metadata" (func (param "self" (borrow $message))
                (result (option $metadata))))
            (export "[method]message.add-metadata" (func (param "self" (borrow $message)) (param "key" string)
                (param "value" string)))
            (export "[method]message.set-metadata" (func (param "self" (borrow $message))
                (param "meta" $metadata)))
            (export "[method]message.remove-metadata" (func (param "self" (borrow $message))
                (param "key" string)))))
        (alias export $types "client" (type $client))
        (alias export $types "message" (type $message))
        (alias export $types "error" (type $error))
        (import "wasi:messaging/producer@0.2.0-draft" (instance
            (alias outer 1 $client (type $outer-client))
            (export "client" (type $client (eq $outer-client)))
            (alias outer 1 $message (type $outer-message))
            (export "message" (type $message (eq $outer-message)))
            (alias outer 1 $error (type $outer-error))
            (export "error" (type $error (eq $outer-error)))
            (export "send" (func (param "c" (borrow $client)) (param "topic" string)
                (param "message" (own $message)) (result (result (error $error)))))))
        (import "wasi:messaging/request-reply@0.2.0-draft" (instance
            (alias outer 1 $client (type $outer-client))
            (export "client" (type $client (eq $outer-client)))
            (alias outer 1 $message (type $outer-message))
            (export "message" (type $message (eq $outer-message)))
            (alias outer 1 $error (type $outer-error))
            (export "error" (type $error (eq $outer-error)))
            (export "request-options" (type $options (sub resource)))
            (export "[constructor]request-options" (func (result (own $options))))
            (export "[method]request-options.set-timeout-ms" (func (param "self" (borrow $options))
                (param "timeout-ms" u32)))
            (export "[method]request-options.set-expected-replies" (func (param "self" (borrow $options))
                (param "expected-replies" u32)))
            (export "request" (func (param "c" (borrow $client)) (param "topic" string)
                (param "message" (borrow $message)) (param "options" (option (own $options)))
                (result (result (list (own $message)) (error $error)))))
            (export "reply" (func (param "reply-to" (borrow $message)) (param "message" (own $message))
                (result (result (error $error))))))))"#;

    #[test]
    fn both_engines_define_every_function() {
        assert_both_engines_define(IMPORTS);
    }

    #[test]
    fn topics_of_other_brokers_become_names_of_queues() {
        for (topic, name) in [
            ("orders.new-2", "orders.new-2"),
            ("user_events", "user-events"),
            ("Orders.New", "orders.new"),
            ("/orders/created", "orders.created"),
            ("shop:new orders", "shop.new-orders"),
        ] {
            assert_eq!(super::to_queue_name(topic), name);
        }
    }
}
