//! Folders of static files at the ingress.

use std::os::unix::fs::symlink;
use std::path::Path;

use http::Method;

use crate::support::{Home, Req, Response, cleave_in};

fn write(folder: &Path, name: &str, content: impl AsRef<[u8]>) {
    let path = folder.join(name);
    std::fs::create_dir_all(path.parent().expect("the file is in a folder")).expect("the folder is writable");
    std::fs::write(path, content).expect("the folder is writable");
}

/// Starts a node that serves `public` of a directory at `/assets`, and with `more` in `[ingress]`.
fn start(directory: &Path, components: &[&str], more: &str) -> Home {
    let public = directory.join("public");
    let rules = format!(
        "[ingress]\nstatic = {{ \"/assets\" = {public:?}, \"docs.localhost\" = {public:?} }}\n{more}"
    );
    Home::with(components).more_rules(&rules).start()
}

fn get(home: &Home, path: &str, headers: &[(&'static str, &str)]) -> Response {
    let with = |request: Req, (name, value): &(&'static str, &str)| request.header(name, value);
    home.ingress.send(headers.iter().fold(Req::get(path), with))
}

/// Creates the folder `public` with files that are served, and with some that must not be.
fn fill(directory: &Path) {
    let public = directory.join("public");
    write(directory, "secret.txt", "secret");
    for name in [
        "index.html",
        "a b/index.html",
        "说明.TXT",
        "app.css",
        "100%.js",
        "api/x",
        "plain/a",
        ".env",
        ".git/config",
    ] {
        write(&public, name, name);
    }
    for (name, target) in [
        ("in.css", "app.css"),
        ("out.txt", "../secret.txt"),
        ("up", ".."),
        ("env", ".env"),
        ("loop", "loop"),
    ] {
        symlink(target, public.join(name)).expect("the folder is writable");
    }
    assert!(
        std::process::Command::new("mkfifo")
            .arg(public.join("pipe"))
            .status()
            .expect("mkfifo runs")
            .success()
    );
}

fn assert_hidden_files_are_not_found(home: &Home) {
    let long = "a".repeat(5_000);
    for name in [
        "missing",
        "plain/",
        "app.css/",
        ".env",
        "%2Eenv",
        ".git/config",
        "env",
        "../secret.txt",
        "%2e%2e/secret.txt",
        "..%2Fsecret.txt",
        "out.txt",
        "up/secret.txt",
        "up/",
        "loop",
        "pipe",
        "/app.css",
        "app.css%00",
        "%ff",
        &long,
    ] {
        assert_eq!(get(home, &format!("/assets/{name}"), &[]).status, 404, "{name}");
    }
}

#[test]
#[ignore = "needs components"]
fn serves_files_and_nothing_outside_of_their_folder() {
    let directory = tempfile::tempdir().unwrap();
    fill(directory.path());
    let routes = "root = \"http-echo\"\nroutes = { \"/assets/api\" = \"http-echo\" }";
    let home = start(directory.path(), &["guests/http-echo"], routes);
    home.wait_serving("http-echo");

    for (path, content, content_type) in [
        ("/assets/", "index.html", "text/html; charset=utf-8"),
        ("/assets/a%20b/", "a b/index.html", "text/html; charset=utf-8"),
        (
            "/assets/%E8%AF%B4%E6%98%8E.TXT",
            "说明.TXT",
            "text/plain; charset=utf-8",
        ),
        ("/assets/app.css?v=/../2", "app.css", "text/css; charset=utf-8"),
        ("/assets/in.css", "app.css", "text/css; charset=utf-8"),
        ("/assets/100%25.js", "100%.js", "text/javascript; charset=utf-8"),
        ("/assets/plain/a", "plain/a", "application/octet-stream"),
    ] {
        let response = get(&home, path, &[]);
        assert_eq!(
            (response.text().as_str(), response.header("content-type")),
            (content, content_type),
            "{path}"
        );
        assert_eq!(response.header("x-content-type-options"), "nosniff");
        assert_eq!(response.header("x-trace-id").len(), 32);
    }
    assert_eq!(
        get(&home, "/app.css", &[("host", "docs.localhost")]).text(),
        "app.css"
    );
    for (path, to) in [
        ("/assets", "/assets/"),
        ("/assets/a%20b?x=1", "/assets/a%20b/?x=1"),
    ] {
        assert_eq!(get(&home, path, &[]).header("location"), to);
    }
    assert_hidden_files_are_not_found(&home);
    let refused = home.ingress.send(Req::new(Method::PUT, "/assets/app.css"));
    assert_eq!(
        (refused.status.as_u16(), refused.header("allow")),
        (405, "GET, HEAD")
    );
    for path in ["/assets/api/x", "/assetsx", "/~http-echo/assets/app.css"] {
        let response = get(&home, path, &[]);
        assert_eq!(
            (response.status.as_u16(), response.header("etag")),
            (200, ""),
            "the handler answers {path}"
        );
    }
}

#[test]
fn answers_conditions_and_ranges() {
    const SIZE: usize = 1_000_000;
    const PATH: &str = "/assets/film.mp4";
    const PAST: &str = "Sun, 06 Nov 1994 08:49:37 GMT";
    let directory = tempfile::tempdir().unwrap();
    let content: Vec<u8> = (0..SIZE).map(|at| (at % 251) as u8).collect();
    write(directory.path(), "public/film.mp4", &content);
    write(directory.path(), "public/empty", "");
    let home = start(directory.path(), &[], "");

    let whole = get(&home, PATH, &[]);
    assert!(whole.body == content);
    let etag = whole.header("etag");
    let date = whole.header("last-modified");
    let head = home.ingress.send(Req::new(Method::HEAD, PATH));
    assert_eq!(
        (head.header("content-length"), head.header("etag")),
        ("1000000", etag)
    );
    assert_eq!(get(&home, "/assets/empty", &[]).header("content-length"), "0");

    let list = format!("\"x\", W/{etag}");
    let range = ("range", "bytes=0-0");
    for (headers, status) in [
        (vec![("if-none-match", etag)], 304),
        (vec![("if-none-match", &list), range], 304),
        (vec![("if-none-match", "\"x\""), ("if-modified-since", date)], 200),
        (vec![("if-modified-since", date)], 304),
        (vec![("if-modified-since", PAST)], 200),
        (vec![("if-modified-since", "today")], 200),
        (vec![("if-match", etag)], 200),
        (vec![("if-match", "\"x\"")], 412),
        (vec![("if-unmodified-since", PAST)], 412),
        (vec![("if-range", etag), range], 206),
        (vec![("if-range", date), range], 206),
        (vec![("if-range", "\"x\""), range], 200),
        (vec![("if-range", PAST), range], 200),
        (vec![("range", "bytes=0-1,5-6")], 200),
        (vec![("range", "bytes=5-1")], 200),
        (vec![("range", "lines=1-2")], 200),
    ] {
        assert_eq!(get(&home, PATH, &headers).status, status, "{headers:?}");
    }
    for (range, first, last) in [
        ("0-0", 0, 0),
        ("1000-500000", 1_000, 500_000),
        ("999990-", 999_990, SIZE - 1),
        ("-10", 999_990, SIZE - 1),
        ("-2000000", 0, SIZE - 1),
        ("5-99999999999999999999999", 5, SIZE - 1),
    ] {
        let part = get(&home, PATH, &[("range", &format!("bytes={range}"))]);
        assert_eq!(
            part.header("content-range"),
            format!("bytes {first}-{last}/{SIZE}")
        );
        assert!(
            part.status == 206 && part.body == content[first..=last],
            "{range}"
        );
    }
    for range in ["bytes=1000000-", "bytes=2000000-3000000", "bytes=-0"] {
        let refused = get(&home, PATH, &[("range", range)]);
        assert_eq!(
            (refused.status.as_u16(), refused.header("content-range")),
            (416, "bytes */1000000")
        );
    }

    write(directory.path(), "public/film.mp4", "new");
    assert_eq!(get(&home, PATH, &[("if-none-match", etag)]).text(), "new");
}

#[test]
fn start_reports_folders_and_sockets_that_cannot_work() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), "site/public/index.html", "");
    write(directory.path(), "var/data/files/web/public/a", "");
    std::fs::create_dir(directory.path().join("var/data/identity")).unwrap();
    for (rules, expected) in [
        (
            "[ingress.static]\n\"/a\" = \"public\"\n\"/b\" = \"gone\"",
            ["line 3", "cannot read `site/gone`"],
        ),
        (
            "[ingress]\nstatic = { \"/a\" = \".\" }",
            ["line 2", "could read this configuration file"],
        ),
        (
            "[ingress]\nstatic = { \"/a\" = \"../var\" }",
            ["line 2", "could read the data directory"],
        ),
        (
            "[ingress]\nstatic = { \"/a\" = \"../var/data/identity\" }",
            ["line 2", "could read the data directory"],
        ),
        // The ingress may serve the data folder of a handler, so the start gets as far as `files`.
        (
            "[ingress]\nstatic = { \"/a\" = \"../var/data/files/web\" }\n\
             [handler.web]\nfiles = { \"/a\" = \"../var/data/databases\" }",
            ["`web` could read the data directory", "data/databases"],
        ),
        (
            "[handler.web]\nfiles = { \"/a\" = \"../var\" }",
            ["`web` could read the data directory", "../var"],
        ),
        (
            "[ingress]\nroutes = { \"/a\" = \"web\" }\nstatic = { \"/a/\" = \"public\" }",
            ["line 3", "already has this route"],
        ),
        (
            "[ingress]\nroot = \"web\"\nstatic = { \"/\" = \"public\" }",
            ["line 3", "`root` gets these requests"],
        ),
        (
            "[ingress]\nstatic = { \"/~web\" = \"public\" }",
            ["line 2", "lead to the handler"],
        ),
        (
            "[handler.web]\nsockets = [\"localhost\"]",
            ["line 2", "not a host with a port"],
        ),
    ] {
        write(directory.path(), "site/cleave.toml", rules);
        let arguments = [
            "up",
            "--ui=127.0.0.1:0",
            "--ingress=127.0.0.1:0",
            "--data=var/data",
            "--config=site/cleave.toml",
        ];
        let stderr = cleave_in(directory.path(), &arguments).failed(1).stderr;
        assert!(expected.iter().all(|text| stderr.contains(text)), "{stderr}");
    }
}
