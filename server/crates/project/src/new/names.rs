//! Names of WIT in the spelling of programming languages, and words that are no valid names.

use cleave_report::format::capitalized;

/// Keywords of WIT and Rust that are valid names of handlers.
const KEYWORDS: &str = "abstract as async await become bool borrow box break char const constructor continue crate \
    do dyn else enum error-context export extern f32 f64 false final flags fn for from func future gen if impl \
    import in include interface let list loop macro map match mod move mut option override own package priv pub \
    record ref resource result return s16 s32 s64 s8 self static stream string struct super trait true try tuple \
    type typeof u16 u32 u64 u8 unsafe unsized use variant virtual where while with world yield";

/// Returns true for a keyword of WIT or Rust.
pub fn is_keyword(name: &str) -> bool {
    KEYWORDS.split_whitespace().any(|keyword| keyword == name)
}

/// Converts `get-product` to `get_product`.
pub fn snake_case(name: &str) -> String {
    name.replace('-', "_").to_lowercase()
}

/// Converts `get-product` to `GetProduct`.
pub fn pascal_case(name: &str) -> String {
    name.to_lowercase().split('-').map(capitalized).collect()
}

/// Converts `get-product` to `getProduct`.
pub fn camel_case(name: &str) -> String {
    let (first, rest) = name.split_once('-').unwrap_or((name, ""));
    first.to_lowercase() + &pascal_case(rest)
}
