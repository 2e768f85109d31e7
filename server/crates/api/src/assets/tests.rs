//! Tests with files, pages and unknown paths.

use http::HeaderValue;
use http_body_util::BodyExt;

use super::*;

/// `<html>` compressed with `printf '<html>' | brotli`.
const COMPRESSED: &[u8] = b"\x8b\x02\x80<html>\x03";

const UI_FILES: &[File] = &[
    File::compressed("index.html", COMPRESSED),
    File::plain("assets/app-0123.wasm", b"\0asm"),
];

fn get(files: &[File], path: &str, headers: &[(http::HeaderName, &'static str)]) -> Response {
    let mut map = HeaderMap::new();
    for (name, value) in headers {
        map.insert(name.clone(), HeaderValue::from_static(value));
    }
    Assets::new(files).respond(path, &map)
}

async fn body(response: Response) -> Bytes {
    response.into_body().collect().await.unwrap().to_bytes()
}

#[tokio::test]
async fn serves_index_for_every_page_without_caching() {
    for path in ["/", "/index.html", "/traces/1", "/handlers/cart"] {
        let response = get(UI_FILES, path, &[]);
        assert_eq!(response.headers()[CACHE_CONTROL], "no-cache", "{path}");
        assert_eq!(response.headers()[CONTENT_TYPE], "text/html; charset=utf-8");
        let policy = response.headers()[CONTENT_SECURITY_POLICY].to_str().unwrap();
        assert!(
            policy.contains("'wasm-unsafe-eval'") && !policy.contains("unsafe-inline"),
            "{policy}"
        );
        assert_eq!(body(response).await, "<html>");
    }
}

#[tokio::test]
async fn caches_hashed_files_and_404s_missing_ones() {
    let response = get(UI_FILES, "/assets/app-0123.wasm", &[(ACCEPT_ENCODING, "br")]);
    assert_eq!(response.headers()[CACHE_CONTROL], IMMUTABLE);
    assert_eq!(response.headers()[CONTENT_TYPE], "application/wasm");
    assert!(!response.headers().contains_key(CONTENT_ENCODING));
    assert_eq!(get(UI_FILES, "/assets/app-9999.wasm", &[]).status().as_u16(), 404);
}

#[tokio::test]
async fn sends_brotli_only_if_accepted() {
    for (accepted, is_sent) in [
        ("gzip, br", true),
        ("BR;q=0.5", true),
        ("br;q=0", false),
        ("br;q=0.0", false),
        ("gzip", false),
    ] {
        let response = get(UI_FILES, "/", &[(ACCEPT_ENCODING, accepted)]);
        assert_eq!(
            response.headers().contains_key(CONTENT_ENCODING),
            is_sent,
            "{accepted}"
        );
        let expected = if is_sent { COMPRESSED } else { b"<html>" };
        assert_eq!(body(response).await, expected, "{accepted}");
    }
}

#[tokio::test]
async fn answers_304_for_matching_etag() {
    let etag = get(UI_FILES, "/", &[]).headers()[ETAG].clone();
    let mut headers = HeaderMap::new();
    headers.insert(
        IF_NONE_MATCH,
        HeaderValue::try_from(format!("\"x\", W/{}", etag.to_str().unwrap())).unwrap(),
    );
    let response = Assets::new(UI_FILES).respond("/", &headers);
    assert_eq!(response.status(), StatusCode::NOT_MODIFIED);
    assert!(body(response).await.is_empty());
    assert_eq!(
        get(UI_FILES, "/", &[(IF_NONE_MATCH, "\"x\"")]).status(),
        StatusCode::OK
    );
}

#[tokio::test]
async fn explains_how_to_build_missing_ui() {
    let page = body(get(&[], "/", &[])).await;
    assert!(
        std::str::from_utf8(&page)
            .unwrap()
            .contains("cargo xtask build --ui")
    );
}
