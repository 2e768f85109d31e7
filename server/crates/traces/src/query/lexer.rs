//! Lexer of the query language. Tokens are operators, names, strings, numbers and durations with their positions.

use super::ParseError;

/// Units of durations in ns, the largest first.
pub(super) const UNITS: [(&str, u64); 6] = [
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];

const SIGNS: [&str; 16] = [
    "&&", "||", ">>", ">=", "<=", "!=", "!~", "=~", "==", "{", "}", "(", ")", "=", "<", ">",
];

/// A token of a query.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Token {
    Sign(&'static str),
    Name(String),
    Text(String),
    Int(i64),
    Float(f64),
    Duration(u64),
    End,
}

impl Token {
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Sign(sign) => format!("`{sign}`"),
            Self::Name(name) => format!("`{name}`"),
            Self::Text(text) => format!("the text {text:?}"),
            Self::Int(number) => format!("`{number}`"),
            Self::Float(number) => format!("`{number}`"),
            Self::Duration(ns) => format!("the duration {ns}ns"),
            Self::End => "the end".to_owned(),
        }
    }
}

/// Returns all tokens with their positions in characters, from 1. The last token is [`Token::End`].
pub(super) fn tokenize(text: &str) -> Result<Vec<(usize, Token)>, ParseError> {
    let mut rest = text;
    let mut tokens = Vec::new();
    loop {
        rest = rest.trim_start();
        let at = text[..text.len() - rest.len()].chars().count() + 1;
        let Some(first) = rest.chars().next() else {
            tokens.push((at, Token::End));
            return Ok(tokens);
        };
        let (token, left) = if first == '"' || first == '`' {
            quoted(rest, first, at)?
        } else if first.is_ascii_digit()
            || (first == '-' && rest[1..].starts_with(|c: char| c.is_ascii_digit()))
        {
            number(rest, at)?
        } else if is_name_char(first) {
            name(rest, at)?
        } else if let Some(sign) = SIGNS.into_iter().find(|sign| rest.starts_with(sign)) {
            let shown = if sign == "==" { "=" } else { sign };
            (Token::Sign(shown), &rest[sign.len()..])
        } else if first == '!' {
            (Token::Sign("!"), &rest[1..])
        } else {
            return Err(ParseError {
                at,
                found: format!("`{first}`"),
                expected: "a name, a value, or one of `{ } ( ) && || ! = != =~ !~ < <= > >= >>`".to_owned(),
            });
        };
        tokens.push((at, token));
        rest = left;
    }
}

/// Splits a text before the first character for which `is_part` is false.
fn split_while(text: &str, is_part: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|char| !is_part(char)).unwrap_or(text.len()))
}

fn is_name_char(char: char) -> bool {
    char.is_alphanumeric() || matches!(char, '_' | '.' | ':' | '/' | '@' | '*' | '?')
}

/// Reads a name. A part of it can be quoted, as in `attr."key with blanks"`.
fn name(text: &str, at: usize) -> Result<(Token, &str), ParseError> {
    let (plain, rest) = split_while(text, |char| is_name_char(char) || char == '-');
    if plain.ends_with('.') && rest.starts_with('"') {
        let (key, rest) = quoted(rest, '"', at + plain.chars().count())?;
        if let Token::Text(key) = key {
            return Ok((Token::Name(format!("{plain}{key}")), rest));
        }
    }
    Ok((Token::Name(plain.to_owned()), rest))
}

fn quoted(text: &str, quote: char, at: usize) -> Result<(Token, &str), ParseError> {
    let mut read = String::new();
    let mut chars = text.char_indices().skip(1);
    while let Some((place, char)) = chars.next() {
        if char == quote {
            return Ok((Token::Text(read), &text[place + 1..]));
        }
        if char != '\\' || quote == '`' {
            read.push(char);
            continue;
        }
        match chars.next() {
            Some((_, 'n')) => read.push('\n'),
            Some((_, 't')) => read.push('\t'),
            Some((_, char @ ('"' | '\\'))) => read.push(char),
            Some((place, other)) => {
                return Err(ParseError {
                    at: at + text[..place].chars().count(),
                    found: format!("`\\{other}`"),
                    expected: "one of `\\\"`, `\\\\`, `\\n`, `\\t`".to_owned(),
                });
            }
            None => break,
        }
    }
    Err(ParseError {
        at: at + text.chars().count(),
        found: "the end".to_owned(),
        expected: format!("`{quote}`, which ends the string that begins at character {at}"),
    })
}

/// Reads a number, or a duration if a unit follows.
fn number(text: &str, at: usize) -> Result<(Token, &str), ParseError> {
    let (mut plain, mut rest) = split_while(text, |char| char.is_ascii_digit() || char == '.' || char == '-');
    // An exponent, as in printed floats that are very small or large.
    if let Some(power) = rest.strip_prefix('e') {
        let (power, _) = split_while(power, |char| char.is_ascii_digit() || char == '-');
        (plain, rest) = text.split_at(plain.len() + 1 + power.len());
    }
    let (unit, left) = split_while(rest, char::is_alphanumeric);
    let fault = |expected: &str| ParseError {
        at,
        found: format!("`{plain}{unit}`"),
        expected: expected.to_owned(),
    };
    let unit = if unit == "µs" { "us" } else { unit };
    if unit.is_empty() {
        if let Ok(number) = plain.parse() {
            return Ok((Token::Int(number), left));
        }
        let number = plain.parse().ok().filter(|number: &f64| number.is_finite());
        return match number {
            Some(number) => Ok((Token::Float(number), left)),
            None => Err(fault("a number such as `200` or `0.5`")),
        };
    }
    let size = UNITS
        .iter()
        .find(|(known, _)| *known == unit)
        .map(|(_, size)| *size)
        .ok_or_else(|| fault("a number, or a duration with `ns`, `us`, `ms`, `s`, `m` or `h`"))?;
    let integer = plain
        .parse::<u64>()
        .ok()
        .and_then(|count| count.checked_mul(size));
    let duration = integer.or_else(|| {
        let ns = plain.parse::<f64>().ok()? * size as f64;
        (0.0..1e19).contains(&ns).then_some(ns as u64)
    });
    match duration {
        Some(ns) => Ok((Token::Duration(ns), left)),
        None => Err(fault(
            "a duration such as `5ms` or `1.5s`, at most some centuries",
        )),
    }
}
