//! `Address`: the servers of a URL and how to connect to them.
//!
//! The URL has the syntax and the meaning of libpq, the client library of Postgres. What the driver cannot apply is
//! refused by name. Errors contain no value, because a part of a password can end up in any of them.

use std::collections::HashMap;
use std::time::Duration;

use cleave_protocol::{InvalidInput, invalid, url};
use sqlx::ConnectOptions;
use sqlx::postgres::PgConnectOptions;

use crate::tls::Tls;

/// Time for one host, unless the URL has `connect_timeout`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Known parameters with their supported values. An empty list allows all.
const PARAMETERS: [(&str, &[&str]); 17] = [
    ("application_name", &[]),
    ("channel_binding", &["disable", "prefer"]),
    ("client_encoding", &["UTF8", "utf8", "UTF-8", "utf-8"]),
    ("connect_timeout", &[]),
    ("dbname", &[]),
    ("gssencmode", &["disable", "prefer"]),
    ("host", &[]),
    ("hostaddr", &[]),
    ("options", &[]),
    ("password", &[]),
    ("port", &[]),
    ("sslcert", &[]),
    ("sslkey", &[]),
    (
        "sslmode",
        &[
            "disable",
            "allow",
            "prefer",
            "require",
            "verify-ca",
            "verify-full",
        ],
    ),
    ("sslrootcert", &[]),
    ("target_session_attrs", &["any", "read-write", "primary"]),
    ("user", &[]),
];

/// Variables with defaults that the driver does not read, or not as libpq does.
const VARIABLES: [(&str, &str); 7] = [
    ("application_name", "PGAPPNAME"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
];

const ONE_DATABASE_EACH: &str =
    "Cleave always uses the schema `cleave`, so give each installation its own database";
const UNESCAPED: &str = "it has an `@` behind a `/` or `?`; in a password or a value, write `%2F` for `/`, `%3F` for \
                         `?` and `%40` for `@`";

/// Values by the names in [`PARAMETERS`].
pub(crate) type Parameters = HashMap<&'static str, String>;

/// Who uses a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose<'a> {
    /// Cleave itself, in the schema `cleave` and with its own values of these settings.
    Engine(&'a [&'a str]),
    Application,
}

/// Why a URL cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidUrl(pub String);

/// Everything that a URL says.
pub struct Address {
    /// At least one, in the order of the URL.
    pub(crate) hosts: Vec<PgConnectOptions>,
    pub(crate) tls: Tls,
    pub(crate) connect_timeout: Duration,
    /// Hosts and database, without user and password.
    pub(crate) shown: String,
}

impl Address {
    /// Reads a URL. Does not connect yet.
    pub fn parse(url: &str, purpose: Purpose<'_>) -> Result<Self, InvalidUrl> {
        let Some(("postgres" | "postgresql", rest)) = url.split_once("://") else {
            return Err(InvalidUrl("the URL must begin with `postgres://`".to_owned()));
        };
        let (authority, tail) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let address =
            parameters(authority, tail, purpose).and_then(|parameters| Self::new(parameters, purpose));
        address.map_err(|error| {
            let reason = if tail.contains('@') { UNESCAPED } else { &error.reason };
            InvalidUrl(format!("the URL cannot be used: {reason}"))
        })
    }

    fn new(mut parameters: Parameters, purpose: Purpose<'_>) -> Result<Self, InvalidInput> {
        for (name, supported) in PARAMETERS.iter().filter(|(_, supported)| !supported.is_empty()) {
            if parameters
                .get(name)
                .is_some_and(|value| !supported.contains(&value.as_str()))
            {
                let supported = supported.join("`, `");
                return Err(invalid!(
                    "this value of `{name}` is not supported; use one of `{supported}`"
                ));
            }
        }
        parameters.retain(|_, value| !value.is_empty());
        if let Purpose::Engine(fixed) = purpose {
            check_options(fixed, parameters.get("options").map_or("", String::as_str))?;
        }
        let seconds = parameters
            .get("connect_timeout")
            .map(|seconds| seconds.parse::<u32>());
        let connect_timeout = match seconds {
            // Zero means no limit, but the other hosts must get their turn.
            None | Some(Ok(0)) => CONNECT_TIMEOUT,
            Some(Ok(seconds)) => Duration::from_secs(seconds.into()),
            Some(Err(_)) => return Err(invalid!("`connect_timeout` must be a number of seconds")),
        };
        let hosts = hosts(&parameters)?;
        let names: Vec<String> = hosts.iter().map(host_name).collect();
        let database = hosts[0].get_database().map(|database| format!("/{database}"));
        Ok(Self {
            shown: format!("{}{}", names.join(","), database.unwrap_or_default()),
            tls: Tls::new(&parameters)?,
            hosts,
            connect_timeout,
        })
    }
}

/// Returns a host with its port.
pub(crate) fn host_name(options: &PgConnectOptions) -> String {
    let host = options.get_host();
    let port = options.get_port();
    match options.get_socket() {
        Some(socket) => format!("{}:{port}", socket.display()),
        None if host.contains(':') => format!("[{host}]:{port}"),
        None => format!("{host}:{port}"),
    }
}

/// Returns all parts of a URL as parameters. Those of the query replace the others.
fn parameters(authority: &str, tail: &str, purpose: Purpose<'_>) -> Result<Parameters, InvalidInput> {
    let (path, query) = tail.split_once('?').unwrap_or((tail, ""));
    if path.contains('@') {
        return Err(UNESCAPED.into());
    }
    let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (hosts, ports): (Vec<&str>, Vec<&str>) = hosts.split(',').map(split_port).unzip();
    let mut parameters = Parameters::from([
        ("user", decode(user)?),
        ("password", decode(password)?),
        ("host", decode(&hosts.join(","))?),
        ("port", ports.join(",")),
        ("dbname", decode(path.strip_prefix('/').unwrap_or(path))?),
    ]);
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let pair = pair.split_once('=');
        let (name, value) = pair.ok_or("a parameter has no `=`; in a value, write `%26` for `&`")?;
        match (decode(name)?.as_str(), value) {
            ("ssl", "true") => _ = parameters.insert("sslmode", "require".to_owned()),
            (name, value) => _ = parameters.insert(known_name(name, purpose)?, decode(value)?),
        }
        if name == "ca" {
            // As with the other engines.
            parameters
                .entry("sslmode")
                .or_insert_with(|| "verify-full".to_owned());
        }
    }
    for (name, variable) in VARIABLES {
        if let Some(value) = std::env::var(variable).ok().filter(|value| !value.is_empty()) {
            parameters.entry(name).or_insert(value);
        }
    }
    Ok(parameters)
}

fn split_port(host: &str) -> (&str, &str) {
    match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, rest)) => (address, rest.strip_prefix(':').unwrap_or(rest)),
        None => host.split_once(':').unwrap_or((host, "")),
    }
}

/// Decodes a part of a URL, which must be a text that Postgres accepts.
fn decode(text: &str) -> Result<String, InvalidInput> {
    let text = url::decode_literal(text);
    if text.contains(['\0', char::REPLACEMENT_CHARACTER]) {
        return Err(invalid!(
            "an escape sequence is not valid text; write `%25` for `%`"
        ));
    }
    Ok(text)
}

/// Returns the name in [`PARAMETERS`]. Also accepts the names of the other engines and of the driver.
fn known_name(name: &str, purpose: Purpose<'_>) -> Result<&'static str, InvalidInput> {
    let names = PARAMETERS.map(|(name, _)| name);
    match name {
        "ca" | "ssl-ca" | "ssl-root-cert" => Ok("sslrootcert"),
        "certificate" | "ssl-cert" => Ok("sslcert"),
        "key" | "ssl-key" => Ok("sslkey"),
        "ssl-mode" => Ok("sslmode"),
        "name" | "schema" | "search_path" | "currentSchema" if purpose != Purpose::Application => {
            Err(invalid!("`{name}` is not supported; {ONE_DATABASE_EACH}"))
        }
        _ => names.into_iter().find(|known| *known == name).ok_or_else(|| {
            let known = names.join(", ");
            invalid!("the parameter `{name}` is not supported; the known ones are {known}")
        }),
    }
}

/// Refuses settings of the session that the engine would replace.
fn check_options(fixed: &[&str], options: &str) -> Result<(), InvalidInput> {
    let options = options.to_ascii_lowercase().replace('-', "_");
    match fixed
        .iter()
        .copied()
        .find(|name| options.contains(&format!("{name}=")))
    {
        Some("search_path") => Err(invalid!(
            "`options` cannot set `search_path`; {ONE_DATABASE_EACH}"
        )),
        Some(name) => Err(invalid!(
            "`options` cannot set `{name}`, because Cleave sets it; remove it"
        )),
        None => Ok(()),
    }
}

/// Returns the options of the driver for each host.
fn hosts(parameters: &Parameters) -> Result<Vec<PgConnectOptions>, InvalidInput> {
    let list = |name: &str| -> Vec<&str> {
        parameters
            .get(name)
            .map_or("", String::as_str)
            .split(',')
            .collect()
    };
    let hosts = list(if parameters.contains_key("hostaddr") { "hostaddr" } else { "host" });
    let ports = list("port");
    if ports.len() != 1 && ports.len() != hosts.len() {
        return Err(invalid!("`port` must have one number, or one for each host"));
    }
    let options = |(host, port): (&&str, &&str)| {
        if !port.is_empty() && !matches!(port.parse::<u16>(), Ok(1..)) {
            return Err(invalid!(
                "the port must be a number from 1 to 65535; write `USER:PASSWORD@HOST:PORT`, and an IPv6 \
                        address in brackets"
            ));
        }
        let mut query = vec![
            ("host", (*host).to_owned()),
            ("port", (*port).to_owned()),
            ("application_name", "cleave".to_owned()),
        ];
        for name in ["user", "password", "dbname", "options", "application_name"] {
            query.extend(parameters.get(name).map(|value| (name, value.clone())));
        }
        query.retain(|(_, value)| !value.is_empty());
        // Only the parser of the driver looks for the password in `~/.pgpass`.
        let options = url::with_query("postgres:///", &query).parse::<PgConnectOptions>();
        let options = options.map_err(|error| error.to_string())?;
        // PgBouncer refuses this setting, and no statement reads a fraction.
        Ok(options.extra_float_digits(None).disable_statement_logging())
    };
    hosts.iter().zip(ports.iter().cycle()).map(options).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENGINE: Purpose<'_> = Purpose::Engine(&["search_path", "statement_timeout"]);

    #[test]
    fn url_means_what_it_means_for_libpq() {
        for (url, shown) in [
            (
                "postgres://me:hunter2@db:6543/shop?sslmode=disable",
                "db:6543/shop",
            ),
            (
                "postgresql://db:6543/shop?user=me@x&password=hunter2",
                "db:6543/shop",
            ),
            (
                "postgres://me:hun@ter#2%zz@[::1]:6543/a+b%20c",
                "[::1]:6543/a+b c",
            ),
            (
                "postgres://me@a:1,[::1]:2/shop?target_session_attrs=primary",
                "a:1,[::1]:2/shop",
            ),
            ("postgres://other:9/x?host=a,b&port=1&dbname=shop", "a:1,b:1/shop"),
            ("postgres://db:1/shop?hostaddr=127.0.0.1", "127.0.0.1:1/shop"),
            ("postgres://%2Frun%2Fdb:1/shop", "/run/db:1/shop"),
        ] {
            assert_eq!(Address::parse(url, ENGINE).unwrap().shown, shown);
        }
        let url = "postgres://db?connect_timeout=9&application_name=a+b&options=-c%20work_mem%3D1MB";
        let address = Address::parse(url, ENGINE).unwrap();
        assert_eq!(address.connect_timeout, Duration::from_secs(9));
        assert_eq!(address.hosts[0].get_application_name(), Some("a+b"));
        assert_eq!(address.hosts[0].get_options(), Some("-c work_mem=1MB"));
    }

    #[test]
    fn refusal_names_the_cause_and_no_value() {
        for (rest, named) in [
            ("db?sslMode=verify-full", "`sslMode`"),
            ("db?ssl=hunter2", "`ssl`"),
            ("db?sslpassword=hunter2", "`sslpassword`"),
            ("db?sslmode=hunter2", "`verify-full`"),
            ("db?sslmode=", "`sslmode`"),
            ("db?channel_binding=require", "`channel_binding`"),
            ("db?target_session_attrs=standby", "`read-write`"),
            ("db?connect_timeout=5s", "`connect_timeout`"),
            ("db?name=shop", "own database"),
            ("db?options=-csearch_path%3Dshop", "own database"),
            ("db?options=--statement-timeout%3D1", "`statement_timeout`"),
            ("db?password=a&hunter2", "%26"),
            ("db?sslrootcert=system&sslmode=require", "`verify-full`"),
            ("db?sslmode=verify-ca", "`sslrootcert`"),
            ("db?sslcert=client.crt", "`sslkey`"),
            ("db?hostaddr=127.0.0.1&sslmode=verify-full", "`hostaddr`"),
            ("a,b,c?port=1,2", "each host"),
            ("me:hunter2", "port"),
            ("me:a%00hunter2@db", "%25"),
            ("me:1/hunter2@db/shop", "%2F"),
            ("me:1?hunter2=x@db/shop", "%3F"),
        ] {
            let reason = Address::parse(&format!("postgres://{rest}"), ENGINE)
                .err()
                .expect(rest)
                .to_string();
            assert!(
                reason.contains(named) && !reason.contains("hunter2"),
                "{rest}: {reason}"
            );
        }
    }
}
