//! `Cookies`: those of one virtual user, by RFC 6265. The crate `cookie` parses them.
//!
//! A user visits one origin. So `Domain` and `Secure` decide once whether a cookie is kept, and only its path and its
//! expiry are checked for each request.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use cookie::Cookie;
use http::Request;
use http::header::{COOKIE, HeaderValue};

/// Limit of cookies per user, the least that the RFC allows. Another one replaces the oldest.
const COOKIES_MAX: usize = 50;
/// Longest life of a cookie, as in browsers: 400 days.
const LIFETIME_S_MAX: i64 = 400 * 86_400;

/// The cookies of a user, oldest first.
#[derive(Debug, Clone, Default)]
pub struct Cookies(Vec<Stored>);

#[derive(Debug, Clone)]
struct Stored {
    name: String,
    value: String,
    domain: String,
    path: String,
    expires: Instant,
}

/// The request whose response sets a cookie.
#[derive(Debug, Clone, Copy)]
pub struct Visit<'v> {
    /// Name of the host, without a port.
    pub host: &'v str,
    pub path: &'v str,
    /// True with HTTPS or on this machine.
    pub is_secure: bool,
    pub unix_s: i64,
}

impl Cookies {
    /// Adds the cookies for its path to a request. They replace those of the same name that it has.
    pub fn add_to<B>(&self, request: &mut Request<B>) {
        if self.0.is_empty() {
            return;
        }
        let now = Instant::now();
        let is_sent = |cookie: &&Stored| cookie.expires > now && is_below(request.uri().path(), &cookie.path);
        let mut sent = Vec::from_iter(self.0.iter().filter(is_sent));
        sent.sort_by_key(|cookie| Reverse(cookie.path.len()));
        let given = request.headers().get(COOKIE).map(HeaderValue::as_bytes);
        let given = String::from_utf8_lossy(given.unwrap_or_default());
        let mut parts = Vec::new();
        for pair in given.split_terminator(';').map(str::trim) {
            if !sent
                .iter()
                .any(|cookie| pair.split('=').next() == Some(&cookie.name))
            {
                parts.extend(["; ", pair]);
            }
        }
        for cookie in sent {
            parts.extend(["; ", &cookie.name, "=", &cookie.value]);
        }
        if let Some(Ok(header)) = parts
            .get(1..)
            .map(|parts| HeaderValue::from_bytes(parts.concat().as_bytes()))
        {
            request.headers_mut().insert(COOKIE, header);
        }
    }

    /// Stores, replaces or deletes the cookie of a `Set-Cookie` header, unless a browser would ignore it. Returns false if
    /// it is meant for another host, or for HTTPS.
    pub fn store(&mut self, header: &[u8], visit: Visit<'_>) -> bool {
        let Ok(cookie) = Cookie::parse(String::from_utf8_lossy(header)) else {
            return true;
        };
        let host = visit.host.to_ascii_lowercase();
        let domain = cookie.domain().unwrap_or(&host).to_ascii_lowercase();
        let is_own = host == domain || host.ends_with(&format!(".{domain}"));
        if !is_own || (cookie.secure() == Some(true) && !visit.is_secure) {
            return false;
        }
        let folder = &visit.path[..visit.path.rfind('/').unwrap_or(0)];
        let path = match cookie.path() {
            Some(path) if path.starts_with('/') => path,
            _ if folder.is_empty() => "/",
            _ => folder,
        };
        let by_date = cookie
            .expires_datetime()
            .map(|end| end.unix_timestamp() - visit.unix_s);
        let lifetime_s = cookie
            .max_age()
            .map(|age| age.whole_seconds())
            .or(by_date)
            .unwrap_or(LIFETIME_S_MAX)
            .clamp(0, LIFETIME_S_MAX);
        let now = Instant::now();
        let new = Stored {
            name: cookie.name().to_owned(),
            value: cookie.value().to_owned(),
            domain,
            path: path.to_owned(),
            expires: now + Duration::from_secs(lifetime_s as u64),
        };
        let is_replaced =
            |old: &&mut Stored| old.name == new.name && old.domain == new.domain && old.path == new.path;
        match self.0.iter_mut().find(is_replaced) {
            Some(old) => *old = new,
            None => self.0.push(new),
        }
        self.0.retain(|cookie| cookie.expires > now);
        if self.0.len() > COOKIES_MAX {
            self.0.remove(0);
        }
        true
    }
}

/// Returns true if the path of a request matches that of a cookie.
fn is_below(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || folder.ends_with('/'))
}

#[cfg(test)]
mod tests {
    use cleave_common::test_seed;

    use super::*;
    use crate::schedule::splitmix64;

    /// In January 2025.
    const VISIT: Visit<'_> = Visit {
        host: "www.shop.example",
        path: "/login",
        is_secure: false,
        unix_s: 1_736_000_000,
    };

    fn store(cookies: &mut Cookies, visit: Visit<'_>, headers: &[&str]) {
        for header in headers {
            cookies.store(header.as_bytes(), visit);
        }
    }

    fn sent(cookies: &Cookies, path: &str) -> Option<String> {
        let mut request = Request::get(path).body(()).unwrap();
        cookies.add_to(&mut request);
        let header = request.headers().get(COOKIE)?;
        Some(String::from_utf8_lossy(header.as_bytes()).into_owned())
    }

    #[test]
    fn stores_updates_and_removes_cookies() {
        let mut cookies = Cookies::default();
        assert_eq!(sent(&cookies, "/"), None);
        store(
            &mut cookies,
            VISIT,
            &["session=a%20b; Path=/; HttpOnly", "currency=EUR"],
        );
        assert_eq!(sent(&cookies, "/").unwrap(), "session=a%20b; currency=EUR");
        store(&mut cookies, VISIT, &["session=\"€\""]);
        assert_eq!(sent(&cookies, "/").unwrap(), "session=\"€\"; currency=EUR");
        for end in [
            "Max-Age=0",
            "max-age=-1; Expires=Fri, 01 Jan 2100 00:00:00 GMT",
            "Expires=Thu, 01 Jan 1970 00:00:00 GMT",
            "expires=Thu, 01-Jan-70 00:00:01 GMT",
            "expires=Mon, 11-Oct-1999 22:00:00 GMT",
            "Expires=Tuesday, 31-Dec-24 23:59:59 GMT",
        ] {
            store(&mut cookies, VISIT, &["session=1", &format!("session=; {end}")]);
            assert_eq!(sent(&cookies, "/").unwrap(), "currency=EUR", "{end}");
        }
    }

    #[test]
    fn cookie_ends_with_its_lifetime() {
        let mut cookies = Cookies::default();
        store(
            &mut cookies,
            VISIT,
            &["a=1; Max-Age=60", "b=1; Expires=Fri, 01 Jan 2100 00:00:00 GMT"],
        );
        assert_eq!(sent(&cookies, "/").unwrap(), "a=1; b=1");
        for cookie in &mut cookies.0 {
            cookie.expires -= Duration::from_secs(61);
        }
        assert_eq!(sent(&cookies, "/").unwrap(), "b=1");
    }

    #[test]
    fn cookie_is_sent_below_its_path_and_longer_paths_come_first() {
        let mut cookies = Cookies::default();
        let visit = Visit {
            path: "/bills/login",
            ..VISIT
        };
        store(
            &mut cookies,
            visit,
            &["id=all; Path=/", "id=shop; Path=/shop", "id=bills"],
        );
        for (path, expected) in [
            ("/shop?a=b", "id=shop; id=all"),
            ("/shop/list", "id=shop; id=all"),
            ("/shopping", "id=all"),
            ("/bills/list", "id=bills; id=all"),
        ] {
            assert_eq!(sent(&cookies, path).unwrap(), expected);
        }
    }

    #[test]
    fn foreign_and_insecure_cookies_are_ignored() {
        let headers = [
            "a=1; Domain=.Shop.example",
            "b=1; Domain=op.example",
            "c=1; Secure",
            "d",
        ];
        for (is_secure, expected) in [(false, "a=1"), (true, "a=1; c=1")] {
            let mut cookies = Cookies::default();
            store(&mut cookies, Visit { is_secure, ..VISIT }, &headers);
            assert_eq!(sent(&cookies, "/").unwrap(), expected);
        }
    }

    #[test]
    fn cookies_of_the_server_replace_those_of_the_scenario() {
        let mut cookies = Cookies::default();
        store(&mut cookies, VISIT, &["b=new"]);
        let mut request = Request::get("/").header(COOKIE, "a=1; b=old").body(()).unwrap();
        cookies.add_to(&mut request);
        assert_eq!(request.headers()[COOKIE], "a=1; b=new");
    }

    #[test]
    fn limits_number_of_cookies() {
        let mut cookies = Cookies::default();
        (0..100).for_each(|index| store(&mut cookies, VISIT, &[&format!("c{index}=1")]));
        assert_eq!(cookies.0.len(), COOKIES_MAX);
        assert!(sent(&cookies, "/").unwrap().ends_with("c99=1"));
    }

    #[test]
    fn attributes_of_random_headers_are_never_sent() {
        let parts = [
            "a",
            "é",
            "=",
            "/",
            "-",
            " ",
            "99999999999999999999",
            "; Max-Age=",
            "; Path=",
            "; Domain=",
            "; Expires=",
        ];
        let mut cookies = Cookies::default();
        for seed in test_seed::seeds(2_000) {
            let part = |index| parts[splitmix64(seed, index) as usize % parts.len()];
            store(&mut cookies, VISIT, &[&(0..8).map(part).collect::<String>()]);
            let sent = sent(&cookies, "/a").unwrap_or_default();
            assert!(!sent.contains(char::is_uppercase), "{seed}: {sent}");
        }
        assert!(!cookies.0.is_empty());
    }
}
