//! Who reaches a node on its own machine: its owner, other users and proxies, and the visitors of a host name.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use cleave_protocol::api::endpoints::{self, ROUTES};
use http::Method;
use serde_json::Value;

use crate::demo::DemoProcess;
use crate::dev::crashing_site;
use crate::support::{Client, Home, Req, UserModules, cleave, finish};

const OTHER_USER: u32 = 65_534;
const JSON: &str = "content-type: application/json";
const FREE_PORTS: [&str; 2] = ["--ui=127.0.0.1:0", "--ingress=127.0.0.1:0"];

fn command_of(user: u32, program: impl AsRef<Path>) -> Command {
    let mut command = Command::new(program.as_ref());
    command.uid(user).gid(user).current_dir("/");
    command.env_clear().env("PATH", "/usr/bin:/bin");
    command
}

/// Returns the response with its head.
fn curl(user: u32, url: &str, options: &[&str]) -> String {
    let mut command = command_of(user, "curl");
    command.args(["--silent", "--globoff", "--include"]);
    finish(command.args(options).arg(url)).ok().stdout
}

fn status(user: u32, url: &str, options: &[&str]) -> u16 {
    let response = curl(user, url, options);
    let code = response.split(' ').nth(1).and_then(|code| code.parse().ok());
    code.expect("a response has a status")
}

/// Returns the id and the text of a new token.
fn create_token(home: &Home, role: &str) -> (String, String) {
    let create = [
        "token",
        "create",
        "ada",
        "--role",
        role,
        "--json",
        "--server",
        &home.url(),
    ];
    let created = cleave(&create).ok().json();
    let text = |name: &str| created[name].as_str().expect("a text").to_owned();
    (text("id"), text("token"))
}

/// Returns the status of a request that a reverse proxy passes on.
fn proxied_status(home: &Home, token: &str) -> u16 {
    let request = Req::get("/api/v1/handlers").header("x-forwarded-for", "203.0.113.7");
    let request = request.header("authorization", &format!("Bearer {token}"));
    home.api.send(request).status.as_u16()
}

/// Copies the binary into a folder that all users can enter and write.
fn shared_folder() -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a directory");
    fs::set_permissions(&folder, Permissions::from_mode(0o777)).expect("it is ours");
    // Another process makes the copy. A file that this one writes cannot run while another test forks.
    finish(
        Command::new("cp")
            .arg(env!("CARGO_BIN_EXE_cleave"))
            .arg(folder.path().join("cleave")),
    )
    .ok();
    folder
}

#[test]
#[ignore = "needs root, curl"]
fn other_user_gets_only_the_health_checks_without_a_token() {
    let home = Home::with(&["currency"]).start();
    let of_api = ROUTES.iter().map(|route| (route.method, route.path));
    let others = [
        ("GET", "/"),
        ("GET", "/metrics"),
        ("GET", "/jaeger/api/services"),
        ("GET", "/tempo/api/search"),
        ("POST", "/v1/traces"),
    ];
    for (method, path) in of_api.chain(others) {
        let url = home.url() + &path.replace(['{', '}', '*'], "");
        let refused = status(OTHER_USER, &url, &["--request", method, "--header", JSON]);
        assert_eq!(refused, 401, "{method} {path}");
    }
    for path in ["/healthz", "/readyz"] {
        assert_eq!(status(OTHER_USER, &(home.url() + path), &[]), 200, "{path}");
    }

    // Java and .NET reach IPv4 addresses with IPv6 sockets.
    let url = home.url() + "/api/v1/status";
    let port = home.api.address().replace("127.0.0.1", "");
    let mapped = format!("::[::ffff:127.0.0.1]{port}");
    for options in [&[][..], &["--connect-to", &mapped], &["--http2-prior-knowledge"]] {
        assert_eq!(status(0, &url, options), 200, "{options:?}");
        assert_eq!(status(OTHER_USER, &url, options), 401, "{options:?}");
    }
}

#[test]
#[ignore = "needs root, curl"]
fn other_user_has_the_role_of_a_token_in_commands_and_in_a_browser() {
    let home = Home::with(&["currency"]).start();
    let (_, token) = create_token(&home, "view");
    let folder = shared_folder();
    let run = |token: &str, arguments: &[&str]| {
        let mut command = command_of(OTHER_USER, folder.path().join("cleave"));
        command
            .env("CLEAVE_SERVER", home.url())
            .env("CLEAVE_TOKEN", token);
        finish(command.args(arguments))
    };

    assert!(
        run("", &["handler", "ls"])
            .failed(1)
            .stderr
            .contains("cleave token create")
    );
    assert!(run(&token, &["handler", "ls"]).ok().stdout.contains("currency"));
    assert!(
        run(&token, &["handler", "rm", "currency"])
            .failed(1)
            .stderr
            .contains("role-required")
    );

    let origin = format!("origin: {}", home.url());
    let form = format!("token={token}");
    let login = curl(
        OTHER_USER,
        &(home.url() + "/login"),
        &["--header", &origin, "--data", &form],
    );
    let cookie = login
        .lines()
        .find_map(|line| line.strip_prefix("set-cookie: "))
        .expect(&login);
    assert!(!cookie.contains("Secure"), "{cookie}");
    let session = ["--cookie", cookie.split(';').next().unwrap()];
    let url = home.url() + "/api/v1/status";
    assert_eq!(status(OTHER_USER, &url, &session), 200);

    let log_out = |origin: &str| {
        let options = [&session[..], &["--header", origin, "--data", ""]].concat();
        status(OTHER_USER, &(home.url() + "/logout"), &options)
    };
    assert_eq!(
        log_out(&format!("origin: http://{}", home.ingress.address())),
        403
    );
    assert_eq!(log_out(&origin), 303);
    assert_eq!(status(OTHER_USER, &url, &session), 401);
}

#[test]
#[ignore = "needs root, curl"]
fn other_user_sends_no_spans_and_sees_no_exceptions() {
    let home = Home::with(&[])
        .more_rules("[otlp]\nlisten = '127.0.0.1:0'\ngrpc = '127.0.0.1:0'\n")
        .start();
    let otlp = home.api.fetch(&endpoints::STATUS).otlp.unwrap();

    let url = format!("http://{}/v1/traces", otlp.listen.unwrap());
    let send = |user, token: &str| status(user, &url, &["--header", JSON, "--data", "{}", "--header", token]);
    let header = |role| format!("authorization: Bearer {}", create_token(&home, role).1);
    assert_eq!(send(0, "x-none: 1"), 200);
    assert_eq!(send(OTHER_USER, "x-none: 1"), 401);
    assert_eq!(send(OTHER_USER, &header("view")), 403);
    assert_eq!(send(OTHER_USER, &header("ingest")), 200);

    let url = format!(
        "http://{}/opentelemetry.proto.collector.trace.v1.TraceService/Export",
        otlp.grpc.unwrap()
    );
    let response = curl(OTHER_USER, &url, &["--request", "POST"]);
    assert!(
        response.contains("cleave%20token%20create") || response.contains("cleave token create"),
        "{response}"
    );

    fs::write(home.folder().join("site.wasm"), crashing_site("")).unwrap();
    home.wait_serving("site");
    let url = format!("http://{}/~site/", home.ingress.address());
    assert!(curl(0, &url, &[]).contains("unreachable"));
    assert!(!curl(OTHER_USER, &url, &[]).contains("unreachable"));
}

#[test]
#[ignore = "needs root, curl"]
fn service_admits_its_user_and_root() {
    const SERVICE_USER: u32 = 61_234;
    let folder = shared_folder();
    let mut up = command_of(SERVICE_USER, folder.path().join("cleave"));
    up.arg("up").args(FREE_PORTS).current_dir(&folder);
    let mut node = DemoProcess::start(up);
    let url = format!(
        "http://{}/api/v1/status",
        node.wait_for_output("Cleave   http://")
    );

    let statuses = [SERVICE_USER, 0, OTHER_USER].map(|user| status(user, &url, &[]));
    assert_eq!(statuses, [200, 200, 401]);
}

#[test]
fn proxy_of_the_owner_needs_a_token_that_no_restore_revives() {
    let mut home = Home::with(&[]).start();
    let [(revoked_id, revoked), (_, kept)] = ["admin", "view"].map(|role| create_token(&home, role));
    assert_eq!(proxied_status(&home, ""), 401);
    assert_eq!(proxied_status(&home, &revoked), 200);

    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup.tar.gz").display().to_string();
    cleave(&["backup", &backup, "--server", &home.url()]).ok();
    cleave(&["token", "rm", &revoked_id, "--server", &home.url()]).ok();

    let data = home.data();
    for is_interrupted in [false, true] {
        home.interrupt();
        if is_interrupted {
            fs::create_dir(data.join(".restoring")).unwrap();
            fs::create_dir(data.join("replaced.2")).unwrap();
            fs::remove_dir_all(data.join("replaced")).unwrap();
            fs::rename(data.join("identity"), data.join("replaced.2/identity")).unwrap();
        }
        cleave(&["restore", &backup, "--force", "--data", data.to_str().unwrap()]).ok();
        home.restart();

        assert_eq!(proxied_status(&home, &revoked), 401);
        assert_eq!(proxied_status(&home, &kept), 200);
    }
}

#[test]
fn restore_into_an_empty_directory_revives_no_token() {
    let mut home = Home::with(&[]).start();
    let (id, token) = create_token(&home, "admin");
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup.tar.gz").display().to_string();
    cleave(&["backup", &backup, "--server", &home.url()]).ok();
    cleave(&["token", "rm", &id, "--server", &home.url()]).ok();
    home.interrupt();

    let data = home.data();
    fs::remove_dir_all(&data).unwrap();
    let restored = cleave(&["restore", &backup, "--data", data.to_str().unwrap()]).ok();
    home.restart();

    assert_eq!(proxied_status(&home, &token), 401);
    assert!(restored.stderr.contains("cleave token create"), "{restored:?}");
}

#[test]
fn handler_of_a_host_name_has_no_path_under_other_hosts() {
    let folder = tempfile::tempdir().unwrap();
    let [kiosk, pricing] = UserModules::Web.write(folder.path(), 1);
    for copy in ["admin.wasm", "blog.wasm"] {
        fs::copy(&kiosk, folder.path().join(copy)).unwrap();
    }
    let routes =
        r#"{ "admin.internal" = "admin", "ops.internal/x" = "admin", "a.example" = "blog", "/b" = "blog" }"#;
    fs::write(
        folder.path().join("cleave.toml"),
        format!("[ingress]\nroutes = {routes}\n"),
    )
    .unwrap();

    let mut up = Command::new(env!("CARGO_BIN_EXE_cleave"));
    up.args(["up", "admin.wasm"])
        .args([kiosk, pricing])
        .arg("blog.wasm")
        .args(FREE_PORTS);
    up.current_dir(&folder).env("XDG_STATE_HOME", folder.path());
    let mut node = DemoProcess::start(up);
    let api = Client::new(&node.wait_for_output("Cleave   http://"));
    let ingress = Client::new(&node.wait_for_output("ingress  http://"));
    for name in ["admin", "blog", "kiosk", "pricing"] {
        node.wait_for_output(&format!("{name} serves version"));
    }

    for (host, path, expected) in [
        ("ADMIN.internal:8080", "/~admin/", 200),
        ("ops.internal", "/~admin/", 200),
        ("shop.example", "/~admin/", 404),
        ("shop.example", "/%7Eadmin", 404),
        ("a.example", "/~admin/", 404),
        ("shop.example", "/~blog/", 200),
    ] {
        let response = ingress.send(Req::get(path).header("host", host));
        assert_eq!(response.status, expected, "{host}{path}");
    }

    // The first file would otherwise get `/` of every host.
    api.send(Req::new(Method::DELETE, "/api/v1/handlers/admin"));
    let handlers: Value = api.get("/api/v1/handlers");
    assert!(!handlers.to_string().contains("\"admin\""), "{handlers}");
    assert_eq!(
        ingress.send(Req::get("/").header("host", "shop.example")).status,
        200
    );
}
