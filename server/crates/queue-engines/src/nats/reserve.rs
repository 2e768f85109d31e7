//! `Reserve`: space that lets the queues drain when the storage of JetStream is full.
//!
//! A full server rejects every write, also a lease or the end of a message, and clients cannot read its limit. So the stream
//! has one record of padding. New messages are accepted only while it exists. It is removed when another write lacks space.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

use super::failed;
use super::server::{NO_SPACE, Nats};
use crate::Result;
use crate::records::store::{Draft, RETRY_INTERVAL, Store, at_once};

/// Size of the padding for the growth of records. Space for two of the largest messages is added.
const PADDING_BYTES_MIN: usize = 64 << 10;
/// Part of the largest record that is left for the headers of the padding.
const HEADERS_BYTES_MAX: usize = 1 << 10;
/// Time after a write without space in which the padding is not written, so that consumers can use the space.
const FULL_PAUSE: Duration = Duration::from_millis(500);
/// Time that the servers of a cluster can need to notice new space.
const RELEASE_DELAY: Duration = Duration::from_secs(3);

/// Head of the record of the reserve.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Padding {
    /// Size that has fitted last.
    bytes: usize,
    /// False if the padding was removed or may not fit. This tells the other machines to stop sending.
    is_held: bool,
}

/// What this machine knows about the padding.
#[derive(Debug)]
pub(super) struct Reserve {
    pub subject: String,
    state: Mutex<State>,
    /// Lets one task at a time write or remove the padding.
    turn: Semaphore,
}

#[derive(Debug, Clone, Copy, Default)]
struct State {
    padding: Padding,
    /// Time at which a write last lacked space, until the padding fits again.
    full_at: Option<Instant>,
    released_at: Option<Instant>,
}

impl Padding {
    fn removed(self) -> Self {
        Self {
            is_held: false,
            ..self
        }
    }
}

impl Reserve {
    pub(super) fn new(subject: String) -> Self {
        Self {
            subject,
            state: Mutex::default(),
            turn: Semaphore::new(1),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.state.lock().full_at.is_some()
    }

    pub(super) fn set_full(&self) {
        self.state.lock().full_at = Some(Instant::now());
    }

    /// Applies a record that the follower has read.
    pub(super) fn apply(&self, padding: Padding) {
        self.state.lock().padding = padding;
    }

    /// Makes sure that the padding suffices for a new message of this size. Fails with [`NO_SPACE`] if it does not fit.
    pub(super) async fn hold(&self, nats: &Nats, store: &Store, message_bytes: usize) -> Result<()> {
        let bytes_max = nats.queues.record_bytes_max().saturating_sub(HEADERS_BYTES_MAX);
        let needed =
            (PADDING_BYTES_MIN + (2 * message_bytes).next_multiple_of(PADDING_BYTES_MIN)).min(bytes_max);
        let suffices =
            |state: State| state.full_at.is_none() && state.padding.is_held && state.padding.bytes >= needed;
        let before = *self.state.lock();
        if suffices(before) {
            return Ok(());
        }
        if let Some(full_at) = before.full_at {
            sleep_until(full_at + FULL_PAUSE).await;
        }
        let _turn = self.turn.acquire().await;
        let state = *self.state.lock();
        if suffices(state) {
            return Ok(());
        }
        if state.full_at > before.full_at {
            return Err(failed(NO_SPACE));
        }
        let bytes = state.padding.bytes.clamp(needed, bytes_max);
        let padding = Padding { bytes, is_held: true };
        // Random, because streams can be compressed.
        let payload: Bytes = std::iter::repeat_with(rand::random::<u8>).take(bytes).collect();
        // The server checks its limit before it writes. So only the second write shows that the first one fits.
        let first = self
            .write(nats, store, state.padding.removed(), payload.clone())
            .await?;
        if let Err(error) = self.write(nats, store, padding, payload).await {
            self.remove(nats, store, first.unwrap_or_default(), state.padding)
                .await;
            return Err(error);
        }
        let mut state = self.state.lock();
        (state.padding, state.full_at) = (padding, None);
        Ok(())
    }

    /// Removes the padding after a write has lacked space. Returns false if repeating the write is useless.
    pub(super) async fn release(&self, nats: &Nats, store: &Store) -> Result<bool> {
        let is_released = |within| {
            self.state
                .lock()
                .released_at
                .is_some_and(|at| at.elapsed() < within)
        };
        let turn = self.turn.acquire().await;
        if !is_released(RETRY_INTERVAL)
            && let Some(record) = store.newest(&self.subject).await?
            && !record.data.payload.is_empty()
        {
            self.remove(nats, store, record.seq, record.head()?).await;
            return Ok(true);
        }
        drop(turn);
        sleep(RETRY_INTERVAL).await;
        Ok(is_released(RELEASE_DELAY))
    }

    /// Replaces the padding, whoever has written it.
    async fn write(
        &self,
        nats: &Nats,
        store: &Store,
        padding: Padding,
        payload: Bytes,
    ) -> Result<Option<u64>> {
        let draft = Draft::new(&padding, payload);
        let write = || nats.write_record(&self.subject, None, &draft).boxed();
        Ok(store.store(at_once, write).await?.0)
    }

    async fn remove(&self, nats: &Nats, store: &Store, seq: u64, padding: Padding) {
        self.apply(padding.removed());
        if store.remove(seq).await {
            // If even this does not fit, the other machines cannot send either.
            let _ = self.write(nats, store, padding.removed(), Bytes::new()).await;
        }
        self.state.lock().released_at = Some(Instant::now());
    }
}
