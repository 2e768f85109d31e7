//! Remarks that limit the validity of a comparison, beside its warnings.

use cleave_common::statistics::OBSERVATIONS_MIN;
use cleave_load_generator::recorder::SHED_SHARE_MAX;
use cleave_report::format;

use crate::reports::report::Report;

/// Returns the reasons to distrust the result.
pub(super) fn caveats(report: &Report) -> Vec<String> {
    let limited = report.levels.iter().filter(|level| level.limited);
    let mut caveats: Vec<String> = limited
        .map(|level| {
            let rate = format::significant(level.rate_per_s);
            format!("the result at a planned {rate} requests/s is not valid: the load generator was the bottleneck")
        })
        .collect();
    for level in &report.levels {
        let rate = format::significant(level.rate_per_s);
        for side in &level.placements {
            let share = side.shed as f64 / side.requests.max(1) as f64;
            if share > SHED_SHARE_MAX {
                let name = &side.name;
                let percent = format::percent(share);
                caveats.push(format!(
                    "no verdict at a planned {rate} requests/s: {name} shed {percent} of the requests"
                ));
            }
        }
    }
    if let Some(focus) = report.focus().filter(|focus| !focus.untraced.is_empty()) {
        caveats.push(format!(
            "it is unknown if these operations use {}, because they failed or had no trace: {}",
            focus.handlers_text(),
            focus.untraced.join(", ")
        ));
    }
    if report.rounds < OBSERVATIONS_MIN {
        caveats.push(format!(
            "{} too few for a confidence interval",
            format::plural(report.rounds as u64, "complete round is", "complete rounds are")
        ));
    }
    for placement in &report.placements {
        if placement.capacity_is_lower_bound {
            caveats.push(format!(
                "{} may have a higher capacity: the load generator or its number of users limited the measurement",
                placement.name
            ));
        }
        if placement.requests > 0 && placement.cpu_seconds_per_request.is_none() {
            caveats.push(format!("CPU time of {} is not known", placement.name));
        }
    }
    caveats
}
