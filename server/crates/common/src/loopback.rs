//! Recognizes the hosts whose traffic never leaves this machine.

use std::net::IpAddr;

/// Returns true for `localhost` and for a loopback address, with or without brackets. No name is resolved.
pub fn is_host(host: &str) -> bool {
    let address = host
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost")
        || address.is_ok_and(|address| address.to_canonical().is_loopback())
}
