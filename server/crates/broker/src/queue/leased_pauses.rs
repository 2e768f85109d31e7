//! Pauses of lessons. They are only in memory, and lie over the operator's pause, which the engine stores.
//!
//! Consumers notice a change after [`super::Consumers::routes_changed`].

use std::collections::BTreeSet;

use cleave_protocol::QueueName;
use cleave_protocol::api::lessons::LessonNumber;
use parking_lot::Mutex;

use super::Queues;

pub(super) type LeasedPauses = Mutex<BTreeSet<(QueueName, LessonNumber)>>;

impl Queues {
    /// Begins or ends the pause of a lesson.
    pub fn set_leased_pause(&self, lesson: LessonNumber, queue: &QueueName, is_paused: bool) {
        let mut pauses = self.shared.leased_pauses.lock();
        let pause = (queue.clone(), lesson);
        if is_paused {
            pauses.insert(pause);
        } else {
            pauses.remove(&pause);
        }
    }

    /// Returns true if a lesson pauses any queue.
    pub fn has_leased_pause(&self, lesson: LessonNumber) -> bool {
        let pauses = self.shared.leased_pauses.lock();
        pauses.iter().any(|(_, owner)| *owner == lesson)
    }

    /// Ends all lessons' pauses of a queue, because the operator has decided. Returns false if there was none.
    pub fn end_leased_pauses(&self, queue: &QueueName) -> bool {
        let mut pauses = self.shared.leased_pauses.lock();
        pauses.extract_if(.., |(paused, _)| paused == queue).count() > 0
    }

    pub(super) fn is_paused_by_lesson(&self, queue: &QueueName) -> bool {
        let pauses = self.shared.leased_pauses.lock();
        pauses.iter().any(|(paused, _)| paused == queue)
    }
}
