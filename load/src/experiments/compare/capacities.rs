//! Measures the capacity of each side of a comparison, from which its higher loads follow.

use anyhow::bail;
use cleave_report::format::plural;

use super::Run;
use super::blocks::Blocks;

impl<B: Blocks> Run<'_, B> {
    /// Runs the closed loop of every side twice, in ABBA order. Returns the smallest capacity, or 0 if it is unknown.
    pub(super) async fn measure_capacities(&mut self) -> anyhow::Result<f64> {
        let timing = self.compare.timing;
        let sides = 0..self.compare.sides.len();
        for side in sides.clone().chain(sides.rev()) {
            if self.driver.stop.is_stopped() {
                break;
            }
            let name = &self.compare.sides[side].name;
            let options = self.driver.options;
            self.driver.phase(format!(
                "{name}: capacity, closed model with {}",
                plural(options.users as u64, "user", "users")
            ));
            let label = format!("{name}, closed model");
            let outcome = self.blocks.closed_loop(&self.driver, side, label).await?;
            if !self.blocks.is_undisturbed().await || self.driver.stop.is_stopped() {
                break;
            }
            if outcome.per_s <= 0.0 {
                bail!(
                    "no request to `{name}` succeeded: {}",
                    outcome.recorder.failure_text()
                );
            }
            self.capacities[side].add_capacity(&outcome, timing.capacity.as_secs_f64(), self.driver.threads);
            for totals in &mut self.totals {
                totals[side].capacity = self.capacities[side].capacity;
            }
        }
        let capacities = self.capacities.iter().filter_map(|totals| totals.capacity);
        let smallest = capacities
            .map(|capacity| capacity.per_s)
            .fold(f64::INFINITY, f64::min);
        Ok(if smallest.is_finite() { smallest } else { 0.0 })
    }
}
