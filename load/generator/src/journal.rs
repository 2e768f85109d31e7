//! `Journal`: the start and the outcome of each operation of an open loop, which can be read while it runs.
//!
//! Unlike the recorder, it grows with the run. Only runs of limited rate and length may have one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::client::Failure;
use crate::recorder::Sample;

/// One completed operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    /// Index of the operation in the scenario.
    pub operation: usize,
    /// Intended start.
    pub began: Instant,
    /// End of its last request.
    pub ended: Instant,
    /// Time for which it waited for a free user.
    pub waited: Duration,
    /// Number of its requests that succeeded.
    pub succeeded: usize,
    /// The failure that ended it.
    pub failure: Option<Failure>,
}

/// The recorded operations, by the index of their arrival. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Journal(Arc<Mutex<Vec<Option<Attempt>>>>);

impl Journal {
    pub(crate) fn record(&self, arrival: usize, samples: &[Sample]) {
        let Some((first, last)) = samples.first().zip(samples.last()) else {
            return;
        };
        let attempt = Attempt {
            operation: first.operation,
            began: first.intended,
            ended: last.end,
            waited: first.sent.saturating_duration_since(first.intended),
            succeeded: samples.iter().filter(|sample| sample.outcome.is_ok()).count(),
            failure: samples.iter().find_map(|sample| sample.outcome.clone().err()),
        };

        let mut attempts = self.0.lock();
        if attempts.len() <= arrival {
            attempts.resize(arrival + 1, None);
        }
        attempts[arrival] = Some(attempt);
    }

    /// Appends the operations that `known` lacks, in the order of their start, up to the first one that still runs.
    pub fn read_into(&self, known: &mut Vec<Attempt>) {
        let attempts = self.0.lock();
        known.extend(attempts.iter().skip(known.len()).map_while(Clone::clone));
    }
}
