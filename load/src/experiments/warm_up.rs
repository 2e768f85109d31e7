//! Warms a side up until its cold starts have ceased. That also opens the connections between its processes.
//!
//! A handler starts a further instance only when calls overlap, which at a low rate would first happen in a recorded
//! request. So each pass of the warm-up is a burst with more overlap than the measurement will have.

use std::time::{Duration, Instant};

use crate::experiments::driver::Driver;
use crate::experiments::trial::Trial;
use crate::node::api::Api;

/// Time after which no further pass begins.
pub(super) const TIME_MAX: Duration = Duration::from_secs(10);
/// Number of users of a burst before a light load.
pub(super) const USERS: usize = 4;
/// Number of passes beyond one for each user of the burst. A burst may start only one instance of a handler.
const SPARE_PASSES: usize = 8;

/// Sends bursts of all operations to the side of a driver, until one has met no cold start. Returns false if the stop or
/// a limit came first. The driver then has a note about the limit.
pub(super) async fn run(driver: &mut Driver<'_>, name: &str, users: usize) -> bool {
    let users = users.min(driver.options.users);
    let has_ceased = driver.stop.or_stopped(send_bursts(driver, users)).await;
    if has_ceased == Some(false) {
        let note = format!(
            "the warm-up of {name} reached its limit while instances still started, so its times may be too high"
        );
        driver.notes.push(note);
    }
    has_ceased == Some(true)
}

async fn send_bursts(driver: &Driver<'_>, users: usize) -> bool {
    let deadline = Instant::now() + TIME_MAX;
    // Two users send each operation at once, because it may be the only one that uses some handler.
    let twice = (0..driver.work.scenario.operations.len()).flat_map(|operation| [operation; 2]);
    let operations: Vec<usize> = twice.clone().cycle().take(twice.count().max(users)).collect();

    let mut trial = Trial::new(&driver.work, driver.options.seed);
    let mut cold_starts = count_cold_starts(&driver.api).await;
    for _ in (0..users + SPARE_PASSES).take_while(|_| Instant::now() < deadline) {
        trial.burst(&operations, users).await;

        let before = std::mem::replace(&mut cold_starts, count_cold_starts(&driver.api).await);
        if before == cold_starts {
            return true;
        }
    }
    false
}

/// Counts the cold starts that can cease. Those of a handler whose instances answer only once are its steady state.
pub(super) async fn count_cold_starts(api: &Api) -> Option<u64> {
    let handlers = api.handlers().await.ok()?;
    let stats = handlers.iter().map(|handler| &handler.stats);
    let reusing = stats.filter(|stats| stats.instances_ended.fresh == 0);
    Some(reusing.map(|stats| stats.instances_cold).sum())
}
