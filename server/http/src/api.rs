//! The router of the UI's port: `/api/v1`, `/healthz`, `/readyz`, and the UI for all other paths.
//!
//! There is one file per resource. Its functions parse the request, call another module and convert the result. Every
//! error is a problem document, also for unknown paths and methods. All requests pass `access_guard` first.

mod calls;
mod diff;
mod doctor;
mod edge_costs;
mod edges;
mod event_log;
mod extract;
mod facets;
mod faults;
mod handlers;
mod heatmap;
mod import_export;
mod load_tests;
mod logs;
mod machines;
mod map;
mod nodes;
mod placement;
mod queues;
mod recorded_calls;
mod schedules;
mod tokens;
mod topics;
mod trace_view;
mod traces;

use std::sync::Arc;

use axum::extract::{OriginalUri, State};
use axum::http::Method;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post, put};
use axum::{Json, Router};
use cleave_core::text::escape;
use http::HeaderValue;
use http::header::CACHE_CONTROL;
use protocol::api::handlers::HandlerAction;
use protocol::api::{Page, Status, StoreFault};

use super::access_guard::{self, AccessGuard};
use super::error::Failure;
use super::events::{self, Hub};
use super::state::AppState;
use super::{Context, assets, jaeger, login, metrics, tempo};

/// Returns the router for all paths on the UI's port.
pub(super) fn router(context: Arc<Context>, hub: Arc<Hub>, guard: AccessGuard) -> Router {
    routes(hub)
        .fallback(fallback)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(axum::middleware::from_fn_with_state(
            Arc::new(guard),
            access_guard::guard,
        ))
        .with_state(AppState::new(context))
}

/// Returns all routes. `route_roles` has the role that each of them needs.
pub(super) fn routes(hub: Arc<Hub>) -> Router<AppState> {
    let api = Router::new()
        .route("/status", get(status))
        .route("/nodes", get(nodes::list))
        .route("/nodes/usage", get(nodes::usage))
        .route("/chronicle", get(event_log::list))
        .route("/edges", get(edges::list))
        .route("/edges/delivery", put(edges::set_delivery))
        .route("/edges/bill", get(edge_costs::show))
        .route("/edges/history", get(map::history))
        .route("/map", get(map::show))
        .route(
            "/placement",
            get(placement::show).put(placement::put).patch(placement::scale),
        )
        .route("/logs", get(logs::list))
        .route("/nodes/{name}/drain", post(placement::drain))
        .route("/nodes/{name}/kill", post(nodes::kill))
        .route(
            "/faults",
            get(faults::list).post(faults::post).delete(faults::clear),
        )
        .route("/faults/{name}", put(faults::put).delete(faults::delete))
        .route("/faults/{name}/kill", post(faults::kill))
        .route("/steps", get(traces::steps))
        .route("/call/{package}/{interface}/{function}", post(calls::call))
        .route(
            "/call/{package}/{interface}/{function}/recorded",
            get(recorded_calls::list),
        )
        .route("/call/{interface}/{function}/recorded", get(recorded_calls::list))
        .route("/call/{interface}/{function}", post(calls::call))
        .merge(handler_routes())
        .merge(machine_routes())
        .merge(queue_routes())
        .merge(trace_routes())
        .merge(load_routes())
        .route("/tokens", get(tokens::list).post(tokens::create))
        .route("/tokens/{id}", delete(tokens::revoke))
        .route("/audit", get(tokens::audit))
        .route("/events", get(events::stream).with_state(hub))
        .layer(axum::middleware::map_response(uncached));
    Router::new()
        .nest("/api/v1", api)
        .nest("/jaeger", jaeger::router())
        .nest("/tempo", tempo::router())
        .route("/metrics", get(metrics::show))
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .merge(login::routes())
}

fn handler_routes() -> Router<AppState> {
    let control = |action| post(async move |state, name, body| handlers::control(action, state, name, body));
    Router::new()
        .route("/handlers", get(handlers::list))
        .route(
            "/handlers/{name}",
            get(handlers::show).put(handlers::put).delete(handlers::delete),
        )
        .route("/handlers/{name}/logs", get(logs::of_handler))
        .route("/handlers/{name}/restart", control(HandlerAction::Restart))
        .route("/handlers/{name}/stop", control(HandlerAction::Stop))
        .route("/handlers/{name}/start", control(HandlerAction::Start))
}

fn machine_routes() -> Router<AppState> {
    Router::new()
        .route("/machines", get(machines::list))
        .route("/machines/{name}", delete(machines::remove))
        .route("/machines/{name}/draining", put(machines::set_draining))
        .route(
            "/machine-tokens",
            get(machines::tokens).post(machines::create_token),
        )
        .route("/machine-tokens/{id}", delete(machines::revoke_token))
        .route("/doctor", post(doctor::test))
}

fn queue_routes() -> Router<AppState> {
    use queues::{edit, messages, moves, selection, send, work};
    Router::new()
        .route("/queues", get(queues::list))
        .route("/queues/{name}", get(queues::show))
        .route("/queues/{name}/paused", put(queues::pause))
        .route("/queues/{name}/replay", post(queues::replay))
        .route("/queues/{name}/move", get(moves::show).post(moves::start))
        .route("/queues/{name}/messages", get(messages::list).post(send::enqueue))
        .route(
            "/queues/{name}/messages/{id}",
            get(messages::show).patch(edit::edit),
        )
        .route("/queues/{name}/count", post(selection::count))
        .route("/queues/{name}/retry", post(selection::retry))
        .route("/queues/{name}/delete", post(selection::delete))
        .route("/queues/{name}/consumers", post(work::start))
        .route("/queues/{name}/consumers/{id}", delete(work::stop))
        .route("/schedules", get(schedules::list))
        .route("/topics", get(topics::list))
        .route("/topics/{name}/messages", post(send::publish))
}

fn trace_routes() -> Router<AppState> {
    Router::new()
        .route("/traces", get(traces::list))
        .route("/heat", get(heatmap::show))
        .route("/facets", get(facets::show))
        .route("/traces/{id}", get(traces::show))
        .route("/traces/{id}/export", get(import_export::export))
        .route("/traces/import", post(import_export::import))
        .route("/traces/{id}/path", get(trace_view::path))
        .route("/traces/{id}/rows", get(trace_view::rows))
        .route("/traces/{id}/overview", get(trace_view::overview))
        .route("/traces/{id}/spans/{span}", get(trace_view::call))
        .route("/diff", get(diff::diff))
        .route("/traces/{id}/find", get(traces::find))
        .route("/traces/{id}/links", get(traces::links))
}

fn load_routes() -> Router<AppState> {
    Router::new()
        .route(
            "/load-tests",
            get(load_tests::current)
                .post(load_tests::start)
                .delete(load_tests::stop),
        )
        .route("/load-runs", get(load_tests::runs))
        .route("/load-runs/{id}", get(load_tests::run).delete(load_tests::remove))
        .route("/load-runs/{id}/report", get(load_tests::report))
        .route("/load-runs/{id}/summary", get(load_tests::summary))
        .route("/load-runs/{id}/diff", get(load_tests::diff))
}

/// Disables browser caching, because the data changes all the time.
async fn uncached(mut response: Response) -> Response {
    response
        .headers_mut()
        .entry(CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-store"));
    response
}

async fn status(State(shared): State<AppState>) -> Json<Status> {
    Json(shared.context.home.status())
}

/// Reports whether requests should be sent to this node.
async fn ready(State(shared): State<AppState>) -> Result<String, Failure> {
    if !shared.context.home.is_ready() {
        return Err(Failure::not_ready());
    }
    let faults = shared.context.home.status().store_faults;
    // All nodes that share a server lose it together. If they became unready, nothing would serve the requests that do
    // not need its queues.
    let (servers, databases): (Vec<_>, Vec<_>) = faults.into_iter().partition(|fault| fault.is_server);
    if !databases.is_empty() {
        return Err(Failure::store_unhealthy(&databases));
    }
    let mut text = "ready\n".to_owned();
    for StoreFault { store, reason, .. } in servers {
        let line = format!("degraded: {store}: {reason}");
        text.push_str(&escape(&line));
        text.push('\n');
    }
    Ok(text)
}

/// Returns a short list as its only page.
fn single_page<T>(items: Vec<T>) -> Json<Page<T>> {
    Json(Page { items, next: None })
}

/// Serves all paths outside the API: files and pages of the UI, or an error.
async fn fallback(method: Method, OriginalUri(uri): OriginalUri, headers: http::HeaderMap) -> Response {
    let path = uri.path();
    if ["/jaeger/", "/tempo/"]
        .iter()
        .any(|prefix| path.starts_with(prefix))
    {
        return Failure::not_found(format!(
            "`{path}` is not supported; docs/operate/integrations.md lists the supported paths"
        ))
        .into_response();
    }
    if path == "/api" || path.starts_with("/api/") {
        let detail = format!("`{path}` is not a path of this API; try `/api/v1/status`");
        return Failure::not_found(detail).into_response();
    }
    if !matches!(method, Method::GET | Method::HEAD) {
        return Failure::method_not_allowed(&method, path).into_response();
    }
    assets::embedded().respond(path, &headers)
}

async fn method_not_allowed(method: Method, OriginalUri(uri): OriginalUri) -> Failure {
    Failure::method_not_allowed(&method, uri.path())
}
