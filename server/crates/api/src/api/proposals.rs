//! `load-tests/proposals`: the requests with which some handlers can be measured.
//!
//! Requests that the node has served come first, and their traces say which handlers they reach and whether they have
//! effects. For examples, imports and earlier calls say which they may reach. A request has no effects if a trace of the
//! present versions shows that, or if its handlers have no means to cause any.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Extension;
use cleave_call::json::example_arguments;
use cleave_protocol::api::Page;
use cleave_protocol::api::canaries::CanaryState;
use cleave_protocol::api::handlers::{Export, Handler, HandlerState, NextStepKind};
use cleave_protocol::api::load_requests::{
    CalledFunction, Effects, Proposal, ProposalSource, ProposalsQuery, RequestLine,
};
use cleave_protocol::builtin::program::is_run;
use cleave_protocol::{HandlerName, Span};
use http::Uri;

use super::extract::QueryParams;
use super::map::parse_names;
use super::{AppState, JsonResult, single_page};
use crate::access_guard::Visitor;
use crate::handler_effects::{Deployed, sends_http};
use crate::recent_requests::RecentRequest;
use crate::{ApiError, Context, trace_effects};

/// Most proposals from each source.
const PER_SOURCE_MAX: usize = 6;
/// Time after a request in which its spans may still arrive from other nodes, or wait for tail sampling.
const ARRIVAL_MAX: Duration = Duration::from_secs(3);
const ARRIVAL_PAUSE: Duration = Duration::from_millis(50);

struct Candidate {
    line: RequestLine,
    source: ProposalSource,
    handlers: BTreeSet<HandlerName>,
    /// What a trace of the present versions shows.
    traced: Effects,
    /// True if no handler that it can reach has the means for an effect.
    is_harmless: bool,
}

impl Candidate {
    fn effects(&self) -> Effects {
        match self.traced {
            Effects::Unknown if self.is_harmless => Effects::None,
            traced => traced,
        }
    }
}

pub(super) async fn list(
    app: AppState,
    Extension(visitor): Extension<Visitor>,
    QueryParams(query): QueryParams<ProposalsQuery>,
) -> JsonResult<Page<Proposal>> {
    let all = app.home.handlers();
    let canaries = app.home.canaries().into_iter();
    let running = canaries.filter(|canary| canary.state == CanaryState::Running);
    let deployed = Deployed::new(&all, running.map(|canary| canary.handler).collect());
    let with_data_folder = all
        .iter()
        .filter(|handler| handler.grants.data_folder.is_some())
        .map(|handler| handler.name.clone())
        .collect();

    let mut handlers = all.clone();
    handlers.retain(|handler| handler.state == HandlerState::Serving);
    let serving = BTreeSet::from_iter(handlers.iter().map(|handler| handler.name.clone()));
    let wanted = parse_names(query.handlers.as_deref().unwrap_or_default())?;
    let wanted = if wanted.is_empty() { &serving } else { &wanted };

    let is_asked = |line: &RequestLine| {
        query
            .request
            .as_ref()
            .is_none_or(|asked| *asked == line.to_string())
    };

    let mut candidates = Vec::new();
    for request in app.recent_requests.list(visitor.user_name()) {
        if matches!(request.line, RequestLine::Call { .. }) || is_asked(&request.line) {
            candidates.push(of_recent(&app, request, &deployed, &with_data_folder).await?);
        }
    }
    candidates.extend(examples(&app, &handlers, &deployed));
    for candidate in &mut candidates {
        candidate.handlers.retain(|name| serving.contains(name));
        if let RequestLine::Call { called, .. } = &mut candidate.line {
            shorten(called, &handlers);
        }
    }
    candidates.retain(|candidate| is_asked(&candidate.line));
    Ok(single_page(select(candidates, wanted)))
}

/// Returns the best candidates of each source. The stable sort keeps newer requests before older ones.
fn select(mut candidates: Vec<Candidate>, wanted: &BTreeSet<HandlerName>) -> Vec<Proposal> {
    // A call of a function behind a web handler would bypass the calls whose cost is the question.
    let pages = candidates
        .iter()
        .filter(|one| one.source == ProposalSource::StartPage);
    let of_pages = Vec::from_iter(pages.map(|page| page.handlers.clone()));
    let is_inner = |one: &Candidate| {
        of_pages
            .iter()
            .any(|all| one.handlers.len() < all.len() && one.handlers.is_subset(all))
    };
    candidates.retain(|one| one.source != ProposalSource::Example || !is_inner(one));

    // A start page with a trace has shown what it reaches and does. Without one, it is still worth a try.
    let lines_of = |is_wanted: fn(&Candidate) -> bool| -> Vec<RequestLine> {
        let wanted = candidates.iter().filter(|one| is_wanted(one));
        wanted.map(|one| one.line.clone()).collect()
    };
    let traced = lines_of(|one| one.source == ProposalSource::Served && one.traced != Effects::Unknown);
    let start_pages = lines_of(|one| one.source == ProposalSource::StartPage);
    candidates.retain(|one| match one.source {
        ProposalSource::Served => traced.contains(&one.line) || !start_pages.contains(&one.line),
        _ => !traced.contains(&one.line),
    });

    candidates.retain(|candidate| !candidate.handlers.is_disjoint(wanted));
    candidates.sort_by_key(|one| (one.source, one.effects(), Reverse(one.handlers.len())));
    let mut names = BTreeSet::new();
    candidates.retain(|candidate| names.insert(candidate.line.to_string()));

    let by_source = candidates.chunk_by(|a, b| a.source == b.source);
    let best = by_source.flat_map(|alike| alike.iter().take(PER_SOURCE_MAX));
    best.map(|candidate| Proposal {
        request: candidate.line.to_string(),
        source: candidate.source,
        handlers: candidate.handlers.iter().cloned().collect(),
        effects: candidate.effects(),
    })
    .collect()
}

/// Returns the stored spans of a request, and their effects. The user may have sent it a moment ago, so this waits for them.
async fn judge(
    context: &Context,
    request: &RecentRequest,
    with_data_folder: &BTreeSet<HandlerName>,
) -> Result<(Vec<Span>, Effects), ApiError> {
    loop {
        let may_grow = request.noted_at.elapsed() < ARRIVAL_MAX;
        if may_grow {
            context.traces.wait_for_writer().await?;
        }

        let trace = context.traces.get(request.trace_id).await?;
        let is_cut = trace.as_ref().is_some_and(|trace| trace.truncated > 0);
        let rows = trace.into_iter().flat_map(|trace| trace.spans);
        let spans: Vec<Span> = rows.map(|row| row.span).collect();
        match trace_effects::of_spans(&spans, with_data_folder) {
            Effects::None if is_cut => return Ok((spans, Effects::Unknown)),
            Effects::Unknown if may_grow => tokio::time::sleep(ARRIVAL_PAUSE).await,
            effects => return Ok((spans, effects)),
        }
    }
}

async fn of_recent(
    context: &Context,
    request: RecentRequest,
    deployed: &Deployed<'_>,
    with_data_folder: &BTreeSet<HandlerName>,
) -> Result<Candidate, ApiError> {
    let (spans, effects) = judge(context, &request, with_data_folder).await?;
    let start_unix_ns = spans.iter().map(|span| span.start_unix_ns).min();
    let start_unix_ms = start_unix_ns.unwrap_or_default() / 1_000_000;
    // The callee of a queued call runs in another trace.
    let handlers: BTreeSet<HandlerName> = spans
        .into_iter()
        .flat_map(|span| [Some(span.handler), span.peer])
        .flatten()
        .collect();

    let entries = entries(context, &request.line);
    let (shown, others): (Vec<&HandlerName>, Vec<&HandlerName>) = entries
        .iter()
        .partition(|entry| deployed.is_shown_by(entry, &handlers, start_unix_ms));
    let is_present = !shown.is_empty() && others.iter().all(|entry| deployed.is_harmless(entry));

    Ok(Candidate {
        source: match request.line {
            RequestLine::Get(_) => ProposalSource::Served,
            RequestLine::Send { .. } | RequestLine::Call { .. } => ProposalSource::Called,
        },
        line: request.line,
        handlers,
        traced: if is_present { effects } else { Effects::Unknown },
        is_harmless: entries.iter().all(|entry| deployed.is_harmless(entry)),
    })
}

/// Returns the handlers that can get a request. A line does not say under which host name it is sent.
fn entries(context: &Context, line: &RequestLine) -> BTreeSet<HandlerName> {
    match line {
        RequestLine::Get(path) | RequestLine::Send { path, .. } => context.ingress_routes.handlers_of(path),
        RequestLine::Call { called, .. } => handler_of(called).parse().into_iter().collect(),
    }
}

/// The owner of a proposed function is `HANDLER@INTERFACE`.
fn handler_of(called: &CalledFunction) -> &str {
    called.owner.split('@').next().unwrap_or_default()
}

/// Returns the start page and the functions of each handler.
fn examples(context: &Context, handlers: &[Handler], deployed: &Deployed<'_>) -> Vec<Candidate> {
    let edges = context.edges.snapshot();
    let mut callees: BTreeMap<&HandlerName, Vec<&HandlerName>> = BTreeMap::new();
    for edge in &edges {
        callees.entry(&edge.caller).or_default().push(&edge.callee);
    }
    for handler in handlers {
        let own = callees.entry(&handler.name).or_default();
        own.extend(handler.providers());
        if handler.http && sends_http(handler) {
            own.extend(
                handlers
                    .iter()
                    .filter(|other| other.http)
                    .map(|other| &other.name),
            );
        }
    }

    let mut candidates = Vec::new();
    // Only the parts of a file can call its inner parts.
    for handler in handlers.iter().filter(|handler| handler.part_of.is_none()) {
        let reached = reachable(&handler.name, &callees);
        let functions = handler.exports.iter().flat_map(|export| {
            let functions = export.functions.iter();
            functions.filter_map(|function| example_call(context, handler, export, &function.name))
        });
        let calls = functions
            .take(PER_SOURCE_MAX)
            .map(|line| (line, ProposalSource::Example));
        let page = start_page(context, handler).map(|line| (line, ProposalSource::StartPage));
        candidates.extend(page.into_iter().chain(calls).map(|(line, source)| {
            Candidate {
                is_harmless: entries(context, &line)
                    .iter()
                    .all(|entry| deployed.is_harmless(entry)),
                line,
                source,
                handlers: reached.clone(),
                traced: Effects::Unknown,
            }
        }));
    }
    candidates
}

fn reachable(
    start: &HandlerName,
    callees: &BTreeMap<&HandlerName, Vec<&HandlerName>>,
) -> BTreeSet<HandlerName> {
    let mut reached = BTreeSet::new();
    let mut waiting = vec![start];
    while let Some(name) = waiting.pop() {
        if reached.insert(name.clone()) {
            waiting.extend(callees.get(name).into_iter().flatten());
        }
    }
    reached
}

fn start_page(context: &Context, handler: &Handler) -> Option<RequestLine> {
    let detail = handler.http.then(|| context.home.handler(&handler.name))??;
    let step = detail
        .handler
        .next_steps
        .into_iter()
        .find(|step| step.kind == NextStepKind::Open)?;
    Some(RequestLine::get(step.code?.parse::<Uri>().ok()?.path()))
}

/// Returns `None` for a function that JSON cannot call.
fn example_call(
    context: &Context,
    handler: &Handler,
    export: &Export,
    function: &str,
) -> Option<RequestLine> {
    // A library can also be a program, which does nothing.
    if is_run(&export.interface) && !handler.is_entry_point() {
        return None;
    }

    let found = context
        .home
        .function(Some(&handler.name), &export.interface, function)?;
    let arguments = match found.ty.params.as_slice() {
        _ if found.ty.remote_call_obstacle().is_some() => return None,
        [] => String::new(),
        _ => example_arguments(&found.ty)?,
    };
    format!("{}@{} {function} {arguments}", handler.name, export.interface)
        .parse()
        .ok()
}

/// Leaves out the interface of `HANDLER@INTERFACE`, if the handler has only one function of this name.
fn shorten(called: &mut CalledFunction, handlers: &[Handler]) {
    let name = handler_of(called);
    let own = handlers.iter().filter(|handler| handler.name.as_str() == name);
    let functions = own
        .flat_map(|handler| &handler.exports)
        .flat_map(|export| &export.functions);
    if functions
        .filter(|function| function.name == called.function)
        .count()
        == 1
    {
        called.owner = name.to_owned();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> BTreeSet<HandlerName> {
        text.split(' ').map(|name| name.parse().unwrap()).collect()
    }

    #[test]
    fn function_behind_a_web_handler_gets_no_example() {
        let candidates = [
            ("GET /", ProposalSource::Served, "router"),
            ("GET /", ProposalSource::StartPage, "router pricer"),
            ("pricer price 7", ProposalSource::Called, "pricer"),
            ("pricer price 1", ProposalSource::Example, "pricer"),
            ("batch run", ProposalSource::Example, "batch pricer"),
        ]
        .map(|(line, source, handlers)| Candidate {
            line: line.parse().unwrap(),
            source,
            handlers: names(handlers),
            traced: Effects::None,
            is_harmless: false,
        });

        let selected = select(candidates.into(), &names("pricer"));
        let requests = Vec::from_iter(selected.iter().map(|one| one.request.as_str()));
        assert_eq!(requests, ["pricer price 7", "batch run"]);
    }
}
