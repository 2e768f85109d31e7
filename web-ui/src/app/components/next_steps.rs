//! What to do with a deployed handler: its address or a command that calls it, and what it lacks.

use cleave_protocol::api::handlers::{NextStep, NextStepKind};
use leptos::prelude::*;

use super::{badges, prose};
use crate::app::live::live;
use crate::{app_address, deployment, headlines};

/// Returns the steps, each with its code to copy.
pub fn list(steps: &[NextStep]) -> AnyView {
    let origin = window().location().origin().unwrap_or_default();
    let is_on_kubernetes = live().is_on_kubernetes();
    let has_steps = !steps.is_empty();
    let steps = steps.to_vec();
    let items = move || {
        Vec::from_iter(
            steps
                .iter()
                .map(|step| item(step, &origin, is_on_kubernetes.get())),
        )
    };
    has_steps
        .then(|| view! { <ul class="next-steps">{items}</ul> })
        .into_any()
}

fn item(step: &NextStep, origin: &str, is_on_kubernetes: bool) -> AnyView {
    let step = if is_on_kubernetes { app_address::forwarded_step(step) } else { step.clone() };
    let (kind, copy) = match step.kind {
        NextStepKind::Open => ("open", "Copy the address"),
        NextStepKind::Command => ("command", "Copy the command"),
        NextStepKind::Configure => ("configure", "Copy the lines"),
        NextStepKind::Provide => ("provide", "Copy the text"),
    };
    let code = deployment::step_code(&step, origin).map(|code| {
        let is_link = step.kind == NextStepKind::Open && code.starts_with("http") && !is_on_kubernetes;
        let shown = if is_link {
            view! { <a href=code.clone() target="_blank" rel="noopener">{code.clone()}</a> }.into_any()
        } else {
            code.clone().into_any()
        };
        badges::copyable(shown, code, copy)
    });

    let end = if code.is_some() { ':' } else { '.' };
    let text = format!("{}{end}", headlines::sentence_case(&step.text));
    view! { <li data-next-step=kind><p>{prose::with_code(&text)}</p>{code}</li> }.into_any()
}
