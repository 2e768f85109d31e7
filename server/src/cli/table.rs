//! `Table`: aligned columns for people.
//!
//! A list fits the terminal: it loses its optional columns first, then its columns of text become narrower. The first
//! column stays whole, because other commands take it as an argument. Pipes and `--wide` get everything. No control
//! character of a cell reaches the terminal.

use std::fmt::Display;
use std::sync::atomic::{AtomicUsize, Ordering};

use cleave_common::text::escape;
use cleave_report::document::wrap;
use cleave_report::format::truncated;
use unicode_width::UnicodeWidthStr as _;

/// Maximum cell width in columns that affects the column width. Longer cells overflow their column.
const CELL_CHARS_MAX: usize = 100;
/// A column of text does not become narrower than this.
const TEXT_WIDTH_MIN: usize = 12;
/// Spaces between two columns.
const GAP: usize = 2;

/// Maximum width of a list.
static ROOM: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Limits all lists to the width of standard output, if that is a terminal with a known size.
pub(super) fn fit_to_terminal() {
    if let Ok(size) = rustix::termios::tcgetwinsize(std::io::stdout())
        && size.ws_col > 0
    {
        ROOM.store(size.ws_col.into(), Ordering::Relaxed);
    }
}

/// Table with one row for each item, declared column by column. Each column is as wide as its widest cell.
pub(super) struct Table<'a, T> {
    items: Vec<&'a T>,
    columns: Vec<Column>,
    optional: &'static [&'static str],
    /// Lines below the table.
    footer: Vec<String>,
    /// Text that replaces a table without rows.
    if_empty: Option<&'static str>,
}

struct Column {
    /// The heading, then one cell for each item.
    cells: Vec<String>,
    is_left: bool,
    width_max: usize,
}

impl Column {
    fn widths(&self) -> impl Iterator<Item = usize> {
        self.cells.iter().map(|cell| cell.width().min(self.width_max))
    }

    fn width(&self) -> usize {
        self.widths().max().unwrap_or(0)
    }
}

impl<'a, T> Table<'a, T> {
    pub(super) fn new(items: impl IntoIterator<Item = &'a T>) -> Self {
        Self {
            items: Vec::from_iter(items),
            columns: Vec::new(),
            optional: &[],
            footer: Vec::new(),
            if_empty: None,
        }
    }

    /// Sets the text that replaces the table and its footer if there are no rows.
    pub(super) fn if_empty(mut self, text: &'static str) -> Self {
        self.if_empty = Some(text);
        self
    }

    /// Names the columns that a narrow terminal can do without, the least important first.
    pub(super) fn optional(mut self, headings: &'static [&'static str]) -> Self {
        self.optional = headings;
        self
    }

    /// Adds a left-aligned column.
    pub(super) fn left<C: Display>(self, heading: &str, cell: impl Fn(&'a T) -> C) -> Self {
        self.column(heading, true, &|item| cell(item).to_string())
    }

    /// Adds a right-aligned column.
    pub(super) fn right<C: Display>(self, heading: &str, cell: impl Fn(&'a T) -> C) -> Self {
        self.column(heading, false, &|item| cell(item).to_string())
    }

    fn column(mut self, heading: &str, is_left: bool, cell: &dyn Fn(&'a T) -> String) -> Self {
        let mut cells = vec![heading.to_owned()];
        cells.extend(self.items.iter().map(|item| escape(&cell(item)).into_owned()));
        self.columns.push(Column {
            cells,
            is_left,
            width_max: usize::MAX,
        });
        self
    }

    /// Replaces all cells but the first by one text, in the rows that have such a text. Call it after the columns.
    pub(super) fn cut_short(mut self, text: impl Fn(&'a T) -> Option<String>) -> Self {
        for (row, item) in (1..).zip(&self.items) {
            if let Some(mut text) = text(item) {
                for column in &mut self.columns[1..] {
                    column.cells[row] = escape(&std::mem::take(&mut text)).into_owned();
                }
            }
        }
        self
    }

    /// Adds notes about rows to the footer. Each begins with the first cell of its row, so call it after the columns.
    pub(super) fn notes<N: IntoIterator<Item: AsRef<str>>>(mut self, notes: impl Fn(&'a T) -> N) -> Self {
        for (item, name) in self.items.iter().zip(&self.columns[0].cells[1..]) {
            for note in notes(item) {
                self.footer.push(format!("{name}: {}", escape(note.as_ref())));
            }
        }
        self
    }

    /// Adds lines to the footer, as they are.
    pub(super) fn footer(mut self, lines: impl IntoIterator<Item = String>) -> Self {
        self.footer.extend(lines);
        self
    }

    /// Renders the whole table, however wide it is.
    pub(super) fn render(self) -> String {
        self.render_within(usize::MAX)
    }

    /// Renders the table so that it fits the terminal.
    pub(super) fn render_list(self) -> String {
        self.render_within(ROOM.load(Ordering::Relaxed))
    }

    /// Renders the list after an empty line, as a part of a longer text. Returns nothing if there are no rows.
    pub(super) fn render_section(self) -> String {
        if self.items.is_empty() {
            String::new()
        } else {
            format!("\n{}", self.render_list())
        }
    }

    /// Renders a table of one item, with a line for each column.
    pub(super) fn render_fields(self) -> String {
        let mut fields = Table::new(&self.columns)
            .left("", |column| column.cells[0].to_lowercase())
            .left("", |column| &column.cells[1]);
        fields.footer = self.footer;
        fields.render_list().trim_start().to_owned()
    }

    fn render_within(mut self, room: usize) -> String {
        if let Some(text) = self.if_empty.filter(|_| self.items.is_empty()) {
            return text.to_owned();
        }
        self.fit(room);
        let mut lines = vec![String::new(); self.items.len() + 1];
        for (number, column) in (1..).zip(&self.columns) {
            let width = column.widths().filter(|width| *width <= CELL_CHARS_MAX).max();
            for (line, cell) in lines.iter_mut().zip(&column.cells) {
                // Only the last column can continue in further lines. If it is narrow, they use the whole width.
                let is_wrapped = number == self.columns.len() && cell.width() > column.width_max;
                if is_wrapped && column.width_max < 2 * TEXT_WIDTH_MIN {
                    let below = wrap(cell, room.saturating_sub(TEXT_WIDTH_MIN).max(TEXT_WIDTH_MIN));
                    line.truncate(line.trim_end().len());
                    line.extend(below.iter().map(|part| format!("\n{:TEXT_WIDTH_MIN$}{part}", "")));
                    continue;
                }
                let parts = if is_wrapped { wrap(cell, column.width_max) } else { vec![cell.clone()] };
                let parts = Vec::from_iter(parts.iter().map(|part| truncated(part, column.width_max)));
                let cell = parts.join(&format!("\n{:1$}", "", line.width()));
                let pad = " ".repeat(width.unwrap_or(0).saturating_sub(cell.width()));
                *line += &if column.is_left { format!("{cell}{pad}  ") } else { format!("{pad}{cell}  ") };
            }
        }
        lines.extend(self.footer.first().map(|_| String::new()));
        lines.extend(self.footer.iter().flat_map(|line| wrap(line, room)));
        lines
            .iter()
            .map(|line| format!("{}\n", line.trim_end()))
            .collect()
    }

    /// Removes and narrows columns until the table is at most `room` wide, as far as that is possible.
    fn fit(&mut self, room: usize) {
        let excess = |columns: &[Column]| {
            let width: usize = columns.iter().map(|column| column.width() + GAP).sum();
            (width - GAP).saturating_sub(room)
        };
        if excess(&self.columns) > 0 && !self.optional.is_empty() {
            self.footer.push("--wide shows more.".to_owned());
        }
        for heading in self.optional {
            if excess(&self.columns) > 0 {
                self.columns.retain(|column| column.cells[0] != *heading);
            }
        }
        for index in (1..self.columns.len()).rev() {
            let excess = excess(&self.columns);
            let column = &mut self.columns[index];
            if column.is_left {
                column.width_max = column.width().saturating_sub(excess).max(TEXT_WIDTH_MIN);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_aligned_by_characters() {
        let rows = [
            ["catalog", "12.3 µs", "x"],
            ["ad", "5 ns", ""],
            ["库存", "hidden", "hidden"],
        ];
        let table = Table::new(&rows)
            .left("NAME", |row| row[0])
            .right("TIME", |row| row[1])
            .left("NOTE", |row| row[2])
            .cut_short(|row| (row[0] == "库存").then(|| "6 ns".to_owned()));
        assert_eq!(
            table.render(),
            "NAME        TIME  NOTE\ncatalog  12.3 µs  x\nad          5 ns\n库存        6 ns\n"
        );
    }

    #[test]
    fn cells_are_single_line_with_bounded_width() {
        let wide = "x".repeat(CELL_CHARS_MAX + 1);
        let rows = [["a\n\x1b[2Jb", "1 ns"], [wide.as_str(), "2 ns"]];
        let table = Table::new(&rows)
            .left("NAME", |row| row[0])
            .left("TIME", |row| row[1]);
        assert_eq!(
            table.render(),
            format!("NAME           TIME\na\\n\\u{{1b}}[2Jb  1 ns\n{wide}  2 ns\n")
        );
    }

    #[test]
    fn table_has_a_footer_or_the_text_for_no_rows() {
        let render = |names: &[&str]| {
            Table::new(names)
                .if_empty("none\n")
                .left("NAME", |name| *name)
                .notes(|_| ["is\nlate"])
                .footer(["end".to_owned()])
                .render()
        };
        assert_eq!(render(&["a"]), "NAME\na\n\na: is\\nlate\nend\n");
        assert_eq!(render(&[]), "none\n");
    }

    #[test]
    fn narrow_list_drops_columns_in_order_then_shortens_text() {
        let rows = [[
            "cart",
            "GET /茶壶/harbour-mug",
            "7",
            "home",
            "one two three four five",
        ]];
        let render = |room| {
            let table = Table::new(&rows)
                .left("ID", |row| row[0])
                .left("NAME", |row| row[1])
                .right("PID", |row| row[2])
                .left("NODE", |row| row[3])
                .left("NOTE", |row| row[4])
                .optional(&["NODE", "PID"]);
            let text = table.render_within(room);
            assert!(text.lines().all(|line| line.width() <= room), "{text}");
            text.split_once('\n')
                .unwrap()
                .1
                .replace("\n--wide shows more.\n", "+")
        };
        assert_eq!(
            render(63),
            "cart  GET /茶壶/harbour-mug    7  home  one two three four five\n"
        );
        assert_eq!(
            render(62),
            "cart  GET /茶壶/harbour-mug    7  one two three four five\n+"
        );
        assert_eq!(
            render(52),
            "cart  GET /茶壶/harbour-mug  one two three four five\n+"
        );
        let indent = " ".repeat(TEXT_WIDTH_MIN);
        assert_eq!(
            render(32),
            format!("cart  GET /茶壶/h…\n{indent}one two three four\n{indent}five\n+")
        );
    }

    #[test]
    fn wide_last_column_continues_below_itself() {
        let table = Table::new(&["a"])
            .left("ID", |id| *id)
            .left("NOTE", |_| "word ".repeat(7));
        assert_eq!(
            table.render_within(30),
            "ID  NOTE\na   word word word word word\n    word word\n"
        );
    }

    #[test]
    fn fields_of_one_item_keep_their_order() {
        let table = Table::new(&["home"])
            .left("NODE", |name| *name)
            .right("CPU TIME", |_| "3 s")
            .notes(|_| ["is late"]);
        assert_eq!(
            table.render_fields(),
            "node      home\ncpu time  3 s\n\nhome: is late\n"
        );
    }
}
