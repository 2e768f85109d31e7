//! `Changes`: compares a plan with a later schema, by numbers alone.
//!
//! It accepts what protobuf's guide "Updating a message type" calls safe or compatible. No value gets another number or
//! meaning. Only integers follow the later type, so that one which does not fit fails instead of being cut.
//! They follow a service to another encoding too. The clients of a public function would not, so it cannot change one.

use std::collections::{BTreeMap, HashMap};

use cleave_protocol::{InvalidInput, invalid};
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::{Kind, MessageDescriptor, MethodDescriptor};

use super::binder::{Flow, no_partner};
use super::proto_field::ProtoField;
use super::{Binding, Side};
use crate::rules::{Rules, key};
use crate::transcode::{Encoding, Field, Message, Shape, Value};

const REMEDY: &str = "build the handler with the WIT that `cleave wit` writes now, and keep its comments with `cleave dev` or \
    `wit` of [handler.NAME]";

/// What a later schema means for a binding.
#[derive(Default)]
pub(crate) struct Changes {
    /// The first change that is not compatible.
    pub(crate) conflict: Option<InvalidInput>,
    /// The first change after which the values of earlier clients would be read as other ones.
    pub(crate) misreading: Option<InvalidInput>,
    /// True if `rename` gives a value to a new field.
    pub(crate) is_overruled: bool,
    /// True if a field still exists, but another one has its former name.
    pub(crate) has_moved_name: bool,
    removed: usize,
    notes: Vec<String>,
}

struct Comparison<'c> {
    rules: &'c Rules,
    /// The entries of `rename` for names that the plan's schema does not have.
    newer_rules: &'c Rules,
    flow: Flow,
    changes: Changes,
}

impl Binding {
    /// Adjusts the binding to a later version of its method, and adds notes about values that get lost there.
    pub(crate) fn follow(
        &mut self,
        method: &MethodDescriptor,
        rules: &Rules,
        newer_rules: &Rules,
        side: Side,
    ) -> Changes {
        let mut comparison = Comparison {
            rules,
            newer_rules,
            flow: side.requests(),
            changes: Changes::default(),
        };
        comparison.message(&mut self.request, &method.input());
        comparison.flow = side.responses();
        comparison.message(&mut self.response, &method.output());

        self.removed = comparison.changes.removed;
        self.notes.append(&mut comparison.changes.notes);
        self.notes.sort();
        self.notes.dedup();
        comparison.changes
    }

    /// Returns true if each value that has a number in `earlier` has the same number and meaning here.
    pub(crate) fn extends(&self, earlier: &Self) -> bool {
        extends(&self.request, &earlier.request) && extends(&self.response, &earlier.response)
    }
}

impl Comparison<'_> {
    fn message(&mut self, plan: &mut Message, message: &MessageDescriptor) {
        let parent = message.name();
        let all = ProtoField::all(message).into_iter();
        let mut unbound: BTreeMap<_, _> = all.map(|field| (field.number(), field)).collect();
        let mut oneofs = HashMap::new();
        for Field { name, shape } in &mut plan.fields {
            let is_list = matches!(shape, Shape::Repeated { .. });
            let is_oneof = matches!(shape, Shape::OneOf { .. });
            for slot in shape.slots_mut() {
                let number = slot.number;
                let namesake = message.get_field_by_name(name);
                if let Some(other) = namesake.filter(|other| !is_oneof && other.number() != number) {
                    self.changes.has_moved_name |= unbound.contains_key(&number);
                    self.changes.notes.push(format!(
                        "`{parent}.{name}` stays field {number}, although field {} now has that name; to use that one, {REMEDY}",
                        other.number()
                    ));
                }
                let Some(field) = unbound.remove(&number) else {
                    self.removed(parent, name, &format!("field {number} (`{name}`)"));
                    continue;
                };
                let rival = field
                    .declared
                    .oneof_index
                    .and_then(|index| oneofs.insert(index, name.clone()));
                if let Some(rival) = rival.filter(|rival| rival != name) {
                    let note = format!(
                        "`{rival}` and `{name}` are in one `oneof` of `{parent}`, which keeps only one value"
                    );
                    self.changes.notes.push(note);
                }
                self.field(&mut slot.value, is_list, &field);
            }
        }
        for field in unbound.values() {
            self.unbound_field(field, plan);
        }
    }

    fn field(&mut self, value: &mut Value, is_list: bool, field: &ProtoField) {
        let is_same_label = is_list == field.is_repeated();
        let is_group = field.declared.r#type() == Type::Group;
        if is_group || !(is_same_label || field.is_delimited()) || !self.value(value, field) {
            self.changes.conflict.get_or_insert_with(|| {
                invalid!(
                    "field {} of `{}` now has the type `{}`, which is not compatible with its former one; {REMEDY}",
                    field.number(),
                    field.parent.name(),
                    field.type_text()
                )
            });
        } else if !is_same_label {
            self.changes.notes.push(field.other_label_note());
        }
    }

    /// Returns false if the field's type is not compatible.
    fn value(&mut self, value: &mut Value, field: &ProtoField) -> bool {
        match (value, &field.kind) {
            (Value::Integer(_, encoding), _) => {
                let Some(now) = field.encoding() else { return false };
                if !encoding.is_compatible_with(now) {
                    self.changes.misreading.get_or_insert_with(|| {
                        invalid!(
                            "{field} now has the type `{}`, which is encoded in another way, so existing clients would \
                             get wrong values; restore the former type, or give the field a new number",
                            field.type_text()
                        )
                    });
                }
                *encoding = now;
                true
            }
            (Value::Enum { numbers, other, .. }, Kind::Enum(values)) => {
                let known = numbers
                    .iter()
                    .enumerate()
                    .filter(|(case, _)| Some(*case) != *other);
                for number in known.filter_map(|(_, number)| *number) {
                    if values.get_value(number).is_none() {
                        self.removed(values.name(), &number.to_string(), &format!("the value {number}"));
                    }
                }
                true
            }
            (Value::Bool | Value::Enum { .. }, _) => matches!(field.encoding(), Some(Encoding::Varint(_))),
            (Value::Message(plan) | Value::Flags(plan), Kind::Message(message)) => {
                self.message(plan, message);
                true
            }
            (Value::F32, kind) => *kind == Kind::Float,
            (Value::F64, kind) => *kind == Kind::Double,
            (Value::Char | Value::String, kind) => matches!(kind, Kind::String | Kind::Bytes),
            (Value::Bytes | Value::Encoded, _) => field.is_delimited(),
            (_, kind) => matches!(kind, Kind::Message(_) | Kind::Bytes),
        }
    }

    fn unbound_field(&mut self, field: &ProtoField, plan: &Message) {
        let parent = field.parent.name();
        if let Some(wanted) = self.newer_rules.renamed(parent, field.name()) {
            let mut own = plan.fields.iter();
            self.changes.is_overruled |= own.any(|own| self.rules.key(parent, &own.name) == key(wanted));
        }
        if self.flow == Flow::IncomingResponse || self.rules.ignores(parent, field.name()) {
            return;
        }
        if field.is_required() {
            self.changes
                .conflict
                .get_or_insert_with(|| invalid!("{field} is now required; {REMEDY}"));
        } else if self.flow != Flow::OutgoingRequest && self.flow.misses(field) {
            self.changes.notes.push(no_partner(&field.to_string(), "the WIT"));
        }
    }

    fn removed(&mut self, parent: &str, name: &str, what: &str) {
        self.changes.removed += 1;
        if !self.rules.ignores(parent, name) {
            self.changes.notes.push(format!(
                "`{parent}` does not have {what} now, so the other side neither reads nor sends it; update the WIT"
            ));
        }
    }
}

fn extends(plan: &Message, earlier: &Message) -> bool {
    let field_extends = |(field, earlier): (&Field, &Field)| {
        let slots = field.shape.slots();
        earlier
            .shape
            .slots()
            .into_iter()
            .enumerate()
            .all(|(case, earlier)| {
                let Some(earlier) = earlier else { return true };
                let slot = slots.get(case).copied().flatten();
                slot.is_some_and(|slot| {
                    slot.number == earlier.number && value_extends(&slot.value, &earlier.value)
                })
            })
    };
    plan.fields.len() == earlier.fields.len() && plan.fields.iter().zip(&earlier.fields).all(field_extends)
}

fn value_extends(value: &Value, earlier: &Value) -> bool {
    match (value, earlier) {
        (Value::Message(plan), Value::Message(earlier)) | (Value::Flags(plan), Value::Flags(earlier)) => {
            extends(plan, earlier)
        }
        (Value::Enum { numbers, .. }, Value::Enum { numbers: earlier, .. }) => {
            let mut pairs = numbers.iter().zip(earlier);
            pairs.all(|(number, earlier)| earlier.is_none() || number == earlier)
        }
        _ => std::mem::discriminant(value) == std::mem::discriminant(earlier),
    }
}
