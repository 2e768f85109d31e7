//! Describes the N+1 patterns of a run: the costliest in a sentence, and all of them in a table.

use cleave_load_analysis::loops::{Loop, Repeated};
use cleave_load_analysis::ranking::Ranking;
use cleave_load_analysis::statements::LOOP_MIN;
use cleave_protocol::HandlerName;
use cleave_report::document::{Section, Table};
use cleave_report::format;

use super::{PlacementResult, Report};

/// Most characters of a statement in a table and in a sentence. JSON has all.
const TABLE_CHARS_MAX: usize = 400;
const SENTENCE_CHARS_MAX: usize = 48;

const COLUMNS: [(&str, &str); 6] = [
    ("repeated", "The function or the SQL statement that is repeated."),
    ("from", "The handler that repeats it, and the callee or database."),
    ("#per call", "How often one call of the handler repeats it."),
    ("#time per call", "The time of these repetitions together."),
    (
        "#batching saves",
        "Calculated for all repetitions but the slowest, which stands for the batch. At least their transport, which is \
         only a part of a call's overhead: a batch may still copy each item and work on it. At most their whole time.",
    ),
    (
        "#traces",
        "How many of the examined traces have this N+1 pattern.",
    ),
];

/// Returns the placement in which batching matters most. Loops follow from the code, so the others have them too.
pub(super) fn costliest(report: &Report) -> Option<&PlacementResult> {
    let with_loops = report.placements.iter().filter(|side| !side.loops.is_empty());
    with_loops.max_by_key(|side| side.loops[0].saving_ns)
}

/// Names the loop of a placement that could save most. `place` names the placement, for which alone the saving holds.
pub(super) fn sentence(placement: &PlacementResult, place: &str) -> Option<String> {
    let (first, others) = placement.loops.split_first()?;
    let (action, batch) = match &first.repeated {
        Repeated::Call { callee, function } => (calls(callee, function.as_deref()), "One call"),
        Repeated::Statement { text, .. } => (
            format!("runs `{}`", shortened(text, SENTENCE_CHARS_MAX)),
            "One statement",
        ),
    };

    let mut text = format!(
        "N+1: {} {action} {} times in a loop.",
        first.handler,
        format::count(first.repeats_per_call.round() as u64)
    );
    if let Some(saving) = saving(first) {
        text += &format!(" {batch} for all would save {saving} per loop in {place}.");
    }
    if !others.is_empty() {
        text += &format!(
            " --details lists {}.",
            format::plural(others.len() as u64, "more loop", "more loops")
        );
    }
    Some(text)
}

/// Names the loop across the best cut that has one, and its part of the time that the cut of its callee adds, or else that
/// best cut. The part is calculated, as if all calls across the cut cost the same.
pub(super) fn sentence_of_cut(ranking: &Ranking) -> Option<String> {
    let cuts = ranking.cuts.iter();
    let mut cuts = cuts.filter_map(|cut| Some((cut, cut.crossing_loop.as_ref()?)));
    let (best, first) = cuts.clone().next()?;
    let of_callee = cuts.find(|(cut, found)| {
        found.handler == first.handler && found.callee == first.callee && cut.cut.contains(&found.callee)
    });
    let (cut, found) = of_callee.unwrap_or((best, first));
    let share = (found.spare_calls / cut.crossing_calls).min(1.0);

    let name = format!("the cut \"{}\"", cut.cut);
    let part = |ns: f64| format::duration_f64(share * ns);
    let saving = match cut.time.map(|time| (time.added_ns, time.interval_ns)) {
        Some((added_ns, Some((low_ns, _)))) if low_ns > 0.0 => format!(
            "≈{} of the {} that {name} adds to an average request",
            part(added_ns),
            format::duration_f64(added_ns)
        ),
        Some((_, Some((_, high_ns)))) if high_ns > 0.0 => format!(
            "up to ≈{} of the {} that {name} adds to an average request",
            part(high_ns),
            format::duration_bound(high_ns)
        ),
        _ => format!("{} of the calls across {name}", format::whole_percent(share)),
    };
    Some(format!(
        "N+1: {} {} {} times in a loop. One call for all would save {saving}.",
        found.handler,
        calls(&found.callee, found.function.as_deref()),
        format::count(found.repeats_per_call.round() as u64)
    ))
}

fn calls(callee: &HandlerName, function: Option<&str>) -> String {
    let function = function.map(|name| format!("`{name}` of "));
    format!("calls {}{callee}", function.unwrap_or_default())
}

/// Lists the loops of a placement.
pub(super) fn section(placement: &PlacementResult) -> Option<Section> {
    let edges = placement.calls.iter().flat_map(|calls| &calls.edges);
    let has_local_loop = edges.filter(|edge| !edge.remote).any(|edge| {
        placement.loops.iter().any(|found| {
            matches!(&found.repeated, Repeated::Call { callee, .. } if callee.as_str() == edge.callee)
                && found.handler.as_str() == edge.caller
        })
    });
    let remark = if has_local_loop {
        " A loop that stays in one process there costs more across a cut."
    } else {
        ""
    };
    let advice = format!(
        "One call of a handler repeats each of these at least {LOOP_MIN} times. Use one call for all items, or one \
         statement for all rows, such as a join. These are the times in {}.{remark} For an example, \
         see `cleave trace {}`.",
        placement.name,
        placement.loops.first()?.trace_id
    );

    let mut table = Table::new(&COLUMNS);
    for found in &placement.loops {
        let (what, callee) = match &found.repeated {
            Repeated::Call { callee, function } => (
                function.as_deref().unwrap_or("an HTTP request").to_owned(),
                callee.to_string(),
            ),
            Repeated::Statement { database, text } => {
                (shortened(text, TABLE_CHARS_MAX), format!("db:{database}"))
            }
        };
        table.row([
            what,
            format!("{} → {callee}", found.handler),
            format::significant(found.repeats_per_call),
            format::duration(found.call_ns),
            saving(found).unwrap_or_else(|| "not known".to_owned()),
            format::count(found.traces),
        ]);
    }

    let heading = format!("N+1 calls and queries in {}", placement.name);
    Some(Section::with_table(&heading, table).introduced_by([advice]))
}

fn saving(found: &Loop) -> Option<String> {
    Some(match found.saving_ns? {
        (_, 0) => "no time".to_owned(),
        (0, most_ns) => format!("up to {}", format::duration(most_ns)),
        (least_ns, most_ns) => format::range(&format::duration(least_ns), &format::duration(most_ns)),
    })
}

/// Puts a statement on one line. A long one loses its middle, because its tables and conditions follow its columns.
fn shortened(text: &str, chars_max: usize) -> String {
    let mut chars = Vec::from_iter(Vec::from_iter(text.split_whitespace()).join(" ").chars());
    if chars.len() > chars_max {
        chars.splice(chars_max / 4..chars.len() - chars_max * 3 / 4, " … ".chars());
    }
    chars.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::report::tests::comparison;
    use cleave_load_analysis::test_traces::sequential_loop;
    use cleave_load_analysis::traced_calls::EdgeStats;

    #[test]
    fn full_screen_names_the_loop_and_what_batching_saves() {
        let mut report = comparison();
        report.notes = vec!["a remark".to_owned(); 30];
        report.placements[1].loops = sequential_loop();
        let expected = "N+1: pricing calls `get-item` of stock 21 times in a loop. One call for all would save 2.00 to \
                        20.0 ms per loop in apart.";

        let screen = report.to_document().to_screen();

        assert!(screen.replace('\n', " ").contains(expected), "{screen}");
        assert!(screen.lines().count() <= 23, "{screen}");
        assert!(
            report
                .summary()
                .sentences
                .iter()
                .any(|sentence| sentence == expected)
        );

        let read = Report::from_json(report.to_json().as_bytes()).unwrap();
        assert_eq!(read.placements[1].loops, sequential_loop());
    }

    #[test]
    fn loop_that_is_local_in_all_placements_names_the_one_of_its_saving() {
        let mut report = comparison();
        for side in &mut report.placements {
            side.loops = sequential_loop();
            side.calls = None;
        }

        let screen = report.to_document().to_screen().replace('\n', " ");
        assert!(
            screen.contains("would save 2.00 to 20.0 ms per loop in apart."),
            "{screen}"
        );
    }

    #[test]
    fn sentence_says_where_the_other_loops_are() {
        let mut report = comparison();
        let side = &mut report.placements[1];
        side.loops = sequential_loop();
        side.loops.extend(sequential_loop());

        let text = sentence(side, "apart").unwrap();
        assert!(text.ends_with("in apart. --details lists 1 more loop."), "{text}");
    }

    #[test]
    fn only_a_local_loop_costs_more_across_a_cut() {
        for remote in [false, true] {
            let mut report = comparison();
            report.placements[1].loops = sequential_loop();
            report.placements[1].calls.get_or_insert_default().edges = vec![EdgeStats {
                caller: "pricing".to_owned(),
                callee: "stock".to_owned(),
                remote,
                ..EdgeStats::default()
            }];

            let text = section(&report.placements[1]).unwrap().paragraphs.concat();
            assert_eq!(text.contains("costs more across a cut"), !remote, "{text}");
        }
    }

    #[test]
    fn long_statement_keeps_both_ends() {
        let text = format!("SELECT {}\n  FROM t WHERE id = ?", "é, ".repeat(100));
        assert_eq!(shortened(&text, 28), "SELECT  … , FROM t WHERE id = ?");
    }
}
