//! JSON → the value encoding.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use cleave_protocol::suggest;
use cleave_protocol::value::{put_bytes, put_char, put_leb, put_sleb};

use super::raw_json::{Json, Object};
use super::{JsonError, Style};
use crate::wit_type::WitType;

/// The current position in the JSON, and the style that is expected there.
#[derive(Debug)]
pub(super) struct JsonPath {
    /// Keys and indexes.
    steps: Vec<String>,
    is_strict: bool,
}

impl JsonPath {
    pub(super) fn new(style: Style) -> Self {
        Self {
            steps: Vec::new(),
            is_strict: style == Style::Strict,
        }
    }

    /// Runs `read` for a nested value.
    pub(super) fn descend<T>(
        &mut self,
        step: &str,
        read: impl FnOnce(&mut Self) -> Result<T, JsonError>,
    ) -> Result<T, JsonError> {
        self.steps.push(step.to_owned());
        let outcome = read(self);
        self.steps.pop();
        outcome
    }

    fn error(&self, message: String) -> JsonError {
        let escape = |step: &String| format!("/{}", step.replace('~', "~0").replace('/', "~1"));
        JsonError {
            pointer: self.steps.iter().map(escape).collect(),
            message,
        }
    }

    pub(super) fn type_mismatch(&self, expected: &dyn std::fmt::Display, found: Json<'_>) -> JsonError {
        let found = shortened(found);
        self.error(format!("expected {expected}, found {found}"))
    }
}

/// Returns the start of a value for an error.
pub(super) fn shortened(json: Json<'_>) -> String {
    let (start, rest) = json.text().split_at(json.text().floor_char_boundary(60));
    let start = Vec::from_iter(start.lines().map(str::trim)).concat();
    if rest.is_empty() { start } else { start + "…" }
}

pub(super) fn value(
    ty: &WitType,
    json: Json<'_>,
    path: &mut JsonPath,
    out: &mut Vec<u8>,
) -> Result<(), JsonError> {
    match ty {
        WitType::Bool => out.push(u8::from(
            json.parse::<bool>().ok_or_else(|| path.type_mismatch(ty, json))?,
        )),
        WitType::U8 => out.push(integer::<u8>(ty, json, path)?),
        WitType::U16 => put_leb(out, integer::<u16>(ty, json, path)?.into()),
        WitType::U32 => put_leb(out, integer::<u32>(ty, json, path)?.into()),
        WitType::U64 => put_leb(out, integer(ty, json, path)?),
        WitType::S8 => out.push(integer::<i8>(ty, json, path)? as u8),
        WitType::S16 => put_sleb(out, integer::<i16>(ty, json, path)?.into()),
        WitType::S32 => put_sleb(out, integer::<i32>(ty, json, path)?.into()),
        WitType::S64 => put_sleb(out, integer(ty, json, path)?),
        WitType::F32 => match float(ty, json, path)? {
            wide if wide.is_finite() && (wide as f32).is_infinite() => {
                return Err(path.type_mismatch(ty, json));
            }
            wide => out.extend_from_slice(&(wide as f32).to_le_bytes()),
        },
        WitType::F64 => out.extend_from_slice(&float(ty, json, path)?.to_le_bytes()),
        WitType::Char => {
            let text = json.as_str().unwrap_or_default();
            let mut characters = text.chars();
            match (characters.next(), characters.next()) {
                (Some(character), None) => put_char(out, character),
                _ => return Err(path.type_mismatch(&"a string of one character", json)),
            }
        }
        WitType::String => {
            put_bytes(
                out,
                json.as_str()
                    .ok_or_else(|| path.type_mismatch(ty, json))?
                    .as_bytes(),
            );
        }
        WitType::List(element) => list(element, json, path, out)?,
        WitType::Record(parts) => match json.as_object() {
            Some(object) => fields(parts, &object, path, out)?,
            None => return Err(path.type_mismatch(ty, json)),
        },
        WitType::Tuple(types) => match json.as_array() {
            Some(values) if values.clone().count() == types.len() => {
                for (index, (ty, json)) in types.iter().zip(values).enumerate() {
                    path.descend(&index.to_string(), |path| value(ty, json, path, out))?;
                }
            }
            _ => return Err(path.type_mismatch(ty, json)),
        },
        WitType::Variant(cases) => variant(ty, cases, json, path, out)?,
        WitType::Enum(names) => put_leb(out, position(names, json, path)? as u64),
        WitType::Option(inner) => option(inner, json, path, out)?,
        WitType::Result(ok, err) => result(ty, ok.as_deref(), err.as_deref(), json, path, out)?,
        WitType::Flags(names) => flags(names, json, path, out)?,
        WitType::StoreBound(what) | WitType::Unsupported(what) => {
            return Err(path.error(format!("{what} cannot be written as JSON")));
        }
    }
    Ok(())
}

/// Encodes the fields of a record, or named parameters. All are required except options, and unknown names are errors.
/// An unknown name is reported first, because it may be a misspelled required one.
pub(super) fn fields(
    parts: &[(String, WitType)],
    object: &Object<'_>,
    path: &mut JsonPath,
    out: &mut Vec<u8>,
) -> Result<(), JsonError> {
    let known = || parts.iter().map(|(name, _)| name.as_str());
    if let Some(name) = object.keys().find(|key| !known().any(|name| name == *key)) {
        let hint = match suggest(name, known().filter(|name| !object.contains_key(*name))) {
            Some(near) => format!("did you mean `{near}`?"),
            None if parts.is_empty() => "send no names".to_owned(),
            None => format!("valid names are {}", known().collect::<Vec<_>>().join(", ")),
        };
        let message = format!("`{name}` is not known here; {hint}");
        return path.descend(name, |path| Err(path.error(message)));
    }
    for (name, ty) in parts {
        match object.get(name) {
            Some(json) => path.descend(name, |path| value(ty, *json, path, out))?,
            None if matches!(ty, WitType::Option(_)) => out.push(0),
            None => return Err(path.error(format!("`{name}` is missing; its type is {ty}"))),
        }
    }
    Ok(())
}

fn integer<T: TryFrom<i128>>(ty: &WitType, json: Json<'_>, path: &JsonPath) -> Result<T, JsonError> {
    let is_text = path.is_strict && matches!(ty, WitType::U64 | WitType::S64);
    let number = match json.as_str() {
        Some(text) if is_text => text
            .parse()
            .ok()
            .filter(|number: &i128| number.to_string() == *text),
        Some(text) => text.parse().ok().filter(|_| !path.is_strict),
        // In JSON Schema, `1.0` is an integer.
        None if path.is_strict && !is_text => {
            let whole = json
                .text()
                .parse()
                .ok()
                .filter(|number: &f64| number.fract() == 0.0);
            whole.map(|number| number as i128)
        }
        None => json.text().parse().ok(),
    };
    let number = number.and_then(|number| T::try_from(number).ok());
    number.ok_or_else(|| path.type_mismatch(ty, json))
}

fn float(ty: &WitType, json: Json<'_>, path: &JsonPath) -> Result<f64, JsonError> {
    let number = match json.as_str().as_deref() {
        Some("NaN") => Some(f64::NAN),
        Some("Infinity") => Some(f64::INFINITY),
        Some("-Infinity") => Some(f64::NEG_INFINITY),
        _ => json.text().parse().ok().filter(|number: &f64| number.is_finite()),
    };
    number.ok_or_else(|| path.type_mismatch(ty, json))
}

fn list(element: &WitType, json: Json<'_>, path: &mut JsonPath, out: &mut Vec<u8>) -> Result<(), JsonError> {
    let base64 = if path.is_strict {
        Some(json)
    } else {
        json.as_object().and_then(|mut object| object.remove("base64"))
    };
    if let (WitType::U8, Some(text)) = (element, base64) {
        let text = text
            .as_str()
            .ok_or_else(|| path.type_mismatch(&"a string in base64", json))?;
        // As in the JSON of protobuf, the alphabet for URLs is allowed, and padding is optional.
        let bytes = STANDARD_NO_PAD
            .decode(text.trim_end_matches('=').replace('-', "+").replace('_', "/"))
            .map_err(|error| path.error(format!("not base64: {error}")))?;
        put_bytes(out, &bytes);
        return Ok(());
    }
    let Some(values) = json.as_array() else {
        return Err(path.type_mismatch(&format!("list<{element}>"), json));
    };
    put_leb(out, values.clone().count() as u64);
    for (index, json) in values.enumerate() {
        path.descend(&index.to_string(), |path| value(element, json, path, out))?;
    }
    Ok(())
}

fn variant(
    ty: &WitType,
    cases: &[(String, Option<WitType>)],
    json: Json<'_>,
    path: &mut JsonPath,
    out: &mut Vec<u8>,
) -> Result<(), JsonError> {
    let (name, payload) = match (json.as_str(), json.as_entry()) {
        (Some(name), _) => (name.into_owned(), None),
        (_, Some((name, payload))) => (name, Some(payload)),
        _ => return Err(path.type_mismatch(ty, json)),
    };
    let name = &name;
    let Some(case) = cases.iter().position(|(known, _)| known == name) else {
        let known: Vec<_> = cases.iter().map(|(name, _)| name.as_str()).collect();
        return Err(path.error(format!("no case `{name}`; cases are {}", known.join(", "))));
    };
    put_leb(out, case as u64);
    match (&cases[case].1, payload) {
        (None, None) => Ok(()),
        (None, Some(payload)) if payload.is_null() && !path.is_strict => Ok(()),
        (Some(ty), Some(payload)) => path.descend(name, |path| value(ty, payload, path, out)),
        (Some(ty), None) => Err(path.error(format!(
            "the case `{name}` has a payload of type {ty}: write {{\"{name}\": …}}"
        ))),
        (None, Some(_)) => Err(path.error(format!("the case `{name}` has no payload: write \"{name}\""))),
    }
}

fn position(names: &[String], json: Json<'_>, path: &JsonPath) -> Result<usize, JsonError> {
    let name = json.as_str();
    names
        .iter()
        .position(|known| Some(known.as_str()) == name.as_deref())
        .ok_or_else(|| path.type_mismatch(&format!("one of {}", names.join(", ")), json))
}

fn option(inner: &WitType, json: Json<'_>, path: &mut JsonPath, out: &mut Vec<u8>) -> Result<(), JsonError> {
    if json.is_null() {
        out.push(0);
        return Ok(());
    }
    out.push(1);
    if matches!(inner, WitType::Option(_)) {
        let object = json
            .as_object()
            .filter(|object| object.len() == 1 || !path.is_strict);
        let Some(some) = object.and_then(|mut object| object.remove("some")) else {
            return Err(path.type_mismatch(&"null or {\"some\": …}", json));
        };
        return path.descend("some", |path| value(inner, some, path, out));
    }
    value(inner, json, path, out)
}

fn result(
    ty: &WitType,
    ok: Option<&WitType>,
    err: Option<&WitType>,
    json: Json<'_>,
    path: &mut JsonPath,
    out: &mut Vec<u8>,
) -> Result<(), JsonError> {
    let (name, payload, case) = match json.as_entry() {
        Some((name, payload)) if name == "ok" => (name, payload, (0, ok)),
        Some((name, payload)) if name == "err" => (name, payload, (1, err)),
        _ => return Err(path.type_mismatch(ty, json)),
    };
    out.push(case.0);
    match case.1 {
        Some(ty) => path.descend(&name, |path| value(ty, payload, path, out)),
        None if payload.is_null() => Ok(()),
        None => Err(path.error(format!("`{name}` has no payload: write {{\"{name}\": null}}"))),
    }
}

fn flags(names: &[String], json: Json<'_>, path: &mut JsonPath, out: &mut Vec<u8>) -> Result<(), JsonError> {
    let Some(set) = json.as_array() else {
        return Err(path.type_mismatch(&format!("an array of {}", names.join(", ")), json));
    };
    let mut bytes = vec![0_u8; names.len().div_ceil(8)];
    for (index, name) in set.enumerate() {
        let flag = path.descend(&index.to_string(), |path| position(names, name, path))?;
        bytes[flag / 8] |= 1 << (flag % 8);
    }
    out.extend_from_slice(&bytes);
    Ok(())
}
