//! `Binder`: pairs WIT types with protobuf messages by name, and returns the plan for converting them.
//!
//! It sees one schema, and assumes nothing about earlier ones; `history` knows those. If a value can get lost, it leaves
//! a note. A name that seems to differ between the two sides is an error, and so is a type with two possible meanings.

use std::cell::RefCell;

use cleave_call::wit_type::WitType;
use cleave_protocol::{InvalidInput, invalid};
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::{EnumDescriptor, Kind, MessageDescriptor};

use super::notes::Notes;
use super::proto_field::ProtoField;
use super::wit_types::{cases, integer, is_bytes, without_option, zero};
use crate::rules::{Rules, key};
use crate::transcode::{Encoding, Field, Json, Message, Shape, Slot, Value};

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

impl Flow {
    /// Returns true if it can matter that the WIT lacks a field.
    pub(super) fn misses(self, field: &ProtoField) -> bool {
        self == Self::IncomingRequest || !field.declared.proto3_optional()
    }
}

#[derive(Clone, Copy)]
pub(super) struct Binder<'r> {
    rules: &'r Rules,
    flow: Flow,
    depth: usize,
    /// True for a function of `cleave wit`, whose types have fixed meanings.
    is_generated: bool,
    notes: &'r RefCell<Notes>,
}

/// A plan, or the reason why there is none.
type Bound<T> = Result<T, InvalidInput>;

impl<'r> Binder<'r> {
    pub(super) fn new(rules: &'r Rules, flow: Flow, is_generated: bool, notes: &'r RefCell<Notes>) -> Self {
        Self {
            rules,
            flow,
            depth: 0,
            is_generated,
            notes,
        }
    }

    fn note(self, note: String) {
        self.notes.borrow_mut().texts.push(note);
        self.count_different(1);
    }

    fn count_different(self, count: usize) {
        self.notes.borrow_mut().fit.different += count;
    }

    /// Counts the partners that the WIT lacks, and another order. `positions` has those of the others.
    fn compare_members(self, positions: &[usize], count: usize) {
        self.count_different(count.saturating_sub(positions.len()) + usize::from(!positions.is_sorted()));
    }

    /// Binds on trial, and returns the notes with the plan.
    fn trial<T>(self, bind: impl FnOnce() -> Bound<T>) -> Bound<(T, Notes)> {
        let earlier = self.notes.take();
        let bound = bind();
        let notes = self.notes.replace(earlier);
        Ok((bound?, notes))
    }

    /// Returns the plan if it needs no note.
    pub(super) fn exact<T>(self, bind: impl FnOnce() -> Bound<T>) -> Option<T> {
        let (bound, notes) = self.trial(bind).ok()?;
        notes.texts.is_empty().then_some(bound)
    }

    /// Returns the plan with fewer notes, or the first one.
    pub(super) fn best<T>(
        self,
        first: impl FnOnce() -> Bound<T>,
        second: impl FnOnce() -> Bound<T>,
    ) -> Bound<T> {
        let count =
            |tried: &Bound<(T, Notes)>| tried.as_ref().map_or(usize::MAX, |(_, notes)| notes.texts.len());
        let mut best = self.trial(first);
        if count(&best) > 0 {
            best = std::cmp::min_by_key(best, self.trial(second), count);
        }
        let (bound, notes) = best?;
        self.notes.borrow_mut().append(notes);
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
        let mut numbers = Vec::new();
        let mut fields = Vec::new();
        for (name, ty) in parts {
            let (field, partners) = match (
                self.partner(name, &all),
                self.oneof_fields(name, ty, message, &all),
            ) {
                (Some(field), _) => (self.field(ty, field)?, vec![field.clone()]),
                (None, Some(members)) => (self.oneof(ty, name, &members, parent)?, members),
                (None, None) => {
                    lost.extend((!self.rules.ignores(parent, name)).then_some((name.as_str(), ty)));
                    (missing(name, ty), Vec::new())
                }
            };
            fields.push(field);
            numbers.extend(partners.first().map(ProtoField::number));
            unbound.retain(|field| partners.iter().all(|partner| partner.name() != field.name()));
        }

        let is_unrelated = numbers.is_empty() && self.depth > 0;
        unbound.retain(|field| !self.rules.ignores(parent, field.name()));
        self.count_different(unbound.len() + usize::from(!numbers.is_sorted()));
        self.notes.borrow_mut().fit.missing += lost.len();
        for (name, ty) in lost {
            let is_option = matches!(ty, WitType::Option(_)) && self.flow != Flow::OutgoingRequest;
            let is_safe = is_option || self.flow == Flow::OutgoingResponse;
            let may_be_renamed = self.may_be_renamed(name, ty, message, &unbound);
            let note = no_partner(&format!("`{name}`"), &format!("`{parent}`"));
            if may_be_renamed && (is_unrelated || !is_safe) {
                return Err(note.into());
            } else if may_be_renamed || !is_safe {
                self.note(note);
            }
        }
        for field in unbound.iter().filter(|_| self.flow != Flow::IncomingResponse) {
            let note = no_partner(&field.to_string(), "the WIT");
            if field.is_required() {
                return Err(note.into());
            } else if self.flow.misses(field) {
                self.note(note);
            }
        }
        Ok(Message::new(fields))
    }

    /// Returns true if one of the `unbound` fields can be the partner of a value under another name.
    fn may_be_renamed(
        self,
        name: &str,
        ty: &WitType,
        message: &MessageDescriptor,
        unbound: &[ProtoField],
    ) -> bool {
        if message
            .reserved_names()
            .any(|reserved| key(reserved) == key(name))
        {
            return false;
        }
        // A reserved number can be that of any field. It explains the loss only if no other field can hold the value.
        let has_lost_a_field = message.reserved_ranges().len() > 0;
        let can_hold = |field: &ProtoField| {
            matches!(field.kind, Kind::Message(_) | Kind::Enum(_) | Kind::Bytes)
                || cases(without_option(ty)).is_some()
                || self.trial(|| self.field(ty, field)).is_ok()
        };
        unbound.iter().any(|field| !has_lost_a_field || can_hold(field))
    }

    /// Returns the fields of the `oneof` with a name. One with a single field may have become that field.
    fn oneof_fields(
        self,
        name: &str,
        ty: &WitType,
        message: &MessageDescriptor,
        all: &[ProtoField],
    ) -> Option<Vec<ProtoField>> {
        let mut oneofs = message.oneofs();
        if let Some(oneof) = oneofs.find(|oneof| self.rules.key(message.name(), oneof.name()) == key(name)) {
            let members = oneof
                .fields()
                .filter_map(|member| all.iter().find(|field| field.number() == member.number()));
            return Some(members.cloned().collect());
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
        let note_other_label = || self.note(field.other_label_note());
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
        let slot = match (ty, &field.kind) {
            // The option is the presence of the message, so the `bool` is its content.
            (WitType::Option(some), Kind::Message(message))
                if **some == WitType::Bool && self.wrapped_field(some, message).is_some() =>
            {
                Slot {
                    number: field.number(),
                    value: Value::Message(self.wrapper(some, message)?),
                }
            }
            _ => self.slot(without_option(ty), field)?,
        };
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
        let encoding = field.encoding();
        let is_varint = matches!(encoding, Some(Encoding::Varint(_)));
        let value = match (ty, &field.kind) {
            (WitType::F32, Kind::Float) => Some(Value::F32),
            (WitType::F64, Kind::Double) => Some(Value::F64),
            (WitType::Char, Kind::String) => Some(Value::Char),
            (WitType::String, Kind::String | Kind::Bytes) => Some(Value::String),
            (_, Kind::String | Kind::Bytes) if is_bytes(ty) => Some(Value::Bytes),
            (WitType::Bool, _) if is_varint => Some(Value::Bool),
            (WitType::Enum(cases), Kind::Enum(values)) => Some(self.enumeration(cases, values)?),
            (_, Kind::Message(message)) if self.depth < DEPTH_MAX => {
                let depth = self.depth + 1;
                Some(Self { depth, ..self }.message(ty, message)?)
            }
            _ => integer(ty)
                .zip(encoding)
                .map(|(own, encoding)| Value::Integer(own, encoding)),
        };
        Ok(Slot {
            number: field.number(),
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
            (WitType::Bool, _) if !self.is_wrapped(ty, message)? => {
                self.count_different(message.fields().len());
                return Ok(Value::Present);
            }
            _ if is_bytes(ty) && !self.is_wrapped(ty, message)? => return Ok(Value::Encoded),
            _ => return wrapper(),
        };
        bound.map(Value::Message)
    }

    /// Returns the field of a message that could hold a `bool` or bytes.
    fn wrapped_field(self, ty: &WitType, message: &MessageDescriptor) -> Option<ProtoField> {
        let mut all = ProtoField::all(message);
        all.retain(|field| !self.rules.ignores(message.name(), field.name()));
        let is_only = all.len() == 1;
        all.into_iter().next().filter(|first| match ty {
            WitType::Bool => first.kind == Kind::Bool && !first.is_repeated(),
            _ if first.is_repeated() => is_only && first.encoding().is_some(),
            _ => is_only && first.kind == Kind::Bytes,
        })
    }

    /// Returns true if a `bool` or bytes are a field of the message, and not its presence or its encoding.
    fn is_wrapped(self, ty: &WitType, message: &MessageDescriptor) -> Bound<bool> {
        let Some(field) = self.wrapped_field(ty, message) else {
            return Ok(false);
        };
        if self.rules.renamed(message.name(), field.name()) == Some("value") {
            return Ok(true);
        } else if self.is_generated {
            return Ok(false);
        } else if message.package_name() == "google.protobuf" {
            return Ok(true);
        }

        let whole = if *ty == WitType::Bool { "presence" } else { "encoding" };
        let remedy = format!(
            "`rename` the field to `value` for the first, or `ignore` it for the second meaning of `{ty}`"
        );
        if *ty == WitType::Bool && field.name() != "value" {
            return Err(invalid!(
                "a value can be {field}, or the {whole} of its message; {remedy}"
            ));
        }
        self.note(format!(
            "a value is {field}, and not the {whole} of its message; {remedy}"
        ));
        Ok(true)
    }

    fn oneof(self, ty: &WitType, name: &str, fields: &[ProtoField], parent: &str) -> Bound<Field> {
        let cases = cases(without_option(ty))
            .ok_or_else(|| invalid!("`{parent}.{name}` is a `oneof`, but the WIT has no variant"))?;
        let partners = cases.iter().filter_map(|(case, _)| self.partner(case, fields));
        let positions =
            partners.filter_map(|partner| fields.iter().position(|field| field.name() == partner.name()));
        self.compare_members(&Vec::from_iter(positions), fields.len());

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
        let mut numbers: Vec<_> = cases.iter().map(number).collect();
        if numbers.iter().all(Option::is_none) {
            return Err(no_partner(&format!("`{}`", values.name()), "the WIT").into());
        }

        let mut all = Vec::from_iter(values.values().map(|value| value.number()));
        all.dedup();
        let positions = numbers
            .iter()
            .filter_map(|number| all.iter().position(|one| Some(*one) == *number));
        self.compare_members(&Vec::from_iter(positions), all.len());

        // A handler can pass on a value that it does not know. Its client then gets a number that it does not know.
        let unrecognized = cases.iter().position(|case| case == UNRECOGNIZED);
        if let Some(case) = unrecognized.filter(|_| self.flow == Flow::OutgoingResponse) {
            numbers[case] = numbers[case].or_else(|| (i32::MIN..0).rfind(|number| !all.contains(number)));
        }

        // The server has done its work, so a response must not fail if the WIT has a case that claims nothing.
        let unspecified = cases
            .iter()
            .position(|case| case.ends_with("unspecified"))
            .filter(|_| self.flow == Flow::IncomingResponse);
        Ok(Value::Enum {
            numbers,
            other: unrecognized.or(unspecified),
            unset: values.default_value().number(),
        })
    }

    /// Accepts a case that only the WIT has. Sending it fails.
    fn missing_case<T>(self, case: &str, parent: &str) -> Option<T> {
        if case == UNRECOGNIZED || self.rules.ignores(parent, case) {
            return None;
        }
        self.notes.borrow_mut().fit.missing += 1;
        if self.flow != Flow::IncomingRequest {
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

fn mismatch(ty: &WitType, field: &ProtoField) -> InvalidInput {
    // Only the kind of the type, because the whole structure can be long.
    let ty = ty.to_string();
    let ty = ty.split([' ', '<']).next().unwrap_or_default();
    invalid!(
        "{field} has the type `{}`, but its partner in the WIT has `{ty}`",
        field.type_text()
    )
}

pub(super) fn no_partner(what: &str, other: &str) -> String {
    format!("{what} has no partner in {other}; add one, or list it in `rename` or `ignore`")
}
