//! Readable display of a WIT value. Lists of records become tables, and `err` has its own colour.

use leptos::prelude::*;
use serde_json::Value;

use crate::app::components::table::{self, Column};
use crate::form;
use crate::format;
use crate::wit_type::{WitMember, WitType};

/// Maximum number of list entries that are displayed. The JSON has all of them.
const SHOWN_MAX: usize = 100;
/// Maximum number of record fields for which a list becomes a table.
const COLUMNS_MAX: usize = 7;

/// Displays a value. A value that does not match the type is shown as JSON.
pub fn value(ty: &WitType, value: &Value) -> AnyView {
    match (ty, value) {
        (WitType::Record(parts), Value::Object(_)) => record(parts, value),
        (WitType::List(of), Value::Array(values)) => list(of, values),
        (WitType::Tuple(shapes), Value::Array(values)) => {
            let items: Vec<_> = shapes
                .iter()
                .zip(values)
                .map(|(ty, inner)| view! { <li>{self::value(ty, inner)}</li> })
                .collect();
            view! { <ol class="value-list">{items}</ol> }.into_any()
        }
        (WitType::Variant(cases), _) => variant(cases, value),
        (WitType::Result(ok, err), Value::Object(object)) => {
            let (name, class, of) = if object.contains_key("err") {
                ("err", "state bad", err)
            } else {
                ("ok", "state ok", ok)
            };
            let inner = object
                .get(name)
                .zip(of.as_deref())
                .map(|(inner, ty)| self::value(ty, inner));
            view! { <div class="value-case"><span class=class>{name}</span>{inner}</div> }.into_any()
        }
        (WitType::Option(_), Value::Null) => view! { <span class="faint">"none"</span> }.into_any(),
        (WitType::Option(of), inner) => match &**of {
            WitType::Option(_) => self::value(of, inner.get("some").unwrap_or(inner)),
            _ => self::value(of, inner),
        },
        (WitType::Bytes, _) => bytes(value),
        (WitType::Text | WitType::Char | WitType::Enum(_), Value::String(text)) => {
            view! { <span class="value-text">{text.clone()}</span> }.into_any()
        }
        (WitType::Flags(_), Value::Array(set)) => {
            let names: Vec<String> = set.iter().map(form::field_text).collect();
            let text = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            view! { <span>{text}</span> }.into_any()
        }
        _ => view! { <span class="num-left">{form::field_text(value)}</span> }.into_any(),
    }
}

fn record(parts: &[WitMember], record: &Value) -> AnyView {
    let fields: Vec<_> = parts
        .iter()
        .filter_map(|part| {
            let inner = value(part.ty.as_ref()?, record.get(&part.name)?);
            Some(view! { <div><dt>{part.name.clone()}</dt><dd>{inner}</dd></div> })
        })
        .collect();
    view! { <dl class="value-record">{fields}</dl> }.into_any()
}

fn variant(cases: &[WitMember], of: &Value) -> AnyView {
    let name = form::case(of).unwrap_or_default();
    let ty = cases
        .iter()
        .find(|case| case.name == name)
        .and_then(|case| case.ty.as_ref());
    let inner = ty.zip(of.get(name)).map(|(ty, inner)| value(ty, inner));
    view! { <div class="value-case"><b>{name.to_owned()}</b>{inner}</div> }.into_any()
}

fn list(of: &WitType, values: &[Value]) -> AnyView {
    if values.is_empty() {
        return view! { <span class="faint">"an empty list"</span> }.into_any();
    }
    let shown = values.get(..SHOWN_MAX.min(values.len())).unwrap_or_default();
    let more = (values.len() > SHOWN_MAX).then(|| {
        let text = format!(
            "{} more: see the JSON.",
            format::count((values.len() - SHOWN_MAX) as u64)
        );
        view! { <p class="small soft">{text}</p> }
    });
    let body = match of {
        WitType::Record(parts) if parts.len() <= COLUMNS_MAX => table(parts, shown),
        _ => {
            let items: Vec<_> = shown
                .iter()
                .map(|inner| view! { <li>{value(of, inner)}</li> })
                .collect();
            view! { <ol class="value-list">{items}</ol> }.into_any()
        }
    };
    view! { {body}{more} }.into_any()
}

fn table(parts: &[WitMember], rows: &[Value]) -> AnyView {
    let explain = |part: &WitMember| match &part.ty {
        Some(ty) => format!("A field of each record in the list. Type: {}.", ty.type_name()),
        None => "A field of each record in the list.".to_owned(),
    };
    let explanations: Vec<String> = parts.iter().map(explain).collect();
    let columns: Vec<Column<'_>> = parts
        .iter()
        .zip(&explanations)
        .map(|(part, explanation)| Column::new(&part.name, "", explanation))
        .collect();
    let rows: Vec<_> = rows
        .iter()
        .map(|row| {
            let cells: Vec<_> = parts
                .iter()
                .map(|part| {
                    let inner = part.ty.as_ref().zip(row.get(&part.name));
                    view! { <td>{inner.map(|(ty, inner)| value(ty, inner))}</td> }
                })
                .collect();
            view! { <tr>{cells}</tr> }
        })
        .collect();
    view! {
        <div class="value-frame" tabindex="0" role="region" aria-label="A list as a table">
            {table::table("value-table", &columns, rows)}
        </div>
    }
    .into_any()
}

/// Displays bytes as text, or their number if they are not text.
fn bytes(of: &Value) -> AnyView {
    let raw = form::bytes_base64(of).and_then(form::decode).unwrap_or_default();
    let size = format::size(raw.len() as u64);
    let text = String::from_utf8(raw).ok().filter(|text| !text.is_empty());
    view! { <span class="soft small">{size}</span>" "{text.map(|text| view! { <span class="value-text">{text}</span> })} }
        .into_any()
}
