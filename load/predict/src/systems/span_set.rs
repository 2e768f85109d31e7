//! `SpanSet`: the spans behind a prediction, in about 170 bytes each.
//!
//! The spans of a trace can arrive at any time, for example from one file per service. At the limit, every second trace
//! is dropped, selected by a hash of its id. So the traces that remain are complete.

mod completion;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cleave_call::telemetry::fields;
use cleave_common::splitmix64::mix;
use cleave_protocol::api::predictions::{PredictionRequest, RecordingSummary};
use cleave_protocol::span::Value;
use cleave_protocol::{InvalidInput, Span, SpanKind, TraceId};
use cleave_spans::service_calls::{Name, Names, PartyKind, SpanFacts};

use super::labels::{self, TableUse};
use super::measured_costs::{MeasuredCosts, Payload};
use super::modules::{self, By};
use super::recorded::{self, Role};
use super::selection::{Selection, is_probe};
use super::summary::FileModules;
use super::validate;

/// Maximum number of spans. With their requests, they take less than 1 GiB.
const SPANS_MAX: usize = 2_500_000;
/// Number of names from which on new operations and modules are all called [`OTHER`].
const NAMES_MAX: usize = 250_000;
const OTHER: &str = "(other)";
/// Maximum number of further attributes that are offered for `by`, and of the values of each.
const OFFERED_MAX: usize = 50;
/// Number of warnings from which on no further ones are read.
const WARNINGS_MAX: usize = 50;
/// Beginnings of attributes that describe something else than the structure of the code.
const NOT_MODULES: [&str; 16] = [
    "cleave.",
    "code.",
    "db.",
    "error",
    "exception.",
    "http.",
    "internal.",
    "messaging.",
    "module",
    "net",
    "record.",
    "otel.",
    "peer.",
    "resource.",
    "thread.",
    "url.",
];

/// Spans of any traces, and the request that they will answer.
#[derive(Debug)]
pub struct SpanSet {
    pub(super) request: PredictionRequest,
    pub(super) by: Option<By>,
    pub(super) selection: Selection,
    pub(super) records: Vec<Record>,
    /// The id of each trace by its hash.
    pub(super) trace_ids: HashMap<u64, TraceId>,
    /// Caller and callee of the edges whose repeated calls become one.
    batched: Vec<[Name; 2]>,
    /// The label of each statement by the hash of its text, because reading it takes long.
    statements: HashMap<u64, Name>,
    pub(super) names: Names,
    /// The tables of each statement.
    pub(super) tables: HashMap<Name, Vec<TableUse>>,
    /// Further attributes of internal spans with their values, by service.
    pub(super) offered: BTreeMap<Name, BTreeMap<String, BTreeSet<Name>>>,
    /// True if a span says that only some requests were traced.
    pub(super) is_sampled: bool,
    /// True if the spans are from `cleave record`.
    pub(super) is_recorded: bool,
    /// True if the effects of recorded functions are to be ignored.
    pub(super) is_judged_by_roles: bool,
    /// What a recording could not see or measure.
    pub(super) warnings: BTreeSet<String>,
    /// True if a recorded request lacks its last spans.
    pub(super) is_truncated: bool,
    /// The cost of a call that `cleave record` has measured.
    pub(super) measured_costs: Option<MeasuredCosts>,
    /// What `cleave record` has stored beside the spans.
    pub(super) summary: Option<RecordingSummary>,
    file_modules: Option<FileModules>,
    /// How often the traces were halved.
    pub(super) halvings: u32,
    pub(super) spans_max: usize,
}

/// One span.
#[derive(Debug, Clone, Copy)]
pub(super) struct Record {
    /// Hash of the id of its trace.
    pub trace: u64,
    pub facts: SpanFacts,
    /// Its operation or statement, without values.
    pub label: Name,
    /// Its module by each attribute, in the order of [`By::slot`].
    pub modules: [Option<Name>; modules::SLOTS],
    /// The namespace of its service.
    namespace: Option<Name>,
    /// The host and the port that it calls.
    pub server: Option<Name>,
    /// Its function, with file and line.
    pub location: Option<Name>,
    /// The size of its arguments and its result, and what of these is not serializable.
    pub payload: Option<Payload>,
    pub not_serializable: Option<Name>,
    pub transaction: Option<u32>,
    /// Number and time of the calls that it stands for.
    pub calls: u32,
    pub total_ns: u64,
    pub role: Role,
    pub is_model_method: bool,
    /// True if its file is in a layer of a recorded project.
    pub is_in_layer: bool,
    /// The library of a connection that its tracer did not understand.
    pub unknown_protocol: Option<Name>,
    pub is_background: bool,
    pub is_cold: bool,
    /// A bit for each condition of the filter that it meets.
    pub matches: u8,
    /// True if its label is a route or a method, and so has no ids.
    is_route: bool,
    /// True if OpenTelemetry's instrumentation of a library has recorded it, and not the application.
    pub is_library: bool,
    pub is_probe: bool,
    pub has_injected_fault: bool,
    pub is_proxy: bool,
    pub is_browser: bool,
    /// True if its service only sends or forwards requests to the applications.
    pub is_before_entrance: bool,
}

impl SpanSet {
    /// Creates an empty set. Fails if the request is invalid.
    pub fn new(request: &PredictionRequest) -> Result<Self, InvalidInput> {
        validate(request)?;
        Ok(Self {
            request: request.clone(),
            by: request.by.as_deref().map(By::parse),
            selection: Selection::new(request)?,
            records: Vec::new(),
            trace_ids: HashMap::new(),
            batched: Vec::new(),
            statements: HashMap::new(),
            names: Names::default(),
            tables: HashMap::new(),
            offered: BTreeMap::new(),
            is_sampled: false,
            is_recorded: false,
            is_judged_by_roles: false,
            warnings: BTreeSet::new(),
            is_truncated: false,
            measured_costs: None,
            summary: None,
            file_modules: None,
            halvings: 0,
            spans_max: SPANS_MAX,
        })
    }

    /// Takes what `cleave record` knows about the spans that will be added.
    pub(super) fn set_summary(&mut self, summary: RecordingSummary) {
        self.file_modules = (!summary.modules.is_empty()).then(|| FileModules::new(&summary.modules));
        self.summary = Some(summary);
    }

    /// Adds spans of any traces.
    pub fn add(&mut self, spans: &[Span]) {
        for span in spans {
            if span.parent_id.is_none() && self.warnings.len() < WARNINGS_MAX {
                self.warnings.extend(recorded::warnings(span).map(str::to_owned));
            }

            while self.records.len() >= self.spans_max && self.halvings < u64::BITS {
                self.halvings += 1;
                let halvings = self.halvings;
                self.records
                    .retain(|record| record.trace.trailing_zeros() >= halvings);
                self.trace_ids
                    .retain(|trace, _| trace.trailing_zeros() >= halvings);
            }
            let trace = mix((span.trace_id.0 >> 64) as u64 ^ mix(span.trace_id.0 as u64));
            if trace.trailing_zeros() >= self.halvings && self.records.len() < self.spans_max {
                let record = self.record(span, trace);
                self.records.push(record);
                self.trace_ids.insert(trace, span.trace_id);
            }
        }
    }

    fn record(&mut self, span: &Span, trace: u64) -> Record {
        let facts = SpanFacts::new(span, &mut self.names);
        let label = if facts
            .target
            .is_some_and(|target| target.kind == PartyKind::Database)
        {
            self.statement(span)
        } else {
            self.name(&labels::operation(span))
        };

        let scope = span.first_text(&[fields::SCOPE_NAME]);
        let mut modules = modules::values(span, self.by.as_ref());
        let mut is_in_layer = false;
        if let Some((files, file)) = self.file_modules.as_ref().zip(recorded::file(span)) {
            is_in_layer = files.is_in_layer(file);
            modules[modules::MODULE_SLOT] = files.module_of(file).map(|module| module.to_owned().into());
        }

        if span.kind == SpanKind::Internal
            && span.parent_id.is_some()
            && !scope.is_some_and(modules::is_library)
        {
            self.offer_attributes(span, facts.service);
        }
        if self.measured_costs.is_none() && span.parent_id.is_none() {
            self.measured_costs = MeasuredCosts::read(span);
        }
        self.is_recorded |= scope == Some(recorded::SCOPE);
        self.is_truncated |= span.parent_id.is_none() && recorded::is_truncated(span);
        self.is_sampled = self.is_sampled || (span.parent_id.is_none() && is_sampled(span));
        Record {
            trace,
            facts,
            label,
            modules: modules.map(|module| Some(self.name(&module?))),
            namespace: span
                .first_text(&["resource.service.namespace"])
                .map(|namespace| self.name(namespace)),
            server: facts
                .target
                .and_then(|_| labels::server(span))
                .map(|server| self.name(&server)),
            location: labels::location(span).map(|location| self.name(&location)),
            payload: recorded::payload(span),
            not_serializable: recorded::not_serializable(span).map(|what| self.name(what)),
            transaction: recorded::transaction(span),
            calls: recorded::calls(span),
            total_ns: recorded::total_ns(span),
            role: recorded::role(span),
            is_model_method: recorded::is_model_method(span),
            is_in_layer,
            unknown_protocol: recorded::unknown_protocol(span).map(|library| self.name(library)),
            is_background: recorded::is_background(span),
            is_cold: recorded::is_cold(span),
            matches: self.selection.matches(span),
            is_route: labels::is_route(span),
            is_library: scope.is_some_and(modules::is_library),
            is_probe: span.kind != SpanKind::Internal && is_probe(span, self.names.text(label)),
            has_injected_fault: span.text_attribute(fields::FAULT).is_some(),
            is_proxy: span.first_text(&["component"]) == Some("proxy")
                || self
                    .request
                    .proxies
                    .iter()
                    .any(|proxy| proxy == self.names.text(facts.service)),
            is_browser: labels::is_from_device(span),
            is_before_entrance: false,
        }
    }

    /// Returns the label of a statement, and notes its tables.
    fn statement(&mut self, span: &Span) -> Name {
        let hash = labels::statement_hash(span);
        if let Some(label) = self.statements.get(&hash) {
            return *label;
        }
        let (text, tables) = labels::statement(span);
        let label = self.name(&text);
        if self.names.text(label) != OTHER {
            self.tables.entry(label).or_insert(tables);
        }
        if self.statements.len() < NAMES_MAX {
            self.statements.insert(hash, label);
        }
        label
    }

    /// Returns the spans of each trace by their starts, once the set is complete.
    pub(super) fn traces(&self) -> impl Iterator<Item = &[Record]> {
        self.records.chunk_by(|a, b| a.trace == b.trace)
    }

    /// Returns true if the request makes one call of the repeated ones of an edge.
    pub(super) fn is_batched(&self, caller: Name, callee: Name) -> bool {
        self.batched.contains(&[caller, callee])
    }

    fn name(&mut self, text: &str) -> Name {
        if self.names.count() < NAMES_MAX {
            return self.names.add(text);
        }
        self.names.find(text).unwrap_or_else(|| self.names.add(OTHER))
    }

    /// Notes the attributes of a span that could name its module.
    fn offer_attributes(&mut self, span: &Span, service: Name) {
        for (key, value) in &span.attributes {
            let Value::Text(text) = value else { continue };
            if !text.starts_with(char::is_alphabetic)
                || NOT_MODULES.iter().any(|begin| key.starts_with(begin))
            {
                continue;
            }
            let keys = self.offered.entry(service).or_default();
            if keys.len() < OFFERED_MAX && !keys.contains_key(key.as_ref()) {
                keys.insert(key.to_string(), BTreeSet::new());
            }
            // One value beyond the limit marks an attribute with too many.
            if let Some(values) = keys
                .get_mut(key.as_ref())
                .filter(|values| values.len() <= OFFERED_MAX)
            {
                values.insert(self.names.add(text));
            }
        }
    }

    /// Returns service, key and values of the further attributes that divide a service into a few parts.
    pub(super) fn offered(&self) -> impl Iterator<Item = (Name, &str, &BTreeSet<Name>)> {
        let all = self
            .offered
            .iter()
            .flat_map(|(service, keys)| keys.iter().map(|(key, values)| (*service, key.as_str(), values)));
        all.filter(|(.., values)| (2..=OFFERED_MAX).contains(&values.len()))
    }
}

/// Returns true if the root of a trace has the mark of a sampler that drops traces: Jaeger's, or OpenTelemetry's.
fn is_sampled(root: &Span) -> bool {
    let value = |key: &str| {
        root.attributes
            .iter()
            .find(|(name, _)| name == key)
            .map(|(_, value)| value)
    };
    let is_all = matches!(value("sampler.param"), Some(Value::Int(1)))
        || value("sampler.param") == Some(&Value::Float(1.0));
    let by_jaeger = match root.text_attribute("sampler.type").map(AsRef::as_ref) {
        None | Some("const") => false,
        Some("probabilistic") => !is_all,
        Some(_) => true,
    };
    let state = root.text_attribute(fields::TRACE_STATE).map_or("", AsRef::as_ref);
    let mut thresholds = state
        .split([',', ';', '='])
        .filter_map(|part| part.strip_prefix("th:"));
    by_jaeger || thresholds.any(|threshold| threshold != "0")
}
