//! `RateSearch`: finds the rate nearest to a wanted one that leaves the machine room. Pure.

/// Share of the machine's cores that the server and the load generator may use together.
const MACHINE_SHARE: f64 = 0.7;
/// Largest factor between two rates. Something else than CPU time may saturate the side.
const STEP_MAX: f64 = 4.0;
/// Factor up to which a rate counts as tried, because a lower one has left room.
const STEP_SAFE: f64 = 1.5;

/// What a short block has shown.
#[derive(Debug, Clone, Copy)]
pub enum Probe {
    /// The side has kept up. The share is that of the machine's cores, if it is known.
    Served {
        machine_share: Option<f64>,
    },
    Overloaded,
}

#[derive(Debug, Clone, PartialEq)]
pub struct RateSearch {
    wanted_per_s: f64,
    /// The rate of the next block.
    pub rate_per_s: f64,
    /// True if that block can be the measurement.
    pub has_ended: bool,
    /// Lowest rate with which the side has not kept up.
    pub overloaded_per_s: Option<f64>,
}

impl RateSearch {
    pub fn new(light_per_s: f64, wanted_per_s: f64) -> Self {
        Self {
            wanted_per_s,
            rate_per_s: light_per_s.min(wanted_per_s),
            has_ended: false,
            overloaded_per_s: None,
        }
    }

    /// Chooses the next rate after a block at the current one.
    pub fn add(&mut self, probe: Probe) {
        let tried = self.rate_per_s;
        match probe {
            Probe::Overloaded => {
                self.overloaded_per_s = Some(tried);
                self.wanted_per_s = tried / 2.0;
                self.rate_per_s = self.wanted_per_s;
                self.has_ended = false;
            }
            Probe::Served { machine_share } => {
                let room = machine_share.map_or(STEP_MAX, |share| MACHINE_SHARE / share);
                self.rate_per_s = self.wanted_per_s.min(tried * room.min(STEP_MAX));
                self.has_ended = self.rate_per_s <= tried * STEP_SAFE;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches from 100 requests/s on a machine that is full at `cpu_per_s`, with a side that serves `served_per_s`.
    fn search(wanted_per_s: f64, cpu_per_s: f64, served_per_s: f64) -> (f64, Option<f64>) {
        let mut search = RateSearch::new(100.0, wanted_per_s);
        while !search.has_ended {
            let machine_share = Some(search.rate_per_s / cpu_per_s);
            let is_served = search.rate_per_s <= served_per_s;
            search.add(if is_served { Probe::Served { machine_share } } else { Probe::Overloaded });
        }
        (search.rate_per_s.round(), search.overloaded_per_s)
    }

    #[test]
    fn reaches_a_rate_that_the_machine_serves() {
        assert_eq!(search(20.0, 2_000.0, 2_000.0), (20.0, None));
        assert_eq!(search(900.0, 2_000.0, 2_000.0), (900.0, None));
    }

    #[test]
    fn leaves_the_machine_room() {
        assert_eq!(search(50_000.0, 2_000.0, 2_000.0), (1_400.0, None));
        assert_eq!(search(50_000.0, 100.0, 100.0), (70.0, None));
    }

    #[test]
    fn backs_off_from_another_bottleneck() {
        assert_eq!(search(50_000.0, 20_000.0, 500.0), (400.0, Some(800.0)));
    }
}
