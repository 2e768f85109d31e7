//! The web service. `component.rs` connects it with `wasi:http`.

#[cfg(target_arch = "wasm32")]
mod component;

/// An HTTP request.
#[derive(Debug, Default)]
pub struct Request {
    /// Method in upper case, such as `GET`.
    pub method: String,
    /// Path without the query, still percent-encoded.
    pub path: String,
    /// Query without the question mark; empty if there is none.
    pub query: String,
    /// Headers with names in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// An HTTP response.
#[derive(Debug, PartialEq)]
pub struct Response {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Response {
    /// Creates a response with plain text.
    pub fn text(status: u16, text: impl Into<Vec<u8>>) -> Self {
        let media_type = (
            "content-type".to_owned(),
            "text/plain; charset=utf-8".to_owned(),
        );
        Self {
            status,
            headers: vec![media_type],
            body: text.into(),
        }
    }
}

/// Answers a request with the help of the handler `greeter`.
#[cfg(target_arch = "wasm32")]
fn respond(request: &Request) -> Response {
    route(request, component::local::greeter::greeter::greet)
}

/// Answers a request. `greet` calls the other handler, and tests replace it.
pub fn route<E>(request: &Request, greet: impl Fn(&str) -> Result<String, E>) -> Response {
    match (request.method.as_str(), request.path.as_str()) {
        ("GET" | "HEAD", "/") => match greet(&parameter(request, "name")) {
            Ok(greeting) => Response::text(200, format!("{greeting}\n")),
            // The trace of the request has the reason.
            Err(_) => Response::text(503, "Try again later.\n"),
        },
        _ => Response::text(404, "There is nothing here.\n"),
    }
}

/// Returns a parameter of the query. A missing one is empty.
fn parameter(request: &Request, name: &str) -> String {
    form_urlencoded::parse(request.query.as_bytes())
        .find(|(key, _)| key == name)
        .map_or_else(String::new, |(_, value)| value.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn home_page(query: &str) -> Request {
        Request {
            method: "GET".into(),
            path: "/".into(),
            query: query.into(),
            ..Request::default()
        }
    }

    #[test]
    fn shows_the_greeting() {
        let response = route::<()>(&home_page("name=Ada%20L"), |name| {
            Ok(format!("Hi, {name}!"))
        });
        assert_eq!(response.body, b"Hi, Ada L!\n");
    }

    #[test]
    fn is_unavailable_without_the_greeter() {
        assert_eq!(route(&home_page(""), |_| Err("unreachable")).status, 503);
    }
}
