//! Every interface of a node, timed from outside on a small input and on one that is ten times as large.
//!
//! The figure of a row is the CPU time per unit with the large input, divided by that with the small one. It counts the
//! node and its children. The detail has both times, and those of a baseline from [`native`]. A row that fails says
//! why, and the others still run.

mod handlers;
mod memory;
pub mod native;
mod pages;
mod search;
mod server;
mod services;
mod websocket;

use std::panic::{AssertUnwindSafe, catch_unwind};

use tokio::runtime::Runtime;

use crate::table::{PairedResult, Row, format_rounded, measure_alternating};

/// Number of measurements of each side.
const ROUNDS: usize = 5;
/// Limit and target of every row.
const GROWTH: (f64, f64) = (1.5, 1.1);

/// Runs the benchmarks with names that start with `only`; an empty string selects all of them.
pub fn rows(executor: &Runtime, only: &str) -> Vec<Row> {
    if cfg!(debug_assertions) {
        println!("This program is a debug build, so its baselines are slower than they should be.");
    }

    let mut table = Table {
        only,
        rows: Vec::new(),
    };
    services::add_rows(&mut table, executor);
    handlers::add_rows(&mut table, executor);
    search::add_rows(&mut table, executor);
    pages::add_rows(&mut table, executor);
    memory::add_row(&mut table);

    assert!(
        !table.rows.is_empty(),
        "no row begins with `{only}`: `cargo xtask bench --help` has their names"
    );
    table.rows
}

struct Table<'a> {
    only: &'a str,
    rows: Vec<Row>,
}

impl Table<'_> {
    /// Measures those of the rows that are chosen. They share what `start` returns, which runs only if there are any.
    fn add<S, R>(
        &mut self,
        rows: &[(&'static str, R)],
        start: impl FnOnce() -> S,
        measure: impl Fn(&S, &R) -> Figure,
    ) {
        let chosen: Vec<_> = rows
            .iter()
            .filter(|(name, _)| name.starts_with(self.only))
            .collect();
        if chosen.is_empty() {
            return;
        }

        let started = catch_failure(start);
        for (name, row) in chosen {
            let figure = match &started {
                Ok(shared) => catch_failure(|| measure(shared, row)),
                Err(reason) => Err(reason.clone()),
            };
            let (ratio, detail) = match figure {
                Ok(figure) => (figure.ratio, figure.detail),
                Err(reason) => (f64::NAN, format!("failed: {reason}")),
            };
            self.rows.push(Row::at_most(name, ratio, GROWTH, &detail));
        }
    }
}

/// Returns the result of a step, or the first line of its panic.
fn catch_failure<T>(step: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(step)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        text.and_then(|text| text.lines().next())
            .unwrap_or("a panic")
            .to_owned()
    })
}

struct Figure {
    ratio: f64,
    detail: String,
}

/// One of the four measurements of a row.
#[derive(Clone, Copy)]
struct Side {
    is_baseline: bool,
    /// 0 for the small input, and 1 for the large one.
    input: usize,
}

const SIDES: [Side; 4] = [
    Side::new(false, 0),
    Side::new(false, 1),
    Side::new(true, 0),
    Side::new(true, 1),
];

impl Side {
    const fn new(is_baseline: bool, input: usize) -> Self {
        Self { is_baseline, input }
    }
}

/// Returns so many measurements of each of [`SIDES`], which take turns.
fn measure_sides(rounds: usize, cpu_us: &impl Fn(Side) -> f64) -> Vec<Vec<f64>> {
    measure_alternating(rounds, &mut SIDES.map(|side| move || cpu_us(side)))
}

/// What a row compares.
#[derive(Clone, Copy)]
struct Comparison {
    /// The small and the large input, and what these numbers count.
    sizes: [usize; 2],
    counted: &'static str,
    unit: &'static str,
    baseline: &'static str,
}

impl Comparison {
    fn size(self, side: Side) -> usize {
        self.sizes[side.input]
    }

    /// Measures the sides in turns. `cpu_us` returns the CPU time per unit.
    fn measure(self, cpu_us: impl Fn(Side) -> f64) -> Figure {
        self.figure(&measure_sides(ROUNDS, &cpu_us))
    }

    /// Sums up the measurements of each of [`SIDES`].
    fn figure(self, cpu_us: &[Vec<f64>]) -> Figure {
        let growth = PairedResult::new(&cpu_us[1], &cpu_us[0]);
        let [small, large] = [0, 1].map(|input| PairedResult::new(&cpu_us[input], &cpu_us[input + 2]));
        let both = |value: fn(&PairedResult) -> f64| {
            [&small, &large]
                .map(|input| format_rounded(value(input)))
                .join(" and ")
        };

        let detail = format!(
            "{} and {} {}: {} µs per {}; {} {} µs, so {} times",
            self.sizes[0],
            self.sizes[1],
            self.counted,
            both(|input| input.first),
            self.unit,
            self.baseline,
            both(|input| input.second),
            both(|input| input.ratio),
        );
        Figure {
            ratio: growth.ratio,
            detail,
        }
    }
}
