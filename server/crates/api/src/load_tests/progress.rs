//! `Progress`: what the node knows about the running or last test. Pages keep nothing else, so each shows the same.

use std::time::{Duration, Instant};

use cleave_protocol::api::load_tests::{
    LoadKind, LoadProgress, LoadTest, LoadTestRequest, LoadTestState, SECONDS_MAX,
};
use cleave_report::format::list;

#[derive(Default)]
pub(super) struct Progress {
    pub(super) test: LoadTest,
    /// When the current part will probably end.
    end_of_part: Option<Instant>,
}

impl Progress {
    pub(super) fn new(test: LoadTest) -> Self {
        Self {
            test,
            end_of_part: None,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.test.state == LoadTestState::Running
    }

    /// Adds what the process has reported at the time `now`.
    pub(super) fn apply(&mut self, progress: &LoadProgress, now: Instant) {
        let test = &mut self.test;
        match progress {
            LoadProgress::Phase(phase) => test.phase.clone_from(phase),
            LoadProgress::Notice(notice) => test.notices.push(notice.clone()),
            LoadProgress::Second(second) => {
                if test.seconds.len() == SECONDS_MAX {
                    test.seconds.remove(0);
                }
                test.seconds.push(second.clone());
            }
            LoadProgress::Estimate(estimate) => {
                let mut known = test.estimates.iter_mut();
                match known.find(|known| known.placement == estimate.placement) {
                    Some(known) => known.clone_from(estimate),
                    None => test.estimates.push(estimate.clone()),
                }
            }
            LoadProgress::RemainingMs(ms) => self.end_of_part = now.checked_add(Duration::from_millis(*ms)),
            LoadProgress::Stored(run) => {
                test.run = Some(*run);
                self.end_of_part = None;
            }
            LoadProgress::Failed(_) => {}
        }
    }

    /// Returns the test at the time `now`. A part that takes longer than expected has no remaining time.
    pub(super) fn at(&self, now: Instant) -> LoadTest {
        let end = self
            .end_of_part
            .filter(|_| self.is_running() && !self.test.is_stopped);
        let remaining = end.and_then(|end| end.checked_duration_since(now));
        LoadTest {
            remaining_s: remaining.map(|time| time.as_secs_f64().ceil() as u64),
            ..self.test.clone()
        }
    }
}

/// Says what a request of this kind measures.
pub(super) fn title(request: &LoadTestRequest, kind: LoadKind) -> String {
    let label = kind.label();
    let sides = Vec::from_iter(request.compare.iter().map(|side| &side.name));
    match request.repeat {
        Some(run) if request.more_options.contains_key("size-for") => {
            format!("size for the ranking of run {run}")
        }
        Some(run) => format!("repetition of run {run} ({label})"),
        None if !sides.is_empty() => format!("{label} of {}", list(&sides)),
        None if kind == LoadKind::Comparison => {
            format!(
                "comparison of the monolith and the split of {}",
                list(&request.split)
            )
        }
        None => label.to_owned(),
    }
}
