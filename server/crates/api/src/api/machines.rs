//! `machines`, `machines/{name}`, `machines/{name}/draining`, `machine-tokens` and `machine-tokens/{id}`: the machines
//! of the cluster, and the tokens with which others can join.

use axum::Json;
use cleave_cluster_store::{ClusterData, Role, TokenRecord};
use cleave_protocol::MachineName;
use cleave_protocol::api::Page;
use cleave_protocol::api::machines::{CreatedMachineToken, Draining, Machine, MachineToken, NewMachineToken};
use http::StatusCode;

use super::extract::{JsonBody, PathParam};
use super::{AppState, JsonResult, single_page};
use crate::ApiError;
use crate::MachineApi;

/// Maximum length of the note for a token, in bytes.
const NAME_BYTES_MAX: usize = 100;

pub(super) async fn list(app: AppState) -> JsonResult<Page<Machine>> {
    refuse_on_kubernetes(&app)?;
    let machines = app.machines.as_ref();
    Ok(single_page(
        machines.map_or_else(Vec::new, |machines| machines.list()),
    ))
}

pub(super) async fn set_draining(
    app: AppState,
    PathParam(name): PathParam<MachineName>,
    JsonBody(request): JsonBody<Draining>,
) -> JsonResult<Draining> {
    let machines = cluster(&app)?;
    require_remote(&name, "cannot be drained; stop it with Ctrl-C in its terminal")?;
    let change = |data: &mut ClusterData| {
        let Some(machine) = data.machines.get_mut(&name) else {
            return Ok(false);
        };
        machine.draining = request.draining;
        Ok(true)
    };
    if machines.store().update(change).await? {
        Ok(Json(request))
    } else {
        Err(machine_not_found(&name, &machines.list()))
    }
}

pub(super) async fn remove(
    app: AppState,
    PathParam(name): PathParam<MachineName>,
) -> Result<StatusCode, ApiError> {
    let machines = cluster(&app)?;
    require_remote(&name, "cannot be removed from its own cluster")?;
    let change = |data: &mut ClusterData| Ok(data.remove_machine(&name));
    if machines.store().update(change).await? {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(machine_not_found(&name, &machines.list()))
    }
}

pub(super) async fn tokens(app: AppState) -> Json<Page<MachineToken>> {
    let Some(machines) = &app.machines else {
        return single_page(Vec::new());
    };
    let data = machines.store().data();
    let now_ms = app.recorder.clock().reread().now_ms();
    let is_listed = |token: &&TokenRecord| token.role == Role::Machine && token.check(now_ms).is_ok();
    let tokens = data.tokens.iter().filter(is_listed).map(|token| MachineToken {
        id: token.id.clone(),
        name: token.name.clone(),
        expires_unix_ms: token.expires_unix_ms,
        uses: token.uses,
    });
    single_page(tokens.collect())
}

pub(super) async fn create_token(
    app: AppState,
    JsonBody(request): JsonBody<NewMachineToken>,
) -> Result<(StatusCode, Json<CreatedMachineToken>), ApiError> {
    if request.name.len() > NAME_BYTES_MAX {
        let detail = format!("the name of a token has at most {NAME_BYTES_MAX} bytes");
        return Err(ApiError::invalid(detail).with_pointer("/name"));
    }
    let created = cluster(&app)?.create_token(request).await?;
    Ok((StatusCode::CREATED, Json(created)))
}

pub(super) async fn revoke_token(
    app: AppState,
    PathParam(id): PathParam<String>,
) -> Result<StatusCode, ApiError> {
    let store = cluster(&app)?.store();
    if store.revoke_token(&id, |role| role == Role::Machine).await? {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(ApiError::not_found(format!(
            "there is no token `{id}`; see `cleave machine token ls`"
        )))
    }
}

/// An empty list would say that this node can be given a cluster.
pub(super) fn refuse_on_kubernetes(app: &AppState) -> Result<(), ApiError> {
    if app.placement.is_on_kubernetes() {
        let detail =
            "Kubernetes manages the machines of this node; see `kubectl get nodes` and `kubectl drain`";
        return Err(ApiError::no_cluster(detail));
    }
    Ok(())
}

fn cluster(app: &AppState) -> Result<&dyn MachineApi, ApiError> {
    refuse_on_kubernetes(app)?;
    let detail = "this node has no cluster; start it with `cleave up --listen IP:7443`";
    app.machines
        .as_deref()
        .ok_or_else(|| ApiError::no_cluster(detail))
}

fn require_remote(name: &MachineName, reason: &str) -> Result<(), ApiError> {
    if *name == MachineName::home() {
        return Err(ApiError::invalid(format!(
            "the machine of the home node {reason}"
        )));
    }
    Ok(())
}

fn machine_not_found(name: &MachineName, known: &[Machine]) -> ApiError {
    let hint =
        cleave_protocol::did_you_mean(name.as_str(), known.iter().map(|machine| machine.name.as_str()));
    ApiError::not_found(format!(
        "there is no machine `{name}`; see `cleave machine ls`{hint}"
    ))
}
