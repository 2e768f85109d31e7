//! Scenarios with a setup, captures, files and secrets, sent by the command line and through the API.

use std::path::Path;
use std::process::Stdio;

use cleave_common::test_seed::seeded_command;
use cleave_protocol::api::load_tests::{LoadTest, LoadTestState, LoadTestStatus};
use http::Method;
use serde_json::{Value, json};

use crate::call_measurements::PUBLIC_CATALOG;
use crate::support::{CommandOutput, Home, Req, finish, wait_for};

const SECRET: &str = "pelican-7714";
const SHORT: &str = "--rate 40 --duration 1s --warmup 0s --users 3";

/// The operation succeeds only with the cookie and the captured product of the user's setup.
const SCENARIO: &str = r#"
headers = { X-Api-Key = "{env:SHOP_KEY}", Content-Type = "text/plain" }
setup = [
  { path = "/", capture = { product = { regex = 'data-product="([^"]+)"' } } },
  { method = "POST", path = "/cart", form = { product_id = "{product}", quantity = "{row.count}", password = "{pass}" } },
]
variables = { row = { csv = "rows.csv" }, pass = { values = ["pelican-7714"] } }
[[operations]]
name = "cart"
steps = [
  { path = "/cart?token={pass}", capture = { mine = { regex = '<tr data-product="([^"]+)"' } } },
  { path = "/product/{mine}", status = 200 },
  { grpc = "shop.catalog.v0_1.Catalog/GetProduct", json = { id = "{mine}" }, check = { "/value/id" = "{product}" } },
]
"#;

/// Runs `cleave` in a folder, with the secret in its environment and trust in the folder's certificate.
fn cleave(folder: &Path, arguments: &str) -> CommandOutput {
    let mut command = seeded_command(env!("CARGO_BIN_EXE_cleave"));
    command
        .args(arguments.split(' '))
        .current_dir(folder)
        .stdin(Stdio::null());
    command
        .env("SHOP_KEY", SECRET)
        .env("XDG_STATE_HOME", folder)
        .env("SSL_CERT_FILE", folder.join("trusted.pem"));
    finish(&mut command)
}

#[track_caller]
fn assert_all_succeeded(output: &CommandOutput) {
    assert!(output.stdout.starts_with('{'), "{}", output.stderr);
    let placement = &output.json()["placements"]["together"];
    assert!(placement["requests"].as_u64() > Some(0), "{placement}");
    assert_eq!(placement["errors_by_kind"], json!({}));
    assert!(!output.stdout.contains(SECRET), "{}", output.stdout);
}

#[test]
fn modes_use_the_setup_over_https_and_store_no_secret() {
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path();
    let write = |name: &str, content: &[u8]| std::fs::write(folder.join(name), content).unwrap();
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    write("tls.crt", identity.cert.pem().as_bytes());
    write("tls.key", identity.signing_key.serialize_pem().as_bytes());
    write("scenario.toml", SCENARIO.as_bytes());
    let rows = "\u{feff}name;count\r\nann;2\r\nbo;3\r\n".encode_utf16();
    write("rows.csv", &rows.flat_map(u16::to_le_bytes).collect::<Vec<u8>>());
    let files = format!(
        "certificate = {:?}\nkey = {:?}",
        folder.join("tls.crt"),
        folder.join("tls.key")
    );
    let home = Home::shop()
        .rules(&format!("[ingress]\nroot = \"frontend\"\n{files}\n"))
        .more_rules(PUBLIC_CATALOG)
        .start();
    let target = format!(
        "--scenario scenario.toml --target https://{} --server {}",
        home.ingress.address(),
        home.url()
    );

    let untrusted = cleave(folder, &format!("load {target} {SHORT}")).failed(1);
    assert!(untrusted.stderr.contains("SSL_CERT_FILE"), "{}", untrusted.stderr);
    write("trusted.pem", identity.cert.pem().as_bytes());
    assert_all_succeeded(&cleave(folder, &format!("load {target} {SHORT} --json -")));

    let refused = cleave(folder, "load repeat last").failed(1).stderr;
    assert!(
        refused.contains("rows.csv") && refused.contains("--scenario"),
        "{refused}"
    );
    let repeat = format!(
        "load repeat last --scenario scenario.toml --json - --server {}",
        home.url()
    );
    assert_all_succeeded(&cleave(folder, &repeat));
    let stored = cleave(folder, "load show last --json").ok().stdout;
    assert!(
        stored.contains("[redacted]") && !stored.contains(SECRET),
        "{stored}"
    );

    let verified = cleave(
        folder,
        &format!("load {target} --verify together,together+codec --visits 2 --json -"),
    )
    .ok();
    assert!(
        !verified.json()["notes"].to_string().contains("requests fail"),
        "{}",
        verified.stdout
    );
}

#[test]
fn grpc_steps_of_the_manual_use_reflection_and_have_traces() {
    let home = Home::shop().more_rules(PUBLIC_CATALOG).start();
    let directory = tempfile::tempdir().unwrap();
    let manual = include_str!("../../../docs/measure/load-tests.md");
    let scenario = manual
        .split("```")
        .find(|block| block.contains("\ngrpc = "))
        .unwrap();
    let scenario = scenario.trim_start_matches("toml\n");
    let run = |scenario: &str, options: &str| {
        std::fs::write(directory.path().join("grpc.toml"), scenario).unwrap();
        let target = format!(
            "--target http://{} --server {}",
            home.ingress.address(),
            home.url()
        );
        cleave(
            directory.path(),
            &format!("load --scenario grpc.toml {target} --no-save --json - {options}"),
        )
    };
    let wrong = scenario
        .replace("ListProducts", "ListProduct")
        .replace("{ id = \"", "{ idd = \"");
    let problems = run(&wrong, SHORT).failed(1).stderr;
    assert!(
        problems.contains("line 5: `shop.catalog.v0_1.Catalog/ListProduct` is no method"),
        "{problems}"
    );
    assert!(
        problems.contains("line 10: `idd` is no field of `GetProductRequest`"),
        "{problems}"
    );

    let missing = scenario.replace("json = { id = \"{id}\" }", "json = { id = \"nothing\" }");
    let report = run(&missing, SHORT).json();
    let placement = &report["placements"]["together"];
    let half = placement["requests"].as_u64().unwrap() / 2;
    assert_eq!(
        placement["errors_by_kind"],
        json!({ "status not-found": half }),
        "{placement}"
    );

    // Only the traces of the calls show that the operation uses the catalog, and not the cart.
    let unused = run(scenario, "--split cart").failed(1).stderr;
    assert!(
        unused.contains("no request of \"scenario\" reaches cart"),
        "{unused}"
    );
}

#[test]
fn converted_commands_run_against_the_shop() {
    let home = Home::shop().start();
    let directory = tempfile::tempdir().unwrap();
    let (folder, shop) = (directory.path(), format!("http://{}", home.ingress.address()));
    let commands = format!(
        "curl {shop}/\r\ncurl {shop}/shop.css\r\ncurl {shop}/currency \\\r\n -d currency=JPY -H \"X-Key: $SHOP_KEY\""
    );
    std::fs::write(folder.join("visit.sh"), format!("\u{feff}{commands}")).unwrap();
    let notes = cleave(folder, "load scenario --from visit.sh -o visit.toml")
        .ok()
        .stderr;
    let command = format!("load --scenario visit.toml --target {shop}");
    assert!(
        notes.contains("static files: 1") && notes.contains(&format!("SHOP_KEY=… cleave {command}")),
        "{notes}"
    );
    assert_all_succeeded(&cleave(
        folder,
        &format!("{command} --server {} {SHORT} --json -", home.url()),
    ));
    let refused = cleave(folder, "load scenario --from visit.sh -o visit.toml")
        .failed(2)
        .stderr;
    assert!(refused.contains("`visit.toml` exists"), "{refused}");
    let wrong = cleave(folder, "load scenario --from visit.toml").failed(2).stderr;
    assert!(wrong.contains("`visit.toml`: the file is a scenario"), "{wrong}");
}

/// Starts a load test through the API and waits for its end.
fn run_through_api(home: &Home, scenario: Option<&str>) -> LoadTest {
    let request = json!({ "scenario": scenario, "rate_per_s": 20, "duration_s": 1 });
    home.api
        .send(Req::new(Method::POST, "/api/v1/load-tests").json(&request))
        .expect::<Value>();
    wait_for("the load test to end", || {
        match home.api.get::<LoadTestStatus>("/api/v1/load-tests").test {
            Some(test) if test.state != LoadTestState::Running => Ok(test),
            other => Err(format!("{other:?}")),
        }
    })
}

#[test]
fn scenario_from_the_api_reads_nothing_and_is_not_stored() {
    let home = Home::with(&[]).start();
    let step =
        |step: &str| format!("[[operations]]\nname = \"x\"\nsteps = [{{ status = [404, 503], {step} }}]");
    let reading = step("path = \"/{env:PATH}\", body = { file = \"cleave.toml\" }");
    let error = run_through_api(&home, Some(&reading)).error.unwrap();
    assert!(
        error.contains("cannot read the environment variable `PATH`"),
        "{error}"
    );
    assert!(error.contains("line 3: cannot read `cleave.toml`"), "{error}");

    let test = run_through_api(
        &home,
        Some(&step(&format!(
            "path = \"/\", json = {{ password = \"{SECRET}\" }}"
        ))),
    );
    assert_eq!(test.state, LoadTestState::Finished, "{test:?}");
    for folder in [home.data().join("load-test"), home.load_runs()] {
        for file in std::fs::read_dir(folder).into_iter().flatten() {
            let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
            assert!(!text.contains(SECRET), "{text}");
        }
    }

    let error = run_through_api(&home, None).error.unwrap();
    assert!(error.starts_with("no handler serves a page"), "{error}");
}

#[test]
#[ignore = "needs components"]
fn thresholds_name_operations_whose_pauses_are_not_measured() {
    let home = Home::with(&["guests/http-echo"]).start();
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path();
    let scenario = r#"
        variables = { row = { csv = "rows.csv", in_order = true } }
        [[operations]]
        name = "pay"
        steps = [
          { path = "/~http-echo/" },
          { pause = "1s", method = "POST", path = "/~http-echo/", json = ["{row.name}", "{row.price:number}"], contains = '["Jörg",1.5]' },
        ]"#;
    std::fs::write(folder.join("scenario.toml"), scenario).unwrap();
    std::fs::write(folder.join("rows.csv"), b"Name;PRICE\r\nJ\xf6rg;1,5\r\n").unwrap();
    let load = format!(
        "load --scenario scenario.toml --server {} --rate 40 --duration 500ms --warmup 0s --json -",
        home.url()
    );

    let ambiguous = cleave(folder, &load).failed(2).stderr;
    assert!(ambiguous.contains("line 2: not UTF-8"), "{ambiguous}");
    std::fs::write(folder.join("rows.csv"), "\u{feff}Name;PRICE\r\nJörg;1,5\r\n").unwrap();

    let refused = cleave(folder, &format!("{load} --threshold pya.p95<1s"))
        .failed(2)
        .stderr;
    assert!(refused.contains("did you mean `pay`?"), "{refused}");

    let ran = cleave(folder, &format!("{load} --threshold pay.p95<1h"));
    assert_all_succeeded(&ran);
    let report = ran.json();
    let run = &report["placements"]["together"];
    let p95 = run["operations"][0]["duration_ns"]["p95"].as_f64();
    assert!(
        p95.is_some() && p95 == report["thresholds"][0]["value"].as_f64(),
        "{report}"
    );
    assert_eq!(report["plan"]["users"], 64 + 22);
}
