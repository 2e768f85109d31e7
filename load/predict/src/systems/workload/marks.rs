//! `Mark`: the module in which each span of a trace runs, and the calls that it makes or serves.
//!
//! A request begins in the module of its view. Copied code runs in the module of its caller: decorators, shared modules,
//! middleware with all that it calls, and what its `effects` do not tie to its module. A statement on the table of another
//! module is a call of that module. `rehearsal.py` and `rehearsal.cjs` have the same rules.

use cleave_protocol::api::predictions::{PricedEdgeKind, TraceGapKind};
use cleave_spans::service_calls::{Lack, Name, PartyKind, ServiceCall};

use super::effects::{Effects, Rules};
use super::usage::around;
use super::{Boundary, Call, Edge, Ends, StepName, Trace, Workload};
use crate::advice::MIDDLEWARE;
use crate::engine::steps::{ANCESTORS_MAX, is_streamed};
use crate::systems::findings::Entry;
use crate::systems::modules::Modules;
use crate::systems::recorded::Role;
use crate::systems::span_set::{Record, SpanSet};
use crate::systems::tables::Middleware;

/// What is known of a span besides its facts.
#[derive(Debug, Clone, Default)]
pub(super) struct Mark {
    module: Option<Name>,
    /// The module of its code, which is another one for a copy.
    pub defined_in: Option<Name>,
    /// Its module, or else the rest of its service.
    pub part: Option<Name>,
    /// The span with which its service or its module was entered.
    entry: usize,
    pub gap: Option<TraceGapKind>,
    /// True for the callee's side of a call.
    pub is_entry: bool,
    /// True if the response does not wait for it.
    pub is_background: bool,
    /// True if what it calls is called by the framework or by a test, and not by a module.
    is_framework: bool,
    is_middleware: bool,
    /// The place of the middleware that it runs in.
    middleware: Option<Name>,
    /// True for a function with which the application's part of a request begins.
    pub is_view: bool,
    /// What it calls outside of its process.
    pub callee: Option<StepName>,
    remote_call: Option<Call>,
    /// Its call as a function, and one for each other module whose tables its statement or its lazy query uses.
    pub module_calls: Vec<Call>,
}

impl Mark {
    pub(super) fn calls(&self) -> impl Iterator<Item = Call> {
        self.remote_call
            .into_iter()
            .chain(self.module_calls.iter().copied())
    }
}

impl Workload {
    pub(super) fn mark(
        &mut self,
        trace: &Trace<'_>,
        self_times: &[Option<u64>],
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

        if matches!(trace.rules, Rules::FindOwners) {
            self.layer_statements.extend(trace.layer_statements(modules));
        }

        let effects = trace.rules.effects(trace);
        for &index in &trace.calls.order {
            self.mark_module(trace, index, &effects[index], &mut marks, modules);
        }
        for call in &trace.calls.calls {
            self.add_remote_call(trace, call, &mut marks, self_times, set);
        }

        self.findings.end_trace(trace.id);
        self.foreign_statements.end_trace(trace.id);
        self.statements.end_trace(trace.id);
        marks
    }

    /// Gives a span its module, and counts the calls if they come from another one.
    fn mark_module(
        &mut self,
        trace: &Trace<'_>,
        index: usize,
        effects: &Effects,
        marks: &mut [Mark],
        modules: &Modules,
    ) {
        let record = &trace.records[index];
        let parent = trace.calls.parents[index].filter(|_| !marks[index].is_entry);
        let above = parent.map_or_else(Mark::default, |parent| marks[parent].clone());
        let mut own = modules.of(record);
        if own.is_none() && parent.is_none() {
            own = trace.rules.module_of_library_view(trace, modules, &self.names);
        }

        let mark = &mut marks[index];
        mark.gap = mark.gap.or(above.gap);
        mark.is_background = parent.is_some() && (record.is_background || above.is_background);
        mark.is_framework = matches!(record.role, Role::Framework | Role::Test)
            || (record.role == Role::Decorator && above.is_framework);
        mark.is_view =
            record.role == Role::View || (record.role == Role::Called && above.is_framework && own.is_some());
        mark.is_middleware =
            record.role == Role::Middleware || (above.is_middleware && !mark.is_framework && !mark.is_view);
        mark.middleware = if record.role == Role::Middleware { record.location } else { above.middleware };

        let is_copied = mark.is_middleware
            || (parent.is_some()
                && !mark.is_view
                && own.is_some_and(|own| modules.is_copied(own) || trace.rules.copies(record, own, effects)));
        mark.defined_in = own;
        mark.module = own.filter(|_| !is_copied).or(above.module);
        mark.part = Some(
            mark.module
                .unwrap_or_else(|| modules.rest_of(record.facts.service)),
        );
        mark.entry = if parent.is_some() && mark.module == above.module {
            above.entry
        } else {
            index
        };

        if let (Role::Middleware, Some(place), Some(part)) = (record.role, record.location, mark.part) {
            self.statements.add_middleware(place, part);
        }

        let Some((caller, callee)) = above.part.zip(mark.module) else {
            return;
        };
        if mark.module == above.module || mark.is_view || record.role == Role::Closure {
            return;
        }
        let ends = Ends {
            kind: PricedEdgeKind::Module,
            caller,
            callee,
        };
        self.count_calls(ends, record.calls)
            .servers
            .push(record.facts.duration_ns);
        let repeats = self
            .findings
            .add_calls(trace.entry(above.entry), ends, record, trace.id);
        mark.module_calls.push(self.call(
            Boundary {
                ends,
                is_remote: None,
            },
            record,
            repeats,
        ));
    }

    fn add_remote_call(
        &mut self,
        trace: &Trace<'_>,
        call: &ServiceCall,
        marks: &mut [Mark],
        self_times: &[Option<u64>],
        set: &SpanSet,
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
        let mut caller = ends.caller;
        // What a test itself sends prepares or checks its data.
        if let Some(parent) = parent.filter(|parent| trace.records[*parent].role != Role::Test) {
            let sender = &marks[call.client.unwrap_or(parent)];
            caller = sender.part.unwrap_or(caller);

            let (entry, mut span) = (marks[parent].entry, *callee);
            if ends.kind == PricedEdgeKind::Database {
                // A statement without a function of its own is in the one with which its module was entered.
                let function = if sender.is_middleware {
                    sender.middleware
                } else {
                    trace.records[entry].location
                };
                span.location = span.location.or(function);
                if trace.rules.is_in_helper(&span) {
                    span.location = trace.own_caller(parent, marks).or(span.location);
                }
                self.statements.add(
                    Ends { caller, ..ends },
                    trace.rules.owner_of_write(&span).unwrap_or(caller),
                    sender.is_middleware.then_some(Middleware {
                        place: sender.middleware,
                    }),
                    &span,
                    trace.id,
                    &set.tables,
                );
            }
            // A library's middleware has no span, so what it writes to its store is directly below the request.
            let is_of_library =
                span.unknown_protocol.is_some() && trace.records[parent].role == Role::Framework;
            let is_middleware = sender.is_middleware || is_of_library;
            if ends.kind == PricedEdgeKind::Database && !is_middleware {
                let others = trace
                    .rules
                    .owners_of(callee)
                    .iter()
                    .filter(|owner| **owner != caller);
                // A lazy query runs after the function that has returned it, which is no sign of parallel work.
                let is_lazy = around(trace, parent, first) != parent;
                let waiting = if is_lazy && !marks[first].is_background { parent } else { first };
                for owner in others {
                    let ends = Ends {
                        kind: PricedEdgeKind::Module,
                        caller,
                        callee: *owner,
                    };
                    self.foreign_statements
                        .add_calls(trace.entry(entry), ends, &span, trace.id);
                    marks[waiting]
                        .module_calls
                        .push(self.statement_call(ends, callee));
                }
            }

            let caller = if is_middleware { self.names.add(MIDDLEWARE) } else { caller };
            repeats = self
                .findings
                .add_calls(trace.entry(entry), Ends { caller, ..ends }, &span, trace.id);
        }

        marks[first].callee = Some(StepName {
            service: ends.callee,
            operation: callee.label,
        });
        let overhead_ns = match ends.kind {
            // The overhead of a call whose server span outlasts its client span is not 0, but unknown.
            PricedEdgeKind::Service => call
                .overhead_ns
                .filter(|_| !is_streamed(&callee.facts, &trace.spans[first])),
            PricedEdgeKind::Database if set.is_batched(caller, ends.callee) => call.client_ns,
            _ => return,
        };
        self.unplaced_calls += u64::from(call.client.is_none());

        let remote_call = Call {
            is_unserved: call.lack == Some(Lack::NoServerSpan),
            overhead_ns,
            callee_self_ns: call.server.and_then(|server| self_times[server]),
            ..self.call(
                Boundary {
                    ends,
                    is_remote: call.is_remote,
                },
                callee,
                repeats,
            )
        };
        // A span that is the callee of one call and the client of the next keeps the one with an overhead.
        if overhead_ns.is_some() || marks[first].remote_call.is_none() {
            marks[first].remote_call = Some(remote_call);
        }
    }

    /// Counts the call that would replace a statement on a table of the callee.
    fn statement_call(&mut self, ends: Ends, statement: &Record) -> Call {
        self.count_calls(ends, 1).statements += 1;
        self.call(
            Boundary {
                ends,
                is_remote: None,
            },
            statement,
            0,
        )
    }

    fn count_calls(&mut self, ends: Ends, calls: u32) -> &mut Edge {
        let edge = self.edges.entry(ends).or_default();
        edge.calls += u64::from(calls);
        edge
    }

    /// Returns a call without a step and without times.
    fn call(&mut self, boundary: Boundary, callee: &Record, repeats: u32) -> Call {
        let index = self.boundary_indexes.entry(boundary).or_insert_with(|| {
            self.boundaries.push(boundary);
            self.boundaries.len() as u32 - 1
        });
        Call {
            step: None,
            boundary: *index,
            label: callee.label,
            count: callee.calls,
            repeats,
            beside: 0,
            payload: callee.payload.unwrap_or_default(),
            is_unserved: false,
            overhead_ns: None,
            callee_self_ns: None,
            price: None,
        }
    }
}

impl Trace<'_> {
    /// Returns the place of the nearest function above copied code that belongs to the module itself. A dependency of a
    /// view has none above it, and so stands for it.
    fn own_caller(&self, copied: usize, marks: &[Mark]) -> Option<Name> {
        let above =
            || std::iter::successors(Some(copied), |span| self.calls.parents[*span]).take(ANCESTORS_MAX);
        let own = above().find(|span| marks[*span].defined_in == marks[*span].module)?;
        let dependency = above().find(|span| self.records[*span].role == Role::Callback);

        let caller = dependency
            .filter(|_| self.records[own].role == Role::Framework)
            .unwrap_or(own);
        self.records[caller].location.filter(|_| caller != copied)
    }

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
