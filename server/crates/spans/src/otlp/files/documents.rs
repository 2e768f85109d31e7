//! `Documents`: reads the JSON documents of a trace file one after another, also from gzip and from protobuf.
//!
//! Promises: only the current document is in memory, so a file with one document per line can be large. A long list of
//! traces, resources or spans becomes several small documents. The first damage ends the file.

use std::collections::{HashMap, VecDeque};
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;

use cleave_common::text;
use cleave_protocol::file_kind::GZIP;
use flate2::bufread::MultiGzDecoder;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Deserializer;
use serde_json::value::RawValue;

use super::super::Error;
use super::protobuf::{Resource, is_protobuf};
use super::{PART_BYTES, unsupported};

const UTF8_MARK: &[u8] = "\u{feff}".as_bytes();
/// Minimum number of bytes that are read at once.
const READ_BYTES: usize = 4 << 20;
/// Maximum number of elements of a list.
const ELEMENTS_MAX: usize = 4 << 20;
/// Elements that are together shorter than this cannot be spans. They share an entry, which is larger than each of them.
const SMALL_BYTES: usize = 32;
/// Maximum number of long lists within each other: resources, scopes and spans.
const DEPTH_MAX: usize = 3;

/// One JSON document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    pub json: Vec<u8>,
    /// Line of the file in which it begins, or in which the list begins that it is a part of.
    pub line: usize,
}

/// Reason why the rest of a file cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// First line of that rest.
    pub line: usize,
    pub error: Error,
}

/// The documents of one file.
pub struct Documents {
    source: io::Take<Box<dyn Read + Send>>,
    bytes_max: u64,
    buffer: Vec<u8>,
    /// Start of the bytes in `buffer` that were not yet returned, and their line.
    start: usize,
    line: usize,
    /// True if the buffer has the end of the file.
    is_complete: bool,
    is_protobuf: bool,
    /// True after the first document in JSON.
    has_json: bool,
    /// The rests of long lists, the innermost last. They are still in the buffer.
    lists: Vec<LongList>,
}

impl std::fmt::Debug for Documents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Documents")
            .field("line", &self.line)
            .finish_non_exhaustive()
    }
}

impl Documents {
    /// Starts to read a file, which may have `bytes_max` bytes after decompression.
    pub fn open(file: Box<dyn Read + Send>, bytes_max: u64) -> Result<Self, Error> {
        let mut file = BufReader::new(file);
        let is_compressed = file.fill_buf().map_err(unreadable)?.starts_with(&GZIP);
        let source: Box<dyn Read + Send> =
            if is_compressed { Box::new(MultiGzDecoder::new(file)) } else { Box::new(file) };
        let mut documents = Self {
            source: source.take(bytes_max.saturating_add(1)),
            bytes_max,
            buffer: Vec::new(),
            start: 0,
            line: 1,
            is_complete: false,
            is_protobuf: false,
            has_json: false,
            lists: Vec::new(),
        };
        documents.fill()?;
        documents.is_protobuf = is_protobuf(&documents.buffer);
        if documents.is_protobuf {
            return Ok(documents);
        }

        unsupported::check_kind(&documents.buffer)?;
        // JSON begins with an ASCII character. UTF-8 goes to the parser as it is, so that it need not fit into memory.
        if documents.buffer.starts_with(UTF8_MARK) {
            documents.start = UTF8_MARK.len();
        } else if !documents.buffer.first().is_none_or(u8::is_ascii) {
            while !documents.is_complete {
                documents.fill()?;
            }
            let text = text::decode(&documents.buffer).map_err(|error| Error::File(error.to_string()))?;
            documents.buffer = text.into_bytes();
        }
        Ok(documents)
    }

    /// Skips the rest of the file.
    pub fn stop(&mut self) {
        (self.buffer, self.start, self.is_complete, self.lists) = (Vec::new(), 0, true, Vec::new());
    }

    /// Reads more bytes: as many as there are, so that a long document is parsed only a few times.
    fn fill(&mut self) -> Result<(), Error> {
        self.buffer.drain(..std::mem::take(&mut self.start));
        let wanted = self.buffer.len().max(READ_BYTES);
        let read = self
            .source
            .by_ref()
            .take(wanted as u64)
            .read_to_end(&mut self.buffer);
        self.is_complete = read.map_err(unreadable)? < wanted;
        if self.source.limit() == 0 {
            let limit = self.bytes_max >> 20;
            return Err(Error::File(format!(
                "the file has more than {limit} MiB of JSON; split it"
            )));
        }
        Ok(())
    }

    /// Moves the start forward.
    fn advance(&mut self, bytes: usize) {
        let passed = &self.buffer[self.start..self.start + bytes];
        self.line += passed.iter().filter(|byte| **byte == b'\n').count();
        self.start += bytes;
    }

    /// Returns the next document of the long lists, if any is left.
    fn next_of_lists(&mut self) -> Result<Option<Document>, Error> {
        loop {
            let may_nest = self.lists.len() < DEPTH_MAX;
            let Some(list) = self.lists.last_mut() else {
                return Ok(None);
            };
            if may_nest && let Some(inner) = list.take_inner(&self.buffer)? {
                self.lists.push(inner);
            } else if let Some(document) = list.next_document(&self.buffer) {
                return Ok(Some(document));
            } else {
                self.lists.pop();
            }
        }
    }

    fn next_of_protobuf(&mut self) -> Result<Option<Document>, Error> {
        loop {
            let rest = &self.buffer[self.start..];
            let resource = Resource::first(rest);
            if let Some(resource) = resource.as_ref().filter(|resource| resource.end <= rest.len()) {
                let json = resource.to_json(rest)?;
                self.start += resource.end;
                return Ok(Some(Document {
                    json,
                    line: self.line,
                }));
            }

            if self.is_complete && rest.is_empty() {
                return Ok(None);
            }
            if self.is_complete || (resource.is_none() && rest.len() >= READ_BYTES) {
                return Err(Error::File(
                    "its protobuf is cut off or damaged; export it again".to_owned(),
                ));
            }
            self.fill()?;
        }
    }

    fn read_next(&mut self) -> Result<Option<Document>, Error> {
        if self.is_protobuf {
            return self.next_of_protobuf();
        }

        loop {
            if let Some(document) = self.next_of_lists()? {
                return Ok(Some(document));
            }
            // A file that is truncated while a collector writes to it begins with NUL bytes.
            let is_blank = |byte: &&u8| byte.is_ascii_whitespace() || **byte == 0;
            self.advance(self.buffer[self.start..].iter().take_while(is_blank).count());
            let rest = &self.buffer[self.start..];
            let mut stream = Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
            // The parser reports a number that is cut off as invalid.
            let is_cut = |error: &serde_json::Error| {
                error.is_eof() || rest.last().is_some_and(|last| b"+-.eE".contains(last))
            };
            let json = match stream.next() {
                Some(Ok(IgnoredAny)) => &rest[..stream.byte_offset()],
                None if self.is_complete => return Ok(None),
                Some(Err(error)) if self.is_complete || !is_cut(&error) => {
                    let invalid = || Error::File(format!("the file is not valid JSON: {error}"));
                    // After the first document, other text is a damage.
                    let other = || unsupported::other_text(rest).filter(|_| !self.has_json);
                    return Err(unsupported::unsupported_text(rest)
                        .or_else(other)
                        .unwrap_or_else(invalid));
                }
                None | Some(Err(_)) => {
                    self.fill()?;
                    continue;
                }
            };
            self.has_json = true;
            let length = json.len();
            let line = self.line;
            if length > PART_BYTES {
                self.lists.extend(LongList::find(json, &self.buffer, line)?);
            }
            let document = self.lists.is_empty().then(|| Document {
                json: json.to_vec(),
                line,
            });
            self.advance(length);
            if document.is_some() {
                return Ok(document);
            }
        }
    }
}

impl Iterator for Documents {
    type Item = Result<Document, Damage>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.read_next().map_err(|error| {
            self.stop();
            Damage {
                line: self.line,
                error,
            }
        });
        next.transpose()
    }
}

fn unreadable(error: io::Error) -> Error {
    Error::File(format!("the file cannot be read: {error}"))
}

/// The list of a long document.
struct LongList {
    /// Text before and after the elements.
    frame: (Vec<u8>, Vec<u8>),
    /// The elements in the buffer. Those with the same number stay in one document.
    elements: VecDeque<(usize, Range<usize>)>,
    line: usize,
}

/// The fields of Jaeger and of OTLP that have such a list.
#[derive(Deserialize)]
struct Lists<'a> {
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    #[serde(borrow, rename = "resourceSpans", alias = "batches")]
    resources: Option<&'a RawValue>,
    /// The wrapper of an answer of Jaeger or Tempo.
    #[serde(borrow, alias = "trace")]
    result: Option<Box<Lists<'a>>>,
}

/// A resource or a scope of OTLP.
#[derive(Deserialize)]
struct Group<'a> {
    #[serde(borrow, alias = "scopeSpans", alias = "instrumentationLibrarySpans")]
    spans: &'a RawValue,
    /// Only a trace of Jaeger has it. That stays whole.
    processes: Option<IgnoredAny>,
}

/// A span of Zipkin. Those of one trace are read together, to separate their shared ids.
#[derive(Deserialize)]
struct ZipkinSpan<'a> {
    #[serde(rename = "traceId")]
    trace_id: &'a str,
}

impl LongList {
    /// Returns the list of a document, if it has one. The document is valid JSON, and a part of `buffer`.
    fn find(json: &[u8], buffer: &[u8], line: usize) -> Result<Option<Self>, Error> {
        let is_zipkin = json.starts_with(b"[");
        let lists = (!is_zipkin)
            .then(|| serde_json::from_slice::<Lists<'_>>(json).ok())
            .flatten()
            .map(|mut lists| lists.result.take().map_or(lists, |inner| *inner));
        let (before, list, after) = match lists {
            Some(Lists { data: Some(list), .. }) => ("{\"data\":[", list.get().as_bytes(), "]}"),
            Some(Lists {
                resources: Some(list),
                ..
            }) => ("{\"resourceSpans\":[", list.get().as_bytes(), "]}"),
            Some(_) => return Self::of_group(json, &Default::default(), buffer, line),
            None => ("[", json, "]"),
        };
        Self::new((before.into(), after.into()), list, buffer, line)
    }

    /// Returns the list of a resource or a scope. Each of its documents repeats the other fields, within `outer`.
    fn of_group(
        json: &[u8],
        outer: &(Vec<u8>, Vec<u8>),
        buffer: &[u8],
        line: usize,
    ) -> Result<Option<Self>, Error> {
        let list = match serde_json::from_slice(json) {
            Ok(Group {
                spans,
                processes: None,
            }) if json.trim_ascii_start().starts_with(b"{") => spans.get().as_bytes(),
            _ => return Ok(None),
        };
        // Repeating a long frame would multiply the size of the file.
        if outer.0.len() + outer.1.len() + json.len() - list.len() > PART_BYTES / 2 {
            return Ok(None);
        }
        let start = list.as_ptr().addr() - json.as_ptr().addr();
        let before = [&outer.0, &json[..=start]].concat();
        let after = [&json[start + list.len() - 1..], &outer.1].concat();
        Self::new((before, after), list, buffer, line)
    }

    fn new(
        frame: (Vec<u8>, Vec<u8>),
        list: &[u8],
        buffer: &[u8],
        line: usize,
    ) -> Result<Option<Self>, Error> {
        let is_zipkin = frame.0 == b"[";
        let Some(mut rest) = list.strip_prefix(b"[") else {
            return Ok(None);
        };
        let mut elements: Vec<(usize, Range<usize>)> = Vec::new();
        let mut traces = HashMap::new();
        loop {
            let mut stream = Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
            let Some(Ok(IgnoredAny)) = stream.next() else {
                break;
            };
            if elements.len() >= ELEMENTS_MAX {
                return Err(Error::File(format!(
                    "a list has more than {ELEMENTS_MAX} elements; split the file"
                )));
            }
            let (element, after) = rest.split_at(stream.byte_offset());
            let span = is_zipkin.then(|| serde_json::from_slice::<ZipkinSpan<'_>>(element).ok());
            let own = elements.len();
            let group = span
                .flatten()
                .map_or(own, |span| *traces.entry(span.trace_id).or_insert(own));
            let start = element.as_ptr().addr() - buffer.as_ptr().addr();
            match elements.last_mut() {
                Some((_, last)) if start + element.len() - last.start < SMALL_BYTES => {
                    last.end = start + element.len()
                }
                _ => elements.push((group, start..start + element.len())),
            }
            // Skips the comma, or the end of the list.
            rest = after.trim_ascii_start().get(1..).unwrap_or_default();
        }
        elements.sort_by_key(|(group, _)| *group);
        Ok((!elements.is_empty()).then(|| Self {
            frame,
            elements: elements.into(),
            line,
        }))
    }

    /// Removes the next element and returns its list, if it is a long resource or scope.
    fn take_inner(&mut self, buffer: &[u8]) -> Result<Option<Self>, Error> {
        let Some((_, element)) = self
            .elements
            .front()
            .filter(|(_, element)| element.len() > PART_BYTES)
        else {
            return Ok(None);
        };
        let inner = Self::of_group(&buffer[element.clone()], &self.frame, buffer, self.line)?;
        if inner.is_some() {
            self.elements.pop_front();
        }
        Ok(inner)
    }

    fn next_document(&mut self, buffer: &[u8]) -> Option<Document> {
        let mut json = self.frame.0.clone();
        loop {
            let (group, element) = self.elements.pop_front()?;
            json.extend_from_slice(&buffer[element]);
            let is_continued = |(next, element): &(usize, Range<usize>)| {
                *next == group || (json.len() < PART_BYTES && element.len() <= PART_BYTES)
            };
            if !self.elements.front().is_some_and(is_continued) {
                json.extend_from_slice(&self.frame.1);
                return Some(Document {
                    json,
                    line: self.line,
                });
            }
            json.push(b',');
        }
    }
}
