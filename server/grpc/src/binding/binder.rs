//! `Binder`: pairs WIT types with protobuf messages by name, and returns the plan for converting them.
//!
//! It accepts the changes that protobuf's guide "Updating a message type" calls safe or compatible. If a value can get
//! lost by that, it leaves a note. A name that seems to differ between the two sides is an error, and never a guess.

use std::cell::RefCell;

use cleave_core::wit_type::WitType;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::{EnumDescriptor, Kind, MessageDescriptor};
use protocol::{InvalidInput, invalid};

use super::proto_field::ProtoField;
use crate::rules::{Rules, key};
use crate::transcode::{Encoding, Field, Integer, Json, Message, Shape, Slot, Value};

/// The case of an enum for the values that it lacks.
pub(crate) const UNRECOGNIZED: &str = "unrecognized";
/// Maximum depth of messages. The first field of a message can contain that message.
const DEPTH_MAX: usize = 40;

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
    notes: &'r RefCell<Vec<String>>,
}

/// The cases of a variant or a result.
type Cases<'t> = Vec<(&'t str, Option<&'t WitType>)>;
/// A plan, or the reason why there is none.
type Bound<T> = Result<T, InvalidInput>;

impl<'r> Binder<'r> {
    pub(super) fn new(rules: &'r Rules, flow: Flow, notes: &'r RefCell<Vec<String>>) -> Self {
        Self {
            rules,
            flow,
            depth: 0,
            notes,
        }
    }

    fn note(self, note: String) {
        self.notes.borrow_mut().push(note);
    }

    /// Binds on trial, and returns the notes with the plan.
    fn trial<T>(self, bind: impl FnOnce() -> Bound<T>) -> Bound<(T, Vec<String>)> {
        let earlier = self.notes.take();
        let bound = bind();
        let notes = self.notes.replace(earlier);
        Ok((bound?, notes))
    }

    /// Returns the plan if it needs no note.
    pub(super) fn exact<T>(self, bind: impl FnOnce() -> Bound<T>) -> Option<T> {
        let (bound, notes) = self.trial(bind).ok()?;
        notes.is_empty().then_some(bound)
    }

    /// Returns the plan with fewer notes, or the first one.
    pub(super) fn best<T>(
        self,
        first: impl FnOnce() -> Bound<T>,
        second: impl FnOnce() -> Bound<T>,
    ) -> Bound<T> {
        let count =
            |tried: &Bound<(T, Vec<String>)>| tried.as_ref().map_or(usize::MAX, |(_, notes)| notes.len());
        let mut best = self.trial(first);
        if count(&best) > 0 {
            best = std::cmp::min_by_key(best, self.trial(second), count);
        }
        let (bound, notes) = best?;
        self.notes.borrow_mut().extend(notes);
        Ok(bound)
    }

    /// Returns the partner of a name in WIT. The guide suggests the prefix `OBSOLETE_` for a field that is given up.
    fn partner<'f>(self, name: &str, fields: &'f [ProtoField]) -> Option<&'f ProtoField> {
        let find = |wanted: String| {
            fields
                .iter()
                .find(|field| self.rules.key(field.parent.name(), field.name()) == wanted)
        };
        find(key(name)).or_else(|| find(key(&format!("obsolete{name}"))))
    }

    /// Returns true if any of these fields or parameters has a partner in the message.
    pub(super) fn has_partner(self, parts: &[(String, WitType)], message: &MessageDescriptor) -> bool {
        let all = ProtoField::all(message);
        parts.iter().any(|(name, ty)| {
            self.partner(name, &all).is_some() || self.oneof_fields(name, ty, message, &all).is_some()
        })
    }

    /// Binds the fields of a record, or parameters.
    pub(super) fn record(self, parts: &[(String, WitType)], message: &MessageDescriptor) -> Bound<Message> {
        let parent = message.name();
        let all = ProtoField::all(message);
        let mut unbound = all.clone();
        let mut lost = Vec::new();
        let mut fields = Vec::new();
        for (name, ty) in parts {
            let (field, partners) = match (
                self.partner(name, &all),
                self.oneof_fields(name, ty, message, &all),
            ) {
                (Some(field), _) => (self.field(ty, field)?, vec![field.clone()]),
                (None, Some(members)) => (self.oneof(ty, name, &members, parent)?, members),
                (None, None) => {
                    let is_option = matches!(ty, WitType::Option(_)) && self.flow != Flow::OutgoingRequest;
                    let is_safe = is_option || self.flow == Flow::OutgoingResponse;
                    lost.extend((!is_safe && !self.rules.ignores(parent, name)).then_some(name));
                    (missing(name, ty), Vec::new())
                }
            };
            fields.push(field);
            unbound.retain(|field| partners.iter().all(|partner| partner.name() != field.name()));
        }
        // A removed field leaves a reserved number or name. Without one, an unbound field may be its partner.
        let has_removed = message.reserved_ranges().len() + message.reserved_names().len() > 0;
        let is_unrelated = !parts.is_empty() && unbound.len() == all.len();
        unbound.retain(|field| !self.rules.ignores(parent, field.name()));
        if is_unrelated && !unbound.is_empty() && !has_removed && self.depth > 0 {
            return Err(no_partner(&format!("`{}`", parts[0].0), &format!("`{parent}`")).into());
        }
        for name in lost {
            let note = no_partner(&format!("`{name}`"), &format!("`{parent}`"));
            if !unbound.is_empty() && !has_removed {
                return Err(note.into());
            }
            self.note(note);
        }
        for field in unbound.iter().filter(|_| self.flow != Flow::IncomingResponse) {
            let note = no_partner(&field.to_string(), "the WIT");
            if field.is_required() {
                return Err(note.into());
            } else if self.flow == Flow::IncomingRequest || !field.declared.proto3_optional() {
                self.note(note);
            }
        }
        Ok(Message::new(fields))
    }

    /// Returns the fields of the `oneof` with a name. One with a single field may have become that field.
    fn oneof_fields(
        self,
        name: &str,
        ty: &WitType,
        message: &MessageDescriptor,
        all: &[ProtoField],
    ) -> Option<Vec<ProtoField>> {
        let index = message
            .oneofs()
            .position(|oneof| self.rules.key(message.name(), oneof.name()) == key(name));
        if let Some(index) = index {
            let is_member = |field: &&ProtoField| field.declared.oneof_index == Some(index as i32);
            return Some(all.iter().filter(is_member).cloned().collect());
        }
        let [(case, _)] = cases(without_option(ty))?[..] else {
            return None;
        };
        Some(vec![self.partner(case, all)?.clone()])
    }

    /// Binds a type to the first field of a message, which may have got further ones.
    pub(super) fn wrapper(self, ty: &WitType, message: &MessageDescriptor) -> Bound<Message> {
        self.tuple(std::slice::from_ref(ty), message)
    }

    /// Binds types to the first fields of a message.
    fn tuple(self, types: &[WitType], message: &MessageDescriptor) -> Bound<Message> {
        let mut all = ProtoField::all(message);
        all.retain(|field| !self.rules.ignores(message.name(), field.name()));
        if message
            .reserved_ranges()
            .any(|range| range.start as usize <= types.len())
        {
            self.note(format!(
                "`{}` has lost one of its first fields, so the next one takes its place",
                message.name()
            ));
        }
        let Some((first, further)) = all.split_at_checked(types.len()) else {
            return Err(invalid!(
                "`{}` has fewer fields than its partner in the WIT",
                message.name()
            ));
        };
        for field in further {
            self.note(no_partner(&field.to_string(), "the WIT"));
        }
        types
            .iter()
            .zip(first)
            .map(|(ty, field)| self.field(ty, field))
            .collect::<Bound<_>>()
            .map(Message::new)
    }

    fn field(self, ty: &WitType, field: &ProtoField) -> Bound<Field> {
        let repeated = |element| {
            let slot = self.slot(element, field)?;
            Ok(Shape::Repeated {
                slot,
                is_packed: field.is_packed,
            })
        };
        let note_other_label = || {
            self.note(format!(
                "{field} is a list on one side only; the other gets its last value"
            ))
        };
        let is_bytes = is_bytes(ty) && field.is_delimited();
        let shape = match ty {
            WitType::List(element) if field.is_repeated() && !is_bytes => repeated(element)?,
            WitType::List(element) if field.is_delimited() && !is_bytes => {
                let as_list = || repeated(element).inspect(|_| note_other_label());
                self.best(as_list, || self.single(ty, field))?
            }
            _ if !field.is_repeated() => self.single(ty, field)?,
            _ if field.is_delimited() => self.single(ty, field).inspect(|_| note_other_label())?,
            _ => return Err(mismatch(ty, field)),
        };
        let name = field.name().to_owned();
        Ok(Field { name, shape })
    }

    fn single(self, ty: &WitType, field: &ProtoField) -> Bound<Shape> {
        let slot = self.slot(without_option(ty), field)?;
        match (ty, &slot.value) {
            (WitType::Option(_), _) => Ok(Shape::Optional(slot)),
            // A `bool` has the encoding of an option without a value.
            (_, Value::Present) => Ok(Shape::Optional(Slot {
                value: Value::Message(Message::new(Vec::new())),
                ..slot
            })),
            _ if field.declared.default_value.is_some() && !field.is_required() => Err(invalid!(
                "{field} has a default value, so its partner in the WIT must be an `option`"
            )),
            _ => Ok(Shape::Single {
                slot,
                has_presence: field.has_presence,
            }),
        }
    }

    fn slot(self, ty: &WitType, field: &ProtoField) -> Bound<Slot> {
        if field.declared.r#type() == Type::Group {
            return Err(invalid!("{field} is a group, which is not supported"));
        }
        let pool = field.parent.parent_pool();
        let encoding = encoding(&field.kind);
        let is_varint = matches!(encoding, Some(Encoding::Varint(_)));
        let value = match (ty, &field.kind) {
            (WitType::F32, Kind::Float) => Some(Value::F32),
            (WitType::F64, Kind::Double) => Some(Value::F64),
            (WitType::Char, Kind::String) => Some(Value::Char),
            (WitType::String, Kind::String | Kind::Bytes) => Some(Value::String),
            (_, Kind::String | Kind::Bytes) if is_bytes(ty) => Some(Value::Bytes),
            (WitType::Bool, _) if is_varint => Some(Value::Bool),
            (WitType::Enum(cases), Kind::Enum(values)) => Some(self.enumeration(cases, values)?),
            // The field no longer names its type, which has the numbers. That is known only if one type fits.
            (WitType::Enum(cases), _) if is_varint => only(
                pool.all_enums()
                    .filter_map(|values| self.exact(|| self.enumeration(cases, &values))),
            ),
            (WitType::Record(fields), Kind::Bytes) => {
                let similar = pool.all_messages().filter(|message| {
                    message.fields().len() == fields.len()
                        && fields.chunks(1).all(|one| self.has_partner(one, message))
                });
                only(similar.filter_map(|message| self.exact(|| self.record(fields, &message))))
                    .map(Value::Message)
            }
            (_, Kind::Message(message)) if self.depth < DEPTH_MAX => {
                let depth = self.depth + 1;
                Some(Self { depth, ..self }.message(ty, message)?)
            }
            _ => integer(ty)
                .zip(encoding)
                .map(|(own, encoding)| Value::Integer(own, encoding)),
        };
        Ok(Slot {
            number: field.declared.number() as u32,
            value: value.ok_or_else(|| mismatch(ty, field))?,
        })
    }

    fn message(self, ty: &WitType, message: &MessageDescriptor) -> Bound<Value> {
        let wrapper = || self.wrapper(ty, message).map(Value::Message);
        let oneof = message.oneofs().find(|oneof| !oneof.is_synthetic());
        let bound = match (ty, oneof) {
            (WitType::Record(fields), _) if message.is_map_entry() => {
                let types = Vec::from_iter(fields.iter().map(|(_, ty)| ty.clone()));
                self.best(|| self.record(fields, message), || self.tuple(&types, message))
            }
            (WitType::Record(fields), _) => self.record(fields, message),
            (WitType::Tuple(types), _) if types.len() <= message.fields().len() => self.tuple(types, message),
            (WitType::Flags(names), _) => {
                let flags: Vec<_> = names.iter().map(|name| (name.clone(), WitType::Bool)).collect();
                return self.record(&flags, message).map(Value::Flags);
            }
            (WitType::Variant(_) | WitType::Result(..), Some(oneof)) => self.record(
                &[(self.rules.key(message.name(), oneof.name()), ty.clone())],
                message,
            ),
            (WitType::String, _) => {
                return Json::of(message.full_name())
                    .map(Value::Json)
                    .map_or_else(wrapper, Ok);
            }
            (WitType::Bool, _) => match message.fields().next().filter(|first| first.kind() == Kind::Bool) {
                None => return Ok(Value::Present),
                // A message without fields may have got one.
                Some(first) if first.name() != "value" => {
                    self.note(format!(
                        "a `bool` is the value of `{}`, and not the presence of its message",
                        first.full_name()
                    ));
                    return wrapper();
                }
                Some(_) => return wrapper(),
            },
            _ if is_bytes(ty) => {
                let is_wrapper =
                    only(message.fields()).is_some_and(|only| only.kind() == Kind::Bytes || only.is_list());
                return Ok(is_wrapper
                    .then(|| self.exact(wrapper))
                    .flatten()
                    .unwrap_or(Value::Encoded));
            }
            _ => return wrapper(),
        };
        bound.map(Value::Message)
    }

    fn oneof(self, ty: &WitType, name: &str, fields: &[ProtoField], parent: &str) -> Bound<Field> {
        let cases = cases(without_option(ty))
            .ok_or_else(|| invalid!("`{parent}.{name}` is a `oneof`, but the WIT has no variant"))?;
        // A case without a payload is an empty message.
        let nothing = WitType::Record(Vec::new());
        let cases = cases
            .into_iter()
            .map(|(case, payload)| match self.partner(case, fields) {
                Some(field) => self.slot(payload.unwrap_or(&nothing), field).map(Some),
                None => Ok(self.missing_case(case, parent)),
            });
        Ok(Field {
            name: name.to_owned(),
            shape: Shape::OneOf {
                cases: cases.collect::<Bound<_>>()?,
                is_optional: matches!(ty, WitType::Option(_)),
            },
        })
    }

    fn enumeration(self, cases: &[String], values: &EnumDescriptor) -> Bound<Value> {
        let number = |case: &String| {
            let keys = [key(case), key(&format!("{}{case}", values.name()))];
            let value = values
                .values()
                .find(|value| keys.contains(&self.rules.key(values.name(), value.name())));
            value
                .map(|value| value.number())
                .or_else(|| self.missing_case(case, values.name()))
        };
        let numbers: Vec<_> = cases.iter().map(number).collect();
        if numbers.iter().all(Option::is_none) {
            return Err(no_partner(&format!("`{}`", values.name()), "the WIT").into());
        }

        // The server has done its work, so a response must not fail if the WIT has a case that claims nothing.
        let unspecified = cases
            .iter()
            .position(|case| case.ends_with("unspecified"))
            .filter(|_| self.flow == Flow::IncomingResponse);
        Ok(Value::Enum {
            numbers,
            other: cases.iter().position(|case| case == UNRECOGNIZED).or(unspecified),
        })
    }

    /// Accepts a case that only the WIT has. Sending it fails.
    fn missing_case<T>(self, case: &str, parent: &str) -> Option<T> {
        if self.flow != Flow::IncomingRequest && case != UNRECOGNIZED && !self.rules.ignores(parent, case) {
            self.note(no_partner(&format!("the case `{case}`"), &format!("`{parent}`")));
        }
        None
    }
}

fn missing(name: &str, ty: &WitType) -> Field {
    let layout = ty
        .layout()
        .expect("the values of a bound function can leave the process");
    Field {
        name: name.to_owned(),
        shape: Shape::Missing {
            layout,
            zero: zero(ty),
        },
    }
}

fn only<T>(mut all: impl Iterator<Item = T>) -> Option<T> {
    all.next().filter(|_| all.next().is_none())
}

fn is_bytes(ty: &WitType) -> bool {
    matches!(ty, WitType::List(element) if **element == WitType::U8)
}

pub(crate) fn without_option(ty: &WitType) -> &WitType {
    if let WitType::Option(some) = ty { some } else { ty }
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
        Kind::Int32 | Kind::Enum(_) => (Encoding::Varint, 32, true),
        Kind::Int64 => (Encoding::Varint, 64, true),
        Kind::Uint32 => (Encoding::Varint, 32, false),
        Kind::Uint64 | Kind::Bool => (Encoding::Varint, 64, false),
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

fn mismatch(ty: &WitType, field: &ProtoField) -> InvalidInput {
    let label = if field.is_repeated() { "repeated " } else { "" };
    // Only the kind of the type, because the whole structure can be long.
    let ty = ty.to_string();
    let ty = ty.split([' ', '<']).next().unwrap_or_default();
    invalid!(
        "{field} has the type `{label}{:?}`, but its partner in the WIT has `{ty}`",
        field.kind
    )
}

fn no_partner(what: &str, other: &str) -> String {
    format!("{what} has no partner in {other}; add one, or list it in `rename` or `ignore`")
}
