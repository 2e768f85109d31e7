//! Requests per second of CPU time, compared with `wasmtime serve`: one row for each component, kind of instances,
//! request and number of connections.

use std::time::Duration;

use super::client::{Client, Request};
use super::components::{Component, Instances, RUST_P2, Work};
use super::hosts::Hosts;
use crate::table::{Bound, PairedResult, Row, measure_alternating, measure_paired};

/// Numbers of connections, and of requests in flight.
const CONNECTIONS: [usize; 2] = [1, 64];
/// Number of measurements of each server, and their length.
const ROUNDS: usize = 5;
const PERIOD: Duration = Duration::from_millis(250);

/// Limit and target of a single ratio, and of the geometric mean.
const EACH: (f64, f64) = (0.95, 1.2);
const MEAN: (f64, f64) = (1.3, 2.0);
const UNIT: &str = "requests per CPU second";

/// The row that compares many connections with few.
pub const MANY_CONNECTIONS: &str = "http_connections_1000_vs_16";
const MANY_PERIOD: Duration = Duration::from_secs(1);

/// Returns the rows of a component whose names begin with `only`.
pub fn rows(hosts: &Hosts, component: &Component, instances: Instances, only: &str) -> Vec<Row> {
    let mut chosen = Vec::new();
    for &work in component.work {
        for connections in CONNECTIONS {
            let name = format!(
                "{}_{}_{}_{connections}",
                component.name,
                instances.name(),
                work.name()
            );
            if name.starts_with(only) {
                chosen.push((name, work, connections));
            }
        }
    }
    if chosen.is_empty() {
        return Vec::new();
    }

    let cleave = hosts.cleave(component, instances).server;
    let wasmtimes = hosts.wasmtime_candidates(component, instances);

    let mut rows = Vec::new();
    for (name, work, connections) in chosen {
        let request = Request::new(component, work, hosts.upstream());
        let rate = |host: &str, server| {
            let mut client = Client::connect(format!("{name}, {host}"), server, &request, connections);
            move || client.requests_per_cpu_second(PERIOD)
        };
        let mut sides = vec![rate("Cleave", &cleave)];
        sides.extend(wasmtimes.iter().map(|server| rate("Wasmtime", server)));

        let rates = measure_alternating(ROUNDS, &mut sides);
        let measured = rates[1..]
            .iter()
            .map(|theirs| PairedResult::new(&rates[0], theirs))
            .min_by(|one, other| one.ratio.total_cmp(&other.ratio))
            .expect("Wasmtime runs");
        rows.push(measured.row(
            name.clone().leak(),
            Bound::AtLeast(EACH.0),
            EACH.1,
            ("Cleave", "Wasmtime", UNIT),
        ));
    }
    rows
}

/// Returns the geometric mean of these rows and the worst of them, if there are any.
pub fn summary(rows: &[Row]) -> Vec<Row> {
    let Some(worst) = rows.iter().min_by(|one, other| one.value.total_cmp(&other.value)) else {
        return Vec::new();
    };
    let logarithms: f64 = rows.iter().map(|row| row.value.ln()).sum();

    vec![
        Row {
            name: "geometric_mean",
            value: (logarithms / rows.len() as f64).exp(),
            limit: Bound::AtLeast(MEAN.0),
            target: MEAN.1,
            detail: format!("of {} rows of {UNIT}", rows.len()),
        },
        Row {
            name: "worst_row",
            detail: worst.name.to_owned(),
            ..*worst
        },
    ]
}

/// Compares Cleave's CPU time per request with 1,000 connections and with 16.
pub fn many_connections(hosts: &Hosts) -> Row {
    let request = Request::new(&RUST_P2, Work::Empty, hosts.upstream());
    let cleave = hosts.cleave(&RUST_P2, Instances::Reused).server;
    // Both sides share the server, so each round has a new client, which does not count the round before.
    let cpu_us = |connections| {
        let mut client = Client::connect(MANY_CONNECTIONS.to_owned(), &cleave, &request, connections);
        1e6 / client.requests_per_cpu_second(MANY_PERIOD)
    };

    measure_paired(ROUNDS, || cpu_us(1_000), || cpu_us(16)).row(
        MANY_CONNECTIONS,
        Bound::AtMost(1.5),
        1.0,
        ("1,000 connections", "16", "µs of CPU time per request"),
    )
}
