//! Notices that a database of handlers has got another name. Pure.
//!
//! If its id appears under that name, nothing is lost. If one database goes and an unknown one comes at the same start,
//! the data was left behind. Only removing or only adding one is no loss.

use super::{Entry, Found, Loss, Observation, Registry};

impl Registry {
    pub(super) fn follow_renames(&mut self, all: &[Observation]) {
        let is_gone =
            |entry: &Entry| is_database(&entry.name) && all.iter().all(|seen| seen.name != entry.name);
        let mut has_new = false;
        for seen in all.iter().filter(|seen| is_database(&seen.name)) {
            let Found::Id(id) = &seen.found else { continue };
            let is_new = !self.contains(&seen.name);
            // The operator can also move the data after the alarm.
            let is_former = |entry: &Entry| {
                let may_be_same = match entry.loss {
                    None => is_new,
                    Some(loss) => entry.has_id() && (is_new || loss == Loss::Abandoned),
                };
                is_gone(entry) && entry.id == *id && may_be_same
            };
            if self.stores.iter().any(is_former) {
                self.stores
                    .retain(|entry| !is_former(entry) && entry.name != seen.name);
            } else {
                has_new |= is_new;
            }
        }

        for entry in self.stores.iter_mut().filter(|entry| is_gone(entry)) {
            entry.is_newly_unused |= !entry.is_unused;
            if has_new && entry.is_newly_unused && !entry.is_empty_database() {
                entry.loss.get_or_insert(Loss::Abandoned);
            }
        }
    }
}

fn is_database(name: &str) -> bool {
    name.starts_with("database.")
}
