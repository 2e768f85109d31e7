//! A second implementation of the value encoding, written from its specification, to test the codec.

use cleave_call::wit_type::WitType;
use wasmtime::component::Val;

/// Encodes a value of a type.
pub(crate) fn encode(ty: &WitType, value: &Val) -> Vec<u8> {
    let mut out = Vec::new();
    encode_into(ty, value, &mut out);
    out
}

fn write_unsigned_leb(mut value: u128, out: &mut Vec<u8>) {
    while value >= 128 {
        out.push((value % 128) as u8 + 128);
        value /= 128;
    }
    out.push(value as u8);
}

/// Writes the shortest sequence of 7-bit groups in two's complement whose top bit is the sign.
fn write_signed_leb(value: i128, out: &mut Vec<u8>) {
    let groups = (1..)
        .find(|groups| (-(1_i128 << (7 * groups - 1))..1 << (7 * groups - 1)).contains(&value))
        .expect("the value matches its type");
    for group in 0..groups {
        let bits = (value >> (7 * group)) as u8 & 0x7f;
        out.push(if group + 1 < groups { bits | 0x80 } else { bits });
    }
}

fn case<'n>(names: &mut impl Iterator<Item = &'n String>, name: &str, out: &mut Vec<u8>) -> usize {
    let index = names
        .position(|known| known == name)
        .expect("the value matches its type");
    write_unsigned_leb(index as u128, out);
    index
}

fn encode_into(ty: &WitType, value: &Val, out: &mut Vec<u8>) {
    match (ty, value) {
        (_, Val::Bool(v)) => out.push(u8::from(*v)),
        (_, Val::U8(v)) => out.push(*v),
        (_, Val::S8(v)) => out.push(*v as u8),
        (_, Val::U16(v)) => write_unsigned_leb((*v).into(), out),
        (_, Val::U32(v)) => write_unsigned_leb((*v).into(), out),
        (_, Val::U64(v)) => write_unsigned_leb((*v).into(), out),
        (_, Val::S16(v)) => write_signed_leb((*v).into(), out),
        (_, Val::S32(v)) => write_signed_leb((*v).into(), out),
        (_, Val::S64(v)) => write_signed_leb((*v).into(), out),
        (_, Val::Float32(v)) => out.extend(v.to_le_bytes()),
        (_, Val::Float64(v)) => out.extend(v.to_le_bytes()),
        (_, Val::Char(v)) => out.extend(v.to_string().bytes()),
        (_, Val::String(v)) => {
            write_unsigned_leb(v.len() as u128, out);
            out.extend(v.bytes());
        }
        (WitType::List(element), Val::List(values)) => {
            write_unsigned_leb(values.len() as u128, out);
            values.iter().for_each(|value| encode_into(element, value, out));
        }
        (WitType::Record(fields), Val::Record(values)) => {
            fields
                .iter()
                .zip(values)
                .for_each(|((_, ty), (_, value))| encode_into(ty, value, out));
        }
        (WitType::Tuple(types), Val::Tuple(values)) => {
            types
                .iter()
                .zip(values)
                .for_each(|(ty, value)| encode_into(ty, value, out));
        }
        (WitType::Variant(cases), Val::Variant(name, payload)) => {
            let index = case(&mut cases.iter().map(|(name, _)| name), name, out);
            if let (Some(ty), Some(value)) = (&cases[index].1, payload) {
                encode_into(ty, value, out);
            }
        }
        (WitType::Enum(names), Val::Enum(name)) => {
            case(&mut names.iter(), name, out);
        }
        (WitType::Option(inner), Val::Option(value)) => {
            out.push(u8::from(value.is_some()));
            if let Some(value) = value {
                encode_into(inner, value, out);
            }
        }
        (WitType::Result(ok, err), Val::Result(value)) => {
            out.push(u8::from(value.is_err()));
            let (ty, payload) = match value {
                Ok(payload) => (ok, payload),
                Err(payload) => (err, payload),
            };
            if let (Some(ty), Some(value)) = (ty, payload) {
                encode_into(ty, value, out);
            }
        }
        (WitType::Flags(names), Val::Flags(set)) => {
            let mut bytes = vec![0_u8; names.len().div_ceil(8)];
            for (index, _) in names.iter().enumerate().filter(|(_, name)| set.contains(name)) {
                bytes[index / 8] |= 1 << (index % 8);
            }
            out.extend(bytes);
        }
        other => panic!("{other:?} do not fit"),
    }
}
