//! `Head` of a block: the columns of its spans, and the names that they refer to.
//!
//! Format: `version · spans · names · columns`. [`Columns`] defines order and encoding of the columns.

use std::ops::Deref;

use cleave_protocol::Span;

use super::BLOCK_SPANS_MAX;
use super::bytes::{CorruptBlock, Dictionary, Reader, put_varint};
use super::columns::{Columns, StringIds};

pub(super) const PART: &str = "its head";

/// Columns of a block. The column `name` has indices in `names`.
#[derive(Debug)]
pub(crate) struct Head<'a> {
    pub(crate) names: Vec<&'a str>,
    columns: Columns,
}

impl Deref for Head<'_> {
    type Target = Columns;

    fn deref(&self) -> &Columns {
        &self.columns
    }
}

pub(super) fn pack(spans: &[(&Span, StringIds)]) -> Vec<u8> {
    let mut names = Dictionary::default();
    let mut columns = Vec::with_capacity(spans.len() * 36);
    Columns::encode(spans, &mut names, &mut columns);
    let mut out = Vec::with_capacity(256 + columns.len());
    out.push(Columns::VERSION);
    put_varint(&mut out, spans.len() as u64);
    names.encode(&mut out);
    out.extend(columns);
    out
}

impl<'a> Head<'a> {
    /// Reads a head.
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Self, CorruptBlock> {
        let mut from = Reader::new(bytes, PART);
        let version = from.byte()?;
        if !(1..=Columns::VERSION).contains(&version) {
            return Err(from.corrupt("has an unsupported version"));
        }
        let spans = from.count()?;
        if spans > BLOCK_SPANS_MAX {
            return Err(from.corrupt("has too many spans"));
        }
        let names = from.strings()?;
        let columns = Columns::decode(&mut from, version, spans)?;
        from.expect_end()?;
        if columns.name.iter().any(|name| *name as usize >= names.len()) {
            return Err(from.corrupt("has an invalid name index"));
        }
        match columns.find_fault() {
            Some(fault) => Err(from.corrupt(fault)),
            None => Ok(Self { names, columns }),
        }
    }
}
