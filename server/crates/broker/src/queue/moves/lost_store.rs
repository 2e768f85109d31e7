//! How a [`Copier`] notices that an engine has lost its data during the move: its store then has another id.
//!
//! Originals are deleted only if the store of their copies still has the recorded id after it has accepted them.

use cleave_queue_engines::{Error, Result};

use super::copier::Copier;
use super::record::MoveRecord;
use super::sections::Side;

/// The problem of a move that does not continue by itself.
#[derive(Debug, thiserror::Error)]
#[error("it was emptied or exchanged during the move, and has lost the messages that it had by then")]
struct TargetLost;

pub(super) fn is_target_lost(error: &Error) -> bool {
    matches!(error, Error::Failed { source, .. } if source.is::<TargetLost>())
}

impl Copier {
    /// Fails if the target is not the store to which the move began.
    pub(super) async fn check_target(&self) -> Result<()> {
        if self.is_lost(&self.record().await?, Side::Target).await? {
            return Err(Error::Failed {
                engine: self.target.guarantee().engine,
                source: TargetLost.into(),
            });
        }
        Ok(())
    }

    /// Returns true if the copies of the last batch may be gone.
    pub(super) async fn is_batch_lost(&self, record: &MoveRecord) -> Result<bool> {
        Ok(!record.batch.is_empty() && self.is_lost(record, record.sides.copies).await?)
    }

    /// Keeps the originals of the last batch. Copies that arrived after the loss count as unrecorded, and so get deleted.
    /// Needs the turn.
    pub(super) async fn abandon_batch(&self, record: &mut MoveRecord) -> Result<()> {
        let mut sending = self.uncertain(record).await?;
        if record.sides.originals == Side::Source {
            record.copied = record.copied.saturating_sub(record.batch.len() as u64);
        }
        sending.extend(record.batch.drain(..).map(|copied| copied.original));
        record.sending = Some(sending);
        self.update_record(|known| known.clone_from(record)).await
    }

    async fn is_lost(&self, record: &MoveRecord, side: Side) -> Result<bool> {
        let recorded = match side {
            Side::Source => &record.from_store,
            Side::Target => &record.to_store,
        };
        let Some(recorded) = recorded else {
            return Ok(false);
        };
        Ok(self.engine(side).call(|engine| engine.store_id()).await? != *recorded)
    }
}
