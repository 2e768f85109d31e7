//! Text field of a form, with its label and its error.

use leptos::prelude::*;

use super::prose;

/// Invalid field with its error. An empty field name means the whole form.
pub type FormError = RwSignal<Option<(&'static str, String)>>;

/// Returns a field. `text` selects its value in the form.
pub fn text_field<F: Clone + Send + Sync + 'static>(
    form: RwSignal<F>,
    error: FormError,
    name: &'static str,
    label: &'static str,
    placeholder: impl Into<String>,
    text: fn(&mut F) -> &mut String,
) -> AnyView {
    let placeholder: String = placeholder.into();
    let mut initial = form.get_untracked();
    let value = text(&mut initial).clone();
    let typed = move |event| {
        form.update(|form| *text(form) = event_target_value(&event));
    };
    view! {
        <label>
            <span>{label}</span>
            <input name=name placeholder=placeholder autocomplete="off" prop:value=value on:input=typed />
            {error_of(error, name)}
        </label>
    }
    .into_any()
}

/// Returns the error of a field while it has one.
pub fn error_of(error: FormError, name: &'static str) -> AnyView {
    let text = move || {
        let error = error.get().filter(|(field, _)| *field == name);
        error.map(|(_, text)| view! { <span class="small bad" role="alert">{prose::with_code(&text)}</span> })
    };
    text.into_any()
}
