//! `faults`, `faults/{name}`, `faults/{name}/kill`: faults that are injected into handlers and their calls.
//!
//! With `?from=CALLER`, a fault concerns only the calls from one handler to another.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::State;
use http::StatusCode;
use protocol::HandlerName;
use protocol::api::Page;
use protocol::api::faults::{Fault, FaultQuery, FaultSelection, HandlerFault};

use super::extract::{EmptyBody, JsonBody, PathParam, QueryParams};
use super::handlers::handler_not_found;
use super::{AppState, single_page};
use crate::error::Failure;

pub(super) async fn list(State(shared): State<AppState>) -> Json<Page<HandlerFault>> {
    single_page(shared.context.home.faults())
}

pub(super) async fn put(
    State(shared): State<AppState>,
    PathParam(handler): PathParam<HandlerName>,
    QueryParams(FaultQuery { from: caller }): QueryParams<FaultQuery>,
    JsonBody(fault): JsonBody<Fault>,
) -> Result<Json<HandlerFault>, Failure> {
    let fault = HandlerFault {
        handler,
        caller,
        fault,
    };
    inject(&shared, vec![fault.clone()]).await?;
    Ok(Json(fault))
}

/// Injects several faults at once, in the format of `list`.
pub(super) async fn post(
    State(shared): State<AppState>,
    JsonBody(faults): JsonBody<Page<HandlerFault>>,
) -> Result<Json<Page<HandlerFault>>, Failure> {
    inject(&shared, faults.items.clone()).await?;
    Ok(single_page(faults.items))
}

async fn inject(shared: &AppState, faults: Vec<HandlerFault>) -> Result<(), Failure> {
    let home = &shared.context.home;
    let listed = home.handlers();
    let handlers: BTreeSet<&HandlerName> = listed.iter().map(|handler| &handler.name).collect();
    for fault in &faults {
        fault
            .check()
            .map_err(|reason| Failure::invalid(format!("{}: {reason}", fault.target())))?;
        // The platform also calls handlers, in the names `ingress`, `cli` and `queue`.
        let caller = fault
            .caller
            .iter()
            .filter(|caller| !caller.is_reserved() || caller.is_external());
        let mut providers = listed.iter().flat_map(|handler| handler.providers());
        let is_service = fault.handler.is_external() && providers.any(|name| *name == fault.handler);
        if is_service && fault.caller.is_none() {
            return Err(Failure::invalid(format!(
                "no node runs `{}`, so only the calls to it can have a fault; name their caller with `--from`",
                fault.handler
            )));
        }
        let mut named = Some(&fault.handler)
            .filter(|_| !is_service)
            .into_iter()
            .chain(caller);
        if let Some(unknown) = named.find(|name| !handlers.contains(*name)) {
            return Err(handler_not_found(unknown));
        }
    }
    home.set_faults(faults).await;
    Ok(())
}

pub(super) async fn delete(
    State(shared): State<AppState>,
    PathParam(handler): PathParam<HandlerName>,
    QueryParams(FaultSelection { from, own }): QueryParams<FaultSelection>,
) -> Result<StatusCode, Failure> {
    let of = match &from {
        None => format!("`{handler}` has"),
        Some(caller) => format!("the calls from `{caller}` to `{handler}` have"),
    };
    let selected = move |fault: &HandlerFault| {
        let is_selected = match &from {
            None => !own || fault.caller.is_none(),
            caller => fault.caller == *caller,
        };
        is_selected && fault.handler == handler
    };
    match shared.context.home.clear_faults(Box::new(selected)).await {
        0 => Err(Failure::not_found(format!(
            "{of} no injected fault; see `cleave fault ls`"
        ))),
        _ => Ok(StatusCode::NO_CONTENT),
    }
}

pub(super) async fn clear(State(shared): State<AppState>) -> StatusCode {
    let all = Box::new(|_: &HandlerFault| true);
    shared.context.home.clear_faults(all).await;
    StatusCode::NO_CONTENT
}

pub(super) async fn kill(
    State(shared): State<AppState>,
    PathParam(handler): PathParam<HandlerName>,
    JsonBody(EmptyBody {}): JsonBody<EmptyBody>,
) -> Result<StatusCode, Failure> {
    if shared.context.home.kill_handler(handler.clone()).await {
        Ok(StatusCode::NO_CONTENT)
    } else if handler.is_external() {
        Err(handler_not_found(&handler))
    } else {
        Err(Failure::not_found(format!(
            "`{handler}` is not running; see `cleave ls handlers`"
        )))
    }
}
