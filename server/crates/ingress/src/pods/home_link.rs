//! `HomeLink`: what the requests of a pod ask home, and what they tell it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cleave_common::histogram::{bucket, upper};
use cleave_common::secrets::Secrets;
use cleave_protocol::{InvalidInput, Outcome, TraceId};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::Value;

use super::{Report, Wanted};
use crate::ServedPages;

/// Maximum time for which a client waits until home has removed the secrets from its error.
const REDACTION_TIMEOUT: Duration = Duration::from_secs(1);
/// What replaces a text that may contain a secret.
const WITHHELD: &str = "[withheld while the home node is away]";
/// Maximum number of pages in a report.
const PAGES_MAX: usize = 8;
/// Maximum length of the path of such a page, in bytes.
const PATH_BYTES_MAX: usize = 1_024;

/// Returns home's item of the ingress with this name.
pub type Fetch = Box<dyn Fn(String) -> BoxFuture<'static, Result<Bytes, InvalidInput>> + Send + Sync>;

/// The part of a pod's ingress that outlasts its settings.
pub struct HomeLink {
    pub(super) fetch: Fetch,
    has_secrets: AtomicBool,
    report: Mutex<Report>,
}

impl HomeLink {
    pub(super) fn new(fetch: Fetch) -> Self {
        Self {
            fetch,
            has_secrets: AtomicBool::new(true),
            report: Mutex::default(),
        }
    }

    /// Counts anew for another home process, which would otherwise take all earlier requests for a burst.
    pub(super) fn follow(&self, start_id: &str, has_secrets: bool) {
        self.has_secrets.store(has_secrets, Ordering::Relaxed);
        let mut report = self.report.lock();
        if report.start_id != start_id {
            *report = Report {
                start_id: start_id.to_owned(),
                ..Report::default()
            };
        }
    }

    pub(crate) fn count_request(&self, latency: Duration, outcome: Outcome) {
        let key = (outcome, upper(bucket(latency.as_nanos() as u64)));
        let mut report = self.report.lock();
        match report.position(key) {
            Ok(at) => report.requests[at].1 += 1,
            Err(at) => report.requests.insert(at, (key, 1)),
        }
    }

    pub(crate) fn count_refusal(&self) {
        self.report.lock().refusals += 1;
    }

    pub(super) fn next_report(&self) -> Report {
        let mut report = self.report.lock();
        report.number += 1;
        let next = report.clone();
        report.pages.clear();
        next
    }

    /// Returns a function's error without secrets. If home does not answer, only its structure and its `case` remain.
    pub(crate) async fn redact(&self, mut error: Value, case: Option<&str>) -> Value {
        let is_only_case = case.is_some() && error.as_str() == case;
        if is_only_case || !self.has_secrets.load(Ordering::Relaxed) {
            return error;
        }

        let asking = (self.fetch)(Wanted::Redacted(error.clone()).name());
        if let Ok(Ok(answer)) = tokio::time::timeout(REDACTION_TIMEOUT, asking).await
            && let Ok(redacted) = serde_json::from_slice(&answer)
        {
            return redacted;
        }
        withhold_texts(&mut error);
        error
    }
}

fn withhold_texts(value: &mut Value) {
    match value {
        Value::String(text) => WITHHELD.clone_into(text),
        Value::Array(items) => items.iter_mut().for_each(withhold_texts),
        Value::Object(fields) => fields.values_mut().for_each(withhold_texts),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

impl ServedPages for HomeLink {
    fn note(&self, path: &str, _: bool, trace_id: TraceId, _: &Secrets) {
        let mut report = self.report.lock();
        if report.pages.len() < PAGES_MAX && path.len() <= PATH_BYTES_MAX {
            report.pages.push((path.to_owned(), trace_id));
        }
    }
}
