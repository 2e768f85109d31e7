//! Tests of valid configuration files and of every error message.

use cleave_protocol::control::InstancePolicy;

use super::*;

const EXAMPLE: &str = include_str!("../../../../examples/cleave.toml");
const SHOP: &str = include_str!("../../../../cleave.toml");

fn handler(name: &str) -> HandlerName {
    HandlerName::parse(name).unwrap()
}

fn interface(name: &str) -> InterfaceName {
    InterfaceName::parse(name).unwrap()
}

/// Returns the rule for calls from a handler to an interface.
fn edge(config: &Config, caller: &str, called: &InterfaceName) -> EdgeRule {
    let mut rules = config.edges.iter();
    let found = rules.find(|(name, _)| name.matches(&handler(caller), called));
    found.map(|(_, rule)| rule.clone()).unwrap_or_default()
}

#[test]
fn examples_of_the_page_about_http_are_valid() {
    let page = include_str!("../../../../docs/handlers/http.md");
    let examples = Vec::from_iter(page.split("```").filter_map(|block| block.strip_prefix("toml\n")));
    assert!(!examples.is_empty());
    for example in examples {
        assert_eq!(Config::parse(example).err(), None, "{example}");
    }
}

/// Returns the problems of a file as text, one per line.
fn problems(text: &str) -> String {
    let problems = Config::parse(text).expect_err("the file has problems");
    problems.iter().map(|problem| format!("{problem}\n")).collect()
}

/// Returns the example file with its commented settings enabled.
pub(super) fn example_with_everything() -> String {
    let line = |line: &str| match line.strip_prefix('#') {
        Some(setting) if setting.starts_with(|c: char| c == '[' || c.is_ascii_lowercase()) => {
            setting.to_owned()
        }
        _ => line.to_owned(),
    };
    EXAMPLE.lines().map(line).collect::<Vec<_>>().join("\n")
}

#[test]
fn example_config_equals_defaults() {
    let mut config = Config::parse(EXAMPLE).unwrap();
    config.handler_refs.clear();
    assert_eq!(config, Config::default());
    assert_eq!(Config::parse(""), Ok(Config::default()));
}

#[test]
fn commented_example_settings_are_defaults() {
    let config = Config::parse(&example_with_everything()).unwrap();
    assert_eq!(
        config.handlers,
        // A timeout has no default value: without one, only the caller's deadline applies.
        BTreeMap::from([(
            handler("catalog"),
            Limits {
                timeout_ms: Some(5_000),
                wait_ms_max: Some(200),
                // The default policy depends on the component.
                policy: Some(InstancePolicy::Pooled),
                ..Limits::default()
            }
        )])
    );
    let rule = EdgeRule {
        via: Delivery::Queue,
        timeout: Some(ATTEMPT_TIMEOUT_DEFAULT),
        ..EdgeRule::default()
    };
    let found = edge(&config, "checkout", &interface("shop:email/email@0.1.0"));
    assert_eq!(found, rule);
    let catalog = interface("shop:catalog/catalog@0.1.0");
    let provider = config.interfaces.iter().find(|(name, _)| name.covers(&catalog));
    assert_eq!(provider.map(|(_, handler)| handler), Some(&handler("catalog")));
}

#[test]
fn parses_trace_retention_policy() {
    use cleave_traces::{SlowThreshold, TailSamplingPolicy};

    let keep = |text: &str| Config::parse(text).map(|config| config.traces.retention.tail_sampling);
    let all = keep("[traces]\nkeep = { errors = false, slower_than = \"50ms\", share = 0.25 }");
    assert_eq!(
        all,
        Ok(TailSamplingPolicy {
            errors: false,
            slower_than: Some(SlowThreshold::Fixed(Duration::from_millis(50))),
            sample_ppm: 250_000,
        })
    );
    let p99 = keep("[traces.keep]\nslower_than = \"p99\"").unwrap();
    assert_eq!(
        (p99.errors, p99.slower_than, p99.sample_ppm),
        (true, Some(SlowThreshold::P99), 0)
    );
    assert_eq!(
        keep("[traces]\nkeep = { share = 1 }").unwrap().sample_ppm,
        1_000_000
    );
    assert_eq!(keep("[traces]"), Ok(TailSamplingPolicy::default()));
    for (wrong, reason) in [
        ("errors = 1", "expected `true` or `false`, found an integer"),
        ("share = 1.5", "expected a fraction from 0.0 to 1.0"),
        ("share = \"10%\"", "expected a fraction from 0.0 to 1.0"),
        ("slower_than = \"slow\"", "or `p99`"),
        ("always = true", "unknown key"),
    ] {
        let problems = keep(&format!("[traces]\nkeep = {{ {wrong} }}")).unwrap_err();
        assert!(problems[0].reason.contains(reason), "{problems:?}");
    }
}

/// Provokes an "unknown key" error in each section, because its message lists all keys. The example must have each of
/// them.
#[test]
fn example_documents_every_key() {
    let example = example_with_everything();
    let headers = [
        "[placement]",
        "[handler.catalog]",
        "[edge.",
        "[interface.",
        "[service.",
        "[public.",
        "[websocket]",
        "[policies]",
        "[ingress]",
        "[ui]",
        "[otlp]",
        "[traces]",
        "[logs]",
        "[queue]",
        "[queue.newsletter]",
        "[topic.news]",
        "[schedule.report]",
        "[state]",
        "[blobs]",
        "[database.orders]",
        "[code]",
        "[cluster]",
        "[store]",
        "[tls]",
        "[dev]",
    ];
    for header in headers {
        let (before, section) = example.split_once(&format!("\n{header}")).expect(header);
        let (title, body) = section.split_once('\n').unwrap();
        let spoiled = format!("{before}\n{header}{title}\nzzzzzzzz = 1\n{body}");
        let problems = Config::parse(&spoiled).expect_err(header);
        assert_eq!(problems.len(), 1, "{header}: {problems:?}");
        let (_, known) = problems[0].reason.split_once("known keys: ").unwrap();
        // A hint can follow the list.
        let known = known.split("; ").next().unwrap();
        // Keys that exclude each other are in different sections of the same kind.
        let kind = header.split_inclusive('.').next().unwrap();
        let sections = example
            .split("\n[")
            .filter(|section| section.starts_with(&kind[1..]));
        let documented: Vec<&str> = sections.flat_map(str::lines).collect();
        for key in known.split(", ") {
            let start = format!("{} = ", key.trim_matches('`'));
            let is_documented = documented.iter().any(|line| line.starts_with(&start));
            assert!(is_documented, "{header} {key}");
        }
    }
    let root = Config::parse("zzzzzzzz = 1").unwrap_err();
    let (_, known) = root[0].reason.split_once("known keys: ").unwrap();
    for section in known.split(", ").map(|key| key.trim_matches('`')) {
        assert!(
            headers
                .iter()
                .any(|header| header.starts_with(&format!("[{section}"))),
            "{section}"
        );
    }
}

#[test]
fn shop_config_queues_only_confirmation() {
    let config = Config::parse(SHOP).unwrap();
    let email = interface("shop:email/email@0.1.0");
    assert_eq!(edge(&config, "checkout", &email).via, Delivery::Queue);
    assert_eq!(edge(&config, "frontend", &email).via, Delivery::Call);
    assert_eq!(config.placement, Placement::default());
    let known = BTreeSet::from([handler("frontend"), handler("checkout")]);
    let folder = Path::new("data/handlers");
    let unknown = config.unknown_handlers(&config.placement, &known, &BTreeSet::new(), folder);
    assert_eq!(unknown, []);
}

#[test]
fn reports_all_problems_with_line_and_suggestion() {
    let text = r#"[placement]
mod = "apart"
mode = "appart"
groups = [["cart", "checkout"], ["cart", "Email"], "ad"]

[handler.catalog]
replicas = 17
memory = "64"
instances = 0
timeout = "10"
colour = "red"

[handler.queue]
memory = "64MiB"

[edge."checkout shop:email/email"]
via = "queue"

[edge."checkout -> shop:email/email"]
via = "mail"
tries = 5

[interface."catalog"]
handler = "catalog"

[ingress]
listen = "0.0.0.0"
certificate = "tls.crt"
proxies = ["10.0.0.0/8", "10.0.0.0/99"]
timeot = "3s"

[ui]
listen = 7070

[traces]
sampling = "often"
retention = "1MiB"

[quue]
concurrency = 4
"#;
    insta::assert_snapshot!(problems(text), @r#"
    line 2: `placement.mod`: unknown key; known keys: `mode`, `groups`, `transport`, `delay`, `jitter`, `loss`, `bandwidth`; did you mean `mode`?
    line 3: `placement.mode` = "appart": expected "together" or "apart" or "groups" or "monolith" or "split"; did you mean `apart`?
    line 4: `placement.groups` = "Email": `Email` is not a handler name: use a to z, 0 to 9 and `-`, starting with a letter, at most 63 characters
    line 4: `placement.groups` = "ad": expected an array of names, e.g. [["cart", "checkout"]]
    line 4: `placement.groups` = "cart": already in a group on line 4; a handler is in one group
    line 7: `handler.catalog.replicas` = 17: expected a whole number, 1 to 16
    line 8: `handler.catalog.memory` = "64": not a size; write a whole number and its unit, e.g. `64MiB` or `1GiB`
    line 9: `handler.catalog.instances` = 0: expected a whole number, 1 to 1000
    line 10: `handler.catalog.timeout` = "10": not a duration; write a number and its unit, e.g. `10s` or `500ms`
    line 11: `handler.catalog.colour`: unknown key; known keys: `replicas`, `affinity`, `machines`, `memory`, `tables`, `host_call_bytes`, `instances`, `concurrency`, `policy`, `instance_calls`, `warm`, `timeout`, `max_wait`, `keep_prefix`, `private`, `interfaces`, `queues`, `topics`, `hosts`, `temp_folder`, `data_folder`, `sockets`, `databases`, `settings`, `secrets`, `files`, `wit`
    line 13: `handler.queue`: `queue` is a reserved name; choose another name for the handler
    line 16: `edge."checkout shop:email/email"`: not an edge; write `CALLER -> CALLEE` or `CALLER -> INTERFACE`, such as `checkout -> email`
    line 20: `edge."checkout -> shop:email/email".via` = "mail": expected "call" or "queue"; did you mean `call`?
    line 23: `interface.catalog`: `catalog` is not an interface name: write `namespace:package/interface`, with `@1.2.3` after it if it has a version
    line 27: `ingress.listen` = "0.0.0.0": not an address with a port; write it as `127.0.0.1:8080`
    line 28: `ingress.certificate` = "tls.crt": `certificate` and `key` belong together; set both
    line 29: `ingress.proxies` = "10.0.0.0/99": not an address or a network; write it as `10.0.0.5` or `10.0.0.0/8`
    line 30: `ingress.timeot`: unknown key; known keys: `root`, `listen`, `certificate`, `key`, `proxies`, `timeout`, `max_body`, `origins`, `routes`, `static`; did you mean `timeout`?
    line 33: `ui.listen` = 7070: expected a string in quotes, found an integer
    line 36: `traces.sampling` = "often": `often` is not a sampling mode: write `all`, `off` or a rate such as `100/s`
    line 37: `traces.retention` = "1MiB": out of range; write 16MiB to 1TiB
    line 39: `quue`: unknown key; known keys: `placement`, `database`, `handler`, `edge`, `policies`, `interface`, `service`, `public`, `ingress`, `ui`, `websocket`, `otlp`, `traces`, `logs`, `queue`, `topic`, `schedule`, `state`, `blobs`, `code`, `cluster`, `store`, `tls`, `dev`; did you mean `queue`?
    "#);
}

#[test]
fn parses_handler_limits_and_grants() {
    let text = r#"
[handler.catalog]
tables = 5000
host_call_bytes = "1MiB"
concurrency = 16
interfaces = ["shop:cart/cart", "shop:email/email@0.1.0"]
queues = ["orders"]
topics = ["news"]
hosts = ["example.org", "127.0.0.1:9000"]
machines = ["b"]

[handler.email]
interfaces = []
machines = []
"#;
    let config = Config::parse(text).unwrap();
    let limits = config.limits(&handler("catalog"));
    assert_eq!(
        (
            limits.table_elements_max,
            limits.host_call_bytes_max,
            limits.calls_max
        ),
        (5_000, 1 << 20, 16)
    );
    let grants = config.grants(&handler("catalog"));
    assert!(grants.allows_interface(&interface("shop:email/email@0.1.7")));
    assert!(!grants.allows_interface(&interface("shop:ad/ad@0.1.0")));
    assert!(grants.allows_queue("orders") && !grants.allows_queue("emails"));
    assert!(grants.allows_topic("news") && !grants.allows_topic("orders"));
    assert!(grants.find_host("127.0.0.1", 9_000).is_some() && grants.find_host("example.com", 80).is_none());
    let none = config.grants(&handler("email"));
    assert_eq!(none.interfaces, Some(Vec::new()));
    let machines = vec![MachineName::parse("b").unwrap()];
    assert_eq!(config.machines, BTreeMap::from([(handler("catalog"), machines)]));
    assert_eq!(config.grants(&handler("ad")), Grants::default());
}

#[test]
fn reports_each_invalid_grant() {
    let text = r#"
[handler.catalog]
tables = 99
host_call_bytes = "1KiB"
concurrency = 0
interfaces = ["shop:cart/cart", "cart"]
queues = "orders"
hosts = ["https://example.org", 80]
machines = ["10.0.0.2"]
"#;
    insta::assert_snapshot!(problems(text), @r#"
    line 3: `handler.catalog.tables` = 99: expected a whole number, 100 to 400000
    line 4: `handler.catalog.host_call_bytes` = "1KiB": out of range; write 64KiB to 512MiB
    line 5: `handler.catalog.concurrency` = 0: expected a whole number, 1 to 65536
    line 6: `handler.catalog.interfaces` = "cart": `cart` is not an interface name: write `namespace:package/interface`, with `@1.2.3` after it if it has a version
    line 7: `handler.catalog.queues` = "orders": expected an array of names, e.g. ["orders", "emails"]
    line 8: `handler.catalog.hosts` = "https://example.org": `https://example.org` is not a host: write "example.org", "*.example.org" or "127.0.0.1:9000": a name or an address, and a port if it is neither 80 nor 443
    line 8: `handler.catalog.hosts` = 80: expected a string in quotes, found an integer
    line 9: `handler.catalog.machines` = "10.0.0.2": `10.0.0.2` is not a machine name: use a to z, 0 to 9 and `-`, starting with a letter, at most 63 characters
    "#);
}

#[test]
fn syntax_errors_do_not_hide_other_problems() {
    let text = "[ingress]\nroot = frontend\nlisten = \"127.0.0.1:8080\"\n\n[placement]\nmode = \"apert\"\n";
    insta::assert_snapshot!(problems(text), @r#"
    line 2: not TOML: invalid boolean, expected `false`; strings go in quotes
    line 6: `placement.mode` = "apert": expected "together" or "apart" or "groups" or "monolith" or "split"; did you mean `apart`?
    "#);
}

#[test]
fn suggests_names_for_unknown_handlers() {
    let text = r#"[placement]
mode = "groups"
groups = [["cart", "chekout"]]

[handler.catalogue]
timeout = "1s"

[edge."checkout -> shop:email/email"]
via = "queue"

[interface."shop:catalog/catalog"]
handler = "warehouse"
"#;
    let known = ["cart", "checkout", "catalog"].map(handler).into();
    let config = Config::parse(text).unwrap();
    let folder = Path::new("data/handlers");
    let former = BTreeSet::new();
    let unknown = config.unknown_handlers(&config.placement, &known, &former, folder);
    assert_eq!(unknown.len(), 3);
    let current = Placement {
        mode: Mode::Groups,
        groups: vec![vec![handler("catlog"), handler("cart")]],
        ..Placement::default()
    };
    let problems = config.unknown_handlers(&current, &known, &former, folder);
    insta::assert_snapshot!(config.check_problems(problems).unwrap_err(), @r#"
    `the command line` has 4 problems:
      `--placement`: there is no handler `catlog`; put `catlog.wasm` into `data/handlers` or remove this entry; did you mean `catalog`?
      line 3: `placement.groups` = "chekout": there is no handler `chekout`; put `chekout.wasm` into `data/handlers` or remove this entry; did you mean `checkout`?
      line 5: `handler.catalogue`: there is no handler `catalogue`; put `catalogue.wasm` into `data/handlers` or remove this entry; did you mean `catalog`?
      line 12: `interface."shop:catalog/catalog".handler` = "warehouse": there is no handler `warehouse`; put `warehouse.wasm` into `data/handlers` or remove this entry
    "#);
    assert!(config.check_problems(Vec::new()).is_ok());
}

#[test]
fn suggests_no_name_for_deleted_handlers() {
    let config = Config::parse("[handler.card]\nwarm = 1\n\n[handler.carts]\nwarm = 1\n").unwrap();
    let known = [handler("cart")].into();
    let former = [handler("card")].into();
    let folder = Path::new("data/handlers");
    let problems = config.unknown_handlers(&config.placement, &known, &former, folder);
    let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
    assert_eq!(
        problems,
        [
            "line 1: `handler.card`: the handler `card` was deleted; put `card.wasm` back into `data/handlers` or remove \
             this entry",
            "line 4: `handler.carts`: there is no handler `carts`; put `carts.wasm` into `data/handlers` or remove this \
             entry; did you mean `cart`?",
        ]
    );
}

#[test]
fn rejects_duplicate_listen_addresses() {
    assert_eq!(
        problems("[ingress]\nlisten = \"127.0.0.1:7070\"\n"),
        "line 2: `ingress.listen` = \"127.0.0.1:7070\": `ui` and `ingress` cannot share an address; give each its own port\n"
    );
    let any = problems("[ingress]\nlisten = \"0.0.0.0:7070\"\n");
    assert!(any.contains("cannot share an address"), "{any}");
    let free = "[ingress]\nlisten = \"127.0.0.1:0\"\n[ui]\nlisten = \"127.0.0.1:0\"\n";
    assert!(Config::parse(free).is_ok());
}

#[test]
fn proxy_of_the_ui_needs_tls_and_its_own_port() {
    let found = problems("[ui]\nproxy_listen = \"127.0.0.1:7070\"\nurl = \"http://cleave.example\"\n");
    assert!(found.contains("give the proxy its own"), "{found}");
    assert!(found.contains("expected `https://` and a host"), "{found}");
    let text = "[ui]\nlisten = \"0.0.0.0:7070\"\nproxy_listen = \"127.0.0.1:7071\"\nurl = \"https://cleave.example/\"\n";
    let ui = Config::parse(text).unwrap().ui;
    assert_eq!(ui.url.as_deref(), Some("https://cleave.example"));
}

#[test]
fn parses_routes_of_ingress() {
    let text = "[ingress]\nroutes = { \"/api\" = \"api\", \"blog.localhost\" = \"blog\" }\n[handler.api]\nkeep_prefix = true\n";
    let ingress = Config::parse(text).unwrap().ingress;
    let handlers: Vec<&str> = ingress
        .routes
        .iter()
        .map(|(_, handler)| handler.as_str())
        .collect();
    assert_eq!(handlers.len(), 2);
    assert!(handlers.contains(&"api") && handlers.contains(&"blog"));
    assert_eq!(ingress.keep_prefix, [handler("api")].into());
    insta::assert_snapshot!(
        problems("[ingress.routes]\n\"/api\" = \"api\"\n\"/api/\" = \"api\"\n\"/~ad\" = \"ad\"\n\"/b\" = \"B\"\n\"/c\" = 1\n"),
        @r#"
    line 3: `ingress.routes."/api/"` = "api": this route is already defined
    line 4: `ingress.routes."/~ad"` = "ad": paths that begin with `/~` lead to the handler with that name
    line 5: `ingress.routes."/b"` = "B": `B` is not a handler name: use a to z, 0 to 9 and `-`, starting with a letter, at most 63 characters
    line 6: `ingress.routes."/c"` = 1: expected a string in quotes, found an integer
    "#
    );
}

#[test]
fn reads_settings_from_their_sources() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    write("api_key", "hunter2\r\n");
    write(
        "cleave.toml",
        "[handler.greeter]\nsettings = { greeting = \"Hello\", path = \"env:PATH\" }\n\
         secrets = { api_key = \"file:api_key\" }\n[handler.other]\nwarm = 2\n",
    );
    let config = Config::load(&folder.path().join("cleave.toml")).unwrap();
    assert!(config.grants(&handler("greeter")).settings && !config.grants(&handler("other")).settings);
    let read = config.read_settings().unwrap();
    assert_eq!(read.len(), 1);
    let settings: Vec<_> = read[&handler("greeter")]
        .settings
        .iter()
        .map(|setting| (setting.name.as_str(), setting.value.as_str(), setting.is_secret))
        .collect();
    let path = std::env::var("PATH").unwrap();
    assert_eq!(
        settings,
        [
            ("api_key", "hunter2", true),
            ("greeting", "Hello", false),
            ("path", path.as_str(), false)
        ]
    );
}

#[test]
fn reports_invalid_and_missing_settings_without_secrets() {
    insta::assert_snapshot!(
        problems(
            "[handler.greeter.settings]\n\"a b\" = \"x\"\nkey = \"env:\"\nuser = \"Ada\"\n\
             [handler.greeter.secrets]\nkey = \"hunter2\"\nother = \"file:\"\nuser = \"env:USER\"\n"
        ),
        @r#"
    line 2: `handler.greeter.settings."a b"`: not a name of a setting; use letters, digits, `_`, `-` and `.`, at most 128
    line 3: `handler.greeter.settings.key`: write `env:` and the name of a variable, such as `env:API_KEY`
    line 6: `handler.greeter.secrets.key`: a secret does not belong in this file; write `env:NAME` or `file:PATH` for the place that has it
    line 7: `handler.greeter.secrets.other`: write `file:` and a path, such as `file:/run/secrets/api_key`
    line 8: `handler.greeter.secrets.user`: `settings` has the same name; a handler could not tell them apart
    "#
    );
    let text = "[handler.greeter]\nsecrets = { a = \"env:CLEAVE_TEST_VARIABLE_THAT_IS_NOT_SET\" }\n\
                [tls]\nroots = [\"system\", \"no/such.pem\"]\n";
    let message = Config::parse(text)
        .unwrap()
        .read_settings()
        .err()
        .unwrap()
        .to_string();
    for expected in [
        "has 2 problems",
        "line 2: `handler.greeter.secrets.a`: cannot read its environment variable: it is not set",
        "line 4: `tls.roots` = \"no/such.pem\": `no/such.pem` cannot be read",
    ] {
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn refuses_a_large_file_with_certificates() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("all.pem"), vec![b'\n'; (4 << 20) + 1]).unwrap();
    let file = folder.path().join("cleave.toml");
    std::fs::write(&file, "[tls]\nroots = [\"all.pem\"]\n").unwrap();
    let error = Config::load(&file).unwrap().read_settings().err().unwrap();
    let message = error.to_string();
    assert!(
        message.contains("all.pem` is larger than 4 MiB; keep only"),
        "{message}"
    );
}

#[test]
fn direct_edge_rejects_retry_settings() {
    let edge = "[edge.\"cart -> shop:catalog/catalog\"]\n";
    let config = Config::parse(&format!("{edge}timeout = \"250ms\"\n")).unwrap();
    let rule = config.edges.values().next().unwrap();
    assert_eq!(
        (rule.via, rule.timeout),
        (Delivery::Call, Some(Duration::from_millis(250)))
    );
    insta::assert_snapshot!(
        problems(&format!("{edge}tries = 2\nbackoff = \"1s\"\ntimeout = \"1s\"\n")),
        @r#"
    line 2: `edge."cart -> shop:catalog/catalog".tries` = 2: has an effect only with `via = "queue"`; add that or remove the key
    line 3: `edge."cart -> shop:catalog/catalog".backoff` = "1s": has an effect only with `via = "queue"`; add that or remove the key
    "#
    );
}

#[test]
fn groups_are_allowed_in_other_modes() {
    let config =
        Config::parse("[placement]\nmode = \"apart\"\ngroups = [[\"cart\", \"checkout\"]]\n").unwrap();
    assert_eq!(config.placement.mode, Mode::Apart);
    assert_eq!(config.placement.groups, [[handler("cart"), handler("checkout")]]);
    assert_eq!(
        problems("[placement]\nmode = \"groups\"\n"),
        "line 2: `placement.mode` = \"groups\": needs `groups` with at least one handler\n"
    );
}

#[test]
fn parses_transport_settings_of_placement() {
    let text = "[placement]\ntransport = \"uds\"\ndelay = \"2ms\"\n\n[edge.\"cart -> shop:catalog/catalog\"]\ntransport = \"tcp\"\nloss = \"1%\"\n";
    let config = Config::parse(text).unwrap();
    assert_eq!(config.placement.transport_options().to_string(), "uds+2ms");
    let catalog = interface("shop:catalog/catalog@0.1.0");
    let options = config.placement.transport_for(&handler("cart"), &catalog);
    assert_eq!(options.to_string(), "tcp+2ms+1%");
    assert_eq!(
        config
            .placement
            .transport_for(&handler("ad"), &catalog)
            .to_string(),
        "uds+2ms"
    );
    let fastest = Config::parse("[placement]\ntransport = \"fastest\"\n").unwrap();
    assert_eq!(
        fastest.placement.transport,
        Some(cleave_protocol::TransportSetting::Fastest)
    );
    insta::assert_snapshot!(
        problems("[placement]\ntransport = \"udp\"\ndelay = \"2\"\njitter = \"1s\"\nloss = 1\nbandwidth = \"100MB/s\"\n"),
        @r#"
    line 2: `placement.transport` = "udp": not a transport; write one of direct, codec, uds, tcp, quic, fastest; did you mean `uds`?
    line 3: `placement.delay` = "2": not a delay; write a number and its unit, such as `2ms` or `500us`
    line 4: `placement.jitter` = "1s": out of range; write 0ms to 200ms
    line 5: `placement.loss` = 1: expected a string in quotes, found an integer
    line 6: `placement.bandwidth` = "100MB/s": not a bandwidth; write a number and its unit, such as `100Mbit/s` or `1Gbit/s`
    "#
    );
}

#[test]
fn edge_problems_have_a_line() {
    let config = Config::parse("\n[edge.\"checkout->shop:email/email\"]\nvia = \"queue\"\n").unwrap();
    let edge = config.edges.keys().next().unwrap();
    let problem = config.edge_problem(edge, &[], "`send` returns a value".to_owned());
    let shown = "line 2: `edge.\"checkout -> shop:email/email\"`: `send` returns a value";
    assert_eq!(problem.to_string(), shown);
}

#[test]
fn placement_argument_is_mode_or_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    assert_eq!(placement_argument("apart").unwrap().mode, Mode::Apart);
    assert_eq!(placement_argument("together").unwrap(), Placement::default());
    let groups = file(
        "groups.toml",
        "[placement]\nmode = \"groups\"\ngroups = [[\"cart\"]]\n",
    );
    assert_eq!(placement_argument(&groups).unwrap().groups, [[handler("cart")]]);
    let placement = placement_argument(&format!("{groups}+tcp+1ms")).unwrap();
    assert_eq!(
        (placement.transport_options().to_string(), placement.groups.len()),
        ("tcp+1ms".to_owned(), 1)
    );
    assert_eq!(
        placement_argument("apart+uds").unwrap().transport,
        Some(cleave_protocol::TransportChoice::Uds.into())
    );
    assert_eq!(
        placement_argument("apart+udz").unwrap_err().to_string(),
        "`apart+udz`: not a transport; write one of direct, codec, uds, tcp, quic, fastest; did you mean `uds`?"
    );
    let edges = file(
        "edges.toml",
        "[placement]\nmode = \"apart\"\n[edge.\"cart -> shop:ad/ad\"]\ntransport = \"tcp\"\n",
    );
    assert_eq!(placement_argument(&edges).unwrap().edges.len(), 1);
    let error = placement_argument("apert").unwrap_err().to_string();
    assert_eq!(
        error,
        "`apert` is not a placement; write `together`, `apart` or the path of a file with `[placement]`"
    );
    let full = file("whole.toml", "[ui]\nlisten = \"127.0.0.1:1\"\n");
    let error = placement_argument(&full).unwrap_err().to_string();
    assert!(
        error.ends_with("has one problem:\n  line 1: `ui`: unknown key; known keys: `placement`, `edge`"),
        "{error}"
    );
}

#[test]
fn problems_of_a_file_in_utf_16_have_their_line() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("rules.toml");
    let write = |text: &str| {
        let wide = text.encode_utf16().flat_map(u16::to_le_bytes);
        std::fs::write(&path, wide.collect::<Vec<u8>>()).unwrap();
    };
    let expected = "rules.toml` has one problem:\n  line 2: ";
    write("\u{feff}[traces]\nsample = 1\n");
    let message = Config::load(&path).unwrap_err().to_string();
    assert!(message.contains(expected), "{message}");
    // The same applies to problems that are found after parsing.
    write("\u{feff}[ingress]\nroot = \"shop\"\n");
    let config = Config::load(&path).unwrap();
    let known = BTreeSet::from([handler("cart")]);
    let problems = config.unknown_handlers(&config.placement, &known, &BTreeSet::new(), folder.path());
    let message = config.check_problems(problems).unwrap_err().to_string();
    assert!(message.contains(expected), "{message}");
}

#[test]
fn reports_missing_and_oversized_files() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("cleave.toml");
    assert!(matches!(Config::load(&path), Err(Error::Read { .. })));
    std::fs::write(&path, " ".repeat(CONFIG_BYTES_MAX as usize + 1)).unwrap();
    assert!(matches!(Config::load(&path), Err(Error::TooLong { .. })));
    std::fs::write(&path, "[ui]\nlisten = \"127.0.0.1:9\"").unwrap();
    assert_eq!(Config::load(&path).unwrap().ui.listen.port(), 9);
}

#[test]
fn rejects_memory_above_engine_limit() {
    let with = |memory: &str| Config::parse(&format!("[handler.catalog]\nmemory = \"{memory}\"\n"));
    let limits = with("512MiB").unwrap().limits(&handler("catalog"));
    assert_eq!(limits.memory_bytes_max, cleave_runtime::engine::MEMORY_BYTES_MAX);
    let problems = with("513MiB").unwrap_err();
    assert_eq!(
        problems[0].to_string(),
        "line 2: `handler.catalog.memory` = \"513MiB\": out of range; write 1MiB to 512MiB"
    );
}

#[test]
fn parses_handler_timeout() {
    let config = Config::parse("[handler.catalog]\ntimeout = \"1500ms\"\n").unwrap();
    assert_eq!(config.limits(&handler("catalog")).timeout_ms, Some(1_500));
    assert_eq!(config.limits(&handler("cart")).timeout_ms, None);
}

#[test]
fn parses_replicas_and_affinity() {
    let config =
        Config::parse("[handler.cart]\nreplicas = 3\naffinity = \"user-id\"\n[handler.ad]\nreplicas = 1\n")
            .unwrap();
    assert_eq!(config.placement.replicas, [(handler("cart"), 3)].into());
    assert_eq!(config.affinities[&handler("cart")].value, "user-id");
    let problem = config
        .affinity_problem(&handler("cart"), &["product-id", "used-id"].into())
        .unwrap();
    assert_eq!(
        problem.to_string(),
        "line 3: `handler.cart.affinity` = \"user-id\": no function of `cart` has this parameter; did you mean `used-id`?"
    );
    assert_eq!(
        problems("[handler.cart]\naffinity = \"user id\"\n"),
        "line 2: `handler.cart.affinity` = \"user id\": not a parameter name; write it as in the WIT file, e.g. \"user-id\"\n"
    );
}

#[test]
fn empty_placement_file_is_refused() {
    assert!(Config::parse("").is_ok());
    let problems = sections::read_placement("# nothing yet\n").unwrap_err();
    assert!(problems[0].reason.contains("no placement"), "{problems:?}");
}

#[test]
fn refuses_services_that_cannot_be_called() {
    let found = problems(
        "[interface.\"a:b/taken\"]\nhandler = \"cart\"\n\
         [service.one]\naddress = \"http://me:hunter2@host:1\"\ninterface = \"a:b/taken@1.0.0\"\n\
         [service.two]\naddress = \"http://host:99999\"\ninterface = \"wasi:http/types\"\n\
         [service.Three]\naddress = \"https://[::1]\"\n",
    );
    for expected in [
        "service.one.address",
        "`cart` is already its provider",
        "service.two.address",
        "Cleave itself provides",
        "`interface` is missing",
        "at most 58 characters",
    ] {
        assert!(found.contains(expected), "{expected}\n{found}");
    }
    assert!(
        !found.contains("hunter2") && !found.contains("Three.address"),
        "{found}"
    );
}
