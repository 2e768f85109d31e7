//! `cleave join`: the arguments of a machine that joins a cluster. `node` runs it.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::Args;
use cleave_config::{CLUSTER_PORT, cluster_address};
use cleave_protocol::{InvalidInput, MachineName, invalid};

/// Arguments of `cleave join`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
`cleave up --listen` prints the command with a token. After the first start, the machine needs no token any more. The
home node then places handlers on the machine. Ports 7443 to 7507 must be open between all machines, for UDP and TCP.

EXAMPLES:
  cleave join 10.0.0.1:7443 --token cleave1-…                join under the name of this host
  cleave join 10.0.0.1:7443                                  rejoin, for example after a restart
  CLEAVE_JOIN_TOKEN=cleave1-… cleave join home.example.org   the token is not visible in the list of processes")]
pub struct JoinArgs {
    /// Address of the home node, as `cleave up --listen` printed it; separate several home nodes with commas [default
    /// port: 7443]
    #[arg(value_name = "HOME", value_parser = home_addresses)]
    pub home: String,

    /// Token from the home node, for the first start. The variable CLEAVE_JOIN_TOKEN can contain it instead
    #[arg(long, value_name = "TOKEN")]
    pub token: Option<String>,

    /// Name of this machine in the cluster [default: its host name]
    #[arg(long, value_name = "NAME")]
    pub name: Option<MachineName>,

    /// Address of this machine for the others [default: the one by which it reaches the home node, port 7443]
    #[arg(long, value_name = "ADDR", value_parser = cluster_address)]
    pub listen: Option<SocketAddr>,

    /// Directory for the certificate and the compiled code of handlers
    #[arg(long, value_name = "DIR", default_value = "./data")]
    pub data: PathBuf,
}

fn home_addresses(text: &str) -> Result<String, InvalidInput> {
    let addresses: Result<Vec<String>, InvalidInput> = text.split(',').map(home_address).collect();
    Ok(addresses?.join(","))
}

/// Checks the address of home, which can be a host name. Adds the default port if there is none.
fn home_address(text: &str) -> Result<String, InvalidInput> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, CLUSTER_PORT).to_string());
    }
    let (host, port) = text.rsplit_once(':').unwrap_or((text, ""));
    let is_host = |c: char| c.is_ascii_alphanumeric() || "-._[]:%".contains(c);
    let is_port = port.parse::<u16>().is_ok_and(|port| port != 0) || !text.contains(':');
    if host.is_empty() || !host.chars().all(is_host) || !is_port {
        return Err(invalid!(
            "not an address; write it as `10.0.0.1:7443` or `home.example.org:7443`"
        ));
    }
    match port {
        "" => Ok(format!("{host}:{CLUSTER_PORT}")),
        _ => Ok(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn home_is_an_address_or_a_host_name() {
        for (text, address) in [
            ("10.0.0.1", "10.0.0.1:7443"),
            ("10.0.0.1:8000", "10.0.0.1:8000"),
            ("fd21::1", "[fd21::1]:7443"),
            ("[fd21::1]:8000", "[fd21::1]:8000"),
            ("home.example.org", "home.example.org:7443"),
            ("home:8000", "home:8000"),
        ] {
            assert_eq!(home_address(text).as_deref(), Ok(address));
        }
        for wrong in [
            "",
            ":7443",
            "home:",
            "home:0",
            "home:x",
            "http://home:7443",
            "a b",
        ] {
            assert!(home_address(wrong).is_err(), "{wrong}");
        }
    }
}
