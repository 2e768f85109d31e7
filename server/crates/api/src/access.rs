//! `Access`: decides who may use the UI and the API besides the node's owner, and records what they do.
//!
//! A user has a token with a role. Browsers exchange it for a session, which ends with its token. Clients that try
//! unknown tokens must wait. Repeated logins and refusals are counted, so that they cannot fill the audit log. The owner
//! needs no token. Where the system does not name the user of a connection, the owner's programs send a key.

mod audit_log;
mod failed_logins;
mod repetitions;
mod sessions;

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cleave_cluster_store::{ClusterStore, Error, NewToken, Role, Token, TokenError, TokenRecord};
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::access::{AccessToken, AuditEntry, NewAccessToken, UserRole};
use parking_lot::Mutex;
use tokio::sync::watch;

use audit_log::AuditLog;
use failed_logins::FailedLogins;
use repetitions::Repetitions;
use sessions::Sessions;

/// Time after which a browser must log in again.
pub const SESSION_LIFETIME: Duration = sessions::LIFETIME;
/// Interval at which the token and the session of an open request are checked for their expiry.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum length of an action or a reason in the audit log. Clients choose parts of them.
const AUDIT_TEXT_BYTES_MAX: usize = 512;

/// Access control of a home node.
pub struct Access {
    store: ClusterStore,
    /// BLAKE3 hash of the CA certificate, for new tokens.
    authority: [u8; 32],
    /// Valid until this node ends.
    owner_key: String,
    clock: Clock,
    failed: Mutex<FailedLogins>,
    repetitions: Mutex<Repetitions>,
    sessions: Mutex<Sessions>,
    /// Changes when a session ends.
    logouts: watch::Sender<()>,
    audit: AuditLog,
}

/// What a request proves its user with.
#[derive(Clone, Copy)]
pub enum Credential<'a> {
    /// A token.
    Bearer(&'a str),
    /// The secret of a session.
    Session(&'a str),
}

/// The holder of a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// Id of the token.
    pub token: String,
    /// Name of the token.
    pub name: String,
    pub role: Role,
}

/// Reason why a credential is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The token is not valid.
    #[error("{0}; ask an administrator of this node for a token")]
    Token(#[from] TokenError),
    /// The token is for machines.
    #[error("token {0} is for machines, not for users; ask an administrator of this node for another one")]
    MachineToken(String),
    /// The session has ended.
    #[error("the session has ended; log in again")]
    SessionEnded,
    /// The client tried too many invalid tokens.
    #[error("too many failed logins from this address; wait {} s", .0.as_secs_f64().ceil())]
    Wait(Duration),
}

impl Access {
    /// Starts the access control with the tokens in `store`. `authority` is the BLAKE3 hash of the CA certificate, and
    /// `audit` the file of the audit log, which is written by a task.
    pub fn start(
        store: ClusterStore,
        authority: [u8; 32],
        audit: &Path,
        clock: Clock,
        tasks: &Tasks,
    ) -> Arc<Self> {
        Arc::new(Self {
            store,
            authority,
            owner_key: format!("{:032x}", rand::random::<u128>()),
            clock,
            failed: Mutex::default(),
            repetitions: Mutex::default(),
            sessions: Mutex::default(),
            logouts: watch::Sender::new(()),
            audit: AuditLog::start(audit, tasks),
        })
    }

    /// Returns the key that proves the owner. It belongs in a file that nobody else can read.
    pub fn owner_key(&self) -> &str {
        &self.owner_key
    }

    /// Compares in constant time.
    pub fn is_owner_key(&self, text: &str) -> bool {
        blake3::hash(text.as_bytes()) == blake3::hash(self.owner_key.as_bytes())
    }

    /// Returns true if a user has got a token, even one that is no longer valid.
    pub fn has_users(&self) -> bool {
        let data = self.store.data();
        data.tokens.iter().any(|record| record.role != Role::Machine)
    }

    /// Returns the user with this credential. `from` is the address of the client.
    pub fn authenticate(&self, credential: Credential<'_>, from: IpAddr) -> Result<User, Denied> {
        let secret = match credential {
            Credential::Bearer(token) => return self.check_token(token, from),
            Credential::Session(secret) => secret,
        };
        self.find_session(secret).ok_or(Denied::SessionEnded)
    }

    /// Completes when the token of a user is no longer valid, or the session by which the user was authenticated.
    pub async fn access_ended(&self, user: &User, session: Option<&str>) {
        let mut tokens = self.store.changes();
        let mut logouts = self.logouts.subscribe();
        let is_open = |session| self.find_session(session).is_some();
        while self.find_user(&user.token).is_some() && session.is_none_or(is_open) {
            tokio::select! {
                _ = tokens.changed() => {}
                _ = logouts.changed() => {}
                () = tokio::time::sleep(EXPIRY_CHECK_INTERVAL) => {}
            }
        }
    }

    /// Returns the user of an open session.
    fn find_session(&self, secret: &str) -> Option<User> {
        let sessions = self.sessions.lock();
        let token = sessions.token(secret, self.clock.steady_ns())?;
        self.find_user(token)
    }

    /// Returns the user with a valid token.
    fn find_user(&self, token: &str) -> Option<User> {
        let data = self.store.data();
        let record = data.tokens.iter().find(|record| record.id == token)?;
        record.check(self.clock.now_ms()).is_ok().then(|| record.into())
    }

    /// Starts a session for a browser. Returns its secret.
    pub fn log_in(&self, token: &str, from: IpAddr) -> Result<String, Denied> {
        let user = self.check_token(token, from)?;
        self.record_repeatable(self.entry(Some(&user), from, "login", 200), from);
        let mut sessions = self.sessions.lock();
        Ok(sessions.start(user.token, self.clock.steady_ns()))
    }

    /// Ends a session.
    pub fn log_out(&self, session: &str) {
        self.sessions.lock().end(session);
        self.logouts.send_replace(());
    }

    fn check_token(&self, text: &str, from: IpAddr) -> Result<User, Denied> {
        let verified = Token::parse(text).and_then(|token| self.store.verify(&token, self.clock.now_ms()));
        let denied = match verified {
            Ok(record) if record.role == Role::Machine => Denied::MachineToken(record.id),
            // Without a wait, because others can have the same address. Tokens are too long to be guessed.
            Ok(record) => return Ok(User::from(&record)),
            Err(error) => Denied::Token(error),
        };
        let now_ns = self.clock.steady_ns();
        if let Some(wait) = self.failed.lock().remaining_wait(from, now_ns) {
            return Err(Denied::Wait(wait));
        }
        // The holder of a token that was valid once is not guessing.
        if let Denied::Token(TokenError::Malformed | TokenError::Unknown { .. }) = denied {
            self.failed.lock().record(from, now_ns);
        }
        self.record_refusal(None, from, "login", 401, &denied.to_string());
        Err(denied)
    }

    /// Records a change in the audit log. `user` is `None` for the owner.
    pub fn record(&self, user: Option<&User>, from: IpAddr, action: &str, status: u16) {
        let mut entry = self.entry(user, from, action, status);
        entry.user.get_or_insert_with(|| "this machine".to_owned());
        self.audit.record(entry);
    }

    /// Records a refused request in the audit log, or counts it. `user` is `None` if the client is not logged in.
    pub fn record_refusal(&self, user: Option<&User>, from: IpAddr, action: &str, status: u16, reason: &str) {
        let entry = AuditEntry {
            reason: Some(shortened(reason)),
            ..self.entry(user, from, action, status)
        };
        self.record_repeatable(entry, from);
    }

    fn record_repeatable(&self, entry: AuditEntry, from: IpAddr) {
        if let Some(entry) = self.repetitions.lock().count(entry, from, self.clock.steady_ns()) {
            self.audit.record(entry);
        }
    }

    fn entry(&self, user: Option<&User>, from: IpAddr, action: &str, status: u16) -> AuditEntry {
        AuditEntry {
            unix_ms: self.clock.now_ms(),
            user: user.map(|user| user.name.clone()),
            token: user.map(|user| user.token.clone()),
            from: from.to_string(),
            action: shortened(action),
            status,
            reason: None,
        }
    }

    /// Returns the newest entries of the audit log, the newest first. Blocks on files.
    pub fn audit_entries(&self, count_max: usize) -> io::Result<Vec<AuditEntry>> {
        self.audit.read(count_max)
    }

    /// Returns the valid tokens of users, the newest first.
    pub fn tokens(&self) -> Vec<AccessToken> {
        let now_ms = self.clock.now_ms();
        let data = self.store.data();
        let valid = data
            .tokens
            .iter()
            .rev()
            .filter(|record| record.check(now_ms).is_ok());
        valid
            .filter_map(|record| {
                Some(AccessToken {
                    id: record.id.clone(),
                    name: record.name.clone(),
                    role: user_role(record.role)?,
                    created_unix_ms: record.created_unix_ms,
                    expires_unix_ms: record.expires_unix_ms,
                })
            })
            .collect()
    }

    /// Creates a token. Only its hash is stored, so the caller must show it now.
    pub async fn create_token(&self, new: NewAccessToken) -> Result<Token, Error> {
        let lifetime_ms = Some(new.expires_in_ms).filter(|ms| *ms > 0);
        let new = NewToken {
            role: new.role.into(),
            name: new.name,
            expires_unix_ms: lifetime_ms.map(|ms| self.clock.now_ms().saturating_add(ms)),
            uses: None,
            authority: self.authority,
        };
        self.store.create_token(new).await
    }

    /// Revokes the token of a user, which also ends its sessions. Returns false if there is none with this id.
    pub async fn revoke_token(&self, id: &str) -> Result<bool, Error> {
        self.store.revoke_token(id, |role| role != Role::Machine).await
    }
}

impl From<&TokenRecord> for User {
    fn from(record: &TokenRecord) -> Self {
        Self {
            token: record.id.clone(),
            name: record.name.clone(),
            role: record.role,
        }
    }
}

fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(AUDIT_TEXT_BYTES_MAX)].to_owned()
}

/// Returns the role of a user's token, or `None` for a machine's.
fn user_role(role: Role) -> Option<UserRole> {
    match role {
        Role::Machine => None,
        Role::Ingest => Some(UserRole::Ingest),
        Role::View => Some(UserRole::View),
        Role::Operate => Some(UserRole::Operate),
        Role::Admin => Some(UserRole::Admin),
    }
}

#[cfg(test)]
mod tests;
