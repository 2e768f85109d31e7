//! `cleave fault partition`: cuts all calls between groups of handlers, as a network partition does.

use std::collections::BTreeSet;

use clap::Args;
use cleave_protocol::HandlerName;
use cleave_protocol::api::faults::{Fault, HandlerFault};
use cleave_protocol::api::{Page, endpoints};

use super::{APPLY_TIMEOUT, lifetime, milliseconds};
use crate::cli::Remote;
use crate::cli::error::{Error, usage};
use crate::cli::output::list;

/// Arguments of `cleave fault partition`.
#[derive(Debug, Args)]
#[command(after_help = "\
Calls within a group, and those from `ingress`, `cli` and `queue`, are not affected.

EXAMPLES:
  cleave fault partition cart,email payment,checkout     no calls between the two groups
  cleave fault partition payment --for 10s               payment is cut off from all other handlers")]
pub(crate) struct PartitionArgs {
    /// Handlers of each group; a single group is separated from all other handlers
    #[arg(value_name = "HANDLER,…", required = true, value_parser = parse_group)]
    groups: Vec<Group>,

    /// Let calls fail at once with `unreachable`, instead of at their deadlines
    #[arg(long)]
    fail_fast: bool,

    /// Time until the partition ends, at most 1h
    #[arg(long = "for", value_name = "D", default_value = "1m", value_parser = milliseconds)]
    expires_in: u64,

    #[command(flatten)]
    remote: Remote,
}

/// Handlers that can still call each other.
#[derive(Debug, Clone, PartialEq)]
struct Group(Vec<HandlerName>);

fn parse_group(text: &str) -> anyhow::Result<Group> {
    Ok(Group(
        text.split(',')
            .map(HandlerName::parse)
            .collect::<Result<_, _>>()?,
    ))
}

pub(super) async fn run(args: &PartitionArgs) -> Result<(), Error> {
    let client = args.remote.client();
    let mut groups = args.groups.clone();
    if let [Group(only)] = groups.as_slice() {
        let handlers = client.fetch(&endpoints::HANDLERS).await?;
        let names = handlers.items.into_iter().map(|handler| handler.name);
        let others = names.filter(|name| !only.contains(name)).collect();
        groups.push(Group(others));
    }
    let fault = Fault {
        drop_share: 1.0,
        fail_fast: args.fail_fast,
        expires_in_ms: args.expires_in,
        ..Fault::default()
    };
    let body = Page {
        items: cuts(&groups, fault)?,
        next: None,
    };
    let set = client
        .waiting(APPLY_TIMEOUT)
        .send(&endpoints::SET_FAULTS, &body)
        .await?;
    let groups: Vec<String> = groups.iter().map(|group| list(&group.0)).collect();
    let text = match set.items.first() {
        Some(first) => format!(
            "{}: {} for {}\n",
            groups.join(" | "),
            first.fault,
            lifetime(first)
        ),
        None => "no handlers to separate\n".to_owned(),
    };
    args.remote.print(&set.items, &text)
}

/// Returns the faults that cut the calls between different groups, in both directions.
fn cuts(groups: &[Group], fault: Fault) -> Result<Vec<HandlerFault>, Error> {
    let mut known = BTreeSet::new();
    if let Some(twice) = groups
        .iter()
        .flat_map(|group| &group.0)
        .find(|name| !known.insert(*name))
    {
        return Err(usage!("`{twice}` is named twice; name each handler in one group"));
    }
    let mut cuts = Vec::new();
    for group in groups {
        for other in groups.iter().filter(|other| *other != group) {
            for handler in &group.0 {
                cuts.extend(other.0.iter().map(|caller| HandlerFault {
                    handler: handler.clone(),
                    caller: Some(caller.clone()),
                    replica: None,
                    fault,
                }));
            }
        }
    }
    Ok(cuts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_cuts_both_directions_between_groups() {
        let groups = ["a,b", "c"].map(|text| parse_group(text).unwrap());
        let fault = Fault::default();
        let mut cuts: Vec<String> = cuts(&groups, fault)
            .unwrap()
            .iter()
            .map(HandlerFault::target)
            .collect();
        cuts.sort();
        assert_eq!(cuts, ["a -> c", "b -> c", "c -> a", "c -> b"]);
        let twice = ["a,b", "b"].map(|text| parse_group(text).unwrap());
        assert!(super::cuts(&twice, fault).is_err());
        assert!(parse_group("a,,b").is_err());
    }
}
