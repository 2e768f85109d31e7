//! `Activity`: prints the log lines of a project's handlers and their traces as they arrive.

use cleave_common::text::escape;
use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::traces::TraceSummary;

use crate::cli::client::Client;
use crate::cli::error::{Error, failed};
use crate::cli::logs::Tail;
use crate::cli::output::{duration, log_text, prefixed, print};
use crate::cli::trace::causes;

/// Maximum number of traces that are printed at once. Under load, the newest ones are sufficient.
const TRACES_MAX: usize = 3;

/// What handlers do while they are developed.
pub(super) struct Activity<'s> {
    pub(super) client: &'s Client,
    pub(super) handlers: &'s [HandlerName],
}

impl Activity<'_> {
    /// Runs until it is dropped, or until the node closes the connection.
    pub(super) async fn print(&self) -> Result<(), Error> {
        tokio::try_join!(self.print_lines(), self.print_traces())?;
        Err(failed!("the node closed the connection; is it shutting down?"))
    }

    async fn print_lines(&self) -> Result<(), Error> {
        let logs = match self.handlers {
            [handler] => endpoints::LOGS.with("handler", handler),
            _ => endpoints::LOGS,
        };
        Tail::start(self.client, logs)
            .await?
            .follow(|lines| {
                let text: String = lines
                    .iter()
                    .map(|line| &line.record)
                    .filter(|record| self.handlers.contains(&record.handler))
                    .map(|record| match self.handlers {
                        [_] => format!("  | {}\n", log_text(&record.message)),
                        _ => format!("  {} | {}\n", record.handler, log_text(&record.message)),
                    })
                    .collect();
                print(&text)
            })
            .await
    }

    async fn print_traces(&self) -> Result<(), Error> {
        let mut events = self.client.events().await?;
        while let Some((name, data)) = events.next_event().await? {
            let traces = crate::cli::trace::new_traces(&name, &data)?;
            let own: Vec<_> = traces
                .iter()
                .filter(|trace| self.handlers.iter().any(|own| trace.handlers.contains(own)))
                .collect();
            let mut text = String::new();
            for trace in &own[own.len().saturating_sub(TRACES_MAX)..] {
                text.push_str(&self.line(trace));
                text.push_str(&self.stack_traces(trace).await);
            }
            if !text.is_empty() {
                print(&text)?;
            }
        }
        Ok(())
    }

    /// Returns the stacks of the failed calls of a trace.
    async fn stack_traces(&self, trace: &TraceSummary) -> String {
        if trace.errors == 0 {
            return String::new();
        }

        let detail = self.client.fetch(&endpoints::TRACE.at(trace.trace_id)).await;
        let stacks = detail
            .map(|detail| causes::stack_traces(&detail.spans))
            .unwrap_or_default();
        let lines = stacks.lines().filter(|line| !line.is_empty());
        lines.map(|line| format!("    {line}\n")).collect()
    }

    fn line(&self, trace: &TraceSummary) -> String {
        let status = prefixed(" ", trace.http_status);
        let outcome = prefixed(", ", trace.describe_outcome());
        let failure = trace
            .error
            .as_deref()
            .map_or_else(String::new, |error| format!("    {}\n", log_text(error)));
        format!(
            "  {}{status} in {}{outcome}: {}/traces/{}\n{failure}",
            escape(&trace.name),
            duration(trace.duration_ns),
            self.client.server(),
            trace.trace_id
        )
    }
}
