//! Comparison of two sets of traces, call by call. Pure.
//!
//! - Calls are matched by the path of callees from the root. The transport does not matter, so local, remote and queued
//!   calls match.
//! - Calls that only one side has are marked.
//! - A time difference is reported with its confidence interval, or not at all.
//! - Comparing some hundred thousand spans per side takes a fraction of a second.

mod shift;
mod sides;

use std::collections::HashMap;
use std::sync::Arc;

use cleave_core::telemetry::percentiles::median;
use common::statistics::Test;
use protocol::api::diff::{Diff, DiffPath, DiffSide, PATHS_MAX, PathSide};
use protocol::{SpanId, TraceId, Transport};

use self::shift::{median_of, shift};
use super::rows::{TraceLayout, short_name};
use crate::store::span_columns::NONE;

/// A trace of one side.
#[derive(Debug)]
pub(crate) struct TraceSample {
    pub(crate) layout: Arc<TraceLayout>,
    pub(crate) name: String,
    pub(crate) placement: String,
    pub(crate) duration_ns: u64,
    pub(crate) has_failed: bool,
}

/// The traces of one side.
#[derive(Debug, Default)]
pub(crate) struct Side {
    pub(crate) traces: Vec<TraceSample>,
    pub(crate) is_cut: bool,
}

/// Calls of one path on one side.
#[derive(Debug, Default, Clone)]
struct Calls {
    traces: u32,
    count: u64,
    failed: u64,
    /// Duration of each call or, with several traces, the mean of each trace.
    durations_ns: Vec<u64>,
    self_times_ns: Vec<u64>,
    overheads_ns: Vec<u64>,
    transports: Vec<Transport>,
    slowest: Option<(u64, TraceId, SpanId)>,
    total_ns: u64,
    /// Number, total duration and total self time of the calls in the current trace.
    current_trace: (u64, u64, u64),
}

/// The distinct paths of both sides.
#[derive(Debug, Default)]
struct Paths {
    string_ids: HashMap<Arc<str>, u32>,
    strings: Vec<Arc<str>>,
    /// Key: parent path, callee and function name.
    path_ids: HashMap<(u32, u32, u32), u32>,
    paths: Vec<Path>,
}

#[derive(Debug)]
struct Path {
    parent: u32,
    handler: u32,
    label: u32,
    depth: u32,
    children: Vec<u32>,
    sides: [Calls; 2],
}

/// Compares two sides.
pub(crate) fn diff(a: &Side, b: &Side) -> Diff {
    let mut paths = Paths::default();
    let is_single = a.traces.len() == 1 && b.traces.len() == 1;
    for (side, read) in [a, b].into_iter().enumerate() {
        for member in &read.traces {
            paths.add_trace(&member.layout, side, is_single);
        }
    }
    let lengths = |side: &Side| -> Vec<u64> { side.traces.iter().map(|member| member.duration_ns).collect() };
    let traces = [a.traces.len(), b.traces.len()];
    let (diff_paths, left_out) = paths.diff_paths(traces);
    Diff {
        whole: shift(&lengths(a), &lengths(b), Test::new(1)),
        a: summarize_side(a),
        b: summarize_side(b),
        paths: diff_paths,
        left_out,
    }
}

fn summarize_side(side: &Side) -> DiffSide {
    let members = &side.traces;
    let name = members.first().map_or("", |first| first.name.as_str());
    let is_shared = members.iter().all(|member| member.name == name);
    let mut placements: Vec<String> = members.iter().map(|member| member.placement.clone()).collect();
    placements.sort();
    placements.dedup();
    let mut lengths: Vec<u64> = members.iter().map(|member| member.duration_ns).collect();
    DiffSide {
        name: if is_shared { name.to_owned() } else { String::new() },
        traces: saturating_u32(members.len()),
        spans: members
            .iter()
            .map(|member| member.layout.columns.len() as u64)
            .sum(),
        is_cut: side.is_cut,
        failed: saturating_u32(members.iter().filter(|member| member.has_failed).count()),
        median_ns: median(&mut lengths),
        placements,
    }
}

impl Paths {
    /// Adds the calls of a trace.
    fn add_trace(&mut self, layout: &TraceLayout, side: usize, is_single: bool) {
        let TraceLayout {
            columns, tree, table, ..
        } = layout;
        // Maps string indices of the trace to those of this comparison, so that each is looked up once.
        let mut indices: HashMap<(u32, bool), u32> = HashMap::new();
        let mut path_of: Vec<u32> = Vec::with_capacity(table.len());
        let mut touched: Vec<u32> = Vec::new();
        for row in 0..saturating_u32(table.len()) {
            let parent = table.parent[row as usize];
            let parent_path = if parent == NONE { NONE } else { path_of[parent as usize] };
            if table.repeats(row).is_some() {
                path_of.push(parent_path);
                continue;
            }
            let span = table.span[row as usize] as usize;
            let handler = table.handler(columns, row);
            let name = columns.name[span];
            let handler = *indices
                .entry((handler, false))
                .or_insert_with(|| self.intern(columns.text(handler)));
            let label = *indices
                .entry((name, true))
                .or_insert_with(|| self.intern(short_name(columns.text(name))));
            let path = self.path_id(parent_path, handler, label);
            path_of.push(path);
            let (start, end) = table.outer(tree, row);
            let server = table.server(row).map(|server| server as usize);
            let length = end - start;
            let between = server.map_or(0, |server| length.saturating_sub(tree.duration_ns[server]));
            let calls = &mut self.paths[path as usize].sides[side];
            if calls.current_trace.0 == 0 {
                touched.push(path);
            }
            let own = tree.self_ns[span] + server.map_or(0, |server| tree.self_ns[server]);
            calls.current_trace.0 += 1;
            calls.current_trace.1 += length;
            calls.current_trace.2 += own;
            calls.count += 1;
            calls.total_ns += length;
            calls.failed += u64::from(table.has_failed(columns, row));
            calls.overheads_ns.push(between);
            if is_single {
                calls.durations_ns.push(length);
                calls.self_times_ns.push(own);
            }
            if let Some(transport) = columns.transport(span)
                && !calls.transports.contains(&transport)
            {
                calls.transports.push(transport);
            }
            if calls.slowest.is_none_or(|(slowest, ..)| length > slowest) {
                calls.slowest = Some((length, columns.trace_id, SpanId(columns.id[span])));
            }
        }
        for path in touched {
            let calls = &mut self.paths[path as usize].sides[side];
            let (count, length, own) = std::mem::take(&mut calls.current_trace);
            calls.traces += 1;
            if !is_single {
                calls.durations_ns.push(length / count);
                calls.self_times_ns.push(own / count);
            }
        }
    }

    fn intern(&mut self, text: &str) -> u32 {
        if let Some(index) = self.string_ids.get(text) {
            return *index;
        }
        let text: Arc<str> = text.into();
        self.strings.push(Arc::clone(&text));
        let index = saturating_u32(self.strings.len() - 1);
        self.string_ids.insert(text, index);
        index
    }

    fn path_id(&mut self, parent_path: u32, handler: u32, label: u32) -> u32 {
        if let Some(path) = self.path_ids.get(&(parent_path, handler, label)) {
            return *path;
        }
        let path = saturating_u32(self.paths.len());
        let depth = match self.paths.get_mut(parent_path as usize) {
            Some(parent) => {
                parent.children.push(path);
                parent.depth + 1
            }
            None => 0,
        };
        self.paths.push(Path {
            parent: parent_path,
            handler,
            label,
            depth,
            children: Vec::new(),
            sides: Default::default(),
        });
        self.path_ids.insert((parent_path, handler, label), path);
        path
    }

    /// Returns the paths that take the most time, in tree order, and the number of omitted ones.
    fn diff_paths(&mut self, traces: [usize; 2]) -> (Vec<DiffPath>, u64) {
        let mut by_time: Vec<u32> = (0..saturating_u32(self.paths.len())).collect();
        let time = |path: &u32| {
            let [a, b] = &self.paths[*path as usize].sides;
            std::cmp::Reverse(a.total_ns.max(b.total_ns))
        };
        by_time.sort_by_key(time);
        let mut is_included = vec![false; self.paths.len()];
        for path in by_time.iter().take(PATHS_MAX) {
            is_included[*path as usize] = true;
        }
        let roots =
            (0..saturating_u32(self.paths.len())).filter(|path| self.paths[*path as usize].parent == NONE);
        let mut waiting: Vec<u32> = roots.collect();
        waiting.reverse();
        let shown = by_time.len().min(PATHS_MAX);
        let mut paths = Vec::with_capacity(shown);
        while let Some(path) = waiting.pop() {
            waiting.extend(self.paths[path as usize].children.iter().rev());
            if is_included[path as usize] {
                paths.push(self.diff_path(path, traces, Test::new(shown)));
            }
        }
        let left_out = self.paths.len() - paths.len();
        (paths, left_out as u64)
    }

    fn diff_path(&mut self, path: u32, traces: [usize; 2], test: Test) -> DiffPath {
        let text = |index: u32| self.strings[index as usize].as_ref().to_owned();
        let path = &self.paths[path as usize];
        let caller = self
            .paths
            .get(path.parent as usize)
            .map(|parent| text(parent.handler));
        let [mut a, mut b] = path.sides.clone();
        let is_in_both = a.count > 0 && b.count > 0;
        let sides =
            [(&mut a, traces[0]), (&mut b, traces[1])].map(|(calls, traces)| to_path_side(calls, traces));
        let [side_a, side_b] = sides;
        DiffPath {
            depth: path.depth,
            caller: caller.unwrap_or_default(),
            handler: text(path.handler),
            label: text(path.label),
            length: is_in_both.then(|| shift(&a.durations_ns, &b.durations_ns, test)),
            own: is_in_both.then(|| shift(&a.self_times_ns, &b.self_times_ns, test)),
            a: side_a,
            b: side_b,
        }
    }
}

fn to_path_side(calls: &mut Calls, traces: usize) -> Option<PathSide> {
    let (_, trace, span) = calls.slowest?;
    calls.transports.sort_unstable();
    Some(PathSide {
        traces: calls.traces,
        calls: calls.count,
        calls_per_trace: calls.count as f64 / traces.max(1) as f64,
        failed: calls.failed,
        median_ns: median_of(&calls.durations_ns),
        own_median_ns: median_of(&calls.self_times_ns),
        between_median_ns: median(&mut calls.overheads_ns),
        ways: calls.transports.clone(),
        slowest: (trace, span),
    })
}

fn saturating_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
