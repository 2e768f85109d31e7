//! `Dispatchers`: functions of a Node.js project that wrap the handlers of many routes, as in `app.get(path, endpoint(handler))`.
//!
//! The tracer takes such a function for the view. Only the whole recording shows that it is a framework, and which of its
//! callees is the real view: of those that few routes share and no request repeats, the one with the most spans.

mod chain;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A view with fewer routes has aliases.
const ROUTES_MIN: usize = 4;
const SPANS: &str = "/resourceSpans/0/scopeSpans/0/spans";
const FILE: &str = "code.file.path";
const ROLE: &str = "record.role";

/// The real views of each dispatcher. Functions are written as `FILE:LINE`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Dispatchers(BTreeMap<String, BTreeSet<String>>);

/// What the views call.
#[derive(Default)]
pub(crate) struct ViewCalls {
    /// By view and route.
    callees: BTreeMap<String, BTreeMap<String, Callees>>,
    /// The functions that a view has called more than once in a request.
    repeated: BTreeSet<String>,
}

/// Functions, with the most spans that each has had below it.
type Callees = BTreeMap<String, usize>;

/// The ids of a dispatcher's span, of its closures, and of the functions that run these, as for a transaction.
struct OwnSpans(HashSet<Value>);

impl OwnSpans {
    fn of(dispatcher: &Value, spans: &[Value]) -> Self {
        let mut own = Self([dispatcher["spanId"].clone()].into());
        // A parent stands before its children.
        for span in spans
            .iter()
            .rev()
            .take_while(|span| span["spanId"] != dispatcher["spanId"])
        {
            let is_closure =
                text(span, ROLE) == Some("closure") && text(span, FILE) == text(dispatcher, FILE);
            if is_closure || own.has(&span["spanId"]) {
                own.0
                    .extend([span["spanId"].clone(), span["parentSpanId"].clone()]);
            }
        }
        own.0.remove(&dispatcher["parentSpanId"]);
        own
    }

    fn has(&self, id: &Value) -> bool {
        self.0.contains(id)
    }

    fn callee(&self, span: &Value) -> Option<String> {
        function(span).filter(|_| self.has(&span["parentSpanId"]) && !self.has(&span["spanId"]))
    }
}

impl ViewCalls {
    /// Adds a line of a recording.
    pub(crate) fn add(&mut self, line: &str) -> Option<()> {
        let mut request: Value = serde_json::from_str(line).ok()?;
        let spans = request.pointer_mut(SPANS)?.as_array_mut()?;
        chain::flatten(spans);
        let spans = &*spans;
        let view = spans.iter().find(|span| text(span, ROLE) == Some("view"))?;
        let route = spans.first()?["name"].to_string();

        let mut below: BTreeMap<Option<&str>, usize> = BTreeMap::new();
        for span in spans.iter().rev() {
            let own = below.get(&span["spanId"].as_str()).copied().unwrap_or(0);
            *below.entry(span["parentSpanId"].as_str()).or_default() += own + 1;
        }
        let callees = self
            .callees
            .entry(function(view)?)
            .or_default()
            .entry(route)
            .or_default();
        let own = OwnSpans::of(view, spans);
        let mut called = BTreeSet::new();
        for span in spans {
            if let Some(function) = own.callee(span) {
                let is_folded = text(span, "record.calls").is_some_and(|calls| calls != "1");
                if !called.insert(function.clone()) || is_folded {
                    self.repeated.insert(function.clone());
                }

                let most = callees.entry(function).or_default();
                *most = below
                    .get(&span["spanId"].as_str())
                    .copied()
                    .unwrap_or(0)
                    .max(*most);
            }
        }
        Some(())
    }

    pub(crate) fn into_dispatchers(self) -> Dispatchers {
        let with_many_routes = self
            .callees
            .into_iter()
            .filter(|(_, routes)| routes.len() >= ROUTES_MIN);
        let dispatchers = with_many_routes.map(|(function, routes)| {
            let mut shares: BTreeMap<&String, usize> = BTreeMap::new();
            for callee in routes.values().flat_map(Callees::keys) {
                *shares.entry(callee).or_default() += 1;
            }
            let views = routes.values().filter_map(|callees| {
                let own = callees.iter().filter(|(callee, _)| {
                    shares[callee] * 2 <= routes.len() && !self.repeated.contains(*callee)
                });
                let (view, _) = own.min_by_key(|(callee, spans)| (Reverse(**spans), shares[callee]))?;
                Some(view.clone())
            });
            (function, BTreeSet::from_iter(views))
        });
        Dispatchers(
            dispatchers
                .filter(|(_, views)| views.len() >= ROUTES_MIN)
                .collect(),
        )
    }
}

impl Dispatchers {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a line with its real view, if a dispatcher has called one. The other callees become middleware.
    pub(crate) fn with_real_view(&self, line: &str) -> Option<String> {
        let mut request: Value = serde_json::from_str(line).ok()?;
        let spans = request.pointer_mut(SPANS)?.as_array_mut()?;
        let dispatcher = spans
            .iter()
            .find(|span| text(span, ROLE) == Some("view"))?
            .clone();
        let views = self.0.get(&function(&dispatcher)?)?;

        chain::flatten(spans);
        let own = OwnSpans::of(&dispatcher, spans);
        let is_view = |span: &Value| own.callee(span).is_some_and(|function| views.contains(&function));
        let view = spans.iter().find(|span| is_view(span))?.clone();
        for span in &mut *spans {
            if own.has(&span["spanId"]) {
                span["attributes"] = json!([]);
                set(span, ROLE, "framework");
            } else if own.callee(span).is_some() {
                let role = if is_view(span) { "view" } else { "middleware" };
                set(span, ROLE, role);
            }
        }
        set(spans.first_mut()?, "record.file", text(&view, FILE)?);
        Some(format!("{request}\n"))
    }
}

/// Returns nothing for a statement, and for Python, whose frameworks tell the real view.
fn function(span: &Value) -> Option<String> {
    let is_call = text(span, "db.system.name").is_none();
    let file = text(span, FILE).filter(|file| is_call && file.rsplit('.').next() != Some("py"))?;
    Some(format!("{file}:{}", text(span, "code.line.number")?))
}

/// OTLP writes integers as text too.
fn text<'s>(span: &'s Value, key: &str) -> Option<&'s str> {
    let attribute = span["attributes"]
        .as_array()?
        .iter()
        .find(|attribute| attribute["key"] == key)?;
    attribute["value"].as_object()?.values().next()?.as_str()
}

fn set(span: &mut Value, key: &str, text: &str) {
    let Some(attributes) = span["attributes"].as_array_mut() else {
        return;
    };
    let new = json!({"key": key, "value": {"stringValue": text}});
    match attributes.iter_mut().find(|attribute| attribute["key"] == key) {
        Some(attribute) => *attribute = new,
        None => attributes.push(new),
    }
}
