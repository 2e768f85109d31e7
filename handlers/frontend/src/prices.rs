//! Prices in the visitor's currency, or in the shop's currency if the currency handler fails.
//!
//! After the first failure on a page, the handler is not called again, so a page with many prices waits only once.

use std::cell::Cell;

use sdk::{Log, Outcome};
use shop::{Currency, Money};

use crate::session::Session;

/// Currencies without a smaller coin in everyday use.
const WITHOUT_CENTS: [&str; 3] = ["INR", "JPY", "SEK"];

pub(crate) struct Prices<'a, W> {
    world: &'a W,
    currency: &'a str,
    is_unavailable: Cell<bool>,
}

impl<'a, W: Currency + Log> Prices<'a, W> {
    pub(crate) fn new(world: &'a W, session: &'a Session) -> Self {
        Self {
            world,
            currency: &session.currency,
            is_unavailable: Cell::new(false),
        }
    }

    /// Converts an amount to the visitor's currency. Returns it unchanged if that fails.
    pub(crate) fn convert(&self, amount: &Money) -> Money {
        if self.is_unavailable.get() {
            return amount.clone();
        }
        let converted = self.world.convert(amount.clone(), self.currency.to_owned());
        converted.optional(self.world, "currency").unwrap_or_else(|| {
            self.is_unavailable.set(true);
            amount.clone()
        })
    }

    /// Converts an amount and formats it.
    pub(crate) fn format_converted(&self, amount: &Money) -> String {
        format_money(&self.convert(amount))
    }
}

/// Formats an amount, such as `€34.00` or `JPY 2,043`.
pub(crate) fn format_money(money: &Money) -> String {
    let sign = if money.units < 0 || money.nanos < 0 { "−" } else { "" };
    let symbol = match money.currency.as_str() {
        "EUR" => "€",
        "USD" => "$",
        "GBP" => "£",
        "JPY" => "¥",
        "INR" => "₹",
        other => &format!("{other} "),
    };
    let units = group_digits(money.units.unsigned_abs());
    if WITHOUT_CENTS.contains(&money.currency.as_str()) {
        format!("{sign}{symbol}{units}")
    } else {
        format!(
            "{sign}{symbol}{units}.{:02}",
            money.nanos.unsigned_abs() / 10_000_000
        )
    }
}

fn group_digits(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::with_capacity(digits.len() + digits.len() / 3);
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_amounts() {
        let shown = |currency: &str, units, nanos| {
            format_money(&Money {
                currency: currency.into(),
                units,
                nanos,
            })
        };
        assert_eq!(shown("EUR", 34, 0), "€34.00");
        assert_eq!(shown("USD", 1_234_567, 50_000_000), "$1,234,567.05");
        assert_eq!(shown("JPY", 2_043, 0), "¥2,043");
        assert_eq!(shown("CHF", 0, 950_000_000), "CHF 0.95");
        assert_eq!(shown("GBP", -3, -500_000_000), "−£3.50");
    }
}
