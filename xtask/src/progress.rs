//! Prints numbered steps with their duration, and their total number if it is known.
//!
//! Each step prints its number when it starts and its duration when it ends, so a long step cannot be mistaken for a
//! hang. Output of a step is indented.

use std::time::{Duration, Instant};

/// A sequence of steps.
pub struct Progress {
    /// Text after the number of a step, such as `/7`.
    total: String,
    started: usize,
    begun: Instant,
}

impl Progress {
    pub fn new(total: usize) -> Self {
        Self {
            total: format!("/{total}"),
            ..Self::open_ended()
        }
    }

    /// Begins a sequence whose steps depend on the results of earlier ones.
    pub fn open_ended() -> Self {
        Self {
            total: String::new(),
            started: 0,
            begun: Instant::now(),
        }
    }

    /// Runs one step. The title is an imperative ("Build the handlers").
    pub fn run<T>(&mut self, title: &str, step: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        self.started += 1;
        println!("\n[{}{}] {title}", self.started, self.total);
        let begun = Instant::now();
        let outcome = step();
        let verb = if outcome.is_ok() { "done" } else { "failed" };
        print_detail(&format!(
            "{verb} after {} ({} in all)",
            format_duration(begun.elapsed()),
            format_duration(self.begun.elapsed())
        ));
        outcome
    }

    pub fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }
}

/// Prints one indented line below the running step.
pub fn print_detail(line: &str) {
    println!("      {line}");
}

/// Formats a duration: `430 ms`, `52.0 s`, `8 min 51 s`.
pub fn format_duration(duration: Duration) -> String {
    crate::format::duration(duration.as_nanos() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_the_error_of_a_failed_step() {
        let mut steps = Progress::new(2);
        assert_eq!(steps.run("Succeed", || Ok(7)).unwrap(), 7);
        let error = steps
            .run("Fail", || -> anyhow::Result<()> { anyhow::bail!("no disk") })
            .unwrap_err();
        assert_eq!(error.to_string(), "no disk");
    }
}
