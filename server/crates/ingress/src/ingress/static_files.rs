//! Serves the files of a folder of `[ingress] static`, with conditional requests and ranges (RFC 9110).
//!
//! Nothing is cached, so a changed file is served at once. No path or link leads out of the folder, or to a name that
//! begins with a dot.

use std::fs::{File, Metadata};
use std::io::{self, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use http::header::{self, HeaderName};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use httpdate::{fmt_http_date, parse_http_date};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::response::ResponseBody;
use crate::blocking::run_blocking;
use crate::error::{Failure, PRECONDITION_FAILED, RANGE_NOT_SATISFIABLE};
use crate::headers::{etag_matches, media_type};

/// The last second that a date of HTTP can express.
const DATE_SECONDS_MAX: i64 = 253_402_300_799;

/// Responds with the file at `path`, which is the part of the URL's path behind the prefix of `folder`.
pub(super) async fn respond(
    folder: PathBuf,
    path: &str,
    request: &Request<()>,
    outer_prefix: &str,
) -> Result<Response<ResponseBody>, Failure> {
    let method = request.method();
    let uri = request.uri();
    if method != Method::GET && method != Method::HEAD {
        let status = Failure::method_not_allowed(method, uri.path()).status();
        return Ok(head(status, [(header::ALLOW, "GET, HEAD".to_owned())]));
    }
    let missing = || Failure::not_found("there is no file at this path");
    let mut name = file_name(path).ok_or_else(missing)?;
    if path.ends_with('/') {
        name.push_str("index.html");
    }
    let content_type = media_type(&name);
    let (mut file, metadata) = match run_blocking(move || open(&folder, &name)).await? {
        Ok((file, metadata)) if metadata.is_file() => (file, metadata),
        Ok((_, metadata)) if metadata.is_dir() && !path.ends_with('/') => {
            // Without the slash, the relative links of its index would lead out of the folder.
            let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
            let to = format!("{outer_prefix}{}/{query}", uri.path());
            return Ok(super::redirect(StatusCode::PERMANENT_REDIRECT, &to));
        }
        Err(error)
            if matches!(
                Errno::from_io_error(&error),
                Some(Errno::MFILE | Errno::NFILE | Errno::IO)
            ) =>
        {
            return Err(Failure::internal(&error));
        }
        _ => return Err(missing()),
    };
    let (mut response, range) = select(request, &metadata, content_type);
    if let Some(range) = range.filter(|_| method == Method::GET) {
        file.seek(SeekFrom::Start(range.start))
            .map_err(|error| Failure::internal(&error))?;
        *response.body_mut() = ResponseBody::file(file, range.end - range.start);
    }
    Ok(response)
}

/// Decodes the path of a URL into a relative one. Returns `None` for a path that must not name a file.
fn file_name(path: &str) -> Option<String> {
    let name = percent_encoding::percent_decode_str(path).decode_utf8().ok()?;
    let is_plain = !name.contains("/.") && !name.contains("//") && !name.contains(['\\', '\0']);
    is_plain.then(|| name.trim_start_matches('/').to_owned())
}

fn open(folder: &Path, name: &str) -> io::Result<(File, Metadata)> {
    // The folder itself can be a link, which a deployment replaces.
    let folder = folder.canonicalize()?;
    let path = folder.join(name).canonicalize()?;
    let mut file = File::open(&folder)?;
    for part in path.strip_prefix(&folder).map_err(io::Error::other)? {
        if part.as_bytes().starts_with(b".") {
            return Err(io::ErrorKind::NotFound.into());
        }
        // A link could have been created since the check, and opening a pipe would block.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        file = rustix::fs::openat(&file, part, flags, Mode::empty())?.into();
    }
    file.metadata().map(|metadata| (file, metadata))
}

/// Returns the head of the response, and the bytes of the file that belong to it.
fn select(
    request: &Request<()>,
    file: &Metadata,
    content_type: &str,
) -> (Response<ResponseBody>, Option<Range<u64>>) {
    let headers = request.headers();
    let size = file.len();
    // Tools can set the time of modification, but not that of the last change.
    let etag = format!("\"{:x}-{:x}-{size:x}\"", file.ctime(), file.ctime_nsec());
    let modified = UNIX_EPOCH + Duration::from_secs(file.mtime().clamp(0, DATE_SECONDS_MAX) as u64);
    let is_unchanged = |tags: HeaderName, date: HeaderName| match headers.get(&tags) {
        Some(_) => Some(
            headers
                .get_all(tags)
                .iter()
                .any(|tags| etag_matches(tags, etag.as_bytes())),
        ),
        None => Some(modified <= parse_http_date(text(headers, date)?).ok()?),
    };
    let date = fmt_http_date(modified);
    let mut fields = vec![
        (header::ETAG, etag.clone()),
        (header::CACHE_CONTROL, "no-cache".to_owned()),
    ];
    if is_unchanged(header::IF_MATCH, header::IF_UNMODIFIED_SINCE) == Some(false) {
        return (head(PRECONDITION_FAILED, fields), None);
    }
    if is_unchanged(header::IF_NONE_MATCH, header::IF_MODIFIED_SINCE) == Some(true) {
        return (head(StatusCode::NOT_MODIFIED, fields), None);
    }
    let is_same = headers
        .get(header::IF_RANGE)
        .is_none_or(|known| *known == etag || *known == date);
    let wanted = text(headers, header::RANGE).filter(|_| is_same && request.method() == Method::GET);
    let (status, range) = match wanted.and_then(|wanted| parse_range(wanted, size)) {
        None => (StatusCode::OK, 0..size),
        Some(range) if range.is_empty() => {
            fields.push((header::CONTENT_RANGE, format!("bytes */{size}")));
            return (head(RANGE_NOT_SATISFIABLE, fields), None);
        }
        Some(range) => {
            fields.push((
                header::CONTENT_RANGE,
                format!("bytes {}-{}/{size}", range.start, range.end - 1),
            ));
            (StatusCode::PARTIAL_CONTENT, range)
        }
    };
    fields.extend([
        (header::CONTENT_TYPE, content_type.to_owned()),
        (header::CONTENT_LENGTH, (range.end - range.start).to_string()),
        (header::LAST_MODIFIED, date),
        (header::ACCEPT_RANGES, "bytes".to_owned()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
    ]);
    (head(status, fields), Some(range))
}

/// Returns the part of a file that `Range` selects, which may be empty. Returns `None` for several or invalid ranges,
/// which are ignored.
fn parse_range(header: &str, size: u64) -> Option<Range<u64>> {
    let number = |digits: &str| {
        let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| digits.parse().unwrap_or(u64::MAX))
    };
    match header
        .to_ascii_lowercase()
        .strip_prefix("bytes=")?
        .split_once('-')?
    {
        ("", length) => Some(size.saturating_sub(number(length)?)..size),
        (first, "") => Some(number(first)?..size),
        (first, last) => {
            let first = number(first)?;
            let last = number(last)?;
            (first <= last).then(|| first..size.min(last.saturating_add(1)))
        }
    }
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

fn head(
    status: StatusCode,
    fields: impl IntoIterator<Item = (HeaderName, String)>,
) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::default());
    *response.status_mut() = status;
    let field = |(name, value): (HeaderName, String)| Some((name, HeaderValue::try_from(value).ok()?));
    response
        .headers_mut()
        .extend(fields.into_iter().filter_map(field));
    response
}

#[cfg(test)]
mod tests {
    use std::path::Component;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ranges_stay_within_the_file(header in "(bytes=)?[0-9]{0,22}-[0-9]{0,22}[-,+ é]?", size in 0..1_000_u64) {
            if let Some(range) = parse_range(&header, size) {
                prop_assert!(range.end <= size);
            }
        }

        #[test]
        fn names_stay_within_the_folder(path in "/([a./\\\\%]|%2[eEfF]|%00|%ff|%25){0,12}") {
            let name = file_name(&path).unwrap_or_default();
            for part in Path::new(&name).components() {
                prop_assert!(matches!(part, Component::Normal(part) if !part.as_bytes().starts_with(b".")));
            }
        }
    }
}
