//! Describes a measurement of replicas for people: the answer in sentences, then the tables.

use cleave_report::document::{Cell, Section, Table, Tone};
use cleave_report::format::{about_size, percent, plural, rough_size, significant};

use super::{RatioAnswer, ScaleReport, Variant, VariantResult};
use crate::reports::report::Report;

/// Largest number of rows in the table of CPU time.
const SHARES_MAX: usize = 12;

/// Returns the answer, the most important sentence first. Its figures are all measured.
pub(in crate::reports) fn sentences(run: &Report, report: &ScaleReport) -> Vec<String> {
    let against =
        [Variant::Monolith, Variant::Everything].map(|other| against(report, report.variant(other)));
    let limit = report.too_few_cores.then(|| {
        format!(
            "The server and the load generator used the whole CPU of this machine ({}), so more processes could not \
             serve more requests.",
            run.machine.cores_text()
        )
    });

    let bottleneck = |variant| report.variant(variant).dedicated.as_ref()?.bottleneck.as_ref();
    let bottlenecks = bottleneck(Variant::OneOfEach).zip(bottleneck(Variant::OneHandler));
    let advice = bottlenecks
        .filter(|_| !run.is_spoiled())
        .and_then(|(before, after)| advice(report, before, after));
    against.into_iter().chain([limit, advice]).flatten().collect()
}

/// Compares the replicas of one handler with another variant.
fn against(report: &ScaleReport, other: &VariantResult) -> Option<String> {
    let scaled = report.variant(Variant::OneHandler);
    let used = &report
        .comparisons
        .iter()
        .find(|comparison| comparison.with == other.name)?
        .used;
    let verdict = match used.answer {
        RatioAnswer::Higher | RatioAnswer::Lower => "",
        RatioAnswer::Equivalent => " (the same)",
        RatioAnswer::Inconclusive => " (not decided)",
    };
    let memory = scaled.memory_bytes.zip(other.memory_bytes);
    let memory = memory.map(|(scaled, other)| {
        format!(
            ", {} instead of {} of memory",
            about_size(scaled),
            rough_size(other)
        )
    });
    Some(format!(
        "{} instead of {}: {} times the requests per core{verdict}{}.",
        scaled.name,
        other.name,
        significant(used.ratio?),
        memory.unwrap_or_default()
    ))
}

/// Returns the measured table, and then the details.
pub(in crate::reports) fn sections(report: &ScaleReport) -> Vec<Section> {
    let has_shares = !report.cpu_shares.is_empty();
    let details = [
        has_shares.then(|| dedicated(report)),
        Some(comparisons(report)),
        has_shares.then(|| cpu_shares(report)),
    ];
    [measured(report)]
        .into_iter()
        .chain(details.into_iter().flatten().map(Section::into_detail))
        .collect()
}

/// Describes in a short line how the report was measured.
pub(in crate::reports) fn details(run: &Report, report: &ScaleReport) -> String {
    format!(
        "{} of {:.1} s · closed model with {} · {} · {}",
        plural(run.rounds as u64, "round", "rounds"),
        run.block_seconds,
        plural(report.users as u64, "user", "users"),
        cleave_report::format::scenario(&run.scenario, run.scenario_file.as_deref()),
        run.machine.run_details(run.seed, run.interrupted)
    )
}

/// Says which handler needs replicas, if it is another one. `before` and `after` are the bottlenecks without and with
/// replicas.
fn advice(report: &ScaleReport, before: &str, after: &str) -> Option<String> {
    let handler = &report.handler;
    let replicas = report.replicas;
    if before != handler {
        return Some(format!(
            "Replicas of {handler} do not help, because {before} is busy first. Try {replicas} of {before}."
        ));
    }
    (after != handler).then(|| format!("With {replicas} of {handler}, {after} is busy first."))
}

fn dedicated(report: &ScaleReport) -> Section {
    let mut table = Table::new(&[
        (
            "placement",
            "How the handlers are divided among processes and replicas.",
        ),
        ("#cores", "The number of cores that the placement would occupy."),
        ("#requests/s", "The highest throughput that these cores allow."),
        (
            "#requests/s per core",
            "The throughput divided by the cores. Higher is more efficient.",
        ),
        (
            "busy first",
            "The bottleneck: the process that uses up its cores first.",
        ),
    ]);
    for variant in &report.variants {
        let Some(dedicated) = &variant.dedicated else {
            continue;
        };
        table.row([
            Cell::from(variant.name.as_str()),
            Cell::from(significant(dedicated.cores)),
            Cell::from(significant(dedicated.throughput_per_s)),
            Cell::new(significant(dedicated.throughput_per_core), Tone::Strong),
            Cell::from(dedicated.bottleneck.as_deref().unwrap_or("—")),
        ]);
    }
    let method = "Calculated from the CPU time that a request needs in each process, measured with one process per \
                  handler. Each process of a handler has one core, and the home node and the monolith have as many \
                  as they use. Waiting is ignored, so these are upper limits.";
    Section::with_table("Calculated for one core for each process", table).introduced_by([method])
}

fn measured(report: &ScaleReport) -> Section {
    let mut table = Table::new(&[
        (
            "placement",
            "How the handlers are divided among processes and replicas.",
        ),
        ("#processes", "The number of processes of the server."),
        ("#memory", "The memory of these processes, without the home node."),
        ("#requests/s", "The measured throughput."),
        ("#cores used", "The CPU seconds that the server used per second."),
        (
            "#requests/s per core",
            "The throughput divided by the cores. Higher is more efficient.",
        ),
    ]);
    for variant in &report.variants {
        table.row(measured_row(variant));
    }
    Section::with_table("Measured on this machine", table)
}

fn measured_row(variant: &VariantResult) -> [Cell; 6] {
    [
        Cell::from(variant.name.as_str()),
        Cell::from(variant.processes.to_string()),
        Cell::from(variant.memory_bytes.map_or_else(|| "—".to_owned(), about_size)),
        Cell::from(significant(variant.throughput_per_s)),
        Cell::from(significant(variant.cores)),
        Cell::new(significant(variant.throughput_per_core), Tone::Strong),
    ]
}

fn comparisons(report: &ScaleReport) -> Section {
    let mut table = Table::new(&[
        (
            "compared with",
            "The placement whose requests/s per core count as 1.",
        ),
        (
            "#one core per process",
            "The calculated ratio if each process of a handler occupies a whole core.",
        ),
        (
            "#95 % CI",
            "The 95 % confidence interval of the ratio to its left.",
        ),
        (
            "#cores used",
            "The measured ratio, which counts only the CPU time that was used.",
        ),
        (
            "#95 % CI",
            "The 95 % confidence interval of the ratio to its left.",
        ),
    ]);
    for comparison in &report.comparisons {
        let [dedicated, used] = [&comparison.dedicated, &comparison.used].map(|ratio| {
            let interval = ratio.interval.map_or_else(
                || "—".to_owned(),
                |(low, high)| format!("{} – {}", significant(low), significant(high)),
            );
            let tone = match ratio.answer {
                RatioAnswer::Higher => Tone::Good,
                RatioAnswer::Lower => Tone::Bad,
                _ => Tone::Plain,
            };
            [
                Cell::new(
                    ratio
                        .ratio
                        .map_or_else(|| "—".to_owned(), |ratio| format!("{} ×", significant(ratio))),
                    tone,
                ),
                Cell::new(interval, Tone::Soft),
            ]
        });
        let name = [Cell::from(comparison.with.as_str())];
        table.row(name.into_iter().chain(dedicated).chain(used));
    }
    let name = &report.variant(Variant::OneHandler).name;
    Section::with_table(&format!("Requests/s per core with {name}"), table)
}

fn cpu_shares(report: &ScaleReport) -> Section {
    let mut table = Table::new(&[
        ("process", "The process of a handler, or the home node."),
        ("#share of CPU time", "Its part of the CPU time of all processes."),
    ]);
    for share in report.cpu_shares.iter().take(SHARES_MAX) {
        let tone = if share.process == report.handler { Tone::Strong } else { Tone::Plain };
        table.row([
            Cell::new(share.process.as_str(), tone),
            Cell::from(percent(share.share)),
        ]);
    }
    let home =
        "The home node receives the requests, and stores state, queues and traces. It has no replicas.";
    Section::with_table("CPU time with one process per handler", table).introduced_by([home])
}
