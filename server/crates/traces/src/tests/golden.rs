//! Golden tests: small traces with their expected rows and critical path, and pairs of traces with their expected
//! comparison.
//!
//! A file has a description, then one span per line: id, parent or `-`, kind, handler or `caller>callee`, node, start,
//! end, name, then `failed` or `queue`. The expected output follows after `---`. In a pair, `===` separates the two
//! traces. `CLEAVE_UPDATE_GOLDEN=1` writes the current output to the files: review the changes.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cleave_protocol::api::diff::PathSide;
use cleave_protocol::api::rows::{RowBar, RowsQuery};
use cleave_protocol::{HandlerName, NodeName, Span, SpanId, SpanKind, Transport};

use crate::test_harness::{failed, span, span_columns};
use crate::view::diff::{Side, TraceSample, diff};
use crate::view::rows::{TraceLayout, View, window};

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/golden")
}

fn parse(line: &str) -> Span {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [id, parent, kind, who, node, start, end, name, marks @ ..] = fields.as_slice() else {
        panic!("a span has eight words: {line}");
    };
    let parent: Option<u64> = (*parent != "-").then(|| parent.parse().unwrap());
    let mut made = span(1, id.parse().unwrap(), parent);
    let (handler, peer) = match who.split_once('>') {
        Some((handler, peer)) => (handler, Some(peer)),
        None => (*who, None),
    };
    made.handler = HandlerName::parse(handler).unwrap();
    made.peer = peer.map(|peer| HandlerName::parse(peer).unwrap());
    made.node = NodeName::parse(node).unwrap();
    made.name = (*name).into();
    made.start_unix_ns = start.parse().unwrap();
    made.duration_ns = end.parse::<u64>().unwrap() - made.start_unix_ns;
    made.kind = match *kind {
        "client" => SpanKind::Client,
        "producer" => SpanKind::Producer,
        "consumer" => SpanKind::Consumer,
        _ => SpanKind::Server,
    };
    made.transport = match made.kind {
        SpanKind::Client if marks.contains(&"queue") => Some(Transport::Queue),
        SpanKind::Client => Some(Transport::Quic),
        _ => None,
    };
    if marks.contains(&"failed") { failed(made) } else { made }
}

fn parse_layout(input: &str) -> TraceLayout {
    let lines = input.lines().filter(|line| !line.starts_with('#'));
    let spans: Vec<Span> = lines.map(parse).collect();
    TraceLayout::compute(span_columns(&spans), 1)
}

/// Renders the rows, all unfolded, and the critical path.
fn render_layout(layout: &TraceLayout) -> String {
    let all = |layout: &TraceLayout| window(layout, &View::from_query(&RowsQuery::default()).unwrap(), &[]);
    let stands: Vec<String> = all(layout)
        .rows
        .iter()
        .filter(|row| row.key.repeats)
        .map(|row| row.key.to_string())
        .collect();
    let query = RowsQuery {
        collapsed: Some(stands.join(",")),
        ..RowsQuery::default()
    };
    let rows = window(layout, &View::from_query(&query).unwrap(), &[]);
    let string = |at: u32| rows.words[at as usize].as_str();
    let mut out = String::new();
    for row in &rows.rows {
        let indent = "  ".repeat(row.depth as usize);
        let _ = write!(
            out,
            "{indent}{} {} {}..{}",
            string(row.handler),
            string(row.label),
            row.outer.0,
            row.outer.1
        );
        if let Some((start, end)) = row.inner {
            let node = Some(string(row.node)).filter(|node| !node.is_empty());
            let _ = write!(out, " within {start}..{end} at {}", node.unwrap_or("?"));
        }
        if let Some(repeats) = &row.repeats {
            let _ = write!(out, " x{} {}", repeats.count, repeats.total_ns);
        }
        if let Some(ns) = row.moved_ns {
            let _ = write!(out, " moved {ns:+}");
        }
        if let Some(later) = row.later {
            let _ = write!(out, " handled after {}", later.wait_ns);
        }
        for (mark, is_so) in [
            ("remote", row.bar == RowBar::Remote),
            ("queued", row.bar == RowBar::Queued),
            ("failed", row.failed),
            ("orphan", row.orphan),
        ] {
            if is_so {
                let _ = write!(out, " {mark}");
            }
        }
        out.push('\n');
    }
    out.push_str("path:");
    for part in &layout.critical_path {
        let id = SpanId(layout.columns.id[part.span as usize]).0;
        let _ = write!(out, " {id}:{}..{}", part.start, part.end);
    }
    let _ = writeln!(out, "\norphans: {}", layout.tree.orphans);
    out
}

/// Renders the comparison of two traces: number, median duration and self time of calls.
fn render_diff(pair: &str) -> String {
    let (a, b) = pair.split_once("===\n").unwrap();
    let side = |input: &str| {
        let layout = parse_layout(input);
        Side {
            traces: vec![TraceSample {
                layout: Arc::new(layout),
                name: String::new(),
                placement: String::new(),
                has_failed: false,
            }],
            is_cut: false,
            left_out: (0, 0),
        }
    };
    let comparison = diff(&side(a), &side(b));
    let mut out = String::new();
    for path in &comparison.paths {
        let side = |side: &Option<PathSide>| match side {
            None => "not".to_owned(),
            Some(side) => {
                let failed = match side.failed {
                    0 => String::new(),
                    failed => format!(" {failed} failed"),
                };
                let median = side.median_ns;
                let own = side.own_median_ns;
                let between = side.between_median_ns;
                format!("{} x {median} own {own} between {between}{failed}", side.calls)
            }
        };
        let indent = "  ".repeat(path.depth as usize);
        let by = path
            .length
            .map_or_else(String::new, |length| format!(" | {:+}", length.by_ns));
        let a = side(&path.a);
        let b = side(&path.b);
        let _ = writeln!(out, "{indent}{} {}: {a} | {b}{by}", path.handler, path.label);
    }
    let _ = writeln!(out, "whole: {:+}", comparison.whole.by_ns);
    out
}

/// Compares each file of a folder with the rendered output.
fn check_files(folder: &Path, min_files: usize, render: impl Fn(&str) -> String) {
    let mut files: Vec<PathBuf> = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|file| file.is_file())
        .collect();
    files.sort();
    assert!(files.len() >= min_files, "{}", files.len());
    let update = std::env::var_os("CLEAVE_UPDATE_GOLDEN").is_some_and(|update| update == "1");
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        let (input, expected) = text.split_once("---\n").unwrap();
        let found = render(input);
        if update {
            std::fs::write(&file, format!("{input}---\n{found}")).unwrap();
        } else {
            assert_eq!(found, expected, "{}", file.display());
        }
    }
}

#[test]
fn golden_traces_match() {
    check_files(&folder(), 20, |input| render_layout(&parse_layout(input)));
}

#[test]
fn golden_diffs_match() {
    check_files(&folder().join("diff"), 4, render_diff);
}
