//! `Binder`: pairs WIT types with protobuf messages by name, and returns the plan for converting them.
//!
//! Every field and case needs a partner, so that no value is lost unnoticed. Exceptions are safe ones: the receiver of
//! a response may know fewer fields, and an optional field may always stay empty.

use cleave_core::wit_type::WitType;
use prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor};

use crate::rules::{Rules, key};
use crate::transcode::{Encoding, Field, Integer, Message, Shape, Slot, Value};

/// Maximum depth of messages. A message with one field can contain itself.
const DEPTH_MAX: usize = 100;

/// What a message is, seen from the handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    IncomingRequest,
    OutgoingRequest,
    IncomingResponse,
    OutgoingResponse,
}

#[derive(Clone, Copy)]
pub(super) struct Binder<'r> {
    rules: &'r Rules,
    flow: Flow,
    depth: usize,
}

/// The cases of a variant or a result.
type Cases<'t> = Vec<(&'t str, Option<&'t WitType>)>;

impl<'r> Binder<'r> {
    pub(super) fn new(rules: &'r Rules, flow: Flow) -> Self {
        Self {
            rules,
            flow,
            depth: 0,
        }
    }

    /// Returns the field that is the partner of a name in WIT.
    pub(super) fn partner(self, name: &str, message: &MessageDescriptor) -> Option<FieldDescriptor> {
        let mut fields = message.fields();
        fields.find(|field| self.rules.key(message.name(), field.name()) == key(name))
    }

    /// Binds the fields of a record, or parameters.
    pub(super) fn record(
        self,
        parts: &[(String, WitType)],
        message: &MessageDescriptor,
    ) -> Result<Message, String> {
        let mut fields = Vec::new();
        let mut bound = Vec::new();
        for (name, ty) in parts {
            let mut oneofs = message.oneofs().filter(|oneof| !oneof.is_synthetic());
            let oneof = oneofs.find(|oneof| self.rules.key(message.name(), oneof.name()) == key(name));
            fields.push(match (self.partner(name, message), oneof) {
                (Some(field), _) => {
                    bound.push(field.number());
                    self.field(ty, &field)?
                }
                (None, Some(oneof)) => {
                    bound.extend(oneof.fields().map(|field| field.number()));
                    self.oneof(ty, oneof.name(), oneof.fields().collect(), message)?
                }
                (None, None) => self.missing(name, ty, message)?,
            });
        }
        let may_stay_unbound = |field: &FieldDescriptor| {
            let is_optional = field.field_descriptor_proto().proto3_optional();
            self.flow == Flow::IncomingResponse
                || is_optional && self.flow != Flow::IncomingRequest
                || self.rules.ignores(message.name(), field.name())
        };
        let mut unbound = message.fields().filter(|field| !bound.contains(&field.number()));
        match unbound.find(|field| !may_stay_unbound(field)) {
            None => Ok(Message::new(fields)),
            Some(field) => Err(no_partner(
                &format!("`{}.{}`", message.name(), field.name()),
                "the WIT",
            )),
        }
    }

    fn missing(self, name: &str, ty: &WitType, message: &MessageDescriptor) -> Result<Field, String> {
        let is_safe = match self.flow {
            Flow::OutgoingResponse => true,
            Flow::IncomingRequest | Flow::IncomingResponse => matches!(ty, WitType::Option(_)),
            Flow::OutgoingRequest => false,
        };
        let layout = ty
            .layout()
            .filter(|_| is_safe || self.rules.ignores(message.name(), name));
        let layout =
            layout.ok_or_else(|| no_partner(&format!("`{name}`"), &format!("`{}`", message.name())))?;
        Ok(Field {
            name: name.to_owned(),
            shape: Shape::Missing {
                layout,
                zero: zero(ty),
            },
        })
    }

    /// Binds a type to the only field of a message. Returns `None` if it has more or fewer.
    pub(super) fn wrapper(
        self,
        ty: &WitType,
        message: &MessageDescriptor,
    ) -> Option<Result<Message, String>> {
        let only = message.fields().next().filter(|_| message.fields().len() == 1)?;
        Some(self.field(ty, &only).map(|field| Message::new(vec![field])))
    }

    fn field(self, ty: &WitType, field: &FieldDescriptor) -> Result<Field, String> {
        let is_repeated = field.is_list() || field.is_map();
        let shape = match ty {
            WitType::List(element) if is_repeated => Shape::Repeated {
                slot: self.slot(element, field)?,
                is_packed: field.is_packed(),
            },
            _ if is_repeated => return Err(mismatch(ty, field)),
            WitType::Option(some) => Shape::Optional(self.slot(some, field)?),
            _ => Shape::Single {
                slot: self.slot(ty, field)?,
                has_presence: field.supports_presence(),
            },
        };
        let name = field.name().to_owned();
        Ok(Field { name, shape })
    }

    fn slot(self, ty: &WitType, field: &FieldDescriptor) -> Result<Slot, String> {
        if field.is_group() || field.field_descriptor_proto().default_value.is_some() {
            let name = field.full_name();
            return Err(format!(
                "`{name}` is a group or has a default value, which is not supported"
            ));
        }
        let value = match (ty, field.kind()) {
            (WitType::Bool, Kind::Bool) => Some(Value::Bool),
            (WitType::F32, Kind::Float) => Some(Value::F32),
            (WitType::F64, Kind::Double) => Some(Value::F64),
            (WitType::Char, Kind::String) => Some(Value::Char),
            (WitType::String, Kind::String) => Some(Value::String),
            (WitType::List(element), Kind::Bytes) if **element == WitType::U8 => Some(Value::Bytes),
            (WitType::Enum(cases), Kind::Enum(values)) => Some(self.enumeration(cases, &values)?),
            (_, Kind::Message(message)) if self.depth < DEPTH_MAX => {
                let depth = self.depth + 1;
                Self { depth, ..self }.message(ty, &message).transpose()?
            }
            (_, kind) => integer(ty)
                .zip(encoding(&kind))
                .map(|(own, encoding)| Value::Integer(own, encoding)),
        };
        Ok(Slot {
            number: field.number(),
            value: value.ok_or_else(|| mismatch(ty, field))?,
        })
    }

    /// Binds a type to a message. Returns `None` if they are of different kinds.
    fn message(self, ty: &WitType, message: &MessageDescriptor) -> Option<Result<Value, String>> {
        let bound = match ty {
            WitType::Record(fields) => self.record(fields, message),
            WitType::Tuple(types) if types.len() == message.fields().len() => {
                let fields = types
                    .iter()
                    .zip(message.fields())
                    .map(|(ty, field)| self.field(ty, &field));
                fields.collect::<Result<_, _>>().map(Message::new)
            }
            WitType::Flags(names) => {
                let flags: Vec<_> = names.iter().map(|name| (name.clone(), WitType::Bool)).collect();
                return Some(self.record(&flags, message).map(Value::Flags));
            }
            WitType::Variant(_) | WitType::Result(..) => {
                let mut oneofs = message.oneofs();
                let oneof = oneofs.find(|oneof| oneof.fields().len() == message.fields().len())?;
                let field = self.oneof(ty, oneof.name(), message.fields().collect(), message);
                field.map(|field| Message::new(vec![field]))
            }
            _ => self.wrapper(ty, message)?,
        };
        Some(bound.map(Value::Message))
    }

    fn oneof(
        self,
        ty: &WitType,
        name: &str,
        fields: Vec<FieldDescriptor>,
        message: &MessageDescriptor,
    ) -> Result<Field, String> {
        let (inner, is_optional) = match ty {
            WitType::Option(some) => (&**some, true),
            _ => (ty, false),
        };
        let parent = message.name();
        let cases = cases(inner)
            .ok_or_else(|| format!("`{parent}.{name}` is a `oneof`, but the WIT has no variant"))?;
        // A case without a payload is an empty message.
        let nothing = WitType::Record(Vec::new());
        let cases = cases.into_iter().map(|(case, payload)| {
            match fields
                .iter()
                .find(|field| self.rules.key(parent, field.name()) == key(case))
            {
                Some(field) => self.slot(payload.unwrap_or(&nothing), field).map(Some),
                None => self.missing_case(case, parent),
            }
        });
        let cases = cases.collect::<Result<_, _>>()?;
        Ok(Field {
            name: name.to_owned(),
            shape: Shape::OneOf { cases, is_optional },
        })
    }

    fn enumeration(self, cases: &[String], values: &EnumDescriptor) -> Result<Value, String> {
        let numbers = cases.iter().map(|case| {
            let keys = [key(case), key(&format!("{}{case}", values.name()))];
            let mut all = values.values();
            match all.find(|value| keys.contains(&self.rules.key(values.name(), value.name()))) {
                Some(value) => Ok(Some(value.number())),
                None => self.missing_case(case, values.name()),
            }
        });
        numbers.collect::<Result<_, _>>().map(Value::Enum)
    }

    /// Accepts a case that only the WIT has, if it cannot be sent. Unknown cases of protobuf fail when they arrive.
    fn missing_case<T>(self, case: &str, parent: &str) -> Result<Option<T>, String> {
        if self.flow == Flow::IncomingRequest || self.rules.ignores(parent, case) {
            return Ok(None);
        }
        Err(no_partner(&format!("the case `{case}`"), &format!("`{parent}`")))
    }
}

fn cases(ty: &WitType) -> Option<Cases<'_>> {
    match ty {
        WitType::Variant(cases) => Some(
            cases
                .iter()
                .map(|(name, ty)| (name.as_str(), ty.as_ref()))
                .collect(),
        ),
        WitType::Result(ok, err) => Some(vec![("ok", ok.as_deref()), ("err", err.as_deref())]),
        _ => None,
    }
}

/// Returns the encoding of a type's zero value: no text, no elements, and the first case.
fn zero(ty: &WitType) -> Vec<u8> {
    match (ty, cases(ty)) {
        (WitType::Record(fields), _) => fields.iter().flat_map(|(_, ty)| zero(ty)).collect(),
        (WitType::Tuple(types), _) => types.iter().flat_map(zero).collect(),
        (_, Some(cases)) => [
            vec![0],
            cases
                .first()
                .and_then(|(_, ty)| *ty)
                .map(zero)
                .unwrap_or_default(),
        ]
        .concat(),
        _ => vec![0; ty.bytes_min()],
    }
}

fn integer(ty: &WitType) -> Option<Integer> {
    let (bits, is_signed) = match ty {
        WitType::U8 => (8, false),
        WitType::S8 => (8, true),
        WitType::U16 => (16, false),
        WitType::S16 => (16, true),
        WitType::U32 => (32, false),
        WitType::S32 => (32, true),
        WitType::U64 => (64, false),
        WitType::S64 => (64, true),
        _ => return None,
    };
    Some(Integer { bits, is_signed })
}

fn encoding(kind: &Kind) -> Option<Encoding> {
    let (encoding, bits, is_signed): (fn(Integer) -> Encoding, _, _) = match kind {
        Kind::Int32 => (Encoding::Varint, 32, true),
        Kind::Int64 => (Encoding::Varint, 64, true),
        Kind::Uint32 => (Encoding::Varint, 32, false),
        Kind::Uint64 => (Encoding::Varint, 64, false),
        Kind::Sint32 => (Encoding::ZigZag, 32, true),
        Kind::Sint64 => (Encoding::ZigZag, 64, true),
        Kind::Fixed32 => (Encoding::Fixed, 32, false),
        Kind::Fixed64 => (Encoding::Fixed, 64, false),
        Kind::Sfixed32 => (Encoding::Fixed, 32, true),
        Kind::Sfixed64 => (Encoding::Fixed, 64, true),
        _ => return None,
    };
    Some(encoding(Integer { bits, is_signed }))
}

fn mismatch(ty: &WitType, field: &FieldDescriptor) -> String {
    let label = if field.is_list() || field.is_map() { "repeated " } else { "" };
    let parent = field.parent_message();
    let name = field.name();
    let kind = field.kind();
    // Only the kind of the type, because the whole structure can be long.
    let ty = ty.to_string();
    let ty = ty.split([' ', '<']).next().unwrap_or_default();
    format!(
        "`{}.{name}` has the type `{label}{kind:?}`, but its partner in the WIT has `{ty}`",
        parent.name()
    )
}

fn no_partner(what: &str, other: &str) -> String {
    format!("{what} has no partner in {other}; add one, or list it in `rename` or `ignore`")
}
