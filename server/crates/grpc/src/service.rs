//! `Service`: a `Dispatch` that runs calls as methods of a gRPC service outside of Cleave.
//!
//! Each node has its own, built from a [`ServiceRoute`]. A function is bound to its method by its first call, with the
//! type that the caller was built against, and the schema that home remembers for it.
//! Deadlines, spans, counters and faults are the job of the router.

mod versions;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_call::dispatch::{Call, Dispatch, Dispatcher, Reply, ReplyFuture, load_settings};
use cleave_call::telemetry::fields;
use cleave_call::wit_type::FunctionType;
use cleave_protocol::builtin::settings::{HandlerSettings, RootCertificates};
use cleave_protocol::control::ServiceRoute;
use cleave_protocol::external::RPC_RESPONSE_STATUS_CODE;
use cleave_protocol::span::Value;
use cleave_protocol::{
    CallError, ErrorCode, FunctionPath, HandlerName, InterfaceName, InvalidInput, Span, TypeHash,
};
use http::HeaderMap;
use parking_lot::RwLock;
use prost_reflect::{DescriptorPool, ServiceDescriptor};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, OnceCell};
use tonic::{Code, Status};

use crate::binding::{Binding, Side, find_service};
use crate::channel::{Address, Channel, Failure, Stage};
use crate::history::{Current, Function, History};
use crate::metadata::{self, Parameters};
use crate::{Rules, details, frame, proto_file, reflection_client, status};

/// Minimum age of descriptors that are loaded again because a function cannot be bound to them.
const REFLECTION_AGE_MIN: Duration = Duration::from_secs(5);

/// What `cleave.toml` says about a service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    pub address: String,
    pub interface: InterfaceName,
    /// The name of the service in its file, if it is configured.
    pub service: Option<String>,
    pub rules: Rules,
    /// True if the authorities of the operating system are trusted.
    pub system_roots: bool,
    /// Further authorities, as X.509 certificates in DER.
    pub roots: Vec<Vec<u8>>,
    /// The names of metadata, by the parameters that have their values.
    pub parameters: BTreeMap<String, String>,
    /// True if home has metadata or a certificate for the service. Only nodes that call it get them.
    pub has_credentials: bool,
    /// True if the node is temporary or a copy, and may not connect.
    pub is_withheld: bool,
    /// What home remembers of the service.
    pub history: History,
}

impl Settings {
    /// Returns what the nodes need to call the service. Without `descriptors` they use reflection.
    pub fn to_route(&self, name: HandlerName, descriptors: Option<&DescriptorPool>) -> ServiceRoute {
        ServiceRoute {
            name,
            settings: serde_json::to_string(self).expect("the keys of all maps are texts"),
            descriptors: descriptors
                .map(proto_file::encode_without_comments)
                .unwrap_or_default(),
        }
    }

    /// Fails if `rename` has a name that the service has never had.
    pub fn check_rules(&self, descriptors: &DescriptorPool) -> Result<(), InvalidInput> {
        self.history.unchecked_rules(&self.rules).check(descriptors)
    }

    fn current(&self, descriptors: &DescriptorPool) -> Result<Current, InvalidInput> {
        Ok(Current::new(
            self.find_in(descriptors)?,
            &self.rules,
            Side::Client,
        ))
    }

    fn with_history(&self, history: History) -> Self {
        Self {
            history,
            ..self.clone()
        }
    }

    /// Finds the service among the descriptors, and checks the names in the rules.
    pub fn find_in(&self, descriptors: &DescriptorPool) -> Result<ServiceDescriptor, InvalidInput> {
        self.check_rules(descriptors)?;
        find_service(descriptors, self.service.as_deref(), &self.interface)
    }
}

/// The handler that wrote the arguments of a call.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Author {
    pub handler: HandlerName,
    /// The [`Service::numbering`] that is stored with a queued call.
    pub numbering: Option<String>,
}

/// What a node knows about the origin of calls.
pub trait Callers: Send + Sync {
    /// Returns who wrote the arguments: the caller, or the sender of a queued call.
    fn author(&self, call: &Call) -> Author;

    /// Returns the type of the call's function as that handler knows it.
    fn function_type(&self, author: &HandlerName, call: &Call) -> Option<FunctionType>;
}

/// The type hash does not cover the names of parameters, so each caller has its own bindings.
type BindingKey = (Author, Arc<FunctionPath>, Option<TypeHash>);

/// A bound function.
struct Method {
    binding: Binding,
    parameters: Option<Parameters>,
}

/// A gRPC service, seen from one node.
pub struct Service {
    route: ServiceRoute,
    /// Without their history, which changes while the connection stays.
    settings: Settings,
    history: RwLock<History>,
    /// Notified when a reflection finds another schema.
    schema_changed: Arc<Notify>,
    address: Address,
    home: Dispatcher,
    /// The channel, and the metadata of all calls.
    client: OnceCell<(Channel, HeaderMap)>,
    callers: Arc<dyn Callers>,
    /// The methods of the service, or the reason why they are not known.
    descriptor: RwLock<Result<Current, InvalidInput>>,
    /// The time of the last reflection that the server answered. Locked during one.
    reflected: tokio::sync::Mutex<Option<Instant>>,
    /// The number of the connection over which the descriptors came.
    reflected_connection: RwLock<Option<u64>>,
    bindings: RwLock<HashMap<BindingKey, Arc<Method>>>,
}

impl Service {
    /// Creates a service without connecting. It asks `home` for its credentials.
    pub fn new(
        route: ServiceRoute,
        callers: Arc<dyn Callers>,
        home: Dispatcher,
        schema_changed: Arc<Notify>,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let mut settings: Settings = serde_json::from_str(&route.settings)?;
        let descriptor = match &route.descriptors[..] {
            [] => Err("the server has not yet responded to a request for reflection".into()),
            descriptors => settings.current(&DescriptorPool::decode(descriptors)?),
        };
        Ok(Self {
            route,
            address: settings.address.parse()?,
            history: RwLock::new(std::mem::take(&mut settings.history)),
            schema_changed,
            settings,
            home,
            client: OnceCell::new(),
            callers,
            descriptor: RwLock::new(descriptor),
            reflected: tokio::sync::Mutex::default(),
            reflected_connection: RwLock::default(),
            bindings: RwLock::default(),
        })
    }

    /// Returns `grpc:NAME`.
    pub fn name(&self) -> &HandlerName {
        &self.route.name
    }

    /// Returns the interface that the service provides.
    pub fn interface(&self) -> &InterfaceName {
        &self.settings.interface
    }

    /// Returns true if the service has no configured file.
    pub fn uses_reflection(&self) -> bool {
        self.route.descriptors.is_empty()
    }

    /// Returns the route of the service with another history.
    pub fn route_with(&self, history: History) -> ServiceRoute {
        ServiceRoute {
            descriptors: self.route.descriptors.clone(),
            ..self
                .settings
                .with_history(history)
                .to_route(self.name().clone(), None)
        }
    }

    /// Takes over the history of a route, and makes further calls bind their functions again, because a caller may have
    /// a new version. Returns false if anything else differs, which needs a new service.
    pub fn follow(&self, route: &ServiceRoute) -> bool {
        let Ok(mut settings) = serde_json::from_str::<Settings>(&route.settings) else {
            return false;
        };
        let history = std::mem::take(&mut settings.history);
        if settings != self.settings || route.descriptors != self.route.descriptors {
            return false;
        }

        let mut own = self.history.write();
        // An equal one has already decoded its schemas.
        if *own != history {
            *own = history;
        }
        self.bindings.write().clear();
        true
    }

    /// Adds the current schema and the bindings of these functions to a history. Returns true if the service has a
    /// partner for all their values.
    pub fn remember(&self, history: &mut History, functions: &[Function<'_>]) -> bool {
        let Ok(current) = self.descriptor.read().clone() else {
            history.remember_written(functions);
            return false;
        };
        let without_metadata = Vec::from_iter(functions.iter().filter_map(|function| {
            let mut ty = function.ty.clone();
            Parameters::split(&mut ty, &self.settings.parameters).ok()?;
            Some((function, ty))
        }));
        let functions = without_metadata
            .iter()
            .map(|(function, ty)| Function { ty, ..**function });
        history.remember(&current, &Vec::from_iter(functions))
    }

    /// Returns the reason why the methods of the service are not known, if they are not.
    pub fn problem(&self) -> Option<String> {
        self.descriptor.read().as_ref().err().map(ToString::to_string)
    }

    /// Returns the values that calls of a function lose. The error says why it cannot be called.
    pub fn check_function(
        &self,
        handler: &HandlerName,
        name: &str,
        ty: &FunctionType,
    ) -> Result<Vec<String>, InvalidInput> {
        Ok(self
            .bind_function(&self.history.read(), handler, name, ty)?
            .binding
            .notes)
    }

    fn bind_function(
        &self,
        history: &History,
        handler: &HandlerName,
        name: &str,
        ty: &FunctionType,
    ) -> Result<Method, InvalidInput> {
        let current = self.descriptor.read().clone()?;
        let mut ty = ty.clone();
        let parameters = Parameters::split(&mut ty, &self.settings.parameters)?;
        let function = Function {
            handler,
            name,
            ty: &ty,
            written: None,
        };
        let binding = history.bind(&current, function)?;
        Ok(Method { binding, parameters })
    }

    /// Asks home for the credentials now, so that no later call needs home. Returns false if they are still missing.
    pub async fn load_credentials(&self, deadline: Instant) -> bool {
        !self.settings.has_credentials || self.client(deadline).await.is_ok()
    }

    async fn client(&self, deadline: Instant) -> Result<&(Channel, HeaderMap), Failure> {
        if self.settings.is_withheld {
            let name = &self.route.name;
            let reason =
                format!("a temporary node or a copy calls it only if it is started with `--allow {name}`");
            return Err(Stage::Unsent.failure(Code::Unavailable, reason));
        }

        let create = async || {
            let loaded = if self.settings.has_credentials {
                Box::pin(load_settings(&self.home, &self.route.name, deadline)).await?
            } else {
                HandlerSettings::default()
            };
            let roots = RootCertificates {
                system: self.settings.system_roots,
                others: self.settings.roots.iter().cloned().map(Into::into).collect(),
            };
            let (metadata, tls) = metadata::credentials(&loaded.settings, roots)?;
            Ok((
                Channel::new(self.address.clone(), self.address.is_tls.then_some(tls)),
                metadata,
            ))
        };
        self.client.get_or_try_init(create).await.map_err(
            |error: Box<dyn std::error::Error + Send + Sync>| {
                Stage::Unsent.failure(
                    Code::Unavailable,
                    format!("its credentials cannot be loaded: {error}"),
                )
            },
        )
    }

    /// Returns true if the descriptors are not from the present connection. A new one can lead to a server with another
    /// schema, and the bytes of a value do not always show that its type has changed.
    fn needs_reflection(&self) -> bool {
        let connection = || {
            self.client
                .get()
                .and_then(|(channel, _)| channel.connection_number())
        };
        self.uses_reflection()
            && connection().is_none_or(|number| Some(number) != *self.reflected_connection.read())
    }

    /// Loads the descriptors from the server, unless they are from a file, or from the present connection and younger
    /// than `age_min`.
    pub async fn reflect(&self, age_min: Duration, deadline: Instant) -> Result<(), Failure> {
        if !self.uses_reflection() {
            return Ok(());
        }
        let locked = tokio::time::timeout_at(deadline.into(), self.reflected.lock()).await;
        let mut reflected = locked.map_err(|_| Stage::Unsent.timeout())?;
        if reflected.is_some_and(|at| at.elapsed() < age_min) && !self.needs_reflection() {
            return Ok(());
        }
        let service = self.settings.service.as_deref();
        let (channel, metadata) = self.client(deadline).await?;
        let loaded = reflection_client::descriptors(channel, metadata, service, deadline).await;
        let settings = self.settings.with_history(self.history.read().clone());
        let mut descriptor = self.descriptor.write();
        let pool = loaded.map_err(|Failure { status, .. }| {
            let reason = match status.code() {
                Code::Unimplemented => "the server has no reflection; set `proto` to its file".to_owned(),
                _ => format!("reflection failed: {}", status.message()),
            };
            *descriptor = descriptor.clone().map_err(|_| reason.as_str().into());
            Stage::Unsent.failure(status.code(), reason)
        })?;
        let before = std::mem::replace(&mut *descriptor, settings.current(&pool));
        let has_changed =
            before.as_ref().map(|one| &one.schema) != descriptor.as_ref().map(|one| &one.schema);
        drop(descriptor);

        if has_changed {
            // With this lock, no call is about to add a binding for the former schema.
            let _history = self.history.write();
            self.bindings.write().clear();
            self.schema_changed.notify_one();
        }
        *self.reflected_connection.write() = channel.connection_number();
        *reflected = Some(Instant::now());
        Ok(())
    }

    fn binding_key(&self, call: &Call) -> BindingKey {
        (
            self.callers.author(call),
            Arc::clone(&call.function),
            call.type_hash,
        )
    }

    fn known_binding(&self, call: &Call) -> Option<Arc<Method>> {
        self.bindings.read().get(&self.binding_key(call)).cloned()
    }

    async fn add_binding(&self, call: &Call) -> Result<Arc<Method>, CallError> {
        let unbound = |reason: String| self.error(call, ErrorCode::NotFound, &reason).unsent();
        let Author { handler, numbering } = self.callers.author(call);
        let ty = self
            .callers
            .function_type(&handler, call)
            .ok_or_else(|| unbound("no handler imports the function with this type".to_owned()))?;
        let name = &call.function.function;
        let bind = |history: &History| match &numbering {
            Some(numbering) => self.bind_queued(history, &handler, name, &ty, numbering),
            None => self.bind_function(history, &handler, name, &ty),
        };
        let missing = bind(&self.history.read()).map(|method| method.binding.fit.missing);
        if missing != Ok(0) {
            // A newer version of the server may have the method or the field.
            let reflected = self.reflect(REFLECTION_AGE_MIN, call.deadline).await;
            if missing.is_err() {
                reflected.map_err(|failure| self.failed(call, &failure).unsent())?;
            }
        }

        // Locked until the end, so that no binding outlives its history.
        let history = self.history.read();
        let binding = Arc::new(bind(&history).map_err(|error| unbound(error.reason))?);
        self.bindings
            .write()
            .insert(self.binding_key(call), Arc::clone(&binding));
        Ok(binding)
    }

    async fn call(&self, call: Call) -> Result<Reply, CallError> {
        if self.needs_reflection() {
            let reflected = Box::pin(self.reflect(Duration::MAX, call.deadline)).await;
            reflected.map_err(|failure| self.failed(&call, &failure).unsent())?;
        }

        let method = match self.known_binding(&call) {
            Some(method) => method,
            None => Box::pin(self.add_binding(&call)).await?,
        };
        let Method { binding, parameters } = &*method;
        let client = self.client(call.deadline).await;
        let (channel, metadata) = client.map_err(|failure| self.failed(&call, &failure))?;
        let mut headers = metadata.clone();
        let invalid =
            |error: &dyn std::fmt::Display| self.error(&call, ErrorCode::Invalid, &error.to_string());
        let args = match parameters {
            Some(all) => all
                .extract(&call.args, &mut headers)
                .map_err(|error| invalid(&error))?
                .into(),
            None => call.args.clone(),
        };
        let body =
            frame::encode(|out| binding.encode_request(&args, out)).map_err(|error| invalid(&error))?;
        call.propagated.inject(call.trace, &mut headers);
        match channel.unary(binding.path(), &headers, body, call.deadline).await {
            Ok(response) => {
                let value = binding.decode_response(&response.message).map_err(|error| {
                    self.error(&call, ErrorCode::Internal, &format!("invalid response: {error}"))
                })?;
                Ok(Reply::new(value.into()))
            }
            Err(mut failure) => {
                if let Ok(Current { service, .. }) = &*self.descriptor.read() {
                    let Failure { status, .. } = &failure;
                    let text = details::full_text(status, service.parent_pool());
                    failure.status =
                        Status::with_details(status.code(), text, status.details().to_vec().into());
                }
                let answer = (failure.stage == Stage::Answered).then_some(&failure.status);
                let value = answer.and_then(|status| binding.decode_error(status));
                Ok(Reply {
                    is_err: true,
                    grpc_status: failure.status.code() as u8,
                    ..Reply::new(value.ok_or_else(|| self.failed(&call, &failure))?.into())
                })
            }
        }
    }

    fn error(&self, call: &Call, code: ErrorCode, reason: &str) -> CallError {
        CallError::new(
            code,
            format!("`{}` of `{}`: {reason}", call.function, self.route.name),
        )
    }

    /// Converts a failure. If the server sent the status, its name is the detail of the error.
    fn failed(&self, call: &Call, Failure { status, stage }: &Failure) -> CallError {
        let code = match status.code() {
            Code::Internal if *stage != Stage::Answered => ErrorCode::Internal,
            _ => status::to_call_error(status).code,
        };
        match stage {
            Stage::Unsent => self.error(call, code, status.message()).unsent(),
            Stage::Unanswered => self.error(call, code, status.message()),
            Stage::Answered => {
                let name = status_name(status.code());
                self.error(call, code, &format!("{name}: {}", status.message()))
                    .with_detail(name)
            }
        }
    }
}

/// Returns the name in gRPC's specification: `NOT_FOUND`.
fn status_name(code: Code) -> String {
    status::name(code).to_ascii_uppercase().replace('-', "_")
}

impl Dispatch for Service {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(self.call(call))
    }

    fn annotate(&self, call: &Call, outcome: &Result<Reply, CallError>, span: &mut Span) {
        let address = &self.address;
        let method = self.known_binding(call);
        let status = match outcome {
            Ok(reply) => Some(status_name(Code::from_i32(reply.grpc_status.into()))),
            Err(error) => error.detail.clone(),
        };
        let texts = [
            (fields::RPC_SYSTEM_NAME, Some("grpc")),
            (
                fields::RPC_METHOD,
                method
                    .as_ref()
                    .and_then(|method| method.binding.path().strip_prefix('/')),
            ),
            (RPC_RESPONSE_STATUS_CODE, status.as_deref()),
            (fields::SERVER_ADDRESS, Some(address.host.as_str())),
        ]
        .into_iter()
        .filter_map(|(key, text)| Some((key.into(), Value::Text(text?.into()))));
        span.attributes.extend(texts);
        span.attributes
            .push((fields::SERVER_PORT.into(), Value::Int(address.port.into())));
    }
}
