//! `Mark`: the module of each span of a trace, and the calls that it makes or serves. Counts these on their edges.

use cleave_protocol::api::predictions::{PricedEdgeKind, TraceGapKind};
use cleave_traces::service_calls::{Lack, Name, PartyKind, ServiceCall};

use super::{Boundary, Crossing, Edge, Ends, Trace, Workload};
use crate::engine::steps::is_streamed;
use crate::systems::findings::Entry;
use crate::systems::modules::Modules;
use crate::systems::recorded::Caller;
use crate::systems::span_set::SpanSet;

/// What is known of a span besides its facts.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Mark {
    /// Its module, or that of the span above it in its process.
    module: Option<Name>,
    /// The span with which its service or its module was entered.
    entry: usize,
    pub gap: Option<TraceGapKind>,
    /// True for the callee's side of a call.
    pub is_entry: bool,
    /// True if the response does not wait for it.
    pub is_background: bool,
    /// The callee and the operation of the call that it makes.
    pub call: Option<[Name; 2]>,
    /// The call that it makes or serves, and its entry into a module.
    pub crossings: [Option<Crossing>; 2],
}

impl Workload {
    pub(super) fn mark(
        &mut self,
        trace: &Trace<'_>,
        own_times: &[Option<u64>],
        set: &SpanSet,
        modules: &Modules,
    ) -> Vec<Mark> {
        let mut marks = vec![Mark::default(); trace.spans.len()];
        for call in &trace.calls.calls {
            if let Some(callee) = call.server.or(call.client) {
                marks[callee].is_entry = call.server.is_some();
                // A data store is no service that lacks its spans.
                let is_understood = trace.records[callee].unknown_protocol.is_none();
                marks[callee].gap = call.lack.filter(|_| is_understood).map(gap_of);
            }
        }
        for &index in &trace.calls.order {
            self.mark_module(trace, index, &mut marks, modules);
        }
        for call in &trace.calls.calls {
            self.add_call(trace, call, &mut marks, own_times, set, modules);
        }
        self.findings.end_trace(trace.id);
        marks
    }

    /// Gives a span its module, and counts the calls if they come from another one.
    fn mark_module(&mut self, trace: &Trace<'_>, index: usize, marks: &mut [Mark], modules: &Modules) {
        let record = &trace.records[index];
        let parent = trace.calls.parents[index].filter(|_| !marks[index].is_entry);
        let above = parent.map_or_else(Mark::default, |parent| marks[parent]);
        let caller = above.module.filter(|_| record.caller != Caller::Framework);

        let mark = &mut marks[index];
        mark.gap = mark.gap.or(above.gap);
        mark.is_background = parent.is_some() && (record.is_background || above.is_background);
        mark.module = modules.of(record).or(caller);
        mark.entry = if parent.is_some() && mark.module == above.module {
            above.entry
        } else {
            index
        };
        if parent.is_none() || mark.module == caller || record.caller == Caller::Itself {
            return;
        }

        let ends = Ends {
            kind: PricedEdgeKind::Module,
            caller: caller.unwrap_or_else(|| modules.rest_of(record.facts.service)),
            callee: mark.module.unwrap_or(record.facts.service),
        };
        self.count_calls(ends, record.calls)
            .servers
            .push(record.facts.duration_ns);
        let repeats = self
            .findings
            .add_calls(trace.entry(above.entry), ends, record, trace.id);
        mark.crossings[1] = Some(Crossing {
            bytes: record.bytes,
            calls: record.calls,
            is_background: mark.is_background,
            ..self.crossing(ends, None, record.label, repeats)
        });
    }

    fn add_call(
        &mut self,
        trace: &Trace<'_>,
        call: &ServiceCall,
        marks: &mut [Mark],
        own_times: &[Option<u64>],
        set: &SpanSet,
        modules: &Modules,
    ) {
        let Some(first) = call.client.or(call.server) else {
            return;
        };
        let parent = trace.calls.parents[first];
        let callee = &trace.records[call.server.unwrap_or(first)];
        let ends = ends(call);
        let edge = self.count_calls(ends, 1);
        edge.clients.extend(call.client_ns);
        edge.servers.extend(call.server_ns);
        edge.overheads.extend(call.overhead_ns);
        edge.coarse += usize::from(call.lack == Some(Lack::CoarseClock));
        edge.from_outside += u64::from(parent.is_none());
        if call.caller.kind != PartyKind::Service {
            return;
        }
        let mut repeats = 0;
        let mut caller = modules.rest_of(call.caller.name);
        if let Some(parent) = parent {
            caller = marks[call.client.unwrap_or(parent)].module.unwrap_or(caller);
            let entry = marks[parent].entry;
            // A statement without a function of its own is in the one with which its module was entered.
            let mut callee = *callee;
            if ends.kind == PricedEdgeKind::Database && callee.location.is_none() {
                callee.location = trace.records[entry].location;
            }
            repeats = self
                .findings
                .add_calls(trace.entry(entry), Ends { caller, ..ends }, &callee, trace.id);
            if set
                .tables
                .get(&callee.label)
                .is_some_and(|tables| tables.iter().any(|table| table.is_written))
            {
                self.findings.add_write(caller, &callee);
            }
        }
        marks[first].call = Some([ends.callee, callee.label]);
        let overhead_ns = match ends.kind {
            // The overhead of a call whose server span outlasts its client span is not 0, but unknown.
            PricedEdgeKind::Service => call
                .overhead_ns
                .filter(|_| !is_streamed(&callee.facts, &trace.spans[first])),
            PricedEdgeKind::Database if set.is_batched(caller, ends.callee) => call.client_ns,
            _ => return,
        };
        self.unplaced_calls += u64::from(call.client.is_none());
        let crossing = Crossing {
            is_unserved: call.lack == Some(Lack::NoServerSpan),
            is_background: marks[first].is_background,
            overhead_ns,
            own_ns: call.server.and_then(|server| own_times[server]),
            ..self.crossing(ends, call.is_remote, callee.label, repeats)
        };
        // A span that is the callee of one call and the client of the next keeps the one with an overhead.
        if overhead_ns.is_some() || marks[first].crossings[0].is_none() {
            marks[first].crossings[0] = Some(crossing);
        }
    }

    fn count_calls(&mut self, ends: Ends, calls: u32) -> &mut Edge {
        let edge = self.edges.entry(ends).or_default();
        edge.calls += u64::from(calls);
        edge
    }

    /// Returns a crossing without a step and without times.
    fn crossing(&mut self, ends: Ends, is_remote: Option<bool>, label: Name, repeats: u32) -> Crossing {
        let boundary = Boundary { ends, is_remote };
        let index = self.boundary_indexes.entry(boundary).or_insert_with(|| {
            self.boundaries.push(boundary);
            self.boundaries.len() as u32 - 1
        });
        Crossing {
            step: 0,
            boundary: *index,
            label,
            calls: 1,
            repeats,
            is_background: false,
            overhead_ns: None,
            bytes: 0,
            is_unserved: false,
            own_ns: None,
            waiting_ns: 0,
            new_cost_ns: [0; 2],
            cost_ns: None,
        }
    }
}

impl Trace<'_> {
    fn entry(&self, span: usize) -> Entry {
        Entry {
            span,
            calls: self.records[span].calls,
        }
    }
}

fn ends(call: &ServiceCall) -> Ends {
    let kind = match call.callee.kind {
        _ if call.is_message => PricedEdgeKind::Message,
        PartyKind::Service => PricedEdgeKind::Service,
        PartyKind::Database => PricedEdgeKind::Database,
        PartyKind::Broker => PricedEdgeKind::Message,
        PartyKind::Address => PricedEdgeKind::Address,
    };
    Ends {
        kind,
        caller: call.caller.name,
        callee: call.callee.name,
    }
}

fn gap_of(lack: Lack) -> TraceGapKind {
    match lack {
        Lack::NoKinds => TraceGapKind::NoSpanKinds,
        Lack::NoClientSpan => TraceGapKind::NoClientSpans,
        Lack::NoServerSpan => TraceGapKind::NoServerSpans,
        Lack::SeveralServerSpans => TraceGapKind::SeveralServerSpans,
        Lack::ServerLonger => TraceGapKind::ServerLonger,
        Lack::CoarseClock => TraceGapKind::CoarseClocks,
    }
}
