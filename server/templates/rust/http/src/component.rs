//! The component: converts between `wasi:http` and the types of `lib.rs`.

mod panic;

wit_bindgen::generate!({ path: "wit", world: "handler", generate_all });

use exports::wasi::http::incoming_handler::Guest;
use wasi::http::types::{
    Fields, IncomingBody, IncomingRequest, Method, OutgoingBody, OutgoingResponse, ResponseOutparam,
};
use wasi::io::streams::StreamError;

use crate::{Request, Response, respond};

/// Size of one read in bytes.
const READ_BYTES: u64 = 64 * 1024;

/// Lets Cleave use an instance for one request after the other. So keep no data of a user in a `static`.
#[used]
#[unsafe(link_section = "cleave:reuse")]
static REUSE: u8 = 1;

struct Component;

impl Guest for Component {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        panic::log_panics();
        let response = match read(&request) {
            Ok(request) => respond(&request),
            Err(reason) => Response::text(400, reason),
        };
        write(&response, out);
    }
}

export!(Component);

fn read(request: &IncomingRequest) -> Result<Request, &'static str> {
    let target = request.path_with_query().unwrap_or_else(|| "/".to_owned());
    let (path, query) = target.split_once('?').unwrap_or((&target, ""));
    let headers = request.headers().entries().into_iter();
    let headers = headers.map(|(name, value)| {
        (
            name.to_ascii_lowercase(),
            String::from_utf8_lossy(&value).into_owned(),
        )
    });
    Ok(Request {
        method: method(request.method()),
        path: path.to_owned(),
        query: query.to_owned(),
        headers: headers.collect(),
        body: read_body(
            &request
                .consume()
                .map_err(|()| "the request has no body\n")?,
        )?,
    })
}

fn method(method: Method) -> String {
    let name = match method {
        Method::Get => "GET",
        Method::Head => "HEAD",
        Method::Post => "POST",
        Method::Put => "PUT",
        Method::Delete => "DELETE",
        Method::Connect => "CONNECT",
        Method::Options => "OPTIONS",
        Method::Trace => "TRACE",
        Method::Patch => "PATCH",
        Method::Other(name) => return name.to_ascii_uppercase(),
    };
    name.to_owned()
}

fn read_body(body: &IncomingBody) -> Result<Vec<u8>, &'static str> {
    let stream = body.stream().map_err(|()| "the request has no body\n")?;
    let mut bytes = Vec::new();
    loop {
        match stream.blocking_read(READ_BYTES) {
            Ok(more) => bytes.extend_from_slice(&more),
            Err(StreamError::Closed) => return Ok(bytes),
            Err(StreamError::LastOperationFailed(_)) => {
                return Err("the request ended too early\n");
            }
        }
    }
}

fn write(response: &Response, out: ResponseOutparam) {
    let headers: Vec<_> = response
        .headers
        .iter()
        .map(|(name, value)| (name.clone(), value.clone().into_bytes()))
        .collect();
    let headers = Fields::from_list(&headers).expect("the headers are valid");
    let outgoing = OutgoingResponse::new(headers);
    outgoing
        .set_status_code(response.status)
        .expect("the status is valid");
    let body = outgoing.body().expect("the body is taken once");
    ResponseOutparam::set(out, Ok(outgoing));
    // An error means that the client has gone.
    if write_body(&body, &response.body).is_ok() {
        let _ = OutgoingBody::finish(body, None);
    }
}

/// Writes as many bytes as the host accepts, and waits when it accepts none.
fn write_body(body: &OutgoingBody, mut bytes: &[u8]) -> Result<(), StreamError> {
    let stream = body.write().map_err(|()| StreamError::Closed)?;
    while !bytes.is_empty() {
        let room = usize::try_from(stream.check_write()?).unwrap_or(usize::MAX);
        if room == 0 {
            stream.subscribe().block();
            continue;
        }
        let (now, later) = bytes.split_at(room.min(bytes.len()));
        stream.write(now)?;
        bytes = later;
    }
    stream.blocking_flush()
}
