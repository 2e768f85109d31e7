//! `Service`: a `Dispatch` that runs calls as methods of a gRPC service outside of Cleave.
//!
//! Each node has its own, built from a [`ServiceRoute`]. A function is bound to its method by its first call, with the
//! type that the caller was built against. Deadlines, spans, counters and faults are the job of the router.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_core::dispatch::{Call, Dispatch, Dispatcher, Reply, ReplyFuture, load_settings};
use cleave_core::telemetry::fields;
use cleave_core::wit_type::FunctionType;
use http::{HeaderMap, HeaderValue};
use parking_lot::RwLock;
use prost::Message as _;
use prost_reflect::prost_types::{FileDescriptorProto, FileDescriptorSet};
use prost_reflect::{DescriptorPool, ServiceDescriptor};
use protocol::builtin::settings::{HandlerSettings, RootCertificates};
use protocol::control::ServiceRoute;
use protocol::external::RPC_RESPONSE_STATUS_CODE;
use protocol::span::Value;
use protocol::{
    CallError, ErrorCode, FunctionPath, HandlerName, InterfaceName, InvalidInput, Span, TypeHash,
};
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;
use tonic::{Code, Status};

use crate::binding::{Binding, Side, find_service};
use crate::channel::{Address, Channel, Failure, Stage};
use crate::metadata::{self, Parameters};
use crate::{Rules, details, frame, reflection_client, status};

/// Minimum age of descriptors that are loaded again because a function cannot be bound to them.
const REFLECTION_AGE_MIN: Duration = Duration::from_secs(5);

/// What `cleave.toml` says about a service.
#[derive(Debug, Clone, Serialize, Deserialize)]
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
    #[serde(default)]
    pub parameters: BTreeMap<String, String>,
    /// True if home has metadata or a certificate for the service. Only nodes that call it get them.
    #[serde(default)]
    pub has_credentials: bool,
}

impl Settings {
    /// Returns what the nodes need to call the service. Without `descriptors` they use reflection.
    pub fn to_route(&self, name: HandlerName, descriptors: Option<&DescriptorPool>) -> ServiceRoute {
        let files = descriptors
            .into_iter()
            .flat_map(DescriptorPool::file_descriptor_protos);
        let without_comments = files.map(|file| FileDescriptorProto {
            source_code_info: None,
            ..file.clone()
        });
        let file = without_comments.collect();
        ServiceRoute {
            name,
            settings: serde_json::to_string(self).expect("the keys of all maps are texts"),
            descriptors: FileDescriptorSet { file }.encode_to_vec(),
        }
    }

    /// Finds the service among the descriptors, and checks the names in the rules.
    pub fn find_in(&self, descriptors: &DescriptorPool) -> Result<ServiceDescriptor, InvalidInput> {
        self.rules.check(descriptors)?;
        find_service(descriptors, self.service.as_deref(), &self.interface)
    }
}

/// Returns the type of a call's function as its caller knows it.
pub type FunctionTypes = Arc<dyn Fn(&Call) -> Option<FunctionType> + Send + Sync>;

/// The type hash does not cover the names of parameters, so each caller has its own bindings.
type BindingKey = (HandlerName, Arc<FunctionPath>, Option<TypeHash>);

/// A bound function.
struct Method {
    binding: Binding,
    parameters: Option<Parameters>,
}

/// A gRPC service, seen from one node.
pub struct Service {
    route: ServiceRoute,
    settings: Settings,
    address: Address,
    home: Dispatcher,
    /// The channel, and the metadata of all calls.
    client: OnceCell<(Channel, HeaderMap)>,
    types: FunctionTypes,
    /// The methods of the service, or the reason why they are not known.
    descriptor: RwLock<Result<ServiceDescriptor, InvalidInput>>,
    /// The time of the last reflection that the server answered. Locked during one.
    reflected: tokio::sync::Mutex<Option<Instant>>,
    bindings: RwLock<HashMap<BindingKey, Arc<Method>>>,
}

impl Service {
    /// Creates a service without connecting. It asks `home` for its credentials.
    pub fn new(
        route: ServiceRoute,
        types: FunctionTypes,
        home: Dispatcher,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let settings: Settings = serde_json::from_str(&route.settings)?;
        let descriptor = match &route.descriptors[..] {
            [] => Err("the server has not yet answered a request for reflection".into()),
            descriptors => settings.find_in(&DescriptorPool::decode(descriptors)?),
        };
        Ok(Self {
            route,
            address: settings.address.parse()?,
            settings,
            home,
            client: OnceCell::new(),
            types,
            descriptor: RwLock::new(descriptor),
            reflected: tokio::sync::Mutex::default(),
            bindings: RwLock::default(),
        })
    }

    /// Returns the route from which the service was created.
    pub fn route(&self) -> &ServiceRoute {
        &self.route
    }

    /// Returns the reason why the methods of the service are not known, if they are not.
    pub fn problem(&self) -> Option<String> {
        self.descriptor.read().as_ref().err().map(ToString::to_string)
    }

    /// Returns the values that calls of a function lose. The error says why it cannot be called.
    pub fn check_function(&self, function: &str, ty: &FunctionType) -> Result<Vec<String>, InvalidInput> {
        Ok(self.bind_function(function, ty)?.binding.notes)
    }

    fn bind_function(&self, function: &str, ty: &FunctionType) -> Result<Method, InvalidInput> {
        let descriptor = self.descriptor.read().clone()?;
        let mut ty = ty.clone();
        let parameters = Parameters::split(&mut ty, &self.settings.parameters)?;
        let binding = Binding::new(&descriptor, function, &ty, &self.settings.rules, Side::Client)?;
        Ok(Method { binding, parameters })
    }

    async fn client(&self, deadline: Instant) -> Result<&(Channel, HeaderMap), Failure> {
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

    /// Makes further calls bind their functions again, because a caller may have a new version.
    pub fn forget_bindings(&self) {
        self.bindings.write().clear();
    }

    /// Loads the descriptors from the server, unless they are from a file or were just loaded.
    pub async fn reflect(&self, deadline: Instant) -> Result<(), Failure> {
        if !self.route.descriptors.is_empty() {
            return Ok(());
        }
        let locked = tokio::time::timeout_at(deadline.into(), self.reflected.lock()).await;
        let mut reflected = locked.map_err(|_| Stage::Unsent.timeout())?;
        if reflected.is_some_and(|at| at.elapsed() < REFLECTION_AGE_MIN) {
            return Ok(());
        }
        let service = self.settings.service.as_deref();
        let (channel, metadata) = self.client(deadline).await?;
        let loaded = reflection_client::descriptors(channel, metadata, service, deadline).await;
        let mut descriptor = self.descriptor.write();
        let pool = loaded.map_err(|Failure { status, .. }| {
            let reason = match status.code() {
                Code::Unimplemented => "the server has no reflection; set `proto` to its file".to_owned(),
                _ => format!("reflection failed: {}", status.message()),
            };
            *descriptor = descriptor.clone().map_err(|_| reason.as_str().into());
            Stage::Unsent.failure(status.code(), reason)
        })?;
        *descriptor = self.settings.find_in(&pool);
        *reflected = Some(Instant::now());
        Ok(())
    }

    fn known_binding(&self, call: &Call) -> Option<Arc<Method>> {
        self.bindings.read().get(&binding_key(call)).cloned()
    }

    async fn add_binding(&self, call: &Call) -> Result<Arc<Method>, CallError> {
        let unbound = |reason: String| self.error(call, ErrorCode::NotFound, &reason).unsent();
        let ty = (self.types)(call)
            .ok_or_else(|| unbound("no handler imports the function with this type".to_owned()))?;
        let mut bound = self.bind_function(&call.function.function, &ty);
        if bound.is_err() {
            // A newer version of the server may have the method.
            let reflected = self.reflect(call.deadline).await;
            reflected.map_err(|failure| self.failed(call, &failure).unsent())?;
            bound = self.bind_function(&call.function.function, &ty);
        }
        let binding = Arc::new(bound.map_err(|error| unbound(error.reason))?);
        self.bindings
            .write()
            .insert(binding_key(call), Arc::clone(&binding));
        Ok(binding)
    }

    async fn call(&self, call: Call) -> Result<Reply, CallError> {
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
        let parent =
            HeaderValue::try_from(call.trace.to_header()).expect("the header has digits and hyphens");
        headers.insert("traceparent", parent);
        match channel.unary(binding.path(), &headers, body, call.deadline).await {
            Ok(response) => {
                let value = binding.decode_response(&response.message).map_err(|error| {
                    self.error(&call, ErrorCode::Internal, &format!("invalid response: {error}"))
                })?;
                Ok(Reply::new(value.into()))
            }
            Err(mut failure) => {
                if let Ok(service) = &*self.descriptor.read() {
                    let Failure { status, .. } = &failure;
                    let text = details::full_text(status, service.parent_pool());
                    failure.status =
                        Status::with_details(status.code(), text, status.details().to_vec().into());
                }
                let answer = Some(&failure.status).filter(|_| failure.stage == Stage::Answered);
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

fn binding_key(call: &Call) -> BindingKey {
    (call.caller.clone(), Arc::clone(&call.function), call.type_hash)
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
