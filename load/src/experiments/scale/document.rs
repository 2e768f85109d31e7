//! Describes a measurement of replicas for people: the answer in sentences, then the tables.

use cleave_common::statistics::Verdict;

use super::cpu_usage::HOME;
use super::{DedicatedCores, ScaleComparison, ScaleReport, VARIANTS, Variant, VariantResult};
use crate::format::{percent, plural, sentences, significant, size};
use crate::reports::document::{Cell, Document, Section, Table, Tone};
use crate::reports::report::warnings::{headline, texts};

/// Largest number of rows in the table of CPU time.
const SHARES_MAX: usize = 12;

pub(super) fn describe(report: &ScaleReport) -> Document {
    let sections = vec![
        dedicated(report),
        measured(report).into_detail(),
        comparisons(report).into_detail(),
        cpu_shares(report).into_detail(),
    ];
    Document {
        title: headline(title(report), &report.warnings),
        warnings: texts(&report.warnings),
        details: details(report),
        build: report.build,
        summary: [sentences(&report.notes), summary(report)].concat(),
        sections,
        ..Document::default()
    }
}

fn title(report: &ScaleReport) -> String {
    let [scaled, everything] =
        [Variant::OneHandler, Variant::Everything].map(|variant| report.variant(variant));
    let find = |comparison: &&ScaleComparison| comparison.with == everything.name;
    let throughput = report.comparisons.iter().find(find).map(throughput_text);
    let memory = scaled
        .memory_bytes
        .zip(everything.memory_bytes)
        .map(|(scaled, everything)| format!("{} instead of {} of memory", size(scaled), size(everything)));
    let facts: Vec<String> = throughput.into_iter().chain(memory).collect();
    format!(
        "{} instead of {}: {}",
        scaled.name,
        everything.name,
        facts.join(", ")
    )
}

/// Formats a comparison, as in `2.10 times the requests per core`.
fn throughput_text(comparison: &ScaleComparison) -> String {
    let dedicated = &comparison.dedicated;
    let text = format!("{} times the requests per core", significant(dedicated.ratio));
    if dedicated.verdict.has_winner() {
        text
    } else {
        format!("{text} ({})", dedicated.verdict.describe(None))
    }
}

fn details(report: &ScaleReport) -> String {
    format!(
        "{} · closed model with {} · {} of {:.1} s per placement · {}",
        crate::format::scenario(&report.scenario),
        plural(report.users as u64, "user", "users"),
        plural(report.rounds as u64, "round", "rounds"),
        report.block_seconds,
        report.machine.run_details(report.seed, report.interrupted)
    )
}

fn summary(report: &ScaleReport) -> Vec<String> {
    let [unsplit, one_of_each, scaled, everything] =
        VARIANTS.map(|variant| report.variant(variant).dedicated.as_ref());
    let mut found = Vec::new();
    if let (Some(scaled), Some(everything)) = (scaled, everything) {
        found.push(format!(
            "If each process has a core of its own, {} of {} serve {}. Replicas of everything serve {}.",
            report.replicas,
            report.handler,
            capacity(scaled),
            capacity(everything)
        ));
    }
    if let Some(unsplit) = unsplit {
        found.push(format!(
            "Without a split, {} cores are enough for {} requests/s.",
            significant(unsplit.cores),
            significant(unsplit.throughput_per_s)
        ));
    }
    let bottlenecks = one_of_each
        .and_then(|one| one.bottleneck.as_ref())
        .zip(scaled.and_then(|scaled| scaled.bottleneck.as_ref()))
        .filter(|_| !report.warnings.iter().any(|warning| warning.spoils));
    found.extend(bottlenecks.and_then(|(before, after)| advice(report, before, after)));
    found
}

fn capacity(dedicated: &DedicatedCores) -> String {
    format!(
        "up to {} requests/s on {} cores",
        significant(dedicated.throughput_per_s),
        significant(dedicated.cores)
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
    Section::with_table("One core for each process", table).introduced_by([method])
}

fn measured(report: &ScaleReport) -> Section {
    let mut table = Table::new(&[
        (
            "placement",
            "How the handlers are divided among processes and replicas.",
        ),
        ("#processes", "The number of processes of the server."),
        ("#memory", "The memory of these processes together."),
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
    let limit = report.too_few_cores.then(|| {
        format!(
            "The server and the load generator used the whole CPU of this machine ({}), so its requests/s cannot show \
             what replicas bring.",
            report.machine.cores_text()
        )
    });
    Section::with_table("Measured on this machine", table).introduced_by(limit)
}

fn measured_row(variant: &VariantResult) -> [Cell; 6] {
    [
        Cell::from(variant.name.as_str()),
        Cell::from(variant.processes.to_string()),
        Cell::from(variant.memory_bytes.map_or_else(|| "—".to_owned(), size)),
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
            let tone = match ratio.verdict {
                Verdict::Shorter => Tone::Good,
                Verdict::Longer => Tone::Bad,
                _ => Tone::Plain,
            };
            [
                Cell::new(format!("{} ×", significant(ratio.ratio)), tone),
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
    let home = format!(
        "The {HOME} node receives the requests, and stores state, queues and traces. It has no replicas."
    );
    Section::with_table("CPU time with one process per handler", table).introduced_by([home])
}
