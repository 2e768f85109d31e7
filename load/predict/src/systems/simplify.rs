//! Rewrites a trace so that it has only the services that a team could merge, and direct calls between them. Pure.
//!
//! | in the trace | afterwards |
//! |---|---|
//! | spans of a browser or an app | gone; the spans below them are requests |
//! | a load generator, or a proxy before the first application | the same |
//! | a proxy that a traced service calls | gone; its time is overhead of the call |
//! | a client span with a service name of its own, such as `mysql` | a statement of its caller |
//! | a message whose answer arrives while its sender's request lasts | a call |

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::{SpanId, SpanKind};
use cleave_spans::service_calls::{Name, Party, PartyKind, TraceCalls};

use super::span_set::Record;

/// Why a service is no candidate for a merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Excluded {
    Browser,
    Entrance,
    Proxy,
    Database,
}

pub(super) type Exclusions = BTreeMap<Excluded, BTreeSet<Name>>;

/// Returns the spans of the rewritten trace in tree order, with their positions as ids.
pub(super) fn simplify(records: &[Record], trace: &TraceCalls, excluded: &mut Exclusions) -> Vec<Record> {
    let mut has_children = vec![false; records.len()];
    trace
        .parents
        .iter()
        .flatten()
        .for_each(|parent| has_children[*parent] = true);
    let mut kept: Vec<Record> = Vec::with_capacity(records.len());
    let mut parents = Vec::with_capacity(records.len());
    // The new position of each span, or of the span above it if it is gone.
    let mut positions: Vec<Option<usize>> = vec![None; records.len()];
    // The parent of the current tree. The id of a missing one must differ from all positions.
    let mut missing_parent = 0;
    for &index in &trace.order {
        let mut record = records[index];
        if trace.parents[index].is_none() {
            let is_root = record.facts.parent_id == 0 || record.is_browser;
            missing_parent = if is_root { 0 } else { record.facts.parent_id | 1 << 63 };
        }

        let parent = trace.parents[index].and_then(|parent| positions[parent]);
        let above = parent.map(|parent| kept[parent]);
        let is_called = above.is_some_and(|above| above.facts.kind == SpanKind::Client && !above.is_proxy);
        let is_stray_client = record.facts.kind == SpanKind::Client
            && above.is_some_and(|above| above.facts.service != record.facts.service && !above.is_proxy);
        let reason = if record.is_browser {
            Some(Excluded::Browser)
        } else if record.is_before_entrance && parent.is_none() {
            Some(Excluded::Entrance)
        } else if record.is_proxy && is_called {
            Some(Excluded::Proxy)
        } else {
            (is_stray_client && !is_called && !has_children[index] && !record.is_proxy)
                .then_some(Excluded::Database)
        };
        if let Some(reason) = reason {
            excluded.entry(reason).or_default().insert(record.facts.service);
        }
        match (reason, above) {
            (Some(Excluded::Database), Some(above)) => {
                let name = std::mem::replace(&mut record.facts.service, above.facts.service);
                record.facts.target = Some(Party {
                    kind: PartyKind::Database,
                    name,
                });
                record.facts.origin = above.facts.origin;
            }
            (Some(_), _) => {
                positions[index] = parent;
                continue;
            }
            (None, _) => {}
        }
        record.facts.id = SpanId(kept.len() as u64 + 1);
        record.facts.parent_id = parent.map_or(missing_parent, |parent| parent as u64 + 1);
        positions[index] = Some(kept.len());
        kept.push(record);
        parents.push(parent);
    }
    if kept.iter().any(|record| record.facts.kind == SpanKind::Consumer) {
        turn_replies_into_calls(&mut kept, &parents);
    }
    kept
}

fn turn_replies_into_calls(records: &mut [Record], parents: &[Option<usize>]) {
    let end = |record: &Record| {
        record
            .facts
            .start_unix_ns
            .saturating_add(record.facts.duration_ns)
    };
    // For each span, the first one of its process. For each of those, the consumer that has last answered its message,
    // with the span that sent the answer.
    let mut entries = Vec::with_capacity(records.len());
    let mut answers: Vec<Option<[usize; 2]>> = vec![None; records.len()];
    for index in 0..records.len() {
        let facts = records[index].facts;
        let inner = parents[index].filter(|parent| !facts.is_entered_from(&records[*parent].facts));
        let entry = inner.map_or(index, |parent| entries[parent]);
        entries.push(entry);
        let asker = |consumer: usize| {
            let is_message = records[consumer].facts.kind == SpanKind::Consumer;
            parents[consumer].filter(|sender| is_message && records[*sender].facts.kind == SpanKind::Producer)
        };
        if let Some(sender) = asker(entry).filter(|_| facts.kind == SpanKind::Producer) {
            answers[entries[sender]] = Some([entry, index]);
        }
        // The span that receives the answer is a child of the answer, or a part of the request that waits for it.
        let (request, arrival) = match (inner, parents[index]) {
            _ if facts.kind != SpanKind::Consumer => continue,
            (Some(_), _) => (Some(entry), end(&records[index])),
            (None, parent) => {
                let sender = parent.and_then(|answer| asker(entries[answer]));
                (sender.map(|sender| entries[sender]), facts.start_unix_ns)
            }
        };
        let request = request.filter(|request| {
            records[*request].facts.service == facts.service && arrival <= end(&records[*request])
        });
        if let Some([consumer, answer]) = request.and_then(|request| answers[request].take())
            && let Some(sender) = parents[consumer]
        {
            let answered = end(&records[answer]);
            for (at, kind, end) in [
                (sender, SpanKind::Client, arrival),
                (consumer, SpanKind::Server, answered),
            ] {
                let facts = &mut records[at].facts;
                facts.kind = kind;
                facts.target = None;
                facts.duration_ns = end.saturating_sub(facts.start_unix_ns);
            }
        }
    }
}
