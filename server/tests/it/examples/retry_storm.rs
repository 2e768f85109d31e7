//! `examples/retry-storm`: customers who retry keep a shop down after an outage, unless it sheds.
//!
//! `CLEAVE_STORMS` sets the number of rounds.

use super::{documented_commands, read, run, split};
use crate::support::{Home, cleave};

/// The outage has ended, and shedding has had time to work off the retries.
const LATE_FROM_SECONDS: f64 = 24.0;

/// Sends the documented load, with the outage. Returns the share of the late orders that succeed.
fn late_successes(home: &Home, outage: &str, options: &str) -> f64 {
    let (target, server) = (format!("http://{}", home.ingress.address()), home.url());
    let options = split(options).into_iter();
    let options: Vec<String> = options
        .map(|word| word.replace("examples/", concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/")))
        .collect();
    let own = [
        "--no-save",
        "--json",
        "-",
        "--target",
        &target,
        "--server",
        &server,
    ];
    let options = options.iter().map(String::as_str);
    let arguments: Vec<&str> = std::iter::once("load").chain(options).chain(own).collect();
    let report = std::thread::scope(|scope| {
        let load = scope.spawn(|| cleave(&arguments).json());
        std::thread::sleep(std::time::Duration::from_secs(4));
        run(home, outage);
        load.join().expect("the load ends")
    });
    let slices = report["placements"]["together"]["timeline"].as_array();
    let slices = slices.expect("a timeline").iter();
    let late = slices.filter(|slice| slice["start_seconds"].as_f64() >= Some(LATE_FROM_SECONDS));
    let sum = |key: &str| late.clone().filter_map(|slice| slice[key].as_f64()).sum::<f64>();
    1.0 - sum("errors") / sum("requests")
}

#[test]
#[ignore = "soak: it takes more than a minute"]
fn storm_outlasts_its_cause_unless_requests_are_shed() {
    for _ in 0..std::env::var("CLEAVE_STORMS").map_or(1, |count| count.parse().expect("a number")) {
        let home = Home::with(&[]).rules(&read("retry-storm/cleave.toml")).start();
        let mut outage = String::new();
        let mut shares = Vec::new();
        for documented in documented_commands("retry-storm") {
            let command = documented.command;
            if let Some(delayed) = command.strip_prefix("sleep 4 && ") {
                outage = delayed.trim_end_matches(" &").to_owned();
            } else if let Some(options) = command.strip_prefix("cleave load ") {
                shares.push(late_successes(&home, &outage, options));
            } else {
                run(&home, &command);
            }
        }
        assert!(
            matches!(shares[..], [off, on] if off < 0.3 && on > 0.9),
            "without and with policies: {shares:?}"
        );
    }
}
