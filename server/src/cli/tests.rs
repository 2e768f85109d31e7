//! Tests of argument parsing and help texts.

use clap::CommandFactory;

use super::*;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(line.split_whitespace())
}

#[test]
fn verify_cli() {
    Cli::command().debug_assert();
}

/// Valid command lines, also in forms that the help hides.
const ACCEPTED: &[&str] = &[
    "cleave demo",
    "cleave demo --data shop --placement apart --ui 127.0.0.1:7071 --ingress 127.0.0.1:8081 --no-open",
    "cleave demo --export shop --force",
    "cleave up",
    "cleave up --config cleave.toml --data ./data --placement apart --ui 127.0.0.1:7070 --ingress 127.0.0.1:8080 --open",
    "cleave up --listen 10.0.0.1:7443",
    "cleave join 10.0.0.1:7443 --token cleave1-abc --name b --listen 10.0.0.2 --data /var/lib/cleave",
    "cleave join home.example.org",
    "cleave new greeter --lang python",
    "cleave new blog --lang js --http --import shop:catalog/catalog --import cleave:state/store",
    "cleave new hello --lang python --app",
    "cleave new --list --json",
    "cleave dev",
    "cleave dev --shop --placement apart --open",
    "cleave dev --server http://127.0.0.1:7070 --config greeter/cleave.toml",
    "cleave dev --once --output greeter.wasm",
    "cleave check a.wasm b.wasm --json",
    "cleave ls",
    "cleave ls edges --json --server http://127.0.0.1:7071",
    "cleave call shop:catalog/catalog list-products",
    "cleave call audit@shop:email/email send - --timeout 1s",
    "cleave call shop:cart/cart add-item @item.json",
    "cleave call greeter greet",
    "cleave run report --timeout 5m -- --month 11",
    "cleave run import --stdin orders.csv --json",
    "cleave place together --timeout 30s",
    "cleave place",
    "cleave place apart --transport uds --delay 2ms --jitter 500us --loss 1% --bandwidth 100Mbit/s",
    "cleave place --transport codec",
    "cleave place apart --transport fastest",
    "cleave load --compare together,together+codec,apart+uds,apart+tcp,apart+quic+2ms,apart+fastest",
    "cleave load --compare together,apart --rate 100,200,400/s",
    "cleave load --compare together,apart --find-knee --slo p99<50ms",
    "cleave load --scale frontend=2 --duration 5m",
    "cleave load --demo --compare together,apart",
    "cleave load --name main --runs-dir runs",
    "cleave load --no-save",
    "cleave load ls --json",
    "cleave load show main --html report.html",
    "cleave load diff main last --markdown",
    "cleave load --baseline main.json --junit load.xml --markdown load.md",
    "cleave load repeat main --baseline main",
    "cleave load repeat 12 --threshold p99<50ms --name again",
    "cleave load repeat run.json --scenario shop.toml",
    "cleave load repeat last --demo",
    "cleave load rm 12 13",
    "cleave load rm --all --json",
    "cleave load --verify together,apart --visits 50 --seed 7",
    "cleave predict --split checkout",
    "cleave predict --split checkout,cart --run --rate 20/s --duration 5s --json",
    "cleave predict --placement apart+uds --since 1h",
    "cleave predict --traces a b --merge a,b --merge c,d --html report.html",
    "cleave predict --stored --split Billing --by scope --call-cost 1.5ms",
    "cleave predict --processes 3 --output best.toml",
    "cleave scale catalog=2 cart=3 --timeout 1m",
    "cleave drain catalog-2 --json",
    "cleave machine ls --json",
    "cleave machine drain b --timeout 5m",
    "cleave machine drain b --cancel",
    "cleave machine remove b --force",
    "cleave machine token create --uses any --expires never --name nodes",
    "cleave machine token ls",
    "cleave machine token revoke 3f2a9c0d51e8b746",
    "cleave doctor --json",
    "cleave fault set email --delay 200ms --cpu 5ms --errors 30% --for 5m",
    "cleave fault set payment --from checkout --cut --fail-fast",
    "cleave fault set payment --drop 10% --drop-replies 5% --duplicate 1% --reorder 50ms --seed 7",
    "cleave fault set cart --freeze --for 10s",
    "cleave fault kill cart",
    "cleave fault kill cart --for 10s",
    "cleave fault partition cart,email payment,checkout --for 30s",
    "cleave fault partition payment",
    "cleave fault clear payment --from checkout",
    "cleave fault ls --json",
    "cleave fault clear email",
    "cleave load --faults --rate 50 --duration 3s --json -",
    "cleave load --split cart --scale cart=2 --faults --delay 1ms --name replicas",
    "cleave load --compare together,apart --peak 3 --compare-policies",
    "cleave compare --split cart --faults=busy",
    "cleave load --faults=killed,slow --fault-handlers cart,email",
    "cleave load --demo --peak 3 --duration 10s",
    "cleave load --peak 2.5 --operations direct,queued --scenario orders.toml --rate 20 --html peak.html",
    "cleave trace",
    "cleave trace 4bf92f3577b34da6a3ce929d0e0e4736",
    "cleave trace --follow --handler cart",
    "cleave trace --query status=error",
    "cleave queue ls",
    "cleave queue show checkout.email --state dead --limit 5",
    "cleave queue retry checkout.email 1 2",
    "cleave queue show checkout.email 17",
    "cleave queue show checkout.email --error timeout --since 1h --until 10m --key order-1",
    "cleave queue peek news --state dead",
    "cleave queue publish news Hello --delay 10s --priority -5 --key a --dedupe-key b --header a:b --header c:d",
    "cleave queue publish news - --json",
    "cleave queue publish news --lines orders.jsonl --key-field customer",
    "cleave queue retry checkout.email --error timeout --yes",
    "cleave queue delete checkout.email 1 2",
    "cleave queue purge checkout.email --state done -y",
    "cleave queue pause news",
    "cleave queue resume news --json",
    "cleave queue replay newsletter --from earliest",
    "cleave queue move emails --to redis://host",
    "cleave queue move emails --json",
    "cleave topic ls --json",
    "cleave topic publish news --file letter.html",
    "cleave schedule ls --json",
    "cleave work --queue emails --tries 3 --backoff 10s --timeout 60s --concurrency 4 --handler email",
    "cleave work --queue emails --stop-when-empty --json",
    "cleave token create ada --role admin --expires 90d",
    "cleave token ls --json",
    "cleave token revoke 3f2a9c0d51e8b746",
    "cleave audit --limit 1000 --json",
    "cleave ls --server https://10.0.0.1:7070",
    "cleave mcp",
    "cleave mcp --allow-writes --server http://127.0.0.1:7071",
    "cleave node",
    "cleave node restart catalog --timeout 5s",
    "cleave trace -f -n 5 --min-duration 500us",
    "cleave trace ls --since 10m --export run.jsonl",
    "cleave trace show 4bf92f3577b34da6a3ce929d0e0e4736 --export one.json",
    "cleave canary rm cart",
    "cleave queue work emails --tries 3",
    "cleave load --json --compare together --split cart",
    "cleave completions zsh",
    "cleave man pages",
];

#[test]
fn accepts_documented_examples() {
    for line in ACCEPTED {
        assert!(parse(line).is_ok(), "{line}: {}", parse(line).unwrap_err());
    }
}

/// Command lines with a mistake.
const REJECTED: &[&str] = &[
    "cleave",
    "cleave demo --force",
    "cleave demo --export shop --data shop",
    "cleave up --listen 0.0.0.0:7443",
    "cleave join",
    "cleave join http://10.0.0.1:7443",
    "cleave join 10.0.0.1 --name B",
    "cleave dev --once --shop",
    "cleave dev --output greeter.wasm",
    "cleave dev --server http://127.0.0.1:7070 --shop",
    "cleave new greeter",
    "cleave new --lang python",
    "cleave new Greeter --lang python",
    "cleave new state --lang python",
    "cleave new async --lang rust",
    "cleave new greeter-2 --lang c",
    "cleave new greeter --lang cobol",
    "cleave new greeter --list",
    "cleave new hello --lang js --app --http",
    "cleave new hello --lang js --app --add",
    "cleave check",
    "cleave load --compare together,apart --find-knee",
    "cleave load --compare together,apart --slo p99<50ms",
    "cleave load --find-knee --slo p99<50ms",
    "cleave load --duration 0s",
    "cleave load --warmup 1000000000years",
    "cleave load --compare together,apart --find-knee --slo errors<1%",
    "cleave load --demo --target http://127.0.0.1:8080",
    "cleave load repeat last --demo --target http://127.0.0.1:8080",
    "cleave load --scale frontend",
    "cleave load --name 12",
    "cleave load --name main --no-save",
    "cleave load --rate 100 ls",
    "cleave load show",
    "cleave load diff main",
    "cleave load --compare together,apart --find-knee --slo p99<50ms --baseline main",
    "cleave load rm",
    "cleave load rm --all 12",
    "cleave load --visits 50",
    "cleave load --verify together,apart --compare together,apart",
    "cleave ls everything",
    "cleave call Catalog list",
    "cleave call shop:catalog/catalog",
    "cleave trace 123",
    "cleave trace show",
    "cleave trace --min-duration 50",
    "cleave deploy",
    "cleave edge show cart",
    "cleave trace --status maybe",
    "cleave trace --limit 0",
    "cleave trace --follow --query status=error",
    "cleave trace 4bf92f3577b34da6a3ce929d0e0e4736 --follow",
    "cleave queue show Not-A-Queue",
    "cleave queue show checkout.email 17 --state dead",
    "cleave queue publish news",
    "cleave queue publish news Hello --file letter.html",
    "cleave queue publish news Hello --header nothing",
    "cleave queue publish news --lines orders.jsonl --dedupe-key a",
    "cleave queue publish news Hello --key-field customer",
    "cleave queue replay newsletter --from yesterday",
    "cleave topic publish news",
    "cleave work",
    "cleave work --queue emails --tries 0",
    "cleave ls --server 127.0.0.1:7070",
    "cleave place apart --timeout soon",
    "cleave place apart --transport udp",
    "cleave place apart --delay 2",
    "cleave place apart --loss 50%",
    "cleave load --compare together,apart+often",
    "cleave predict --traces a --run",
    "cleave predict --traces a --stored --since 1h",
    "cleave predict --processes 0",
    "cleave predict --processes 2 --split cart",
    "cleave predict --split cart --output best.toml",
    "cleave predict --split cart --rate 20",
    "cleave predict --split cart --run --since 1h",
    "cleave scale",
    "cleave scale catalog=0",
    "cleave drain",
    "cleave drain No-Node",
    "cleave machine",
    "cleave machine drain No-Machine",
    "cleave machine token create --uses 0",
    "cleave machine token create --expires later",
    "cleave fault",
    "cleave load --faults=frozen",
    "cleave load --fault-handlers cart",
    "cleave fault set email",
    "cleave fault set email --errors 30",
    "cleave fault set --delay 1s",
    "cleave token create ada",
    "cleave token create ada --role root",
    "cleave token create ada --role view --expires later",
    "cleave audit --limit 0",
    "cleave fault set email --fail-fast",
    "cleave fault set email --cut --drop 10%",
    "cleave fault set email --from cart --freeze",
    "cleave fault clear --from cart",
    "cleave fault partition",
    "cleave completions",
    "cleave completions csh",
];

#[test]
fn rejects_invalid_arguments() {
    for line in REJECTED {
        let error = parse(line).expect_err(line);
        assert_eq!(error.exit_code(), 2, "{line}");
    }
}

/// Files in `packaging` that start services.
const UNITS: [&str; 2] = [
    include_str!("../../../packaging/cleave.service"),
    include_str!("../../../packaging/cleave-machine.service"),
];

#[test]
fn services_start_with_valid_arguments() {
    let find = |text: &str, start: &str| {
        let line = text.lines().find_map(|line| line.trim().strip_prefix(start));
        line.unwrap_or_else(|| panic!("no `{start}` in {text}"))
            .to_owned()
    };
    let units = UNITS.map(|unit| find(unit, "ExecStart=/usr/bin/").replace("$JOIN", "10.0.0.1 --name b"));
    for line in &units {
        assert!(parse(line).is_ok(), "{line}: {}", parse(line).unwrap_err());
    }
}

#[test]
fn every_command_has_examples() {
    let program = help::command();
    for command in program.get_subcommands().filter(|command| !command.is_hide_set()) {
        let notes = command
            .get_after_long_help()
            .map(ToString::to_string)
            .unwrap_or_default();
        assert!(notes.contains("EXAMPLES:\n"), "{}", command.get_name());
    }
}

#[tokio::test]
async fn unreachable_server_error_suggests_remedy() {
    // A socket that does not listen refuses connections, and no other process can get its port.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let client = client::for_server(&format!("http://{}", closed.local_addr().unwrap()));
    let error = Error::from(
        client
            .fetch(&cleave_protocol::api::endpoints::STATUS)
            .await
            .unwrap_err(),
    );
    assert!(error.to_string().contains("cleave up"), "{error}");
    assert_eq!(error.exit_code(), 1);
}
