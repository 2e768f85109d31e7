//! Client for the endpoints in `cleave-protocol`, with errors as `Problem`.
//!
//! This is the only file that knows the API's protocol. Every request ends within [`TIMEOUT_MS`]. Every error,
//! including network errors, has a title and a detail that says what to do.

use std::borrow::Borrow;

use cleave_protocol::HandlerName;
use cleave_protocol::api::calls::{CallReply, CallRequest};
use cleave_protocol::api::deployment::WasmForm;
use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::problem::Problem;
use leptos::prelude::{RwSignal, Set};
use leptos::task::spawn_local;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wasm_bindgen::prelude::Closure;
use wasm_bindgen::{JsCast, JsValue};
use wasm_bindgen_futures::JsFuture;
use web_sys::{AbortSignal, Blob, File, ProgressEvent, RequestInit, Response, XmlHttpRequest};

use super::navigation;
use super::unload_guard::UnloadGuard;
use crate::format::escape_bidi;

/// Timeout of a request. Placement changes are accepted at once, so no response takes this long.
const TIMEOUT_MS: u32 = 15_000;
/// Timeout of an upload. The server compiles and places the component before it responds.
const UPLOAD_TIMEOUT_MS: u32 = 180_000;

/// Returns the endpoint that calls a function of one handler.
pub fn call(handler: &HandlerName, interface: &str, function: &str) -> Endpoint<(), CallRequest, CallReply> {
    endpoints::CALL.at(format!("{handler}@{interface}")).at(function)
}

/// Sends a request that has no body.
pub async fn fetch<Q, R: DeserializeOwned>(endpoint: &Endpoint<Q, (), R>) -> Result<R, Problem> {
    send(endpoint, &()).await
}

/// Sends a request in the background. Shows its error, or else clears that and calls `on_success`.
pub fn submit<Q: 'static, B: Serialize + 'static, R: DeserializeOwned + 'static>(
    endpoint: Endpoint<Q, B, R>,
    body: B,
    error: RwSignal<Option<String>>,
    on_success: impl FnOnce(R) + 'static,
) {
    spawn_local(async move {
        let outcome = send(&endpoint, &body).await.map(on_success);
        // The view may have been closed.
        let _ = error.try_set(outcome.err().map(|problem| problem.detail));
    });
}

/// A resource for display, and as the server sent it. Only the original may be copied, edited or sent back.
#[derive(Debug, Clone, PartialEq)]
pub struct WithOriginal<T> {
    pub shown: T,
    pub original: T,
}

/// Fetches a resource whose texts can be copied or edited.
pub async fn fetch_with_original<T: DeserializeOwned>(
    endpoint: &Endpoint<(), (), T>,
) -> Result<WithOriginal<T>, Problem> {
    let text = request(endpoint.route.method, endpoint.url(), None, None).await?;
    Ok(WithOriginal {
        original: parse(&text)?,
        shown: parse(&escape_bidi(text))?,
    })
}

/// Returns true if the server says that a resource does not exist.
pub async fn is_missing<Q, T>(endpoint: &Endpoint<Q, (), T>) -> bool {
    let response = request(endpoint.route.method, endpoint.url(), None, None).await;
    response.is_err_and(|problem| problem.status == 404)
}

/// Sends a request with a JSON body. `()` stands for no body.
pub async fn send<Q, B: Serialize, R: DeserializeOwned>(
    endpoint: &Endpoint<Q, B, R>,
    body: &B,
) -> Result<R, Problem> {
    send_if(endpoint, body, None).await
}

/// Like [`send`]. With an `etag`, the status is 412 and nothing changes if the subject has another one.
pub async fn send_if<Q, B: Serialize, R: DeserializeOwned>(
    endpoint: &Endpoint<Q, B, R>,
    body: &B,
    etag: Option<&str>,
) -> Result<R, Problem> {
    let body = serde_json::to_string(body).map_err(|error| invalid_response(&error.to_string()))?;
    let method = endpoint.route.method;
    let body = match (body.as_str(), method) {
        // The server needs the media type for every `POST` and `PUT`.
        ("null", "POST" | "PUT") => Some("{}"),
        ("null", _) => None,
        (json, _) => Some(json),
    };
    parse(&escape_bidi(request(method, endpoint.url(), body, etag).await?))
}

/// Like [`fetch`], for a `POST` that compiles and so can take as long as an upload.
pub async fn fetch_slowly<Q, R: DeserializeOwned>(endpoint: &Endpoint<Q, (), R>) -> Result<R, Problem> {
    let body = js_sys::Array::of1(&js_sys::Uint8Array::from(b"{}".as_slice()));
    send_pieces(endpoint, "application/json", &body, drop, UnloadGuard::new()).await
}

/// Sends a request that outlives the page. Nobody learns its outcome.
pub fn send_at_unload<Q, B: Serialize, R>(endpoint: &Endpoint<Q, B, R>, body: &B) {
    let init = RequestInit::new();
    init.set_method(endpoint.route.method);
    // Fails only if the value is not an object.
    let _ = js_sys::Reflect::set(&init, &"keepalive".into(), &true.into());
    if serde_json::to_string(body).is_ok_and(|body| set_content(&init, Some(&body), None).is_ok()) {
        let _ = leptos::prelude::window().fetch_with_str_and_init(endpoint.url(), &init);
    }
}

fn set_content(init: &RequestInit, json: Option<&str>, etag: Option<&str>) -> Result<(), JsValue> {
    let headers = web_sys::Headers::new()?;
    if let Some(json) = json {
        headers.set("content-type", "application/json")?;
        init.set_body(&JsValue::from_str(json));
    }
    if let Some(etag) = etag {
        headers.set("if-match", &format!("\"{etag}\""))?;
    }
    init.set_headers(&headers);
    Ok(())
}

/// Uploads a file. `progress` receives the share that was sent, from 0 to 1.
pub async fn upload<Q, B, T: DeserializeOwned>(
    endpoint: &Endpoint<Q, B, T>,
    media_type: &str,
    file: &File,
    progress: impl Fn(f64) + 'static,
) -> Result<T, Problem> {
    let guard = UnloadGuard::new();
    let pieces = js_sys::Array::of1(&read_file(file).await?);
    send_pieces(endpoint, media_type, &pieces, progress, guard).await
}

/// Uploads one component for each handler in one request.
pub async fn upload_form<Q, T: DeserializeOwned>(
    endpoint: &Endpoint<Q, WasmForm, T>,
    files: &[(HandlerName, File)],
    progress: impl Fn(f64) + 'static,
) -> Result<T, Problem> {
    let guard = UnloadGuard::new();
    let form = WasmForm::new(js_sys::Math::random().to_bits());
    let pieces = js_sys::Array::new();
    for (name, file) in files {
        pieces.push(&JsValue::from_str(&form.field_start(name)));
        pieces.push(&read_file(file).await?);
        pieces.push(&JsValue::from_str(WasmForm::FIELD_END));
    }
    pieces.push(&JsValue::from_str(&form.end()));
    send_pieces(endpoint, &form.content_type(), &pieces, progress, guard).await
}

/// A file is read before it is sent, so that one that was changed or deleted is not reported as a server error.
async fn read_file(file: &File) -> Result<JsValue, Problem> {
    JsFuture::from(file.array_buffer())
        .await
        .map_err(|_| unreadable_file(&file.name()))
}

/// Sends texts and buffers as one body. The node ends its work with the request, so the caller must bring a guard.
async fn send_pieces<Q, B, T: DeserializeOwned>(
    endpoint: &Endpoint<Q, B, T>,
    media_type: &str,
    pieces: &js_sys::Array,
    progress: impl Fn(f64) + 'static,
    guard: UnloadGuard,
) -> Result<T, Problem> {
    let method = endpoint.route.method;
    let url = endpoint.url();
    let failure = |_: JsValue| network_error(method);
    let body = Blob::new_with_buffer_source_sequence(pieces).map_err(failure)?;
    let sender = XmlHttpRequest::new().map_err(failure)?;
    sender.open(method, url).map_err(failure)?;
    sender
        .set_request_header("content-type", media_type)
        .map_err(failure)?;
    sender.set_timeout(UPLOAD_TIMEOUT_MS);
    let callback = Closure::<dyn FnMut(ProgressEvent)>::new(move |event: ProgressEvent| {
        if event.total() > 0.0 {
            progress(event.loaded() / event.total());
        }
    });
    if let Ok(upload) = sender.upload() {
        upload.set_onprogress(Some(callback.as_ref().unchecked_ref()));
    }
    let ended = js_sys::Promise::new(&mut |done, _| {
        // The event of a timeout comes before that of the end.
        sender.set_ontimeout(Some(&done));
        sender.set_onloadend(Some(&done));
    });
    sender.send_with_opt_blob(Some(&body)).map_err(failure)?;
    let end: ProgressEvent = JsFuture::from(ended).await.map_err(failure)?.unchecked_into();
    // A refusal can lead to the login page.
    drop(guard);

    let status = sender.status().unwrap_or_default();
    let text = escape_bidi(sender.response_text().ok().flatten().unwrap_or_default());
    match status {
        0 if end.type_() == "timeout" => Err(timeout(UPLOAD_TIMEOUT_MS)),
        0 => Err(network_error(method)),
        200..=299 => parse(&text),
        _ => Err(problem_from_response(&text, status, &format!("{method} {url}"))),
    }
}

/// Returns a problem as a sentence.
pub fn problem_text(problem: impl Borrow<Problem>) -> String {
    let problem = problem.borrow();
    let detail = problem.detail.trim_end_matches('.');
    match detail.split_at_checked(problem.title.len()) {
        Some((start, rest)) if start.eq_ignore_ascii_case(&problem.title) => {
            format!("{}{rest}.", problem.title)
        }
        _ => format!("{}: {detail}.", problem.title),
    }
}

/// Converts an error response into a problem. If the session has ended, the user has to log in again.
fn problem_from_response(text: &str, status: u16, request: &str) -> Problem {
    if status == 401 {
        navigation::log_in();
    }
    serde_json::from_str(text).unwrap_or_else(|_| {
        let detail = format!("Unexpected response to `{request}`. Check the output of `cleave up`.");
        Problem {
            status,
            ..own_problem(
                "unexpected",
                &format!("The server responded with status {status}"),
                &detail,
            )
        }
    })
}

fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Problem> {
    // Some responses have no body.
    let text = if text.is_empty() { "null" } else { text };
    serde_json::from_str(text).map_err(|error| invalid_response(&error.to_string()))
}

async fn request(method: &str, url: &str, body: Option<&str>, etag: Option<&str>) -> Result<String, Problem> {
    let init = RequestInit::new();
    init.set_method(method);
    let signal = AbortSignal::timeout_with_u32(TIMEOUT_MS);
    init.set_signal(Some(&signal));
    let failure = |_: JsValue| if signal.aborted() { timeout(TIMEOUT_MS) } else { network_error(method) };
    set_content(&init, body, etag).map_err(failure)?;
    let answer = JsFuture::from(leptos::prelude::window().fetch_with_str_and_init(url, &init))
        .await
        .map_err(failure)?;
    let response: Response = answer.unchecked_into();
    let text = response.text().map_err(failure)?;
    let text = JsFuture::from(text)
        .await
        .map_err(failure)?
        .as_string()
        .unwrap_or_default();
    if response.ok() {
        return Ok(text);
    }
    Err(problem_from_response(
        &escape_bidi(text),
        response.status(),
        &format!("{method} {url}"),
    ))
}

/// Returns a problem that the server has not described.
fn own_problem(code: &str, title: &str, detail: &str) -> Problem {
    Problem {
        title: title.to_owned(),
        status: 0,
        code: code.to_owned(),
        detail: detail.to_owned(),
        pointer: None,
        syntax_error: None,
        trace_id: None,
        stack: None,
    }
}

fn unreadable_file(name: &str) -> Problem {
    let detail = "The file was changed, moved or is not readable, or it is a folder. Choose a file again.";
    own_problem("unread", &format!("{name} cannot be read"), detail)
}

/// The text is about this request, because it can outlast the failure. The banner says whether the node is away now.
fn network_error(method: &str) -> Problem {
    let advice = match method {
        "GET" => "Try again.",
        _ => "Check whether the action was carried out before you try again.",
    };
    let detail = format!("The request did not reach Cleave, or its response was lost. {advice}");
    own_problem("unreachable", "The connection failed", &detail)
}

fn timeout(limit_ms: u32) -> Problem {
    let detail = format!(
        "Cleave did not respond within {} s. It may be busy, and a change may still take effect. Try again later.",
        limit_ms / 1_000
    );
    own_problem("timeout", "The request timed out", &detail)
}

fn invalid_response(error: &str) -> Problem {
    let detail = format!("This page and the server may have different versions. Reload the page. ({error})");
    own_problem("unreadable", "Unreadable response", &detail)
}
