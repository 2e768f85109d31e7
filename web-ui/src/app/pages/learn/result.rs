//! Result of a tour step: values, the steps of a call, a chart and links.

use cleave_protocol::TraceId;
use leptos::prelude::*;

use super::protocols::Comparison;
use crate::app::components::table::{self, Column};
use crate::app::components::{badges, prose};
use crate::route::Route;
use crate::series::Series;
use crate::steps::CallStep;

const COLUMNS: [Column<'static>; 4] = [
    Column::new("step", "", "Position among the nine steps of a call."),
    Column::new("description", "", "What happens in this part of the call."),
    Column::new(
        "share",
        "step-bar",
        "The time of the step, relative to the longest step.",
    ),
    Column::new(
        "time",
        "num",
        "Time of the step in nanoseconds. ≈ marks half of a time that was measured for both directions \
         together.",
    ),
];

#[derive(Clone, Default)]
pub struct StepResult {
    pub headline: String,
    /// Why the values do not show what the step claims.
    pub missed: Option<&'static str>,
    /// Labels and values.
    pub numbers: Vec<(String, String)>,
    /// The nine steps of a call.
    pub steps: Vec<CallStep>,
    /// Values over time.
    pub series: Option<Series>,
    pub protocols: Option<Comparison>,
    pub links: Vec<(String, &'static str)>,
}

impl StepResult {
    pub fn new(finding: String) -> Self {
        Self {
            headline: finding,
            ..Self::default()
        }
    }

    /// Checks a claim of the step on its own values. `otherwise` says what happened instead.
    pub fn claim(mut self, is_true: bool, otherwise: &'static str) -> Self {
        if !is_true {
            self.missed.get_or_insert(otherwise);
        }
        self
    }

    pub fn number(mut self, name: impl Into<String>, value: String) -> Self {
        self.numbers.push((name.into(), value));
        self
    }

    pub fn duration(self, name: &str, ns: u64) -> Self {
        self.number(name, crate::format::duration(ns))
    }

    pub fn link(mut self, href: &str, label: &'static str) -> Self {
        self.links.push((href.to_owned(), label));
        self
    }

    pub fn trace(self, id: TraceId, label: &'static str) -> Self {
        self.link(&Route::Trace(id, None).path(), label)
    }

    pub fn view(self) -> AnyView {
        let numbers: Vec<_> = self
            .numbers
            .into_iter()
            .map(|(name, value)| badges::fact(name, prose::with_code(&value)))
            .collect();
        let longest = self.steps.iter().map(|step| step.ns).max().unwrap_or(1).max(1);
        let steps: Vec<_> = self.steps.into_iter().map(|step| row(step, longest)).collect();
        let steps = (!steps.is_empty()).then(|| table::table("steps", &COLUMNS, steps));
        let line = self.series.map(|line| {
            let points = line.points((600.0, 90.0), line.top(1.0));
            view! { <svg class="proof-line" viewBox="0 0 600 90" preserveAspectRatio="none" role="img" aria-label="Depth of the queue over time"><polyline class="chart-line chart-queue" points=points></polyline></svg> }
        });
        let links: Vec<_> = self
            .links
            .into_iter()
            .map(|(href, label)| view! { <a class="btn small" data-link="" href=href>{label}</a> })
            .collect();
        view! {
            <p class="proof-finding">{if self.missed.is_some() { "The effect did not occur.".to_owned() } else { self.headline }}</p>
            {self.missed.map(|reason| view! { <p class="lesson-words">{reason}</p> })}
            {line}
            <dl class="facts">{numbers}</dl>
            {steps}
            {self.protocols.map(Comparison::view)}
            <p class="buttons">{links}</p>
        }
        .into_any()
    }
}

fn row(step: CallStep, longest: u64) -> AnyView {
    let width = format!("{:.1}%", step.ns as f64 / longest as f64 * 100.0);
    let half = if step.is_half_of_measured { "≈ " } else { "" };
    let stage = format!("stage-bar {}", step.kind.class());
    view! {
        <tr>
            <td class="step-number num-left">{step.kind.is_numbered().then_some(step.number)}</td>
            <td>{step.title}</td>
            <td class="step-bar"><i class=stage style:width=move || width.clone()></i></td>
            <td class="num">{format!("{half}{}", crate::format::nanoseconds(step.ns))}</td>
        </tr>
    }
    .into_any()
}
