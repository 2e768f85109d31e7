//! The list of `cleave trace ls`, with the number and the period that the page Traces shows for the same search.

use std::time::{Duration, Instant};

use cleave_protocol::api::endpoints;
use cleave_protocol::api::heatmap::HeatmapQuery;
use cleave_protocol::api::search::{SearchCoverage, SearchSummary};
use cleave_protocol::api::traces::{TracePage, TraceQuery};
use serde::Serialize;

use super::pagination::{self, PAGE_MAX};
use crate::cli::client::Client;
use crate::cli::error::Error;
use crate::cli::output::time;

/// Time after which the command shows what it has. The node keeps the search, so the next command continues it.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(3);

/// Result of the command.
#[derive(Serialize)]
pub(super) struct Found {
    #[serde(flatten)]
    pub(super) page: TracePage,
    summary: SearchSummary,
}

pub(super) async fn run(client: &Client, query: TraceQuery, limit: u32) -> Result<Found, Error> {
    let first_page = TraceQuery {
        limit: Some(limit.min(PAGE_MAX)),
        ..query.clone()
    };
    let endpoint = endpoints::SEARCH.query(&(HeatmapQuery::default(), first_page));

    let began = Instant::now();
    let mut result = client.fetch(&endpoint).await?;
    while result.summary.coverage == SearchCoverage::Searching && began.elapsed() < SEARCH_TIME_MAX {
        result = client.fetch(&endpoint).await?;
    }

    // A long or sorted list goes beyond the traces that a search counts.
    let is_partial = result.summary.coverage != SearchCoverage::Complete;
    if (limit > PAGE_MAX && result.page.next.is_some()) || (query.sort.is_some() && is_partial) {
        result.page = pagination::list(client, query, limit).await?;
    }
    Ok(Found {
        page: result.page,
        summary: result.summary,
    })
}

impl Found {
    /// Returns true if no stored trace matches.
    pub(super) fn is_nothing(&self) -> bool {
        self.page.items.is_empty() && self.summary.coverage == SearchCoverage::Complete
    }

    /// Returns the text below the list.
    pub(super) fn footer(&self) -> String {
        let summary = &self.summary;
        let mut text = summary.sentence(|ms| time(ms.cast_signed()));
        let mut starts = self
            .page
            .items
            .iter()
            .map(|trace| trace.start_unix_ns / 1_000_000);
        if starts.any(|ms| ms < summary.first_unix_ms) {
            text.push_str(" The list has some of them.");
        }
        if summary.coverage == SearchCoverage::Searching {
            text.push_str(" Repeat the command to continue, or narrow the search.");
        }

        // Each part gets a line, so that it fits 80 columns.
        text.replacen(": ", ":\n", 1).replace(". ", ".\n")
    }
}
