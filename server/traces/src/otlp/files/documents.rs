//! `Documents`: reads the JSON documents of a trace file one after another, also from gzip.
//!
//! Promises: only the current document is in memory, so a file with one document per line can be large. A long list of
//! traces, resources or spans becomes several small documents. The first damage ends the file.

use std::collections::{HashMap, VecDeque};
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;

use flate2::bufread::MultiGzDecoder;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Deserializer;
use serde_json::value::RawValue;

use super::super::Error;
use super::{PART_BYTES, text, unsupported};

/// First bytes of a gzip file.
const GZIP: [u8; 2] = [0x1f, 0x8b];
/// Minimum number of bytes that are read at once.
const READ_BYTES: usize = 4 << 20;
/// Maximum number of elements of a list.
const ELEMENTS_MAX: usize = 4 << 20;
/// Elements that are together shorter than this cannot be spans. They share an entry, which is larger than each of them.
const SMALL_BYTES: usize = 32;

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
    /// The rest of a long list. It is still in the buffer.
    list: Option<LongList>,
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
            list: None,
        };
        documents.fill()?;
        if text::is_wide(&documents.buffer) {
            while !documents.is_complete {
                documents.fill()?;
            }
            documents.buffer = text::to_utf8(&documents.buffer)?.into_owned();
        } else if documents.buffer.starts_with(text::UTF8_MARK) {
            documents.start = text::UTF8_MARK.len();
        }
        Ok(documents)
    }

    /// Skips the rest of the file.
    pub fn stop(&mut self) {
        (self.buffer, self.start, self.is_complete, self.list) = (Vec::new(), 0, true, None);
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

    fn read_next(&mut self) -> Result<Option<Document>, Error> {
        loop {
            if let Some(document) = self
                .list
                .as_mut()
                .and_then(|list| list.next_document(&self.buffer))
            {
                return Ok(Some(document));
            }
            let rest = &self.buffer[self.start..];
            self.advance(rest.len() - rest.trim_ascii_start().len());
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
                    return Err(unsupported::unsupported_text(rest).unwrap_or_else(invalid));
                }
                None | Some(Err(_)) => {
                    self.fill()?;
                    continue;
                }
            };
            let length = json.len();
            let line = self.line;
            self.list = if length > PART_BYTES {
                LongList::find(json, &self.buffer, line)?
            } else {
                None
            };
            let document = self.list.is_none().then(|| Document {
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
    frame: (&'static str, &'static str),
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
        let lists = (!is_zipkin).then(|| serde_json::from_slice::<Lists<'_>>(json).ok());
        let (frame, list) = match lists.flatten() {
            Some(Lists { data: Some(list), .. }) => (("{\"data\":[", "]}"), list.get().as_bytes()),
            Some(Lists {
                resources: Some(list),
                ..
            }) => (("{\"resourceSpans\":[", "]}"), list.get().as_bytes()),
            _ => (("[", "]"), json),
        };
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

    fn next_document(&mut self, buffer: &[u8]) -> Option<Document> {
        let mut json = self.frame.0.as_bytes().to_vec();
        loop {
            let (group, element) = self.elements.pop_front()?;
            json.extend_from_slice(&buffer[element]);
            let is_continued = |(next, _): &(usize, _)| *next == group || json.len() < PART_BYTES;
            if !self.elements.front().is_some_and(is_continued) {
                json.extend_from_slice(self.frame.1.as_bytes());
                return Some(Document {
                    json,
                    line: self.line,
                });
            }
            json.push(b',');
        }
    }
}
