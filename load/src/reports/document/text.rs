//! A document for a terminal with 100 columns.

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use super::{Column, Document, Section, Table};

/// Columns of the terminal.
const WIDTH: usize = 100;
/// Spaces between two columns of a table.
const GAP: usize = 2;

pub(super) fn render(document: &Document) -> String {
    let mut out = String::new();
    paragraph(&document.title, &mut out);
    for text in &document.warnings {
        item("Warning: ", text, &mut out);
    }
    for text in &document.answers {
        item("- ", text, &mut out);
    }
    for sentence in &document.summary {
        paragraph(sentence, &mut out);
    }
    paragraph(&document.details, &mut out);
    for section in document.sections.iter().filter(|section| is_shown(section)) {
        section_text(section, &mut out);
    }
    out
}

fn is_shown(section: &Section) -> bool {
    !section.is_detail && (section.table.is_some() || !section.paragraphs.is_empty())
}

fn section_text(section: &Section, out: &mut String) {
    let heading = format!("── {} ", section.heading);
    let rule = "─".repeat(WIDTH.saturating_sub(heading.width()));
    out.push('\n');
    line(&(heading + &rule), out);
    for text in &section.paragraphs {
        paragraph(text, out);
    }
    if let Some(table) = &section.table {
        table_text(table, out);
    }
}

/// Writes one line. Control characters of foreign text could change the terminal.
fn line(text: &str, out: &mut String) {
    out.extend(
        text.trim_end()
            .chars()
            .map(|char| if common::characters::is_unsafe(char) { '\u{fffd}' } else { char }),
    );
    out.push('\n');
}

fn paragraph(text: &str, out: &mut String) {
    for part in wrap(text, WIDTH) {
        if !part.is_empty() {
            line(&part, out);
        }
    }
}

/// Writes a paragraph that begins with a marker, and indents its other lines.
fn item(marker: &str, text: &str, out: &mut String) {
    const INDENT: &str = "  ";
    for (index, part) in wrap(&format!("{marker}{text}"), WIDTH - INDENT.len())
        .iter()
        .enumerate()
    {
        let indent = if index == 0 { "" } else { INDENT };
        line(&format!("{indent}{part}"), out);
    }
}

fn table_text(table: &Table, out: &mut String) {
    let widths = widths(table);
    if table.has_head() {
        let heads: Vec<&str> = table.columns.iter().map(|column| column.name.as_str()).collect();
        row(&heads, &table.columns, &widths, out);
    }
    for cells in &table.rows {
        let cells: Vec<&str> = cells.iter().map(|cell| cell.text.as_str()).collect();
        row(&cells, &table.columns, &widths, out);
    }
}

/// Returns the width of each column. The name of a column wraps. If the table is too wide, its widest column of text is
/// made smaller and wraps too.
fn widths(table: &Table) -> Vec<usize> {
    let widest = |(index, column): (usize, &Column)| {
        let cells = table.rows.iter().map(|row| row[index].text.width());
        let words = column.name.split(' ').map(UnicodeWidthStr::width);
        cells.chain(words).max().unwrap_or_default()
    };
    let mut widths: Vec<usize> = table.columns.iter().enumerate().map(widest).collect();
    let total = widths.iter().sum::<usize>() + GAP * widths.len().saturating_sub(1);
    let texts = (0..widths.len()).filter(|index| !table.columns[*index].is_number);
    if let Some(widest) = texts.max_by_key(|index| widths[*index]) {
        let excess = total.saturating_sub(WIDTH);
        widths[widest] = widths[widest].saturating_sub(excess).max(12);
    }
    widths
}

fn row(cells: &[&str], columns: &[Column], widths: &[usize], out: &mut String) {
    let wrapped: Vec<Vec<String>> = cells
        .iter()
        .zip(widths)
        .map(|(cell, width)| wrap(cell, *width))
        .collect();
    let lines = wrapped.iter().map(Vec::len).max().unwrap_or_default();
    for index in 0..lines {
        let mut text = String::new();
        for ((cell, column), width) in wrapped.iter().zip(columns).zip(widths) {
            let part = cell.get(index).map_or("", String::as_str);
            let padding = " ".repeat(width.saturating_sub(part.width()));
            let parts = if column.is_number {
                [padding.as_str(), part]
            } else {
                [part, padding.as_str()]
            };
            text.extend(parts);
            text.push_str(&" ".repeat(GAP));
        }
        line(&text, out);
    }
}

/// Divides a text into lines between words. A word that is longer than a line keeps its length, but scripts with wide
/// characters have no blanks and break anywhere.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        let mut parts = word.split_inclusive(|char: char| char.width() == Some(2));
        let first = (" ", parts.next().unwrap_or_default());
        for (gap, part) in [first].into_iter().chain(parts.map(|part| ("", part))) {
            let current = lines.last_mut().expect("there is always a line");
            if current.is_empty() {
                current.push_str(part);
            } else if current.width() + gap.len() + part.width() > width {
                lines.push(part.to_owned());
            } else {
                current.extend([gap, part]);
            }
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    #[test]
    fn wide_characters_wrap_without_blanks() {
        assert_eq!(
            super::wrap("a 扣减库存 b longer", 5),
            ["a 扣", "减库", "存 b", "longer"]
        );
    }
}
