//! `/login` and `/logout`: exchange an access token for a session of the browser.
//!
//! The pages are plain HTML without scripts. The cookie is sent only over TLS or on loopback, and scripts cannot read it.
//! Pages of other sites can link to the UI, but not send changes.

use std::time::Duration;

use axum::extract::Request;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use cleave_ingress::body;
use cleave_ingress::session_cookie::{SESSION_COOKIE, session};
use cleave_protocol::url;
use html_escape::encode_quoted_attribute as escape;
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, LOCATION, ORIGIN, SET_COOKIE};
use http::{HeaderMap, HeaderValue, StatusCode, Uri};
use tokio::time::Instant;

use super::access_guard::{LocalCookie, Visitor};
use super::state::AppState;
use crate::ApiError;
use crate::access::{SESSION_LIFETIME, User};

/// Maximum size of the form in bytes, several times that of a token.
const FORM_BYTES_MAX: usize = 8 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(10);
const CONTENT_SECURITY: &str = "default-src 'none'; style-src 'unsafe-inline'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
const STYLE: &str = "body{font:16px/1.5 system-ui,sans-serif;margin:12vh auto;max-width:26rem;padding:0 1.5rem;\
color:#1f2430;background:#fbfaf8}h1{font-size:1.5rem}label,input,button{display:block;width:100%;box-sizing:border-box}\
input,button{font:inherit;padding:.5rem;margin:.4rem 0 1rem}[role=alert]{color:#b3261e}\
@media(prefers-color-scheme:dark){body{color:#e6e6e6;background:#16181d}[role=alert]{color:#f2b8b5}}";

pub(super) fn routes() -> Router<AppState> {
    Router::new()
        .route("/login", get(show).post(log_in))
        .route("/logout", post(log_out))
}

async fn show(
    app: AppState,
    Extension(visitor): Extension<Visitor>,
    local: Option<Extension<LocalCookie>>,
    uri: Uri,
) -> Response {
    let query = uri.query().unwrap_or_default();
    let next = next_page(query);
    // The page with which the node opens its owner's browser leads here.
    let key = value_of(query, "key").filter(|key| app.access.is_owner_key(key));
    if let (Some(key), Some(local)) = (key, local.as_deref()) {
        return with_cookie(redirect(&next), Some(local), &key, SESSION_LIFETIME);
    }

    match visitor {
        Visitor::Owner => redirect(&next),
        Visitor::Other { user: Some(user), .. } => page(&logout_form(&user, &next)),
        Visitor::Other { user: None, .. } => page(&login_form(&next, "")),
    }
}

async fn log_in(
    app: AppState,
    Extension(visitor): Extension<Visitor>,
    local: Option<Extension<LocalCookie>>,
    request: Request,
) -> Result<Response, ApiError> {
    let local = without_tls(local.as_deref(), request.headers());
    let form = body::read(request.into_body(), FORM_BYTES_MAX, Instant::now() + FORM_TIMEOUT).await?;
    let form = String::from_utf8_lossy(&form);
    let next = next_page(&form);
    let Visitor::Other { ip, .. } = visitor else {
        return Ok(redirect(&next));
    };
    let token = value_of(&form, "token").unwrap_or_default();
    Ok(match app.access.log_in(token.trim(), ip) {
        Ok(session) => with_cookie(redirect(&next), local, &session, SESSION_LIFETIME),
        Err(denied) => {
            let failure = ApiError::from(denied);
            let form = login_form(&next, &failure.problem().detail);
            (failure.status(), page(&form)).into_response()
        }
    })
}

async fn log_out(app: AppState, local: Option<Extension<LocalCookie>>, headers: HeaderMap) -> Response {
    let local = without_tls(local.as_deref(), &headers);
    if let Some(session) = session(&headers, local.map_or(SESSION_COOKIE, |local| &local.0)) {
        app.access.log_out(session);
    }
    with_cookie(redirect("/login"), local, "", Duration::ZERO)
}

/// Returns the cookie for loopback, unless the browser has sent its form over TLS, to a proxy on this machine.
fn without_tls<'a>(local: Option<&'a LocalCookie>, headers: &HeaderMap) -> Option<&'a LocalCookie> {
    let origin = headers.get(ORIGIN);
    local.filter(|_| !origin.is_some_and(|origin| origin.as_bytes().starts_with(b"https:")))
}

fn with_cookie(
    response: Response,
    local: Option<&LocalCookie>,
    session: &str,
    lifetime: Duration,
) -> Response {
    let (name, secure) = local.map_or((SESSION_COOKIE, " Secure;"), |local| (&local.0, ""));
    let cookie = format!(
        "{name}={session}; Path=/; Max-Age={};{secure} HttpOnly; SameSite=Lax",
        lifetime.as_secs()
    );
    ([(SET_COOKIE, cookie)], response).into_response()
}

/// Sends a browser to another page.
pub(super) fn redirect(to: &str) -> Response {
    let to = HeaderValue::try_from(to).unwrap_or(HeaderValue::from_static("/"));
    (StatusCode::SEE_OTHER, [(LOCATION, to)]).into_response()
}

/// Returns the page that was requested before the login. Other sites cannot be the target.
fn next_page(form: &str) -> String {
    let next = value_of(form, "next").unwrap_or_default();
    let is_own = next.starts_with('/') && !next.starts_with("//") && !next.contains(['\\', '\r', '\n', '\t']);
    if is_own { next } else { "/".to_owned() }
}

/// Returns a value of a form or query.
fn value_of(form: &str, name: &str) -> Option<String> {
    let mut fields = form.split('&').filter_map(|field| field.split_once('='));
    fields
        .find(|(key, _)| *key == name)
        .map(|(_, value)| url::decode(value))
}

fn login_form(next: &str, problem: &str) -> String {
    let problem = match problem {
        "" => String::new(),
        problem => format!("<p role=\"alert\">{}</p>", escape(problem)),
    };
    format!(
        "<h1>Log in to Cleave</h1>{problem}<form method=\"post\" action=\"/login\">\
         <input type=\"hidden\" name=\"next\" value=\"{}\">\
         <label for=\"token\">Access token</label>\
         <input id=\"token\" name=\"token\" type=\"password\" required autofocus autocomplete=\"current-password\">\
         <button>Log in</button></form>\
         <p>The user who runs this node creates tokens with <code>cleave token create NAME --role admin</code>.</p>",
        escape(next)
    )
}

fn logout_form(user: &User, next: &str) -> String {
    format!(
        "<h1>Logged in</h1><p>You are <b>{}</b> with the role <b>{}</b>.</p>\
         <p><a href=\"{}\">Continue</a></p>\
         <form method=\"post\" action=\"/logout\"><button>Log out</button></form>",
        escape(&user.name),
        user.role.as_str(),
        escape(next)
    )
}

fn page(body: &str) -> Response {
    let html = format!(
        "<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\"><title>Cleave</title>\
         <style>{STYLE}</style></head><body><main>{body}</main></body></html>\n"
    );
    let headers = [
        (CACHE_CONTROL, "no-store"),
        (CONTENT_SECURITY_POLICY, CONTENT_SECURITY),
    ];
    (headers, Html(html)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_leads_only_to_own_pages() {
        for (form, expected) in [
            ("next=%2Ftraces%3Fq%3Dx&token=a", "/traces?q=x"),
            ("next=https%3A%2F%2Fevil.example", "/"),
            ("next=%2F%2Fevil.example", "/"),
            ("next=%2F%5Cevil.example", "/"),
            ("next=%2F%09%2Fevil.example", "/"),
            ("", "/"),
        ] {
            assert_eq!(next_page(form), expected, "{form}");
        }
    }

    #[test]
    fn texts_stay_texts() {
        let form = login_form("/\"><script>", "<b>no</b>");
        assert!(!form.contains("<b>") && !form.contains("<script"), "{form}");
    }
}
