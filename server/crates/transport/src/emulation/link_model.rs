//! `LinkModel`: one direction of an emulated link. Computes the arrival time of data. Pure, with seeded randomness.
//!
//! Data waits until earlier data is sent at the configured bandwidth. It then takes the delay plus a random jitter. A
//! lost datagram never arrives.
//!
//! Bytes of a stream arrive in order, so a lost segment (1,460 bytes) delays everything after it. It is sent again
//! after two round trips, as by TCP's tail loss probe, but after at least 10 ms. The wait doubles with each further
//! loss.

use std::time::{Duration, Instant};

use cleave_protocol::NetworkEmulation;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Payload of one TCP segment.
const SEGMENT_BYTES: usize = 1_460;
/// Shortest time after which TCP sends a lost segment again.
const RETRANSMIT_DELAY_MIN: Duration = Duration::from_millis(10);
/// Maximum number of retransmissions. The last one always arrives.
const RETRANSMITS_MAX: u32 = 6;

/// One direction of an emulated link.
#[derive(Debug)]
pub(crate) struct LinkModel {
    emulation: NetworkEmulation,
    rng: StdRng,
    /// Time at which all data so far has been sent, and time at which the last of it arrives.
    transmitted_at: Option<Instant>,
    last_arrival_at: Option<Instant>,
}

impl LinkModel {
    pub(crate) fn new(emulation: NetworkEmulation, seed: u64) -> Self {
        Self {
            emulation,
            rng: StdRng::seed_from_u64(seed),
            transmitted_at: None,
            last_arrival_at: None,
        }
    }

    /// Returns the arrival time of a datagram, or `None` if it is lost.
    pub(crate) fn send_datagram(&mut self, now: Instant, bytes: usize) -> Option<Instant> {
        let sent_at = self.transmit(now, bytes);
        if self.is_lost() {
            return None;
        }
        Some(sent_at + self.propagation_delay())
    }

    /// Returns the time at which all these bytes of a stream have arrived.
    pub(crate) fn send_bytes(&mut self, now: Instant, bytes: usize) -> Instant {
        let mut out_at = self.transmit(now, bytes) + self.propagation_delay();
        for _ in 0..bytes.div_ceil(SEGMENT_BYTES) {
            out_at += self.retransmission_delay();
        }
        // Bytes of a stream stay in order.
        let out_at = self.last_arrival_at.map_or(out_at, |before| before.max(out_at));
        self.last_arrival_at = Some(out_at);
        out_at
    }

    /// Returns the time that new data waits before it is sent.
    pub(crate) fn backlog(&self, now: Instant) -> Duration {
        self.transmitted_at
            .map_or(Duration::ZERO, |sent_at| sent_at.saturating_duration_since(now))
    }

    fn transmit(&mut self, now: Instant, bytes: usize) -> Instant {
        let Some(bandwidth) = self.emulation.bandwidth else {
            return now;
        };
        let begun_at = self.transmitted_at.map_or(now, |sent_at| sent_at.max(now));
        let bits = bytes as u64 * 8;
        let ns = u128::from(bits) * 1_000_000_000 / u128::from(bandwidth.bits_per_s());
        let sent_at = begun_at + Duration::from_nanos(u64::try_from(ns).unwrap_or(u64::MAX));
        self.transmitted_at = Some(sent_at);
        sent_at
    }

    fn propagation_delay(&mut self) -> Duration {
        let jitter = match self.emulation.jitter.micros() {
            0 => 0,
            most => self.rng.random_range(0..=most),
        };
        Duration::from_micros(self.emulation.delay.micros() + jitter)
    }

    fn is_lost(&mut self) -> bool {
        let probability = self.emulation.loss.fraction();
        probability > 0.0 && self.rng.random_bool(probability)
    }

    /// Returns the additional delay of a segment due to losses.
    fn retransmission_delay(&mut self) -> Duration {
        let round_trip = Duration::from_micros(2 * self.emulation.delay.micros());
        let mut pause = (2 * round_trip).max(RETRANSMIT_DELAY_MIN);
        let mut late = Duration::ZERO;
        for _ in 0..RETRANSMITS_MAX {
            if !self.is_lost() {
                break;
            }
            late += pause;
            pause *= 2;
        }
        late
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::TransportOptions;

    use super::*;

    fn pipe(suffix: &str) -> LinkModel {
        let options = suffix
            .split('+')
            .try_fold(TransportOptions::default(), TransportOptions::with_suffix_part)
            .unwrap();
        LinkModel::new(options.resolve().emulation, 7)
    }

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn adds_exact_delay_in_order() {
        let start = Instant::now();
        let mut fine = pipe("300us");
        assert_eq!(fine.send_bytes(start, 100), start + Duration::from_micros(300));
        assert_eq!(
            fine.send_datagram(start, 100),
            Some(start + Duration::from_micros(300))
        );
        let mut jittery = pipe("2ms+~1ms");
        let mut last = start;
        let mut delays = Vec::new();
        for n in 0..1_000 {
            let now = start + n * MS / 10;
            let out = jittery.send_bytes(now, 100);
            assert!(out >= last && out >= now + 2 * MS);
            last = out;
            let out = jittery.send_datagram(now, 100).unwrap();
            assert!(out >= now + 2 * MS && out <= now + 3 * MS);
            delays.push(out - now);
        }
        let mean = delays.iter().sum::<Duration>() / 1_000;
        assert!(
            mean > 2 * MS + 450 * MS / 1_000 && mean < 2 * MS + 550 * MS / 1_000,
            "{mean:?}"
        );
    }

    #[test]
    fn bandwidth_serializes_packets() {
        let start = Instant::now();
        // 1,250 bytes are 10,000 bits: 1 ms each.
        let mut narrow = pipe("5ms+10Mbit/s");
        assert_eq!(narrow.send_datagram(start, 1_250), Some(start + 6 * MS));
        assert_eq!(narrow.send_datagram(start, 1_250), Some(start + 7 * MS));
        assert_eq!(narrow.backlog(start), 2 * MS);
        assert_eq!(narrow.send_bytes(start + 10 * MS, 2_500), start + 17 * MS);
        assert_eq!(narrow.backlog(start + 20 * MS), Duration::ZERO);
    }

    #[test]
    fn loss_rate_matches_and_is_reproducible() {
        let start = Instant::now();
        let lost = |mut pipe: LinkModel| {
            (0..100_000)
                .filter(|_| pipe.send_datagram(start, 100).is_none())
                .count()
        };
        let count = lost(pipe("5%"));
        assert!((4_500..5_500).contains(&count), "{count}");
        assert_eq!(count, lost(pipe("5%")));
        assert_eq!(lost(pipe("2ms")), 0);
    }

    #[test]
    fn lost_segment_delays_following_bytes() {
        let start = Instant::now();
        let mut lossy = pipe("5ms+10%");
        let outs: Vec<Duration> = (0..200).map(|_| lossy.send_bytes(start, 1_460) - start).collect();
        assert!(outs.is_sorted());
        // Every late segment is late by at least two round trips.
        let late: Vec<_> = outs.iter().filter(|out| **out > 5 * MS).collect();
        assert!(!late.is_empty() && late.iter().all(|out| **out >= 25 * MS));
        // A long chunk is delayed by each lost segment.
        let long = pipe("5ms+10%").send_bytes(start, 1_460 * 500) - start;
        assert!(long > 500 * MS, "{long:?}");
    }
}
