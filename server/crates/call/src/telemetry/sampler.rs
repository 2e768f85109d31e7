//! `Sampler`: decides at the start of a trace whether it is recorded. Inbound traces with the sampled flag count
//! against the same rate limit.

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use cleave_protocol::{InvalidInput, TraceContext, invalid};

use super::{new_span_id, new_trace_id};

/// The sampling mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sampling {
    /// Records every trace.
    All,
    /// Records no trace.
    Off,
    /// Records at most this number of traces per second.
    PerSecond(u32),
}

impl Default for Sampling {
    fn default() -> Self {
        Self::PerSecond(100)
    }
}

impl fmt::Display for Sampling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Off => f.write_str("off"),
            Self::PerSecond(rate) => write!(f, "{rate}/s"),
        }
    }
}

impl FromStr for Sampling {
    type Err = InvalidInput;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "all" => Ok(Self::All),
            "off" => Ok(Self::Off),
            rate => rate
                .strip_suffix("/s")
                .and_then(|rate| rate.parse().ok())
                .filter(|rate| *rate > 0)
                .map(Self::PerSecond)
                .ok_or_else(|| {
                    invalid!("`{text}` is not a sampling mode: write `all`, `off` or a rate such as `100/s`")
                }),
        }
    }
}

/// Decides for each trace whether its spans are recorded.
#[derive(Debug)]
pub struct Sampler {
    mode: Sampling,
    start: Instant,
    /// The current second since `start` in the upper 32 bits, and the number of traces sampled in it in the lower 32
    /// bits.
    window: AtomicU64,
}

impl Sampler {
    /// Creates a sampler with a mode.
    pub fn new(mode: Sampling) -> Self {
        Self {
            mode,
            start: Instant::now(),
            window: AtomicU64::new(0),
        }
    }

    /// Returns the sampling mode.
    pub fn mode(&self) -> Sampling {
        self.mode
    }

    /// Returns the context of a new trace, or of one that continues `inbound`. The span ID of a new trace is that of
    /// its root span. So is that of an unsampled one, whose root is recorded if it fails or is slow. The span ID of a
    /// sampled inbound trace remains the parent of the first span here.
    pub fn sample(&self, inbound: Option<TraceContext>) -> TraceContext {
        let wanted = inbound.is_none_or(|context| context.sampled);
        let sampled = wanted && self.admit();
        match inbound {
            Some(context) if sampled => context,
            Some(context) => TraceContext {
                span_id: new_span_id(),
                sampled,
                ..context
            },
            None => TraceContext {
                trace_id: new_trace_id(),
                span_id: new_span_id(),
                sampled,
            },
        }
    }

    /// Returns the context of a trace for a manual call. It is recorded unless sampling is off.
    pub fn sample_manual(&self) -> TraceContext {
        let sampled = self.mode != Sampling::Off;
        TraceContext {
            trace_id: new_trace_id(),
            span_id: new_span_id(),
            sampled,
        }
    }

    fn admit(&self) -> bool {
        match self.mode {
            Sampling::All => true,
            Sampling::Off => false,
            Sampling::PerSecond(rate) => self.admit_within(rate, self.start.elapsed().as_secs()),
        }
    }

    fn admit_within(&self, rate: u32, second: u64) -> bool {
        let admitted = self
            .window
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |window| {
                let taken = if window >> 32 == second { window & 0xffff_ffff } else { 0 };
                (taken < u64::from(rate)).then_some(second << 32 | (taken + 1))
            });
        admitted.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampling_modes_round_trip() {
        for text in ["all", "off", "100/s", "1/s"] {
            assert_eq!(text.parse::<Sampling>().unwrap().to_string(), text);
        }
        for bad in ["", "some", "0/s", "-1/s", "100"] {
            assert!(bad.parse::<Sampling>().is_err(), "{bad}");
        }
    }

    #[test]
    fn rate_limit_holds_within_a_second() {
        let sampler = Sampler::new(Sampling::PerSecond(3));
        let admitted = (0..10).filter(|_| sampler.admit_within(3, 5)).count();
        assert_eq!(admitted, 3);
        assert!(sampler.admit_within(3, 6));
    }

    #[test]
    fn inbound_sampled_flag_counts_against_limit() {
        let sampler = Sampler::new(Sampling::All);
        let inbound = sampler.sample(None);
        assert!(inbound.sampled);
        assert!(sampler.sample(Some(inbound)).sampled);
        assert!(
            !sampler
                .sample(Some(TraceContext {
                    sampled: false,
                    ..inbound
                }))
                .sampled
        );
        assert!(!Sampler::new(Sampling::Off).sample(Some(inbound)).sampled);
    }
}
