//! Describes a ranking: as a few sentences beside its table for one screen, and as the page for a team.
//!
//! The page explains its terms, because its readers need not know Cleave. It has only the figures of the ranking: those
//! of the placements are of another mix of operations.

mod tables;

use cleave_load_analysis::ranking::{RankedCut, Ranking, SharedState, left_out};
use cleave_load_analysis::verdict::words::{rule, share_text};
use cleave_protocol::HandlerName;
use cleave_report::document::{Cell, Document, Section, SideEdge, SidePicture, Tone};
use cleave_report::format::{self, list, whole_percent};

use super::{PlacementResult, Report, edges, loops, quality};
use crate::reports::faults::FaultReport;
use crate::reports::sizes::{Sizes, rate};

const TERMS: &str = "Cleave runs the same modules, called handlers, in one process (the monolith) or in several. A cut is \
    a set of handlers that move together into a process of their own, as they would into a service.";

/// Returns the verdict, what it does not cover, and then the benefits and the size.
pub(super) fn sentences(report: &Report, ranking: &Ranking) -> Vec<String> {
    let verdict = ranking
        .headline()
        .unwrap_or_else(|| "There is no verdict, because the ranking has ended early.".to_owned());

    let mut sentences = vec![verdict];
    sentences.extend(left_out::not_judged(&ranking.left_out));
    sentences.extend(ranking.hidden_failures());
    sentences.extend(
        faults_of(report, ranking)
            .iter()
            .map(FaultReport::brief)
            .filter(|text| !text.is_empty()),
    );
    if let Some(sizes) = sizes_of(report, ranking) {
        sentences.extend(sizes.sentence());
        sentences.extend(sizes.in_short());
        sentences.extend(
            different_rates(report, ranking, &sizes).map(|[of_sizes, of_cuts]| {
                format!(
                    "Sizes are from {of_sizes}/s and cuts from {of_cuts}/s: do not compare their CPU times."
                )
            }),
        );
    }
    sentences
}

/// Names a side for a reader who does not know the names of placements.
pub(super) fn plain_name(ranking: &Ranking, side: &str) -> &'static str {
    if side == ranking.base { "the monolith" } else { "the split" }
}

fn sizes_of(report: &Report, ranking: &Ranking) -> Option<Sizes> {
    let sizes = report.sizes.as_deref()?;
    Some(Sizes {
        side: plain_name(ranking, &sizes.side).to_owned(),
        ..sizes.clone()
    })
}

/// Returns the rates at which the sizes and the cuts were measured, if they are not alike.
fn different_rates(report: &Report, ranking: &Ranking, sizes: &Sizes) -> Option<[String; 2]> {
    let of_cuts = side(report, &ranking.base)?.offered_per_s;
    let is_alike = sizes.rate_per_s.is_none() || (0.9..1.1).contains(&(sizes.measured_per_s / of_cuts));
    (!is_alike).then(|| [rate(sizes.measured_per_s), format::significant(of_cuts)])
}

fn sizes_section(report: &Report, ranking: &Ranking, sizes: &Sizes) -> Section {
    let remark = different_rates(report, ranking, sizes).map(|[of_sizes, of_cuts]| {
        format!(
            "These CPU times are from {of_sizes} requests/s, and those of the cuts from {of_cuts}. A machine that is \
             mostly idle needs more CPU time for a request, so neither the times nor their shares can be compared. Only \
             the table of the cuts says what a split costs."
        )
    });
    sizes.section().introduced_by(remark)
}

fn faults_of(report: &Report, ranking: &Ranking) -> Option<FaultReport> {
    let mut faults = report.resilience.clone()?;
    let of_impacts = faults.impacts.iter_mut().map(|impact| &mut impact.side);
    let of_busy = faults.busy.iter_mut().flat_map(|busy| {
        let measured = busy.sides.iter_mut().map(|side| &mut side.name);
        measured.chain([&mut busy.side])
    });
    for side in of_impacts.chain(of_busy) {
        *side = plain_name(ranking, side).to_owned();
    }
    Some(faults)
}

/// Returns the side whose loops matter: that of the chosen cut, or else the monolith.
pub(super) fn side_with_loops<'r>(report: &'r Report, ranking: &Ranking) -> Option<&'r PlacementResult> {
    let names = ranking
        .chosen()
        .map(|cut| &cut.side)
        .into_iter()
        .chain([&ranking.base]);
    names
        .filter_map(|name| side(report, name))
        .find(|side| !side.loops.is_empty())
}

fn loops_section(report: &Report, ranking: &Ranking) -> Option<Section> {
    let side = side_with_loops(report, ranking)?;
    loops::section(&PlacementResult {
        name: plain_name(ranking, &side.name).to_owned(),
        ..side.clone()
    })
}

/// Adds the parts of a ranking to a document that has its title and its summary.
pub(super) fn document(report: &Report, ranking: &Ranking, head: Document) -> Document {
    let best = ranking.cuts.first().filter(|_| ranking.verdict.is_some());
    let command = ranking
        .chosen()
        .filter(|_| report.changed_answers.is_empty())
        .map(RankedCut::command);

    let cut = best.map(|best| cut_section(report, ranking, best, command.as_deref()));
    let sizes = sizes_of(report, ranking);
    let of_page = [
        tables::reasons(ranking),
        best.and_then(tables::operations),
        benefits_section(report, ranking),
        sizes.as_ref().map(|sizes| sizes_section(report, ranking, sizes)),
        best.map(|best| obstacles_section(best, sizes.as_ref())),
        Some(method_section(ranking, sizes.as_ref()).introduced_by(head.provenance)),
    ];
    let details = [
        best.and_then(|best| added_section(report, best)),
        loops_section(report, ranking),
        (!report.placements.is_empty()).then(|| quality::section(report)),
    ];

    let mut sections: Vec<Section> = cut.into_iter().map(Section::off_screen).collect();
    sections.extend(of_page.into_iter().flatten().map(Section::off_screen));
    let of_faults = faults_of(report, ranking).unwrap_or_default().sections();
    let details = of_faults.into_iter().chain(details.into_iter().flatten());
    sections.extend(details.map(Section::into_detail));
    let is_temporary = report
        .plan
        .as_ref()
        .is_some_and(|plan| plan.of_files || plan.demo);
    let advice = if is_temporary {
        "This node was temporary. On a node that runs these handlers"
    } else {
        "Apply it"
    };
    Document {
        lead: tables::cuts(ranking),
        sections,
        next: command.map(|command| format!("{advice}: {command}")),
        provenance: Vec::new(),
        ..head
    }
}

fn side<'r>(report: &'r Report, name: &str) -> Option<&'r PlacementResult> {
    report.placements.iter().find(|side| side.name == name)
}

fn cut_section(report: &Report, ranking: &Ranking, best: &RankedCut, command: Option<&str>) -> Section {
    let heading = if ranking.chosen().is_some() {
        "The cut"
    } else {
        "The cut that comes closest"
    };
    let handlers = best.cut.handlers();
    let mut paragraphs = vec![
        TERMS.to_owned(),
        format!(
            "This cut moves {}. Of all requests, {} use {}. On average, a request makes {} calls across the cut.",
            list(handlers),
            whole_percent(best.request_share),
            format::noun(handlers.len() as u64, "it", "them"),
            format::ratio(best.crossing_calls)
        ),
    ];
    paragraphs.extend(command.map(|command| format!("`{command}` applies it while the application runs.")));

    Section {
        maps: map(report, ranking, best).into_iter().collect(),
        ..Section::with_paragraphs(heading, paragraphs)
    }
}

/// Draws the cut into the calls of the monolith.
fn map(report: &Report, ranking: &Ranking, cut: &RankedCut) -> Option<SidePicture> {
    let calls = side(report, &ranking.base)?.calls.as_ref()?;
    let is_moved = |name: &str| cut.cut.handlers().iter().any(|handler| handler.as_str() == name);
    let process = |name: &str| if is_moved(name) { &cut.side } else { &ranking.base };

    let nodes = calls
        .nodes
        .keys()
        .map(|name| (name.clone(), process(name).clone()));
    let edges = calls.edges.iter().map(|edge| SideEdge {
        caller: edge.caller.clone(),
        callee: edge.callee.clone(),
        calls_per_request: None,
        remote: is_moved(&edge.caller) != is_moved(&edge.callee),
    });
    (!calls.nodes.is_empty()).then(|| SidePicture {
        name: cut.side.clone(),
        nodes: nodes.collect(),
        edges: edges.collect(),
        ..SidePicture::default()
    })
}

fn benefits_section(report: &Report, ranking: &Ranking) -> Option<Section> {
    let chosen = ranking.chosen()?;
    let name = &chosen.cut;
    let scaling = chosen.cpu_share.map(|share| {
        format!(
            "{} of the CPU time moves with {name}, which can then get cores and replicas of its own.",
            share_text(share, chosen.cpu_share_interval)
        )
    });

    let faults = faults_of(report, ranking);
    let mut section = faults
        .as_ref()
        .map(FaultReport::conclusion_after_brief)
        .unwrap_or_default();
    "Benefits".clone_into(&mut section.heading);

    // The rounds of the ranking have killed the cut, but not the monolith, which has only one process.
    match (chosen.surviving_share.map(whole_percent), &mut section.table) {
        (Some(share), Some(table)) if table.columns.len() == 3 => {
            table.row([
                Cell::from(format!("{name} is killed")),
                Cell::new("not measured: all handlers are down", Tone::Soft),
                Cell::new(share, Tone::Strong),
            ]);
            table.rows.rotate_right(1);
        }
        (Some(share), _) => section.paragraphs.insert(
            0,
            format!("While {name} is killed, {share} of the requests still succeed."),
        ),
        (None, _) => {}
    }
    section.paragraphs.splice(..0, scaling);
    Some(section)
}

fn obstacles_section(cut: &RankedCut, sizes: Option<&Sizes>) -> Section {
    let mut paragraphs: Vec<String> = cut.shared.iter().map(shared_sentence).collect();
    paragraphs.extend(cut.obstacles.iter().map(|obstacle| format!("{}.", obstacle.text)));
    paragraphs.extend(sizes.into_iter().flat_map(Sizes::obstacles));
    if paragraphs.is_empty() {
        paragraphs.push("The measured requests show none.".to_owned());
    }
    Section::with_paragraphs("Obstacles", paragraphs)
}

fn shared_sentence(state: &SharedState) -> String {
    let users: Vec<&HandlerName> = state.inside.iter().chain(&state.outside).collect();
    let access = if state.is_written { "use" } else { "read" };
    format!(
        "{} {access} the table `{}` from both sides of the cut. Let one handler own it, and the others call that one.",
        list(&users),
        state.name
    )
}

fn method_section(ranking: &Ranking, sizes: Option<&Sizes>) -> Section {
    let mut paragraphs = Vec::from_iter(mix_sentence(ranking));
    if !ranking.cuts.is_empty() {
        let kills = if ranking.verdict.is_some() {
            " Then it killed the process of each cut."
        } else {
            ""
        };
        paragraphs.push(format!(
            "Cleave ran the monolith and {} side by side, and sent the same requests to each in turns. Each operation \
             had its own turns, and the figures are weighted to the usual mix.{kills} Intervals have 95 % confidence.",
            format::plural(ranking.cuts.len() as u64, "cut", "cuts")
        ));
        paragraphs.extend(rule());
    }
    paragraphs.extend(sizes.into_iter().flat_map(Sizes::method));
    paragraphs.extend(left_out::complete_list(&ranking.left_out));
    Section::with_paragraphs("Method", paragraphs)
}

/// Gives the share of each operation, on which all figures of an average request depend.
fn mix_sentence(ranking: &Ranking) -> Option<String> {
    let sum: f64 = ranking.weights.iter().map(|(_, weight)| f64::from(*weight)).sum();
    let shares: Vec<String> = ranking
        .weights
        .iter()
        .map(|(name, weight)| format!("\"{name}\" {}", format::percent(f64::from(*weight) / sum)))
        .collect();
    (shares.len() > 1).then(|| format!("The figures hold for this mix of operations: {}.", list(&shares)))
}

/// Divides the time that a cut adds to its slowest operation.
fn added_section(report: &Report, cut: &RankedCut) -> Option<Section> {
    let comparison = report
        .comparisons
        .iter()
        .find(|comparison| comparison.other == cut.side)?;
    edges::added_section(report, comparison, &cut.slowest()?.name)
}

#[cfg(test)]
mod tests;
