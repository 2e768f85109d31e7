//! The content of the cluster's document, and the storage that it needs.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use cleave_protocol::MachineName;
use cleave_protocol::api::placement::Placement;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::{Error, Role, Token, TokenError, TokenRecord};

/// Start of the epochs that follow the clock (2026-01-01), in seconds since the Unix epoch.
pub(super) const EPOCHS_BEGIN_S: u64 = 1_767_225_600;
/// Maximum number of tokens, including those that are no longer valid.
const TOKENS_MAX: usize = 1_000;
/// Time for which a token that is no longer valid stays in the list, counted from its creation: 30 days.
const INVALID_TOKEN_AGE_MAX_MS: u64 = 30 * 24 * 60 * 60 * 1_000;
/// Maximum number of entries in `withdrawn`. At the limit, the oldest is forgotten.
const WITHDRAWN_MAX: usize = 10_000;

/// State of a cluster that outlives its home node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterData {
    /// Number of changes.
    #[serde(skip)]
    pub(super) revision: u64,
    /// Number that increases with each start of a home node.
    pub epoch: u32,
    /// Machines that have joined. Home's own machine is not one of them.
    pub machines: BTreeMap<MachineName, MachineRecord>,
    pub tokens: Vec<TokenRecord>,
    /// What a backup must not bring back, the oldest first: the ids of revoked and used-up tokens that are no longer in
    /// `tokens`, and the key hashes of removed machines.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    withdrawn: Vec<String>,
    /// Requested placement, if the cluster keeps it for the next home node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// The last home node that had an address for other machines.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home: Option<HomeRecord>,
    /// Fields of a later release.
    #[serde(flatten)]
    other: serde_json::Map<String, serde_json::Value>,
}

/// Where a home node runs. A copy of the document still names the original.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeRecord {
    pub address: SocketAddr,
    /// Server and database of `[store]`, if it has one.
    pub store: Option<String>,
}

/// A machine that has joined.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineRecord {
    /// Address on which its agent listens.
    pub address: SocketAddr,
    /// BLAKE3 hash of the agent's public key.
    pub key_hash: String,
    /// True if the machine gets no handlers.
    #[serde(default)]
    pub draining: bool,
}

/// The document as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    /// Number of the version, which begins with 1 and increases by 1.
    pub revision: u64,
    pub json: String,
}

/// Stores the document.
pub trait DocumentStorage: fmt::Debug + Send + Sync + 'static {
    /// Returns the document, or `None` if there is none yet.
    fn load(&self) -> BoxFuture<'_, Result<Option<Document>, Error>>;

    /// Stores a version of the document durably. Returns false if the stored revision is not the one before it, or 0 if
    /// there is no document.
    fn replace(&self, document: Document) -> BoxFuture<'_, Result<bool, Error>>;
}

/// Reads the document. It is empty if there is none yet.
pub(super) async fn load(storage: &dyn DocumentStorage) -> Result<ClusterData, Error> {
    let Some(document) = storage.load().await? else {
        return Ok(ClusterData::default());
    };
    let data = serde_json::from_str(&document.json).map_err(|error| Error::Damaged {
        reason: error.to_string(),
    })?;
    Ok(ClusterData {
        revision: document.revision,
        ..data
    })
}

impl ClusterData {
    /// Begins the next epoch. A document from a backup also needs the time: then its epoch follows the clock, and stays
    /// above that of the original, which only counts its starts.
    pub fn begin_epoch(&mut self, now_ms: Option<u64>) {
        let seconds = now_ms.map_or(0, |now_ms| (now_ms / 1_000).saturating_sub(EPOCHS_BEGIN_S));
        let from_clock = u32::try_from(seconds).unwrap_or(u32::MAX);
        self.epoch = self.epoch.saturating_add(1).max(from_clock);
    }

    pub(super) fn to_document(&self) -> Document {
        Document {
            revision: self.revision,
            json: serde_json::to_string(self).expect("the document has only names, numbers and texts"),
        }
    }

    /// Returns the position of a valid token.
    pub(super) fn find_token(&self, token: &Token, now_ms: u64) -> Result<usize, TokenError> {
        let position = self
            .tokens
            .iter()
            .position(|record| record.is_of(token))
            .ok_or_else(|| TokenError::Unknown { id: token.id() })?;
        self.tokens[position].check(now_ms)?;
        Ok(position)
    }

    /// Uses a valid token once, and returns its record.
    pub fn use_token(&mut self, token: &Token, now_ms: u64) -> Result<TokenRecord, TokenError> {
        let position = self.find_token(token, now_ms)?;
        let record = &mut self.tokens[position];
        record.uses = record.uses.map(|uses| uses.saturating_sub(1));
        Ok(record.clone())
    }

    /// Returns true if a machine can have joined with this token shortly before: it may be used up by now, but it is
    /// neither expired nor revoked.
    pub fn has_admitted(&self, token: &Token, now_ms: u64) -> bool {
        let mut records = self.tokens.iter();
        records.any(|record| {
            let is_current = matches!(record.check(now_ms), Ok(()) | Err(TokenError::UsedUp { .. }));
            is_current && record.role == Role::Machine && record.is_of(token)
        })
    }

    /// Adds a token. Removes those that have been invalid for long, and at the limit the oldest invalid one.
    pub(super) fn add_token(&mut self, record: TokenRecord, now_ms: u64) -> Result<(), Error> {
        let is_recent =
            |record: &TokenRecord| record.created_unix_ms.saturating_add(INVALID_TOKEN_AGE_MAX_MS) > now_ms;
        let is_invalid = |record: &TokenRecord| record.check(now_ms).is_err();
        let is_forgotten = |record: &mut TokenRecord| is_invalid(record) && !is_recent(record);
        let mut removed: Vec<_> = self.tokens.extract_if(.., is_forgotten).collect();
        if self.tokens.len() >= TOKENS_MAX
            && let Some(oldest) = self.tokens.iter().position(is_invalid)
        {
            removed.push(self.tokens.remove(oldest));
        }
        for record in removed.into_iter().filter(TokenRecord::is_withdrawn) {
            self.note_withdrawn(record.id);
        }

        if self.tokens.len() >= TOKENS_MAX {
            return Err(Error::Refused(format!(
                "there are {TOKENS_MAX} tokens already; revoke those that nobody needs"
            )));
        }
        self.tokens.push(record);
        Ok(())
    }

    /// Removes a machine, which then needs a token to join again. Returns false if there is none with this name.
    pub fn remove_machine(&mut self, name: &MachineName) -> bool {
        let removed = self.machines.remove(name);
        removed
            .map(|machine| self.note_withdrawn(machine.key_hash))
            .is_some()
    }

    /// Withdraws from the document of a backup all access that the document which it replaces has withdrawn.
    pub fn keep_revocations(&mut self, replaced: &Self) {
        let has_returned = |id: &String| replaced.machines.values().any(|machine| machine.key_hash == *id);
        let listed = replaced.tokens.iter().filter(|record| record.is_withdrawn());
        let withdrawn = replaced.withdrawn.iter().chain(listed.map(|record| &record.id));
        for id in withdrawn.filter(|id| !has_returned(id)) {
            self.machines.retain(|_, machine| machine.key_hash != *id);
            match self.tokens.iter_mut().find(|record| record.id == *id) {
                Some(record) => record.revoked |= !record.is_withdrawn(),
                // The next restore can be that of a later backup, which has it.
                None => self.note_withdrawn(id.clone()),
            }
        }

        for record in &mut self.tokens {
            if let Some(later) = replaced.tokens.iter().find(|later| later.id == record.id) {
                record.uses = record.uses.min(later.uses);
            }
        }
    }

    /// Revokes the valid tokens of a backup that none of the replaced documents has, because nothing shows that they were
    /// not revoked since. Returns their names.
    pub fn revoke_unconfirmed(&mut self, replaced: &[Self], now_ms: u64) -> Vec<String> {
        let mut names = Vec::new();
        for record in &mut self.tokens {
            let mut known = replaced.iter().flat_map(|data| &data.tokens);
            if record.check(now_ms).is_ok() && !known.any(|later| later.id == record.id) {
                record.revoked = true;
                names.push(record.name.clone());
            }
        }
        names
    }

    /// Does the same for the machines of a backup, which then need a token to join again.
    pub fn remove_unconfirmed(&mut self, replaced: &[Self]) -> Vec<MachineName> {
        let is_unconfirmed = |_: &MachineName, machine: &mut MachineRecord| {
            let mut known = replaced.iter().flat_map(|data| data.machines.values());
            !known.any(|later| later.key_hash == machine.key_hash)
        };
        let removed = self.machines.extract_if(.., is_unconfirmed);
        removed.map(|(name, _)| name).collect()
    }

    fn note_withdrawn(&mut self, id: String) {
        if !self.withdrawn.contains(&id) {
            self.withdrawn.push(id);
        }
        if self.withdrawn.len() > WITHDRAWN_MAX {
            self.withdrawn.remove(0);
        }
    }
}
