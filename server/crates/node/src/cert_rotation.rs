//! Certificate rotation: home replaces the certificates of all nodes, its own included, after a third of their
//! validity.
//!
//! The schedule uses the wall clock, read again at each check, so that it also works after suspend and clock changes.
//! If a node cannot be reached, two more rotations follow before its certificate expires. A node that starts in the
//! meantime gets a new certificate anyway. Tests shorten the interval with `CLEAVE_CERT_ROTATION`.

use std::sync::Arc;
use std::time::Duration;

use cleave_common::clock::Clock;
use cleave_transport::CERT_ROTATION_INTERVAL;

use super::nodes::NodeRegistry;

/// Longest interval between checks of the schedule.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// Environment variable with a shorter interval between rotations, such as `5s`.
const INTERVAL_VARIABLE: &str = "CLEAVE_CERT_ROTATION";

/// Rotates certificates until the future is dropped.
pub(super) async fn run_cert_rotation(nodes: Arc<NodeRegistry>, clock: Clock) {
    let interval = rotation_interval(std::env::var(INTERVAL_VARIABLE).ok().as_deref());
    let mut schedule = RotationSchedule::new(&clock, interval);
    nodes.set_next_rotation(schedule.next_ms as u64);
    let mut check_timer = tokio::time::interval(CHECK_INTERVAL_MAX.min(interval / 4));
    loop {
        check_timer.tick().await;
        if schedule.is_due(&clock) {
            nodes.rotate_certificates().await;
            nodes.set_next_rotation(schedule.next_ms as u64);
        }
    }
}

/// Returns the interval between rotations. Certificates would expire if a setting could make it longer.
fn rotation_interval(setting: Option<&str>) -> Duration {
    let Some(text) = setting else {
        return CERT_ROTATION_INTERVAL;
    };
    match humantime::parse_duration(text) {
        Ok(shorter) => shorter.clamp(Duration::from_secs(1), CERT_ROTATION_INTERVAL),
        Err(error) => {
            tracing::warn!("ignored `{INTERVAL_VARIABLE}={text}`: {error}; write a duration such as `5s`");
            CERT_ROTATION_INTERVAL
        }
    }
}

/// Time of the next rotation.
struct RotationSchedule {
    interval: Duration,
    next_ms: i64,
}

impl RotationSchedule {
    fn new(clock: &Clock, interval: Duration) -> Self {
        Self {
            interval,
            next_ms: next_rotation_ms(clock, interval),
        }
    }

    /// Returns true if a rotation is due, and schedules the next one.
    fn is_due(&mut self, clock: &Clock) -> bool {
        let remaining_ms = self.next_ms - clock.reread().unix_ms();
        // More than one interval remains, so the clock was set back.
        let interval_ms = self.interval.as_millis() as i64;
        let due = remaining_ms <= 0 || remaining_ms > interval_ms + interval_ms / 10;
        if due {
            self.next_ms = next_rotation_ms(clock, self.interval);
        }
        due
    }
}

fn next_rotation_ms(clock: &Clock, interval: Duration) -> i64 {
    clock.reread().unix_ms() + interval.as_millis() as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_only_shortens_the_interval() {
        let interval = |setting| rotation_interval(Some(setting));
        assert_eq!(interval("5s"), Duration::from_secs(5));
        assert_eq!(interval("1ms"), Duration::from_secs(1));
        for other in ["1000days", "soon", ""] {
            assert_eq!(interval(other), CERT_ROTATION_INTERVAL, "{other}");
        }
    }

    #[test]
    fn rotates_once_per_interval_and_after_sleep() {
        let clock = Clock::test(1_000_000_000);
        let mut schedule = RotationSchedule::new(&clock, Duration::from_secs(10));
        let mut due_after = |seconds| {
            clock.advance(Duration::from_secs(seconds));
            schedule.is_due(&clock)
        };
        assert!(!due_after(0));
        assert!(!due_after(9));
        assert!(due_after(1));
        assert!(!due_after(9));
        assert!(due_after(1));
        assert!(due_after(1_000));
        assert!(!due_after(9));
        clock.adjust(-3_600_000);
        assert!(due_after(0));
        assert!(!due_after(9));
        assert!(due_after(1));
    }
}
