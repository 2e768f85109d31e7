//! Serves the embedded web UI.
//!
//! Files below `/assets/` have a content hash in their names and can be cached forever. Other files are revalidated
//! with an `ETag`. A path that is not a file is a page of the UI and gets `index.html`. Files are stored and sent with
//! Brotli compression. For clients without Brotli, they are decompressed once.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{LazyLock, OnceLock};

use axum::body::Body;
use axum::response::{Html, IntoResponse, Response};
use bytes::Bytes;
use cleave_embedded::{self as embedded, File};
use cleave_ingress::headers::{etag_matches, media_type};
use http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG,
    IF_NONE_MATCH, VARY,
};
use http::{HeaderMap, StatusCode};

/// Content security policy: no inline scripts or styles, and no foreign origins. WebAssembly needs `wasm-unsafe-eval`.
const CONTENT_SECURITY: &str = "default-src 'self'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self'; img-src 'self' data:; \
     connect-src 'self'; object-src 'none'; base-uri 'none'; frame-ancestors 'none'";
const INDEX_HTML: &str = "index.html";
const IMMUTABLE: &str = "public, max-age=31536000, immutable";
const UI_NOT_BUILT_PAGE: &str = "<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\"><title>Cleave</title></head><body>\
     <h1>Cleave is running without its web UI</h1><p>This binary was built without the UI. Run \
     <code>cargo xtask build --ui</code>, then <code>cargo xtask build --server</code>; or both, and the handlers, with \
     <code>cargo xtask build</code>.</p><p>The API is available: <a href=\"/api/v1/status\">/api/v1/status</a>.</p></body></html>\n";

/// Files of the web UI by path.
pub(super) struct Assets(HashMap<&'static str, Asset>);

struct Asset {
    file: File,
    /// Decompressed content, set when a client without Brotli requests the file.
    decompressed: OnceLock<Bytes>,
    /// Quoted hash of the content.
    etag: String,
}

/// Returns the UI that is embedded in this binary.
pub(super) fn embedded() -> &'static Assets {
    static ASSETS: LazyLock<Assets> = LazyLock::new(|| Assets::new(embedded::ui()));
    &ASSETS
}

impl Assets {
    fn new(files: &[File]) -> Self {
        let assets = files.iter().map(|file| {
            let hash = blake3::hash(file.stored()).to_hex();
            let asset = Asset {
                file: *file,
                decompressed: OnceLock::new(),
                etag: format!("\"{}\"", &hash[..16]),
            };
            (file.path, asset)
        });
        Self(assets.collect())
    }

    /// Responds to `GET` of a path.
    pub(super) fn respond(&self, path: &str, headers: &HeaderMap) -> Response {
        let path = path.trim_start_matches('/');
        let (name, asset) = match self.0.get(path) {
            Some(asset) => (path, asset),
            // A missing asset must not return the HTML document, because a browser would run it as a script.
            None if path.starts_with("assets/") => return asset_not_found(),
            None => match self.0.get(INDEX_HTML) {
                Some(asset) => (INDEX_HTML, asset),
                None => return ui_not_built(),
            },
        };
        asset.respond(name, headers)
    }
}

impl Asset {
    fn respond(&self, name: &str, headers: &HeaderMap) -> Response {
        let is_cached = headers
            .get_all(IF_NONE_MATCH)
            .iter()
            .any(|header| etag_matches(header, self.etag.as_bytes()));
        let cache_control = if name.starts_with("assets/") { IMMUTABLE } else { "no-cache" };
        let head = [
            (CACHE_CONTROL, cache_control),
            (ETAG, &self.etag),
            (VARY, "accept-encoding"),
            (CONTENT_TYPE, media_type(name)),
            (CONTENT_SECURITY_POLICY, CONTENT_SECURITY),
        ];
        if is_cached {
            return (StatusCode::NOT_MODIFIED, head).into_response();
        }
        match self.file.brotli().filter(|_| accepts_brotli(headers)) {
            Some(brotli) => (head, [(CONTENT_ENCODING, "br")], Body::from(brotli)).into_response(),
            None => (head, Body::from(self.decompressed())).into_response(),
        }
    }

    fn decompressed(&self) -> Bytes {
        let bytes = self.decompressed.get_or_init(|| match self.file.bytes() {
            Cow::Borrowed(bytes) => Bytes::from_static(bytes),
            Cow::Owned(bytes) => Bytes::from(bytes),
        });
        bytes.clone()
    }
}

fn accepts_brotli(headers: &HeaderMap) -> bool {
    let header = headers
        .get_all(ACCEPT_ENCODING)
        .iter()
        .filter_map(|header| header.to_str().ok());
    header.flat_map(|header| header.split(',')).any(|coding| {
        let mut parts = coding.split(';').map(str::trim);
        let is_brotli = parts.next().is_some_and(|name| name.eq_ignore_ascii_case("br"));
        let is_refused =
            parts.any(|part| part.strip_prefix("q=").and_then(|q| q.parse().ok()) == Some(0.0_f32));
        is_brotli && !is_refused
    })
}

fn ui_not_built() -> Response {
    let headers = [
        (CACHE_CONTROL, "no-store"),
        (CONTENT_SECURITY_POLICY, CONTENT_SECURITY),
    ];
    (headers, Html(UI_NOT_BUILT_PAGE)).into_response()
}

fn asset_not_found() -> Response {
    let detail = "this file belongs to another version of the UI; reload the page";
    crate::ApiError::not_found(detail).into_response()
}

#[cfg(test)]
mod tests;
