//! `Diagram`: the boxes, frames and lines of the map of external services, as they would be after a plan.
//!
//! The layout and the dragging are those of handlers. So each box has a valid handler name as its id, and each process
//! a node name. The ids follow from the real names, and stay the same when the plan changes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use cleave_protocol::api::external_edges::{EdgeEnd, EdgeEndKind, ExternalEdge, ExternalEdges};
use cleave_protocol::api::map::{GRAPH_BOXES_MAX, GRAPH_LINES_MAX, GraphBox, GraphLine, MapGraph};
use cleave_protocol::api::predictions::{Prediction, PricedEdgeKind};
use cleave_protocol::{HandlerName, NodeName};

use super::kind_label;
use super::plan::Plan;
use crate::format;

/// Maximum number of boxes for modules. The ranking has the others too.
const MODULES_MAX: usize = 40;
/// Widths in px: of a character of a name, of a wide one, and of the space beside the name.
const CHARACTER_WIDTH: u32 = 8;
const WIDE_CHARACTER_WIDTH: u32 = 14;
const BOX_PADDING: u32 = 44;
/// Smallest and largest width of the boxes, in px. Longer names are cut off.
const BOX_WIDTH: (u32, u32) = (150, 280);

/// What a box stands for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Part {
    /// A service, a database, a broker or a handler.
    End {
        name: String,
        kind: EdgeEndKind,
    },
    Module {
        name: String,
        service: String,
    },
}

/// The calls between two boxes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Line {
    pub label: String,
    /// All figures, in words.
    pub title: String,
    pub is_failing: bool,
    /// True if the calls leave their process.
    pub is_crossing: bool,
    /// True if the plan removes the overhead that the label has.
    pub is_merged: bool,
    calls: u64,
}

/// Everything that the map shows, by id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Diagram {
    /// Each part with its process. Databases have none.
    pub parts: BTreeMap<HandlerName, (Part, Option<NodeName>)>,
    /// Titles of the processes whose frame says more than their only box.
    pub frames: BTreeMap<NodeName, &'static str>,
    pub lines: BTreeMap<(HandlerName, HandlerName), Line>,
    /// True if some parts or edges have no room.
    pub is_partial: bool,
}

impl Part {
    /// Returns the part of an external service.
    pub fn service(name: &str) -> Self {
        Self::End {
            name: name.to_owned(),
            kind: EdgeEndKind::Service,
        }
    }

    /// Returns the real name.
    pub fn name(&self) -> &str {
        let (Self::End { name, .. } | Self::Module { name, .. }) = self;
        name
    }

    /// Returns what it is.
    pub fn caption(&self) -> String {
        match self {
            Self::End { kind, .. } => kind_label(*kind).to_owned(),
            Self::Module { service, .. } => format!("module of {service}"),
        }
    }

    /// Returns true if a plan can move it.
    pub fn is_movable(&self) -> bool {
        Plan::default().service_around(self).is_some()
    }

    fn id(&self) -> HandlerName {
        HandlerName::parse(&id_of(self)).expect("an id is a valid name")
    }
}

impl From<&EdgeEnd> for Part {
    fn from(end: &EdgeEnd) -> Self {
        Self::End {
            name: end.name.clone(),
            kind: end.kind,
        }
    }
}

fn id_of(value: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("p{:x}", hasher.finish())
}

impl Diagram {
    /// Arranges the parts as the plan says. The modules are those of the ranking.
    pub fn new(edges: &ExternalEdges, ranking: Option<&Prediction>, plan: &Plan) -> Self {
        let mut diagram = Self {
            is_partial: edges.edges_omitted > 0,
            ..Self::default()
        };
        let mut busiest: Vec<&ExternalEdge> = edges.edges.iter().collect();
        busiest.sort_by_key(|edge| Reverse(edge.calls));
        let ends = busiest.iter().flat_map(|edge| [&edge.caller, &edge.callee]);
        for end in ends.chain(&edges.services) {
            diagram.add_part(end.into(), plan);
        }
        for edge in busiest {
            diagram.add_line(&(&edge.caller).into(), &(&edge.callee).into(), edge_line(edge));
        }
        if let Some(ranking) = ranking {
            diagram.add_modules(ranking, plan);
        }
        diagram
    }

    fn add_part(&mut self, part: Part, plan: &Plan) {
        if self.parts.len() >= GRAPH_BOXES_MAX {
            self.is_partial |= !self.parts.contains_key(&part.id());
            return;
        }
        let service = plan.service_around(&part);
        let (process, title) = match (&part, service.and_then(|service| plan.group_of(service))) {
            (_, Some(group)) => (
                Some(id_of(Part::service(&plan.merge[group][0]))),
                Some("if merged"),
            ),
            (Part::Module { name, .. }, None) => match service {
                Some(service) => (Some(id_of(Part::service(service))), Some("one process")),
                None => (Some(id_of(plan.split_of(name))), Some("if split off")),
            },
            (Part::End { kind, .. }, None) => match kind {
                EdgeEndKind::Handler => (Some(id_of(kind)), Some("in Cleave")),
                // Only what has a process is drawn before its callees, and a broker has some.
                EdgeEndKind::Service | EdgeEndKind::Broker => (Some(id_of(&part)), None),
                EdgeEndKind::Database => (None, None),
            },
        };
        let process = process.map(|id| NodeName::parse(&id).expect("an id is a valid name"));
        self.frames.extend(process.clone().zip(title));
        self.parts.insert(part.id(), (part, process));
    }

    fn add_line(&mut self, caller: &Part, callee: &Part, mut line: Line) {
        let key = (caller.id(), callee.id());
        let (Some((_, from)), Some((_, to))) = (self.parts.get(&key.0), self.parts.get(&key.1)) else {
            return;
        };
        // A service that calls itself does so over the network.
        line.is_crossing = from != to || caller == callee && line.is_crossing;
        line.is_merged &= !line.is_crossing;
        if self.lines.len() >= GRAPH_LINES_MAX {
            self.is_partial = true;
        } else if caller != callee || line.is_crossing {
            self.lines.insert(key, line);
        }
    }

    /// Adds the modules that calls enter or leave. A module with the name of its service has the box of that.
    fn add_modules(&mut self, ranking: &Prediction, plan: &Plan) {
        let mut services: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for module in &ranking.modules {
            services.entry(&module.service).or_default().push(&module.name);
        }
        services.retain(|service, _| self.parts.contains_key(&Part::service(service).id()));
        let edges = ranking
            .edges
            .iter()
            .filter(|edge| edge.kind == PricedEdgeKind::Module);
        let mut shown = 0;
        for (service, names) in services {
            let own = Part::service(service);
            // The report has a second name for the spans that are in no module.
            let is_own = |name: &str| name.strip_suffix(" (rest)").unwrap_or(name) == service;
            let part = |name: &str| {
                if is_own(name) {
                    own.clone()
                } else {
                    Part::Module {
                        name: name.to_owned(),
                        service: service.to_owned(),
                    }
                }
            };
            let is_inside = |name: &str| is_own(name) || names.contains(&name);
            let inner: Vec<_> = edges
                .clone()
                .filter(|edge| is_inside(&edge.caller) && is_inside(&edge.callee))
                .collect();
            for name in names.iter().filter(|name| **name != service && !inner.is_empty()) {
                if shown >= MODULES_MAX && plan.split_of(name).is_none() {
                    self.is_partial = true;
                    continue;
                }
                shown += 1;
                self.add_part(part(name), plan);
                if inner.iter().all(|edge| edge.callee != *name) {
                    // Requests of the service begin in this module.
                    self.add_line(&own, &part(name), Line::default());
                }
            }
            for edge in inner {
                let label = format::plural(edge.calls, "call", "calls");
                let title = format!("{} → {}: {label} in stored traces", edge.caller, edge.callee);
                let line = Line {
                    label,
                    title,
                    calls: edge.calls,
                    ..Line::default()
                };
                self.add_line(&part(&edge.caller), &part(&edge.callee), line);
            }
        }
    }

    /// Returns the part of a box.
    pub fn part(&self, id: &HandlerName) -> Option<&Part> {
        self.parts.get(id).map(|(part, _)| part)
    }

    /// Returns the request for the layout in a frame of this width. The boxes have room for the longest name.
    pub fn graph(&self, width: u32) -> MapGraph {
        let longest = self.parts.values().map(|(part, _)| text_width(part.name())).max();
        let boxes = self.parts.iter().map(|(id, (_, process))| GraphBox {
            name: id.clone(),
            node: process.clone(),
        });
        let between = self.lines.iter().filter(|((caller, callee), _)| caller != callee);
        let lines = between.map(|((caller, callee), line)| GraphLine {
            caller: caller.clone(),
            callee: callee.clone(),
            calls: line.calls,
        });
        MapGraph {
            width,
            box_width: (longest.unwrap_or(0) + BOX_PADDING).clamp(BOX_WIDTH.0, BOX_WIDTH.1),
            boxes: boxes.collect(),
            lines: lines.collect(),
        }
    }

    /// Returns every plan that a drag of the part can lead to, with its label. Services that it calls, or that call it,
    /// come first.
    pub fn moves(&self, part: &Part, plan: &Plan) -> Vec<(String, Plan)> {
        let own = part.id();
        let is_neighbour = |id: &HandlerName| {
            let mut keys = [(own.clone(), id.clone()), (id.clone(), own.clone())].into_iter();
            keys.any(|key| self.lines.contains_key(&key))
        };
        let mut targets: Vec<_> = self
            .parts
            .iter()
            .map(|(id, (target, _))| (!is_neighbour(id), target))
            .collect();
        targets.retain(|(_, target)| matches!(target, Part::End { .. }));
        targets.sort_by_key(|(is_far, target)| (*is_far, target.name().to_owned()));
        let alone = plan
            .moved(part, None)
            .map(|plan| ("Run in its own process".to_owned(), plan));
        let merges = targets.into_iter().filter_map(|(_, target)| {
            Some((
                format!("Merge with {}", target.name()),
                plan.moved(part, Some(target))?,
            ))
        });
        alone.into_iter().chain(merges).collect()
    }
}

fn edge_line(edge: &ExternalEdge) -> Line {
    let calls = format::plural(edge.calls, "call", "calls");
    let overhead = edge.overhead.map(|overhead| format::duration(overhead.p50_ns));
    let mut title = format!(
        "{} → {}: {calls} in stored traces",
        edge.caller.name, edge.callee.name
    );
    if let Some(overhead) = &overhead {
        title.push_str(&format!(", each with a median overhead of {overhead}"));
    }
    let mut label = overhead.map_or(calls, |overhead| format!("+{overhead}"));
    if edge.errors > 0 {
        title.push_str(&format!(", {} failed", format::count(edge.errors)));
        label.push_str(" · errors");
    }
    Line {
        label,
        title,
        is_failing: edge.errors > 0,
        is_crossing: true,
        is_merged: edge.overhead.is_some() && edge.caller.kind == EdgeEndKind::Service,
        calls: edge.calls,
    }
}

/// Estimates the width of a name in px. From Hangul on, most scripts and all emoji are wide.
fn text_width(name: &str) -> u32 {
    let width = |c: char| if c >= '\u{1100}' { WIDE_CHARACTER_WIDTH } else { CHARACTER_WIDTH };
    name.chars().map(width).sum()
}

#[cfg(test)]
pub(super) mod tests {
    use cleave_protocol::api::predictions::{PricedEdge, ServiceModule};

    use super::*;

    const STOCK: &str = "华东区域仓库库存管理服务";

    /// `web` calls `cart` and the stock, which has a database.
    pub(in crate::external) fn shop() -> ExternalEdges {
        let end = |name: &str, kind| EdgeEnd {
            name: name.to_owned(),
            kind,
            known_as: None,
        };
        let [web, cart, stock] = ["web", "cart", STOCK].map(|name| end(name, EdgeEndKind::Service));
        let database = end("redis", EdgeEndKind::Database);
        let edge = |(caller, callee): (&EdgeEnd, &EdgeEnd)| ExternalEdge {
            caller: caller.clone(),
            callee: callee.clone(),
            calls: 7,
            errors: 0,
            traces: 7,
            p50_ns: 1,
            p99_ns: 1,
            overhead: None,
        };
        ExternalEdges {
            edges: [(&web, &cart), (&web, &stock), (&stock, &database)]
                .map(edge)
                .into(),
            services: vec![web, cart, stock, database],
            ..ExternalEdges::default()
        }
    }

    /// Returns the names of both ends of each line that stays in its process.
    fn inner_lines(diagram: &Diagram) -> Vec<[&str; 2]> {
        let mut lines: Vec<_> = diagram
            .lines
            .iter()
            .filter(|(_, line)| !line.is_crossing)
            .map(|((from, to), _)| [from, to].map(|id| diagram.part(id).unwrap().name()))
            .collect();
        lines.sort_unstable();
        lines
    }

    #[test]
    fn merged_services_share_a_frame_and_wide_names_have_room() {
        let plan = Plan::default()
            .moved(&Part::service("cart"), Some(&Part::service("web")))
            .unwrap();
        let diagram = Diagram::new(&shop(), None, &plan);
        assert_eq!(inner_lines(&diagram), [["web", "cart"]]);
        assert_eq!(Vec::from_iter(diagram.frames.values().copied()), ["if merged"]);
        assert_eq!(
            diagram.graph(800).box_width,
            12 * WIDE_CHARACTER_WIDTH + BOX_PADDING
        );
        let moves = diagram.moves(&Part::service("cart"), &plan);
        let labels: Vec<String> = moves.into_iter().map(|(label, _)| label).collect();
        assert_eq!(
            labels,
            ["Run in its own process".to_owned(), format!("Merge with {STOCK}")]
        );
    }

    #[test]
    fn modules_are_in_their_service_until_they_are_split_off() {
        let module = |(service, name): (&str, &str)| ServiceModule {
            time_share: 0.0,
            service: service.to_owned(),
            name: name.to_owned(),
        };
        let ranking = Prediction {
            modules: [("web", "pages"), ("web", "tax"), ("cart", "only")]
                .map(module)
                .into(),
            edges: vec![PricedEdge {
                transport_ns: None,
                frameworks_ns: None,
                caller: "pages".to_owned(),
                callee: "tax".to_owned(),
                kind: PricedEdgeKind::Module,
                changed: false,
                calls: 7,
                calls_per_request: 1.0,
                measured_calls: 0,
                client_p50_ns: None,
                server_p50_ns: None,
                overhead_ns: None,
            }],
            ..Prediction::default()
        };
        let together = Diagram::new(&shop(), Some(&ranking), &Plan::default());
        assert_eq!(inner_lines(&together), [["pages", "tax"], ["web", "pages"]]);
        let plan = Plan {
            split: vec!["tax".to_owned()],
            ..Plan::default()
        };
        let apart = Diagram::new(&shop(), Some(&ranking), &plan);
        assert_eq!(
            (inner_lines(&apart), apart.parts.len()),
            (vec![["web", "pages"]], 6)
        );
    }

    #[test]
    fn calls_of_a_service_to_itself_have_a_line_outside_of_the_layout() {
        let mut edges = shop();
        edges.edges[0].callee = edges.edges[0].caller.clone();
        let diagram = Diagram::new(&edges, None, &Plan::default());
        let web = Part::service("web").id();
        assert_eq!(diagram.lines[&(web.clone(), web)].label, "7 calls");
        assert_eq!(diagram.graph(800).lines.len(), 2);
    }

    #[test]
    fn large_systems_keep_their_busiest_edges() {
        let mut edges = shop();
        let first = edges.services[0].clone();
        edges.services.extend((0..1_000).map(|at| EdgeEnd {
            name: format!("s{at}"),
            ..first.clone()
        }));
        let diagram = Diagram::new(&edges, None, &Plan::default());
        assert!(diagram.is_partial);
        assert_eq!((diagram.parts.len(), diagram.lines.len()), (GRAPH_BOXES_MAX, 3));
    }
}
