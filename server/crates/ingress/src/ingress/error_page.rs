//! Error responses of the ingress: an HTML page for people, a problem document for programs.

use bytes::Bytes;
use html_escape::encode_quoted_attribute as escape;
use http::header::{ACCEPT, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Response};
use http_body_util::Full;

use crate::error::{Failure, PROBLEM_JSON};

const STYLE: &str = "body{font:16px/1.5 system-ui,sans-serif;margin:12vh auto;max-width:36rem;padding:0 1.5rem;\
color:#1f2430;background:#fbfaf8}small,code{color:#5c6370;word-break:break-all}h1{font-size:1.5rem}a{color:inherit}\
pre{overflow:auto;font-size:.8rem}\
@media(prefers-color-scheme:dark){body{color:#e6e6e6;background:#16181d}small,code{color:#9aa1ad}}";

/// Returns true if a client asks for HTML, as a browser does for a page. curl and `fetch` accept anything.
pub(super) fn wants_page(headers: &HeaderMap) -> bool {
    let mut accepted = headers.get_all(ACCEPT).iter();
    accepted.any(|accept| accept.to_str().is_ok_and(|types| types.contains("text/html")))
}

/// Returns the failure as a problem document.
pub(super) fn problem_response(failure: &Failure) -> Response<Full<Bytes>> {
    let body = serde_json::to_vec(failure.problem()).expect("a problem is text and numbers");
    response(failure, PROBLEM_JSON, body)
}

/// Returns the failure as an HTML page. `trace` is the URL of the request's trace.
pub(super) fn html_response(failure: &Failure, stack: Option<&str>, trace: &str) -> Response<Full<Bytes>> {
    let problem = failure.problem();
    let title = escape(&problem.title);
    let trace_id = problem.trace_id.map(|id| id.to_string()).unwrap_or_default();
    let stack = stack.map(|stack| format!("<pre>{}</pre>", escape(stack)));
    let html = format!(
        "<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\"><title>{title}</title>\
         <style>{STYLE}</style></head><body><h1>{title}</h1><p>{}</p>{}\
         <p><small>{} {} · trace <a href=\"{}\">{trace_id}</a></small></p></body></html>\n",
        escape(&problem.detail),
        stack.unwrap_or_default(),
        problem.status,
        escape(&problem.code),
        escape(trace),
    );
    let mut response = response(failure, "text/html; charset=utf-8", html.into_bytes());
    let policy = HeaderValue::from_static("default-src 'none'; style-src 'unsafe-inline'");
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
    response
}

fn response(failure: &Failure, content_type: &'static str, body: Vec<u8>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = failure.status();
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    failure.add_headers(response.headers_mut());
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_that_ask_for_html_get_a_page() {
        let wants = |accept: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT, HeaderValue::from_static(accept));
            wants_page(&headers)
        };
        assert!(wants("text/html,application/json;q=0.9"));
        assert!(!wants("application/json"));
        assert!(!wants("application/problem+json, */*"));
        assert!(!wants("*/*"));
        assert!(!wants_page(&HeaderMap::new()));
    }

    #[test]
    fn escapes_html_in_error_page() {
        let failure = Failure::bad_gateway("<script>alert('x')</script>");
        let page = html_response(&failure, Some("in <script>"), "http://127.0.0.1:7070/traces/1");
        assert_eq!(page.status(), failure.status());
        let body = format!("{:?}", page.body());
        assert!(
            body.contains("&lt;script&gt;alert") && !body.contains("<script"),
            "{body}"
        );
    }
}
