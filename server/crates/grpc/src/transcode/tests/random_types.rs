//! Random WIT types, and values of them in two forms: the value encoding, and the JSON of their protobuf messages.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cleave_call::wit_interface::{Definition, Function, Interface, Kind, Member, Type};
use cleave_call::wit_type::WitType;
use cleave_protocol::InterfaceName;
use cleave_protocol::value::{put_bytes, put_char, put_leb, put_sleb, put_str};
use heck::{ToShoutySnakeCase as _, ToSnakeCase as _};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

const SIMPLE: [WitType; 13] = {
    use WitType::*;
    [Bool, U8, S8, U16, S16, U32, S32, U64, S64, F32, F64, Char, String]
};

pub(crate) fn member<T>(name: &str, ty: T) -> Member<T> {
    Member {
        name: name.to_owned(),
        docs: None,
        ty,
    }
}

pub(crate) fn named(name: &str, kind: Kind) -> Type {
    Type::Named(Box::new(Definition {
        name: name.to_owned(),
        owner: "test:kit/types@1.0.0".to_owned(),
        docs: None,
        kind,
    }))
}

/// Returns the interface `test:kit/tools@1.0.0` with the function `run`.
pub(crate) fn interface(params: Vec<Member<Type>>, result: Option<Type>) -> Arc<Interface> {
    Arc::new(Interface {
        name: InterfaceName::parse("test:kit/tools@1.0.0").expect("an interface name"),
        docs: None,
        functions: vec![Function {
            name: "run".to_owned(),
            docs: None,
            params,
            result,
        }],
    })
}

pub(crate) fn members<T>(
    random: &mut ChaCha8Rng,
    count_max: usize,
    ty: impl Fn(&mut ChaCha8Rng) -> T,
) -> Vec<Member<T>> {
    // The first names are those that generated messages use themselves.
    let name = |index: usize| {
        ["value", "kind", "unspecified"]
            .get(index)
            .map(|name| (*name).to_owned())
    };
    let count = random.random_range(1..=count_max);
    let names = (0..count).map(|index| name(index).unwrap_or_else(|| format!("part-n{index}")));
    names.map(|name| member(&name, ty(random))).collect()
}

pub(crate) fn any_type(random: &mut ChaCha8Rng, depth: u32) -> Type {
    let inner = |random: &mut ChaCha8Rng| any_type(random, depth - 1);
    let maybe = |random: &mut ChaCha8Rng| random.random_bool(0.7).then(|| inner(random));
    let name = format!("t{}", random.random::<u32>());
    match random.random_range(if depth == 0 { 8..9 } else { 0..11 }) {
        0 => Type::List(Box::new(inner(random))),
        1 => Type::Option(Box::new(inner(random))),
        2 => Type::Tuple((0..random.random_range(1..4)).map(|_| inner(random)).collect()),
        3 => Type::Result(maybe(random).map(Box::new), maybe(random).map(Box::new)),
        4 => named(&name, Kind::Record(members(random, 4, inner))),
        5 => named(&name, Kind::Variant(members(random, 4, maybe))),
        6 => named(&name, Kind::Enum(members(random, 5, |_| ()))),
        7 => named(&name, Kind::Flags(members(random, 20, |_| ()))),
        _ => Type::Simple(SIMPLE[random.random_range(0..SIMPLE.len())].clone()),
    }
}

/// Appends the values of fields. Returns their message.
pub(crate) fn any_fields(random: &mut ChaCha8Rng, fields: &[Member<Type>], out: &mut Vec<u8>) -> Value {
    let fields = fields.iter();
    Value::Object(
        fields
            .map(|one| (one.name.to_snake_case(), any_field(random, &one.ty, out)))
            .collect(),
    )
}

/// Appends a value. Returns it as a field, which can be repeated or optional.
pub(crate) fn any_field(random: &mut ChaCha8Rng, ty: &Type, out: &mut Vec<u8>) -> Value {
    match ty {
        Type::List(element) if **element != Type::Simple(WitType::U8) => {
            let count = random.random_range(0..4);
            put_leb(out, count);
            (0..count)
                .map(|_| any_single(random, Some(element), out))
                .collect()
        }
        Type::Option(some) => {
            let is_some = random.random_bool(0.7);
            out.push(is_some.into());
            is_some.then(|| any_single(random, Some(some), out)).into()
        }
        _ => any_single(random, Some(ty), out),
    }
}

fn any_single(random: &mut ChaCha8Rng, ty: Option<&Type>, out: &mut Vec<u8>) -> Value {
    let mut case = |count: usize| {
        let case = random.random_range(0..count);
        put_leb(out, case as u64);
        case
    };
    let Some(ty) = ty else { return json!({}) };
    match ty {
        Type::Simple(ty) => any_simple(random, ty, out),
        Type::List(element) if **element == Type::Simple(WitType::U8) => {
            let bytes: Vec<u8> = (0..random.random_range(0..200))
                .map(|_| random.random())
                .collect();
            put_bytes(out, &bytes);
            STANDARD.encode(bytes).into()
        }
        Type::List(_) | Type::Option(_) => json!({ "value": any_field(random, ty, out) }),
        Type::Tuple(types) => {
            let items = types.iter().zip(1..);
            Value::Object(
                items
                    .map(|(ty, at)| (format!("item{at}"), any_field(random, ty, out)))
                    .collect(),
            )
        }
        Type::Result(ok, err) => {
            let (name, ty) = [("ok", ok), ("err", err)][case(2)];
            json!({ name: any_single(random, ty.as_deref(), out) })
        }
        Type::Named(definition) => match &definition.kind {
            Kind::Record(fields) => any_fields(random, fields, out),
            Kind::Variant(cases) => {
                let Member { name, ty, .. } = &cases[case(cases.len())];
                json!({ name.to_snake_case(): any_single(random, ty.as_ref(), out) })
            }
            Kind::Enum(cases) => {
                let name = &cases[case(cases.len())].name;
                format!("{}-{name}", definition.name)
                    .to_shouty_snake_case()
                    .into()
            }
            Kind::Flags(flags) => {
                let bits = random.random_range(0_u32..1 << flags.len());
                out.extend(&bits.to_le_bytes()[..flags.len().div_ceil(8)]);
                let flags = flags.iter().zip(0..);
                Value::Object(
                    flags
                        .map(|(flag, at)| (flag.name.to_snake_case(), (bits >> at & 1 == 1).into()))
                        .collect(),
                )
            }
        },
    }
}

fn any_simple(random: &mut ChaCha8Rng, ty: &WitType, out: &mut Vec<u8>) -> Value {
    // Numbers of all lengths, and often zero.
    let bits = random
        .random::<i64>()
        .checked_shr(random.random_range(0..80))
        .unwrap_or(0);
    let value = match ty {
        WitType::Bool => json!(bits & 1 == 1),
        WitType::U8 => json!(bits as u8),
        WitType::S8 => json!(bits as i8),
        WitType::U16 => json!(bits as u16),
        WitType::S16 => json!(bits as i16),
        WitType::U32 => json!(bits as u32),
        WitType::S32 => json!(bits as i32),
        WitType::U64 => json!(bits as u64),
        WitType::S64 => json!(bits),
        WitType::F32 | WitType::F64 => json!(f64::from(bits as i16) / 8.0),
        WitType::Char => json!(random.random::<char>()),
        _ => json!(
            (0..bits & 63)
                .map(|_| random.random::<char>())
                .collect::<String>()
        ),
    };
    let signed = value.as_i64().unwrap_or(bits);
    let float = value.as_f64().unwrap_or_default();
    let text = value.as_str().unwrap_or_default();
    match ty {
        WitType::Bool => out.push(bits as u8 & 1),
        WitType::U8 | WitType::S8 => out.push(bits as u8),
        WitType::U16 | WitType::U32 | WitType::U64 => put_leb(out, signed as u64),
        WitType::S16 | WitType::S32 | WitType::S64 => put_sleb(out, signed),
        WitType::F32 => out.extend((float as f32).to_le_bytes()),
        WitType::F64 => out.extend(float.to_le_bytes()),
        WitType::Char => text.chars().for_each(|one| put_char(out, one)),
        _ => put_str(out, text),
    }
    value
}
