//! Dropdowns and search fields that are bound to the address. They keep no state of their own.
//!
//! They set properties and not attributes: once the user has changed a control, the browser ignores its attributes.

use leptos::prelude::*;

use crate::app::address::Binding;
use crate::app::navigation::Step;

/// Value and label of an option.
pub type Choice = (String, String);

/// Returns an option.
pub fn choice(value: impl Into<String>, label: impl Into<String>) -> Choice {
    (value.into(), label.into())
}

/// Returns a dropdown. A value of the address that `choices` lacks becomes a further option, because it is in force.
pub fn select(
    name: &'static str,
    label: &'static str,
    chosen: Binding<String>,
    choices: impl Fn() -> Vec<Choice> + Send + Sync + 'static,
) -> AnyView {
    let all = Memo::new(move |_| {
        let mut all = choices();
        let value = chosen.get();
        if !all.iter().any(|(known, _)| *known == value) {
            all.push(choice(value.clone(), value));
        }
        all
    });
    let option = move |(value, label): Choice| {
        let own = value.clone();
        view! { <option value=value prop:selected=move || chosen.get() == own>{label}</option> }
    };
    let choose = move |event| chosen.write(Step::Choice, event_target_value(&event));

    view! {
        <select data-action=name aria-label=label autocomplete="off" on:change=choose>
            <For each=move || all.get() key=Clone::clone children=option />
        </select>
    }
    .into_any()
}

/// Returns a field whose text applies when it is complete. The key `/` moves the focus to the first one of a page.
pub fn search_field(name: &'static str, label: &'static str, text: Binding<Option<String>>) -> AnyView {
    let apply = move |event| {
        let typed = event_target_value(&event);
        text.write(Step::Choice, (!typed.trim().is_empty()).then_some(typed));
    };

    view! {
        <input type="search" data-search="" name=name placeholder=label aria-label=label maxlength="1000" autocomplete="off"
            prop:value=move || text.get().unwrap_or_default() on:change=apply />
    }
    .into_any()
}
