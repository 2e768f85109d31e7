//! The headers that Spin adds to requests.

use http::Method;

use crate::support::{Home, Req, componentize, contracts};

const RULES: &str = r#"
[ingress]
root = "files"
routes = { "/static/v1" = "files", "/kept" = "kept", "/plain" = "plain" }

[handler.kept]
keep_prefix = true

[handler.plain]
keep_prefix = true
"#;

/// Builds a web handler that answers with the headers of its request. It imports nothing of Spin, and has this text.
fn header_echo(text: &str) -> Vec<u8> {
    let world = "package test:headers; world echo { export wasi:http/incoming-handler@0.2.12; }";
    componentize(
        &include_str!("headers.wat").replace("TEXT", text),
        contracts(),
        world,
    )
}

fn start() -> Home {
    let home = Home::with(&["guests/call-graph"]).rules(RULES).start();
    for (name, text) in [
        ("files", "spin-path-info"),
        ("kept", "spin-path-info"),
        ("plain", "spin-lock"),
    ] {
        let request = Req::new(Method::PUT, &format!("/api/v1/handlers/{name}"));
        let response = home.api.send(request.body("application/wasm", header_echo(text)));
        assert_eq!(response.status.as_u16(), 200, "{}", response.text());
    }
    home
}

/// Returns the headers of Spin and of Cleave that the handler has got, sorted.
fn received(home: &Home, request: Req) -> Vec<String> {
    let response = home.ingress.send(request);
    let text = response.text();
    assert_eq!(response.status.as_u16(), 200, "{text}");

    let is_listed = |line: &&str| line.starts_with("spin") || line.starts_with("cleave");
    let mut lines: Vec<_> = text.lines().filter(is_listed).map(str::to_owned).collect();
    lines.sort();
    lines
}

fn expected(url: &str, route: &str, path: &str, client: &str) -> Vec<String> {
    vec![
        "spin-base-path=/".to_owned(),
        format!("spin-client-addr={client}:0"),
        format!("spin-component-route={route}"),
        format!("spin-full-url={url}"),
        format!("spin-matched-route={route}/..."),
        format!("spin-path-info={path}"),
        format!("spin-raw-component-route={route}/..."),
    ]
}

fn with_own_values(request: Req) -> Req {
    request
        .header("spin-path-info", "/other")
        .header("spin_client_addr", "192.0.2.1:1")
        .header("spin-path-match-user", "admin")
        .header("cleave-kept-prefix", "/a")
}

#[test]
#[ignore = "needs components"]
fn only_components_for_spin_get_its_headers_together_and_apart() {
    let home = start();
    let origin = format!("http://{}", home.ingress.address());
    for is_apart in [false, true] {
        if is_apart {
            home.place_apart();
        }

        for (target, route, path) in [
            ("/", "", "/"),
            ("/a/b%20c.txt?v=1", "", "/a/b%20c.txt"),
            ("/static/v1/", "/static/v1", "/"),
            ("/static/v1/static/v1/a?v=1", "/static/v1", "/static/v1/a"),
            ("/~files/a/", "/~files", "/a/"),
            ("/kept", "/kept", ""),
            ("/kept/kept/a?v=1", "/kept", "/kept/a"),
        ] {
            let expected = expected(&format!("{origin}{target}"), route, path, "127.0.0.1");
            assert_eq!(received(&home, Req::get(target)), expected);
            assert_eq!(received(&home, with_own_values(Req::get(target))), expected);
        }

        let by_proxy = Req::get("/kept/a")
            .header("host", "example.org")
            .header("x-forwarded-proto", "https")
            .header("x-forwarded-prefix", "/shop")
            .header("x-forwarded-for", "2001:db8::7");
        let url = "https://example.org/shop/kept/a";
        assert_eq!(
            received(&home, by_proxy),
            expected(url, "/shop/kept", "/a", "[2001:db8::7]")
        );

        for domain in ["cleave", "spin"] {
            let by_handler = Req::get(&format!("/~call-graph/forward/http/kept.{domain}.internal/a?v=1"));
            let url = "http://kept.cleave.internal/a?v=1";
            assert_eq!(received(&home, by_handler), expected(url, "", "/a", "0.0.0.0"));
        }

        let plain = Req::get("/plain/a").header("spin-path-info", "/other");
        assert_eq!(received(&home, plain), ["spin-path-info=/other"]);
    }
}
