//! The cookie with a session of the web UI, which the ingress keeps away from handlers.

use bytes::Bytes;
use http::HeaderMap;
use http::header::COOKIE;

/// Name of the cookie. With this prefix, browsers accept it only over TLS and only for this host.
pub const SESSION_COOKIE: &str = "__Host-cleave";
/// Start of its name on loopback without TLS.
const LOCAL_PREFIX: &str = "cleave-session-";

/// Returns the name of the cookie on loopback without TLS. It has the port, because the nodes of a machine share a host.
pub fn local_name(port: u16) -> String {
    format!("{LOCAL_PREFIX}{port}")
}

/// Returns the secret of the session in the cookie with this name.
pub fn session<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    // Cookies of other services can have any bytes.
    let mut cookies = headers
        .get_all(COOKIE)
        .iter()
        .flat_map(|cookies| cookies.as_bytes().split(|byte| *byte == b';'));
    let value = cookies.find_map(|cookie| {
        cookie
            .trim_ascii()
            .strip_prefix(name.as_bytes())?
            .strip_prefix(b"=")
    });
    std::str::from_utf8(value?).ok()
}

/// Returns the cookies of a request without the session, or `None` if there are no others. Browsers send cookies to all
/// ports of a host, so handlers would get the sessions of the UI's users.
pub(super) fn without_session(cookies: &[u8]) -> Option<Bytes> {
    let cookies = cookies.split(|byte| *byte == b';');
    let others: Vec<&[u8]> = cookies.filter(|cookie| !is_session(cookie)).collect();
    let others = others.join(&b';');
    let others = others.trim_ascii();
    (!others.is_empty()).then(|| Bytes::copy_from_slice(others))
}

/// Returns true if a `Set-Cookie` header sets the session. Browsers accept cookies for all ports of a host, so a handler
/// could log a user of the UI out, or into another session.
pub(super) fn sets_session(set_cookie: &[u8]) -> bool {
    let cookie = set_cookie.split(|byte| *byte == b';').next().unwrap_or_default();
    is_session(cookie)
}

/// Returns true if a cookie, as `NAME=VALUE`, is the session of any node.
fn is_session(cookie: &[u8]) -> bool {
    let mut parts = cookie.split(|byte| *byte == b'=').map(<[u8]>::trim_ascii);
    // Some browsers accept a cookie without a name, such as `=a=1`, and send it as `a=1`.
    let name = parts.find(|part| !part.is_empty()).unwrap_or_default();
    name == SESSION_COOKIE.as_bytes() || name.starts_with(LOCAL_PREFIX.as_bytes())
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn finds_session_among_other_cookies() {
        let mut headers = HeaderMap::new();
        assert_eq!(session(&headers, SESSION_COOKIE), None);
        headers.append(COOKIE, HeaderValue::from_static("a=1; __Host-cleavers=2"));
        headers.append(COOKIE, HeaderValue::from_bytes(b"name=J\xf6rg").unwrap());
        headers.append(COOKIE, HeaderValue::from_static("__Host-cleave=secret; b=3"));
        assert_eq!(session(&headers, SESSION_COOKIE), Some("secret"));
    }

    #[test]
    fn handlers_get_all_cookies_but_the_session() {
        for (sent, expected) in [
            ("a=1; __Host-cleavers=2", Some("a=1; __Host-cleavers=2")),
            ("a=1; __Host-cleave=secret; b=2", Some("a=1; b=2")),
            ("__Host-cleave=secret; b=2", Some("b=2")),
            ("__Host-cleave=secret", None),
            ("cleave-session-7070=secret; b=2", Some("b=2")),
        ] {
            let kept = without_session(sent.as_bytes());
            assert_eq!(kept.as_deref(), expected.map(str::as_bytes), "{sent}");
        }
    }

    #[test]
    fn handlers_can_set_all_cookies_but_the_session() {
        for (header, expected) in [
            ("__Host-cleave=evil; Path=/; Secure", true),
            (" __Host-cleave =; Max-Age=0", true),
            ("=__Host-cleave=evil", true),
            ("cleave-session-7070=evil", true),
            ("__Host-cleavers=1; Path=/; Secure", false),
            ("a=__Host-cleave=1", false),
            ("", false),
        ] {
            assert_eq!(sets_session(header.as_bytes()), expected, "{header}");
        }
    }
}
