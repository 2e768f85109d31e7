//! The client of a node's API as commands use it. With `https`, it sends the token in `CLEAVE_TOKEN`.

pub(super) use cleave_client::Client;
use cleave_client::Credentials;
use cleave_placement::cluster::Token;
use http::Uri;

/// Environment variable with the access token for a node on another machine.
const TOKEN_VARIABLE: &str = "CLEAVE_TOKEN";

/// Validates `--server`.
pub(super) fn server(text: &str) -> Result<String, String> {
    let uri: Uri = text
        .parse()
        .map_err(|error| format!("{error}; write http://127.0.0.1:7070"))?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) || uri.authority().is_none() {
        return Err("write the scheme and the port, e.g. http://127.0.0.1:7070".to_owned());
    }
    if uri.path_and_query().is_some_and(|path| path.as_str() != "/") {
        return Err("leave out the path; it is added automatically".to_owned());
    }
    Ok(text.trim_end_matches('/').to_owned())
}

/// Returns the client for a URL.
pub(super) fn for_server(server: &str) -> Client {
    let given = std::env::var(TOKEN_VARIABLE)
        .ok()
        .filter(|token| !token.is_empty());
    let credentials = given.map(|text| {
        let token = Token::parse(&text).map_err(|error| format!("{TOKEN_VARIABLE}: {error}"))?;
        Ok(Credentials {
            token: token.to_secret_text(),
            authority: token.authority(),
        })
    });
    Client::new(server, credentials.transpose())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_server_urls() {
        assert_eq!(server("http://127.0.0.1:7070/").unwrap(), "http://127.0.0.1:7070");
        for bad in [
            "127.0.0.1:7070",
            "ftp://127.0.0.1",
            "http://127.0.0.1:7070/api",
            "",
            "http://",
        ] {
            assert!(server(bad).is_err(), "{bad}");
        }
    }
}
