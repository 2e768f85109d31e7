//! The value encoding → JSON.

use std::cell::Cell;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cleave_protocol::value::{Reader, ValueError};
use serde::ser::{Error as _, Serialize, SerializeMap as _, Serializer};

use super::Style;
use crate::wit_type::WitType;

/// The largest integer that every JSON parser represents exactly.
const EXACT_MAX: u128 = 1 << 53;

/// Encoded values that are read while they are serialized, so that no tree of JSON values is needed.
pub(super) struct Source<'b> {
    reader: Cell<Reader<'b>>,
    style: Style,
    /// The reason of a failure. The errors of serde have only a text.
    error: Cell<Option<ValueError>>,
}

/// The next value of a source. It can be serialized only once.
pub(super) struct Next<'s, 'b>(&'s Source<'b>, &'s WitType);

impl<'b> Source<'b> {
    /// Passes the value in `bytes` to `write`. Fails if the bytes are not exactly one value of the type.
    pub(super) fn convert<T>(
        ty: &WitType,
        bytes: &'b [u8],
        style: Style,
        write: impl FnOnce(&Next<'_, 'b>) -> serde_json::Result<T>,
    ) -> Result<T, ValueError> {
        let source = Self {
            reader: Cell::new(Reader::new(bytes)),
            style,
            error: Cell::new(None),
        };
        let written =
            write(&Next(&source, ty)).map_err(|_| source.error.get().expect("only reading can fail"))?;
        source.reader.get().finish().map(|()| written)
    }

    fn read<T, E: serde::ser::Error>(
        &self,
        read: impl FnOnce(&mut Reader<'b>) -> Result<T, ValueError>,
    ) -> Result<T, E> {
        let mut reader = self.reader.get();
        let value = read(&mut reader).inspect_err(|error| self.error.set(Some(*error)));
        self.reader.set(reader);
        value.map_err(E::custom)
    }

    fn case<'c, T, E: serde::ser::Error>(&self, cases: &'c [T]) -> Result<&'c T, E> {
        let index = self.read(|reader| reader.discriminant(cases.len()))?;
        Ok(&cases[index])
    }

    fn wide_integer<S: Serializer>(&self, value: i128, out: S) -> Result<S::Ok, S::Error> {
        if self.style == Style::Lenient && value.unsigned_abs() <= EXACT_MAX {
            out.serialize_i64(value as i64)
        } else {
            out.collect_str(&value)
        }
    }
}

impl Serialize for Next<'_, '_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let Self(source, ty) = *self;
        let next = |ty| Next(source, ty);
        match ty {
            WitType::Bool => out.serialize_bool(source.read(Reader::bool)?),
            WitType::U8 => out.serialize_u8(source.read(Reader::byte)?),
            WitType::S8 => out.serialize_i8(source.read(Reader::byte)? as i8),
            WitType::U16 => out.serialize_u16(source.read(Reader::unsigned)?),
            WitType::S16 => out.serialize_i16(source.read(Reader::signed)?),
            WitType::U32 => out.serialize_u32(source.read(Reader::unsigned)?),
            WitType::S32 => out.serialize_i32(source.read(Reader::signed)?),
            WitType::U64 => source.wide_integer(source.read(Reader::leb)?.into(), out),
            WitType::S64 => source.wide_integer(source.read(Reader::sleb)?.into(), out),
            WitType::F32 => float(widen(f32::from_le_bytes(source.read(Reader::array)?)), out),
            WitType::F64 => float(f64::from_le_bytes(source.read(Reader::array)?), out),
            WitType::Char => out.serialize_char(source.read(Reader::char)?),
            WitType::String => out.serialize_str(source.read(Reader::str)?),
            WitType::List(element) if **element == WitType::U8 => {
                let text = STANDARD.encode(source.read(Reader::bytes)?);
                match source.style {
                    Style::Lenient => single("base64", &text, out),
                    Style::Strict => out.serialize_str(&text),
                }
            }
            WitType::List(element) => {
                let count = source.read(|reader| reader.count(1))?;
                out.collect_seq((0..count).map(|_| next(element)))
            }
            WitType::Record(fields) => out.collect_map(fields.iter().map(|(name, ty)| (name, next(ty)))),
            WitType::Tuple(types) => out.collect_seq(types.iter().map(next)),
            WitType::Enum(names) => out.serialize_str(source.case(names)?),
            WitType::Variant(cases) => match source.case(cases)? {
                (name, None) => out.serialize_str(name),
                (name, Some(ty)) => single(name, &next(ty), out),
            },
            WitType::Option(inner) => match source.case(&[None, Some(&**inner)])? {
                None => out.serialize_none(),
                Some(inner @ WitType::Option(_)) => single("some", &next(inner), out),
                Some(inner) => next(inner).serialize(out),
            },
            WitType::Result(ok, err) => {
                let (name, payload) = *source.case(&[("ok", ok), ("err", err)])?;
                single(name, &payload.as_deref().map(next), out)
            }
            WitType::Flags(names) => out.collect_seq(source.read(|reader| flags(names, reader))?),
            WitType::StoreBound(_) | WitType::Unsupported(_) => {
                source.error.set(Some(ValueError::InvalidDiscriminant));
                Err(S::Error::custom("the type cannot be serialized"))
            }
        }
    }
}

fn single<S: Serializer>(name: &str, inner: &impl Serialize, out: S) -> Result<S::Ok, S::Error> {
    let mut object = out.serialize_map(Some(1))?;
    object.serialize_entry(name, inner)?;
    object.end()
}

/// Converts a 32-bit float so that it is written with its own shortest digits.
fn widen(value: f32) -> f64 {
    value.to_string().parse().unwrap_or_else(|_| f64::from(value))
}

fn float<S: Serializer>(value: f64, out: S) -> Result<S::Ok, S::Error> {
    match value {
        f64::INFINITY => out.serialize_str("Infinity"),
        f64::NEG_INFINITY => out.serialize_str("-Infinity"),
        _ if value.is_nan() => out.serialize_str("NaN"),
        _ => out.serialize_f64(value),
    }
}

fn flags<'n>(names: &'n [String], reader: &mut Reader<'_>) -> Result<Vec<&'n String>, ValueError> {
    let bytes = reader.take(names.len().div_ceil(8))?;
    let is_set = |index: usize| {
        bytes
            .get(index / 8)
            .is_some_and(|byte| byte >> (index % 8) & 1 == 1)
    };
    if (names.len()..bytes.len() * 8).any(is_set) {
        return Err(ValueError::UnknownFlag);
    }
    let set = names.iter().enumerate().filter(|(index, _)| is_set(*index));
    Ok(set.map(|(_, name)| name).collect())
}
