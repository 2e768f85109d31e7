//! Access tokens, with which users on other machines can use this API, and the audit log.

use serde::{Deserialize, Serialize};

/// Name in all certificates of the built-in CA for the home node's UI, whatever its address is. Certificates of nodes
/// do not have it, so no other machine can pretend to be the home node.
pub const HOME_NAME: &str = "home.cleave.internal";

/// What a user may do. Each role includes those before it, except that `view` cannot send spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum UserRole {
    /// Send spans over OTLP, and nothing else.
    Ingest,
    /// See everything except secrets.
    View,
    /// Call functions, change the placement, and work with queues, faults and load tests.
    Operate,
    /// Manage handler files, machines and tokens, and read the audit log.
    Admin,
}

/// `GET tokens`: an access token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccessToken {
    /// Identifies the token. It is a part of it.
    pub id: String,
    /// Name of the user or program that has it.
    pub name: String,
    pub role: UserRole,
    pub created_unix_ms: u64,
    /// Time of expiry; never if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_unix_ms: Option<u64>,
}

/// `POST tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewAccessToken {
    /// Name of the user or program that gets it.
    pub name: String,
    pub role: UserRole,
    /// Time until the token expires; 0 for never.
    #[serde(default)]
    pub expires_in_ms: u64,
}

/// Response to `POST tokens`. Only this response contains the token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CreatedAccessToken {
    pub id: String,
    pub token: String,
    /// URL of this node for other machines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

impl std::fmt::Debug for CreatedAccessToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreatedAccessToken")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// Parameters of `audit`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AuditQuery {
    /// Maximum number of entries, at most 10,000, by default 100.
    pub limit: Option<usize>,
}

/// `GET audit`, and a line of the audit log: a change, a login or a refusal. Repeated ones are counted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditEntry {
    pub unix_ms: u64,
    /// Name of the user's token, or `this machine`. Absent if the login failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Id of the user's token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// IP address of the client.
    pub from: String,
    /// Method and path, such as `PUT /api/v1/placement`, or `login`.
    pub action: String,
    /// HTTP status of the response; 499 if the client did not wait for it.
    pub status: u16,
    /// Reason of a refusal, and the number of repetitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
