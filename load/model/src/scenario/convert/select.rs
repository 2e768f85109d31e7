//! Selects the recorded requests that the application answers: no static files, other hosts or failed requests.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cleave_common::toml_document::Problem;

use super::{Recorded, listed, mentions};

const STATIC_EXTENSIONS: &str =
    "avif css eot gif ico jpeg jpg js map mjs mp3 mp4 otf png svg ttf wasm webm webmanifest webp woff woff2";
/// Parts of the media types of static files.
const STATIC_TYPES: &str = "image/ font audio/ video/ /css javascript ecmascript /wasm manifest";
/// Number of the application's requests that are converted. A scenario has room for far fewer different ones.
const REQUESTS_MAX: usize = 10_000;
/// Number of other hosts that a note names.
const HOSTS_SHOWN: usize = 5;

/// Returns at least one request, and notes those that it leaves out.
pub(super) fn of_application(
    mut requests: Vec<Recorded>,
    host: Option<&str>,
    notes: &mut Vec<String>,
) -> Result<Vec<Recorded>, Problem> {
    let recorded = requests.len();
    let mut leave_out = |what: &str, is_left_out: fn(&Recorded) -> bool| {
        let count = requests.extract_if(.., |request| is_left_out(request)).count();
        notes.extend((count > 0).then(|| format!("left out {what}: {count}")));
    };
    leave_out("static files", is_static);
    leave_out("failed requests", has_failed);
    leave_out("CORS preflights and event streams", is_special);
    let origins = origins(&requests);
    let list = |origins: &[&(String, usize)]| {
        listed(
            origins
                .iter()
                .map(|(origin, count)| format!("{origin} ({count})")),
            HOSTS_SHOWN,
        )
    };
    let is_wanted = |origin: &str| {
        let authority = origin.rsplit('/').next().unwrap_or_default();
        host.is_none_or(|host| [origin, authority, host_name(origin)].contains(&host.trim_end_matches('/')))
    };
    let Some((origin, _)) = origins.iter().find(|(origin, _)| is_wanted(origin)) else {
        let reason = match host.filter(|_| !origins.is_empty()) {
            Some(host) => format!(
                "no request goes to `{host}`; the hosts are {}",
                list(&Vec::from_iter(&origins))
            ),
            None => format!(
                "none of its {recorded} requests is a successful one for other than a static file; record while you use \
                 the application"
            ),
        };
        return Err(Problem::new(0, reason));
    };
    let others: Vec<_> = origins.iter().filter(|(other, _)| other != origin).collect();
    if !others.is_empty() {
        notes.push(format!(
            "left out other hosts, which --host selects: {}",
            list(&others)
        ));
    }
    requests.retain(|request| request.origin == *origin);
    if requests.len() > REQUESTS_MAX {
        notes.push(format!("left out requests after the first {REQUESTS_MAX}"));
        requests.truncate(REQUESTS_MAX);
    }
    Ok(requests)
}

/// Returns the origins with their number of requests, the most likely one of the application first. Trackers can have
/// more requests, but pages of another site send them.
fn origins(requests: &[Recorded]) -> Vec<(String, usize)> {
    let mut counts: BTreeMap<&str, (usize, usize, Reverse<usize>)> = BTreeMap::new();
    for (index, request) in requests.iter().enumerate() {
        let page = request
            .headers
            .get("origin")
            .or_else(|| request.headers.get("referer"));
        let (own, all, _) = counts.entry(&request.origin).or_insert((0, 0, Reverse(index)));
        *own += usize::from(page.is_none_or(|page| site(page) == site(&request.origin)));
        *all += 1;
    }
    let mut origins = Vec::from_iter(counts);
    origins.sort_by_key(|(_, rank)| Reverse(*rank));
    origins
        .into_iter()
        .map(|(origin, (_, all, _))| (origin.to_owned(), all))
        .collect()
}

fn host_name(url: &str) -> &str {
    let authority = url.split('/').nth(2).unwrap_or(url);
    authority
        .rsplit_once(':')
        .filter(|(_, port)| !port.ends_with(']'))
        .map_or(authority, |(host, _)| host)
}

/// Returns the last two labels of the host of a URL.
fn site(url: &str) -> Vec<&str> {
    host_name(url).rsplit('.').take(2).collect()
}

fn is_static(request: &Recorded) -> bool {
    let extension = request
        .route()
        .rsplit_once('.')
        .map(|(_, extension)| extension)
        .unwrap_or_default();
    let media_type = request
        .response
        .as_ref()
        .map_or("", |response| &response.media_type);
    let has_static_name = STATIC_EXTENSIONS
        .split(' ')
        .any(|known| known.eq_ignore_ascii_case(extension));
    request.is_read() && (has_static_name || mentions(media_type, STATIC_TYPES))
}

fn has_failed(request: &Recorded) -> bool {
    request
        .response
        .as_ref()
        .is_some_and(|response| !(200..400).contains(&response.status))
}

fn is_special(request: &Recorded) -> bool {
    let is_stream = request
        .response
        .as_ref()
        .is_some_and(|response| response.media_type.contains("event-stream"));
    is_stream || request.headers.get("access-control-request-method").is_some()
}
