//! Form that is generated from WIT types. Each field edits its part of a shared JSON draft and shows its errors.
//!
//! Typing changes only the draft. Adding, removing and choosing rebuild the fields and restore the focus. `crate::form`
//! holds the rules for values and has no UI code.

use std::time::Duration;

use leptos::prelude::*;
use serde_json::{Value, json};
use wasm_bindgen::JsCast;
use web_sys::HtmlElement;

use super::prose;
use crate::form::{self, FieldError};
use crate::format::plural;
use crate::wit_type::{WitMember, WitType};

/// Maximum number of list entries with fields of their own. The JSON editor has no limit.
const FIELDS_MAX: usize = 50;

/// Shared state of a form: the draft and its errors.
#[derive(Clone, Copy)]
pub struct Form {
    pub draft: RwSignal<Value>,
    /// Errors that the fields or the server found.
    pub errors: RwSignal<Vec<FieldError>>,
    /// Incremented when fields are added or removed, or when a value is changed outside of its field.
    pub revision: RwSignal<u32>,
}

impl Form {
    pub fn new(draft: Value) -> Self {
        Self {
            draft: RwSignal::new(draft),
            errors: RwSignal::new(Vec::new()),
            revision: RwSignal::new(0),
        }
    }

    /// Replaces the draft and rebuilds all fields.
    pub fn replace(self, draft: Value) {
        self.draft.set(draft);
        self.revision.update(|count| *count += 1);
    }

    fn value_at(self, pointer: &str) -> Value {
        self.draft
            .with_untracked(|draft| draft.pointer(pointer).cloned().unwrap_or_default())
    }

    fn set_value(self, pointer: &str, value: Value) {
        self.draft.update(|draft| form::set_at(draft, pointer, value));
    }

    /// Sets a value that changes the set of fields. The field at `pointer` gets the focus afterwards.
    fn set_and_redraw(self, pointer: &str, value: Value) {
        self.set_value(pointer, value);
        self.revision.update(|count| *count += 1);
        let id = field_id(pointer);
        set_timeout(
            move || {
                let by_id = |id: &str| document().get_element_by_id(id);
                let element = by_id(&id).or_else(|| by_id(&format!("{id}?")));
                if let Some(element) = element.and_then(|element| element.dyn_into::<HtmlElement>().ok()) {
                    // Fails only if the element cannot have the focus.
                    let _ = element.focus();
                }
            },
            Duration::ZERO,
        );
    }
}

/// Returns the fields of all members.
pub fn fields(form: Form, parts: StoredValue<Vec<WitMember>>) -> AnyView {
    (move || {
        form.revision.track();
        parts.with_value(|parts| member_fields(form, parts, ""))
    })
    .into_any()
}

fn member_fields(form: Form, parts: &[WitMember], pointer: &str) -> AnyView {
    let fields: Vec<AnyView> = parts
        .iter()
        .filter_map(|part| {
            let ty = part.ty.as_ref()?;
            let at = form::child_pointer(pointer, &part.name);
            Some(field(form, ty, &at, &part.name, part.docs.as_deref()))
        })
        .collect();
    fields.into_any()
}

fn field_id(pointer: &str) -> String {
    format!("field{pointer}")
}

fn field(form: Form, ty: &WitType, at: &str, name: &str, docs: Option<&str>) -> AnyView {
    let id = field_id(at);
    let docs = docs.map(|docs| view! { <span class="small soft field-docs">{prose::with_code(docs)}</span> });
    let inside = input_field(form, ty, at, name);
    let name = name.to_owned();
    let word = ty.type_name();
    let wrong = field_errors(form, at);
    if ty.is_leaf() {
        return view! {
            <div class="field" data-field=at.to_owned()>
                <label class="field-name" for=id><b>{name}</b><span class="faint small">{word}</span></label>
                {docs}{inside}{wrong}
            </div>
        }
        .into_any();
    }
    view! {
        <fieldset class="field group" data-field=at.to_owned()>
            <legend class="field-name"><b>{name}</b><span class="faint small">{word}</span></legend>
            {docs}{inside}{wrong}
        </fieldset>
    }
    .into_any()
}

/// Returns the errors at exactly this pointer.
fn field_errors(form: Form, at: &str) -> AnyView {
    let pointer = at.to_owned();
    let id = format!("wrong{at}");
    let errors_text = move || {
        form.errors.with(|errors| {
            let own = errors.iter().filter(|error| error.pointer == pointer);
            own.map(|error| error.message.clone())
                .collect::<Vec<_>>()
                .join("; ")
        })
    };
    view! { <p class="field-wrong small bad" id=id role="status">{move || prose::with_code(&errors_text())}</p> }.into_any()
}

fn input_field(form: Form, ty: &WitType, at: &str, name: &str) -> AnyView {
    match ty {
        WitType::Bool => {
            let pointer = at.to_owned();
            let input = check_box(at, name, form.value_at(at) == json!(true), move |on| {
                form.set_value(&pointer, json!(on));
            });
            view! { <span class="field-line">{input}</span> }.into_any()
        }
        WitType::Integer { .. } | WitType::Float | WitType::Char | WitType::Text => {
            text(form, ty.clone(), at, name)
        }
        WitType::Bytes => bytes(form, at, name),
        WitType::Enum(names) => {
            let pointer = at.to_owned();
            let chosen = form::field_text(&form.value_at(at));
            choice(at, name, (names, &chosen), move |name| {
                form.set_value(&pointer, json!(name))
            })
        }
        WitType::Flags(names) => flags(form, names, at),
        WitType::Record(parts) => member_fields(form, parts, at),
        WitType::Tuple(shapes) => {
            let fields = shapes.iter().enumerate().map(|(index, ty)| {
                let step = index.to_string();
                field(form, ty, &form::child_pointer(at, &step), &step, None)
            });
            fields.collect_view().into_any()
        }
        WitType::List(of) => list(form, of, at, name),
        WitType::Option(of) => option(form, of, at, name),
        WitType::Variant(cases) => variant(form, cases, at, name),
        WitType::Result(ok, err) => {
            let case = |name: &str, ty: &Option<Box<WitType>>| WitMember {
                name: name.to_owned(),
                docs: None,
                ty: ty.as_deref().cloned(),
            };
            variant(form, &[case("ok", ok), case("err", err)], at, name)
        }
        WitType::Opaque(what) => {
            view! { <p class="small soft">{format!("{what} cannot be entered here.")}</p> }.into_any()
        }
    }
}

fn text(form: Form, ty: WitType, at: &str, name: &str) -> AnyView {
    let name = name.to_owned();
    let pointer = at.to_owned();
    let value = form::field_text(&form.value_at(at));
    let hint = match &ty {
        WitType::Integer { signed, bits } => {
            let (least, most) = form::integer_range(*signed, *bits);
            format!("{least} to {most}")
        }
        _ => String::new(),
    };
    let is_number = matches!(ty, WitType::Integer { .. } | WitType::Float);
    let id = field_id(at);
    let described = format!("wrong{at}");
    let write = move |typed: String| {
        let value = if is_number { form::parse_number(&ty, &typed) } else { Value::String(typed) };
        form.set_value(&pointer, value);
    };
    if value.contains('\n') {
        return view! { <textarea id=id rows="4" aria-label=name aria-describedby=described prop:value=value on:input=move |event| write(event_target_value(&event))></textarea> }.into_any();
    }
    let mode = if is_number { "decimal" } else { "text" };
    view! {
        <input id=id aria-label=name inputmode=mode class:num-left=is_number autocomplete="off" spellcheck="false" placeholder=hint aria-describedby=described
            prop:value=value on:input=move |event| write(event_target_value(&event)) />
    }
    .into_any()
}

/// Returns an editor for bytes: as text if they are valid UTF-8, otherwise as base64.
fn bytes(form: Form, at: &str, name: &str) -> AnyView {
    let name = name.to_owned();
    let pointer = at.to_owned();
    let value = form.value_at(at);
    let raw = form::bytes_base64(&value)
        .and_then(form::decode)
        .unwrap_or_default();
    let is_text = RwSignal::new(std::str::from_utf8(&raw).is_ok());
    let shown = match String::from_utf8(raw) {
        Ok(text) => text,
        Err(_) => form::bytes_base64(&value).unwrap_or_default().to_owned(),
    };
    let typed = RwSignal::new(shown);
    let write = move || {
        let typed = typed.get_untracked();
        let base64 = if is_text.get_untracked() {
            form::encode(typed.as_bytes())
        } else {
            typed.trim().to_owned()
        };
        form.set_value(&pointer, json!({ "base64": base64 }));
    };
    let write_again = write.clone();
    let toggle = check_box(
        &format!("{at}?"),
        "treat as text",
        is_text.get_untracked(),
        move |on| {
            is_text.set(on);
            write_again();
        },
    );
    view! {
        <textarea id=field_id(at) rows="2" aria-label=name aria-describedby=format!("wrong{at}") prop:value=typed.get_untracked()
            on:input=move |event| { typed.set(event_target_value(&event)); write() }></textarea>
        <label class="field-line small soft">{toggle} "treat as text (otherwise base64)"</label>
    }
    .into_any()
}

fn check_box(at: &str, name: &str, on: bool, act: impl Fn(bool) + 'static) -> AnyView {
    let name = name.to_owned();
    view! { <input type="checkbox" id=field_id(at) aria-label=name prop:checked=on on:change=move |event| act(event_target_checked(&event)) /> }
        .into_any()
}

fn choice(
    at: &str,
    label: &str,
    (names, chosen): (&[WitMember], &str),
    act: impl Fn(String) + 'static,
) -> AnyView {
    let options: Vec<_> = names
        .iter()
        .map(|part| {
            let name = part.name.clone();
            let is_chosen = name == chosen;
            view! { <option value=name.clone() selected=is_chosen>{name.clone()}</option> }
        })
        .collect();
    let id = field_id(at);
    let label = label.to_owned();
    view! { <select id=id aria-label=label on:change=move |event| act(event_target_value(&event))>{options}</select> }.into_any()
}

fn flags(form: Form, names: &[WitMember], at: &str) -> AnyView {
    let boxes: Vec<_> = names
        .iter()
        .map(|part| {
            let pointer = at.to_owned();
            let name = part.name.clone();
            let on = form
                .value_at(at)
                .as_array()
                .is_some_and(|set| set.contains(&json!(name)));
            let flag = name.clone();
            let input = check_box(&form::child_pointer(at, &name), &name, on, move |on| {
                let mut set = form.value_at(&pointer).as_array().cloned().unwrap_or_default();
                set.retain(|value| *value != json!(flag));
                if on {
                    set.push(json!(flag));
                }
                form.set_value(&pointer, Value::Array(set));
            });
            view! { <label class="field-line">{input}{name}</label> }
        })
        .collect();
    view! { <div class="field-flags">{boxes}</div> }.into_any()
}

fn list(form: Form, of: &WitType, at: &str, name: &str) -> AnyView {
    let values = form.value_at(at).as_array().cloned().unwrap_or_default();
    let count = values.len();
    let rows: Vec<_> = (0..count.min(FIELDS_MAX))
        .map(|index| {
            let step = index.to_string();
            let pointer = at.to_owned();
            let remove = move |_| {
                let mut values = form.value_at(&pointer).as_array().cloned().unwrap_or_default();
                if index < values.len() {
                    values.remove(index);
                }
                form.set_and_redraw(&pointer, Value::Array(values));
            };
            view! {
                <div class="field-row">
                    {field(form, of, &form::child_pointer(at, &step), &step, None)}
                    <button type="button" class="btn tiny" aria-label=format!("Remove entry {index} of {name}") on:click=remove>"×"</button>
                </div>
            }
        })
        .collect();
    let more = (count > FIELDS_MAX)
        .then(|| view! { <p class="small soft">{format!("{}: see the JSON.", plural((count - FIELDS_MAX) as u64, "more entry", "more entries"))}</p> });
    let pointer = at.to_owned();
    let new = form::initial(of);
    let add = move |_| {
        let mut values = form.value_at(&pointer).as_array().cloned().unwrap_or_default();
        values.push(new.clone());
        form.set_and_redraw(&pointer, Value::Array(values));
    };
    view! { {rows}{more}<button type="button" class="btn tiny" id=field_id(at) data-repeats="" on:click=add>{format!("Add to {name}")}</button> }
        .into_any()
}

fn option(form: Form, of: &WitType, at: &str, name: &str) -> AnyView {
    let value = form.value_at(at);
    let pointer = at.to_owned();
    let new = form::initial_some(of);
    let is_some = !value.is_null();
    // The option and its value share a pointer. The field of the value has the plain ID.
    let toggle = check_box(&format!("{at}?"), "has a value", is_some, move |on| {
        form.set_and_redraw(&pointer, if on { new.clone() } else { Value::Null });
    });
    let within = match of {
        WitType::Option(_) => form::child_pointer(at, "some"),
        _ => at.to_owned(),
    };
    let inner = is_some.then(|| input_field(form, of, &within, name));
    view! { <label class="field-line small">{toggle} "has a value"</label>{inner} }.into_any()
}

fn variant(form: Form, cases: &[WitMember], at: &str, name: &str) -> AnyView {
    let value = form.value_at(at);
    let chosen = form::case(&value).unwrap_or_default().to_owned();
    let all = StoredValue::new(cases.to_vec());
    let pointer = at.to_owned();
    let select = choice(at, name, (cases, &chosen), move |name| {
        let new = all.with_value(|cases| {
            let case = cases.iter().find(|case| case.name == name)?;
            Some(match case.name.as_str() {
                // The cases of a result without a type are written with null.
                "ok" | "err" if case.ty.is_none() => json!({ name: null }),
                _ => form::initial_case(case),
            })
        });
        form.set_and_redraw(&pointer, new.unwrap_or_default());
    });
    let inner = cases
        .iter()
        .find(|case| case.name == chosen)
        .and_then(|case| Some((case, case.ty.as_ref()?)))
        .map(|(case, ty)| {
            field(
                form,
                ty,
                &form::child_pointer(at, &case.name),
                &case.name,
                case.docs.as_deref(),
            )
        });
    view! { {select}{inner} }.into_any()
}
