//! The parts of a secret that programs use and print alone, such as the password of a URL.
//!
//! Only the structure of a secret yields parts. If any piece were found, then whoever sends text and reads the result
//! could guess a secret character by character. Drivers disagree on where a password ends, so each reading is a part.

use std::collections::BTreeSet;

use cleave_protocol::url::looks_like_token;

/// Minimum length of a line or a path that is found alone, in bytes. Shorter ones are ordinary, as `/api/v1` is.
const ALONE_BYTES_MIN: usize = 8;
/// The ends of the names under which URLs, connection strings and JSON have credentials.
const CREDENTIAL_NAMES: [&str; 12] = [
    "auth",
    "code",
    "key",
    "pass",
    "passphrase",
    "passwd",
    "password",
    "pwd",
    "secret",
    "sig",
    "signature",
    "token",
];
/// The characters that end a value without quotes in one of these formats.
const VALUE_ENDS: [char; 5] = ['&', ';', ',', '#', ' '];
/// The words before the credential in the header `Authorization`.
const AUTHORIZATION_SCHEMES: [&str; 5] = ["apikey", "basic", "bearer", "bot", "token"];

/// Returns the logins and passwords in a secret, as they are written there.
pub(super) fn credentials(secret: &str) -> Vec<&str> {
    let mut found: Vec<&str> = secret.lines().flat_map(named_values).collect();
    found.extend(behind_scheme(secret));
    for logins in logins(secret) {
        let readings = logins.into_iter().flat_map(|login| [login, password(login)]);
        found.extend(BTreeSet::from_iter(readings));
    }

    // The word in `postgres://shop:shop@db/shop` is known as a name. To hide it everywhere would tell the password.
    let is_name = |part: &str| {
        part.bytes().all(|byte| byte.is_ascii_lowercase())
            && secret.matches(part).count() > found.iter().filter(|other| **other == part).count()
    };
    found.iter().copied().filter(|part| !is_name(part)).collect()
}

/// Returns the long lines of a secret, and its words that look random.
pub(super) fn lines_and_tokens(secret: &str) -> impl Iterator<Item = &str> {
    let lines = secret.lines().map(str::trim);
    let words = secret.split(|sign: char| sign.is_whitespace() || "/?#&=:@.,;\"'".contains(sign));

    lines
        .filter(|line| line.len() >= ALONE_BYTES_MIN)
        .chain(words.filter(|word| looks_like_token(word)))
}

/// Returns the ways in which clients describe a request to a secret URL. A host alone is no secret.
pub(super) fn places(secret: &str) -> Vec<String> {
    let Some((scheme, url)) = secret.split_once("://") else {
        return Vec::new();
    };
    let place = url.split(['?', '#']).next().unwrap_or_default();
    let (authority, path) = place.split_at(place.find('/').unwrap_or(place.len()));
    let path = path.trim_end_matches('/');
    if path.is_empty() {
        return Vec::new();
    }

    let host = authority.rsplit('@').next().unwrap_or_default();
    let without_default_port = host.trim_end_matches(":443").trim_end_matches(":80");
    let mut places = vec![
        format!("{host}{path}"),
        format!("{}{path}", without_default_port.to_lowercase()),
    ];

    // If nothing else in the URL grants access, then its path does, as that of a webhook.
    let is_web = ["http", "https", "ws", "wss"].contains(&scheme);
    let has_credential = !credentials(secret).is_empty() || path.split('/').any(looks_like_token);
    if is_web && !has_credential && path.len() > ALONE_BYTES_MIN {
        places.push(path.to_owned());
    }
    places
}

/// Returns the credential of `Bearer TOKEN`.
fn behind_scheme(secret: &str) -> Option<&str> {
    let (scheme, credential) = secret.split_once(' ')?;
    let is_known = AUTHORIZATION_SCHEMES.contains(&scheme.to_lowercase().as_str());
    is_known.then(|| credential.trim())
}

/// Returns the readings of each login: `user:password` alone or before an `@`, or a token in place of a URL's user.
fn logins(secret: &str) -> Vec<Vec<&str>> {
    if secret.contains("://") {
        // A database takes a single word for the name of a user.
        let is_database = secret.starts_with("postgres") || secret.starts_with("mysql");
        let is_login = |login: &&str| !is_database || login.contains(':');

        // Each server of a list can repeat the scheme.
        let servers = secret.split("://").skip(1);
        return servers
            .map(|server| before_at(server).filter(is_login).collect())
            .collect();
    }

    if secret.contains(char::is_whitespace) {
        return Vec::new();
    }
    let readings = before_at(secret).chain([secret]);
    vec![readings.filter(|login| login.contains(':')).collect()]
}

/// Returns the text before the first `@`, and that before the last one.
fn before_at(text: &str) -> impl Iterator<Item = &str> {
    let splits = [text.split_once('@'), text.rsplit_once('@')];
    splits.into_iter().flatten().map(|(before, _)| before)
}

/// Returns the password of a login. Without one, the user is a key.
fn password(login: &str) -> &str {
    match login.split_once(':') {
        Some((key, "")) => key,
        Some((_, password)) => password,
        None => login,
    }
}

/// Returns the values of `password=…` and `"password": …` in a line.
fn named_values(line: &str) -> Vec<&str> {
    let mut values = Vec::new();
    for (at, sign) in line.match_indices(['=', ':']) {
        let (name, rest) = (&line[..at], &line[at + 1..]);
        let is_port = sign == ":" && !name.ends_with(['"', '\'']) && !rest.starts_with(' ');
        if !is_port && is_credential_name(name.trim_end_matches([' ', '"', '\''])) {
            values.extend(readings(rest.trim_start()));
        }
    }

    values.retain(|value| !["true", "false", "null"].contains(&value.to_lowercase().as_str()));
    values
}

fn is_credential_name(text: &str) -> bool {
    CREDENTIAL_NAMES.iter().any(|name| {
        let end = text.get(text.len().saturating_sub(name.len())..);
        end.is_some_and(|end| end.eq_ignore_ascii_case(name))
    })
}

/// Returns the values with which a text can begin.
fn readings(text: &str) -> BTreeSet<&str> {
    let closing = match text.chars().next() {
        Some('{') => '}',
        Some(quote @ ('"' | '\'')) => quote,
        _ => {
            let before = |end: char| text.split(end).next().unwrap_or_default();
            return VALUE_ENDS.into_iter().map(before).collect();
        }
    };

    let inner = &text[1..];
    let mut candidates = inner.match_indices(closing).map(|(at, _)| &inner[..at]);
    BTreeSet::from_iter(candidates.find(|value| !value.ends_with('\\')))
}
