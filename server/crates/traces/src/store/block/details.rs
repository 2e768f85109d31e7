//! Details of a block: the data that only views of single spans need.
//!
//! Format: `texts · length of each span's record · records`. The flags in the head say which parts a record has: code
//! and message of a failure; attributes as key and value; log lines as time after the span's start, level and message;
//! the link; the stages. Texts are indices in the dictionary of the block.

use std::sync::Arc;

use cleave_call::telemetry::fields;
use cleave_protocol::span::{Attribute, Link, Log, Stages, Value};
use cleave_protocol::{ErrorCode, HandlerName, NodeName, Span, SpanId, SpanStatus, TraceId};
use cleave_spans::stages;
use rustc_hash::FxHashMap;

use super::StringIds;
use super::bytes::{CorruptBlock, Dictionary, Reader, put_signed_varint, put_varint};
use super::columns::flag;
use super::head::Head;

const PART: &str = "its details section";

const TEXT: u8 = 0;
const INT: u8 = 1;
const FLOAT: u8 = 2;
const FALSE: u8 = 3;
const TRUE: u8 = 4;

/// Returns true if the value of an attribute is in the string table and therefore stored in the head.
pub(super) fn is_interned((key, value): &Attribute) -> bool {
    matches!(value, Value::Text(_)) && [fields::EDGE, fields::PLACEMENT].contains(&key.as_ref())
}

pub(super) fn pack(spans: &[(&Span, StringIds)]) -> Vec<u8> {
    let mut texts = Dictionary::default();
    let mut records = Vec::with_capacity(spans.len() * 40);
    let mut lengths = Vec::with_capacity(spans.len());
    for (span, _) in spans {
        let before = records.len();
        put_record(&mut records, span, &mut texts);
        put_varint(&mut lengths, (records.len() - before) as u64);
    }
    let mut out = Vec::with_capacity(256 + lengths.len() + records.len());
    texts.encode(&mut out);
    out.extend(lengths);
    out.extend(records);
    out
}

fn put_record<'a>(out: &mut Vec<u8>, span: &'a Span, texts: &mut Dictionary<'a>) {
    if let SpanStatus::Failed { code, message } = &span.status {
        put_varint(out, *code as u64);
        put_varint(out, texts.intern(message));
    }
    let attributes = span.attributes.iter().filter(|attribute| !is_interned(attribute));
    let count = attributes.clone().count();
    if count > 0 {
        put_varint(out, count as u64);
        for (key, value) in attributes {
            put_varint(out, texts.intern(key));
            match value {
                Value::Text(text) => {
                    out.push(TEXT);
                    put_varint(out, texts.intern(text));
                }
                Value::Int(number) => {
                    out.push(INT);
                    put_signed_varint(out, *number);
                }
                Value::Float(number) => {
                    out.push(FLOAT);
                    out.extend_from_slice(&number.to_bits().to_le_bytes());
                }
                Value::Bool(is_so) => out.push(if *is_so { TRUE } else { FALSE }),
            }
        }
    }
    if !span.logs.is_empty() {
        put_varint(out, span.logs.len() as u64);
        for log in &span.logs {
            put_signed_varint(out, log.unix_ns.wrapping_sub(span.start_unix_ns).cast_signed());
            put_varint(out, texts.intern(&log.level));
            put_varint(out, texts.intern(&log.message));
        }
    }
    if let Some(link) = span.link {
        out.extend_from_slice(&link.trace_id.0.to_le_bytes());
        out.extend_from_slice(&link.span_id.0.to_le_bytes());
    }
    if let Some((caller, callee)) = span.stages.as_ref().map(stages::to_lists) {
        caller
            .into_iter()
            .flatten()
            .chain(callee)
            .for_each(|ns| put_varint(out, ns));
    }
}

/// An attribute value. Texts are indices in the dictionary of the block.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum PackedValue {
    Text(u32),
    Int(i64),
    Float(f64),
    Bool(bool),
}

/// Record of one span. Texts are valid indices in [`Details::texts`].
#[derive(Debug, Default)]
pub(crate) struct Record {
    /// Code and message of the failure.
    pub(crate) failure: Option<(u16, u32)>,
    /// Keys and values.
    pub(crate) attributes: Vec<(u32, PackedValue)>,
    /// Time, level and message.
    pub(crate) logs: Vec<(u64, u32, u32)>,
    pub(crate) link: Option<Link>,
    pub(crate) stages: Option<Stages>,
}

/// Decoder of the details of a block.
#[derive(Debug)]
pub(crate) struct Details<'a> {
    pub(crate) texts: Vec<&'a str>,
    records: Vec<&'a [u8]>,
}

impl<'a> Details<'a> {
    /// Reads the details of a block with this many spans.
    pub(crate) fn read(bytes: &'a [u8], spans: usize) -> Result<Self, CorruptBlock> {
        let mut from = Reader::new(bytes, PART);
        let texts = from.strings()?;
        let mut lengths: Vec<u32> = Vec::new();
        for _ in 0..spans {
            lengths.push(from.number()?);
        }
        let mut records = Vec::with_capacity(lengths.len());
        for length in lengths {
            records.push(from.take(length as usize)?);
        }
        from.expect_end()?;
        Ok(Self { texts, records })
    }

    /// Reads the record of a span.
    pub(crate) fn read_record(
        &self,
        head: &Head<'_>,
        at: usize,
        into: &mut Record,
    ) -> Result<(), CorruptBlock> {
        let record = self
            .records
            .get(at)
            .filter(|_| at < head.len())
            .ok_or(CorruptBlock {
                part: PART,
                fault: "lacks the record of a span",
            })?;
        let mut from = Reader::new(record, PART);
        let flags = head.flags[at];
        into.failure = None;
        into.attributes.clear();
        into.logs.clear();
        if head.has_failed(at) {
            let code = u16::try_from(from.varint()?).unwrap_or(u16::MAX);
            into.failure = Some((code, self.read_text_index(&mut from)?));
        }
        if flags & flag::ATTRIBUTES != 0 {
            for _ in 0..from.count()? {
                let key = self.read_text_index(&mut from)?;
                into.attributes.push((key, self.read_value(&mut from)?));
            }
        }
        if flags & flag::LOGS != 0 {
            for _ in 0..from.count()? {
                let unix_ns = head.start_ns[at].wrapping_add(from.signed_varint()?.cast_unsigned());
                let level = self.read_text_index(&mut from)?;
                into.logs.push((unix_ns, level, self.read_text_index(&mut from)?));
            }
        }
        into.link = read_link(&mut from, flags)?;
        into.stages = read_stages(&mut from, flags)?;
        from.expect_end()
    }

    /// Reads a complete span.
    pub(crate) fn read_span(
        &self,
        head: &Head<'_>,
        at: usize,
        resolver: &mut NameResolver<'_>,
    ) -> Result<Span, CorruptBlock> {
        let mut record = Record::default();
        // Fails if the index is out of range, so the columns below can be indexed.
        self.read_record(head, at, &mut record)?;
        let flags = head.flags[at];
        let mut attributes = Vec::with_capacity(record.attributes.len() + 2);
        for (string_id, key) in [
            (head.edge[at], fields::EDGE),
            (head.placement[at], fields::PLACEMENT),
        ] {
            if string_id != 0 {
                attributes.push((key.into(), Value::Text(resolver.text(string_id)?)));
            }
        }
        for (key, value) in &record.attributes {
            let value = match value {
                PackedValue::Text(index) => Value::Text(self.texts[*index as usize].into()),
                PackedValue::Int(number) => Value::Int(*number),
                PackedValue::Float(number) => Value::Float(*number),
                PackedValue::Bool(is_so) => Value::Bool(*is_so),
            };
            attributes.push((self.texts[*key as usize].to_owned().into(), value));
        }
        let logs = record.logs.iter().map(|(unix_ns, level, message)| Log {
            unix_ns: *unix_ns,
            level: self.texts[*level as usize].into(),
            message: self.texts[*message as usize].to_owned(),
        });
        let status = match (head.status(at), record.failure) {
            (_, Some((code, message))) => SpanStatus::Failed {
                code: ErrorCode::from_number(code),
                message: self.texts[message as usize].to_owned(),
            },
            (1, None) => SpanStatus::Err,
            (_, None) => SpanStatus::Ok,
        };
        Ok(Span {
            trace_id: resolver.trace_id,
            span_id: SpanId(head.id[at]),
            parent_id: (head.parent[at] != 0).then(|| SpanId(head.parent[at])),
            kind: head.kind(at),
            handler: resolver.handler(head.handler[at])?,
            node: resolver.node(head.node[at])?,
            name: resolver.name(head.names[head.name[at] as usize]),
            start_unix_ns: head.start_ns[at],
            duration_ns: head.duration_ns[at],
            status,
            peer: match head.peer[at] {
                0 => None,
                string_id => Some(resolver.handler(string_id)?),
            },
            transport: head.transport(at),
            cold: (flags & flag::HAS_COLD != 0).then_some(flags & flag::COLD != 0),
            stages: record.stages,
            link: record.link,
            attributes,
            logs: logs.collect(),
        })
    }

    fn read_text_index(&self, from: &mut Reader<'_>) -> Result<u32, CorruptBlock> {
        let index: u32 = from.number()?;
        if (index as usize) < self.texts.len() {
            Ok(index)
        } else {
            Err(from.corrupt("has an invalid text index"))
        }
    }

    fn read_value(&self, from: &mut Reader<'_>) -> Result<PackedValue, CorruptBlock> {
        Ok(match from.byte()? {
            TEXT => PackedValue::Text(self.read_text_index(from)?),
            INT => PackedValue::Int(from.signed_varint()?),
            FLOAT => PackedValue::Float(f64::from_le_bytes(from.array()?)),
            FALSE => PackedValue::Bool(false),
            TRUE => PackedValue::Bool(true),
            _ => return Err(from.corrupt("has an unknown kind of value")),
        })
    }
}

fn read_link(from: &mut Reader<'_>, flags: u8) -> Result<Option<Link>, CorruptBlock> {
    if flags & flag::LINK == 0 {
        return Ok(None);
    }
    Ok(Some(Link {
        trace_id: TraceId(u128::from_le_bytes(from.array()?)),
        span_id: SpanId(u64::from_le_bytes(from.array()?)),
    }))
}

fn read_stages(from: &mut Reader<'_>, flags: u8) -> Result<Option<Stages>, CorruptBlock> {
    if flags & (flag::CALLER | flag::CALLEE) == 0 {
        return Ok(None);
    }
    let caller = (flags & flag::CALLER != 0).then(|| from.varints()).transpose()?;
    Ok(Some(stages::from_lists(caller, from.varints()?)))
}

/// Resolves the string ids of one trace. Each name is created once and then shared.
pub(crate) struct NameResolver<'a> {
    trace_id: TraceId,
    resolve: &'a (dyn Fn(u32) -> Option<Arc<str>> + Sync),
    handlers: FxHashMap<u32, HandlerName>,
    nodes: FxHashMap<u32, NodeName>,
    names: FxHashMap<String, Arc<str>>,
}

impl<'a> NameResolver<'a> {
    /// Creates a resolver for the spans of a trace.
    pub(crate) fn new(trace_id: TraceId, resolve: &'a (dyn Fn(u32) -> Option<Arc<str>> + Sync)) -> Self {
        Self {
            trace_id,
            resolve,
            handlers: FxHashMap::default(),
            nodes: FxHashMap::default(),
            names: FxHashMap::default(),
        }
    }

    fn text(&self, string_id: u32) -> Result<Arc<str>, CorruptBlock> {
        (self.resolve)(string_id).ok_or(CorruptBlock {
            part: super::head::PART,
            fault: "has an unknown string id",
        })
    }

    fn handler(&mut self, string_id: u32) -> Result<HandlerName, CorruptBlock> {
        if let Some(known) = self.handlers.get(&string_id) {
            return Ok(known.clone());
        }
        let name = HandlerName::parse_traced(&self.text(string_id)?).map_err(|_| CorruptBlock {
            part: super::head::PART,
            fault: "has an invalid handler name",
        })?;
        self.handlers.insert(string_id, name.clone());
        Ok(name)
    }

    fn node(&mut self, string_id: u32) -> Result<NodeName, CorruptBlock> {
        if let Some(known) = self.nodes.get(&string_id) {
            return Ok(known.clone());
        }
        let name = NodeName::parse(&self.text(string_id)?).map_err(|_| CorruptBlock {
            part: super::head::PART,
            fault: "has an invalid node name",
        })?;
        self.nodes.insert(string_id, name.clone());
        Ok(name)
    }

    fn name(&mut self, text: &str) -> Arc<str> {
        if let Some(known) = self.names.get(text) {
            return Arc::clone(known);
        }
        let name: Arc<str> = text.into();
        // A trace can have as many names as spans. The cache only saves memory, so it can be limited.
        if self.names.len() < 4_096 {
            self.names.insert(text.to_owned(), Arc::clone(&name));
        }
        name
    }
}
