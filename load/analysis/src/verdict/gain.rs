//! `Shares`: what a cut moves, and what that gains. Measured cuts and recorded modules are weighed alike.

/// A share below this is nearly nothing, and one with less than this left is nearly everything.
pub const SHARE_MIN: f64 = 0.1;
/// Share of the CPU time from which on a cut is worth scaling alone, although nearly every request needs it.
pub const LARGE_SHARE: f64 = 1.0 / 3.0;

/// The part of an application that a cut moves.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Shares {
    /// Its share of the CPU time.
    pub time: f64,
    /// Share of the requests that do not need it.
    pub spared: f64,
}

/// Why a cut gains nothing, whatever it costs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoGain {
    MovesLittle,
    MovesNearlyEverything,
    ProtectsNothing,
}

impl Shares {
    /// Returns the shares with the largest gain among those that move at most `time_max`.
    pub(super) fn best_up_to(time_max: f64, spared: f64) -> Self {
        // The gain has a peak where half of the CPU time moves. Beyond it, only the spared requests let it rise again.
        let [peak, end] = [time_max.min(0.5), time_max].map(|time| Self { time, spared });
        if end.gain() > peak.gain() { end } else { peak }
    }

    /// Returns the share that moves times the share that stays, from 0 to 1.
    ///
    /// What stays is counted in CPU time or in requests, whichever is more: a rare module can have nearly all of the CPU
    /// time, and still leave an application that is worth protecting.
    pub fn gain(self) -> f64 {
        self.time * self.staying()
    }

    pub fn why_no_gain(self) -> Option<NoGain> {
        if self.spared < SHARE_MIN && (SHARE_MIN..LARGE_SHARE).contains(&self.time) {
            Some(NoGain::ProtectsNothing)
        } else if self.gain() >= SHARE_MIN {
            None
        } else if self.time > self.staying() {
            Some(NoGain::MovesNearlyEverything)
        } else {
            Some(NoGain::MovesLittle)
        }
    }

    pub(super) fn staying(self) -> f64 {
        self.spared.max(1.0 - self.time)
    }
}
