//! Samples of stored calls from one handler to one function.
//!
//! There is no index by function. The traces of the edge are found in `parts` and their blocks are read. Each placement
//! is searched separately, because the newest traces all have the current one. All steps are limited, so that a search
//! without results takes only some milliseconds.

use cleave_protocol::SpanKind;
use cleave_protocol::api::traces::StepsQuery;
use cleave_protocol::span::Stages;
use sqlx::sqlite::SqliteConnection;

use super::blocks;
use super::strings::StringTable;
use crate::query::PLACEMENTS;
use crate::store::block::{Details, Head, Record, flag};
use crate::store::typical_stages::{SAMPLES_MAX, Sample};

/// Maximum number of the edge's newest traces that are checked for a placement.
const TRACES_SEEN_MAX: i64 = 20_000;
/// Maximum number of traces read for each placement.
const TRACES_OPENED_MAX: i64 = 40;
/// Maximum number of spans read for each trace, rounded up to whole blocks.
const SPANS_READ_MAX: u32 = 20_000;

/// Returns the successful calls of the query along `edge` that have stages, for each placement.
pub(crate) async fn call_samples(
    connection: &mut SqliteConnection,
    strings: &StringTable,
    query: &StepsQuery,
    edge: &str,
) -> Result<Vec<Sample>, sqlx::Error> {
    let callee = query.callee.as_ref().map(|callee| strings.id(callee.as_str()));
    let ids = (strings.id(query.caller.as_str()), callee, strings.id(edge));
    let (Some(caller), None | Some(Some(_)), Some(edge)) = ids else {
        return Ok(Vec::new());
    };
    let mut samples = Vec::new();
    for placement in PLACEMENTS
        .into_iter()
        .filter_map(|placement| strings.id(placement))
    {
        let traces: Vec<i64> = sqlx::query_scalar(
            "SELECT t.id FROM (SELECT trace FROM parts WHERE word = ? ORDER BY trace DESC LIMIT ?) p \
             CROSS JOIN traces t ON t.id = p.trace WHERE t.placement = ? \
             AND NOT EXISTS (SELECT 1 FROM parts s WHERE s.word = ? AND s.trace = t.id) ORDER BY t.id DESC LIMIT ?",
        )
        .bind(edge)
        .bind(TRACES_SEEN_MAX)
        .bind(placement)
        .bind(strings.any_side_id())
        .bind(TRACES_OPENED_MAX)
        .fetch_all(&mut *connection)
        .await?;
        let before = samples.len();
        for trace in traces {
            let mut spans = 0;
            let mut numbers = Vec::new();
            for (number, its_spans) in blocks::list(&mut *connection, trace).await? {
                spans += its_spans;
                if !numbers.is_empty() && spans > SPANS_READ_MAX {
                    break;
                }
                numbers.push(number);
            }
            blocks::read_blocks(&mut *connection, trace, &numbers, |_, head, details| {
                add_samples(
                    head,
                    details,
                    caller,
                    callee.flatten(),
                    &query.function,
                    &mut samples,
                )?;
                Ok(samples.len() - before < SAMPLES_MAX)
            })
            .await?;
            if samples.len() - before >= SAMPLES_MAX {
                break;
            }
        }
    }
    Ok(samples)
}

fn add_samples(
    head: &Head<'_>,
    details: &Details<'_>,
    caller: u32,
    callee: Option<u32>,
    function: &str,
    samples: &mut Vec<Sample>,
) -> Result<(), crate::store::block::CorruptBlock> {
    let Some(name) = head.names.iter().position(|name| *name == function) else {
        return Ok(());
    };
    let mut record = Record::default();
    for at in 0..head.len() {
        let is_call =
            head.handler[at] == caller && head.name[at] as usize == name && head.kind(at) == SpanKind::Client;
        let is_other_callee = callee.is_some_and(|callee| head.peer[at] != callee);
        if !is_call || is_other_callee || head.has_failed(at) || head.flags[at] & flag::CALLER == 0 {
            continue;
        }
        details.read_record(head, at, &mut record)?;
        if let (Some(transport), Some(Stages::Caller(stages))) = (head.transport(at), record.stages) {
            samples.push(Sample {
                transport,
                start_unix_ns: head.start_ns[at],
                stages,
            });
        }
    }
    Ok(())
}
