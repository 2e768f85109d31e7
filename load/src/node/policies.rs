//! Names the sides of a comparison of policies, and counts what the policies decide.

use cleave_protocol::HandlerName;
use cleave_report::format;

use crate::node::api::Api;
use crate::node::query_counter::wait_for_reports;

/// Appends the setting of the policies to the name of a side: `apart without policies`.
pub fn side_name(name: &str, policies: Option<bool>) -> String {
    match policies {
        None => name.to_owned(),
        Some(true) => format!("{name} with policies"),
        Some(false) => format!("{name} without policies"),
    }
}

/// Counts the failed calls that went to a fallback. The answers of their requests look like any other.
#[derive(Debug, Default)]
pub struct FallbackCounter<'c> {
    /// Handlers whose calls count. If empty, all count.
    callees: &'c [HandlerName],
    before: Option<u64>,
}

impl<'c> FallbackCounter<'c> {
    /// Takes the first reading, if the target has an API.
    pub async fn start(api: Option<&Api>, callees: &'c [HandlerName]) -> Self {
        let Some(api) = api else { return Self::default() };
        let before = total(api, callees).await;
        Self { callees, before }
    }

    /// Returns the number since the start, or `None` if it is unknown. Call it after the last request.
    pub async fn count(self, api: &Api) -> Option<u64> {
        let before = self.before?;
        if total(api, self.callees).await? == before {
            return Some(0);
        }
        wait_for_reports(api).await.ok()?;
        total(api, self.callees).await?.checked_sub(before)
    }

    /// Returns a remark for a report if there were any.
    pub async fn note(self, api: &Api) -> Option<String> {
        let count = self.count(api).await.filter(|count| *count > 0)?;
        Some(format!(
            "{} went to a fallback, so some responses took less work than usual",
            format::plural(count, "failed call", "failed calls")
        ))
    }
}

async fn total(api: &Api, callees: &[HandlerName]) -> Option<u64> {
    let edges = api
        .edges()
        .await
        .ok()?
        .into_iter()
        .filter(|edge| callees.is_empty() || callees.contains(&edge.callee));
    let counts = edges.filter_map(|edge| Some(edge.policy_status?.decisions.fallback));
    Some(counts.sum())
}
