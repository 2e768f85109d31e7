//! `Routes`: groups the names of requests that differ only in an id, such as `GET /product/*`. Pure.
//!
//! Spans do not say which part of a path is variable. A segment counts as variable if it begins with a digit, or if many
//! others have the same place after the first segment.

use std::collections::{HashMap, HashSet};

use cleave_protocol::format::short_name;

/// Number of different segments in one place from which they are values: of plain words, and of others.
const WORDS_MIN: usize = 12;
const OTHERS_MIN: usize = 3;

/// The segments that follow each beginning of a name.
#[derive(Debug, Default)]
pub(super) struct Routes<'a>(HashMap<&'a str, HashSet<&'a str>>);

impl<'a> Routes<'a> {
    pub(super) fn add(&mut self, name: &'a str) {
        for (before, segment) in segments(name).skip(2) {
            let known = self.0.entry(before).or_default();
            if known.len() < WORDS_MIN {
                known.insert(segment);
            }
        }
    }

    /// Returns the route of a request, or the short name of anything else.
    pub(super) fn label(&self, name: &str) -> String {
        if !name.contains(" /") {
            return short_name(name).to_owned();
        }
        let is_other = |segment: &str| !segment.bytes().all(|byte| byte.is_ascii_alphabetic());
        let route = segments(name).map(|(before, segment)| {
            let is_value = self.0.get(before).is_some_and(|known| {
                known.len() >= WORDS_MIN || known.iter().filter(|other| is_other(other)).count() >= OTHERS_MIN
            });
            if is_value || segment.starts_with(|c: char| c.is_ascii_digit()) {
                "*"
            } else {
                segment
            }
        });
        Vec::from_iter(route).join("/")
    }
}

/// Returns each segment with the text before it. The first one is the method.
fn segments(name: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut end = 0;
    name.split('/').map(move |segment| {
        let before = &name[..end];
        end += segment.len() + 1;
        (before, segment)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_replaced_and_routes_are_kept() {
        let names = [
            ("GET /product/storm-kettle", "GET /product/*"),
            ("GET /product/茶壶", "GET /product/*"),
            ("GET /product/oil-lamp", "GET /product/*"),
            ("GET /product/tent", "GET /product/*"),
            ("GET /orders/17/items", "GET /orders/*/items"),
            ("GET /api/users/{id}", "GET /api/users/{id}"),
            ("GET /api/orders", "GET /api/orders"),
            ("GET /api/carts", "GET /api/carts"),
            ("GET /api/v1", "GET /api/v1"),
            ("GET /", "GET /"),
            ("shop:cart/cart.get-cart", "get-cart"),
        ];
        let mut routes = Routes::default();
        for (name, _) in names {
            routes.add(name);
        }
        for (name, label) in names {
            assert_eq!(routes.label(name), label);
        }
    }
}
