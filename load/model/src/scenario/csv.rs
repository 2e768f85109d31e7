//! Reads a table from CSV as spreadsheets save it: with commas, semicolons or tabs, quoted fields and empty rows.
//! Comments before the names of the columns, and a Markdown fence around the table, are skipped.
//!
//! A row that does not fit the first one is an error, because a guess would send wrong values. Errors quote no values.
//! The crate `csv` is not used, because it accepts any quoting: an unclosed quote would swallow the following rows.

use std::sync::{Arc, LazyLock};

use cleave_common::toml_document::Problem;
use regex::Regex;

use super::Value;

/// Largest number of columns. Each is a variable, for which every user has a value.
const COLUMNS_MAX: usize = 256;
const SEPARATORS: [char; 3] = [',', ';', '\t'];
const FENCE: &str = "```";
static DECIMAL_COMMA: LazyLock<Regex> =
    LazyLock::new(|| regex(r"^-?([0-9]+|[1-9][0-9]{0,2}(\.[0-9]{3})+)(,[0-9]+)?$"));
/// A number whose comma can also separate thousands.
static AMBIGUOUS: LazyLock<Regex> = LazyLock::new(|| regex(r"^-?[1-9][0-9]{0,2},[0-9]{3}$"));

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the patterns of this file are valid")
}

/// A table with at least one row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Table {
    /// Name and values of each column.
    pub(super) columns: Vec<(String, Vec<String>)>,
    /// Line with the names of the columns.
    pub(super) first_line: usize,
    /// Line at which each row begins.
    pub(super) lines: Vec<usize>,
    pub(super) separator: char,
}

/// Parses a table whose first row has the names of the columns.
pub(super) fn parse(text: &str) -> Result<Table, Problem> {
    let mut rows = Rows::new(text);
    let empty = || {
        "there are no values; write the names of the columns, and below them one row for each value"
            .to_owned()
    };
    let (first_line, names) = rows.next()?.ok_or_else(|| Problem::new(1, empty()))?;
    if names.len() > COLUMNS_MAX {
        let reason = format!("there are more than {COLUMNS_MAX} columns; delete unused ones");
        return Err(Problem::new(first_line, reason));
    }
    // `user, password` has a space after each separator, which belongs to no value.
    let is_padded = names.iter().skip(1).any(|name| name.starts_with(' '));
    let last_name = names.iter().rposition(|name| !name.trim().is_empty());
    let named = last_name.map_or(0, |index| index + 1);
    let mut table = Table {
        columns: names
            .iter()
            .map(|name| (name.trim().to_owned(), Vec::new()))
            .collect(),
        first_line,
        lines: Vec::new(),
        separator: rows.separator,
    };
    while let Some((line, mut fields)) = rows.next()? {
        let name = |index: usize| names.get(index).map_or("", |name| name.trim());
        // pandas and R write their index without a name. Only values after the last name show a row that does not fit.
        let reason = match (named..fields.len()).find(|index| !fields[*index].trim().is_empty()) {
            Some(index) => format!(
                "column {} has no name in line {first_line}; begin the file with the names of all columns, and put \
                 values with a separator in double quotes",
                index + 1
            ),
            None if (fields.len()..names.len()).any(|index| !name(index).is_empty()) => format!(
                "the row has {} of the {} columns of line {first_line}; add the others, or delete the row",
                fields.len(),
                names.len()
            ),
            None => {
                fields.resize(names.len(), String::new());
                for ((_, values), field) in table.columns.iter_mut().zip(fields) {
                    values.push(if is_padded { field.trim().to_owned() } else { field });
                }
                table.lines.push(line);
                continue;
            }
        };
        return Err(Problem::new(line, reason));
    }
    table.columns.retain(|(name, _)| !name.is_empty());
    for (index, (name, _)) in table.columns.iter().enumerate() {
        if let Some(earlier) = table.columns[..index].iter().position(|(known, _)| known == name) {
            let reason = format!(
                "columns {} and {} have the same name; rename one",
                earlier + 1,
                index + 1
            );
            return Err(Problem::new(first_line, reason));
        }
    }
    if table.lines.is_empty() {
        return Err(Problem::new(first_line, empty()));
    }
    Ok(table)
}

/// Returns the values of a column of numbers as JSON writes them. Commas are replaced only if one value shows that they
/// are decimal ones, as `1,5` does and `1,500` does not.
///
/// Spreadsheets write semicolons where points separate thousands. There, `1.500` is as ambiguous, unless a value such as
/// `1.5` is in the column. It becomes `1,500`, which is refused as a number.
pub(super) fn with_decimal_points(values: &[Value], separator: char) -> Arc<[Value]> {
    let texts = values.iter().map(|value| value.text.trim());
    let is_decimal =
        |text: &str| text.contains(',') && DECIMAL_COMMA.is_match(text) && !AMBIGUOUS.is_match(text);
    let has_commas = texts.clone().any(is_decimal);
    let is_point = |text: &str| text.contains('.') && !DECIMAL_COMMA.is_match(text);
    let has_points = separator != ';' || texts.clone().any(is_point);
    let convert = |text: &str| {
        if has_commas && DECIMAL_COMMA.is_match(text) {
            text.replace('.', "").replace(',', ".")
        } else if has_points {
            text.to_owned()
        } else {
            text.replace('.', ",")
        }
    };
    texts.map(convert).map(Value::text).collect()
}

/// Returns the table without the comments and the Markdown fence around it, and the number of its first line.
fn without_preamble(mut text: &str) -> (&str, usize) {
    let mut number = 1;
    while let Some((line, rest)) = text.split_once('\n') {
        if line.starts_with(FENCE) {
            text = rest.trim_end().strip_suffix(FENCE).unwrap_or(rest);
        } else if line.trim().is_empty() || is_comment(line, first_row(rest)) {
            text = rest;
        } else {
            break;
        }
        number += 1;
    }
    (text, number)
}

/// Returns true if a line begins with `#`, unless it names the columns of the next row, as `#,name,city` does.
fn is_comment(line: &str, next: &str) -> bool {
    if !line.starts_with('#') {
        return false;
    }

    let separator = separator_of(next);
    let names = line
        .split(separator)
        .filter(|name| !name.trim().is_empty())
        .count();
    let is_header = names > 1 && line.split(separator).count() >= count_fields(next, separator);
    // A value such as `#1` or `#fff` can begin a row.
    !is_header || next.starts_with("# ")
}

fn first_row(text: &str) -> &str {
    let mut lines = text.lines();
    lines.find(|line| !line.trim().is_empty()).unwrap_or_default()
}

fn count_fields(row: &str, separator: char) -> usize {
    let unquoted: String = row.split('"').step_by(2).collect();
    unquoted.split(separator).count()
}

/// Returns the most frequent separator. With one column it is the tab, so that a comma is part of a value.
fn separator_of(row: &str) -> char {
    let fields = |separator: &char| count_fields(row, *separator);
    SEPARATORS.into_iter().max_by_key(fields).unwrap_or('\t')
}

/// The rows of a text.
struct Rows<'t> {
    rest: &'t str,
    line: usize,
    separator: char,
}

impl<'t> Rows<'t> {
    fn new(text: &'t str) -> Self {
        let (text, line) = without_preamble(text);

        // Excel reads and writes a first line such as `sep=;`.
        let (first, rest) = text.split_once('\n').unwrap_or((text, ""));
        let declared = first.trim_end_matches('\r').strip_prefix("sep=");
        if let Some(separator) = declared.and_then(|separator| separator.parse().ok()) {
            return Self {
                rest,
                line: line + 1,
                separator,
            };
        }
        Self {
            rest: text,
            line,
            separator: separator_of(first),
        }
    }

    /// Returns the next row that is not empty, with its line.
    fn next(&mut self) -> Result<Option<(usize, Vec<String>)>, Problem> {
        while !self.rest.is_empty() {
            let line = self.line;
            let mut fields = vec![self.field()?];
            while let Some(rest) = self.rest.strip_prefix(self.separator) {
                self.rest = rest;
                fields.push(self.field()?);
            }
            self.rest = self.rest.strip_prefix('\n').unwrap_or(self.rest);
            self.line += 1;
            if fields.iter().any(|field| !field.trim().is_empty()) {
                return Ok(Some((line, fields)));
            }
        }
        Ok(None)
    }

    /// Reads up to the next separator or line feed.
    fn field(&mut self) -> Result<String, Problem> {
        let Some(mut rest) = self.rest.trim_start_matches(' ').strip_prefix('"') else {
            return Ok(self.unquoted().to_owned());
        };
        let line = self.line;
        let unclosed = || {
            let reason = "a value begins with a double quote but does not end with one; write `\"\"` for a quote within it";
            Problem::new(line, reason.to_owned())
        };
        let mut field = String::new();
        loop {
            let (part, after) = rest.split_once('"').ok_or_else(unclosed)?;
            field.push_str(part);
            self.rest = after;
            let Some(after) = after.strip_prefix('"') else {
                break;
            };
            field.push('"');
            rest = after;
        }
        self.line += field.matches('\n').count();
        if self.unquoted().trim().is_empty() { Ok(field) } else { Err(unclosed()) }
    }

    fn unquoted(&mut self) -> &'t str {
        let end = self.rest.find([self.separator, '\n']).unwrap_or(self.rest.len());
        let (field, rest) = self.rest.split_at(end);
        self.rest = rest;
        field.trim_end_matches('\r')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_give_the_same_table() {
        for text in [
            "user,note\nann,\"a, \"\"b\"\"; c\"\nbo,\n",
            "user;note\r\nann;\"a, \"\"b\"\"; c\"\r\nbo;\r\n;\r\n;\r\n",
            "\n\nuser\tnote\t\nann\t\"a, \"\"b\"\"; c\"\t\n\nbo\t",
            "sep=|\r\nuser|note\r\nann|a, \"b\"; c\r\nbo|\r\n",
            "\"user\", \"note\"\n\"ann\", \"a, \"\"b\"\"; c\"\n\"bo\", \"\"\n",
            "# Exported on 4 March; by \"ann\n#\n\n# Two, or, three\n# rows\nuser,note\nann,\"a, \"\"b\"\"; c\"\nbo,\n",
            "# Exported;\r\nuser;note\r\nann;\"a, \"\"b\"\"; c\"\r\nbo;\r\n",
            "```csv\nuser,note\nann,\"a, \"\"b\"\"; c\"\nbo,\n```\n",
            ",user,note\n0,ann,\"a, \"\"b\"\"; c\"\n1,bo,\n",
            ",user, note\n, ann, \"a, \"\"b\"\"; c\"\n, bo, \n",
        ] {
            let column =
                |name: &str, values: [&str; 2]| (name.to_owned(), values.map(str::to_owned).to_vec());
            let expected = [column("user", ["ann", "bo"]), column("note", ["a, \"b\"; c", ""])];
            assert_eq!(parse(text).unwrap().columns, expected, "{text:?}");
        }
        assert_eq!(parse("price\n1,5\n").unwrap().columns[0].1, ["1,5"]);
    }

    #[test]
    fn names_and_values_may_begin_with_the_sign_of_a_comment() {
        for (text, name, values) in [
            ("#,user\n1,ann\n2,bo\n", "#", ["1", "2"]),
            ("# Orders\n#id;user\n#1;ann\n#2;bo\n", "#id", ["#1", "#2"]),
            ("# Colours\ncolour\n#fff\n# 000\n", "colour", ["#fff", "# 000"]),
        ] {
            let column = &parse(text).unwrap().columns[0];
            assert_eq!(
                (column.0.as_str(), &column.1[..]),
                (name, &values.map(str::to_owned)[..])
            );
        }
    }

    #[test]
    fn commas_are_decimal_only_if_a_value_shows_it() {
        for (column, expected) in [
            ("1,5 -2 1,250 1.234,5 1.234", "1.5 -2 1.250 1234.5 1234"),
            ("0,125 1,250", "0.125 1.250"),
            ("1,250 3 1.234", "1,250 3 1,234"),
            ("1.234 0.125", "1.234 0.125"),
            ("1,234.5 1,234,567", "1,234.5 1,234,567"),
        ] {
            let values = |text: &str| Vec::from_iter(text.split(' ').map(str::to_owned).map(Value::text));
            assert_eq!(*with_decimal_points(&values(column), ';'), values(expected));
        }
        let point = [Value::text("1.234".to_owned())];
        assert_eq!(*with_decimal_points(&point, ','), point);
    }

    #[test]
    fn last_row_is_data_like_any_other() {
        let table = parse("word,count\nann,1\nbo,2\nsum,3\n").unwrap();
        assert_eq!(table.columns[0].1, ["ann", "bo", "sum"]);
    }

    #[test]
    fn problems_have_their_line() {
        for (text, line, reason) in [
            ("", 1, "no values"),
            ("a,b\n", 1, "no values"),
            ("# Accounts\n\na,b\n1\n", 4, "columns of line 3"),
            ("a,a\n1,2\n", 1, "same name"),
            ("a,b\n\"1\n1\",2\n3\n", 4, "1 of the 2 columns"),
            ("a,b\n1,2,3\n", 2, "column 3 has no name"),
            ("Accounts;\na;b\n1;2\n", 2, "column 2 has no name in line 1"),
            ("a,b\n1,\"2\n3,4\n", 2, "does not end with one"),
            ("a,b\n1,\"2\n3,\"4\n", 2, "does not end with one"),
        ] {
            let problem = parse(text).unwrap_err();
            assert!(
                problem.line == line && problem.reason.contains(reason),
                "{text:?}: {problem}"
            );
        }
    }
}
