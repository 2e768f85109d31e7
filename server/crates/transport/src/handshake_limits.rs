//! `HandshakeLimits`: limits the connections of peers that are not authenticated yet.
//!
//! Every program in the network can reach the port of a cluster. Without limits for each address, a single one could
//! keep all nodes out.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

/// Maximum number of handshakes with one address at a time, several times the number of nodes on a machine.
const PER_ADDRESS_MAX: usize = 256;
/// Maximum number of handshakes with all addresses at a time.
const TOTAL_MAX: usize = 2_048;

/// Reason to reject a connection at these limits.
pub(super) const TOO_MANY_HANDSHAKES: &str =
    "too many other connections of this address are not authenticated yet";

/// Numbers of handshakes in progress, by address.
#[derive(Debug, Default)]
pub(super) struct HandshakeLimits(Mutex<HashMap<IpAddr, usize>>);

/// A handshake, which is counted until this is dropped.
#[derive(Debug)]
pub(super) struct HandshakeGuard {
    limits: Arc<HandshakeLimits>,
    address: IpAddr,
}

impl HandshakeLimits {
    /// Counts a handshake. Returns `None` at the limits. The address must be validated, because UDP packets can have a
    /// forged sender.
    pub(super) fn begin(self: &Arc<Self>, address: IpAddr) -> Option<HandshakeGuard> {
        let mut counts = self.0.lock();
        let total: usize = counts.values().sum();
        let count = counts.get(&address).copied().unwrap_or_default();
        if total >= TOTAL_MAX || count >= PER_ADDRESS_MAX {
            return None;
        }
        counts.insert(address, count + 1);
        Some(HandshakeGuard {
            limits: Arc::clone(self),
            address,
        })
    }
}

impl Drop for HandshakeGuard {
    fn drop(&mut self) {
        let mut counts = self.limits.0.lock();
        match counts.get_mut(&self.address) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                counts.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_cannot_use_up_the_handshakes_of_others() {
        let limits = Arc::new(HandshakeLimits::default());
        let [one, other] = ["10.0.0.7", "10.0.0.8"].map(|address| address.parse().unwrap());
        let mut guards: Vec<_> = std::iter::from_fn(|| limits.begin(one)).collect();
        assert_eq!(guards.len(), PER_ADDRESS_MAX);
        assert!(limits.begin(other).is_some());
        guards.pop();
        assert!(limits.begin(one).is_some());
        drop(guards);
        assert!(limits.0.lock().is_empty());
        let addresses = (0..u32::MAX).map(|bits| std::net::Ipv4Addr::from_bits(bits).into());
        let guards: Vec<_> = addresses.map_while(|address| limits.begin(address)).collect();
        assert_eq!(guards.len(), TOTAL_MAX);
    }
}
