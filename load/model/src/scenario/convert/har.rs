//! Reads the requests of a HAR file (HTTP Archive 1.2). Browsers differ in the fields that they leave out.

use base64::Engine;
use common::toml_document::Problem;
use serde::Deserialize;

use super::{Body, Field, Headers, Recorded, RecordedResponse};

#[derive(Deserialize)]
struct Archive {
    log: Log,
}

#[derive(Deserialize)]
struct Log {
    entries: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    started_date_time: Option<String>,
    request: Request,
    response: Option<Response>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    method: String,
    url: String,
    headers: Option<Vec<Pair>>,
    post_data: Option<Content>,
}

#[derive(Default, Deserialize)]
struct Response {
    status: Option<i64>,
    headers: Option<Vec<Pair>>,
    content: Option<Content>,
}

/// The body of a request or of a response.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Content {
    mime_type: Option<String>,
    text: Option<String>,
    encoding: Option<String>,
    params: Option<Vec<Pair>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Pair {
    name: String,
    value: Option<String>,
    file_name: Option<String>,
}

/// Returns the requests in the order of their start.
pub(super) fn parse(text: &str) -> Result<Vec<Recorded>, Problem> {
    let archive: Archive = serde_json::from_str(text).map_err(|error| {
        let message = error.to_string();
        let reason = match message.split_once(", expected ") {
            // The first half quotes the value, which may be secret.
            Some((_, expected)) => format!("expected {expected}"),
            None if error.is_eof() => "the file ends too early".to_owned(),
            None => message,
        };
        let reason = reason.split(" at line ").next().unwrap_or_default();
        let remedy = "export it again from the network tab of the browser's developer tools";
        Problem::new(
            error.line(),
            format!("not a HAR file: {reason} (column {}); {remedy}", error.column()),
        )
    })?;
    let mut entries = archive.log.entries;
    entries.sort_by(|a, b| a.started_date_time.cmp(&b.started_date_time));
    entries.retain(|entry| {
        entry.request.url.starts_with("http") && entry.request.method.parse::<http::Method>().is_ok()
    });
    Ok(entries.into_iter().map(recorded).collect())
}

fn recorded(
    Entry {
        request, response, ..
    }: Entry,
) -> Recorded {
    let mut recorded = Recorded::new(&request.method, &request.url);
    recorded.headers = headers(request.headers);
    if let Some(content) = request.post_data {
        if let Some(media_type) = content
            .mime_type
            .clone()
            .filter(|media_type| !media_type.is_empty())
        {
            recorded.headers.or_insert("Content-Type", &media_type);
        }
        recorded.body = body(content, recorded.headers.get("content-type").unwrap_or_default());
    }
    let response = response.unwrap_or_default();
    let content = response.content.unwrap_or_default();
    let mut text = content.text.unwrap_or_default();
    if content.encoding.as_deref() == Some("base64") {
        let bytes = base64::engine::general_purpose::STANDARD.decode(&text);
        text = bytes
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok())
            .unwrap_or_default();
    }
    recorded.response = Some(RecordedResponse {
        status: response
            .status
            .and_then(|status| status.try_into().ok())
            .unwrap_or_default(),
        headers: headers(response.headers),
        media_type: content.mime_type.unwrap_or_default().to_ascii_lowercase(),
        text,
    });
    recorded
}

fn headers(pairs: Option<Vec<Pair>>) -> Headers {
    Headers(
        pairs
            .into_iter()
            .flatten()
            .map(|pair| (pair.name, pair.value.unwrap_or_default()))
            .collect(),
    )
}

fn body(content: Content, media_type: &str) -> Body {
    let text = content.text.unwrap_or_default();
    let params = content.params.unwrap_or_default();
    let is_multipart = media_type.starts_with("multipart/form-data");
    let boundary = media_type
        .split_once("boundary=")
        .map(|(_, boundary)| boundary.trim_matches('"'));
    match (text.is_empty(), boundary) {
        (false, Some(boundary)) if is_multipart => Body::Multipart(parts(&text, boundary)),
        // Browsers do not record binary bodies exactly, and no secret can be found in them.
        (false, _) if text.contains(|char: char| char < ' ' && !char.is_whitespace()) => {
            Body::File("body.bin".to_owned())
        }
        (false, _) => Body::Text(text),
        (true, _) if params.is_empty() => Body::None,
        (true, _) if is_multipart => {
            let field = |pair: Pair| match pair.file_name {
                Some(file) => (pair.name, upload(&file)),
                None => (pair.name, Field::Text(pair.value.unwrap_or_default())),
            };
            Body::Multipart(params.into_iter().map(field).collect())
        }
        (true, _) => {
            let pairs = params
                .into_iter()
                .map(|pair| (pair.name, pair.value.unwrap_or_default()));
            Body::Text(
                form_urlencoded::Serializer::new(String::new())
                    .extend_pairs(pairs)
                    .finish(),
            )
        }
    }
}

/// Returns the fields of a multipart body. Browsers do not record the content of files reliably.
fn parts(text: &str, boundary: &str) -> Vec<(String, Field)> {
    let field = |part: &str| {
        let (head, value) = part.split_once("\r\n\r\n")?;
        let parameter = |start: &str| Some(head.split_once(start)?.1.split_once('"')?.0);
        let field = match parameter("filename=\"") {
            Some("") => return None,
            Some(file) => upload(file),
            None => Field::Text(value.strip_suffix("\r\n").unwrap_or(value).to_owned()),
        };
        Some((parameter(" name=\"")?.to_owned(), field))
    };
    text.split(&format!("--{boundary}")).filter_map(field).collect()
}

/// Drops the folder of a file, so that a recording can name only files beside the scenario.
fn upload(file: &str) -> Field {
    Field::File(file.rsplit(['/', '\\']).next().unwrap_or_default().to_owned())
}
