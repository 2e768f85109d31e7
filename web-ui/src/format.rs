//! Formatting of durations, rates, sizes, counts and times.
//!
//! Numbers have at most four significant digits and a unit, so that live values keep their width. `cleave_protocol::format` has
//! the functions that other programs also use.

pub use cleave_protocol::format::{age, count, plural, shell_word, size};

/// Unicode characters that change the writing direction of the following text.
const BIDI_CONTROLS: [char; 9] = [
    '\u{202a}', '\u{202b}', '\u{202c}', '\u{202d}', '\u{202e}', '\u{2066}', '\u{2067}', '\u{2068}',
    '\u{2069}',
];

/// Replaces bidirectional control characters, so that a foreign name cannot change how the text next to it is
/// displayed. All other characters stay.
pub fn escape_bidi(text: String) -> String {
    if text.contains(BIDI_CONTROLS) {
        text.replace(BIDI_CONTROLS, "\u{fffd}")
    } else {
        text
    }
}

/// Formats a duration in ns. Zero has no unit, because most tables of steps have several zeros.
pub fn duration(ns: u64) -> String {
    match ns {
        0 => "0".to_owned(),
        _ => cleave_protocol::format::duration(ns),
    }
}

/// Formats a signed duration: `+1.20 ms`, `−58.0 µs`, `±0`.
pub fn signed(ns: i64) -> String {
    let size = duration(ns.unsigned_abs());
    match ns {
        0 => "±0".to_owned(),
        1.. => format!("+{size}"),
        _ => format!("−{size}"),
    }
}

/// Formats a percentile of an edge, which is 0 if it had no calls.
pub fn latency(ns: u64) -> String {
    if ns == 0 { "–".to_owned() } else { duration(ns) }
}

/// Formats the time that a message waited in its queue. It is 0 if the message was delivered before the call that
/// sent it had ended.
pub fn queue_delay(wait_ns: u64) -> String {
    match wait_ns {
        0 => "at once".to_owned(),
        _ => format!("{} later", duration(wait_ns)),
    }
}

/// Formats a ratio of at least 1: `1.3`, `9.7`, `51`.
pub fn ratio(times: f64) -> String {
    if times < 9.95 { format!("{times:.1}") } else { count(times.round() as u64) }
}

/// Formats whole nanoseconds in groups of three digits: `1 893 204`.
pub fn nanoseconds(ns: u64) -> String {
    format!("{} ns", count(ns).replace(',', "\u{202f}"))
}

/// Formats a rate: `0/s`, `0.3/s`, `21/s`, `1,214/s`, `48.2k/s`.
pub fn rate(per_s: f64) -> String {
    if per_s <= 0.0 || !per_s.is_finite() {
        return "0/s".to_owned();
    }
    if per_s < 9.95 {
        return format!("{per_s:.1}/s");
    }
    if per_s < 9_999.5 {
        return format!("{}/s", count(per_s.round() as u64));
    }
    format!("{:.1}k/s", per_s / 1e3)
}

/// Formats a share of a whole: `0 %`, `< 0.1 %`, `0.4 %`, `61 %`. Returns a dash if the whole is zero.
pub fn percent(part: f64, total: f64) -> String {
    if total <= 0.0 {
        return "–".to_owned();
    }
    let share = part / total * 100.0;
    if share <= 0.0 {
        "0 %".to_owned()
    } else if share < 0.1 {
        "< 0.1 %".to_owned()
    } else if share < 9.95 {
        format!("{share:.1} %")
    } else if (99.5..100.0).contains(&share) {
        // Less than the whole is never rounded up to 100 %.
        "> 99 %".to_owned()
    } else {
        format!("{share:.0} %")
    }
}

/// Formats a time of day, `14:02:31.884`. `offset_min` is the offset of local time from UTC, in minutes.
pub fn time_of_day(unix_ms: u64, offset_min: i64) -> String {
    let local = unix_ms as i64 + offset_min * 60_000;
    let ms = local.rem_euclid(86_400_000);
    format!(
        "{:02}:{:02}:{:02}.{:03}",
        ms / 3_600_000,
        ms / 60_000 % 60,
        ms / 1_000 % 60,
        ms % 1_000
    )
}

/// Formats a moment like [`timestamp`], but a full second without its fraction: `14:02:31`.
pub fn moment(unix_ms: u64, now_ms: u64, offset_min: i64) -> String {
    let text = timestamp(unix_ms, now_ms, offset_min);
    text.strip_suffix(".000").unwrap_or(&text).to_owned()
}

/// Formats the time of an event as precisely as its age requires: `14:02:31.500`, `22 Nov 14:02:31`.
pub fn timestamp(unix_ms: u64, now_ms: u64, offset_min: i64) -> String {
    let local = |ms: u64| ms as i64 + offset_min * 60_000;
    let time = time_of_day(unix_ms, offset_min);
    let day = local(unix_ms).div_euclid(86_400_000);
    let today = local(now_ms).div_euclid(86_400_000);
    if day == today {
        return time;
    }
    let Date { year, month, day } = date(day);
    let year = if year == date(today).year { String::new() } else { format!(" {year}") };
    format!("{day} {}{year} {}", MONTHS[month], time.get(..8).unwrap_or(&time))
}

/// Formats the day of a moment without its year: `22 Nov`.
pub fn day_and_month(unix_ms: u64, offset_min: i64) -> String {
    let Date { month, day, .. } = date((unix_ms as i64 + offset_min * 60_000).div_euclid(86_400_000));
    format!("{day} {}", MONTHS[month])
}

/// Names a time zone by its offset in minutes: `UTC`, `UTC+8`, `UTC−3:30`.
pub fn time_zone(offset_min: i64) -> String {
    let sign = if offset_min < 0 { '−' } else { '+' };
    match (offset_min.abs() / 60, offset_min.abs() % 60) {
        (0, 0) => "UTC".to_owned(),
        (hours, 0) => format!("UTC{sign}{hours}"),
        (hours, minutes) => format!("UTC{sign}{hours}:{minutes:02}"),
    }
}

/// Shortens a text for a drawing to the width of so many Latin letters. From Hangul on, most characters are wide.
pub fn shortened(text: &str, letters_max: usize) -> String {
    let width = |character| {
        if matches!(character, '\0'..'\u{1100}' | '\u{2000}'..'\u{2300}') {
            1
        } else {
            2
        }
    };
    if text.chars().map(width).sum::<usize>() <= letters_max {
        return text.to_owned();
    }
    let mut used = 1;
    let fits = |character: &char| {
        used += width(*character);
        used <= letters_max
    };
    text.chars().take_while(fits).chain(['…']).collect()
}

const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];

struct Date {
    year: i64,
    /// From 0.
    month: usize,
    day: i64,
}

/// Returns the date of a day since 1970. The calculation starts years in March, so that a leap day is their last day.
fn date(day: i64) -> Date {
    let day = day + 719_468;
    let of_era = day.rem_euclid(146_097);
    let year = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let from_march = (5 * of_year + 2) / 153;
    let month = if from_march < 10 { from_march + 2 } else { from_march - 10 };
    Date {
        year: day.div_euclid(146_097) * 400 + year + i64::from(month < 2),
        month: month as usize,
        day: of_year - (153 * from_march + 2) / 5 + 1,
    }
}

/// Joins names for a sentence: `a`, `a and b`, `a, b and c`.
pub fn list<T: AsRef<str>>(items: &[T]) -> String {
    match items {
        [] => String::new(),
        [one] => one.as_ref().to_owned(),
        [head @ .., last] => {
            let head: Vec<&str> = head.iter().map(AsRef::as_ref).collect();
            format!("{} and {}", head.join(", "), last.as_ref())
        }
    }
}

/// Shortens a WIT signature by omitting the text between braces: `func(order: record {…}) -> u32`.
pub fn signature(wit: &str) -> String {
    let mut brief = String::with_capacity(wit.len());
    let mut depth = 0_usize;
    for c in wit.chars() {
        if c == '}' {
            depth = depth.saturating_sub(1);
        }
        if depth == 0 {
            brief.push(c);
        }
        if c == '{' {
            if depth == 0 {
                brief.push('…');
            }
            depth += 1;
        }
    }
    brief
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_without_a_wait_is_handled_at_once() {
        assert_eq!(queue_delay(0), "at once");
        assert_eq!(queue_delay(42_800), "42.8 µs later");
    }

    #[test]
    fn escapes_bidi_controls() {
        assert_eq!(escape_bidi("a\u{202e}b\u{2066}".to_owned()), "a\u{fffd}b\u{fffd}");
        assert_eq!(escape_bidi("مرحبا \u{200d}🙂".to_owned()), "مرحبا \u{200d}🙂");
    }

    #[test]
    fn quotes_paths_for_the_shell() {
        for (path, word) in [
            ("/srv/cleave-1.0/handlers/", "/srv/cleave-1.0/handlers/"),
            ("/srv/my data/handlers/", "'/srv/my data/handlers/'"),
            ("/srv/it's $HOME/", r"'/srv/it'\''s $HOME/'"),
            ("/srv/größe/", "'/srv/größe/'"),
            ("", "''"),
        ] {
            assert_eq!(shell_word(path), word);
        }
    }

    #[test]
    fn zero_durations_have_no_unit() {
        assert_eq!([0, 840].map(duration), ["0", "840 ns"]);
        assert_eq!(nanoseconds(1_893_204), "1\u{202f}893\u{202f}204 ns");
    }

    #[test]
    fn shortens_nested_signatures() {
        let wit = "func(a: record { b: list<record { c: u8 }>, d: s64 }, e: string) -> result<u32, variant { f, g(string) }>";
        assert_eq!(
            signature(wit),
            "func(a: record {…}, e: string) -> result<u32, variant {…}>"
        );
        assert_eq!(signature("func() -> u32"), "func() -> u32");
        assert_eq!(signature("} {"), "} {…");
    }

    #[test]
    fn ratios_have_two_digits_at_least() {
        assert_eq!(
            [1.26, 9.94, 51.4, 1_200.0].map(ratio),
            ["1.3", "9.9", "51", "1,200"]
        );
    }

    #[test]
    fn rates_are_grouped() {
        for (per_s, text) in [
            (0.0, "0/s"),
            (f64::NAN, "0/s"),
            (0.26, "0.3/s"),
            (21.4, "21/s"),
            (1_213.6, "1,214/s"),
            (48_210.0, "48.2k/s"),
        ] {
            assert_eq!(rate(per_s), text);
        }
    }

    #[test]
    fn percent_never_rounds_to_0_or_100() {
        assert_eq!(percent(1.0, 100_000.0), "< 0.1 %");
        assert_eq!(percent(99_999.0, 100_000.0), "> 99 %");
        assert_eq!(percent(0.0, 5.0), "0 %");
        assert_eq!(percent(5.0, 5.0), "100 %");
        assert_eq!(percent(0.4, 100.0), "0.4 %");
        assert_eq!(percent(1.0, 0.0), "–");
    }

    #[test]
    fn times_of_day_wrap_at_midnight() {
        assert_eq!(time_of_day(1_000, 0), "00:00:01.000");
        assert_eq!(time_of_day(1_000, -60), "23:00:01.000");
        assert_eq!(time_of_day(86_399_999, 120), "01:59:59.999");
    }

    #[test]
    fn moments_of_other_days_have_their_date() {
        let now = 1_790_000_000_000;
        assert_eq!(moment(now, now, 0), "14:13:20");
        assert_eq!(moment(now + 500, now, 0), "14:13:20.500");
        assert_eq!(
            [0, 500, 510, 511].map(|ms| timestamp(now + ms, now, 0)),
            ["14:13:20.000", "14:13:20.500", "14:13:20.510", "14:13:20.511"]
        );
        assert_eq!(moment(now - 800_000, now, 0), "14:00:00");
        assert_eq!(moment(now - 800_000, now, 60), "15:00:00");
        assert_eq!(moment(now - 86_400_000, now, 0), "20 Sep 14:13:20");
        assert_eq!(moment(1_709_164_800_000, now, 0), "29 Feb 2024 00:00:00");
        assert_eq!(moment(1_709_251_200_000, now, 0), "1 Mar 2024 00:00:00");
        assert_eq!(moment(0, now, 0), "1 Jan 1970 00:00:00");
    }

    #[test]
    fn time_zones_are_named_by_offset() {
        assert_eq!([0, 480, -210].map(time_zone), ["UTC", "UTC+8", "UTC−3:30"]);
    }

    #[test]
    fn wide_characters_take_the_room_of_two() {
        assert_eq!(
            [5, 4, 3].map(|room| shortened("a茶壶", room)),
            ["a茶壶", "a茶…", "a…"]
        );
    }

    #[test]
    fn formats_lists() {
        assert_eq!(list(&["a"]), "a");
        assert_eq!(list(&["a", "b", "c"]), "a, b and c");
    }
}
