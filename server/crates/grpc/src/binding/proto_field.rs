//! `ProtoField`: a field of a message or one of its extensions, which are the same on the wire.

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::Label;
use prost_reflect::{Kind, MessageDescriptor};

use crate::transcode::{Encoding, Integer};

#[derive(Clone)]
pub(super) struct ProtoField {
    pub(super) parent: MessageDescriptor,
    pub(super) declared: FieldDescriptorProto,
    pub(super) kind: Kind,
    pub(super) is_packed: bool,
    pub(super) has_presence: bool,
}

impl ProtoField {
    /// Returns the fields of a message in the order of their numbers, and then its extensions.
    pub(super) fn all(message: &MessageDescriptor) -> Vec<Self> {
        // The descriptors have these methods, but no common trait.
        macro_rules! convert {
            () => {
                |field| Self {
                    parent: message.clone(),
                    declared: field.field_descriptor_proto().clone(),
                    kind: field.kind(),
                    is_packed: field.is_packed(),
                    has_presence: field.supports_presence(),
                }
            };
        }
        message
            .fields()
            .map(convert!())
            .chain(message.extensions().map(convert!()))
            .collect()
    }

    pub(super) fn name(&self) -> &str {
        self.declared.name()
    }

    pub(super) fn number(&self) -> u32 {
        self.declared.number() as u32
    }

    /// Returns the type as a `.proto` file has it.
    pub(super) fn type_text(&self) -> String {
        let label = if self.is_repeated() { "repeated " } else { "" };
        format!("{label}{:?}", self.kind)
    }

    pub(super) fn other_label_note(&self) -> String {
        format!("{self} is a list on one side only; the other gets its last value")
    }

    /// Returns `None` if the field cannot hold an integer.
    pub(super) fn encoding(&self) -> Option<Encoding> {
        let (encoding, bits, is_signed): (fn(Integer) -> Encoding, _, _) = match self.kind {
            Kind::Int32 | Kind::Enum(_) => (Encoding::Varint, 32, true),
            Kind::Int64 => (Encoding::Varint, 64, true),
            Kind::Uint32 => (Encoding::Varint, 32, false),
            Kind::Uint64 => (Encoding::Varint, 64, false),
            Kind::Bool => (Encoding::Varint, 1, false),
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

    pub(super) fn is_repeated(&self) -> bool {
        self.declared.label() == Label::Repeated
    }

    pub(super) fn is_required(&self) -> bool {
        self.declared.label() == Label::Required
    }

    /// Returns true if one value and a list of values have the same encoding.
    pub(super) fn is_delimited(&self) -> bool {
        matches!(self.kind, Kind::String | Kind::Bytes | Kind::Message(_))
    }
}

impl std::fmt::Display for ProtoField {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "`{}.{}`", self.parent.name(), self.name())
    }
}
