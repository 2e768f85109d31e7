//! `Sessions`: logins of browsers, which are kept in memory. A restart of the node ends them.

use std::collections::HashMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// Time after which a user must log in again.
pub(super) const LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);
/// Maximum number of sessions. At the limit, the oldest one ends.
const SESSIONS_MAX: usize = 1_000;

/// Sessions by the hash of their secret, so that the time of a lookup says nothing about the secret. Times are in ns on
/// any scale that only increases.
#[derive(Default)]
pub(super) struct Sessions(HashMap<[u8; 32], Session>);

struct Session {
    /// Id of the token with which the user logged in.
    token: String,
    started_ns: u64,
}

impl Sessions {
    /// Starts a session and returns its secret.
    pub(super) fn start(&mut self, token: String, now_ns: u64) -> String {
        self.0.retain(|_, session| !session.has_ended(now_ns));
        if self.0.len() >= SESSIONS_MAX {
            let oldest = self.0.iter().min_by_key(|(_, session)| session.started_ns);
            if let Some(oldest) = oldest.map(|(key, _)| *key) {
                self.0.remove(&oldest);
            }
        }
        let secret = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
        let session = Session {
            token,
            started_ns: now_ns,
        };
        self.0.insert(key(&secret), session);
        secret
    }

    /// Returns the id of the token of a session.
    pub(super) fn token(&self, secret: &str, now_ns: u64) -> Option<&str> {
        let session = self.0.get(&key(secret))?;
        (!session.has_ended(now_ns)).then_some(session.token.as_str())
    }

    pub(super) fn end(&mut self, secret: &str) {
        self.0.remove(&key(secret));
    }
}

impl Session {
    fn has_ended(&self, now_ns: u64) -> bool {
        now_ns.saturating_sub(self.started_ns) >= LIFETIME.as_nanos() as u64
    }
}

fn key(secret: &str) -> [u8; 32] {
    blake3::hash(secret.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_end_by_time_logout_and_limit() {
        let mut sessions = Sessions::default();
        let first = sessions.start("a".to_owned(), 0);
        let end_ns = LIFETIME.as_nanos() as u64;
        assert_eq!(sessions.token(&first, end_ns - 1), Some("a"));
        assert_eq!(sessions.token(&first, end_ns), None);
        assert_eq!(sessions.token("", 0), None);
        let second = sessions.start("b".to_owned(), 1);
        for _ in 0..SESSIONS_MAX - 1 {
            sessions.start("c".to_owned(), 2);
        }
        assert_eq!(sessions.0.len(), SESSIONS_MAX);
        assert_eq!(sessions.token(&first, 2), None);
        assert_eq!(sessions.token(&second, 2), Some("b"));
        sessions.end(&second);
        assert_eq!(sessions.token(&second, 2), None);
    }
}
