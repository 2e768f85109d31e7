//! Search API: pages of traces by filters and queries, and pages of spans within one trace.
//!
//! SQL selects the candidates by the prefilter of the query, and `search_run` searches their spans.

pub(super) mod group;
pub(crate) mod search_run;

use std::sync::Arc;

use cleave_protocol::api::placement::Mode;
use cleave_protocol::api::traces::{FindQuery, FoundSpan, FoundSpans, TracePage, TraceQuery};
use cleave_protocol::{SpanId, TraceId};
use sqlx::Connection;
use sqlx::sqlite::SqliteConnection;

use self::search_run::SearchRun;
use super::search::{Search, TraceFacts, build_prefilter};
use super::{Column, Condition, Field, Literal, Op, Query, SetOp, edges, service_names};
use crate::numbers::{ms_to_ns, saturating_i64, saturating_u32};
use crate::store::read::{Filter, Position, StoredTrace};
use crate::store::side_string;
use crate::store::span_columns::SpanColumns;
use crate::store::{blocks, read};
use crate::view::detail::run_blocking;
use crate::{Error, Inner, Traces, check_range};

/// Default and maximum number of traces on a page.
const PAGE_DEFAULT: u32 = 50;
const PAGE_MAX: u32 = 500;
/// Default and maximum number of spans on a page.
const SPANS_PAGE_DEFAULT: u32 = 1_000;
const SPANS_PAGE_MAX: u32 = 10_000;
/// Minimum number of spans that are searched on a blocking thread, not on one that serves calls.
const BLOCKING_SEARCH_SPANS_MIN: usize = 50_000;

/// The traces that a request asks for.
#[derive(Debug, Clone)]
pub(crate) struct Selection {
    /// What the rows of traces and their index decide.
    pub(crate) filter: Filter,
    /// What needs their spans.
    pub(crate) spans: Option<Query>,
}

impl Traces {
    /// Returns a page of traces, by default the latest arrivals first. In this order, new traces cause neither gaps nor
    /// duplicates between pages. In the others, a trace that grows can move to an earlier page. A new trace is omitted
    /// for a short time while its root is expected, and then takes the place of its first span.
    pub async fn list(&self, query: &TraceQuery) -> Result<TracePage, Error> {
        let inner = &self.0;
        let Selection { mut filter, spans } = inner.select(query)?;
        let fault = |error| inner.db.error(error);
        let mut connection = inner.reader().await?;
        if let Some(query) = spans {
            let run = SearchRun::new(inner, query, filter);
            return Ok(run.run(&mut connection).await.map_err(fault)?);
        }
        let limit = filter.limit as usize;
        // One more than a page, to detect if there is a next page.
        filter.limit += 1;
        let mut rows = read::list(&mut connection, &inner.strings, &inner.awaited_roots, &filter)
            .await
            .map_err(fault)?;
        let has_more = rows.len() > limit;
        rows.truncate(limit);
        let last = rows.last().filter(|_| has_more);
        let next = last.map(|last| Position::from_trace(last, filter.sort).to_string());
        Ok(TracePage {
            items: rows.into_iter().map(|row| row.summary).collect(),
            next,
            searched_to_unix_ns: None,
        })
    }

    /// Returns the indices of the spans that match a query, ascending, or `None` if the trace does not exist.
    pub async fn find(
        &self,
        trace_id: TraceId,
        query: &str,
    ) -> Result<Option<(Arc<SpanColumns>, Vec<u32>)>, Error> {
        let inner = &self.0;
        let query = inner.parse_query(query)?;
        let found = inner.find(trace_id, Arc::new(query)).await;
        Ok(found.map_err(|error| inner.db.error(error))?)
    }

    /// Returns a page of the spans of a trace that match a query, by start time.
    pub async fn find_spans(
        &self,
        trace_id: TraceId,
        query: &FindQuery,
    ) -> Result<Option<FoundSpans>, Error> {
        let limit = check_range(
            "limit",
            query.limit.unwrap_or(SPANS_PAGE_DEFAULT),
            1..=SPANS_PAGE_MAX,
        )?;
        let after = match &query.after {
            None => 0,
            Some(cursor) => cursor
                .parse::<usize>()
                .map_err(|_| Error::query("after", cursor, "cursor of a page of spans"))?,
        };
        let Some((columns, mut found)) = self.find(trace_id, &query.q).await? else {
            return Ok(None);
        };
        found.sort_by_key(|at| (columns.start_ns[*at as usize], columns.id[*at as usize]));
        let page = found.iter().skip(after).take(limit as usize);
        let spans: Vec<FoundSpan> = page
            .map(|at| FoundSpan {
                span_id: SpanId(columns.id[*at as usize]),
                start_unix_ns: columns.start_ns[*at as usize],
            })
            .collect();
        let end = after.saturating_add(spans.len());
        Ok(Some(FoundSpans {
            total: saturating_u32(found.len()),
            next: (end < found.len()).then(|| end.to_string()),
            spans,
        }))
    }
}

impl Inner {
    /// Reads the filters and the query of a request.
    pub(crate) fn select(&self, query: &TraceQuery) -> Result<Selection, Error> {
        let mut filter = filter_from_query(query)?;
        let text = query.q.as_deref().filter(|text| !text.trim().is_empty());
        let mut searches = Vec::from_iter(text.map(|text| self.parse_query(text)).transpose()?);

        // The first string drives the query. Edges are rarer than handlers, so they come first.
        let edge = query.edge.iter().map(|edge| edges::equals(Column::Edge, edge));
        let handler = query
            .handler
            .iter()
            .map(|name| edges::equals(Column::Handler, name.as_str()));
        for condition in edge.chain(handler) {
            match self.resolve_names(Query::Spans(condition))? {
                Query::Spans(Condition::Compare(
                    Field::Builtin(Column::Edge | Column::Handler),
                    Op::Equal,
                    Literal::Text(indexed),
                )) => filter.strings.push(indexed),
                search => searches.push(search),
            }
        }

        let spans = searches
            .into_iter()
            .reduce(|all, next| all.combine(SetOp::And, next));
        if let Some(query) = &spans {
            apply_prefilter(&mut filter, query);
        }
        Ok(Selection { filter, spans })
    }

    fn parse_query(&self, text: &str) -> Result<Query, Error> {
        let query = Query::parse(text).map_err(Error::QueryAt)?;
        self.resolve_names(query)
    }

    fn resolve_names(&self, query: Query) -> Result<Query, Error> {
        let query = edges::resolve(query, &self.strings)?;
        Ok(service_names::resolve(query, &self.strings))
    }

    async fn find(
        &self,
        trace_id: TraceId,
        query: Arc<Query>,
    ) -> Result<Option<(Arc<SpanColumns>, Vec<u32>)>, sqlx::Error> {
        let mut connection = self.db.readers().acquire().await?;
        let mut moment = connection.begin().await?;
        let Some(stored) = read::trace(&mut moment, &self.strings, trace_id).await? else {
            return Ok(None);
        };
        self.find_in(&mut moment, query, &stored).await
    }

    /// Searches one trace in a consistent snapshot.
    async fn find_in(
        &self,
        connection: &mut SqliteConnection,
        query: Arc<Query>,
        stored: &StoredTrace,
    ) -> Result<Option<(Arc<SpanColumns>, Vec<u32>)>, sqlx::Error> {
        let trace_id = stored.summary.trace_id;
        let Some(columns) = self
            .column_cache
            .get(&mut *connection, &self.strings, trace_id)
            .await?
        else {
            return Ok(None);
        };
        let shared_columns = Arc::clone(&columns);
        let facts = trace_facts(stored);
        let mut search = if columns.len() < BLOCKING_SEARCH_SPANS_MIN {
            Search::begin(query, shared_columns, &facts)
        } else {
            run_blocking(move || Search::begin(query, shared_columns, &facts))
                .await
                .map_err(|error| sqlx::Error::Protocol(error.to_string()))?
        };
        let needed_blocks = search.needed_blocks();
        if !needed_blocks.is_empty() {
            blocks::read_blocks(connection, stored.id, &needed_blocks, |number, head, details| {
                search.add_block(number, head, details)?;
                Ok(true)
            })
            .await?;
        }
        Ok(Some((columns, search.finish())))
    }
}

fn trace_facts(stored: &StoredTrace) -> TraceFacts {
    let summary = &stored.summary;
    TraceFacts {
        root: stored.root.0,
        root_name: summary.name.clone(),
        root_handler: summary.handler.as_str().to_owned(),
        root_ns: stored.root_ns,
        duration_ns: summary.duration_ns,
        spans: summary.spans,
        errors: summary.errors,
        placement: summary.placement.clone(),
    }
}

/// Adds the prefilter of the query to the other filters.
fn apply_prefilter(filter: &mut Filter, query: &Query) {
    let prefilter = build_prefilter(query);
    for string in prefilter.strings {
        if !filter.strings.contains(&string) {
            filter.strings.push(string);
        }
    }
    if prefilter.min_ns > 0 {
        let min_ns = saturating_i64(prefilter.min_ns);
        filter.min_ns = Some(filter.min_ns.unwrap_or(0).max(min_ns));
    }
    if prefilter.has_failed && filter.has_failed.is_none() {
        filter.has_failed = Some(true);
    }
    filter.trace_ids = prefilter.trace_ids;
    if filter.placement.is_none() {
        filter.placement = prefilter.placement.map(str::to_owned);
    }
}

fn filter_from_query(query: &TraceQuery) -> Result<Filter, Error> {
    let limit = check_range("limit", query.limit.unwrap_or(PAGE_DEFAULT), 1..=PAGE_MAX)?;
    let sort = query.sort.unwrap_or_default();
    let after = match &query.before {
        None => None,
        Some(cursor) => Some(
            Position::parse(cursor, sort)
                .ok_or_else(|| Error::query("before", cursor, "cursor of a page of traces in this order"))?,
        ),
    };
    let has_failed = match query.status.as_deref() {
        None => None,
        Some("error") => Some(true),
        Some("ok") => Some(false),
        Some(other) => return Err(Error::query("status", other, "status: write `ok` or `error`")),
    };

    let fine = |us: u64| saturating_i64(us.saturating_mul(1_000));
    Ok(Filter {
        strings: query.side.as_deref().map(side_string).into_iter().collect(),
        ids: None,
        trace_ids: None,
        min_ns: query.min_ms.map(ms_to_ns).max(query.min_us.map(fine)),
        max_ns: query
            .max_ms
            .map(ms_to_ns)
            .into_iter()
            .chain(query.max_us.map(fine))
            .min(),
        has_failed,
        placement: query.placement.as_deref().map(Mode::name_of).map(str::to_owned),
        is_of_side: query.experiments,
        from_ns: query.from.map(ms_to_ns),
        to_ns: query.to.map(ms_to_ns),
        sort,
        after,
        limit,
    })
}
