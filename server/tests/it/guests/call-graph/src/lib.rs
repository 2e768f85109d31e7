//! Makes the calls that the path of a request describes, so copies of it form an application with any call graph.
//!
//! A plan is a sequence of steps: `http.NAME(PLAN)`, `call.NAME(PLAN)`, `job.(PLAN)`, `sleep.MS()` and
//! `get.HOST(PATH)`. The callee gets the inner plan. The response is `ok`, or 599 with the error of a request.
//!
//! `/forward/SCHEME/HOST/PATH` passes the request on, and returns the response. `/bytes/N` returns so many bytes.

/// Bindings, which exist only inside a component.
#[cfg(target_arch = "wasm32")]
#[expect(unsafe_code, reason = "the code that wit-bindgen generates")]
mod component {
    wit_bindgen::generate!({
        path: ["../../../../../handlers/wit", "wit"],
        world: "test:graph/call-graph@0.1.0",
        generate_all,
    });

    use wasi::http::outgoing_handler;
    use wasi::http::types::{
        ErrorCode, Fields, IncomingBody, IncomingRequest, IncomingResponse, OutgoingBody, OutgoingRequest,
        OutgoingResponse, ResponseOutparam, Scheme,
    };
    use wasi::io::streams::{OutputStream, StreamError};

    /// Largest number of bytes that a blocking write accepts.
    const WRITE_BYTES_MAX: usize = 4_096;

    struct Handler;

    impl exports::test::graph::work::Guest for Handler {
        fn run(plan: String) {
            run(&plan).expect("the requests succeed");
        }
    }

    impl exports::test::graph::jobs::Guest for Handler {
        fn submit(plan: String) {
            run(&plan).expect("the requests succeed");
        }
    }

    impl exports::wasi::http::incoming_handler::Guest for Handler {
        fn handle(request: IncomingRequest, out: ResponseOutparam) {
            let path = request.path_with_query().unwrap_or_default();
            if let Some(count) = path.strip_prefix("/bytes/") {
                let bytes = vec![b'x'; count.parse().expect("a number")];
                return respond(out, 200, |output| write(output, &bytes));
            }
            let outcome = match path.strip_prefix("/forward/") {
                Some(url) => forward(&request, url).map(Some),
                None => run(&path[1..]).map(|()| None),
            };
            match outcome {
                Ok(None) => respond(out, 200, |output| write(output, b"ok")),
                Ok(Some(response)) => respond(out, response.status(), |output| {
                    copy(&response.consume().expect("it is read once"), output);
                }),
                Err(error) => respond(out, 599, |output| write(output, format!("{error:?}").as_bytes())),
            }
        }
    }

    fn run(mut plan: &str) -> Result<(), ErrorCode> {
        while let Some((step, rest)) = plan.split_once('(') {
            let (inner, rest) = until_closing_parenthesis(rest);
            match step.split_once('.').expect("a step has a dot") {
                (kind @ ("http" | "get"), name) => {
                    let suffix = if kind == "http" { ".cleave.internal" } else { "" };
                    let request = new_request("http", &format!("{name}{suffix}"), inner);
                    let response = send(request, |_| {})?;
                    assert_eq!(response.status(), 200);
                    let body = response.consume().expect("it is read once");
                    let input = body.stream().expect("it is read once");
                    while input.blocking_read(WRITE_BYTES_MAX as u64).is_ok() {}
                }
                ("call", name) => {
                    cleave::handler::names::select_callee(name);
                    test::graph::work::run(inner);
                }
                ("job", _) => test::graph::jobs::submit(inner),
                (_, ms) => {
                    let ms: u64 = ms.parse().expect("a number");
                    wasi::clocks::monotonic_clock::subscribe_duration(ms * 1_000_000).block();
                }
            }
            plan = rest;
        }
        Ok(())
    }

    fn until_closing_parenthesis(text: &str) -> (&str, &str) {
        let mut depth = 1;
        let end = text.find(|c| {
            depth += i32::from(c == '(') - i32::from(c == ')');
            depth == 0
        });
        let end = end.expect("parentheses are balanced");
        (&text[..end], &text[end + 1..])
    }

    fn forward(incoming: &IncomingRequest, url: &str) -> Result<IncomingResponse, ErrorCode> {
        let (scheme, rest) = url.split_once('/').expect("a scheme");
        let (host, path) = rest.split_once('/').expect("a host");
        let request = new_request(scheme, host, path);
        request
            .set_method(&incoming.method())
            .expect("the method is valid");
        send(request, |output| {
            copy(&incoming.consume().expect("it is read once"), output)
        })
    }

    fn new_request(scheme: &str, host: &str, path: &str) -> OutgoingRequest {
        let request = OutgoingRequest::new(Fields::new());
        let scheme = if scheme == "https" { Scheme::Https } else { Scheme::Http };
        request.set_scheme(Some(&scheme)).expect("the scheme is valid");
        let authority = Some(host).filter(|host| !host.is_empty());
        request.set_authority(authority).expect("the host is valid");
        let path = format!("/{path}");
        request
            .set_path_with_query(Some(&path))
            .expect("the path is valid");
        request
    }

    fn send(
        request: OutgoingRequest,
        fill: impl FnOnce(&OutputStream),
    ) -> Result<IncomingResponse, ErrorCode> {
        let body = request.body().expect("the body is taken once");
        let response = outgoing_handler::handle(request, None)?;
        fill(&body.write().expect("the body is written once"));
        OutgoingBody::finish(body, None)?;
        response.subscribe().block();
        response.get().expect("it is ready").expect("it is taken once")
    }

    fn respond(out: ResponseOutparam, status: u16, fill: impl FnOnce(&OutputStream)) {
        let response = OutgoingResponse::new(Fields::new());
        response.set_status_code(status).expect("the status is valid");
        let body = response.body().expect("the body is taken once");
        ResponseOutparam::set(out, Ok(response));
        fill(&body.write().expect("the body is written once"));
        OutgoingBody::finish(body, None).expect("the body is complete");
    }

    fn write(output: &OutputStream, bytes: &[u8]) {
        for chunk in bytes.chunks(WRITE_BYTES_MAX) {
            output.blocking_write_and_flush(chunk).expect("the caller reads");
        }
    }

    fn copy(body: &IncomingBody, output: &OutputStream) {
        let input = body.stream().expect("it is read once");
        loop {
            match output.blocking_splice(&input, 1 << 20) {
                Ok(_) => {}
                Err(StreamError::Closed) => return,
                Err(StreamError::LastOperationFailed(error)) => panic!("{}", error.to_debug_string()),
            }
        }
    }

    /// Lets the host use an instance for one request after the other.
    #[used]
    #[unsafe(link_section = "cleave:reuse")]
    static REUSE: u8 = 1;

    export!(Handler);
}
