//! Finds the names that mean the same: paths that differ in their ids, and identifiers that differ in their spelling.

use std::collections::{HashMap, HashSet};

/// Number of different segments at one place from which on they are a parameter, such as the id of a product.
const VARIANTS_MIN: usize = 4;
/// Number of segments that are examined.
const SEGMENTS_MAX: usize = 10;

/// Returns the operation of each name, such as `GET /product/mug`.
///
/// A segment with a digit is a parameter if enough others stand at its place. One of only letters can be a parameter at
/// the end of a path, except as its only segment, because these are usually different pages.
pub(crate) fn operations<'n>(names: impl Iterator<Item = &'n str>) -> HashMap<&'n str, String> {
    let mut paths: HashMap<&str, Vec<&str>> = names.map(|name| (name, name.split('/').collect())).collect();
    for at in 1..=SEGMENTS_MAX {
        let can_vary = |path: &[&str]| {
            let segment = path.get(at).copied().unwrap_or_default();
            let is_version = segment.len() <= 3 && segment.starts_with('v');
            (segment.contains(|char: char| char.is_ascii_digit()) && !is_version)
                || (at > 1 && at + 1 == path.len())
        };
        let mut variants: HashMap<Vec<&str>, HashSet<&str>> = HashMap::new();
        for path in paths.values().filter(|path| can_vary(path)) {
            variants.entry(path[..at].to_vec()).or_default().insert(path[at]);
        }
        for path in paths.values_mut().filter(|path| can_vary(path)) {
            if variants[&path[..at]].len() >= VARIANTS_MIN {
                path[at] = "…";
            }
        }
    }
    paths
        .into_iter()
        .map(|(name, path)| (name, path.join("/")))
        .collect()
}

/// Returns the words of an identifier in lower case and in the singular: `ShoppingLists` has `shopping` and `list`.
pub fn words(identifier: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut is_after_lower = false;
    for char in identifier.chars() {
        if is_after_lower && char.is_uppercase() {
            spaced.push(' ');
        }
        is_after_lower = char.is_lowercase();
        spaced.extend(char.to_lowercase());
    }

    let words = spaced.split(|char: char| !char.is_alphanumeric());
    words.filter(|word| !word.is_empty()).map(singular).collect()
}

/// Returns the [`words`] of a table's name, without its schema.
pub fn table_words(table: &str) -> Vec<String> {
    words(table.rsplit('.').next().unwrap_or(table))
}

fn singular(word: &str) -> String {
    const ENDINGS: [(&str, &str); 8] = [
        ("ies", "y"),
        ("sses", "ss"),
        ("ches", "ch"),
        ("xes", "x"),
        ("ss", "ss"),
        ("us", "us"),
        ("sis", "sis"),
        ("s", ""),
    ];
    let replaced =
        |(plural, singular): (&str, &str)| Some(format!("{}{singular}", word.strip_suffix(plural)?));
    ENDINGS
        .into_iter()
        .find_map(replaced)
        .unwrap_or_else(|| word.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_folded_and_pages_are_not() {
        let kept = [
            "GET /",
            "GET /cart",
            "GET /ad",
            "GET /a",
            "GET /b",
            "POST /cart/checkout",
            "GET /v1/users/me/orders",
        ];
        let products = ["a", "b", "c", "d"].map(|id| format!("GET /product/{id}"));
        let users = ["1a", "2b", "3c", "4d"].map(|id| format!("GET /v1/users/usr_{id}/orders"));
        let found = operations(
            kept.into_iter()
                .chain(products.iter().chain(&users).map(String::as_str)),
        );
        assert_eq!(kept.map(|name| found[name].as_str()), kept);
        assert_eq!(found["GET /product/a"], "GET /product/…");
        assert_eq!(found["GET /v1/users/usr_2b/orders"], "GET /v1/users/…/orders");
    }
}
