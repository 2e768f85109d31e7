//! How a [`Copier`] reverses its move, and restores the order of the keys afterwards. `sections` explains that order.
//!
//! A reversal needs only the engine to which the queue returns, because a failure of the other one is a usual reason for it.

use std::collections::HashSet;
use std::sync::Arc;

use cleave_protocol::api::queues::MessageState;
use cleave_queue_engines::{Result, id_floor};

use super::copier::{Copier, newest_id};
use super::pages::Pages;
use super::sections::{Section, Sections, Side};
use super::try_ask;

impl Copier {
    /// Records that the queue returns to the source. This copier ends. Needs the turn.
    pub(super) async fn reverse(&self) -> Result<()> {
        let source = &self.old.engine;
        let mut key_engine = self.old.key_engine.write().await;
        let mut record = self.record().await?;
        if !record.sections.hold_target()
            && let Some(watched) = self.target.watched(&self.queue)
        {
            record.was_paused = watched.paused;
        }

        if try_ask(self.is_batch_lost(&record)).await == Some(true) {
            self.abandon_batch(&mut record).await?;
        }
        // The operator has chosen the source as it is now, even if it has lost its data.
        record.from_store = Some(source.call(|engine| engine.store_id()).await?);

        // The source may resume before the other engine answers, and must not deliver what that has taken over.
        if record.sides.originals == Side::Source {
            self.delete_originals(&record).await?;
        }
        record.sending = Some(self.uncertain(&record).await?);
        source.call(|engine| engine.pause(&self.queue, true)).await?;

        let newest_here = newest_id(source, &self.queue).await?;
        let newest_there = try_ask(newest_id(&self.target, &self.queue)).await;
        let floor = id_floor(self.clock.unix_ms()).max(newest_there.unwrap_or(0));
        source.call(|engine| engine.raise_ids(floor)).await?;

        record.reverse();
        // Even an empty engine gets a section, whose end resumes it.
        record.sections.close(Side::Target, newest_here.max(1));
        if let Some(newest) = newest_there {
            record.sections.close(Side::Source, newest);
        }
        let takes_keys = !record.sections.are_open();
        self.update_record(|known| *known = record).await?;

        *key_engine = takes_keys.then(|| Arc::clone(&self.target));
        self.old.end();
        Ok(())
    }

    /// Ends the sections of a source that did not answer at the reversal, so that it can take new messages. Needs the turn.
    pub(super) async fn close_sections(&self) -> Result<()> {
        if self.record().await?.sections.are_open() {
            let newest = newest_id(&self.old.engine, &self.queue).await?;
            self.update_record(|record| record.sections.close(Side::Source, newest))
                .await?;
            *self.old.key_engine.write().await = Some(Arc::clone(&self.old.engine));
        }
        Ok(())
    }

    /// Returns true if a reversal would keep the source paused until the messages are back.
    pub(super) async fn source_has_keys(&self) -> Result<bool> {
        let keys = self.order_keys(vec![Section::whole(Side::Source)], 1).await?;
        Ok(!keys.is_empty())
    }

    /// Resumes the target at once if its sections have no order keys.
    pub(super) async fn release_target_without_keys(&self) -> Result<()> {
        let held: Vec<_> = self.record().await?.sections.of(Side::Target).collect();
        if held.is_empty() || !self.order_keys(held, 1).await?.is_empty() {
            return Ok(());
        }
        self.end_sections(|section| section.side == Side::Target).await
    }

    /// Copies the sections, one after the other. Messages without order keys follow when the target has resumed.
    pub(super) async fn copy_sections(&self) -> Result<()> {
        loop {
            let sections = self.record().await?.sections;
            let Some(&first) = sections.0.first() else {
                return Ok(());
            };
            // A message of the target stays in its place, unless earlier ones have its key.
            let keys = match first.side {
                Side::Source => None,
                Side::Target => Some(self.order_keys(sections.rest(Side::Target), usize::MAX).await?),
            };

            if keys.as_ref().is_none_or(|keys| !keys.is_empty()) {
                let wants = |key: Option<&str>| {
                    key.is_some_and(|key| keys.as_ref().is_none_or(|keys| keys.contains(key)))
                };
                let leftovers = self.pass(first, &wants).await?;
                if leftovers.have_keys() {
                    self.wait_for(&leftovers).await;
                    continue;
                }
            }
            self.end_sections(|section| *section == first).await?;
        }
    }

    /// Forgets finished sections. After its last one, the target gets the pause that the operator wants.
    async fn end_sections(&self, is_finished: impl Fn(&Section) -> bool) -> Result<()> {
        let _turn = self.old.turn().await?;
        let record = self.record().await?;
        let mut left = Sections::clone(&record.sections);
        left.0.retain(|section| !is_finished(section));

        if record.sections.hold_target() && !left.hold_target() {
            self.target
                .call(|engine| engine.pause(&self.queue, record.was_paused))
                .await?;
        }
        self.update_record(|record| record.sections = left).await
    }

    /// Returns the order keys of the unfinished and dead messages in sections. Stops when it has `enough`.
    async fn order_keys(&self, sections: Vec<Section>, enough: usize) -> Result<HashSet<String>> {
        let mut keys = HashSet::new();
        for section in sections {
            let connected = self.engine(section.side);
            // Most done messages are older than all others, and need not be read.
            let oldest = connected
                .call(|engine| engine.ids_after(&self.queue, section.after, 1))
                .await?;
            let Some(oldest) = oldest.first() else {
                continue;
            };

            let mut pages = Pages {
                engine: connected,
                selection: self.all(),
                after: oldest - 1,
                before: section.until.checked_add(1),
            };
            while keys.len() < enough
                && let Some(page) = pages.next().await?
            {
                let kept = page
                    .into_iter()
                    .filter(|stored| stored.message.state != MessageState::Done);
                keys.extend(kept.filter_map(|stored| stored.message.order_key));
            }
        }
        Ok(keys)
    }
}
