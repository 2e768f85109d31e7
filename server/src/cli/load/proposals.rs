//! The requests that a node proposes. Pages without effects are sent without a question; others become commands to copy.

use std::collections::BTreeSet;

use cleave_load::node::api::Api;
use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::experiments::ExperimentKind;
use cleave_protocol::api::handlers::{Handler, NextStepKind};
use cleave_protocol::api::load_requests::{Effects, Proposal, ProposalSource, REDACTED, RequestLine};
use cleave_protocol::format::shell_word;
use cleave_report::format::list;
use http::Uri;

use super::compare::next_steps;
use super::{Reach, Requests, repeatable};
use crate::cli::client::Client;
use crate::cli::error::Error;

/// Most calls that a remedy offers.
const CALLS_MAX: usize = 3;
/// Most web handlers whose paths a remedy names.
const PREFIXES_MAX: usize = 6;

/// Returns the proposed GET requests that succeed at `target` without an effect, and reach one of `handlers` if there are any.
pub(super) async fn usable(
    server: &Client,
    target: &str,
    handlers: &[HandlerName],
    reach: Reach,
) -> Result<Requests, Error> {
    let api = Api::new(server);
    api.serving_handlers(handlers).await?;
    refuse_during_comparison(server).await?;
    let mut proposals = api.proposals(handlers).await.map_err(|error| {
        Error::failed(format!(
            "the node proposes no requests ({error}); name them with --target /PATH or --scenario FILE"
        ))
    })?;

    proposals.retain(|one| one.source.is_page() && !one.request.contains(REDACTED));
    if reach == Reach::Nothing {
        proposals.iter_mut().for_each(|one| one.effects = Effects::None);
    }

    let mut failure = proposals
        .iter()
        .find_map(|one| repeatable::refusal(&one.request.parse().ok()?, one.effects));
    for (source, origin) in [
        (ProposalSource::Served, "the node's recent requests"),
        (ProposalSource::StartPage, "the start pages of the web handlers"),
    ] {
        let alike: Vec<Proposal> = proposals
            .iter()
            .filter(|one| one.source == source)
            .cloned()
            .collect();
        let mut lines = Vec::new();
        for proposal in Proposal::defaults(&alike) {
            let line: RequestLine = proposal.request.parse()?;
            match repeatable::obstacle(server, target, &line, reach).await? {
                None => lines.push(line),
                Some(reason) => failure = failure.or(Some(reason)),
            }
        }
        if !lines.is_empty() {
            let mut requests = Requests::of_lines(&lines, origin)?;
            requests.is_proposed = true;
            return Ok(requests);
        }
    }

    Err(Error::Scenario(failure.unwrap_or_else(|| match handlers {
        [] => "no handler serves a page, so Cleave needs to know what to call".to_owned(),
        _ => format!("no known GET request reaches {}", list(handlers)),
    })))
}

/// Trying requests would disturb the comparison, and the node would refuse the run afterwards.
async fn refuse_during_comparison(server: &Client) -> Result<(), Error> {
    match server.fetch(&endpoints::STATUS).await?.experiment {
        Some(running) if running.kind == ExperimentKind::Comparison => Err(Error::failed(running.refusal())),
        _ => Ok(()),
    }
}

/// Returns the lines that say how to name other requests. With `is_named`, the user's command has some already.
/// They never offer the request that has `failed`.
pub(super) async fn remedy(
    server: &Client,
    handlers: &[HandlerName],
    is_named: bool,
    failed: Option<&RequestLine>,
) -> String {
    let api = Api::new(server);
    let reaching = api.proposals(handlers).await.unwrap_or_default();
    // Another path may reach them, unless they have functions to call and no web handler calls them.
    let known = server.fetch(&endpoints::HANDLERS).await.map(|page| page.items);
    let is_off_the_web =
        known.is_ok_and(|known| !handlers.is_empty() && web_handlers_in_front(handlers, &known).is_empty());
    let needs_call = is_off_the_web && !reaching.is_empty();
    let all = if needs_call {
        Vec::new()
    } else {
        api.proposals(&[]).await.unwrap_or_default()
    };
    let page = reaching
        .iter()
        .chain(&all)
        .find(|proposal| proposal.source.is_page())
        .cloned();

    let command = if is_named {
        String::new()
    } else {
        let words = std::env::args_os()
            .skip(1)
            .map(|word| shell_word(&word.to_string_lossy()));
        format!("cleave {} ", Vec::from_iter(words).join(" "))
    };

    let mut text = failed.map(what_to_check).unwrap_or_default();
    if needs_call && !matches!(failed, Some(RequestLine::Call { .. })) {
        text += &format!(
            "\nNo web handler calls {}, so no path can measure it.",
            list(handlers)
        );
    }
    if matches!(failed, Some(RequestLine::Send { .. } | RequestLine::Get(_)))
        && let Some(hint) = prefix_hint(server, handlers).await
    {
        text += &format!("\n{hint}");
    }
    let has_body = matches!(failed, Some(RequestLine::Send { .. }));
    let page = page.and_then(|page| page.request.parse().ok());
    if let Some(RequestLine::Get(path)) = page.filter(|_| !has_body) {
        let folder = path
            .split('?')
            .next()
            .and_then(|path| path.rsplit_once('/'))
            .unwrap_or_default()
            .0;
        let option = RequestLine::get(&format!("{folder}/PATH")).option();
        text += &format!(
            "\nTo try another request, name a path that the application serves, or one as in --target 'POST /PATH JSON':\n  {command}{option}"
        );
    }
    text.push_str(&offer_calls(&reaching, &command, failed));
    text
}

/// Returns true if the node has neither a web handler nor a public function.
pub(super) async fn serves_no_path(server: &Client) -> bool {
    let handlers = server.fetch(&endpoints::HANDLERS).await;
    let public = server.fetch(&endpoints::PROTOS).await;
    handlers.is_ok_and(|page| page.items.iter().all(|handler| !handler.http))
        && public.is_ok_and(|page| page.items.is_empty())
}

/// Returns the line about the parts of a failed request that can be wrong. A crash or a status does not show whether
/// the request or the module is at fault, so the line names both.
fn what_to_check(failed: &RequestLine) -> String {
    let parts = match failed {
        RequestLine::Call { .. } => "the function and the arguments in --call.",
        RequestLine::Send { .. } => {
            "the method, the path and the JSON body in --target. Headers and forms need a --scenario."
        }
        RequestLine::Get(_) => "the path and the query in --target.",
    };
    format!("\nIf the fault is in the request and not in a module, check {parts}")
}

/// Returns the web handlers among these handlers and their direct or indirect callers. Without `handlers`, returns all.
fn web_handlers_in_front<'k>(handlers: &[HandlerName], known: &'k [Handler]) -> Vec<&'k HandlerName> {
    let mut seen = BTreeSet::from_iter(handlers);
    let mut waiting = Vec::from_iter(handlers);
    while let Some(name) = waiting.pop() {
        let callees = known.iter().filter(|handler| handler.name == *name);
        let callers = callees
            .flat_map(|handler| &handler.callers)
            .map(|caller| &caller.handler);
        waiting.extend(callers.filter(|caller| seen.insert(caller)));
    }

    let web = known
        .iter()
        .filter(|handler| handler.http)
        .map(|handler| &handler.name);
    web.filter(|name| handlers.is_empty() || seen.contains(name))
        .collect()
}

/// Says how the paths begin that lead to these handlers, or to any, if another web handler has `/`.
pub(super) async fn prefix_hint(server: &Client, handlers: &[HandlerName]) -> Option<String> {
    let known = server.fetch(&endpoints::HANDLERS).await.ok()?.items;
    let mut hints = Vec::new();
    for name in web_handlers_in_front(handlers, &known)
        .into_iter()
        .take(PREFIXES_MAX)
    {
        let steps = next_steps(server, name, NextStepKind::Open).await.ok()?;
        let url = steps.into_iter().find_map(|step| step.code?.parse::<Uri>().ok());
        match url.as_ref().map(Uri::path) {
            Some("/") if !handlers.is_empty() => return None,
            Some("/") | None => {}
            Some(prefix) => hints.push(format!("of {name} begin with {prefix}")),
        }
    }
    (!hints.is_empty()).then(|| format!("The paths {}", hints.join(" and those ")))
}

fn offer_calls(proposals: &[Proposal], command: &str, failed: Option<&RequestLine>) -> String {
    let calls = proposals
        .iter()
        .filter(|one| !one.source.is_page())
        .filter_map(|one| Some((one.source, one.request.parse::<RequestLine>().ok()?)))
        .filter(|(_, line)| Some(line) != failed);
    let calls = Vec::from_iter(calls.take(CALLS_MAX));

    let mut text = String::new();
    let has_example_values = |(source, line): &(ProposalSource, RequestLine)| {
        *source == ProposalSource::Example
            && matches!(line, RequestLine::Call { arguments, .. } if !arguments.is_null())
    };
    if calls.iter().any(has_example_values) {
        text += "\nExample values such as 1 and \"text\" are made up; replace them with valid ones.";
    }
    if !calls.is_empty() {
        text += "\nName a function with its arguments. It is called many times, and may change data:";
    }
    for (_, line) in calls {
        // The escapes for a terminal would make the arguments invalid.
        text += &format!(
            "\n  {command}{}",
            cleave_common::text::escape_json(&line.option())
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_call_is_not_offered_again_and_examples_are_marked() {
        let proposals = ["tax add 1", "tax rate 1"].map(|request| Proposal {
            request: request.to_owned(),
            source: ProposalSource::Example,
            handlers: Vec::new(),
            effects: Effects::Unknown,
        });
        let failed: RequestLine = "tax add 1".parse().unwrap();

        let text = offer_calls(&proposals, "", Some(&failed));
        assert!(!text.contains("tax add"), "{text}");
        assert!(
            text.contains("--call tax rate") && text.contains("made up"),
            "{text}"
        );
    }

    #[test]
    fn function_without_arguments_has_no_example_values() {
        let proposal = Proposal {
            request: "tax rates".to_owned(),
            source: ProposalSource::Example,
            handlers: Vec::new(),
            effects: Effects::Unknown,
        };

        let text = offer_calls(&[proposal], "", None);
        assert!(
            text.contains("--call tax rates") && !text.contains("made up"),
            "{text}"
        );
    }
}
