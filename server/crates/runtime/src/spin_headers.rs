//! The headers that Spin adds to each request, such as `spin-path-info`, for the components that can read them.
//!
//! Many components for Spin import nothing of it, and nothing in their types shows that they need these headers. So they
//! are recognized by their content. A wrong guess only adds headers. All other components get their requests unchanged.
//!
//! Invariant: such a component never gets one of these headers from the sender of a request.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use bytes::Bytes;
use cleave_inspect::platforms::is_only_for_spin;
use cleave_protocol::HandlerName;
use cleave_protocol::http_call::{FORWARDED_FOR, FORWARDED_PREFIX, KEPT_PREFIX, Request};
use memchr::memmem;
use wasmparser::{Parser, Payload};

const FULL_URL: &str = "spin-full-url";
const PATH_INFO: &str = "spin-path-info";
const MATCHED_ROUTE: &str = "spin-matched-route";
const COMPONENT_ROUTE: &str = "spin-component-route";
const RAW_COMPONENT_ROUTE: &str = "spin-raw-component-route";
const BASE_PATH: &str = "spin-base-path";
const CLIENT_ADDR: &str = "spin-client-addr";
/// The beginning of the headers for named wildcards, which the routes of Cleave do not have.
const PATH_MATCH: &str = "spin-path-match-";

const NAMES: [&str; 8] = [
    FULL_URL,
    PATH_INFO,
    MATCHED_ROUTE,
    COMPONENT_ROUTE,
    RAW_COMPONENT_ROUTE,
    BASE_PATH,
    CLIENT_ADDR,
    PATH_MATCH,
];

/// How programs write the beginning of a name: as HTTP/2, Go and CGI do, and in UTF-16.
const SPELLINGS: [&[u8]; 4] = [b"spin-", b"Spin-", b"SPIN_", b"s\0p\0i\0n\0-\0"];
/// The longest name in UTF-16, in bytes.
const NAME_BYTES_MAX: usize = 2 * RAW_COMPONENT_ROUTE.len();

/// The beginning of some exports of Spin's SDK for Rust. An optimized comparison leaves no name in the data.
const SDK_EXPORT: &str = "spin-sdk-";

/// Returns true if a component may read the headers.
pub(super) fn are_expected_by(component: &[u8]) -> bool {
    let mut payloads = Parser::new(0).parse_all(component).map_while(Result::ok);
    payloads.any(|payload| match payload {
        Payload::ComponentImportSection(imports) => {
            let mut imports = imports.into_iter().flatten();
            imports.any(|import| is_only_for_spin(import.name.name))
        }
        Payload::ExportSection(exports) => {
            let mut exports = exports.into_iter().flatten();
            exports.any(|export| export.name.starts_with(SDK_EXPORT))
        }
        Payload::DataSection(data) => data.into_iter().flatten().any(|segment| has_name(segment.data)),
        _ => false,
    })
}

fn has_name(data: &[u8]) -> bool {
    let mut starts = SPELLINGS
        .iter()
        .flat_map(|spelling| memmem::find_iter(data, spelling));
    starts.any(|start| {
        let bytes = data.iter().skip(start).take(NAME_BYTES_MAX).copied();
        starts_with_name(bytes.filter(|byte| *byte != 0))
    })
}

/// An underscore counts as a hyphen, because some frameworks give both the same name.
fn starts_with_name(text: impl Iterator<Item = u8> + Clone) -> bool {
    let normal = text.map(|byte| if byte == b'_' { b'-' } else { byte.to_ascii_lowercase() });
    NAMES
        .iter()
        .any(|name| normal.clone().take(name.len()).eq(name.bytes()))
}

/// Prepares the headers of a request from `caller` for its guest. `is_for_spin` is the result of [`are_expected_by`].
pub(super) fn prepare(request: &mut Request, caller: &HandlerName, is_for_spin: bool) {
    let kept_prefix = request.headers.pop_if(|(name, _)| name == KEPT_PREFIX);
    if !is_for_spin {
        return;
    }

    let kept_prefix_bytes = kept_prefix.map_or(0, |(_, prefix)| prefix.len());
    let origin = if *caller == HandlerName::ingress() {
        Origin::of_client(request, kept_prefix_bytes)
    } else {
        Origin::of_handler(request, kept_prefix_bytes)
    };
    let headers = origin.headers(request);

    request
        .headers
        .retain(|(name, _)| !starts_with_name(name.bytes()));
    request
        .headers
        .extend(headers.map(|(name, value)| (name.to_owned(), Bytes::from(value))));
}

/// Who sent a request, and by which route.
struct Origin<'r> {
    /// The path of the route as the client wrote it, without a slash at its end.
    prefix: &'r str,
    /// The path and the query behind it.
    rest: &'r str,
    client: IpAddr,
}

impl<'r> Origin<'r> {
    /// Trusts the forwarding headers, because the ingress takes them only from proxies and from its own machine.
    fn of_client(request: &'r Request, kept_prefix_bytes: usize) -> Self {
        let header = |wanted: &str| {
            let (_, value) = request.headers.iter().rfind(|(name, _)| name == wanted)?;
            str::from_utf8(value).ok()
        };
        let client = header(FORWARDED_FOR).and_then(|list| list.rsplit(',').next()?.trim().parse().ok());

        Self {
            prefix: header(FORWARDED_PREFIX).unwrap_or_default(),
            rest: request.path.get(kept_prefix_bytes..).unwrap_or_default(),
            client: client.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        }
    }

    /// Has the values of Spin's requests between components. The sender may have copied any header from its client.
    fn of_handler(request: &'r Request, kept_prefix_bytes: usize) -> Self {
        let (prefix, rest) = request
            .path
            .split_at_checked(kept_prefix_bytes)
            .unwrap_or(("", &request.path));
        Self {
            prefix,
            rest,
            client: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        }
    }

    /// Each route of Cleave is one with a trailing wildcard in Spin. The port of a client is not passed on.
    fn headers(&self, request: &Request) -> [(&'static str, String); 7] {
        let Self { prefix, rest, client } = *self;
        let path = rest.split_once('?').map_or(rest, |(path, _)| path);
        let url = [&request.scheme, "://", &request.authority, prefix, rest].concat();
        let route = format!("{prefix}/...");

        [
            (PATH_INFO, path.to_owned()),
            (FULL_URL, url),
            (MATCHED_ROUTE, route.clone()),
            (BASE_PATH, "/".to_owned()),
            (RAW_COMPONENT_ROUTE, route),
            (COMPONENT_ROUTE, prefix.to_owned()),
            (CLIENT_ADDR, SocketAddr::new(client, 0).to_string()),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn are_expected(fields: &str) -> bool {
        are_expected_by(&wat::parse_str(format!("(component {fields})")).unwrap())
    }

    #[test]
    fn components_for_spin_are_recognized_by_any_sign() {
        let data = |text: &str| format!(r#"(component (core module (memory 1) (data "{text}")))"#);
        let import = |name: &str| format!(r#"(import "{name}" (instance))"#);
        let utf16: String = RAW_COMPONENT_ROUTE
            .chars()
            .map(|letter| format!("{letter}\\00"))
            .collect();

        for fields in [
            data("spin-lockspin-path-infoindex.html"),
            data("Spin-Client-Addr"),
            data("HTTP_SPIN_FULL_URL"),
            data(&utf16),
            import("fermyon:spin/variables@2.0.0"),
            import("spin:key-value/key-value@3.0.0"),
            r#"(core module (func (export "spin-sdk-language-rust")))"#.to_owned(),
        ] {
            assert!(are_expected(&fields), "{fields}");
        }
        for fields in [
            data("spin-lock, spin-path"),
            import("spin:sqlite/sqlite@3.0.0"),
            import("fermyon:spin/postgres@2.0.0"),
            import("shop:spin/wheel"),
        ] {
            assert!(!are_expected(&fields), "{fields}");
        }
    }
}
