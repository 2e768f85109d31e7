//! Memory of the shop a minute after an overload, compared with that of the warm and idle shop before it.
//!
//! It is the proportional set size, in which shared pages count in part. So no other node may run at the same time.

use std::thread::sleep;
use std::time::Duration;

use super::server::API;
use super::{Figure, Table};
use crate::process::Process;
use crate::shop::run_load;
use crate::table::format_rounded;

const WARM_UP: [&str; 4] = ["--rate", "150", "--duration", "5s"];
/// Far more than a node answers on two cores.
const OVERLOAD: [&str; 4] = ["--rate", "12000", "--duration", "20s"];
const IDLE_BEFORE: Duration = Duration::from_secs(3);
const IDLE_AFTER: Duration = Duration::from_secs(60);

pub(super) fn add_row(table: &mut Table<'_>) {
    table.add(&[("memory_after_overload", ())], || (), |(), ()| measure());
}

fn measure() -> Figure {
    let directory = tempfile::tempdir().expect("a directory for home");
    let shop = Process::shop(directory.path());
    run_load(&shop, shop.url(API), &WARM_UP);
    sleep(IDLE_BEFORE);
    let before = shop.proportional_mb();

    let overload = run_load(&shop, shop.url(API), &OVERLOAD);
    let at_end = shop.proportional_mb();
    sleep(IDLE_AFTER);
    let after = shop.proportional_mb();

    let [before_mb, at_end_mb, after_mb] = [before, at_end, after].map(format_rounded);
    Figure {
        ratio: after / before,
        detail: format!(
            "{before_mb} MB before, {at_end_mb} MB at the end, {after_mb} MB a minute later; {} of {} requests failed",
            overload.errors, overload.requests
        ),
    }
}
