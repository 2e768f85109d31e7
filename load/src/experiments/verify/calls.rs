//! `CallCounts`: how often handlers called each other during a request, from its trace.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cleave_load_analysis::statements::TracedStatements;
use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::{HandlerName, SpanKind};

use super::replay::Exchange;
use crate::node::api::Api;

/// Time to wait for the spans of a replay.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Number of calls by caller and function, such as `checkout -> shop:payment/payment.charge`.
pub(super) type CallCounts = BTreeMap<String, u32>;

/// Counts the calls of all requests with a complete trace. Adds the traces of them and of their messages to `statements`.
pub(super) async fn read(api: &Api, exchanges: &mut [Exchange], statements: &mut TracedStatements) {
    let deadline = Instant::now() + WAIT_MAX;
    for exchange in exchanges {
        let Some(id) = exchange.trace_id else { continue };
        let Some(trace) = api.complete_trace(id, deadline).await else {
            continue;
        };
        exchange.calls = Some(count(&trace));
        // A consumer that has not run by now must not use up the time of the other requests.
        statements.add_request(&trace, &api.message_traces(&trace, Instant::now()).await);
    }
}

fn count(trace: &TraceDetail) -> CallCounts {
    let mut calls = CallCounts::new();
    for span in trace.spans.iter().map(|row| &row.span) {
        if matches!(span.kind, SpanKind::Client | SpanKind::Producer)
            && span.handler != HandlerName::ingress()
            && !span.is_connection()
        {
            *calls
                .entry(format!("{} -> {}", span.handler, span.name))
                .or_default() += 1;
        }
    }
    calls
}
