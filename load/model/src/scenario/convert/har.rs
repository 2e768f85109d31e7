//! Reads the requests of a HAR file (HTTP Archive 1.2). Browsers differ in the fields that they leave out.

use base64::Engine;
use cleave_common::toml_document::Problem;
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
    query_string: Option<Vec<Pair>>,
    cookies: Option<Vec<Pair>>,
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
    let mut requests: Vec<_> = entries.into_iter().map(recorded).collect();
    // Some tools write no responses. Without that, the status 0 is that of a failed request.
    if requests
        .iter()
        .flat_map(|request| &request.response)
        .all(|response| response.status == 0)
    {
        requests.iter_mut().for_each(|request| request.response = None);
    }
    Ok(requests)
}

fn recorded(
    Entry {
        request, response, ..
    }: Entry,
) -> Recorded {
    let mut recorded = Recorded::new(&request.method, &request.url);
    recorded.headers = headers(request.headers);
    // Browsers have the query and the cookies twice, but other tools only in these lists.
    let query = encoded(request.query_string);
    if !query.is_empty() && !recorded.path.contains('?') {
        recorded.path += &format!("?{query}");
    }
    if request.cookies.is_some_and(|cookies| !cookies.is_empty()) && recorded.headers.get("cookie").is_none()
    {
        recorded.note = Some("left out cookies that are in no header");
    }
    set_body(&mut recorded, request.post_data.unwrap_or_default());
    let response = response.unwrap_or_default();
    let mut content = response.content.unwrap_or_default();
    recorded.response = Some(RecordedResponse {
        status: response
            .status
            .and_then(|status| status.try_into().ok())
            .unwrap_or_default(),
        headers: headers(response.headers),
        text: content.take_text().unwrap_or_default(),
        media_type: content.mime_type.unwrap_or_default().to_ascii_lowercase(),
    });
    recorded
}

impl Content {
    /// Returns `None` if the content is binary.
    fn take_text(&mut self) -> Option<String> {
        let text = self.text.take().unwrap_or_default();
        if self.encoding.as_deref() != Some("base64") {
            return Some(text);
        }
        String::from_utf8(base64::engine::general_purpose::STANDARD.decode(text).ok()?).ok()
    }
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

fn encoded(pairs: Option<Vec<Pair>>) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(headers(pairs).0)
        .finish()
}

fn set_body(request: &mut Recorded, mut content: Content) {
    let text = content
        .take_text()
        .unwrap_or_else(|| char::REPLACEMENT_CHARACTER.into());
    if let Some(media_type) = content.mime_type.filter(|media_type| !media_type.is_empty()) {
        request.headers.or_insert("Content-Type", &media_type);
    }
    let media_type = request.headers.get("content-type").unwrap_or_default();
    match content.params.filter(|params| !params.is_empty()) {
        _ if !text.is_empty() => request.set_text(text),
        Some(params) if media_type.starts_with("multipart/form-data") => {
            let field = |pair: Pair| match pair.file_name {
                Some(file) => (pair.name, upload(&file)),
                None => (pair.name, Field::Text(pair.value.unwrap_or_default())),
            };
            request.body = Body::Multipart(params.into_iter().map(field).collect());
        }
        params @ Some(_) => request.set_text(encoded(params)),
        None if request
            .headers
            .get("content-length")
            .is_some_and(|length| length != "0") =>
        {
            request.note = Some("the recording lacks the body of these requests; add it");
        }
        None => {}
    }
}

/// Returns the fields of a multipart body. Browsers do not record the content of files reliably.
pub(super) fn parts(text: &str, boundary: &str) -> Vec<(String, Field)> {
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
