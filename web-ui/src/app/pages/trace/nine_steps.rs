//! The nine steps of a call: a diagram with two lanes, and a table that compares them with another transport.

use cleave_protocol::api::traces::TypicalSteps;
use cleave_protocol::{HandlerName, Span, Transport};
use leptos::prelude::*;

use super::typical::TypicalByTransport;
use crate::app::components::table::{Column, explanations, headers};
use crate::app::live::FetchState;
use crate::app::shell;
use crate::format;
use crate::steps::{CallStep, compare_overheads, lanes, steps, total};

const WIDTH: f64 = 560.0;
const LEFT: f64 = 8.0;
const TOP_LANE: f64 = 46.0;
const BOTTOM_LANE: f64 = 112.0;
const BAR: f64 = 16.0;
/// Distance between a network step's line and its label, in px.
const LABEL_OFFSET: f64 = 11.0;

/// Returns the diagram. The caller is above, the callee below, and time runs from left to right.
pub fn diagram(steps: &[CallStep], caller: &str, callee: &str) -> AnyView {
    let room = WIDTH - 2.0 * LEFT;
    let shapes: Vec<_> = steps
        .iter()
        .zip(lanes(steps))
        .map(|(step, (left, width))| shape(step, LEFT + left * room, width * room))
        .collect();
    view! {
        <div class="lanes-frame"><svg class="lanes" viewBox="0 0 560 142" role="img" aria-label="The nine steps in time, the caller above, the callee below">
            <text class="lane-name" x="8" y="14">{caller.to_owned()}</text>
            <text class="lane-name" x="8" y="138">{callee.to_owned()}</text>
            <line class="lane-line" x1="8" x2="552" y1=TOP_LANE y2=TOP_LANE></line>
            <line class="lane-line" x1="8" x2="552" y1=BOTTOM_LANE y2=BOTTOM_LANE></line>
            {shapes}
        </svg></div>
    }
    .into_any()
}

fn shape(step: &CallStep, left: f64, width: f64) -> AnyView {
    let class = step.kind.class();
    let number = step.number.to_string();
    let middle = format!("{:.1}", left + width / 2.0);
    let title = format!("{}. {}: {}", step.number, step.title, format::duration(step.ns));
    if matches!(step.number, 3 | 8) {
        let down = step.number == 3;
        let (y1, y2) = if down { (TOP_LANE, BOTTOM_LANE) } else { (BOTTOM_LANE, TOP_LANE) };
        let path = format!("M{left:.1} {y1} L{:.1} {y2}", left + width);
        // Places the label above the middle of the line, at a right angle to it.
        let height = BOTTOM_LANE - TOP_LANE;
        let share = LABEL_OFFSET / width.hypot(height);
        let side = if down { height } else { -height };
        let x = format!("{:.1}", left + width / 2.0 + side * share);
        let y = format!("{:.1}", (TOP_LANE + BOTTOM_LANE) / 2.0 - width * share + 4.0);
        return view! {
            <g class=class>
                <title>{title}</title>
                <path class="lane-travel" d=path></path>
                <text class="lane-number" x=x y=y text-anchor="middle">{number}</text>
            </g>
        }
        .into_any();
    }
    let lane = if step.at_callee { BOTTOM_LANE } else { TOP_LANE };
    let y = lane - BAR / 2.0;
    let text = lane - BAR / 2.0 - 5.0;
    let x = format!("{:.1}", left + 0.75);
    let w = format!("{:.1}", (width - 1.5).max(2.0));
    let number = step.kind.is_numbered().then_some(number);
    view! {
        <g class=class>
            <title>{title}</title>
            <rect class="lane-bar" x=x y=y width=w height=BAR rx="4"></rect>
            <text class="lane-number" x=middle y=text text-anchor="middle">{number}</text>
        </g>
    }
    .into_any()
}

/// Typical times of the same function in the other mode.
#[derive(Clone)]
pub struct TypicalTimes {
    /// `together` or `apart`.
    mode: &'static str,
    /// Label of the button that selects this mode.
    mode_button: &'static str,
    callee: HandlerName,
    typical: Memo<FetchState<Option<TypicalSteps>>>,
    /// Typical times on the transport of this call.
    own: Memo<FetchState<Option<TypicalSteps>>>,
}

impl TypicalTimes {
    /// Returns the times for the other mode: together for a call between nodes, apart for a call within a process.
    pub fn for_span(span: &Span, callee: &HandlerName, typical: TypicalByTransport) -> Option<Self> {
        let own = span.transport?;
        let (mode, remedy, transport) = match own {
            Transport::Quic | Transport::Uds | Transport::Tcp => ("together", "Together", Transport::Direct),
            Transport::Direct | Transport::Codec => ("apart", "Apart", Transport::Quic),
            Transport::Queue | Transport::External => return None,
        };
        Some(Self {
            mode,
            mode_button: remedy,
            callee: callee.clone(),
            typical: Memo::new(move |_| typical.for_transport(transport)),
            own: Memo::new(move |_| typical.for_transport(own)),
        })
    }

    /// Returns the typical time of a step, or a dash if the other mode does not have it.
    fn cell(&self, step: &CallStep) -> String {
        self.typical.with(|response| match response {
            FetchState::Loading => "…".to_owned(),
            FetchState::Ready(Some(typical)) => match matching_step_ns(step, typical, self.callee.as_str()) {
                None | Some(0) => "–".to_owned(),
                Some(ns) => format::duration(ns),
            },
            FetchState::Ready(None) | FetchState::Failed(_) => "–".to_owned(),
        })
    }

    fn total(&self) -> String {
        self.typical.with(|response| match response {
            FetchState::Ready(Some(typical)) => format::duration(sum(typical)),
            FetchState::Loading => "…".to_owned(),
            _ => "–".to_owned(),
        })
    }

    /// Returns the comparison with its sample size and age, or the reason why there is none.
    fn description(&self) -> String {
        let Self {
            mode,
            mode_button: remedy,
            ..
        } = self;
        self.typical.with(|response| match response {
            FetchState::Loading => format!("Loading the same call {mode} …"),
            FetchState::Failed(problem) => format!("{mode}: cannot load the times: {}.", problem.title),
            FetchState::Ready(None) => {
                format!("{mode}: nothing to compare yet. Click {remedy} on the map and repeat this request.")
            }
            FetchState::Ready(Some(typical)) => {
                let own = match self.own.get() {
                    FetchState::Ready(own) => own,
                    FetchState::Loading | FetchState::Failed(_) => None,
                };
                let newest = shell::time_of_day(typical.newest_unix_ns / 1_000_000);
                format!("{mode}: {}", compare_overheads(typical, own.as_ref(), &newest))
            }
        })
    }
}

/// Returns the sum of the column. The median of whole calls would differ from it.
fn sum(typical: &TypicalSteps) -> u64 {
    total(&steps(&typical.stages, 0, ""))
}

/// Returns the median time of the same step.
fn matching_step_ns(step: &CallStep, typical: &TypicalSteps, callee: &str) -> Option<u64> {
    let others = steps(&typical.stages, 0, callee);
    let found = others
        .iter()
        .find(|other| other.number == step.number && other.kind == step.kind);
    found.map(|other| other.ns)
}

/// Returns the table of the steps. If `other` is set, it has a column for the other mode.
pub fn table(steps: &[CallStep], other: Option<&TypicalTimes>) -> AnyView {
    let longest = steps.iter().map(|step| step.ns).max().unwrap_or(1).max(1);
    let whole = total(steps);
    let rows: Vec<_> = steps
        .iter()
        .map(|step| row(step, (longest, whole), other))
        .collect();
    let step = Column::new(
        "step",
        "",
        "What happens between the caller and the callee, in order.",
    );
    let mut columns = vec![
        Column::new("this call", "num", "The time of the step. ≈ marks an estimate."),
        Column::new("share", "num wide", "Its share of the whole call."),
    ];
    columns.extend(other.map(|other| {
        Column::new(
            other.mode,
            "num",
            "The median time of the step in stored calls of this function, in the other placement. The total is the \
             sum of these medians.",
        )
    }));
    let head = view! { <tr><th></th>{step.header()}<th></th>{headers(&columns)}</tr> };
    columns.insert(0, step);
    let footer = other
        .cloned()
        .map(|other| view! { <td class="num soft" data-other="whole">{move || other.total()}</td> });
    let text = other.cloned().map(
        |other| view! { <p class="small soft other-words" data-finding="other-way">{move || other.description()}</p> },
    );
    view! {
        <table class="steps">
            <thead>{head}</thead>
            <tbody>{rows}</tbody>
            <tfoot>
                <tr>
                    <td></td>
                    <td>"total"</td>
                    <td></td>
                    <td class="num" title=format::nanoseconds(whole)>{format::duration(whole)}</td>
                    <td class="wide"></td>
                    {footer}
                </tr>
            </tfoot>
        </table>
        {text}
        {explanations(&columns)}
    }
    .into_any()
}

fn row(step: &CallStep, (longest, total): (u64, u64), other: Option<&TypicalTimes>) -> AnyView {
    let number = step.kind.is_numbered().then(|| step.number.to_string());
    let least = if step.ns > 0 { 0.8 } else { 0.0 };
    let width = format!("{:.2}%", (step.ns as f64 / longest as f64 * 100.0).max(least));
    let about = if step.is_half_of_measured { "≈ " } else { "" };
    let exact = if step.is_half_of_measured {
        "half of the measured round trip".to_owned()
    } else {
        format::nanoseconds(step.ns)
    };
    let there = other.cloned().map(|other| {
        let step = step.clone();
        view! { <td class="num soft" data-other="step">{move || other.cell(&step)}</td> }
    });
    view! {
        <tr class=step.kind.class() data-step=step.number.to_string()>
            <td class="num faint step-number">{number}</td>
            <td>{step.title.clone()}</td>
            <td class="step-bar"><span class="stage-bar" style:width=move || width.clone()></span></td>
            <td class="num" title=exact>{format!("{about}{}", format::duration(step.ns))}</td>
            <td class="num faint wide">{format::percent(step.ns as f64, total as f64)}</td>
            {there}
        </tr>
    }
    .into_any()
}
