//! `ResponseStream`: a response with JSON lines or server-sent events, which are read as they arrive.
//!
//! Dropping the future of a read loses nothing.

use http::Response;
use http::header::LOCATION;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;

use crate::Error;

/// Maximum size of a line or an event in bytes.
const RECORD_BYTES_MAX: usize = 64 << 20;

/// A response that is being read.
pub struct ResponseStream {
    server: String,
    response: Response<Incoming>,
    /// Bytes that have arrived and were not returned yet.
    buffer: Vec<u8>,
}

impl ResponseStream {
    pub(crate) fn new(server: &str, response: Response<Incoming>) -> Self {
        Self {
            server: server.to_owned(),
            response,
            buffer: Vec::new(),
        }
    }

    /// Returns the id of the resource that the request created: the last segment of the `Location` header.
    pub fn created_id(&self) -> Option<&str> {
        let location = self.response.headers().get(LOCATION)?;
        location.to_str().ok()?.rsplit('/').next()
    }

    /// Returns the value of the next line, or `None` at the end.
    pub async fn next_line<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Error> {
        self.read_to(b"\n")
            .await?
            .map(|line| serde_json::from_slice(&line))
            .transpose()
            .map_err(|error| Error::unexpected(&self.server, &error))
    }

    /// Returns the name and data of the next event, or `None` at the end.
    pub async fn next_event(&mut self) -> Result<Option<(String, String)>, Error> {
        while let Some(text) = self.read_to(b"\n\n").await? {
            if let Some(event) = parse_event(&String::from_utf8_lossy(&text)) {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    async fn read_to(&mut self, end: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        loop {
            if let Some(at) = self.buffer.windows(end.len()).position(|window| window == end) {
                return Ok(Some(self.buffer.drain(..at + end.len()).collect()));
            }
            if self.buffer.len() > RECORD_BYTES_MAX {
                let what = format!("a line or an event of more than {RECORD_BYTES_MAX} bytes");
                return Err(Error::unexpected(&self.server, &what));
            }
            let Some(frame) = self.response.body_mut().frame().await else {
                return Ok(None);
            };
            let frame = frame.map_err(|error| Error::unexpected(&self.server, &error))?;
            self.buffer
                .extend_from_slice(&frame.into_data().unwrap_or_default());
        }
    }
}

/// Returns the name and data of an event, or `None` for a comment.
fn parse_event(event: &str) -> Option<(String, String)> {
    let mut name = None;
    let mut data: Vec<&str> = Vec::new();
    for line in event.lines() {
        if let Some(value) = line.strip_prefix("event:") {
            name = Some(value.trim().to_owned());
        } else if let Some(value) = line.strip_prefix("data:") {
            data.push(value.strip_prefix(' ').unwrap_or(value));
        }
    }
    Some((name?, data.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_events_and_skips_comments() {
        assert_eq!(
            parse_event("event: traces\ndata: [1,\ndata: 2]\n\n"),
            Some(("traces".into(), "[1,\n2]".into()))
        );
        assert_eq!(
            parse_event("event:lagged\ndata:null\n\n"),
            Some(("lagged".into(), "null".into()))
        );
        assert_eq!(parse_event(": keep alive\n\n"), None);
    }
}
