//! `SidePicture`: the processes of a side with the calls between them, and the waterfall of a request. A terminal has neither.
//!
//! Each handler of the map has a row, so no label overlaps another however many there are. Calls are arcs on the left.

use std::collections::BTreeMap;
use std::fmt::Write;

use html_escape::encode_quoted_attribute as escape;

use crate::format::{self, truncated};
use crate::waterfall::Waterfall;

/// Positions and sizes in px.
const WIDTH: f64 = 380.0;
const BOX_X: f64 = 80.0;
const ROW: f64 = 24.0;
const GAP: f64 = 8.0;
/// Width of a name in characters.
const NAME_WIDTH: usize = 22;
/// Most levels of a waterfall that are indented.
const DEPTH_MAX: usize = 6;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct SidePicture {
    pub name: String,
    /// The node of each handler.
    pub nodes: BTreeMap<String, String>,
    pub edges: Vec<SideEdge>,
    /// The operation to which the request belongs.
    pub operation: String,
    pub request: Option<Waterfall>,
}

/// The calls from one handler to another.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SideEdge {
    pub caller: String,
    pub callee: String,
    /// Absent if the traced requests were not those of the usual mix.
    pub calls_per_request: Option<f64>,
    /// True if they go to another process.
    pub remote: bool,
}

/// Draws the maps beside each other, and then the waterfalls.
pub(super) fn html(sides: &[SidePicture], out: &mut String) {
    if sides.is_empty() {
        return;
    }
    out.push_str("<section class=\"card\">\n<h2>Map</h2>\n");
    maps_html(sides, out);
    out.push_str("</section>\n");

    let requests = || {
        sides
            .iter()
            .filter_map(|side| Some((side, side.request.as_ref()?)))
    };
    let Some(longest_ns) = requests().map(|(_, request)| request.duration_ns.max(1)).max() else {
        return;
    };
    let _ = writeln!(
        out,
        "<section class=\"card\">\n<h2>A typical request of \"{}\"</h2>\n<p class=\"soft\">The traced request of median \
         duration, without the way from and to the client. Coloured calls go to another process.</p>\n<div class=\"sides\">",
        escape(&sides[0].operation)
    );
    requests().for_each(|(side, request)| draw_waterfall(&side.name, request, longest_ns, out));
    out.push_str("</div>\n</section>\n");
}

/// Draws the maps beside each other.
pub(super) fn maps_html(sides: &[SidePicture], out: &mut String) {
    if sides.is_empty() {
        return;
    }
    out.push_str(
        "<p class=\"soft\">Each box is a process. Thick arrows are calls between processes.</p>\n<div class=\"sides\">\n",
    );
    sides.iter().for_each(|side| side.draw_map(out));
    out.push_str("</div>\n");
}

/// Returns a name without the characters that Mermaid or Markdown could interpret.
fn plain_label(name: &str) -> String {
    name.replace(|char: char| !char.is_alphanumeric() && !"-+.".contains(char), " ")
}

impl SidePicture {
    /// Writes the map as a Mermaid diagram, which GitHub and GitLab draw in Markdown.
    pub(super) fn mermaid(&self, out: &mut String) {
        let id = |name: &str| self.nodes.keys().position(|known| known == name);

        out.push_str("\n```mermaid\nflowchart LR\n");
        for (process, number) in self.processes().iter().zip(1..) {
            let _ = writeln!(out, "  subgraph p{number} [\"process {number}\"]");
            for name in process {
                let _ = writeln!(
                    out,
                    "    h{}[\"{}\"]",
                    id(name).unwrap_or_default(),
                    plain_label(name)
                );
            }
            out.push_str("  end\n");
        }
        for edge in &self.edges {
            if let Some((caller, callee)) = id(&edge.caller).zip(id(&edge.callee)) {
                let arrow = if edge.remote { "==>" } else { "-->" };
                let _ = writeln!(out, "  h{caller} {arrow} h{callee}");
            }
        }
        out.push_str("```\n");
    }

    /// Returns the handlers of each process, callers before their callees.
    fn processes(&self) -> Vec<Vec<&str>> {
        let is_called = |name: &&String| self.edges.iter().any(|edge| edge.callee == **name);
        let mut order = Vec::from_iter(self.nodes.keys().filter(|name| !is_called(name)));
        let mut done = 0;
        while let Some(caller) = order.get(done).copied() {
            let calls = |name: &&String| {
                self.edges
                    .iter()
                    .any(|edge| edge.caller == *caller && edge.callee == **name)
            };
            let callees = Vec::from_iter(
                self.nodes
                    .keys()
                    .filter(|name| !order.contains(name))
                    .filter(calls),
            );
            order.extend(callees);
            done += 1;
        }
        let rest = Vec::from_iter(self.nodes.keys().filter(|name| !order.contains(name)));

        let mut processes: Vec<Vec<&str>> = Vec::new();
        for name in order.into_iter().chain(rest) {
            match processes
                .iter_mut()
                .find(|process| self.nodes[process[0]] == self.nodes[name])
            {
                Some(process) => process.push(name),
                None => processes.push(vec![name]),
            }
        }
        processes
    }

    fn draw_map(&self, out: &mut String) {
        let processes = self.processes();
        let mut shapes = String::new();
        let mut rows = BTreeMap::new();
        let mut top = 1.0;
        for process in &processes {
            let _ = write!(
                shapes,
                "<rect x=\"{BOX_X}\" y=\"{top}\" width=\"{}\" height=\"{}\" rx=\"6\"/>",
                WIDTH - BOX_X - 1.0,
                ROW * process.len() as f64
            );
            for name in process {
                rows.insert(*name, top + ROW / 2.0);
                self.draw_handler(name, top + ROW / 2.0, &mut shapes);
                top += ROW;
            }
            top += GAP;
        }

        for edge in &self.edges {
            if let Some((from, to)) = rows.get(edge.caller.as_str()).zip(rows.get(edge.callee.as_str())) {
                let bend = BOX_X * (0.9 - ((to - from).abs() / top).sqrt());
                let class = if edge.remote { "remote" } else { "" };
                let _ = write!(
                    shapes,
                    "<path class=\"{class}\" d=\"M{BOX_X} {from}C{bend:.0} {from} {bend:.0} {to} {BOX_X} {to}l-6 -3v6l6 -3\"/>"
                );
            }
        }

        let label = Vec::from_iter(processes.iter().map(|process| process.join(" with "))).join("; ");
        let _ = writeln!(
            out,
            "<div><h3>{}</h3><svg class=\"processes\" viewBox=\"0 0 {WIDTH} {top}\" role=\"img\" aria-label=\"Processes: {}\">{shapes}</svg></div>",
            escape(&self.name),
            escape(&label)
        );
    }

    fn draw_handler(&self, name: &str, y: f64, out: &mut String) {
        let _ = write!(
            out,
            "<text x=\"{}\" y=\"{y}\">{}</text>",
            BOX_X + GAP,
            escape(&truncated(name, NAME_WIDTH))
        );
        let own = self.edges.iter().filter(|edge| edge.callee == name);
        if let Some(calls) = own
            .filter_map(|edge| edge.calls_per_request)
            .reduce(|sum, more| sum + more)
        {
            let calls = (calls * 100.0).round() / 100.0;
            let _ = write!(
                out,
                "<text class=\"count\" x=\"{}\" y=\"{y}\">{calls} × per request</text>",
                WIDTH - GAP
            );
        }
    }
}

fn draw_waterfall(side: &str, request: &Waterfall, longest_ns: u64, out: &mut String) {
    let percent = |ns: u64| (100.0 * ns as f64 / longest_ns as f64).min(100.0);
    let _ = writeln!(
        out,
        "<div class=\"waterfall\"><h3>{}: {}</h3>",
        escape(side),
        format::duration(request.duration_ns)
    );
    for call in &request.calls {
        let _ = writeln!(
            out,
            "<span style=\"padding-left:{}ch\">{}</span><span><i class=\"{}\" style=\"margin-left:{:.2}%;width:{:.2}%\"></i></span>\
             <span class=\"num\">{}</span>",
            call.depth.min(DEPTH_MAX),
            escape(&call.name),
            if call.remote { "remote" } else { "" },
            percent(call.offset_ns),
            percent(call.duration_ns),
            format::duration(call.duration_ns)
        );
    }
    if request.omitted > 0 {
        let _ = writeln!(
            out,
            "<p class=\"soft\">and {}</p>",
            format::plural(request.omitted as u64, "more call", "more calls")
        );
    }
    out.push_str("</div>\n");
}
