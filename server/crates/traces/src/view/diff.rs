//! Comparison of two sets of traces, call by call. Pure.
//!
//! - Calls are matched by the path of callees from the root. The transport does not matter, so local, remote and queued
//!   calls match. Requests match by their route.
//! - Calls that only one side has are marked.
//! - A time difference is reported with its confidence interval, or not at all.
//! - Comparing some hundred thousand spans per side takes a fraction of a second.

mod routes;
mod shift;
mod sides;

use std::collections::HashMap;
use std::sync::Arc;

use cleave_common::statistics::Test;
use cleave_common::statistics::median;
use cleave_protocol::api::diff::{Diff, DiffPath, DiffSide, PATHS_MAX, PathSide};
use cleave_protocol::{SpanId, TraceId, Transport};

use self::routes::Routes;
use self::shift::{median_of, shift};
use super::rows::TraceLayout;
use crate::numbers::saturating_u32;
use crate::store::span_columns::NONE;

/// A trace of one side.
#[derive(Debug)]
pub(crate) struct TraceSample {
    pub(crate) layout: Arc<TraceLayout>,
    pub(crate) name: String,
    pub(crate) placement: String,
    pub(crate) has_failed: bool,
}

/// The traces of one side.
#[derive(Debug, Default)]
pub(crate) struct Side {
    pub(crate) traces: Vec<TraceSample>,
    pub(crate) is_cut: bool,
    /// Numbers of the matching traces that are not in `traces`: all, and those with a failure.
    pub(crate) left_out: (usize, usize),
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
    /// Key: parent path, callee and function name.
    path_ids: HashMap<(u32, String, String), u32>,
    paths: Vec<Path>,
}

#[derive(Debug)]
struct Path {
    parent: u32,
    handler: String,
    label: String,
    depth: u32,
    children: Vec<u32>,
    sides: [Calls; 2],
}

/// Compares two sides.
pub(crate) fn diff(a: &Side, b: &Side) -> Diff {
    let mut paths = Paths::default();
    let is_single = a.traces.len() == 1 && b.traces.len() == 1;
    let mut routes = Routes::default();
    for member in a.traces.iter().chain(&b.traces) {
        member
            .layout
            .columns
            .strings
            .iter()
            .for_each(|name| routes.add(name));
    }
    for (side, read) in [a, b].into_iter().enumerate() {
        for member in &read.traces {
            paths.add_trace(&member.layout, &routes, side, is_single);
        }
    }
    let traces = [a.traces.len(), b.traces.len()];
    let (diff_paths, left_out) = paths.diff_paths(traces);
    Diff {
        whole: shift(&lengths(a), &lengths(b), Test::new(1)),
        a: summarize_side(a, &routes),
        b: summarize_side(b, &routes),
        paths: diff_paths,
        left_out,
    }
}

fn lengths(side: &Side) -> Vec<u64> {
    side.traces
        .iter()
        .map(|member| member.layout.duration_ns())
        .collect()
}

fn summarize_side(side: &Side, routes: &Routes<'_>) -> DiffSide {
    let members = &side.traces;
    let mut names: Vec<String> = members.iter().map(|member| routes.label(&member.name)).collect();
    names.dedup();
    let mut placements: Vec<String> = members.iter().map(|member| member.placement.clone()).collect();
    // External traces have none.
    placements.retain(|placement| !placement.is_empty());
    placements.sort();
    placements.dedup();
    DiffSide {
        name: names.pop().filter(|_| names.is_empty()).unwrap_or_default(),
        traces: saturating_u32(members.len()),
        spans: members
            .iter()
            .map(|member| member.layout.columns.len() as u64)
            .sum(),
        is_cut: side.is_cut,
        failed: saturating_u32(members.iter().filter(|member| member.has_failed).count()),
        left_out: saturating_u32(side.left_out.0),
        left_out_failed: saturating_u32(side.left_out.1),
        median_ns: median(&mut lengths(side)),
        placements,
    }
}

impl Paths {
    /// Adds the calls of a trace.
    fn add_trace(&mut self, layout: &TraceLayout, routes: &Routes<'_>, side: usize, is_single: bool) {
        let TraceLayout {
            columns, tree, table, ..
        } = layout;
        // Paths by the string indices of the trace, so that each is looked up once.
        let mut known: HashMap<(u32, u32, u32), u32> = HashMap::new();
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
            let name = table.name(columns, row);
            let path = *known.entry((parent_path, handler, name)).or_insert_with(|| {
                self.path_id(
                    parent_path,
                    columns.text(handler).to_owned(),
                    routes.label(columns.text(name)),
                )
            });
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

    fn path_id(&mut self, parent_path: u32, handler: String, label: String) -> u32 {
        let path = saturating_u32(self.paths.len());
        let key = (parent_path, handler.clone(), label.clone());
        let known = *self.path_ids.entry(key).or_insert(path);
        if known != path {
            return known;
        }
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
        let path = &self.paths[path as usize];
        let caller = self
            .paths
            .get(path.parent as usize)
            .map(|parent| parent.handler.clone());
        let [mut a, mut b] = path.sides.clone();
        let is_in_both = a.count > 0 && b.count > 0;
        DiffPath {
            depth: path.depth,
            caller: caller.unwrap_or_default(),
            handler: path.handler.clone(),
            label: path.label.clone(),
            length: is_in_both.then(|| shift(&a.durations_ns, &b.durations_ns, test)),
            own: is_in_both.then(|| shift(&a.self_times_ns, &b.self_times_ns, test)),
            a: to_path_side(&mut a, traces[0]),
            b: to_path_side(&mut b, traces[1]),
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

#[cfg(test)]
mod tests;
