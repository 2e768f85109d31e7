//! `MeasuredChange`: formats two times and their difference with as many digits as its confidence interval justifies.

use super::range;

/// Units with their length in ns, the largest first.
const UNITS: [(&str, f64); 4] = [("s", 1e9), ("ms", 1e6), ("µs", 1e3), ("ns", 1.0)];
/// Largest ratio of the two halves of an interval that is written with `±`, which shows the larger half.
const SKEW_MAX: f64 = 1.15;
/// Most significant digits of a time.
const DIGITS_MAX: i32 = 4;

/// Two times, and the ends of the confidence interval of other − base.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct MeasuredChange {
    pub base_ns: f64,
    pub other_ns: f64,
    pub low_ns: f64,
    pub high_ns: f64,
}

impl MeasuredChange {
    /// Formats both times: `7.3 ms instead of 4.9 ms`.
    pub fn times(self) -> String {
        let [other, base] = [self.other_ns, self.base_ns].map(|ns| {
            let last = self
                .last_digit()
                .clamp(first_digit(ns) + 1 - DIGITS_MAX, first_digit(ns) - 1);
            // 105 ms must not become 100 ms: its zeros would look like digits, and contradict the tables.
            let last = last.min(first_digit(unit(ns).1));
            // Rounding can reach the next unit.
            let ns = rounded(ns, last);
            format!("{} {}", number(ns, last, ns), unit(ns).0)
        });
        format!("{other} instead of {base}")
    }

    /// Formats their ratio: `49 % more`, `3.1 times as long`. `None` if the base has no time.
    pub fn relative(self) -> Option<String> {
        let ratio = Some(self.other_ns / self.base_ns).filter(|ratio| ratio.is_finite())?;
        Some(match ratio {
            9.95.. => format!("{ratio:.0} times as long"),
            1.995.. => format!("{ratio:.1} times as long"),
            1.0.. => format!("{:.0} % more", (ratio - 1.0) * 100.0),
            _ => format!("{:.0} % less", ((1.0 - ratio) * 100.0).min(99.0)),
        })
    }

    /// Formats the difference with its interval: `+2.4 ± 0.2 ms`, or `+100 to +500 ms` where `±` would mislead.
    pub fn difference(self) -> String {
        let last = self.last_digit();
        let difference = rounded(self.other_ns - self.base_ns, last);
        let error = rounded(self.error_ns(), last).max(10f64.powi(last));

        let smaller_half = self.high_ns - self.low_ns - self.error_ns();
        let is_symmetric = self.error_ns() <= SKEW_MAX * smaller_half + 1.0;
        let excludes_0 = self.low_ns > 0.0 || self.high_ns < 0.0;
        let says_the_same = excludes_0 == (difference.abs() > error) && self.base_ns + difference >= error;
        if !(is_symmetric && says_the_same) {
            return self.ends();
        }

        let size = difference.abs().max(error);
        let [value, error] = [difference, error].map(|ns| number(ns, last, size));
        format!("{}{value} ± {error} {}", sign(difference), unit(size).0)
    }

    /// Formats the difference alone, where there is no room for its interval: `+2.4 ms`.
    pub fn estimate(self) -> String {
        let ns = self.other_ns - self.base_ns;
        let last = self.last_digit().clamp(first_digit(ns) - 2, first_digit(ns));
        let ns = rounded(ns, last);
        format!("{}{} {}", sign(ns), number(ns, last, ns), unit(ns).0)
    }

    /// Formats the ends of the interval with two digits each.
    fn ends(self) -> String {
        let [low, high] = [self.low_ns, self.high_ns].map(|ns| {
            if ns.abs() < 1.0 {
                return "0".to_owned();
            }
            let last = (first_digit(ns) - 1).min(self.last_digit());
            let mut ns = rounded(ns, last);
            // Rounding must not save more time than there is.
            if ns < -self.base_ns {
                ns += 10f64.powi(last);
            }
            format!("{}{} {}", sign(ns), number(ns, last, ns), unit(ns).0)
        });
        range(&low, &high)
    }

    /// Returns the larger half of the interval.
    fn error_ns(self) -> f64 {
        let difference = self.other_ns - self.base_ns;
        (self.high_ns - difference).max(difference - self.low_ns)
    }

    /// Returns the power of ten of the last digit that means something. An error has one digit, or two if the first is
    /// a 1, where rounding would change it most.
    fn last_digit(self) -> i32 {
        let of_error = first_digit(self.error_ns() / 1.95);
        of_error.max(first_digit(self.other_ns - self.base_ns) + 1 - DIGITS_MAX)
    }
}

/// Returns the power of ten of the first digit.
fn first_digit(ns: f64) -> i32 {
    ns.abs().max(1.0).log10().floor() as i32
}

fn rounded(ns: f64, last_digit: i32) -> f64 {
    let step = 10f64.powi(last_digit);
    // Adding 0 removes the sign of a negative zero.
    (ns / step).round() * step + 0.0
}

fn unit(ns: f64) -> (&'static str, f64) {
    let [.., smallest] = UNITS;
    UNITS
        .into_iter()
        .find(|(_, length)| ns.abs() >= *length)
        .unwrap_or(smallest)
}

/// Formats a time in the unit that suits `size_ns`, without the name of that unit.
fn number(ns: f64, last_digit: i32, size_ns: f64) -> String {
    let (_, length) = unit(size_ns);
    let decimals = (first_digit(length) - last_digit.max(0)).max(0) as usize;
    format!("{:.decimals$}", rounded(ns, last_digit) / length)
}

fn sign(value: f64) -> &'static str {
    if value > 0.0 { "+" } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_ms(base: f64, other: f64, low: f64, high: f64) -> MeasuredChange {
        MeasuredChange {
            base_ns: base * 1e6,
            other_ns: other * 1e6,
            low_ns: low * 1e6,
            high_ns: high * 1e6,
        }
    }

    #[test]
    fn time_that_is_rounded_up_gets_the_next_unit() {
        assert_eq!(in_ms(0.9998, 2.7, 1.2, 2.2).times(), "2.7 ms instead of 1.000 ms");
    }

    #[test]
    fn imprecise_time_keeps_its_whole_units() {
        assert_eq!(in_ms(104.8, 86.1, -43.0, 5.0).times(), "86 ms instead of 105 ms");
    }

    #[test]
    fn digits_follow_the_precision() {
        for (change, times, relative, difference) in [
            (
                in_ms(4.91, 7.32, 2.19, 2.64),
                "7.3 ms instead of 4.9 ms",
                "49 % more",
                "+2.4 ± 0.2 ms",
            ),
            (
                in_ms(4.91, 7.32, 2.27, 2.55),
                "7.32 ms instead of 4.91 ms",
                "49 % more",
                "+2.41 ± 0.14 ms",
            ),
            (
                in_ms(3.13, 104.2, 97.2, 105.0),
                "104 ms instead of 3.1 ms",
                "33 times as long",
                "+101 ± 4 ms",
            ),
            (
                in_ms(1.234, 0.812, -0.48, -0.37),
                "812 µs instead of 1.23 ms",
                "34 % less",
                "-420 ± 60 µs",
            ),
            (
                in_ms(1.0, 3.0, 2.0, 2.0),
                "3.000 ms instead of 1.000 ms",
                "3.0 times as long",
                "+2.000 ± 0.001 ms",
            ),
        ] {
            assert_eq!(change.times(), times);
            assert_eq!(change.relative().unwrap(), relative);
            assert_eq!(change.difference(), difference);
        }
    }

    #[test]
    fn estimate_has_the_digits_of_its_interval_and_is_never_0() {
        let estimates = [
            in_ms(4.91, 7.32, 2.19, 2.64),
            in_ms(4.91, 7.32, 2.40, 2.42),
            in_ms(9.0, 9.33, 0.05, 6.0),
        ];
        assert_eq!(
            estimates.map(MeasuredChange::estimate),
            ["+2.4 ms", "+2.41 ms", "+300 µs"]
        );
    }

    #[test]
    fn ends_are_written_where_plus_or_minus_would_mislead() {
        for (change, expected) in [
            (in_ms(5.0, 305.0, 47.3, 1_780.0), "+47 ms to +1.8 s"),
            // `+5 ± 3 ms` would begin at 2 ms.
            (in_ms(9.0, 14.0, 2.9, 8.0), "+2.9 to +8.0 ms"),
            // `+3 ± 3 ms` would include 0.
            (in_ms(9.0, 12.2, 0.31, 6.1), "+310 µs to +6.1 ms"),
            (in_ms(9.0, 13.0, 0.0, 6.0), "0 to +6.0 ms"),
            (in_ms(20.6, 1.0, -20.6, -4.0), "-20 to -4.0 ms"),
        ] {
            assert_eq!(change.difference(), expected);
        }
    }
}
