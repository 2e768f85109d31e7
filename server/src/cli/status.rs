//! `cleave status`: prints what a node runs and what needs attention, on one screen.

use cleave_common::clock::Clock;
use cleave_common::text::escape;
use cleave_protocol::HandlerName;
use cleave_protocol::api::attention::Concern;
use cleave_protocol::api::handlers::{Handler, HandlerState};
use cleave_protocol::api::placement::PlacementStatus;
use cleave_protocol::api::{OtlpExport, Status, endpoints};
use cleave_protocol::format::{age, count, plural};
use serde::Serialize;

use super::Remote;
use super::error::Error;

/// Text below the options of `cleave status`.
pub(super) const NOTES: &str = "\
The exit code is 0 if the node responds, even if something needs attention.

EXAMPLES:
  cleave status
  cleave status --json    for scripts; `attention` is empty if all is well";

/// Output of `--json`.
#[derive(Serialize)]
struct Summary {
    #[serde(flatten)]
    status: Status,
    placement: PlacementStatus,
    handlers: usize,
    handlers_serving: usize,
    nodes: usize,
    /// `None` if that is not known.
    queues: Option<usize>,
    /// Problems, and temporary states that are easy to forget.
    attention: Vec<String>,
}

pub(super) async fn run(remote: &Remote) -> Result<(), Error> {
    let client = remote.client();
    let status = client.fetch(&endpoints::STATUS).await?;
    let mut placement = client.fetch(&endpoints::PLACEMENT).await?;
    let handlers = client.fetch(&endpoints::HANDLERS).await?.items;
    let nodes = client.fetch(&endpoints::NODES).await?.items;
    // This fails if no engine answers, which the list below says.
    let queues = client.fetch(&endpoints::QUEUES).await.ok();
    let attention = attention(client.fetch(&endpoints::ATTENTION).await?.items, &handlers);
    // The placement keeps the group of a removed handler for its return, and replicas that its mode does not run.
    let is_known = |name: &HandlerName| handlers.iter().any(|handler| handler.name == *name);
    let groups = &mut placement.actual.groups;
    groups.iter_mut().for_each(|group| group.retain(is_known));
    groups.retain(|group| !group.is_empty());
    let has_replicas = |name: &HandlerName| {
        placement
            .handlers
            .get(name)
            .is_some_and(|place| place.desired_nodes.len() > 1)
    };
    placement.actual.replicas.retain(|name, _| has_replicas(name));

    let serving = handlers
        .iter()
        .filter(|handler| matches!(handler.state, HandlerState::Serving));
    let summary = Summary {
        handlers: handlers.len(),
        handlers_serving: serving.count(),
        nodes: nodes.len(),
        queues: queues.map(|queues| queues.items.len()),
        status,
        placement,
        attention,
    };
    remote.print(&summary, &text(&summary, client.server()))
}

/// Adds the handlers that have recovered between the two requests, so that the list explains the count of those that serve.
fn attention(mut concerns: Vec<Concern>, handlers: &[Handler]) -> Vec<String> {
    for earlier in handlers.iter().filter_map(Concern::about_handler) {
        let is_known = |known: &Concern| known.kind == earlier.kind && known.name == earlier.name;
        if !concerns.iter().any(is_known) {
            concerns.push(earlier);
        }
    }
    concerns.iter().map(ToString::to_string).collect()
}

fn text(summary: &Summary, server: &str) -> String {
    let status = &summary.status;
    let mut text = format!(
        "Cleave {} at {server}, up for {}\n\ningress    {}\ndata       {}\nplacement  {}\nhandlers   {} of {} serving, \
         on {}\nqueues     {}\nsampling   {}\n",
        status.version,
        age(Clock::system().now_ms().saturating_sub(status.started_unix_ms)),
        status
            .ingress_url
            .clone()
            .unwrap_or_else(|| format!("http://{}", status.ingress)),
        status.data,
        summary.placement.actual,
        summary.handlers_serving,
        summary.handlers,
        plural(summary.nodes as u64, "node", "nodes"),
        summary
            .queues
            .map_or_else(|| "?".to_owned(), |queues| queues.to_string()),
        status.sampling,
    );
    if let Some(export) = status.otlp.as_ref().and_then(|otlp| otlp.export.as_ref()) {
        text.push_str(&export_lines(export));
    }
    text.push('\n');

    if let Some(experiment) = &status.experiment {
        text.push_str(&format!("Experiment: {}\n\n", escape(&experiment.to_string())));
    }

    text.push_str(if summary.attention.is_empty() {
        "Nothing needs attention.\n"
    } else {
        "Needs attention:\n"
    });
    for line in &summary.attention {
        text.push_str(&format!("  {}\n", escape(line)));
    }
    text
}

fn export_lines(export: &OtlpExport) -> String {
    let mut lines = format!(
        "export     {}: {} sent, {} waiting, {} dropped\n",
        escape(&export.to),
        plural(export.sent, "span", "spans"),
        count(export.waiting),
        count(export.dropped),
    );
    if let Some(error) = &export.error {
        lines.push_str(&format!(
            "           the last attempt failed: {}\n",
            escape(error)
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_export_shows_its_counts_and_its_error_as_text() {
        let export = OtlpExport {
            to: "http://collector".to_owned(),
            sent: 1,
            waiting: 2,
            dropped: 3,
            error: Some("refused\nby it".to_owned()),
        };

        assert_eq!(
            Vec::from_iter(export_lines(&export).lines().map(str::trim)),
            [
                "export     http://collector: 1 span sent, 2 waiting, 3 dropped",
                "the last attempt failed: refused\\nby it"
            ]
        );
    }
}
