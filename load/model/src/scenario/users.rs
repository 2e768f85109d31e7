//! `UserState`: the cookies and values of a virtual user, which outlast a block if the scenario has a setup.

use std::sync::Arc;

use http::header::{COOKIE, HeaderMap, HeaderValue, SET_COOKIE};
use parking_lot::Mutex;

use super::Value;

/// Limit of cookies per user. A normal mix needs far fewer.
const COOKIES_MAX: usize = 32;

/// What a user has learned from responses, and the current values of its variables.
#[derive(Debug, Clone, Default)]
pub struct UserState {
    /// Values by the index of their variable. Empty before the first request.
    pub values: Vec<Value>,
    cookies: Vec<(String, String)>,
    header: Option<HeaderValue>,
}

/// The states of the users that have completed the setup, by number.
#[derive(Debug, Clone, Default)]
pub struct SetUpUsers(Arc<Mutex<Vec<Arc<Mutex<UserState>>>>>);

impl SetUpUsers {
    pub fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// Adds the user with the next number.
    pub fn push(&self, state: UserState) {
        self.0.lock().push(Arc::new(Mutex::new(state)));
    }

    /// Returns the state of a user, if there are any. Higher numbers share the existing users.
    pub fn get(&self, number: u64) -> Option<Arc<Mutex<UserState>>> {
        let users = self.0.lock();
        let index = number.checked_rem(users.len() as u64)?;
        Some(Arc::clone(&users[index as usize]))
    }
}

impl UserState {
    /// Adds the user's cookies to the headers of a request. They replace those of the same name that it has.
    pub fn add_cookies(&self, headers: &mut HeaderMap) {
        let Some(header) = &self.header else { return };
        let Some(given) = headers.insert(COOKIE, header.clone()) else {
            return;
        };
        let given = String::from_utf8_lossy(given.as_bytes());
        let is_replaced = |pair: &str| {
            self.cookies
                .iter()
                .any(|(name, _)| pair.split('=').next() == Some(name))
        };
        let others = given.split(';').map(str::trim).filter(|pair| !is_replaced(pair));
        let all: Vec<&str> = others.chain(header.to_str()).collect();
        if let Ok(all) = HeaderValue::from_str(&all.join("; ")) {
            headers.insert(COOKIE, all);
        }
    }

    /// Stores the cookies of a response. Of the attributes, only an expiry in the past matters for a user of one host.
    pub fn store_cookies(&mut self, headers: &HeaderMap) {
        let mut changed = false;
        for value in headers.get_all(SET_COOKIE) {
            let Ok(text) = value.to_str() else { continue };
            changed |= self.set_cookie(text);
        }
        if changed {
            let text = self
                .cookies
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect::<Vec<_>>()
                .join("; ");
            self.header = if text.is_empty() { None } else { HeaderValue::from_str(&text).ok() };
        }
    }

    fn set_cookie(&mut self, text: &str) -> bool {
        let mut parts = text.split(';').map(str::trim);
        let Some((name, value)) = parts.next().and_then(|pair| pair.split_once('=')) else {
            return false;
        };
        let mut attributes = parts.filter_map(|attribute| attribute.split_once('='));
        let ends = attributes.any(|(key, text)| {
            let is_old =
                key.eq_ignore_ascii_case("max-age") && text.trim().parse().is_ok_and(|age: i64| age <= 0);
            // Servers that delete a cookie by a date choose the beginning of Unix time.
            is_old || (key.eq_ignore_ascii_case("expires") && text.contains("1970"))
        });
        let known = self.cookies.iter().position(|(known, _)| known == name);
        match (known, ends) {
            (Some(at), true) => {
                self.cookies.remove(at);
            }
            (Some(at), false) if self.cookies[at].1 == value => return false,
            (Some(at), false) => value.clone_into(&mut self.cookies[at].1),
            (None, false) if self.cookies.len() < COOKIES_MAX => {
                self.cookies.push((name.to_owned(), value.to_owned()))
            }
            (None, _) => return false,
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response_headers(cookies: &[&str]) -> HeaderMap {
        cookies
            .iter()
            .map(|cookie| (SET_COOKIE, HeaderValue::from_str(cookie).unwrap()))
            .collect()
    }

    fn sent(session: &UserState) -> Option<String> {
        let mut headers = HeaderMap::new();
        session.add_cookies(&mut headers);
        headers
            .get(COOKIE)
            .map(|value| value.to_str().unwrap().to_owned())
    }

    #[test]
    fn stores_updates_and_removes_cookies() {
        let mut session = UserState::default();
        assert_eq!(sent(&session), None);
        session.store_cookies(&response_headers(&[
            "session=abc; Path=/; HttpOnly",
            "currency=EUR",
        ]));
        assert_eq!(sent(&session).as_deref(), Some("session=abc; currency=EUR"));
        session.store_cookies(&response_headers(&["currency=JPY"]));
        assert_eq!(sent(&session).as_deref(), Some("session=abc; currency=JPY"));
        session.store_cookies(&response_headers(&["session=; Max-Age=0"]));
        assert_eq!(sent(&session).as_deref(), Some("currency=JPY"));
        session.store_cookies(&response_headers(&[
            "currency=; Path=/; Expires=Thu, 01 Jan 1970 00:00:00 GMT",
        ]));
        assert_eq!(sent(&session), None);
    }

    #[test]
    fn cookies_of_the_server_replace_those_of_the_scenario() {
        let mut state = UserState::default();
        state.store_cookies(&response_headers(&["b=new"]));
        let mut headers = HeaderMap::from_iter([(COOKIE, HeaderValue::from_static("a=1; b=old"))]);
        state.add_cookies(&mut headers);
        assert_eq!(headers[COOKIE], "a=1; b=new");
    }

    #[test]
    fn limits_number_of_cookies() {
        let mut session = UserState::default();
        let many: Vec<String> = (0..100).map(|index| format!("c{index}=1")).collect();
        session.store_cookies(&response_headers(
            &many.iter().map(String::as_str).collect::<Vec<_>>(),
        ));
        assert_eq!(session.cookies.len(), COOKIES_MAX);
    }
}
