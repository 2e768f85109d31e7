//! `suggest`: finds the name that a user probably meant, for error messages.

/// Returns the name closest to `given`, if the edit distance is at most two or a third of its length. Of equally close
/// names, the first in alphabetical order is returned.
pub fn suggest<'a>(given: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let distance_max = (given.chars().count() / 3).max(2);
    names
        .into_iter()
        .map(|name| (strsim::damerau_levenshtein(given, name), name))
        .filter(|(distance, name)| *distance <= distance_max && *distance < name.chars().count())
        .min()
        .map(|(_, name)| name)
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
    }
}
