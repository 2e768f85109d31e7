//! `Route`: the page for an address, and the address of each page.
//!
//! `Route::parse(route.path())` returns the same route. Unknown addresses become [`Route::Missing`]. Not here: the
//! browser history (`app/navigation.rs`).

mod trace_view;

use std::collections::BTreeSet;

use cleave_protocol::api::traces::{TraceQuery, TraceSort};
use cleave_protocol::url::{decode, with_query};
use cleave_protocol::{HandlerName, QueueName, SpanId, TraceId};

pub use self::trace_view::{TraceView, ViewMode};
use crate::activity::Subject;
use crate::comparison::Order;
use crate::edge_costs::Sort;
use crate::external::plan::Plan;
use crate::log_search::LogSearch;
use crate::map::Move;
use crate::message_search::MessageSearch;
use crate::period::Period;

/// Page with the parameters of its address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Route {
    /// `/`: the map, with an optional proposed change and moment.
    Map(MapUrl),
    /// `/traces`: the trace list with its filters.
    Traces(TraceQuery),
    /// `/traces/{id}`: a trace, with an optional view state.
    Trace(TraceId, Option<Box<TraceView>>),
    /// `/compare?a=…&b=…`: a comparison of two traces or two trace queries, with the order of its rows.
    Compare(String, String, Option<Order>),
    /// `/edges`: the edge costs, with their period, their sort order and an expanded edge.
    Edges(EdgesUrl),
    /// `/queues`
    Queues,
    /// `/queues/{name}`: a queue, with the search for its messages.
    Queue(QueueName, MessageSearch),
    /// `/queues/{name}/messages/{id}`: a message.
    Message(QueueName, i64),
    /// `/handlers`
    Handlers,
    /// `/handlers/{name}`
    Handler(HandlerName),
    /// `/handlers/{name}?function={interface}.{function}`: a handler, with the function that its form calls.
    Function(HandlerName, String),
    /// `/logs`: log lines with their filters.
    Logs(LogSearch),
    /// `/nodes`
    Nodes,
    /// `/load`: load tests, or a stored run.
    Load(Option<u32>),
    /// `/load/{run}?baseline={run}`: a stored run compared with an earlier one.
    LoadDiff { run: u32, baseline: u32 },
    /// `/learn`: a step of the tour, or the first one that is not completed.
    Learn(Option<u8>),
    /// `/labs`: all labs.
    Labs,
    /// `/labs/{id}/{step}`: a step of a lab, or the first one that is not completed.
    Lab(String, Option<u8>),
    /// Unknown address.
    Missing(String),
}

/// Parameters of the map's address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MapUrl {
    /// Proposed change.
    pub change: Option<Move>,
    /// Number of the stored ranking whose chosen cut is shown.
    pub cut_of_run: Option<u32>,
    /// Selected moment, in ms since the Unix epoch. `None` shows live data.
    pub at_unix_ms: Option<u64>,
    /// Handler or edge in the side panel.
    pub shown: Option<Subject>,
    pub hidden: BTreeSet<HandlerName>,
    /// Text in the search field.
    pub find: String,
    /// Period of the traces of external services. With one, the page shows only these services.
    pub period: Period,
    /// Changes of external services to predict.
    pub plan: Plan,
}

/// Parameters of the edges page.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EdgesUrl {
    pub period: Period,
    pub sort: Sort,
    /// Expanded edge, in a form that `EdgeId::is_named` accepts.
    pub open: Option<String>,
}

impl Route {
    /// Parses a path and its query, without the `?`.
    pub fn parse(path: &str, query: &str) -> Self {
        let missing = || Self::Missing(path.to_owned());
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        match parts.as_slice() {
            [] => Self::Map(parse_map_url(query)),
            ["traces"] => Self::Traces(parse_trace_query(query)),
            ["traces", id] => match id.parse() {
                Ok(id) => Self::Trace(id, TraceView::parse(query).map(Box::new)),
                Err(_) => missing(),
            },
            ["compare"] => Self::Compare(
                parameter(query, "a").unwrap_or_default(),
                parameter(query, "b").unwrap_or_default(),
                parameter(query, "sort").and_then(|sort| Order::parse(&sort)),
            ),
            ["edges"] => Self::Edges(parse_edges_url(query)),
            ["queues"] => Self::Queues,
            ["queues", name] => match QueueName::parse(name) {
                Ok(name) => Self::Queue(name, MessageSearch::parse(|name| parameter(query, name))),
                Err(_) => missing(),
            },
            ["queues", name, "messages", id] => match (QueueName::parse(name), id.parse()) {
                (Ok(name), Ok(id)) => Self::Message(name, id),
                _ => missing(),
            },
            ["handlers"] => Self::Handlers,
            ["handlers", name] => match (HandlerName::parse(name), parameter(query, "function")) {
                (Ok(name), Some(function)) => Self::Function(name, function),
                (Ok(name), None) => Self::Handler(name),
                (Err(_), _) => missing(),
            },
            ["logs"] => Self::Logs(LogSearch::parse(|name| parameter(query, name))),
            ["nodes"] => Self::Nodes,
            ["load"] => Self::Load(None),
            ["load", run] => {
                let baseline = parameter(query, "baseline").and_then(|baseline| baseline.parse().ok());
                match (run.parse(), baseline) {
                    (Ok(run), Some(baseline)) => Self::LoadDiff { run, baseline },
                    (Ok(run), None) => Self::Load(Some(run)),
                    (Err(_), _) => missing(),
                }
            }
            ["learn"] => Self::Learn(None),
            ["learn", step] => step
                .parse()
                .map_or_else(|_| missing(), |step| Self::Learn(Some(step))),
            ["labs"] => Self::Labs,
            ["labs", id] => Self::Lab((*id).to_owned(), None),
            ["labs", id, step] => match step.parse() {
                Ok(step) => Self::Lab((*id).to_owned(), Some(step)),
                Err(_) => missing(),
            },
            _ => missing(),
        }
    }

    /// Returns the address with its query.
    pub fn path(&self) -> String {
        match self {
            Self::Map(address) => with_query("/", &map_parameters(address)),
            Self::Traces(query) => with_query("/traces", &trace_parameters(query)),
            Self::Trace(id, None) => format!("/traces/{id}"),
            Self::Trace(id, Some(view)) => with_query(&format!("/traces/{id}"), &view.parameters()),
            Self::Compare(a, b, _) if a.is_empty() && b.is_empty() => "/compare".to_owned(),
            Self::Compare(a, b, order) => {
                let mut parameters = vec![("a", a.clone()), ("b", b.clone())];
                parameters.extend(given("sort", order.map(Order::as_str)));
                with_query("/compare", &parameters)
            }
            Self::Edges(address) => with_query("/edges", &edges_parameters(address)),
            Self::Queues => "/queues".to_owned(),
            Self::Queue(name, search) => with_query(&format!("/queues/{name}"), &search.parameters()),
            Self::Message(name, id) => format!("/queues/{name}/messages/{id}"),
            Self::Handlers => "/handlers".to_owned(),
            Self::Handler(name) => format!("/handlers/{name}"),
            Self::Function(name, function) => {
                with_query(&format!("/handlers/{name}"), &[("function", function.clone())])
            }
            Self::Logs(search) => with_query("/logs", &search.parameters()),
            Self::Nodes => "/nodes".to_owned(),
            Self::Load(None) => "/load".to_owned(),
            Self::Load(Some(run)) => format!("/load/{run}"),
            Self::LoadDiff { run, baseline } => format!("/load/{run}?baseline={baseline}"),
            Self::Learn(None) => "/learn".to_owned(),
            Self::Learn(Some(step)) => format!("/learn/{step}"),
            Self::Labs => "/labs".to_owned(),
            Self::Lab(id, None) => format!("/labs/{id}"),
            Self::Lab(id, Some(step)) => format!("/labs/{id}/{step}"),
            Self::Missing(path) => path.clone(),
        }
    }

    /// Returns the route without what the page changes in place, such as filters. Only another place is mounted anew.
    pub fn place(self) -> Self {
        match self {
            Self::Map(_) => Self::Map(MapUrl::default()),
            Self::Traces(_) => Self::Traces(TraceQuery::default()),
            Self::Trace(id, _) => Self::Trace(id, None),
            Self::Compare(a, b, _) => Self::compare(a, b),
            Self::Edges(_) => Self::Edges(EdgesUrl::default()),
            Self::Queue(name, _) => Self::Queue(name, MessageSearch::default()),
            Self::Function(name, _) => Self::Handler(name),
            Self::Logs(_) => Self::Logs(LogSearch::default()),
            other => other,
        }
    }

    /// Returns the route of a comparison. A side is the id of a trace, or the query of a trace list.
    pub fn compare(a: String, b: String) -> Self {
        Self::Compare(a, b, None)
    }

    /// Returns the route of a trace with a selected span.
    pub fn span(id: TraceId, span: SpanId) -> Self {
        Self::Trace(
            id,
            Some(Box::new(TraceView {
                span: Some(span),
                ..TraceView::default()
            })),
        )
    }

    /// Returns the stable name of the page, which `data-page` and the navigation use.
    pub fn page(&self) -> &'static str {
        match self {
            Self::Map(_) => "map",
            Self::Traces(_) => "traces",
            Self::Trace(..) => "trace",
            Self::Compare(..) => "compare",
            Self::Edges(_) => "edges",
            Self::Queues => "queues",
            Self::Queue(..) => "queue",
            Self::Message(..) => "message",
            Self::Handlers => "handlers",
            Self::Handler(_) | Self::Function(..) => "handler",
            Self::Logs(_) => "logs",
            Self::Nodes => "nodes",
            Self::Load(_) | Self::LoadDiff { .. } => "load",
            Self::Learn(_) => "learn",
            Self::Labs => "labs",
            Self::Lab(..) => "lab",
            Self::Missing(_) => "missing",
        }
    }

    /// Returns the navigation entry that the page belongs to.
    pub fn section(&self) -> &'static str {
        match self.page() {
            "trace" | "compare" => "traces",
            "queue" | "message" => "queues",
            "handler" => "handlers",
            "lab" => "labs",
            page => page,
        }
    }
}

/// Returns the parameters of a trace query in a fixed order.
pub fn trace_parameters(query: &TraceQuery) -> Vec<(&'static str, String)> {
    let sort = query.sort.filter(|sort| *sort != TraceSort::Newest);
    let parameters = [
        given("handler", query.handler.as_ref()),
        given("edge", query.edge.as_ref()),
        given("status", query.status.as_ref()),
        given("placement", query.placement.as_ref()),
        given("min_ms", query.min_ms),
        given("max_ms", query.max_ms),
        given("min_us", query.min_us),
        given("max_us", query.max_us),
        given("from", query.from),
        given("to", query.to),
        given("limit", query.limit),
        given("q", query.q.as_ref()),
        given("sort", sort.map(|sort| sort.as_str())),
        given("before", query.before.as_ref()),
    ];
    parameters.into_iter().flatten().collect()
}

/// Returns a parameter of an address, if it has a value.
fn given(name: &'static str, value: Option<impl ToString>) -> Option<(&'static str, String)> {
    Some((name, value?.to_string()))
}

fn parse_map_url(query: &str) -> MapUrl {
    let name = |key| parameter(query, key).and_then(|name| HandlerName::parse(&name).ok());
    MapUrl {
        change: name("move").map(|handler| Move {
            handler,
            target: name("with"),
        }),
        cut_of_run: parameter(query, "cut").and_then(|run| run.parse().ok()),
        at_unix_ms: parameter(query, "at").and_then(|at| at.parse().ok()),
        shown: parameter(query, "show").and_then(|shown| Subject::parse(&shown)),
        hidden: parameter(query, "hide")
            .unwrap_or_default()
            .split('.')
            .filter_map(|name| HandlerName::parse(name).ok())
            .collect(),
        find: parameter(query, "find").unwrap_or_default(),
        period: Period::parse(|name| parameter(query, name)),
        plan: Plan::parse(|name| parameter(query, name)),
    }
}

fn map_parameters(address: &MapUrl) -> Vec<(&'static str, String)> {
    let mut out = Vec::new();
    if let Some(change) = &address.change {
        out.push(("move", change.handler.to_string()));
        out.extend(change.target.iter().map(|with| ("with", with.to_string())));
    }
    out.extend(given("cut", address.cut_of_run));
    out.extend(address.at_unix_ms.map(|at| ("at", at.to_string())));
    out.extend(address.shown.iter().map(|shown| ("show", shown.to_parameter())));
    if !address.hidden.is_empty() {
        // Names contain no dots.
        let names: Vec<&str> = address.hidden.iter().map(HandlerName::as_str).collect();
        out.push(("hide", names.join(".")));
    }
    if !address.find.is_empty() {
        out.push(("find", address.find.clone()));
    }
    out.extend(address.period.parameters());
    out.extend(address.plan.parameters());
    out
}

fn parse_edges_url(query: &str) -> EdgesUrl {
    EdgesUrl {
        period: Period::parse(|name| parameter(query, name)),
        sort: parameter(query, "sort")
            .and_then(|sort| Sort::parse(&sort))
            .unwrap_or_default(),
        open: parameter(query, "edge").filter(|edge| !edge.is_empty()),
    }
}

fn edges_parameters(address: &EdgesUrl) -> Vec<(&'static str, String)> {
    let sort = (address.sort != Sort::default()).then(|| ("sort", address.sort.as_str().to_owned()));
    let open = address.open.clone().map(|edge| ("edge", edge));
    let period = address.period.parameters();
    period.into_iter().chain(sort).chain(open).collect()
}

fn parse_trace_query(query: &str) -> TraceQuery {
    let text = |name| parameter(query, name).filter(|text| !text.trim().is_empty());
    let number = |name| parameter(query, name).and_then(|number| number.parse().ok());
    TraceQuery {
        handler: parameter(query, "handler").and_then(|name| HandlerName::parse(&name).ok()),
        edge: text("edge"),
        min_ms: number("min_ms"),
        max_ms: number("max_ms"),
        min_us: number("min_us"),
        max_us: number("max_us"),
        status: text("status").filter(|status| matches!(status.as_str(), "ok" | "error")),
        placement: text("placement"),
        from: number("from"),
        to: number("to"),
        q: text("q"),
        sort: text("sort")
            .and_then(|sort| sort.parse().ok())
            .filter(|sort| *sort != TraceSort::Newest),
        ..TraceQuery::default()
    }
}

fn parameter(query: &str, name: &str) -> Option<String> {
    query
        .split('&')
        .filter_map(|pair| pair.split_once('='))
        .find(|(key, _)| *key == name)
        .map(|(_, value)| decode(value))
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::logs::Severity;
    use cleave_protocol::api::queues::MessageState;

    use super::*;

    fn parse(address: &str) -> Route {
        let (path, query) = address.split_once('?').unwrap_or((address, ""));
        Route::parse(path, query)
    }

    #[test]
    fn routes_round_trip() {
        let id = TraceId(0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736);
        let query = TraceQuery {
            handler: Some(HandlerName::parse("checkout").unwrap()),
            edge: Some("checkout -> shop:email/email".to_owned()),
            min_ms: Some(20),
            max_ms: Some(2_000),
            min_us: Some(20_500),
            max_us: Some(1_999_500),
            placement: Some("apart".to_owned()),
            from: Some(1_790_000_000_000),
            to: Some(1_790_000_060_000),
            q: Some("{ name =~ \"a+b & c\" }".to_owned()),
            status: Some("error".to_owned()),
            sort: Some(TraceSort::Duration),
            ..TraceQuery::default()
        };
        for route in [
            Route::Map(MapUrl {
                change: Some(Move {
                    handler: HandlerName::parse("cart").unwrap(),
                    target: Some(HandlerName::parse("frontend").unwrap()),
                }),
                cut_of_run: Some(7),
                at_unix_ms: Some(1_790_000_000_000),
                shown: Subject::parse("frontend..cart"),
                hidden: ["ad", "email-2"]
                    .map(|name| HandlerName::parse(name).unwrap())
                    .into(),
                find: "car & co".to_owned(),
                ..MapUrl::default()
            }),
            Route::Traces(TraceQuery::default()),
            Route::Traces(query),
            Route::Trace(id, None),
            Route::span(id, SpanId(7)),
            Route::Trace(id, Some(Box::new(trace_view::tests::full()))),
            Route::compare(String::new(), String::new()),
            Route::Compare(
                "4bf9".to_owned(),
                "placement=apart&min_ms=5".to_owned(),
                Some(Order::B),
            ),
            Route::Edges(EdgesUrl::default()),
            Route::Edges(EdgesUrl {
                period: Period::Last(15),
                sort: Sort::Bytes,
                open: Some("frontend -> shop:cart/cart".to_owned()),
            }),
            Route::Queues,
            Route::Handlers,
            Route::Handler(HandlerName::parse("cart-2").unwrap()),
            Route::Function(HandlerName::parse("cart").unwrap(), "cart.add".to_owned()),
            Route::Logs(LogSearch {
                handler: Some(HandlerName::parse("cart").unwrap()),
                trace: Some(id),
                level: Some(Severity::Warn),
                q: Some("50 % & more".to_owned()),
                period: Period::Last(5),
            }),
            Route::Nodes,
            Route::Load(None),
            Route::Load(Some(17)),
            Route::LoadDiff {
                run: 17,
                baseline: 12,
            },
            Route::Learn(None),
            Route::Learn(Some(3)),
            Route::Labs,
            Route::Lab("raft".to_owned(), None),
            Route::Lab("raft".to_owned(), Some(3)),
            Route::Missing("/nowhere/at/all".to_owned()),
        ] {
            assert_eq!(parse(&route.path()), route, "{}", route.path());
        }
    }

    #[test]
    fn plans_for_external_services_round_trip() {
        let planned = MapUrl {
            period: Period::Between(Some(3), Some(7)),
            plan: Plan::parse(|_| Some("库存,a+b & c".to_owned())),
            ..MapUrl::default()
        };
        for route in [MapUrl::default(), planned].map(Route::Map) {
            assert_eq!(parse(&route.path()), route, "{}", route.path());
        }
    }

    #[test]
    fn queue_routes_round_trip() {
        let name = QueueName::parse("checkout.email").unwrap();
        let search = MessageSearch {
            state: Some(MessageState::Dead),
            error: Some("100 % & more".to_owned()),
            ..MessageSearch::default()
        };
        for route in [
            Route::Queue(name.clone(), MessageSearch::default()),
            Route::Queue(name.clone(), search),
            Route::Message(name, 7),
        ] {
            assert_eq!(parse(&route.path()), route, "{}", route.path());
        }
        assert_eq!(parse("/queues/mail/messages/x").page(), "missing");
    }

    #[test]
    fn rejects_bad_names_and_ignores_bad_filters() {
        assert_eq!(parse("/traces/xyz"), Route::Missing("/traces/xyz".to_owned()));
        assert_eq!(parse("/handlers/Not%20OK").page(), "missing");
        assert_eq!(
            parse("/traces?min_ms=many&status=odd&handler=%FF&sort=size"),
            Route::Traces(TraceQuery::default())
        );
    }
}
