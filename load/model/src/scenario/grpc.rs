//! `GrpcCall`: the method of a gRPC step, and its messages in protobuf's JSON mapping.
//!
//! A call is bound to its method once, from a `.proto` file or by reflection. That checks the message and the JSON
//! pointers of the step. Errors name fields, but no values, which may be secret.

use std::sync::OnceLock;

use cleave_common::toml_document::Problem;
use cleave_grpc::prost_reflect::prost::{Message, encoding};
use cleave_grpc::prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor,
    SerializeOptions,
};
use cleave_protocol::{InvalidInput, invalid};
use serde_json::{Value as Json, json};

use super::suggestion_text;

/// Deepest nesting of a response, as in other implementations of protobuf.
const DEPTH_MAX: usize = 100;
/// Checks can name fields that have their default value.
const OPTIONS: SerializeOptions = SerializeOptions::new().skip_default_fields(false);

/// What a gRPC step calls. Each part has its line.
#[derive(Debug)]
pub struct GrpcCall {
    /// The method, as in `package.Service/Method`.
    pub name: (String, usize),
    /// The message as written.
    pub(super) message: Option<(Json, usize)>,
    /// JSON pointers into the response.
    pub(super) pointers: Vec<(String, usize)>,
    pub method: OnceLock<MethodDescriptor>,
}

impl GrpcCall {
    /// Finds the method. Returns the problems of the step.
    pub fn bind(&self, pool: &DescriptorPool) -> Vec<Problem> {
        let method = match find_method(pool, &self.name.0) {
            Ok(method) => self.method.get_or_init(|| method),
            Err(error) => return vec![Problem::new(self.name.1, error.reason)],
        };
        let mut problems = Vec::new();
        if let Some((mut message, line)) = self.message.clone() {
            let checked = adapt(&method.input(), &mut message, &|json| !has_brace(json));
            problems.extend(checked.err().map(|error| Problem::new(line, error.reason)));
        }
        for (pointer, line) in &self.pointers {
            let checked = check_pointer(method.output(), pointer);
            problems.extend(checked.err().map(|error| Problem::new(*line, error.reason)));
        }
        problems
    }

    /// Converts the rendered JSON of the step into the request. The error names the field that does not fit.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, InvalidInput> {
        let input = self.method.get().expect("it is bound before the run").input();
        let mut json = serde_json::from_slice(json).map_err(|_| "it is nested too deeply")?;
        adapt(&input, &mut json, &|_| false)?;
        match DynamicMessage::deserialize(input.clone(), &json) {
            Ok(message) => Ok(message.encode_to_vec()),
            Err(_) => Err(adapt(&input, &mut json, &|_| true)
                .err()
                .map(String::from)
                .unwrap_or_default()
                .into()),
        }
    }

    /// Replaces a response by its JSON. Returns `None` if it is not a message of its type.
    pub fn decode(&self, response: &mut Vec<u8>) -> Option<()> {
        let output = self.method.get()?.output();
        check_depth(&output, response, 0)?;
        let message = DynamicMessage::decode(output, response.as_slice()).ok()?;
        response.clear();
        let mut serializer = serde_json::Serializer::new(response);
        message.serialize_with_options(&mut serializer, &OPTIONS).ok()
    }
}

fn find_method(pool: &DescriptorPool, name: &str) -> Result<MethodDescriptor, InvalidInput> {
    let methods = || pool.services().flat_map(|one| Vec::from_iter(one.methods()));
    let path = |one: &MethodDescriptor| format!("{}/{}", one.parent_service().full_name(), one.name());
    match methods().find(|method| path(method) == name) {
        Some(method) if !method.is_client_streaming() && !method.is_server_streaming() => Ok(method),
        Some(_) => Err(invalid!("`{name}` has a stream; call a unary method")),
        None => Err(unknown("method", name, methods().map(|method| path(&method)))),
    }
}

fn find_field(message: &MessageDescriptor, name: &str) -> Result<FieldDescriptor, InvalidInput> {
    let known = message.fields().map(|field| field.json_name().to_owned());
    let field = message.get_field_by_json_name(name);
    field.ok_or_else(|| unknown(&format!("field of `{}`", message.name()), name, known))
}

fn unknown(what: &str, name: &str, known: impl Iterator<Item = String>) -> InvalidInput {
    let known: Vec<String> = known.collect();
    match Vec::from_iter(known.iter().map(String::as_str)).as_slice() {
        [] => invalid!("`{name}` is no {what}; there is none"),
        known => invalid!("`{name}` is no {what}; {}", suggestion_text(name, known)),
    }
}

/// Gives strings and booleans the type of their field, because a variable does not know where it is used. Fails for an
/// unknown field, and for a value that does not fit if `check` selects it.
fn adapt(
    message: &MessageDescriptor,
    json: &mut Json,
    check: &dyn Fn(&Json) -> bool,
) -> Result<(), InvalidInput> {
    let fits = |json: &Json| DynamicMessage::deserialize(message.clone(), json).is_ok();
    let fields = json.as_object_mut().filter(|_| !has_own_mapping(message));
    for (name, value) in fields.into_iter().flatten() {
        let field = message
            .get_field_by_name(name)
            .map_or_else(|| find_field(message, name), Ok)?;
        let items: Vec<&mut Json> = match &mut *value {
            Json::Array(items) if field.is_list() => items.iter_mut().collect(),
            Json::Object(entries) if field.is_map() => entries.values_mut().collect(),
            item => vec![item],
        };
        let kind = item_kind(&field);
        for item in items {
            match (&kind, &*item) {
                (Kind::Message(inner), Json::Object(_)) => adapt(inner, item, check)?,
                (Kind::String, Json::Number(_) | Json::Bool(_)) => *item = item.to_string().into(),
                (Kind::Bool, _) if *item == "true" || *item == "false" => *item = (*item == "true").into(),
                _ => {}
            }
        }
        if check(value) && !fits(&json!({ name.as_str(): value })) {
            let label = if field.is_list() { "repeated " } else { "" };
            return Err(invalid!("`{name}` needs a value of the type `{label}{kind:?}`"));
        }
    }
    let remedy = "write a table with at most one field of each `oneof`";
    let is_valid = !check(json) || fits(json);
    is_valid
        .then_some(())
        .ok_or_else(|| invalid!("the value is no `{}`; {remedy}", message.name()))
}

/// Follows a JSON pointer through the fields of a message.
fn check_pointer(mut message: MessageDescriptor, pointer: &str) -> Result<(), InvalidInput> {
    let mut names = pointer.split('/').skip(1);
    while let Some(name) = names.next().filter(|_| !has_own_mapping(&message)) {
        let field = find_field(&message, name)?;
        if field.is_list() || field.is_map() {
            names.next();
        }
        let Kind::Message(inner) = item_kind(&field) else {
            break;
        };
        message = inner;
    }
    Ok(())
}

/// Refuses deep messages, and the groups of proto2, because prost has no recursion limit in this workspace.
fn check_depth(message: &MessageDescriptor, mut bytes: &[u8], depth: usize) -> Option<()> {
    while !bytes.is_empty() {
        let (number, wire_type) = encoding::decode_key(&mut bytes).ok()?;
        match (wire_type, message.get_field(number).map(|field| field.kind())) {
            _ if depth == DEPTH_MAX || wire_type == encoding::WireType::StartGroup => return None,
            (encoding::WireType::LengthDelimited, Some(Kind::Message(inner))) => {
                let length = usize::try_from(encoding::decode_varint(&mut bytes).ok()?).ok()?;
                check_depth(&inner, bytes.split_off(..length)?, depth + 1)?;
            }
            _ => encoding::skip_field(wire_type, number, &mut bytes, Default::default()).ok()?,
        }
    }
    Some(())
}

/// Returns the type of a field, of the items of a list, or of the values of a map.
fn item_kind(field: &FieldDescriptor) -> Kind {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => entry.map_entry_value_field().kind(),
        kind => kind,
    }
}

/// Returns true for types such as `Timestamp` and `Struct`, whose JSON does not show their fields.
fn has_own_mapping(message: &MessageDescriptor) -> bool {
    message.package_name() == "google.protobuf"
}

fn has_brace(json: &Json) -> bool {
    match json {
        Json::Array(items) => items.iter().any(has_brace),
        Json::Object(fields) => fields.values().any(has_brace),
        _ => json.as_str().is_some_and(|text| text.contains('{')),
    }
}
