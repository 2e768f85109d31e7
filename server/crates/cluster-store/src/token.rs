//! `Token`: the secret with which a machine joins the cluster, or a user gets access to it.
//!
//! A token also names the cluster: it contains the hash of the CA's certificate. Its holder therefore recognizes the
//! home node before it sends the secret. The cluster keeps only a hash of the secret.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cleave_protocol::api::access::UserRole;
use serde::{Deserialize, Serialize};

/// Beginning of every token. The number changes with the format.
const PREFIX: &str = "cleave1-";

/// What the holder of a token may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Join the cluster as a machine, and nothing else.
    Machine,
    /// Send spans over OTLP, and nothing else.
    Ingest,
    /// See everything except secrets.
    View,
    /// Call functions, change the placement, and work with queues, faults and load tests.
    Operate,
    /// Manage handler files, machines and tokens.
    Admin,
}

impl From<UserRole> for Role {
    fn from(role: UserRole) -> Self {
        match role {
            UserRole::Ingest => Self::Ingest,
            UserRole::View => Self::View,
            UserRole::Operate => Self::Operate,
            UserRole::Admin => Self::Admin,
        }
    }
}

impl Role {
    /// Returns true if this role of a user allows what needs another one. It includes those before it, except that a
    /// user who may only read cannot send spans.
    pub fn includes(self, needed: Self) -> bool {
        self >= needed && (self, needed) != (Self::View, Self::Ingest)
    }

    /// Returns the name, as in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Machine => "machine",
            Self::Ingest => "ingest",
            Self::View => "view",
            Self::Operate => "operate",
            Self::Admin => "admin",
        }
    }
}

/// Properties of a token that is to be created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewToken {
    pub role: Role,
    /// Name for people, such as that of its holder.
    pub name: String,
    /// Time at which it expires; `None` for a token without an end.
    pub expires_unix_ms: Option<u64>,
    /// Number of times that it can be used; `None` for any number.
    pub uses: Option<u32>,
    /// BLAKE3 hash of the cluster's CA certificate.
    pub authority: [u8; 32],
}

/// A token with its secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    id: [u8; 8],
    authority: [u8; 32],
    secret: [u8; 16],
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Token")
            .field("id", &self.id())
            .finish_non_exhaustive()
    }
}

/// Reason for which a token is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text is not a token.
    #[error("this is not a complete token; copy it again, from `cleave1-` to its last character")]
    Malformed,
    /// The cluster does not know the token.
    #[error("token {id} is unknown")]
    Unknown { id: String },
    /// The token has expired.
    #[error("token {id} has expired")]
    Expired { id: String },
    /// The token has been used as often as it could be.
    #[error("token {id} is used up")]
    UsedUp { id: String },
    /// The token was revoked.
    #[error("token {id} is revoked")]
    Revoked { id: String },
}

/// A token as the cluster stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// Public part of the token, by which people and logs name it.
    pub id: String,
    /// BLAKE3 hash of the secret.
    hash: String,
    pub role: Role,
    pub name: String,
    pub created_unix_ms: u64,
    #[serde(default)]
    pub expires_unix_ms: Option<u64>,
    /// Remaining number of uses.
    #[serde(default)]
    pub uses: Option<u32>,
    #[serde(default)]
    pub revoked: bool,
}

impl Token {
    /// Creates a token and the record of it.
    pub(super) fn create(new: NewToken, now_ms: u64) -> (Self, TokenRecord) {
        let token = Self {
            id: rand::random(),
            authority: new.authority,
            secret: rand::random(),
        };
        let record = TokenRecord {
            id: token.id(),
            hash: blake3::hash(&token.secret).to_hex().to_string(),
            role: new.role,
            name: new.name,
            created_unix_ms: now_ms,
            expires_unix_ms: new.expires_unix_ms,
            uses: new.uses,
            revoked: false,
        };
        (token, record)
    }

    /// Parses a token. The error does not contain the text, which may be a secret.
    pub fn parse(text: &str) -> Result<Self, TokenError> {
        let encoded = text.trim().strip_prefix(PREFIX).ok_or(TokenError::Malformed)?;
        let bytes = URL_SAFE_NO_PAD
            .decode(encoded)
            .map_err(|_| TokenError::Malformed)?;
        let split = || {
            let (id, rest) = bytes.split_first_chunk()?;
            let (authority, secret) = rest.split_first_chunk()?;
            Some(Self {
                id: *id,
                authority: *authority,
                secret: secret.try_into().ok()?,
            })
        };
        split().ok_or(TokenError::Malformed)
    }

    /// Returns the token with its secret, as people copy it.
    pub fn to_secret_text(&self) -> String {
        let bytes = [&self.id[..], &self.authority, &self.secret].concat();
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Returns the public part, by which people and logs name the token.
    pub fn id(&self) -> String {
        format!("{:016x}", u64::from_be_bytes(self.id))
    }

    /// Returns the BLAKE3 hash of the CA certificate of its cluster.
    pub fn authority(&self) -> [u8; 32] {
        self.authority
    }
}

impl TokenRecord {
    /// Returns true if this is the record of the token. Compares the secrets in constant time.
    pub(super) fn is_of(&self, token: &Token) -> bool {
        self.id == token.id()
            && blake3::Hash::from_hex(&self.hash).is_ok_and(|hash| hash == blake3::hash(&token.secret))
    }

    /// Returns true if the token is revoked or used up. Unlike its expiry, an earlier record does not show that.
    pub(super) fn is_withdrawn(&self) -> bool {
        self.revoked || self.uses == Some(0)
    }

    /// Fails if the token is no longer valid.
    pub fn check(&self, now_ms: u64) -> Result<(), TokenError> {
        let id = self.id.clone();
        if self.revoked {
            return Err(TokenError::Revoked { id });
        }
        if self.expires_unix_ms.is_some_and(|expires| expires <= now_ms) {
            return Err(TokenError::Expired { id });
        }
        match self.uses {
            Some(0) => Err(TokenError::UsedUp { id }),
            _ => Ok(()),
        }
    }
}
