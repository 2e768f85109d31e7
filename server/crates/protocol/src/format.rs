//! Durations, sizes, counts and names as text for people.
//!
//! Invariants: a quantity has three significant digits and a space before its unit, and never 1,000 of a unit that has
//! a larger one. Sizes are decimal: 1 KB is 1,000 bytes. `limits` formats sizes for `cleave.toml`, which needs exact
//! ones.

/// Formats a duration: `840 ns`, `84.2 µs`, `2.31 ms`, `1.20 s`, `4 min 10 s`.
pub fn duration(ns: u64) -> String {
    duration_f64(ns as f64)
}

/// Formats an estimated duration with two significant digits: `240 µs`, `1.3 ms`.
pub fn rough_duration(ns: u64) -> String {
    let step = 10u64.pow(ns.max(10).ilog10() - 1);
    let text = duration(ns.saturating_add(step / 2) / step * step);
    match text.split_once("0 ") {
        Some((number, unit)) if number.contains('.') => format!("{} {unit}", number.trim_end_matches('.')),
        _ => text,
    }
}

/// Formats an average or a difference of durations like [`duration`].
pub fn duration_f64(ns: f64) -> String {
    /// From two minutes on, minutes are easier to read than seconds.
    const MINUTES_FROM_NS: f64 = 120e9;
    if ns.abs() >= MINUTES_FROM_NS {
        let sign = if ns < 0.0 { "-" } else { "" };
        return format!("{sign}{}", age((ns.abs() / 1e6) as u64));
    }
    with_unit(ns, ["ns", "µs", "ms", "s"])
}

/// Formats an age in ms with its two largest units: `12 s`, `4 min 10 s`, `3 h 5 min`, `2 d 1 h`.
pub fn age(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0 => format!("{ms} ms"),
        1..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min {} s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{} h {} min", seconds / 3_600, seconds % 3_600 / 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds % 86_400 / 3_600),
    }
}

/// Formats a size in bytes: `980 B`, `1.24 KB`, `14.2 MB`.
pub fn size(bytes: u64) -> String {
    size_f64(bytes as f64)
}

/// Formats an average or a difference of sizes like [`size`].
pub fn size_f64(bytes: f64) -> String {
    with_unit(bytes, ["B", "KB", "MB", "GB"])
}

/// Formats an integer with grouped thousands: `1,234,567`.
pub fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Formats a count with its noun: `1 span`, `3 spans`, `1,234 spans`.
pub fn plural(number: u64, one: &str, many: &str) -> String {
    format!("{} {}", count(number), noun(number, one, many))
}

/// Returns the form of a noun or verb that fits a count.
pub fn noun<'a>(number: u64, one: &'a str, many: &'a str) -> &'a str {
    if number == 1 { one } else { many }
}

/// Formats a number with three significant digits and grouped thousands: `2.31`, `84.2`, `1,834`.
pub fn significant(value: f64) -> String {
    match value.abs() {
        size if size >= 999.5 => {
            let sign = if value < 0.0 { "-" } else { "" };
            format!("{sign}{}", count(size.round() as u64))
        }
        size if size >= 99.95 => format!("{value:.0}"),
        size if size >= 9.995 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// Formats a value in the largest unit of which it has at least one. Each unit is 1,000 times the previous one, and the
/// smallest is indivisible.
fn with_unit(value: f64, [smallest, thousands, millions, billions]: [&str; 4]) -> String {
    let (value, unit) = match value.abs() {
        size if size < 999.5 => return format!("{value:.0} {smallest}"),
        size if size < 999_500.0 => (value / 1e3, thousands),
        size if size < 999_500_000.0 => (value / 1e6, millions),
        _ => (value / 1e9, billions),
    };
    format!("{} {unit}", significant(value))
}

/// Quotes a text for a shell, if necessary: `'/srv/my data/'`.
pub fn shell_word(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-+:@%,=".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Returns the function name: `shop:cart/cart.get-cart` → `get-cart`. Other names stay unchanged.
pub fn short_name(name: &str) -> &str {
    match name.rsplit_once('.') {
        Some((interface, function)) if interface.contains(':') && !interface.contains(' ') => function,
        _ => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rough_durations_have_two_digits() {
        let texts = [0, 243_900, 996_000, 1_349_000, 20_400_000].map(rough_duration);
        assert_eq!(texts, ["0 ns", "240 µs", "1.0 ms", "1.3 ms", "20 ms"]);
    }

    #[test]
    fn durations_choose_their_unit() {
        for (ns, text) in [
            (0, "0 ns"),
            (999, "999 ns"),
            (1_234, "1.23 µs"),
            (58_000, "58.0 µs"),
            (999_400, "999 µs"),
            (999_600, "1.00 ms"),
            (9_420_000, "9.42 ms"),
            (2_500_000_000, "2.50 s"),
            (119_900_000_000, "120 s"),
            (250_000_000_000, "4 min 10 s"),
            (90_000_000_000_000, "1 d 1 h"),
        ] {
            assert_eq!(duration(ns), text);
        }
        assert_eq!(duration_f64(-2_314_000.0), "-2.31 ms");
        assert_eq!(duration_f64(-250e9), "-4 min 10 s");
        assert_eq!(age(350), "350 ms");
        assert_eq!(age(12_900), "12 s");
    }

    #[test]
    fn sizes_are_decimal() {
        for (bytes, text) in [
            (0, "0 B"),
            (980, "980 B"),
            (1_500, "1.50 KB"),
            (999_600, "1.00 MB"),
            (14_200_000, "14.2 MB"),
            (3_100_000_000, "3.10 GB"),
            (2_345_000_000_000, "2,345 GB"),
        ] {
            assert_eq!(size(bytes), text);
        }
        assert_eq!(size_f64(1270.4), "1.27 KB");
    }

    #[test]
    fn nouns_follow_their_count() {
        let spans = |number| plural(number, "span", "spans");
        assert_eq!([0, 1, 2_000].map(spans), ["0 spans", "1 span", "2,000 spans"]);
    }

    #[test]
    fn thousands_are_grouped() {
        assert_eq!([0, 999, 1_234_567].map(count), ["0", "999", "1,234,567"]);
        assert_eq!(
            [1.0, 99.96, 1834.2, -1834.2].map(significant),
            ["1.00", "100", "1,834", "-1,834"]
        );
    }
}
