//! The section `[cluster]`: the address of this node for other machines, and when a silent one is replaced.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use cleave_common::toml_document::Section;
use cleave_common::toml_document::values::text;
use cleave_protocol::{InvalidInput, invalid};

use super::quantity::duration;
use super::sections::MINUTE;

/// Default port of home and of the agents on other machines, for UDP and TCP.
pub const CLUSTER_PORT: u16 = 7443;

/// Settings of a cluster of several machines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// Address for other machines. `None` if there are none.
    pub listen: Option<SocketAddr>,
    /// Time after which a machine that does not answer counts as lost.
    pub lost_after: Duration,
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            listen: None,
            lost_after: Duration::from_secs(2),
        }
    }
}

/// Reads the section.
pub(super) fn read(section: &mut Section<'_, '_>, cluster: &mut Cluster) {
    cluster.listen = section.get("listen", text(cluster_address));
    // Below half a second, a busy machine would count as lost.
    section.set(
        "lost_after",
        &mut cluster.lost_after,
        duration(Duration::from_millis(500)..=MINUTE),
    );
}

/// Parses the address of one machine. Without a port, it gets the [`CLUSTER_PORT`].
pub fn cluster_address(text: &str) -> Result<SocketAddr, InvalidInput> {
    let without_port = text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, CLUSTER_PORT));
    let address = without_port.or_else(|_| text.parse::<SocketAddr>());
    let address = address.map_err(|_| "not an address; write it as `10.0.0.1:7443`")?;
    if address.port() == 0 {
        return Err(invalid!(
            "other machines must know the port; write it as `10.0.0.1:7443`"
        ));
    }
    if address.ip().is_unspecified() || address.ip().is_multicast() {
        return Err(invalid!(
            "not the address of one machine; write the one by which other machines reach this one"
        ));
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_address_belongs_to_one_machine() {
        for (text, address) in [
            ("10.0.0.1:8000", "10.0.0.1:8000"),
            ("10.0.0.1", "10.0.0.1:7443"),
            ("fd21::1", "[fd21::1]:7443"),
        ] {
            assert_eq!(cluster_address(text).unwrap().to_string(), address);
        }
        for wrong in [
            "",
            "b:7443",
            "0.0.0.0:7443",
            "[::]:7443",
            "224.0.0.1",
            "10.0.0.1:0",
        ] {
            assert!(cluster_address(wrong).is_err(), "{wrong}");
        }
    }
}
