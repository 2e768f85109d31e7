//! Screens a foreign file before the node parses it: a process with limits of memory and time does the same work first.
//!
//! The parsers of WebAssembly can need gigabytes for a file of some kilobytes, and a panic or a deep recursion in them must
//! not reach the node. The job returns nothing. The node repeats the work, whose cost is then known, and reports its errors.

use cleave_call::rejection::Rejection;
use cleave_composition::without_request;
use cleave_config::Config;
use cleave_inspect::inspect;
use cleave_protocol::HandlerName;
use cleave_runtime::job::{Budget, Job};
use tokio_util::sync::CancellationToken;

use crate::parts::Layout;

pub(crate) static SCREEN: Job = Job {
    name: "screen",
    work: parse,
};

/// Rejects a file that needs too much to be read, whole or as the parts that it asks for. Blocks.
pub(crate) fn screen(file: &[u8], cancelled: &CancellationToken) -> Result<(), Rejection> {
    // The conversion of a core module has several copies of it at a time.
    let bytes = file.len() as u64;
    let budget = Budget::new((128 << 20) + 16 * bytes, 10 + 2 * bytes / (1 << 20));

    let screened = SCREEN.run(file, budget, cancelled);
    screened
        .map(drop)
        .map_err(|error| Rejection::new(format!("cannot read the component: {error}"), error.remedy()))
}

fn parse(file: &[u8]) -> Result<Vec<u8>, String> {
    // The configuration of the node can keep any file whole.
    drop(inspect(without_request(file).0));

    let name = HandlerName::from_file_name("screened");
    if let Ok(layout) = Layout::new(file.to_vec(), &name, &Config::default())
        && !layout.inner.is_empty()
    {
        // The node keeps the results of all parts.
        let parts = layout.inner.iter().chain([&layout.entry]);
        let _inspected: Vec<_> = parts.map(|part| inspect(&part.component)).collect();
    }
    Ok(Vec::new())
}
