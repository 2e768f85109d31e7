//! `Pages`: lists the messages of a queue, newest first, with bounded memory.

use cleave_queue_engines::{MessageId, PAGE_MAX, Result, Selection, StoredMessage};

use crate::queue::engines::ConnectedEngine;

/// The selected messages with ids between `after` and `before`, both exclusive.
pub(super) struct Pages<'a> {
    pub engine: &'a ConnectedEngine,
    pub selection: Selection,
    pub after: MessageId,
    pub before: Option<MessageId>,
}

impl Pages<'_> {
    /// Returns the next messages, or `None` after the last one.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<StoredMessage>>> {
        let listing = self
            .engine
            .call(|engine| engine.messages(&self.selection, self.before, PAGE_MAX));
        let mut page = listing.await?;
        page.retain(|stored| stored.message.id > self.after);

        let Some(last) = page.last() else {
            return Ok(None);
        };
        self.before = Some(last.message.id);
        Ok(Some(page))
    }
}
