//! `SideTraces`: accepts the spans of one side of an experiment, and marks each with the name of the side.
//!
//! Such traces are listed and searched like all others. They are no part of the costs of edges, the typical stages and
//! the exemplars, which describe the handlers of the operator.

use std::time::Duration;

use cleave_call::telemetry::fields;
use cleave_protocol::Span;
use cleave_protocol::span::{Attribute, Value};
use tokio::sync::mpsc;

use crate::Traces;

/// Time in which the spans of the home node are collected. Waking a task for each would cost more than recording it.
const BATCH_WAIT: Duration = Duration::from_millis(50);
/// Maximum number of spans in such a batch.
const BATCH_SPANS_MAX: usize = 8_000;

/// The entrance of a side to the trace store. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct SideTraces {
    traces: Traces,
    marks: Vec<Attribute>,
}

impl Traces {
    /// Returns the entrance for a side. `is_emulated` is true if it emulates a slower network.
    pub fn of_side(&self, name: &str, is_emulated: bool) -> SideTraces {
        let mut marks = vec![(fields::SIDE.into(), Value::Text(name.into()))];
        marks.extend(is_emulated.then(|| (fields::EMULATED.into(), Value::Bool(true))));
        SideTraces {
            traces: self.clone(),
            marks,
        }
    }
}

impl SideTraces {
    /// Accepts spans like [`Traces::ingest`], and removes the secrets from them.
    pub fn ingest(&self, mut spans: Vec<Span>) {
        for span in &mut spans {
            self.traces.0.recorder.redact_span(span);
            // First, because a span with too many attributes loses its last ones.
            span.attributes.splice(..0, self.marks.iter().cloned());
        }
        self.traces.ingest(spans);
    }

    /// Accepts the spans of the side's recorder, until that is dropped or `ended` resolves.
    pub async fn follow(self, mut spans: mpsc::Receiver<Box<Span>>, ended: impl Future<Output = ()>) {
        tokio::pin!(ended);
        loop {
            let mut batch = Vec::new();
            let count = tokio::select! {
                biased;
                count = spans.recv_many(&mut batch, BATCH_SPANS_MAX) => count,
                () = &mut ended => 0,
            };
            if count == 0 {
                return;
            }

            self.ingest(batch.into_iter().map(|span| *span).collect());
            if count < BATCH_SPANS_MAX {
                tokio::time::sleep(BATCH_WAIT).await;
            }
        }
    }
}

/// Returns the name of the side that has recorded a span.
pub(crate) fn side_of(span: &Span) -> Option<&str> {
    span.text_attribute(fields::SIDE).map(AsRef::as_ref)
}
