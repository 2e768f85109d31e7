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

/// Answers a request.
pub fn respond(request: &Request) -> Response {
    match (request.method.as_str(), request.path.as_str()) {
        ("GET" | "HEAD", "/") => Response::text(200, "Hello from {{name}}!\n"),
        ("POST", "/echo") => Response::text(200, request.body.clone()),
        _ => Response::text(404, "There is nothing here.\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: &str, path: &str) -> Request {
        Request {
            method: method.into(),
            path: path.into(),
            body: b"hi".to_vec(),
            ..Request::default()
        }
    }

    #[test]
    fn answers_by_method_and_path() {
        assert_eq!(respond(&request("GET", "/")).status, 200);
        assert_eq!(respond(&request("POST", "/echo")).body, b"hi");
        assert_eq!(respond(&request("POST", "/")).status, 404);
    }
}
