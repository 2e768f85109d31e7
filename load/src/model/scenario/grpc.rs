//! `GrpcCall`: the method of a gRPC step, and its messages in protobuf's JSON mapping.
//!
//! A call is bound to its method once, from a `.proto` file or by reflection. That checks the message and the JSON
//! pointers of the step. Errors name fields, but no values, which may be secret.

use std::sync::OnceLock;

use cleave_grpc::prost_reflect::prost::Message;
use cleave_grpc::prost_reflect::prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, skip_field,
};
use cleave_grpc::prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, SerializeOptions,
    ServiceDescriptor,
};
use common::toml_document::Problem;
use serde_json::{Value as Json, json};

use super::suggestion_text;

/// Deepest nesting of a response, as in other implementations of protobuf.
const DEPTH_MAX: usize = 100;
/// Checks can name fields that have their default value.
const RESPONSE_OPTIONS: SerializeOptions = SerializeOptions::new().skip_default_fields(false);

/// What a gRPC step calls.
#[derive(Debug, Default)]
pub struct GrpcCall {
    /// Name of the service with its package.
    pub service: String,
    pub(super) method_name: String,
    /// Line of the method's name.
    pub line: usize,
    /// The message as written, with its line.
    pub(super) message: Option<(Json, usize)>,
    /// JSON pointers into the response, each with its line.
    pub(super) pointers: Vec<(String, usize)>,
    pub(super) method: OnceLock<MethodDescriptor>,
}

impl GrpcCall {
    /// Returns true if the method is known.
    pub fn is_bound(&self) -> bool {
        self.method.get().is_some()
    }

    /// Finds the method in its service. Returns the problems of the step.
    pub fn bind(&self, service: &ServiceDescriptor) -> Vec<Problem> {
        let name = &self.method_name;
        let Some(method) = service.methods().find(|method| method.name() == name) else {
            let known = service.methods().map(|method| method.name().to_owned());
            let reason = format!(
                "`{}` has no method `{name}`; {}",
                self.service,
                suggest(name, known)
            );
            return vec![Problem::new(self.line, reason)];
        };
        let mut results = Vec::new();
        if method.is_client_streaming() || method.is_server_streaming() {
            let reason = format!("`{name}` is a streaming method; a step can only call a unary one");
            results.push((Err(reason), self.line));
        }
        if let Some((message, line)) = &self.message {
            let has_no_variables = |json: &Json| !has_brace(json);
            results.push((
                adapt(&method.input(), &mut message.clone(), &has_no_variables),
                *line,
            ));
        }
        for (pointer, line) in &self.pointers {
            results.push((check_pointer(method.output(), pointer), *line));
        }
        self.method.get_or_init(|| method);
        let problems = results.into_iter();
        problems
            .filter_map(|(result, line)| Some(Problem::new(line, result.err()?)))
            .collect()
    }

    /// Converts the rendered JSON of the step into the request. The error names the field that does not fit.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, String> {
        let input = self.bound_method().input();
        if json.is_empty() {
            return Ok(Vec::new());
        }
        let mut json = serde_json::from_slice(json).map_err(|_| "it is nested too deeply".to_owned())?;
        adapt(&input, &mut json, &|_| false)?;
        match DynamicMessage::deserialize(input.clone(), &json) {
            Ok(message) => Ok(message.encode_to_vec()),
            Err(_) => Err(adapt(&input, &mut json, &|_| true).err().unwrap_or_default()),
        }
    }

    /// Replaces a response by its JSON. Returns `None` if it is not a message of its type.
    pub fn decode(&self, response: &mut Vec<u8>) -> Option<()> {
        let output = self.bound_method().output();
        check_depth(&output, response, 0)?;
        let message = DynamicMessage::decode(output, response.as_slice()).ok()?;
        response.clear();
        let mut serializer = serde_json::Serializer::new(response);
        message
            .serialize_with_options(&mut serializer, &RESPONSE_OPTIONS)
            .ok()
    }

    fn bound_method(&self) -> &MethodDescriptor {
        self.method
            .get()
            .expect("all calls are bound before the first request")
    }
}

pub(crate) fn suggest(name: &str, known: impl Iterator<Item = String>) -> String {
    let known: Vec<String> = known.collect();
    if known.is_empty() {
        return "it has none".to_owned();
    }
    suggestion_text(name, &known.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Gives strings and booleans the type of their field, because a variable does not know where it is used. Fails for an
/// unknown field, and for a value that does not fit if `is_checked` selects it.
fn adapt(
    message: &MessageDescriptor,
    json: &mut Json,
    is_checked: &dyn Fn(&Json) -> bool,
) -> Result<(), String> {
    let fits = |json: &Json| DynamicMessage::deserialize(message.clone(), json).is_ok();
    let fields = json.as_object_mut().filter(|_| !has_own_mapping(message));
    for (name, value) in fields.into_iter().flatten() {
        let field = message
            .get_field_by_name(name)
            .map_or_else(|| find_field(message, name), Ok)?;
        let kind = item_kind(&field);
        let items: Vec<&mut Json> = match &mut *value {
            Json::Array(items) if field.is_list() => items.iter_mut().collect(),
            Json::Object(entries) if field.is_map() => entries.values_mut().collect(),
            item => vec![item],
        };
        for item in items {
            match (&kind, &*item) {
                (Kind::Message(inner), Json::Object(_)) => adapt(inner, item, is_checked)?,
                (Kind::String, Json::Number(_) | Json::Bool(_)) => *item = item.to_string().into(),
                (Kind::Bool, Json::String(text)) if text == "true" || text == "false" => {
                    *item = (text == "true").into();
                }
                _ => {}
            }
        }
        if is_checked(value) && !fits(&json!({ name.as_str(): value })) {
            let owner = message.full_name();
            return Err(format!(
                "the field `{name}` of `{owner}` needs {}",
                describe(&field)
            ));
        }
    }
    if is_checked(json) && !fits(json) {
        let name = message.full_name();
        return Err(format!(
            "the value is no `{name}`; write a table with at most one field of each `oneof`"
        ));
    }
    Ok(())
}

/// Refuses deep messages, and the groups of proto2, because prost has no recursion limit in this workspace.
fn check_depth(message: &MessageDescriptor, mut bytes: &[u8], depth: usize) -> Option<()> {
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes).ok().filter(|_| depth < DEPTH_MAX)?;
        match (wire_type, message.get_field(number).map(|field| field.kind())) {
            (WireType::StartGroup, _) => return None,
            (WireType::LengthDelimited, Some(Kind::Message(inner))) => {
                let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
                check_depth(&inner, bytes.split_off(..length)?, depth + 1)?;
            }
            _ => skip_field(wire_type, number, &mut bytes, DecodeContext::default()).ok()?,
        }
    }
    Some(())
}

/// Follows a JSON pointer through the fields of a message.
fn check_pointer(mut message: MessageDescriptor, pointer: &str) -> Result<(), String> {
    let mut names = pointer.split('/').skip(1);
    while let Some(name) = names.next().filter(|_| !has_own_mapping(&message)) {
        let field = find_field(&message, name)?;
        let index = (field.is_list() || field.is_map())
            .then(|| names.next())
            .flatten();
        if field.is_list() && index.is_some_and(|index| index.parse::<usize>().is_err()) {
            return Err(format!(
                "`{name}` is a list; write the number of an item after it, such as `/{name}/0`"
            ));
        }
        match item_kind(&field) {
            Kind::Message(inner) => message = inner,
            _ if names.next().is_some() => {
                return Err(format!("`{name}` has no fields; shorten `{pointer}`"));
            }
            _ => {}
        }
    }
    Ok(())
}

fn find_field(message: &MessageDescriptor, name: &str) -> Result<FieldDescriptor, String> {
    message.get_field_by_json_name(name).ok_or_else(|| {
        let known = message.fields().map(|field| field.json_name().to_owned());
        format!(
            "`{}` has no field `{name}`; {}",
            message.full_name(),
            suggest(name, known)
        )
    })
}

/// Returns the type of a field, of the items of a list, or of the values of a map.
fn item_kind(field: &FieldDescriptor) -> Kind {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => entry.map_entry_value_field().kind(),
        kind => kind,
    }
}

fn describe(field: &FieldDescriptor) -> String {
    let shape = match (field.is_list(), field.is_map()) {
        (true, _) => "a list of values",
        (_, true) => "a table of values",
        _ => "a value",
    };
    match item_kind(field) {
        Kind::Enum(cases) => {
            let names: Vec<String> = cases.values().map(|case| format!("`{}`", case.name())).collect();
            format!("{shape} out of {}", names.join(", "))
        }
        kind => format!("{shape} of type `{kind:?}`"),
    }
}

/// Returns true for types such as `Timestamp` and `Struct`, whose JSON does not show their fields.
fn has_own_mapping(message: &MessageDescriptor) -> bool {
    message.package_name() == "google.protobuf"
}

fn has_brace(json: &Json) -> bool {
    match json {
        Json::String(text) => text.contains('{'),
        Json::Array(items) => items.iter().any(has_brace),
        Json::Object(fields) => fields.values().any(has_brace),
        _ => false,
    }
}
