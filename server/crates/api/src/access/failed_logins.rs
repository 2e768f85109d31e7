//! `FailedLogins`: slows down clients that try invalid tokens.
//!
//! Each address has some attempts. After them, it must wait before the next one, twice as long each time.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

/// Number of failed attempts without a wait.
const FREE_ATTEMPTS: u32 = 5;
const WAIT_MIN: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Time without a failed attempt after which an address has all free attempts again.
const FORGET_AFTER: Duration = Duration::from_secs(60 * 60);
/// Maximum number of addresses. At the limit, the one with the oldest attempt is forgotten.
const ADDRESSES_MAX: usize = 10_000;
/// Bits of an IPv6 address that identify a client's network. The others are easily changed.
const IPV6_NETWORK: u128 = u128::MAX << 64;

/// Failed attempts by address. Times are in ns on any scale that only increases.
#[derive(Debug, Default)]
pub(super) struct FailedLogins(HashMap<IpAddr, Failures>);

#[derive(Debug, Clone, Copy)]
struct Failures {
    count: u32,
    last_ns: u64,
}

impl FailedLogins {
    /// Returns the time that a client must wait before its next attempt.
    pub(super) fn remaining_wait(&self, client: IpAddr, now_ns: u64) -> Option<Duration> {
        let failures = self.0.get(&network(client))?;
        let further = failures.count.checked_sub(FREE_ATTEMPTS)?;
        let wait = WAIT_MIN
            .saturating_mul(2_u32.saturating_pow(further))
            .min(WAIT_MAX);
        let waited = Duration::from_nanos(now_ns.saturating_sub(failures.last_ns));
        wait.checked_sub(waited).filter(|left| !left.is_zero())
    }

    pub(super) fn record(&mut self, client: IpAddr, now_ns: u64) {
        let client = network(client);
        if self.0.len() >= ADDRESSES_MAX && !self.0.contains_key(&client) {
            let oldest = self.0.iter().min_by_key(|(_, failures)| failures.last_ns);
            if let Some(oldest) = oldest.map(|(address, _)| *address) {
                self.0.remove(&oldest);
            }
        }
        let failures = self.0.entry(client).or_insert(Failures {
            count: 0,
            last_ns: now_ns,
        });
        if now_ns.saturating_sub(failures.last_ns) >= FORGET_AFTER.as_nanos() as u64 {
            failures.count = 0;
        }
        *failures = Failures {
            count: failures.count.saturating_add(1),
            last_ns: now_ns,
        };
    }
}

/// Returns the address by which a client is counted.
pub(super) fn network(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & IPV6_NETWORK).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn wait_doubles_after_the_free_attempts() {
        let mut failed = FailedLogins::default();
        let client: IpAddr = "fd00::1".parse().unwrap();
        let neighbour: IpAddr = "fd00::2".parse().unwrap();
        let mut now_ns = 0;
        for _ in 0..FREE_ATTEMPTS {
            assert_eq!(failed.remaining_wait(client, now_ns), None);
            failed.record(neighbour, now_ns);
        }
        for wait_s in [1, 2, 4, 8, 16, 32, 60, 60] {
            let wait = Duration::from_secs(wait_s);
            assert_eq!(failed.remaining_wait(client, now_ns), Some(wait));
            now_ns += wait_s * SECOND;
            assert_eq!(failed.remaining_wait(client, now_ns), None);
            failed.record(client, now_ns);
        }
        assert_eq!(
            failed.remaining_wait("fd00:0:0:1::1".parse().unwrap(), now_ns),
            None
        );
        failed.record(client, now_ns + FORGET_AFTER.as_nanos() as u64);
        assert_eq!(failed.0[&network(client)].count, 1);
    }

    #[test]
    fn table_has_a_limit() {
        let mut failed = FailedLogins::default();
        for number in 0..=ADDRESSES_MAX as u32 {
            failed.record(std::net::Ipv4Addr::from_bits(number).into(), u64::from(number));
        }
        assert_eq!(failed.0.len(), ADDRESSES_MAX);
        assert!(!failed.0.contains_key(&"0.0.0.0".parse().unwrap()));
    }
}
