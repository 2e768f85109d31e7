//! Flattens a dispatcher that runs a chain of steps, each of which calls `next` to start the following one.
//!
//! Its spans nest, and a step ends before those within it, so they would look like work that no response waits for.
//! Afterwards the steps follow each other below the dispatcher, as the middleware of Express does below a request.

use std::collections::HashMap;
use std::path::Path;

use serde_json::Value;

use super::{FILE, ROLE, function, text};

const START: &str = "startTimeUnixNano";
const END: &str = "endTimeUnixNano";

/// The spans of a request, each after its parent.
struct Tree {
    parents: Vec<Option<usize>>,
    view: usize,
    /// True for the view, and for the functions of its folder below it.
    is_runner: Vec<bool>,
}

/// Leaves a request as it is unless its view runs such a chain.
pub(super) fn flatten(spans: &mut Vec<Value>) {
    let Some(tree) = Tree::of(spans).filter(|tree| tree.is_chain(spans)) else {
        return;
    };

    let steps = Vec::from_iter((0..spans.len()).filter(|at| tree.is_step(*at)));
    for &step in &steps {
        if let Some(earlier) = tree.ancestors(step).find(|at| tree.is_step(*at)) {
            let end = time(&spans[earlier], END).min(time(&spans[step], START));
            spans[earlier][END] = end.to_string().into();
        }
        spans[step]["parentSpanId"] = spans[tree.view]["spanId"].clone();
    }

    // A step includes what it does after `next`, and the view includes its steps.
    for at in (tree.view + 1..spans.len()).rev() {
        let parent = if tree.is_step(at) { Some(tree.view) } else { tree.parents[at] };
        let is_awaited = !tree.is_runner[at] && !is_background(&spans[at]);
        if let Some(parent) =
            parent.filter(|parent| is_awaited && (*parent == tree.view || tree.is_step(*parent)))
        {
            let end = time(&spans[parent], END).max(time(&spans[at], END));
            spans[parent][END] = end.to_string().into();
        }
    }

    let mut is_kept = (0..spans.len()).map(|at| at == tree.view || !tree.is_runner[at]);
    spans.retain(|_| is_kept.next().unwrap_or(true));
}

impl Tree {
    fn of(spans: &[Value]) -> Option<Self> {
        let view = spans.iter().position(|span| text(span, ROLE) == Some("view"))?;
        let own_folder = folder(&spans[view])?;

        let mut positions = HashMap::new();
        let mut parents = Vec::new();
        let mut is_below = Vec::new();
        for (at, span) in spans.iter().enumerate() {
            let parent: Option<usize> = positions.get(&span["parentSpanId"]).copied();
            is_below.push(at == view || parent.is_some_and(|parent| is_below[parent]));
            parents.push(parent);
            positions.insert(&span["spanId"], at);
        }

        let is_runner = |(span, is_below): (&Value, bool)| is_below && folder(span) == Some(own_folder);
        Some(Self {
            parents,
            view,
            is_runner: spans.iter().zip(is_below).map(is_runner).collect(),
        })
    }

    fn ancestors(&self, at: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(self.parents[at], |at| self.parents[*at])
    }

    fn is_step(&self, at: usize) -> bool {
        !self.is_runner[at] && self.parents[at].is_some_and(|parent| self.is_runner[parent])
    }

    /// Returns true if a step has called a function of the view's own file, and the runner has then repeated itself.
    fn is_chain(&self, spans: &[Value]) -> bool {
        let own_file = text(&spans[self.view], FILE);
        let is_in_own_file = |at: &usize| self.is_runner[*at] && text(&spans[*at], FILE) == own_file;
        (0..spans.len()).filter(is_in_own_file).any(|at| {
            let own = function(&spans[at]);
            let mut beyond_a_step = self.ancestors(at).skip_while(|at| !self.is_step(*at));
            beyond_a_step.any(|earlier| function(&spans[earlier]) == own)
        })
    }
}

/// Returns the folder of a function. A statement has none.
fn folder(span: &Value) -> Option<&Path> {
    function(span)?;
    Path::new(text(span, FILE)?).parent()
}

fn is_background(span: &Value) -> bool {
    let mut attributes = span["attributes"].as_array().into_iter().flatten();
    attributes.any(|attribute| attribute["key"] == "record.background")
}

fn time(span: &Value, key: &str) -> u64 {
    span[key].as_str().and_then(|ns| ns.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::set;
    use super::*;

    /// Each line has the depth, `FILE:LINE`, the start and the end of a span. The second one is the view.
    fn spans(lines: &str) -> Vec<Value> {
        let mut path: Vec<usize> = Vec::new();
        let span = |(id, line): (usize, &str)| {
            let [depth, place, start, end] = Vec::from_iter(line.split_whitespace())[..] else {
                panic!("{line}");
            };
            path.truncate(depth.parse().unwrap());
            let mut span =
                json!({"spanId": id, "parentSpanId": path.last(), START: start, END: end, "attributes": []});
            let (file, number) = place.split_once(':').unwrap();
            set(&mut span, FILE, file);
            set(&mut span, "code.line.number", number);
            if id == 1 {
                set(&mut span, ROLE, "view");
            }
            path.push(id);
            span
        };
        lines.lines().enumerate().map(span).collect()
    }

    #[test]
    fn nested_steps_follow_each_other_below_the_view() {
        let mut chain = spans(
            "0 app.js:1 0 100
            1 lib/run.js:1 10 15
            2 lib/run.js:5 11 15
            3 users/guard.js:1 12 31
            4 lib/run.js:5 30 31
            5 pages/create.js:1 30 90
            6 pages/store.js:1 40 80",
        );
        flatten(&mut chain);

        let describe = |span: &Value| {
            let file = text(span, FILE).unwrap();
            format!(
                "{file} in {}: {}-{}",
                span["parentSpanId"],
                time(span, START),
                time(span, END)
            )
        };
        assert_eq!(
            Vec::from_iter(chain.iter().skip(1).map(describe)),
            [
                "lib/run.js in 0: 10-90",
                "users/guard.js in 1: 12-30",
                "pages/create.js in 1: 30-90",
                "pages/store.js in 5: 40-80"
            ]
        );
    }

    #[test]
    fn view_that_a_service_calls_back_once_stays_as_it_is() {
        let lines = "0 app.js:1 0 100
            1 routes/pages.js:1 10 90
            2 services/pages.js:1 20 80
            3 routes/pages.js:5 30 70";
        let mut request = spans(lines);
        flatten(&mut request);
        assert_eq!(request, spans(lines));
    }
}
