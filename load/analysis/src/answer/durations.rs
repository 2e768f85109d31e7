//! Finds the times that an application has measured and put into its answer, such as `"took_ms": 24`. Pure.
//!
//! Such a value can be constant in a fast placement, so replays do not show that it varies. A number counts as one if its
//! name or unit says that it is a time, and if the response has taken at least that long. So a setting such as
//! `"timeout_ms": 5000` is still compared.

use std::time::Duration;

use crate::tokens::is_word;

/// What every measured time and its unit become.
const MASK: &str = "0";
const NANOSECOND: f64 = 1e-9;
const MILLISECOND: f64 = 1e-3;
/// Number of tokens before a number in which its name is looked for.
const NAME_DISTANCE_MAX: usize = 16;

/// Returns the same number of tokens, with one mask for all times that a response of this duration can have measured.
pub(super) fn mask<'t>(tokens: &[&'t str], elapsed: Duration) -> Vec<&'t str> {
    // Whole milliseconds may be rounded up.
    let longest = elapsed.as_secs_f64() + MILLISECOND;
    let mut masked = tokens.to_vec();
    for index in 0..tokens.len() {
        if let Some(time) = Time::read(tokens, index).filter(|time| time.seconds <= longest) {
            masked[index..=time.last_token].fill(MASK);
        }
    }
    masked
}

struct Time {
    /// The shortest time that it can mean.
    seconds: f64,
    /// Index of its unit, or of the number itself.
    last_token: usize,
}

impl Time {
    /// Reads the time that begins with this token.
    fn read(tokens: &[&str], index: usize) -> Option<Self> {
        // The colons of `took:24` and `0:00:00.024` are within a token, as are the letters of `PT0.024S`.
        let token = tokens[index];
        let (own_name, value) = token.rsplit_once(':').unwrap_or(("", token));
        let value = value.strip_prefix("PT").unwrap_or(value);
        let digits = value.trim_end_matches(char::is_alphabetic);
        let number: f64 = digits.parse().ok()?;
        let time = |unit: f64, last_token| Self {
            seconds: number * unit,
            last_token,
        };

        if digits.len() < value.len() {
            return Some(time(unit(&value[digits.len()..].to_lowercase())?, index));
        }
        if ["0:00", "00:00"].contains(&own_name) {
            return Some(time(1.0, index));
        }
        if let [" " | "\u{a0}" | "\u{202f}", word, ..] = tokens[index + 1..]
            && let Some(unit) = unit(word)
        {
            return Some(time(unit, index + 2));
        }
        let unit = match own_name {
            "" => unit_of_name_before(&tokens[..index]),
            name => unit_of_name(name),
        };
        Some(time(unit?, index))
    }
}

/// Returns the seconds of a unit.
fn unit(word: &str) -> Option<f64> {
    match word {
        "ns" | "nanos" | "nsec" | "nanosecond" | "nanoseconds" => Some(NANOSECOND),
        "µs" | "μs" | "us" | "micros" | "usec" | "microsecond" | "microseconds" => Some(1e-6),
        "ms" | "millis" | "msec" | "millisecond" | "milliseconds" => Some(MILLISECOND),
        "s" | "sec" | "secs" | "second" | "seconds" => Some(1.0),
        _ => None,
    }
}

/// Returns the unit of a number that follows these tokens. Tags can stand between a name and its value.
fn unit_of_name_before(tokens: &[&str]) -> Option<f64> {
    for index in (0..tokens.len()).rev().take(NAME_DISTANCE_MAX) {
        let token = tokens[index];
        if matches!(token, "," | ";") {
            return None;
        }
        if is_word(token) {
            let unit = unit_of_name(token);
            let is_tag = matches!(tokens[..index], [.., "<"] | [.., "<", "/"]);
            if unit.is_some() || !is_tag {
                return unit;
            }
        }
    }
    None
}

/// Returns the smallest unit that a value of this name can have, or `None` if it is no time.
fn unit_of_name(name: &str) -> Option<f64> {
    let parts = parts_of(name);
    let assumed = parts.iter().find_map(|part| match part.as_str() {
        "took" | "elapsed" | "latency" => Some(NANOSECOND),
        // These also name the length of a film, which would pass for a time in a smaller unit.
        "time" | "timing" | "duration" | "dur" | "runtime" | "qtime" => Some(MILLISECOND),
        _ => None,
    });

    // Without such a name, `sales_us` is no time.
    let is_clear =
        |part: &&String| assumed.is_some() || !matches!(part.as_str(), "s" | "us" | "ns" | "second");
    let stated = parts.iter().filter(is_clear).find_map(|part| unit(part));
    stated.or(assumed)
}

/// Splits `queryTimeMs` or `query_time_ms` into its words, in lower case.
fn parts_of(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut is_after_lower_case = false;
    for char in name.chars() {
        if is_after_lower_case && char.is_uppercase() {
            spaced.push(' ');
        }
        spaced.extend(char.to_lowercase());
        is_after_lower_case = char.is_lowercase();
    }
    spaced
        .split(|char: char| !char.is_alphabetic())
        .map(str::to_owned)
        .collect()
}
