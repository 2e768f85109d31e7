//! Finds the files and lines of instructions in the DWARF of a component's modules.
//!
//! DWARF is foreign input. It is read without recursion and until a deadline, and what is damaged gives no place.

use std::convert::Infallible;
use std::ops::Range;
use std::time::Instant;

use cleave_protocol::debug_addresses::{self, original_address};
use gimli::{AttributeValue, EndianSlice, LittleEndian, constants};
use rustc_hash::FxHashMap;
use wasmparser::{Parser, Payload};

use crate::names::{demangle, path_end};

/// Most inlined functions at one instruction.
const INLINED_MAX: usize = 32;
/// Most references that are followed to the name of an inlined function.
const REFERENCES_MAX: usize = 4;

type Reader<'c> = EndianSlice<'c, LittleEndian>;
type Unit<'u, 'c> = gimli::UnitRef<'u, Reader<'c>>;
type Entry<'c> = gimli::DebuggingInformationEntry<Reader<'c>>;

/// The place of an instruction in one function of the source code.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Place {
    /// The name of the function, if the compiler has inlined it.
    pub(crate) inlined: Option<String>,
    /// File and line: `src/lib.rs:9`.
    pub(crate) line: Option<String>,
}

/// The places of instructions, by their offsets in the component. The innermost function comes first.
pub type Places = FxHashMap<usize, Vec<Place>>;

/// The sections of a core module.
#[derive(Default)]
struct Module<'c> {
    code: Range<u64>,
    debug: FxHashMap<&'c str, &'c [u8]>,
    /// Set if Cleave has moved the code.
    addresses: Option<&'c [u8]>,
}

/// An instruction whose places are searched.
struct Search {
    offset: usize,
    /// DWARF counts from the start of the code section.
    address: u64,
    line: Option<String>,
    /// The inlined functions, each with the line of its call. The outermost comes first.
    calls: Vec<(String, Option<String>)>,
}

/// Returns the places of the instructions at these offsets, as far as they are known.
pub fn find_places(component: &[u8], offsets: &[usize], deadline: Instant) -> Places {
    let mut places = Places::default();
    let mut module = Module::default();
    for payload in Parser::new(0).parse_all(component).map_while(Result::ok) {
        match payload {
            Payload::Version { .. } => module = Module::default(),
            Payload::CodeSectionStart { unchecked_range, .. } => module.code = unchecked_range,
            Payload::CustomSection(section) if section.name().starts_with(".debug_") => {
                module.debug.insert(section.name(), section.data());
            }
            Payload::CustomSection(section) if section.name() == debug_addresses::SECTION => {
                module.addresses = Some(section.data())
            }
            Payload::End(_) => std::mem::take(&mut module).add_places(offsets, deadline, &mut places),
            _ => {}
        }
    }
    places
}

impl<'c> Module<'c> {
    fn add_places(&self, offsets: &[usize], deadline: Instant, places: &mut Places) {
        let mut open = Vec::from_iter(offsets.iter().filter_map(|offset| self.search(*offset)));
        let Ok(dwarf) = gimli::Dwarf::load(|id| Ok::<_, Infallible>(self.section(id)));

        let mut headers = dwarf.units();
        while !open.is_empty()
            && Instant::now() < deadline
            && let Ok(Some(header)) = headers.next()
        {
            let Ok(unit) = dwarf.unit(header) else { continue };
            let unit = unit.unit_ref(&dwarf);
            let ranges = live_ranges(unit.unit_ranges());
            let mut searches = Vec::from_iter(open.extract_if(.., |search| search.is_in(&ranges)));
            if searches.is_empty() {
                continue;
            }

            // Without the inlined functions, a line could belong to another function than its frame names.
            if find_lines(unit, &mut searches).is_ok() && find_calls(unit, &mut searches, deadline).is_some()
            {
                places.extend(
                    searches
                        .into_iter()
                        .map(|search| (search.offset, search.into_places())),
                );
            }
        }
    }

    /// Returns the search for an instruction, if it is in the code that the DWARF describes.
    fn search(&self, offset: usize) -> Option<Search> {
        let address = Some(offset as u64).filter(|at| self.code.contains(at))? - self.code.start;
        Some(Search {
            offset,
            address: self
                .addresses
                .map_or(Some(address), |moved| original_address(moved, address))?,
            line: None,
            calls: Vec::new(),
        })
    }

    fn section(&self, id: gimli::SectionId) -> Reader<'c> {
        let bytes = self.debug.get(id.name()).copied().unwrap_or_default();
        EndianSlice::new(bytes, LittleEndian)
    }
}

impl Search {
    fn is_in(&self, ranges: &[Range<u64>]) -> bool {
        ranges.iter().any(|range| range.contains(&self.address))
    }

    fn into_places(self) -> Vec<Place> {
        let mut line = self.line;
        let mut places = Vec::new();
        for (function, line_of_call) in self.calls.into_iter().rev() {
            places.push(Place {
                inlined: Some(function),
                line: std::mem::replace(&mut line, line_of_call),
            });
        }
        places.push(Place { inlined: None, line });
        places
    }
}

/// Leaves out the ranges at address 0, which is where some linkers put the functions that they have removed.
fn live_ranges(ranges: gimli::Result<gimli::RangeIter<Reader<'_>>>) -> Vec<Range<u64>> {
    let mut live = Vec::new();
    let Ok(mut ranges) = ranges else { return live };
    while let Ok(Some(range)) = ranges.next() {
        live.extend((range.begin > 0).then_some(range.begin..range.end));
    }
    live
}

/// A row of the line table holds until the next one.
fn find_lines(unit: Unit<'_, '_>, searches: &mut [Search]) -> gimli::Result<()> {
    let Some(program) = unit.line_program.clone() else {
        return Ok(());
    };
    let mut rows = program.rows();
    let mut previous: Option<gimli::LineRow> = None;
    let mut is_live = false;
    while let Some((_, row)) = rows.next_row()? {
        match previous {
            None => is_live = row.address() > 0,
            Some(previous) if is_live => {
                let range = previous.address()..row.address();
                for search in searches
                    .iter_mut()
                    .filter(|search| range.contains(&search.address))
                {
                    search.line =
                        file_and_line(unit, previous.file_index(), previous.line().map_or(0, u64::from));
                }
            }
            Some(_) => {}
        }
        previous = (!row.end_sequence()).then_some(*row);
    }
    Ok(())
}

/// Returns `None` if the entries are damaged, or at the deadline.
fn find_calls(unit: Unit<'_, '_>, searches: &mut [Search], deadline: Instant) -> Option<()> {
    let mut entries = unit.entries();
    while let Some(entry) = entries.next_dfs().ok()? {
        if Instant::now() >= deadline {
            return None;
        }
        if entry.tag() != constants::DW_TAG_inlined_subroutine {
            continue;
        }

        let ranges = live_ranges(unit.die_ranges(entry));
        let number = |name| match entry.attr_value(name)? {
            AttributeValue::FileIndex(index) => Some(index),
            other => other.udata_value(),
        };
        for search in searches.iter_mut() {
            if search.is_in(&ranges) && search.calls.len() < INLINED_MAX {
                let call = number(constants::DW_AT_call_file).zip(number(constants::DW_AT_call_line));
                let name = function_name(unit, entry, REFERENCES_MAX);
                search.calls.push((
                    name.unwrap_or_else(|| "an inlined function".to_owned()),
                    call.and_then(|(file, line)| file_and_line(unit, file, line)),
                ));
            }
        }
    }
    Some(())
}

/// The name is in the entry, or in a declaration that it refers to. Only the symbol has its module or namespace.
fn function_name<'c>(unit: Unit<'_, 'c>, entry: &Entry<'c>, references_left: usize) -> Option<String> {
    let first_of = |names: [gimli::DwAt; 2]| names.into_iter().find_map(|name| entry.attr_value(name));
    if let Some(name) = first_of([constants::DW_AT_linkage_name, constants::DW_AT_name]) {
        return Some(demangle(&unit.attr_string(name).ok()?.to_string_lossy()));
    }

    let references_left = references_left.checked_sub(1)?;
    match first_of([constants::DW_AT_abstract_origin, constants::DW_AT_specification])? {
        AttributeValue::UnitRef(offset) => function_name(unit, &unit.entry(offset).ok()?, references_left),
        // Optimization at link time inlines functions of other units.
        AttributeValue::DebugInfoRef(offset) => {
            let mut headers = unit.dwarf.units();
            let mut headers = std::iter::from_fn(|| headers.next().ok()?);
            let (offset, header) =
                headers.find_map(|header| Some((offset.to_unit_offset(&header)?, header)))?;
            let other = unit.dwarf.unit(header).ok()?;
            function_name(
                other.unit_ref(unit.dwarf),
                &other.entry(offset).ok()?,
                references_left,
            )
        }
        _ => None,
    }
}

/// Line 0 is for code that the compiler has made itself.
fn file_and_line(unit: Unit<'_, '_>, file: u64, line: u64) -> Option<String> {
    let header = unit.line_program.as_ref().filter(|_| line > 0)?.header();
    let file = header.file(file)?;
    let text = |value| Some(unit.attr_string(value).ok()?.to_string_lossy());
    let name = text(file.path_name())?;

    // The first directory is that of the build, and paths within it are clearer without it.
    let has_directory = file.directory_index() > 0 && !name.starts_with('/');
    let path = match file.directory(header).filter(|_| has_directory).and_then(text) {
        Some(directory) => path_end(&format!("{directory}/{name}")),
        None => path_end(&name),
    };
    Some(format!("{path}:{line}"))
}
