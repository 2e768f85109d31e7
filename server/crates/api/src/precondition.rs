//! `Precondition`: the header `If-Match`, with which a client limits a change to the subject that it has seen.
//!
//! Whoever makes the change checks it, under the lock that keeps the subject from changing.

use std::fmt::Display;

use http::HeaderMap;
use http::header::IF_MATCH;

use crate::ApiError;

/// The values of `etag` that a request accepts. The default has none, and allows every change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Precondition(Option<Vec<String>>);

impl Precondition {
    /// Reads the header. One that is empty or no text matches nothing.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let lists = headers.get_all(IF_MATCH).into_iter();
        let etags = lists
            .filter_map(|list| list.to_str().ok())
            .flat_map(|list| list.split(','))
            .map(|etag| etag.trim().to_owned());
        Self(headers.contains_key(IF_MATCH).then(|| etags.collect()))
    }

    /// Returns true if the request has the header.
    pub fn is_present(&self) -> bool {
        self.0.is_some()
    }

    /// Fails unless the subject is the one that the client has seen. `current` returns its `etag`, if it exists.
    pub fn check(
        &self,
        subject: impl Display,
        current: impl FnOnce() -> Option<String>,
    ) -> Result<(), ApiError> {
        let Some(accepted) = &self.0 else { return Ok(()) };
        let Some(current) = current() else {
            return Err(ApiError::precondition_failed(format!(
                "{subject} no longer exists, so nothing was changed"
            )));
        };

        // Shells make it easy to lose the quotes.
        let matches = |etag: &String| etag == "*" || etag.trim_matches('"') == current;
        if accepted.iter().any(matches) {
            return Ok(());
        }
        Err(ApiError::precondition_failed(format!(
            "{subject} no longer has the `etag` in `If-Match`, so nothing was changed; read it again, and decide anew"
        )))
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn only_the_current_etag_allows_a_change() {
        let allows = |header: &[u8], current: Option<&str>| {
            let headers = HeaderMap::from_iter([(IF_MATCH, HeaderValue::from_bytes(header).unwrap())]);
            let checked = Precondition::of(&headers).check("it", || current.map(str::to_owned));
            checked.is_ok()
        };

        for header in ["\"a1\"", "a1", "\"b2\", \"a1\"", "*"] {
            assert!(allows(header.as_bytes(), Some("a1")), "{header}");
            assert!(!allows(header.as_bytes(), None), "{header}");
        }
        for header in [b"\"b2\"".as_slice(), b"W/\"a1\"", b"", b"\"*\"", b"\xff"] {
            assert!(!allows(header, Some("a1")), "{header:?}");
        }
        assert_eq!(Precondition::of(&HeaderMap::new()).check("it", || None), Ok(()));
    }
}
