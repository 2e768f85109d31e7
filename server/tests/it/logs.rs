//! Log lines of handlers: stored without sampling, from every node, and printed by `cleave logs`.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use cleave_protocol::api::logs::LogLine;

use crate::support::{Home, RULES, between, cleave, wait_for};

fn orders(home: &Home) -> Vec<LogLine> {
    let lines: Vec<LogLine> = home.api.list("/api/v1/logs?handler=checkout&q=PLACED%20ord");
    lines
}

#[track_caller]
fn wait_orders(home: &Home, count: usize) -> Vec<LogLine> {
    wait_for(&format!("log lines of {count} orders"), || {
        let lines = orders(home);
        if lines.len() == count { Ok(lines) } else { Err(format!("{lines:?}")) }
    })
}

#[test]
fn lines_do_not_depend_on_sampling_and_survive_a_restart() {
    let rules = RULES.replace("sampling = \"all\"", "sampling = \"off\"");
    let mut home = Home::shop().rules(&rules).start();
    let mut follow = Command::new(env!("CARGO_BIN_EXE_cleave"))
        .args(["logs", "checkout", "--follow", "--server", &home.url()])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary under test starts");
    let first = between(&home.visitor().buy_something(), "id=\"order-id\">", "<").to_owned();
    let together = wait_orders(&home, 1);
    assert!(together[0].record.message.contains(&first), "{together:?}");
    assert!(!together[0].record.sampled);
    assert!(
        together[0].record.function.contains("place-order"),
        "{together:?}"
    );

    home.place_apart();
    let second = between(&home.visitor().buy_something(), "id=\"order-id\">", "<").to_owned();
    let apart = wait_orders(&home, 2);
    assert_eq!(apart[0].record.node.as_str(), "checkout", "{apart:?}");
    assert!(apart[0].record.message.contains(&second), "{apart:?}");

    let stdout = BufReader::new(follow.stdout.take().expect("stdout is piped"));
    let placed: Vec<String> = stdout
        .lines()
        .map_while(Result::ok)
        .filter(|line| line.contains("placed"))
        .take(2)
        .collect();
    follow.kill().expect("it can be killed");
    follow.wait().expect("it was started here");
    assert!(
        placed[0].contains(&first) && placed[1].contains(&second),
        "{placed:?}"
    );

    home.interrupt();
    home.restart();
    assert_eq!(orders(&home), apart);
    let url = home.url();
    let printed = cleave(&[
        "logs", "checkout", "--grep", &first, "--level", "info", "--json", "--server", &url,
    ])
    .ok();
    assert_eq!(printed.stdout.lines().count(), 1, "{}", printed.stdout);
    let none = cleave(&["logs", "checkout", "--level", "critical", "--server", &url]).ok();
    assert_eq!(none.stdout, "");
    cleave(&["logs", "--level", "loud"]).failed(2);
}
