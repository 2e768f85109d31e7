//! Turns the symbols of Rust and C++ into the names of their source code.

use std::fmt::{self, Write};

use cpp_demangle::{DemangleOptions, Symbol};

/// Longest symbol that is read. Generic functions have the longest ones, with some hundred bytes.
pub(crate) const SYMBOL_BYTES_MAX: usize = 2_048;
/// Longest name that is shown.
const NAME_BYTES_MAX: usize = 140;

/// What to say if most functions have only numbers.
pub(crate) const NO_NAMES: &str = "Most of this code has no function names. Build it without stripping them; in Rust, \
    set `strip = \"debuginfo\"`.";

/// Returns the readable name of a symbol.
pub(crate) fn demangle(symbol: &str) -> String {
    let symbol = &symbol[..symbol.floor_char_boundary(SYMBOL_BYTES_MAX)];
    let mut name = Limited::default();
    // A short symbol can stand for a huge name, so writing stops at the limit.
    let written = if let Ok(rust) = rustc_demangle::try_demangle(symbol) {
        write!(name, "{rust:#}")
    } else if let Some(Ok(cpp)) = symbol.starts_with("_Z").then(|| Symbol::new(symbol)) {
        cpp.structured_demangle(&mut name, &DemangleOptions::new().no_params().no_return_type())
    } else {
        name.write_str(without_hash(symbol))
    };

    if written.is_err() {
        name.0.push('…');
    }
    name.0
}

/// Returns as much of the end of a path as a name may have.
pub(crate) fn path_end(path: &str) -> String {
    let start = path.ceil_char_boundary(path.len().saturating_sub(NAME_BYTES_MAX));
    let end = path[start..].replace(char::is_control, "\u{fffd}");
    if start > 0 { format!("…{end}") } else { end }
}

/// Some linkers demangle the symbols of Rust, but keep their hash.
fn without_hash(name: &str) -> &str {
    let is_hash = |hash: &str| hash.len() == 16 && hash.bytes().all(|digit| digit.is_ascii_hexdigit());
    name.rsplit_once("::h")
        .filter(|(_, hash)| is_hash(hash))
        .map_or(name, |(name, _)| name)
}

/// A line that refuses what exceeds [`NAME_BYTES_MAX`].
#[derive(Default)]
struct Limited(String);

impl Write for Limited {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for letter in text.chars() {
            if self.0.len() >= NAME_BYTES_MAX {
                return Err(fmt::Error);
            }
            self.0
                .push(if letter.is_control() { char::REPLACEMENT_CHARACTER } else { letter });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symbols_become_names() {
        for (symbol, name) in [
            ("_ZN4shop5price17h0123456789abcdefE", "shop::price"),
            ("_RNvCs1234_4shop5price", "shop::price"),
            ("shop::price::h0123456789abcdef", "shop::price"),
            ("_ZN4shop5priceEi", "shop::price"),
            ("price_of_item", "price_of_item"),
            ("i", "i"),
            ("two\nlines", "two\u{fffd}lines"),
        ] {
            assert_eq!(demangle(symbol), name);
        }
    }

    #[test]
    fn long_name_is_cut() {
        let name = demangle(&"ö".repeat(100_000));
        assert_eq!(name, "ö".repeat(NAME_BYTES_MAX / 2) + "…");
    }
}
