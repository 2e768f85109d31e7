//! `cleave deploy`: sends components to a running node in one request, and waits until all of them serve.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use cleave_common::text::escape;
use cleave_kubernetes::names::{DEFAULT_NAMESPACE, INGRESS_PORT, SERVICE, SERVICE_PORT};
use cleave_node::folder::handler_name;
use cleave_node::quoted;
use cleave_protocol::HandlerName;
use cleave_protocol::api::composition::DeployQuery;
use cleave_protocol::api::deployment::{DeploymentQuery, WasmForm, rejected_handler};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::{Handler, NextStep, NextStepKind};
use cleave_protocol::api::next_steps::describe_steps;
use cleave_runtime::load_component::read_file;

use super::Remote;
use super::client::{Client, option_for};
use super::error::{ApiError, Error, failed, usage};
use super::ls::warnings;
use super::output::{eprint_line, list, prefixed, print, print_json};

/// Time in which the node must have compiled a component.
pub(super) const COMPILE_TIMEOUT: Duration = cleave_runtime::job::DURATION_MAX;

/// Arguments of `cleave deploy`.
#[derive(Debug, Args)]
#[command(after_help = "\
The node keeps the file in its handlers folder. A new version replaces the previous one without a failed call. If the
node rejects one file, it deploys none, and the previous versions keep serving. The output says how to reach each
handler, and what it lacks.

EXAMPLES:
  cleave deploy cart.wasm                 as the handler `cart`
  cleave deploy out/app.wasm --name cart
  cleave deploy stock.wasm shop.wasm      both, or neither
  cleave deploy app.wasm --parts          a composed file, as one handler for each part
  cleave canary start cart cart.wasm      give it only a share of the calls")]
pub(super) struct DeployArgs {
    /// Components to deploy
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,

    /// Name of the handler [default: derived from the file, such as `my-app` for my_app.wasm]
    #[arg(long, value_name = "HANDLER")]
    name: Option<HandlerName>,

    /// Make each part of a composed file a handler, so that the calls between them can be traced and split
    #[arg(long)]
    parts: bool,

    /// Apply pending migrations also in a rollback, or after a refusal or a restore
    #[arg(long)]
    migrate: bool,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &DeployArgs) -> Result<(), Error> {
    let mut components = Vec::new();
    for file in &args.files {
        let name = args.name.clone().unwrap_or_else(|| handler_name(file));
        if components.iter().any(|(earlier, _)| *earlier == name) {
            return Err(usage!(
                "several files would become the handler `{name}`; deploy each one with its own --name"
            ));
        }
        components.push((name, read(file)?));
    }

    let client = args.remote.client();
    let handlers = send(&client, args, components).await?;
    let mut deployed = BTreeMap::new();
    let mut responses = BTreeMap::new();
    for (file, handler) in args.files.iter().zip(handlers) {
        let name = handler.name.clone();
        if !args.remote.json {
            print(&applied_migrations(&handler))?;
            let is_renamed = !file.ends_with(name.default_file_name());
            let source = prefixed(" from ", is_renamed.then(|| file.display()));
            print(&format!("{name} serves version {}{source}\n", handler.version))?;
        }
        if !handler.pending_migrations.is_empty() {
            eprint_line(&format!(
                "warning: this version is not new, so it has applied no migrations; pending: {}; add --migrate to apply them",
                list(&handler.pending_migrations)
            ));
        }
        if args.parts && handler.composition.is_none() {
            eprint_line(&format!(
                "warning: `{}` is not a composed file, so it has no parts",
                file.display()
            ));
        }
        deployed.insert(name.clone(), file);
        responses.insert(name, handler);
    }

    // The response lacks the parts.
    let mut handlers = Vec::new();
    for handler in client.fetch(&endpoints::HANDLERS).await?.items {
        if deployed.contains_key(handler.part_of.as_ref().unwrap_or(&handler.name)) {
            let mut current = client.fetch(&endpoints::HANDLER.at(&handler.name)).await?.handler;
            if let Some(response) = responses.remove(&handler.name) {
                current.applied_migrations = response.applied_migrations;
                current.pending_migrations = response.pending_migrations;
            }
            handlers.push(current);
        }
    }

    if args.remote.json {
        print_json(&handlers)?;
    } else {
        let mut ordered = Vec::from_iter(&handlers);
        ordered.sort_by_key(|handler| !handler.is_entry_point());
        for handler in ordered {
            let name = &handler.name;
            let heading = match &handler.part_of {
                Some(whole) => format!("{name}, a part of {whole}\n"),
                None if handlers.len() > 1 => format!("{name}\n"),
                None => String::new(),
            };
            print(&(heading + &steps_text(handler, deployed.get(name).copied(), &args.remote.server)))?;
        }
    }
    for warning in warnings(&handlers) {
        eprint_line(&format!("warning: {warning}"));
    }
    Ok(())
}

/// Deploys the components, and returns their handlers in the same order.
async fn send(
    client: &Client,
    args: &DeployArgs,
    mut components: Vec<(HandlerName, Vec<u8>)>,
) -> Result<Vec<Handler>, Error> {
    let migrate = args.migrate.then_some(true);
    if let [(name, component)] = &mut components[..] {
        let query = DeployQuery {
            parts: Some(args.parts),
            migrate,
        };
        return match upload(client, name, std::mem::take(component), &query).await {
            Err(Error::Api(error @ ApiError::Refused(_))) => {
                Err(failed!("`{}`: {error}", args.files[0].display()))
            }
            outcome => Ok(vec![outcome?]),
        };
    }

    let names = components.iter().map(|(name, _)| name);
    let query = DeploymentQuery {
        migrate,
        ..DeploymentQuery::with_parts(names.filter(|_| args.parts))
    };
    upload_all(client, &components, &query)
        .await
        .map_err(|error| match rejected_file(error, &components) {
            (Some(index), error) => failed!(
                "no file was deployed, because of `{}`: {error}",
                args.files[index].display()
            ),
            (None, error) => error.into(),
        })
}

/// Returns one line for each migration that the deployment of a handler has applied.
pub(super) fn applied_migrations(handler: &Handler) -> String {
    let line = |file: &String| format!("applied the migration {}\n", escape(file));
    String::from_iter(handler.applied_migrations.iter().map(line))
}

/// Returns the next steps of a handler, without those that its warnings have.
fn steps_text(handler: &Handler, file: Option<&PathBuf>, server: &str) -> String {
    let composition = handler.composition.as_ref().zip(file);
    let of_parts = composition.map(|(composition, file)| composition.step(&handler.name, &quoted(file)));
    let steps = handler.next_steps.iter().filter(|step| {
        let is_inner_call = handler.part_of.is_some() && step.kind == NextStepKind::Command;
        !is_inner_call && !handler.warnings.contains(&step.text)
    });
    let forward = forward_step(&handler.next_steps);
    describe_steps(steps.chain(&forward).chain(&of_parts), &option_for(server))
}

/// Says how to reach an address of the Service on Kubernetes, whose name only pods can resolve.
fn forward_step(steps: &[NextStep]) -> Option<NextStep> {
    let host = format!("://{SERVICE}/");
    let opened = steps.iter().filter(|step| step.kind == NextStepKind::Open);
    let url = opened
        .filter_map(|step| step.code.as_ref())
        .find(|url| url.contains(&host))?;

    Some(NextStep {
        kind: NextStepKind::Open,
        text: format!(
            "outside of the cluster, run `kubectl --namespace {DEFAULT_NAMESPACE} port-forward service/{SERVICE} \
             {INGRESS_PORT}:{SERVICE_PORT}` with your namespace, then use"
        ),
        code: Some(url.replacen(&host, &format!("://127.0.0.1:{INGRESS_PORT}/"), 1)),
    })
}

/// Reads the file of a component.
pub(super) fn read(file: &Path) -> Result<Vec<u8>, Error> {
    read_file(file).map_err(|rejection| failed!("`{}`: {rejection}", file.display()))
}

/// Deploys a component, and returns the handler when it serves.
pub(super) async fn upload(
    client: &Client,
    name: &HandlerName,
    component: Vec<u8>,
    query: &DeployQuery,
) -> Result<Handler, Error> {
    let client = client.waiting(COMPILE_TIMEOUT);
    let endpoint = endpoints::DEPLOY_HANDLER.at(name).query(query);
    Ok(client
        .upload(&endpoint, "application/wasm", component.into())
        .await?)
}

/// Deploys all components or none, and returns their handlers in the same order when they serve.
pub(super) async fn upload_all(
    client: &Client,
    components: &[(HandlerName, Vec<u8>)],
    query: &DeploymentQuery,
) -> Result<Vec<Handler>, ApiError> {
    let client = client.waiting(COMPILE_TIMEOUT * components.len() as u32);
    let endpoint = endpoints::DEPLOY_HANDLERS.query(query);
    let form = WasmForm::new(rand::random());
    let body = form.encode(components).into();
    Ok(client.upload(&endpoint, &form.content_type(), body).await?.items)
}

/// Splits an error of [`upload_all`] into the position of the rejected component, if it names one, and the reason.
pub(super) fn rejected_file(
    mut error: ApiError,
    components: &[(HandlerName, Vec<u8>)],
) -> (Option<usize>, ApiError) {
    let ApiError::Refused(problem) = &mut error else {
        return (None, error);
    };

    let rejected = rejected_handler(problem);
    let index = components
        .iter()
        .position(|(name, _)| Some(name.as_str()) == rejected);
    problem.pointer = None;
    (index, error)
}
