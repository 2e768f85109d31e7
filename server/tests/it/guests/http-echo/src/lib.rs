//! Returns the body of each HTTP request while it arrives, with two cookies. `/status/N` has that status. `/length`
//! reads it all before it answers with the number of bytes, and `/unread` does not read the body.
//! `/pause/MS/TYPE` answers with that content type, and pauses between two lines.

/// Bindings, which exist only inside a component.
#[cfg(target_arch = "wasm32")]
#[expect(unsafe_code, reason = "the code that wit-bindgen generates")]
mod component {
    wit_bindgen::generate!({
        inline: "package test:http-echo@0.1.0;
            world http-echo {
                import wasi:clocks/monotonic-clock@0.2.12;
                import wasi:http/types@0.2.12;
                export wasi:http/incoming-handler@0.2.12;
            }",
        path: "../../../../../handlers/wit",
        generate_all,
    });

    use exports::wasi::http::incoming_handler::Guest;
    use wasi::http::types::{Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam};
    use wasi::io::streams::{InputStream, OutputStream, StreamError};

    /// Largest number of bytes that is passed on at once.
    const CHUNK_BYTES_MAX: u64 = 1 << 20;

    struct Echo;

    impl Guest for Echo {
        fn handle(request: IncomingRequest, out: ResponseOutparam) {
            let path = request.path_with_query().unwrap_or_default();
            if let Some((ms, content_type)) =
                path.strip_prefix("/pause/").and_then(|rest| rest.split_once('/'))
            {
                return pause(ms.parse().expect("a pause is a number"), content_type, out);
            }
            let cookie = |value: &str| ("set-cookie".to_owned(), value.as_bytes().to_vec());
            let headers = Fields::from_list(&[cookie("a=1"), cookie("b=2")]).expect("the headers are valid");
            let response = OutgoingResponse::new(headers);
            if let Some(status) = path.strip_prefix("/status/") {
                let status = status.parse().expect("a status is a number");
                response.set_status_code(status).expect("the status is valid");
            }
            let body = response.body().expect("the body is taken once");
            let incoming = (path != "/unread").then(|| request.consume().expect("the request is read once"));
            let input = incoming
                .as_ref()
                .map(|body| body.stream().expect("the request is read once"));
            let length = input.as_ref().filter(|_| path == "/length").map(count);
            ResponseOutparam::set(out, Ok(response));
            if let Some(input) = input {
                let output = body.write().expect("the body is written once");
                if let Some(length) = length {
                    let written = output.blocking_write_and_flush(length.to_string().as_bytes());
                    written.expect("the client reads the response");
                } else {
                    pass_on(&input, &output);
                }
            }
            drop(incoming);
            OutgoingBody::finish(body, None).expect("the body is complete");
        }
    }

    fn pause(ms: u64, content_type: &str, out: ResponseOutparam) {
        let headers = Fields::from_list(&[("content-type".to_owned(), content_type.into())]);
        let response = OutgoingResponse::new(headers.expect("the headers are valid"));
        let body = response.body().expect("the body is taken once");
        ResponseOutparam::set(out, Ok(response));
        let output = body.write().expect("the body is written once");
        let write = |line: &[u8]| {
            output
                .blocking_write_and_flush(line)
                .expect("the client reads the response")
        };
        write(b"before\n");
        wasi::clocks::monotonic_clock::subscribe_duration(ms * 1_000_000).block();
        write(b"after\n");
        drop(output);
        OutgoingBody::finish(body, None).expect("the body is complete");
    }

    fn pass_on(input: &InputStream, output: &OutputStream) {
        while read(output.blocking_splice(input, CHUNK_BYTES_MAX)).is_some() {}
        output.blocking_flush().expect("the client reads the response");
    }

    fn count(input: &InputStream) -> usize {
        let chunks = std::iter::from_fn(|| read(input.blocking_read(CHUNK_BYTES_MAX)));
        chunks.map(|chunk| chunk.len()).sum()
    }

    /// Returns what was read, or `None` at the end of the stream.
    fn read<T>(result: Result<T, StreamError>) -> Option<T> {
        match result {
            Ok(read) => Some(read),
            Err(StreamError::Closed) => None,
            Err(StreamError::LastOperationFailed(error)) => panic!("{}", error.to_debug_string()),
        }
    }

    /// Lets the host use an instance for one request after the other.
    #[used]
    #[unsafe(link_section = "cleave:reuse")]
    static REUSE: u8 = 1;

    export!(Echo);
}
