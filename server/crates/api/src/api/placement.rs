//! `placement`, `nodes/{name}/drain`: the desired placement and its progress.

use std::collections::BTreeMap;

use axum::Json;
use cleave_placement::KeepFields;
use cleave_protocol::api::placement::{Accepted, Mode, Placement, PlacementStatus, Scale};
use cleave_protocol::transport::{Bandwidth, Delay, Loss};
use cleave_protocol::{EdgePattern, HandlerName, NodeName, TransportOptions, TransportSetting};
use http::StatusCode;
use serde::Deserialize;

use super::AppState;
use super::extract::{JsonBody, PathParam};
use crate::ApiError;

/// Requested placement. If `replicas` or `edges` are missing, their current values are kept.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PlacementRequest {
    mode: Mode,
    #[serde(default)]
    groups: Vec<Vec<HandlerName>>,
    replicas: Option<BTreeMap<HandlerName, u32>>,
    transport: Option<TransportSetting>,
    delay: Option<Delay>,
    jitter: Option<Delay>,
    loss: Option<Loss>,
    bandwidth: Option<Bandwidth>,
    edges: Option<BTreeMap<EdgePattern, TransportOptions>>,
}

pub(super) async fn show(app: AppState) -> Json<PlacementStatus> {
    Json(app.placement.status())
}

pub(super) async fn put(
    app: AppState,
    JsonBody(request): JsonBody<PlacementRequest>,
) -> Result<(StatusCode, Json<Accepted>), ApiError> {
    let keep = KeepFields {
        replicas: request.replicas.is_none(),
        edges: request.edges.is_none(),
    };
    let placement = Placement {
        mode: request.mode,
        groups: request.groups,
        replicas: request.replicas.unwrap_or_default(),
        transport: request.transport,
        delay: request.delay,
        jitter: request.jitter,
        loss: request.loss,
        bandwidth: request.bandwidth,
        edges: request.edges.unwrap_or_default(),
        emulates_only_between_handlers: false,
    };
    let accepted = app.placement.put(placement, keep)?;
    Ok((StatusCode::ACCEPTED, Json(accepted)))
}

pub(super) async fn scale(
    app: AppState,
    JsonBody(Scale { replicas }): JsonBody<Scale>,
) -> Result<(StatusCode, Json<Accepted>), ApiError> {
    let accepted = app.placement.scale(&replicas)?;
    Ok((StatusCode::ACCEPTED, Json(accepted)))
}

pub(super) async fn drain(
    app: AppState,
    PathParam(node): PathParam<NodeName>,
) -> Result<(StatusCode, Json<Accepted>), ApiError> {
    let accepted = app.placement.drain(&node)?;
    Ok((StatusCode::ACCEPTED, Json(accepted)))
}
