//! Reads a table from CSV as spreadsheets save it: with commas, semicolons or tabs, quoted fields and empty rows.
//!
//! A row that does not fit the first one is an error, because a guess would send wrong values. Errors quote no values.
//! The crate `csv` is not used, because it accepts any quoting: an unclosed quote would swallow the following rows.

use common::toml_document::Problem;

/// Largest number of columns. Each is a variable, for which every user has a value.
const COLUMNS_MAX: usize = 256;
const SEPARATORS: [char; 3] = [',', ';', '\t'];

/// A table with at least one row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Table {
    /// Name and values of each column.
    pub(super) columns: Vec<(String, Vec<String>)>,
    /// Line at which each row begins.
    pub(super) lines: Vec<usize>,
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
    let mut table = Table {
        columns: names
            .iter()
            .map(|name| (name.trim().to_owned(), Vec::new()))
            .collect(),
        lines: Vec::new(),
    };
    while let Some((line, mut fields)) = rows.next()? {
        let name = |index: usize| names.get(index).map_or("", |name| name.trim());
        let is_unnamed = |index: &usize| name(*index).is_empty() && !fields[*index].trim().is_empty();
        let reason = match (0..fields.len()).find(is_unnamed) {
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
        Err(Problem::new(first_line, empty()))
    } else {
        Ok(table)
    }
}

/// The rows of a text.
struct Rows<'t> {
    rest: &'t str,
    line: usize,
    separator: char,
}

impl<'t> Rows<'t> {
    fn new(text: &'t str) -> Self {
        // Excel reads and writes a first line such as `sep=;`.
        let (first, rest) = text.split_once('\n').unwrap_or((text, ""));
        let declared = first.trim_end_matches('\r').strip_prefix("sep=");
        if let Some(separator) = declared.and_then(|separator| separator.parse().ok()) {
            return Self {
                rest,
                line: 2,
                separator,
            };
        }
        let names = text
            .lines()
            .find(|line| !line.trim().is_empty())
            .unwrap_or_default();
        let unquoted: String = names.split('"').step_by(2).collect();
        let count = |separator: &char| unquoted.matches(*separator).count();
        // With one column, a comma is part of a value.
        let separator = SEPARATORS.into_iter().max_by_key(count).unwrap_or('\t');
        Self {
            rest: text,
            line: 1,
            separator,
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
    fn problems_have_their_line() {
        for (text, line, reason) in [
            ("", 1, "no values"),
            ("a,b\n", 1, "no values"),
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
