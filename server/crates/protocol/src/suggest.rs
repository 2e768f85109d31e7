//! `suggest`: finds the name that a user probably meant, for error messages.

/// Returns the name closest to `given`, if the edit distance is at most two or a third of its length. Of equally close
/// names, the first in alphabetical order is returned. Without one, a name fits that ends with `given`, as that of a part does.
pub fn suggest<'a>(given: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let distance_max = (given.chars().count() / 3).max(2);
    let names = Vec::from_iter(names);
    let has_prefix = |name: &&str| {
        name.strip_suffix(given)
            .is_some_and(|prefix| prefix.ends_with('-'))
    };
    names
        .iter()
        .map(|&name| (strsim::damerau_levenshtein(given, name), name))
        .filter(|(distance, name)| *distance <= distance_max && *distance < name.chars().count())
        .min()
        .map(|(_, name)| name)
        .or_else(|| names.into_iter().filter(has_prefix).min())
}

/// Returns the end of an error message about an unknown name: the closest of `names`, or nothing if none is close.
pub fn did_you_mean<'a>(given: &str, names: impl IntoIterator<Item = &'a str>) -> String {
    suggest(given, names).map_or_else(String::new, |name| format!("; did you mean `{name}`?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_for_typos_only() {
        let names = ["catalog", "cart", "checkout"];
        for (given, expected) in [
            ("catalogue", Some("catalog")),
            ("chekcout", Some("checkout")),
            ("crt", Some("cart")),
            ("email", None),
            ("", None),
        ] {
            assert_eq!(suggest(given, names), expected, "{given}");
        }
        assert_eq!(suggest("ca", ["b"]), None, "every letter differs");
        assert_eq!(
            suggest("tax", ["syntax-check", "billing-tax"]),
            Some("billing-tax")
        );
    }
}
