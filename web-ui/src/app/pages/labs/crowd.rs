//! The chart of a lab with many participants: how rumours have spread.

use leptos::prelude::*;

use crate::labs::curve::{Curve, polyline};
use crate::labs::{Participant, gossip};
use crate::palette::HUES;

/// Size of the chart in units of its drawing. It is stretched to the width of the page.
const SIZE: (f64, f64) = (600.0, 200.0);

/// Returns the chart for the current states. A replay does not change it.
pub fn view(participants: RwSignal<Vec<Participant>>) -> AnyView {
    // Most updates of the participants do not change the curves.
    let curves = Memo::new(move |_| participants.with(|all| gossip::curves(all)));
    view! {
        <p class="soft small">
            "A circle has not heard the newest rumour, a diamond tells it, and a square knows it and is quiet. The small \
             dots are heartbeats."
        </p>
        {move || curves.with(|curves| chart(curves))}
    }
    .into_any()
}

/// Returns the chart: a solid line for each measured curve, and a dashed one for its theory.
fn chart(curves: &[Curve]) -> AnyView {
    let end = curves.iter().map(Curve::end).fold(0.0, f64::max);
    if end <= 0.0 {
        return ().into_any();
    }
    let hue = |index: usize| format!("hue-{}", index % HUES);
    let lines: Vec<_> = curves
        .iter()
        .enumerate()
        .map(|(index, curve)| {
            let measured = polyline(&curve.measured, end, SIZE);
            let expected = polyline(&curve.expected, end, SIZE);
            view! {
                <g class=hue(index)>
                    <polyline class="crowd-curve" points=measured></polyline>
                    <polyline class="crowd-curve expected" points=expected></polyline>
                </g>
            }
        })
        .collect();
    let labels: Vec<_> = curves
        .iter()
        .enumerate()
        .map(|(index, curve)| {
            let (last, share) = curve.measured.last().copied().unwrap_or_default();
            let text = format!("{}: {:.0} % after {last:.1} rounds", curve.label, share * 100.0);
            view! { <li><span class=format!("dot {}", hue(index)) aria-hidden="true"></span>" "{text}</li> }
        })
        .collect();
    let (width, height) = SIZE;
    view! {
        <figure class="crowd-chart">
            <svg viewBox=format!("0 0 {width} {height}") preserveAspectRatio="none" aria-hidden="true">{lines}</svg>
            <p class="soft small crowd-axis"><span>"0"</span><span>{format!("{end:.0} rounds")}</span></p>
            <figcaption>
                <ul class="small">{labels}</ul>
                <p class="soft small">"Share of the participants that know it. Dashed: theory."</p>
            </figcaption>
        </figure>
    }
    .into_any()
}
