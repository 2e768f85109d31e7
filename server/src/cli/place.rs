//! `cleave place`: changes the placement and waits until the change is applied.

use std::time::Duration;

use clap::Args;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::placement::{Placement, PlacementStatus};
use cleave_protocol::transport::{Bandwidth, Delay, Loss};
use cleave_protocol::{Cut, TransportOptions, TransportSetting};

use super::error::Error;
use super::output::eprint_line;
use super::split::Deployment;
use super::wait_for_placement::{apply_and_wait, print_status};
use super::{Remote, one_of};

/// Arguments of `cleave place`.
#[derive(Debug, Args)]
#[command(after_help = "\
`together` runs all handlers in one process, as a modular monolith. `apart` gives each handler its own process, as
microservices. A change starts the new processes, waits until they are ready, swaps the routes and drains the old ones.
No call fails. The change is not written to cleave.toml and is lost when Cleave restarts. Replicas stay as `cleave
scale` set them.

--transport selects the transport of calls. Within a node it is direct or codec (direct, but through the wire encoding);
between nodes it is uds, tcp (with TLS) or quic. With fastest, calls within a node are direct, those to other nodes on
the machine use uds, and those to other machines quic.

Delay, jitter, loss and bandwidth apply between nodes, in each direction. A file can set the same keys for single edges,
in sections [edge.\"CALLER -> CALLEE\"]. A new placement resets these settings, except those that cleave.toml sets for
edges. `cleave edge ls` marks settings that have no effect in the current placement.

EXAMPLES:
  cleave place apart
  cleave place --split checkout    checkout in a process of its own, the rest as it is
  cleave place groups.toml         a file with [placement], mode = \"groups\" and groups = [[\"cart\", \"checkout\"]]
  cleave place apart --transport uds --delay 2ms --jitter 500us --loss 1%
  cleave place apart+uds+2ms+~500us+1%        the same
  cleave place --transport tcp     keep the placement, change only the transport
  cleave place apart+fastest       Unix sockets within the machine, QUIC to other machines
  cleave place                     show the current placement")]
pub(super) struct PlaceArgs {
    /// New placement; omit it to print the current one. `monolith` means `together`, and `split` means `apart`
    #[arg(value_name = "together|apart|FILE")]
    placement: Option<String>,

    /// Handlers that get a process of their own; A+B share one. The others stay as they are, or as the new placement has them
    #[arg(long, value_name = "HANDLER,…", value_delimiter = ',')]
    split: Vec<Cut>,

    /// Transport of calls
    #[arg(long, value_name = "TRANSPORT", value_parser = one_of(TransportSetting::ALL, TransportSetting::as_str))]
    transport: Option<TransportSetting>,

    /// Extra delay of every packet between nodes, e.g. 2ms
    #[arg(long, value_name = "D")]
    delay: Option<Delay>,

    /// Maximum random extra delay (jitter), e.g. 500us
    #[arg(long, value_name = "D")]
    jitter: Option<Delay>,

    /// Packet loss between nodes, e.g. 1%
    #[arg(long, value_name = "P")]
    loss: Option<Loss>,

    /// Bandwidth limit per edge between nodes, e.g. 100Mbit/s
    #[arg(long, value_name = "B")]
    bandwidth: Option<Bandwidth>,

    /// Maximum time to wait until the change is applied
    #[arg(long, value_name = "D", default_value = "30s", value_parser = humantime::parse_duration)]
    timeout: Duration,

    #[command(flatten)]
    remote: Remote,
}

impl PlaceArgs {
    /// Returns the requested placement, or `None` if the arguments request no change.
    async fn requested_placement(
        &self,
        named: Option<Placement>,
        current: &PlacementStatus,
    ) -> Result<Option<Placement>, Error> {
        let options = TransportOptions {
            transport: self.transport,
            delay: self.delay,
            jitter: self.jitter,
            loss: self.loss,
            bandwidth: self.bandwidth,
        };
        let is_current = named.is_none();
        let mut placement = match named {
            Some(named) if named.edges.is_empty() => Placement {
                edges: current.file.edges.clone(),
                ..named
            },
            Some(named) => named,
            None if options.is_empty() && self.split.is_empty() => return Ok(None),
            None => current.of_operator().clone(),
        };
        if !self.split.is_empty() {
            let deployment = Deployment::read(&self.remote.client()).await?;
            let base = if is_current { deployment.placement.clone() } else { placement };
            placement = deployment.split(base, &self.split)?;
        }
        let options = options.or(placement.transport_options());
        Ok(Some(placement.with_transport_options(options)))
    }
}

pub(super) async fn run(args: &PlaceArgs) -> Result<(), Error> {
    let named = args
        .placement
        .as_deref()
        .map(cleave_config::placement_argument)
        .transpose()
        .map_err(Error::usage)?;
    let mut status = args.remote.client().fetch(&endpoints::PLACEMENT).await?;
    if let Some(placement) = args.requested_placement(named, &status).await? {
        // Without the field, the node would keep the settings of edges.
        let mut body = serde_json::json!(placement);
        body["edges"] = serde_json::json!(placement.edges);
        let before = status.of_operator().edges.clone();
        status = apply_and_wait(&args.remote, &endpoints::PLACE.cast(), &body, args.timeout).await?;
        for (edge, options) in before
            .iter()
            .filter(|(edge, _)| !status.desired.edges.contains_key(*edge))
        {
            eprint_line(&format!("edge {edge}: {options} no longer applies"));
        }
    }
    print_status(&args.remote, &status)
}
