//! Splits shell commands into words, as written by hand or by "Copy as cURL" of a browser. Runs nothing.
//!
//! It knows quotes, `$'…'`, continued lines, comments and `NAME=value`. Other variables stay marked in their word.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use cleave_common::toml_document::Problem;

use super::VARIABLE_MARK;

/// Longest value of a variable, in bytes. Assignments can double it with each line.
const VALUE_BYTES_MAX: usize = 16 << 10;

/// The words of a command, each with its line.
pub(super) type Command = Vec<(usize, String)>;

/// Returns the commands of a script. Only the first command of a pipeline counts.
pub(super) fn commands(text: &str) -> Result<Vec<Command>, Problem> {
    let mut text = text.replace("\r\n", "\n");
    if text.contains("curl ^\"") || text.contains("curl.exe ^\"") || text.contains(" ^\n") {
        text = from_windows(&text);
    }
    let mut shell = Shell {
        chars: text.chars().peekable(),
        line: 1,
        variables: BTreeMap::new(),
    };
    let mut commands = Vec::new();
    while shell.chars.peek().is_some() {
        let mut command = shell.command()?;
        if command
            .first()
            .is_some_and(|(_, word)| ["export", "$"].contains(&word.as_str()))
        {
            command.remove(0);
        }
        match command.as_slice() {
            [] => {}
            [(line, word)] if word.contains('=') => shell.assign(word, *line)?,
            _ => commands.push(command),
        }
    }
    Ok(commands)
}

/// Translates the escapes of `cmd.exe`.
fn from_windows(text: &str) -> String {
    let mut out = String::new();
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        match if char == '^' { (true, chars.next()) } else { (false, Some(char)) } {
            (true, Some('\n')) => out.push_str("\\\n"),
            (_, Some(char @ ('$' | '`'))) => out.extend(['\\', char]),
            (_, char) => out.extend(char),
        }
    }
    out
}

struct Shell<'t> {
    chars: Peekable<Chars<'t>>,
    line: usize,
    variables: BTreeMap<String, String>,
}

impl Shell<'_> {
    fn next(&mut self) -> Option<char> {
        let char = self.chars.next();
        self.line += usize::from(char == Some('\n'));
        char
    }

    fn assign(&mut self, word: &str, line: usize) -> Result<(), Problem> {
        let (name, value) = word.split_once('=').unwrap_or_default();
        if value.len() > VALUE_BYTES_MAX {
            let reason =
                format!("the variable has more than {VALUE_BYTES_MAX} bytes; write its value in the command");
            return Err(Problem::new(line, reason));
        }
        self.variables.insert(name.to_owned(), value.to_owned());
        Ok(())
    }

    fn command(&mut self) -> Result<Command, Problem> {
        let mut words = Command::new();
        let mut word = None::<(usize, String)>;
        let mut is_piped = false;
        loop {
            let line = self.line;
            let char = self.next().unwrap_or('\n');
            match char {
                '\\' if self.chars.peek() == Some(&'\n') => drop(self.next()),
                '#' if word.is_none() => while self.chars.next_if(|char| *char != '\n').is_some() {},
                ' ' | '\t' | '\n' | ';' | '&' | '|' | '>' => {
                    // The `2` of `2>` is no argument.
                    words.extend(
                        word.take()
                            .filter(|(_, text)| !is_piped && (char != '>' || text != "2")),
                    );
                    is_piped |= matches!(char, '|' | '>');
                    if matches!(char, '\n' | ';') || (char == '&' && self.chars.next_if_eq(&'&').is_some()) {
                        return Ok(words);
                    }
                    if char == '&' && !is_piped && self.chars.peek().is_some_and(|next| !next.is_whitespace())
                    {
                        return Err(Problem::new(
                            line,
                            "`&` ends a command; put the URL in quotes".to_owned(),
                        ));
                    }
                }
                _ => self.word_part(char, &mut word.get_or_insert_with(|| (line, String::new())).1)?,
            }
        }
    }

    /// Reads the part of a word that begins with `first`.
    fn word_part(&mut self, first: char, word: &mut String) -> Result<(), Problem> {
        let has_escapes = first == '$' && self.chars.next_if_eq(&'\'').is_some();
        let quote = match first {
            '\'' | '"' => first,
            _ if has_escapes => '\'',
            _ => return self.unquoted(first, word, |_| true),
        };
        let line = self.line;
        loop {
            match self.next() {
                None => {
                    return Err(Problem::new(
                        line,
                        format!("the quote {quote} is not closed; add the second one"),
                    ));
                }
                Some(char) if char == quote => return Ok(()),
                Some('\\') if has_escapes => word.push_str(&self.escapes()),
                Some(char) if quote == '"' => self.unquoted(char, word, |next| "$`\"\\\n".contains(next))?,
                Some(char) => word.push(char),
            }
        }
    }

    /// Reads a character outside of single quotes. A backslash escapes the characters for which `is_escaped` is true.
    fn unquoted(
        &mut self,
        char: char,
        word: &mut String,
        is_escaped: fn(char) -> bool,
    ) -> Result<(), Problem> {
        match (char, self.chars.peek().copied()) {
            ('\\', Some(next)) if is_escaped(next) => word.extend(self.next().filter(|next| *next != '\n')),
            ('`', _) | ('$', Some('(')) => {
                let reason = "the output of a command is not known here; write the `curl` command alone, use `$NAME` for \
                              the value, and then replace that by a `capture` in the scenario";
                return Err(Problem::new(self.line, reason.to_owned()));
            }
            ('$', Some(next)) if next == '{' || next == '_' || next.is_ascii_alphabetic() => {
                let has_braces = self.chars.next_if_eq(&'{').is_some();
                let is_in_name = |char: &char| *char == '_' || char.is_ascii_alphanumeric();
                let name: String = std::iter::from_fn(|| self.chars.next_if(is_in_name)).collect();
                if has_braces && (name.is_empty() || self.next() != Some('}')) {
                    return Err(Problem::new(
                        self.line,
                        "only plain variables are known here; write `${NAME}`".to_owned(),
                    ));
                }
                match self.variables.get(&name) {
                    Some(value) => word.push_str(value),
                    None => word.push_str(&format!("{VARIABLE_MARK}{name}{VARIABLE_MARK}")),
                }
            }
            _ => word.push(char),
        }
        Ok(())
    }

    /// Reads what follows a backslash in `$'…'`, and further escapes directly after it. Together they can be UTF-8, or
    /// UTF-16 as Firefox writes it. Half of a character becomes the replacement character.
    fn escapes(&mut self) -> String {
        let mut units = Vec::new();
        while units.is_empty() || self.chars.next_if_eq(&'\\').is_some() {
            let code = self.escape();
            match char::from_u32(code) {
                Some(char) => units.extend_from_slice(char.encode_utf16(&mut [0; 2])),
                None => units.push(code as u16),
            }
        }
        let decoded = |units: &[u16]| {
            let bytes = units.iter().map(|unit| (*unit).try_into().ok());
            Option::<Vec<u8>>::from_iter(bytes)
                .and_then(|bytes| String::from_utf8(bytes).ok())
                .unwrap_or_else(|| String::from_utf16_lossy(units))
        };
        units
            .chunk_by(|a, b| (*a > 0xff) == (*b > 0xff))
            .map(decoded)
            .collect()
    }

    /// Returns the code of one escape. Before other characters, the backslash stays.
    fn escape(&mut self) -> u32 {
        const LETTERS: &str = "\\abefnrtv'\"?xuU";
        let (digits, radix) = match self.chars.next_if(|char| LETTERS.contains(*char)) {
            Some('x') => (2, 16),
            Some('u') => (4, 16),
            Some('U') => (8, 16),
            Some(letter) => {
                return b"\\\x07\x08\x1b\x0c\n\r\t\x0b'\"?"[LETTERS.find(letter).unwrap_or(0)].into();
            }
            None => (3, 8),
        };
        let digits = std::iter::from_fn(|| self.chars.next_if(|char| char.is_digit(radix))).take(digits);
        u32::from_str_radix(&String::from_iter(digits), radix).unwrap_or('\\' as u32)
    }
}
