//! Names of operations: methods and paths, in which a variable last segment is replaced by `…`.

use std::collections::{BTreeMap, BTreeSet};

/// Number of different last segments from which on they are a parameter, such as the id of a product.
const VARIANTS_MIN: usize = 4;

/// Knows which paths have a variable last segment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OperationNames {
    /// Beginnings such as `GET /product/`.
    variable: BTreeSet<String>,
}

impl OperationNames {
    /// Learns from the names of requests, such as `GET /product/mug`.
    pub fn new<'n>(names: impl Iterator<Item = &'n str>) -> Self {
        let mut variants: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (begin, last) in names.filter_map(split) {
            variants.entry(begin).or_default().insert(last);
        }
        let variable = variants
            .into_iter()
            .filter(|(_, last)| last.len() >= VARIANTS_MIN);
        Self {
            variable: variable.map(|(begin, _)| begin.to_owned()).collect(),
        }
    }

    /// Returns the operation of a request.
    pub fn operation(&self, name: &str) -> String {
        match split(name) {
            Some((begin, _)) if self.variable.contains(begin) => format!("{begin}…"),
            _ => name.to_owned(),
        }
    }
}

/// Splits off the last segment. Returns `None` if there is only one, because these are usually different pages.
fn split(name: &str) -> Option<(&str, &str)> {
    let (begin, last) = name.split_at(name.rfind('/')? + 1);
    (begin.matches('/').count() > 1).then_some((begin, last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_last_segments_are_one_operation() {
        let requests = [
            "GET /",
            "GET /cart",
            "GET /ad",
            "GET /a",
            "GET /b",
            "POST /cart/checkout",
        ];
        let products = [
            "GET /product/a",
            "GET /product/b",
            "GET /product/c",
            "GET /product/d",
        ];
        let names = OperationNames::new(requests.into_iter().chain(products));
        assert_eq!(requests.map(|name| names.operation(name)), requests);
        assert_eq!(names.operation("GET /product/z"), "GET /product/…");
    }
}
