//! `RecentRequests`: the last GET requests and manual calls, with which a load test needs no scenario.
//!
//! They exist only in memory, and a request with a token in its path or its query is not kept at all.
//! They have no headers and no values that seem secret, and a call is shown only to its user.
//! Queries from other machines have no values at all, because a run stores its requests.

use std::collections::VecDeque;
use std::time::Instant;

use cleave_common::secrets::Secrets;
use cleave_ingress::ServedPages;
use cleave_load_model::secrets::{REDACTED, without_secret_parameters, without_secret_values};
use cleave_protocol::TraceId;
use cleave_protocol::api::load_requests::{CalledFunction, RequestLine, is_static_file};
use cleave_protocol::url::looks_like_token;
use parking_lot::Mutex;

/// Most GET requests, and most calls.
const REQUESTS_MAX: usize = 48;
/// Longest path or arguments, in bytes.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// Both lists have the newest first.
#[derive(Default)]
pub struct RecentRequests {
    pages: Mutex<VecDeque<RecentRequest>>,
    calls: Mutex<VecDeque<RecentRequest>>,
}

#[derive(Clone)]
pub(crate) struct RecentRequest {
    pub(crate) line: RequestLine,
    pub(crate) trace_id: TraceId,
    pub(crate) noted_at: Instant,
    name: String,
    /// Who made the call, unless that was a program on this machine.
    user: Option<String>,
}

/// A manual call that has succeeded.
pub(crate) struct ManualCall<'c> {
    pub(crate) called: CalledFunction,
    /// JSON with the parameters by name.
    pub(crate) arguments: &'c str,
    pub(crate) trace_id: TraceId,
    pub(crate) user: Option<&'c str>,
}

impl RecentRequests {
    /// Returns true if arguments of this size are kept.
    pub(crate) fn has_room_for(bytes: usize) -> bool {
        bytes <= TEXT_BYTES_MAX
    }

    pub(crate) fn note_call(&self, call: ManualCall<'_>, secrets: &Secrets) {
        if let Ok(arguments) =
            serde_json::from_str(&without_secret_values(&secrets.replace(call.arguments, REDACTED)))
        {
            let line = RequestLine::Call {
                called: call.called,
                arguments,
            };
            insert(&self.calls, line, call.trace_id, call.user);
        }
    }

    /// Returns the GET requests, and then the calls of this user.
    pub(crate) fn list(&self, user: Option<&str>) -> Vec<RecentRequest> {
        let mut all = Vec::from(self.pages.lock().clone());
        all.extend(
            self.calls
                .lock()
                .iter()
                .filter(|call| call.user.as_deref() == user)
                .cloned(),
        );
        all
    }
}

impl ServedPages for RecentRequests {
    fn note(&self, path: &str, is_local: bool, trace_id: TraceId, secrets: &Secrets) {
        if Self::has_room_for(path.len())
            && secrets.redact(path) == path
            && !path.split(['/', '?', '&', '=', ';']).any(looks_like_token)
            && let Some(line) = without_secret_parameters(path, !is_local).map(RequestLine::Get)
            && !is_static_file(&line.name())
        {
            insert(&self.pages, line, trace_id, None);
        }
    }
}

/// Adds a request in place of the one that differs only in its query or its arguments, or else of the oldest.
fn insert(list: &Mutex<VecDeque<RecentRequest>>, line: RequestLine, trace_id: TraceId, user: Option<&str>) {
    let name = line.name();
    let user = user.map(str::to_owned);

    let mut list = list.lock();
    list.retain(|known| known.name != name || known.user != user);
    list.push_front(RecentRequest {
        line,
        trace_id,
        noted_at: Instant::now(),
        name,
        user,
    });
    list.truncate(REQUESTS_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(recent: &RecentRequests, user: Option<&str>) -> Vec<String> {
        recent
            .list(user)
            .iter()
            .map(|request| request.line.to_string())
            .collect()
    }

    #[test]
    fn pages_keep_their_last_query_without_secrets() {
        let recent = RecentRequests::default();
        for path in [
            "/a?n=1",
            "/b?api_key=k&n=2&s=eyJhbG",
            "/reset/Qm7xK2pLw9ZtR4vB8nYc3HdF",
            "/reset?t=Qm7xK2pLw9ZtR4vB8nYc3HdF",
            "/reset?Qm7xK2pLw9ZtR4vB8nYc3HdF",
            "/site.css",
            "/c/hunter2",
            "/d/eyJhbG",
            "/a?n=3",
        ] {
            recent.note(path, true, TraceId(1), &Secrets::new(["hunter2"]));
        }
        recent.note("/e?mail=ann", false, TraceId(1), &Secrets::NONE);
        assert_eq!(
            lines(&recent, None),
            [
                "GET /e?mail=[redacted]",
                "GET /a?n=3",
                "GET /b?api_key=[redacted]&n=2&s=[redacted]"
            ]
        );
    }

    #[test]
    fn calls_have_no_secrets_belong_to_their_user_and_outlast_many_pages() {
        let recent = RecentRequests::default();
        let call = ManualCall {
            called: "users log-in".parse().unwrap(),
            arguments: r#"{"a":"eyJhbG","b":"hunter2","name":"ann","password":"x"}"#,
            trace_id: TraceId(1),
            user: Some("ann"),
        };
        recent.note_call(call, &Secrets::new(["hunter2"]));
        for page in 0..2 * REQUESTS_MAX {
            recent.note(&format!("/{page}"), true, TraceId(1), &Secrets::NONE);
        }

        assert_eq!(
            lines(&recent, Some("ann"))[REQUESTS_MAX..],
            [r#"users log-in {"a":"[redacted]","b":"[redacted]","name":"ann","password":"[redacted]"}"#]
        );
        assert_eq!(
            [Some("bob"), None].map(|user| lines(&recent, user).len()),
            [REQUESTS_MAX; 2]
        );
    }
}
