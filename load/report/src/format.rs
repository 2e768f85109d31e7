//! Formats numbers for people, identically in text, HTML and progress output.

mod measured;

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

pub use cleave_protocol::format::{count, duration, duration_f64, noun, plural, significant, size, size_f64};
pub use measured::MeasuredChange;

/// Formats a round duration in ns for the mark of an axis: `1 ms`, not `1.00 ms`.
pub fn round_duration(ns: f64) -> String {
    duration_f64(ns).replace(".00", "").replace(".0 ", " ")
}

/// Formats a round number for the mark of an axis: `100`, not `100.0`.
pub fn round_number(value: f64) -> String {
    ((value * 100.0).round() / 100.0).to_string()
}

/// Lists numbers by their names: `200 × 3, 404 × 1`.
pub fn counts(counts: &std::collections::BTreeMap<String, u64>) -> String {
    Vec::from_iter(
        counts
            .iter()
            .map(|(name, number)| format!("{name} × {}", count(*number))),
    )
    .join(", ")
}

/// Shortens a text to so many columns of a terminal.
pub fn truncated(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut columns = 0;
    let fits = |char: &char| {
        columns += char.width().unwrap_or(1);
        columns < width
    };
    text.chars().take_while(fits).chain(['…']).collect()
}

/// Names a scenario in the line about how a report was measured. One without a name is called `scenario`, and is
/// named after its file.
pub fn scenario(name: &str, file: Option<&str>) -> String {
    match (name, file) {
        ("scenario", None) => "unnamed scenario".to_owned(),
        ("scenario", Some(name)) | (name, _) => format!("scenario \"{name}\""),
    }
}

/// Largest part of 1 that is only an error of floating-point arithmetic.
const ARITHMETIC_ERROR: f64 = 1e-9;

/// Rounds the upper end of a figure up to so many significant digits, so that it stays an upper end.
pub fn round_up(value: f64, digits: i32) -> f64 {
    if !value.is_normal() {
        return value;
    }
    let step = 10_f64.powi(value.abs().log10().floor() as i32 + 1 - digits);
    (value / step - ARITHMETIC_ERROR).ceil() * step
}

/// Formats a size with two digits: `260 MB`, `1.2 GB`.
pub fn rough_size(bytes: u64) -> String {
    let exact = bytes as f64;
    let text = size_f64(format!("{exact:.1e}").parse().unwrap_or(exact));
    if text.contains('.') {
        text.replace("0 ", " ").replace(". ", " ")
    } else {
        text
    }
}

/// Formats one reading of memory, which another run would not repeat: `about 260 MB`.
pub fn about_size(bytes: u64) -> String {
    format!("about {}", rough_size(bytes))
}

/// Formats a time of which only the upper end is known: `<150 µs`.
pub fn duration_bound(high_ns: f64) -> String {
    format!("<{}", duration_f64(round_up(high_ns, 3)))
}

/// Begins a text with a capital letter.
pub fn capitalized(text: &str) -> String {
    let mut chars = text.chars();
    let first = chars.next().into_iter().flat_map(char::to_uppercase);
    first.chain(chars).collect()
}

/// Turns remarks into sentences.
pub fn sentences<'r>(remarks: impl IntoIterator<Item = &'r String>) -> Vec<String> {
    remarks
        .into_iter()
        .map(|remark| capitalized(remark) + if remark.ends_with(['.', '?']) { "" } else { "." })
        .collect()
}

/// Joins names: `a`, `a and b`, `a, b and c`.
pub fn list(names: &[impl ToString]) -> String {
    let names = Vec::from_iter(names.iter().map(ToString::to_string));
    match names.as_slice() {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => names.concat(),
    }
}

/// Joins the ends of a range, and writes a common unit once: `2.1 to 2.6 ms`.
pub fn range(low: &str, high: &str) -> String {
    if low == high { low.to_owned() } else { pair(low, "to", high) }
}

/// Joins two quantities with some words, and names a common unit once.
pub fn pair(first: &str, words: &str, second: &str) -> String {
    match (first.rsplit_once(' '), second.rsplit_once(' ')) {
        (Some((number, unit)), Some((_, same))) if unit == same => format!("{number} {words} {second}"),
        _ => format!("{first} {words} {second}"),
    }
}

/// Formats a difference of durations in ns with its sign: `+1.20 ms`.
pub fn signed_duration(ns: f64) -> String {
    format!("{}{}", if ns < 0.0 { "" } else { "+" }, duration_f64(ns))
}

/// Formats a ratio. A small one keeps two digits, so that it never reads as 0.
pub fn ratio(value: f64) -> String {
    if value > 0.0 && value < 0.1 {
        format!("{value:.*}", 1 + (-value.log10()).ceil() as usize)
    } else {
        significant(value)
    }
}

/// Parses a percentage such as `30%`, and returns it as a share.
pub fn parse_percent(text: &str) -> Option<f64> {
    let percent: f64 = text.strip_suffix('%')?.trim().parse().ok()?;
    Some(percent / 100.0)
}

/// Formats a share as a percentage: `0 %`, `0.04 %`, `12.3 %`.
pub fn percent(share: f64) -> String {
    match share * 100.0 {
        0.0 => "0 %".to_owned(),
        percent if percent > 0.0 && percent < 0.005 => "<0.01 %".to_owned(),
        percent if percent >= 99.95 && share < 1.0 - ARITHMETIC_ERROR => ">99.9 %".to_owned(),
        percent if percent < 0.995 => format!("{percent:.2} %"),
        percent => format!("{percent:.1} %"),
    }
}

/// Formats the size of a share in whole percent: `47 %`, `<1 %`, `>99 %`. Only nothing is 0 %, and only all is 100 %.
pub fn whole_percent(share: f64) -> String {
    let share = share.abs();
    match format!("{:.0} %", share * 100.0) {
        text if text == "0 %" && share > ARITHMETIC_ERROR => "<1 %".to_owned(),
        text if text == "100 %" && share < 1.0 - ARITHMETIC_ERROR => ">99 %".to_owned(),
        text => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upper_end_of_a_time_is_never_rounded_down() {
        assert_eq!(
            [150_000.0, 150_100.0, 1_234_000.0].map(duration_bound),
            ["<150 µs", "<151 µs", "<1.24 ms"]
        );
    }

    #[test]
    fn rough_size_has_two_digits() {
        assert_eq!(
            [5_010_000, 40_200_000, 99_700_000, 257_470_464, 1_234_000_000].map(rough_size),
            ["5.0 MB", "40 MB", "100 MB", "260 MB", "1.2 GB"]
        );
    }

    #[test]
    fn scenario_without_a_name_has_that_of_its_file() {
        assert_eq!(scenario("shop", Some("a.toml")), "scenario \"shop\"");
        assert_eq!(scenario("scenario", Some("a.toml")), "scenario \"a.toml\"");
        assert_eq!(scenario("scenario", None), "unnamed scenario");
    }

    #[test]
    fn sentences_have_one_full_stop() {
        assert_eq!(
            sentences(&["it ran", "It ran."].map(str::to_owned)),
            ["It ran."; 2]
        );
    }

    #[test]
    fn ranges_have_a_common_unit_once() {
        assert_eq!(range("2.1 ms", "2.6 ms"), "2.1 to 2.6 ms");
        assert_eq!(range("900 µs", "1.2 ms"), "900 µs to 1.2 ms");
        assert_eq!(
            [range("0.18", "0.22"), range("1 s", "1 s")],
            ["0.18 to 0.22", "1 s"]
        );
    }

    #[test]
    fn small_ratios_are_not_0() {
        assert_eq!(
            [0.0042, 0.05, 0.5, 16.3].map(ratio),
            ["0.0042", "0.050", "0.50", "16.3"]
        );
    }

    #[test]
    fn only_nothing_and_all_are_0_and_100_percent() {
        assert_eq!(
            [0.0, 0.0001, 0.005, 0.994, 0.995, 0.9999, 0.7 + 0.2 + 0.1, 1.5].map(whole_percent),
            ["0 %", "<1 %", "<1 %", "99 %", ">99 %", ">99 %", "100 %", "150 %"]
        );
    }

    #[test]
    fn shares_are_percentages() {
        assert_eq!([0.0, 0.0004, 0.123].map(percent), ["0 %", "0.04 %", "12.3 %"]);
        assert_eq!(
            [0.00001, 0.9999, 1.0].map(percent),
            ["<0.01 %", ">99.9 %", "100.0 %"]
        );
    }
}
