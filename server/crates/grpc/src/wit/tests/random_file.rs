//! `RandomFile`: a `.proto` file with random changes that are compatible on the wire. Integration tests use it too.
//!
//! Its service has `Put`, which takes the first message, and `Get`, which returns it. There are few names, so that they
//! often move to other fields.

use prost::encoding::{bytes, fixed32, uint32};
use rand::RngExt;
use rand::seq::{IndexedMutRandom as _, IndexedRandom as _};

const NAMES: [&str; 10] = [
    "value", "force", "price", "id", "note", "size", "owner", "total", "code", "data",
];
const VARINTS: [&str; 4] = ["int32", "int64", "uint32", "uint64"];
const OTHER_SCALARS: [&str; 5] = ["bool", "string", "bytes", "fixed32", "sint32"];
const MESSAGES: usize = 4;

#[derive(Clone)]
pub(super) struct RandomFile {
    messages: Vec<Message>,
    /// The names of the enum's values, by number.
    values: Vec<&'static str>,
}

#[derive(Clone, Default)]
struct Message {
    /// Changes the names of the message and of its `oneof`.
    suffix: u32,
    fields: Vec<Field>,
    reserved: Vec<u32>,
}

#[derive(Clone)]
struct Field {
    name: &'static str,
    number: u32,
    ty: Type,
    label: Label,
}

#[derive(Clone, Copy)]
enum Type {
    Scalar(&'static str),
    Enum,
    Message(usize),
}

#[derive(Clone, Copy, PartialEq)]
enum Label {
    Plain,
    Optional,
    Repeated,
    OneOf,
}

fn pick<T: Copy>(random: &mut impl rand::Rng, all: &[T]) -> T {
    *all.choose(random).expect("there is a choice")
}

fn free_name(random: &mut impl rand::Rng, taken: &[&str]) -> Option<&'static str> {
    let free = Vec::from_iter(NAMES.into_iter().filter(|name| !taken.contains(name)));
    free.choose(random).copied()
}

impl RandomFile {
    /// The last message has no fields at first.
    pub(super) fn new(random: &mut impl rand::Rng) -> Self {
        let mut file = Self {
            messages: vec![Message::default(); MESSAGES],
            values: NAMES[..3].to_vec(),
        };
        for (at, count) in [7, 4, 1].into_iter().enumerate() {
            (0..count).for_each(|_| file.messages[at].add_field(random, at));
        }
        file
    }

    pub(super) fn change(&mut self, random: &mut impl rand::Rng) {
        let at = pick(random, &[0, 0, 0, 1, 2, 3]);
        let message = &mut self.messages[at];
        let count = message.fields.len();
        match random.random_range(0..10) {
            0 => self.values.extend(free_name(random, &self.values)),
            1 => self.values.rotate_left(1),
            2 => message.suffix += 1,
            3 if count > 1 => {
                let removed = message.fields.remove(random.random_range(0..count));
                message.reserved.push(removed.number);
            }
            4 if count > 1 => {
                let [one, other] = [(); 2].map(|()| random.random_range(0..count));
                let name = message.fields[one].name;
                message.fields[one].name = std::mem::replace(&mut message.fields[other].name, name);
            }
            5 => {
                if let Some((name, field)) = message.free_name(random).zip(message.fields.choose_mut(random))
                {
                    field.name = name;
                }
            }
            6 | 7 if count > 0 => message.fields[random.random_range(0..count)].change_type(random),
            _ => message.add_field(random, at),
        }
    }

    pub(super) fn text(&self) -> String {
        let first = self.type_name(Type::Message(0));
        let mut text = format!(
            "syntax = 'proto3'; package test.kit; message Nothing {{}}
            service Kit {{ rpc Put({first}) returns (Nothing); rpc Get(Nothing) returns ({first}); }}\nenum Kind {{"
        );
        for (number, name) in self.values.iter().enumerate() {
            text += &format!(" KIND_{} = {number};", name.to_uppercase());
        }
        text += " }\n";

        for (at, message) in self.messages.iter().enumerate() {
            text += &format!("message {} {{", self.type_name(Type::Message(at)));
            text.extend(
                message
                    .reserved
                    .iter()
                    .map(|number| format!(" reserved {number};")),
            );
            let mut members = String::new();
            for field in &message.fields {
                let line = format!(" {} {} = {};", self.type_name(field.ty), field.name, field.number);
                match field.label {
                    Label::Plain => text += &line,
                    Label::Optional => text += &format!(" optional{line}"),
                    Label::Repeated => text += &format!(" repeated{line}"),
                    Label::OneOf => members += &line,
                }
            }
            if !members.is_empty() {
                text += &format!(" oneof choice{} {{{members} }}", message.suffix);
            }
            text += " }\n";
        }
        text
    }

    /// Returns an encoded value of the first message.
    pub(super) fn sample(&self, random: &mut impl rand::Rng) -> Vec<u8> {
        self.encode(random, 0)
    }

    fn encode(&self, random: &mut impl rand::Rng, at: usize) -> Vec<u8> {
        let fields = &self.messages[at].fields;
        let members = Vec::from_iter(fields.iter().filter(|field| field.label == Label::OneOf));
        let member = members.choose(random).map(|field| field.number);
        let mut encoded = Vec::new();
        for &Field {
            number, ty, label, ..
        } in fields
        {
            let count = match label {
                Label::OneOf => usize::from(member == Some(number)),
                Label::Repeated => 2,
                _ => usize::from(random.random_bool(0.8)),
            };
            for _ in 0..count {
                let value = random.random_range(1..1_000_u32);
                let out = &mut encoded;
                match ty {
                    Type::Message(inner) => bytes::encode(number, &self.encode(random, inner), out),
                    Type::Enum => {
                        uint32::encode(number, &random.random_range(1..self.values.len() as u32), out)
                    }
                    Type::Scalar("bool") => uint32::encode(number, &1, out),
                    Type::Scalar("string" | "bytes") => {
                        bytes::encode(number, &value.to_string().into_bytes(), out)
                    }
                    Type::Scalar("fixed32" | "sfixed32") => fixed32::encode(number, &value, out),
                    Type::Scalar(_) => uint32::encode(number, &value, out),
                }
            }
        }
        encoded
    }

    fn type_name(&self, ty: Type) -> String {
        match ty {
            Type::Scalar(name) => name.to_owned(),
            Type::Enum => "Kind".to_owned(),
            Type::Message(at) => format!("M{at}v{}", self.messages[at].suffix),
        }
    }
}

impl Message {
    fn free_name(&self, random: &mut impl rand::Rng) -> Option<&'static str> {
        free_name(
            random,
            &Vec::from_iter(self.fields.iter().map(|field| field.name)),
        )
    }

    /// A message contains only later ones. `at` is its own position.
    fn add_field(&mut self, random: &mut impl rand::Rng, at: usize) {
        let Some(name) = self.free_name(random) else {
            return;
        };
        let ty = match random.random_range(0..6) {
            0 | 1 if at + 1 < MESSAGES => Type::Message(random.random_range(at + 1..MESSAGES)),
            0 | 1 => Type::Scalar("bool"),
            2 => Type::Enum,
            3 => Type::Scalar(pick(random, &VARINTS)),
            _ => Type::Scalar(pick(random, &OTHER_SCALARS)),
        };
        let label = pick(
            random,
            &[
                Label::Plain,
                Label::Plain,
                Label::Optional,
                Label::Repeated,
                Label::OneOf,
            ],
        );
        let number = (self.fields.len() + self.reserved.len() + 1) as u32;
        self.fields.push(Field {
            name,
            number,
            ty,
            label,
        });
    }
}

impl Field {
    fn change_type(&mut self, random: &mut impl rand::Rng) {
        let is_delimited = matches!(self.ty, Type::Message(_) | Type::Scalar("string" | "bytes"));
        if self.label == Label::Plain && random.random_bool(0.4) {
            self.label = if is_delimited { Label::Repeated } else { Label::Optional };
            return;
        }
        self.ty = Type::Scalar(match self.ty {
            _ if is_delimited => "bytes",
            Type::Scalar("fixed32" | "sfixed32") => "sfixed32",
            Type::Scalar("sint32" | "sint64") => "sint64",
            _ => pick(random, &VARINTS),
        });
    }
}
