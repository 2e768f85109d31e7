//! `faults`, `faults/{name}`, `faults/{name}/kill`: faults that are injected into handlers and their calls.
//!
//! With `?from=CALLER`, a fault concerns only the calls from one handler to another, and with `?replica=NODE` only one
//! replica.

use std::collections::BTreeSet;

use axum::Json;
use cleave_protocol::api::Page;
use cleave_protocol::api::faults::{Fault, FaultQuery, FaultSelection, HandlerFault};
use cleave_protocol::{HandlerName, NodeName};
use http::StatusCode;

use super::extract::{EmptyBody, JsonBody, PathParam, QueryParams};
use super::handlers::{find_handler, handler_not_found};
use super::{AppState, JsonResult, single_page};
use crate::ApiError;

pub(super) async fn list(app: AppState) -> Json<Page<HandlerFault>> {
    single_page(app.home.faults())
}

pub(super) async fn put(
    app: AppState,
    PathParam(handler): PathParam<HandlerName>,
    QueryParams(FaultQuery { from, replica }): QueryParams<FaultQuery>,
    JsonBody(fault): JsonBody<Fault>,
) -> JsonResult<HandlerFault> {
    let replica = replica.map(|text| find_replica(&app, &handler, &text));
    let fault = HandlerFault {
        handler,
        caller: from,
        replica: replica.transpose()?,
        fault,
    };
    inject(&app, vec![fault.clone()]).await?;
    Ok(Json(fault))
}

/// Injects several faults at once, in the format of `list`.
pub(super) async fn post(
    app: AppState,
    JsonBody(faults): JsonBody<Page<HandlerFault>>,
) -> JsonResult<Page<HandlerFault>> {
    inject(&app, faults.items.clone()).await?;
    Ok(single_page(faults.items))
}

async fn inject(app: &AppState, faults: Vec<HandlerFault>) -> Result<(), ApiError> {
    check(app, &faults)?;

    let targets = Vec::from_iter(faults.iter().map(|fault| format!("`{}`", fault.target())));
    if !targets.is_empty() {
        app.experiments
            .note_change(&format!("a fault was injected into {}", targets.join(", ")));
    }
    app.home.set_faults(faults).await;
    Ok(())
}

/// Checks the ranges of faults, and that their handlers and replicas exist.
pub(super) fn check(app: &AppState, faults: &[HandlerFault]) -> Result<(), ApiError> {
    let listed = app.home.handlers();
    let handlers: BTreeSet<&HandlerName> = listed.iter().map(|handler| &handler.name).collect();
    for fault in faults {
        fault
            .check()
            .map_err(|reason| ApiError::invalid(format!("{}: {reason}", fault.target())))?;
        // The platform also calls handlers, in the names `ingress`, `cli` and `queue`.
        let caller = fault
            .caller
            .iter()
            .filter(|caller| !caller.is_reserved() || caller.is_external());
        let mut providers = listed.iter().flat_map(|handler| handler.providers());
        let is_service = fault.handler.is_external() && providers.any(|name| *name == fault.handler);
        if is_service && fault.caller.is_none() {
            return Err(ApiError::invalid(format!(
                "no node runs `{}`, so only the calls to it can have a fault; name their caller with `--from`",
                fault.handler
            )));
        }
        let mut named = (!is_service).then_some(&fault.handler).into_iter().chain(caller);
        if let Some(unknown) = named.find(|name| !handlers.contains(*name)) {
            return Err(handler_not_found(app, unknown));
        }
        if let Some(node) = &fault.replica {
            find_replica(app, &fault.handler, node.as_str())?;
        }
    }
    Ok(())
}

/// Returns the node of a replica, given its name or its number from 1.
fn find_replica(app: &AppState, handler: &HandlerName, text: &str) -> Result<NodeName, ApiError> {
    find_handler(app, handler)?;
    let mut nodes = app.home.nodes();
    nodes.retain(|node| node.name != NodeName::home() && node.handlers.contains(handler));
    let is_replicated = nodes.len() > 1;
    let own = nodes
        .into_iter()
        .filter(|node| is_replicated || node.handlers.len() == 1);
    let mut replicas: Vec<NodeName> = own.map(|node| node.name).collect();
    // `catalog-10` comes after `catalog-9`.
    replicas.sort_by_key(|name| (name.as_str().len(), name.clone()));
    let mut numbered = replicas.iter().zip(1u32..);
    if let Some((node, _)) =
        numbered.find(|(node, number)| node.as_str() == text || text.parse() == Ok(*number))
    {
        return Ok(node.clone());
    }
    let names: Vec<&str> = replicas.iter().map(NodeName::as_str).collect();
    Err(ApiError::not_found(match names.len() {
        0 => format!("`{handler}` has no replicas, because it has no node of its own; leave out the replica"),
        count => format!(
            "`{handler}` has no replica `{}`; write a number from 1 to {count}, or a node: {}",
            text.escape_debug(),
            names.join(", ")
        ),
    }))
}

pub(super) async fn delete(
    app: AppState,
    PathParam(handler): PathParam<HandlerName>,
    QueryParams(FaultSelection { from, replica, own }): QueryParams<FaultSelection>,
) -> Result<StatusCode, ApiError> {
    // A fault outlasts the node of its replica, so a name is not looked up.
    let replica = replica
        .map(|text| NodeName::parse(&text).or_else(|_| find_replica(&app, &handler, &text)))
        .transpose()?;
    let of = match (&from, &replica) {
        (Some(caller), _) => format!("the calls from `{caller}` to `{handler}` have"),
        (None, Some(node)) => format!("`{handler}` on `{node}` has"),
        (None, None) => format!("`{handler}` has"),
    };
    let selects_all = !own && from.is_none() && replica.is_none();
    let selected = move |fault: &HandlerFault| {
        fault.handler == handler && (selects_all || (fault.caller == from && fault.replica == replica))
    };
    match app.home.clear_faults(Box::new(selected)).await {
        0 => Err(ApiError::not_found(format!(
            "{of} no injected fault; see `cleave fault ls`"
        ))),
        _ => Ok(StatusCode::NO_CONTENT),
    }
}

pub(super) async fn clear(app: AppState) -> StatusCode {
    let all = Box::new(|_: &HandlerFault| true);
    app.home.clear_faults(all).await;
    StatusCode::NO_CONTENT
}

pub(super) async fn kill(
    app: AppState,
    PathParam(handler): PathParam<HandlerName>,
    _: JsonBody<EmptyBody>,
) -> Result<StatusCode, ApiError> {
    if app.home.kill_handler(handler.clone()).await {
        Ok(StatusCode::NO_CONTENT)
    } else {
        find_handler(&app, &handler)?;
        Err(ApiError::not_found(format!(
            "`{handler}` is not running; see `cleave handler ls`"
        )))
    }
}
