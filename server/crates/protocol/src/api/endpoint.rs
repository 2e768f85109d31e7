//! `Endpoint`: a method and a URL of the API, with the types of query, request and response.
//!
//! [`endpoints`](super::endpoints) has the table. A client can send a request only when the path is complete.

use std::borrow::Cow;
use std::fmt::Display;
use std::marker::PhantomData;

use percent_encoding::{AsciiSet, utf8_percent_encode};
use serde::Serialize;
use serde_json::Value;

use super::access::UserRole;
use crate::url;

/// Characters to encode in a parameter of a path. Names of interfaces stay readable in the audit log.
const SEGMENT: &AsciiSet = &url::VALUE.remove(b':').remove(b'@');

/// The part of an endpoint that the router and the access control need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    pub method: &'static str,
    /// Path, with its parameters in braces.
    pub path: &'static str,
    /// Role that users on other machines need.
    pub role: UserRole,
    /// True if the endpoint has query parameters.
    pub has_query: bool,
}

/// An endpoint with the query `Q`, the request body `B` and the response `R`; `()` stands for none. `MISSING` parameters
/// of its path have no value yet.
#[derive(Debug, Clone, PartialEq)]
pub struct Endpoint<Q, B, R, const MISSING: usize = 0> {
    pub route: Route,
    url: Cow<'static, str>,
    types: PhantomData<fn(Q, B) -> R>,
}

/// A body that is a WebAssembly component.
#[derive(Debug, Clone, PartialEq)]
pub struct Wasm;

/// A response that is an HTML page.
#[derive(Debug, Clone, PartialEq)]
pub struct Html;

/// A response that is a text in Markdown.
#[derive(Debug, Clone, PartialEq)]
pub struct Markdown;

/// A response with server-sent events.
#[derive(Debug, Clone, PartialEq)]
pub struct EventStream<T>(PhantomData<T>);

/// A response with one JSON value per line.
#[derive(Debug, Clone, PartialEq)]
pub struct JsonLines<T>(PhantomData<T>);

impl<Q, B, R, const MISSING: usize> Endpoint<Q, B, R, MISSING> {
    pub(super) const fn new(route: Route, url: Cow<'static, str>) -> Self {
        let types = PhantomData;
        Self { route, url, types }
    }
}

macro_rules! path_parameters {
    ($($missing:literal)*) => {$(
        impl<Q, B, R> Endpoint<Q, B, R, $missing> {
            /// Sets the next parameter of the path.
            pub fn at(&self, value: impl Display) -> Endpoint<Q, B, R, { $missing - 1 }> {
                Endpoint::new(self.route, fill(&self.url, &value).into())
            }
        }
    )*};
}
path_parameters!(1 2 3);

impl<Q, B, R> Endpoint<Q, B, R> {
    /// Returns path and query.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Adds the fields of a query that have a value.
    pub fn query(&self, query: &Q) -> Self
    where
        Q: Serialize,
    {
        self.with_all(&fields(
            serde_json::to_value(query).expect("a query is plain data"),
        ))
    }

    /// Adds one parameter to the query.
    pub fn with(&self, name: &str, value: impl Display) -> Self {
        self.with_all(&[(name, value.to_string())])
    }

    /// Adds parameters to the query.
    pub fn with_all(&self, parameters: &[(impl AsRef<str>, String)]) -> Self {
        Self::new(self.route, url::with_query(&self.url, parameters).into())
    }

    /// Changes the types of request and response, for clients that handle the same JSON in another form.
    pub fn cast<Body, Response>(&self) -> Endpoint<Q, Body, Response> {
        Endpoint::new(self.route, self.url.clone())
    }
}

/// Returns the number of parameters in a path.
pub(super) const fn parameter_count(path: &[u8]) -> usize {
    match path {
        [] => 0,
        [first, rest @ ..] => (*first == b'{') as usize + parameter_count(rest),
    }
}

fn fill(path: &str, value: &dyn Display) -> String {
    let (before, rest) = path.split_once('{').expect("the type counts the parameters");
    let (_, after) = rest.split_once('}').expect("a parameter is in braces");
    format!(
        "{before}{}{after}",
        utf8_percent_encode(&value.to_string(), SEGMENT)
    )
}

fn fields(query: Value) -> Vec<(String, String)> {
    // Some endpoints take a tuple of queries.
    let parts = query
        .as_array()
        .map_or_else(|| std::slice::from_ref(&query), Vec::as_slice);
    let fields = parts.iter().filter_map(Value::as_object).flatten();
    let texts = fields.filter_map(|(name, value)| match value {
        Value::Null => None,
        Value::String(text) => Some((name.clone(), text.clone())),
        other => Some((name.clone(), other.to_string())),
    });
    texts.collect()
}

#[cfg(test)]
mod tests {
    use crate::api::endpoints;
    use crate::api::logs::LogQuery;

    #[test]
    fn values_cannot_change_the_structure_of_a_url() {
        let message = endpoints::MESSAGE.at("a/{b}?c").at(7);
        assert_eq!(message.url(), "/api/v1/queues/a%2F%7Bb%7D%3Fc/messages/7");
        let query = LogQuery {
            q: Some("a&b=\"c\"".to_owned()),
            ..LogQuery::default()
        };
        let logs = endpoints::LOGS.query(&query).with("after", 5);
        assert_eq!(logs.url(), "/api/v1/logs?q=a%26b%3D%22c%22&after=5");
        assert_eq!(endpoints::LOGS.query(&LogQuery::default()).url(), "/api/v1/logs");
    }

    #[test]
    fn calls_keep_the_slash_of_their_interface() {
        let url = |interface| endpoints::call(interface, "get").url().to_owned();
        assert_eq!(
            url("a@shop:cart/cart@0.1.0"),
            "/api/v1/call/a@shop:cart/cart@0.1.0/get"
        );
        assert_eq!(url("cart"), "/api/v1/call/cart/get");
    }
}
