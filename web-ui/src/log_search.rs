//! `LogSearch`: the filters of the log page, as in the address and in requests.

use cleave_protocol::api::logs::{LogQuery, Severity};
use cleave_protocol::{HandlerName, TraceId};

use crate::period::Period;

/// Search for log lines.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogSearch {
    pub handler: Option<HandlerName>,
    pub trace: Option<TraceId>,
    /// Lowest level.
    pub level: Option<Severity>,
    /// Text in the line.
    pub q: Option<String>,
    pub period: Period,
}

impl LogSearch {
    /// Reads the address parameters. Invalid ones are ignored.
    pub fn parse(parameter: impl Fn(&str) -> Option<String>) -> Self {
        let text = |name: &str| parameter(name).filter(|text| !text.trim().is_empty());
        Self {
            handler: text("handler").and_then(|name| HandlerName::parse_traced(&name).ok()),
            trace: text("trace").and_then(|trace| trace.parse().ok()),
            level: text("level").and_then(|level| Severity::parse(&level)),
            q: text("q"),
            period: Period::parse(&parameter),
        }
    }

    /// Returns the address parameters in a fixed order.
    pub fn parameters(&self) -> Vec<(&'static str, String)> {
        let texts = [
            self.handler.as_ref().map(|name| ("handler", name.to_string())),
            self.trace.map(|trace| ("trace", trace.to_string())),
            self.level.map(|level| ("level", level.as_str().to_owned())),
            self.q.clone().map(|text| ("q", text)),
        ];
        texts
            .into_iter()
            .flatten()
            .chain(self.period.parameters())
            .collect()
    }

    /// Returns the query for the lines that match at this time.
    pub fn query(&self, now_ms: u64) -> LogQuery {
        let (from, to) = self.period.range(now_ms);
        LogQuery {
            handler: self.handler.clone(),
            trace: self.trace,
            level: self.level,
            q: self.q.clone(),
            from,
            to,
            ..LogQuery::default()
        }
    }
}
