//! The most important parts of a document for a terminal with 24 lines and 80 columns.
//!
//! The title, the warnings and the last line come first. Bars, tables and sentences then take turns until the screen is
//! full. So each of them shows its most important item, and a last line names what was left out.

use super::text::{self, wrap};
use super::{Document, Section, bars};
use crate::format;

const WIDTH: usize = 80;
/// The command prints one more line, about the stored run.
const HEIGHT: usize = 23;
/// Most lines of the title together with the warnings.
const HEAD_MAX: usize = 14;

/// Lines that are shown together or not at all.
type Item = Vec<String>;

pub(super) fn render(document: &Document) -> String {
    let mut head = text::head(document, WIDTH);
    head.truncate(HEAD_MAX);
    let sections = document.sections.iter().filter(|section| !section.is_detail);
    let lists: [Vec<Item>; 3] = [
        bars::lines(&document.bars, WIDTH),
        sections.flat_map(section_items).collect(),
        document
            .summary
            .iter()
            .map(|sentence| wrap(sentence, WIDTH))
            .collect(),
    ];
    // An empty line precedes each list.
    let gaps = lists.iter().filter(|list| !list.is_empty()).count();
    let mut room = HEIGHT - head.len() - gaps - 1;
    let mut shown = [0; 3];
    for turn in 0..HEIGHT {
        let mut order = Vec::from_iter(lists.iter().zip(&mut shown));
        // Memory and capacity, which the second sentence usually has, matter more than a second operation.
        if turn == 1 {
            order.reverse();
        }
        for (list, count) in order {
            if let Some(item) = list.get(*count).filter(|item| item.len() <= room) {
                room -= item.len();
                *count += 1;
            }
        }
    }
    let mut lines = head;
    for (list, count) in lists.iter().zip(shown).filter(|(_, count)| *count > 0) {
        lines.push(String::new());
        lines.extend(list[..count].concat());
    }
    let rest = match lists[0].len() - shown[0] {
        0 => "more".to_owned(),
        groups => format::plural(groups as u64, "more operation", "more operations"),
    };
    let hint = format!(" · --details shows {rest}");
    lines.push(format::truncated(&document.details, WIDTH - hint.chars().count()) + &hint);
    text::joined(lines.iter().map(|line| format::truncated(line.trim_end(), WIDTH)))
}

/// Returns the heading with the first rows of a table, and each further row. A few rows stay together, because they may
/// be the parts of a sum.
fn section_items(section: &Section) -> Vec<Item> {
    const TOGETHER: usize = 7;
    let mut rows = match &section.table {
        Some(table) => text::table_rows(table, WIDTH),
        None => section.paragraphs.iter().map(|text| wrap(text, WIDTH)).collect(),
    };
    let further = rows.split_off(rows.len().min(TOGETHER));
    let first = [wrap(&section.heading, WIDTH), rows.concat()].concat();
    [vec![first], further].concat()
}
