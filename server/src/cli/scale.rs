//! `cleave scale`: changes the number of nodes that serve a handler.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use cleave_load::reports::experiment::values;
use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::placement::Scale;

use super::Remote;
use super::error::Error;
use super::wait_for_placement::{apply_and_wait, print_status};

/// Arguments of `cleave scale`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each replica is a separate node, so the handler must be alone on its node, as with `cleave place apart`. New replicas are
ready before they get calls, and old ones finish their calls first. No call fails. The change is not written to
cleave.toml; to keep it, set `replicas` in [handler.NAME].

EXAMPLES:
  cleave scale catalog=2
  cleave scale catalog=1 cart=3")]
pub(super) struct ScaleArgs {
    /// Handler and number of replicas
    #[arg(value_name = "HANDLER=N", required = true, value_parser = values::replicas)]
    wanted: Vec<(HandlerName, u32)>,

    /// Maximum time to wait until the change is applied
    #[arg(long, value_name = "D", default_value = "30s", value_parser = humantime::parse_duration)]
    timeout: Duration,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &ScaleArgs) -> Result<(), Error> {
    let replicas: BTreeMap<HandlerName, u32> = args.wanted.iter().cloned().collect();
    let change = Scale { replicas };
    let status = apply_and_wait(&args.remote, &endpoints::SCALE, &change, args.timeout).await?;
    print_status(&args.remote, &status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_handler_and_replica_count() {
        assert_eq!(
            values::replicas("catalog=2").unwrap(),
            (HandlerName::parse("catalog").unwrap(), 2)
        );
        for (text, says) in [
            ("catalog", "HANDLER=N"),
            ("Catalog=2", "handler name"),
            ("catalog=0", "1 to 16"),
            ("catalog=17", "1 to 16"),
            ("catalog=", "1 to 16"),
        ] {
            assert!(
                values::replicas(text).unwrap_err().to_string().contains(says),
                "{text}"
            );
        }
    }
}
