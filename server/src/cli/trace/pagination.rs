//! Lists of traces that are longer than one response.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::traces::{TracePage, TraceQuery};

use crate::cli::client::Client;
use crate::cli::error::Error;

/// Maximum number of traces in one response.
pub(super) const PAGE_MAX: u32 = 500;

/// Returns the newest traces from as many responses as necessary.
pub(super) async fn list(client: &Client, mut query: TraceQuery, limit: u32) -> Result<TracePage, Error> {
    let mut all = TracePage::default();
    // The node reads spans for the callee of an edge, so a response can end early.
    let reads_all = limit > PAGE_MAX || query.edge.is_some();
    loop {
        let remaining = limit - all.items.len() as u32;
        query.limit = Some(remaining.min(PAGE_MAX));
        let page = client.fetch(&endpoints::TRACES.query(&query)).await?;
        all.items.extend(page.items);
        all.searched_to_unix_ns = page.searched_to_unix_ns;
        all.next = page.next;
        match &all.next {
            Some(next) if reads_all && (all.items.len() as u32) < limit => query.before = Some(next.clone()),
            _ => return Ok(all),
        }
    }
}
