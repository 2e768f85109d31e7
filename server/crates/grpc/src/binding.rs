//! `Binding`: a WIT function with its gRPC method, and the conversion of their messages in both directions.
//!
//! The parameters are the fields of the request, or the only parameter is the whole request. The value is the first
//! field of the response, or a record that is the whole response. The function's own error is a status, see `errors`.

mod binder;
mod changes;
mod notes;
mod proto_field;
mod wit_types;

use std::cell::RefCell;

use cleave_call::wit_type::{FunctionType, WitType};
use cleave_protocol::{InterfaceName, InvalidInput, invalid};
use prost::Message as _;
use prost_reflect::prost_types::Any;
use prost_reflect::{DescriptorPool, MessageDescriptor, MethodDescriptor, ServiceDescriptor};
use tonic::Status;

use crate::details::{self, Details};
use crate::errors::{ErrorCases, HandlerError};
use crate::rules::{Rules, key};
use crate::transcode::{Error, Message};
use crate::wit::is_generated;
pub(crate) use binder::UNRECOGNIZED;
use binder::{Binder, Flow};
pub(crate) use notes::Fit;
pub(crate) use wit_types::without_option;

/// Maximum size of an error in the details of a status. Clients accept 8 KiB of headers.
const DETAILS_BYTES_MAX: usize = 2_048;
const TYPE_URL_PREFIX: &str = "type.googleapis.com/";

/// The role of Cleave in the calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// A handler answers gRPC clients.
    Server,
    /// A handler calls a gRPC service.
    Client,
}

impl Side {
    fn requests(self) -> Flow {
        match self {
            Self::Server => Flow::IncomingRequest,
            Self::Client => Flow::OutgoingRequest,
        }
    }

    fn responses(self) -> Flow {
        match self {
            Self::Server => Flow::OutgoingResponse,
            Self::Client => Flow::IncomingResponse,
        }
    }
}

/// A function that is bound to a method.
#[derive(Debug)]
pub struct Binding {
    path: String,
    request: Message,
    response: Message,
    /// True if the value of the response is the `ok` of a result.
    returns_result: bool,
    errors: ErrorCases,
    /// The message `METHODError` with its type URL, if the file has it. It carries the function's own error.
    details: Option<(String, Message)>,
    /// Values that one side has, and that the other does not get.
    pub notes: Vec<String>,
    pub(crate) fit: Fit,
    /// The count of its fields and enum values that the current schema does not have.
    pub(crate) removed: usize,
}

/// Returns the name of the message for a method's own error, which has the prefix of its request.
pub(crate) fn error_message_name(method: &MethodDescriptor) -> String {
    let request = method.input();
    let prefix = request
        .name()
        .strip_suffix("Request")
        .filter(|prefix| prefix.ends_with(method.name()));
    format!("{}Error", prefix.unwrap_or_else(|| method.name()))
}

/// Returns the service of an interface: the configured one, one with a similar name, or the only one.
pub fn find_service(
    descriptors: &DescriptorPool,
    configured: Option<&str>,
    interface: &InterfaceName,
) -> Result<ServiceDescriptor, InvalidInput> {
    let name = key(interface.unversioned().rsplit('/').next().unwrap_or_default());
    let names = [format!("{name}service"), name];
    let matching = descriptors.services().filter(|service| match configured {
        Some(configured) => service.full_name() == configured || service.name() == configured,
        None => descriptors.services().len() == 1 || names.contains(&key(service.name())),
    });
    if let [only] = matching.collect::<Vec<_>>().as_slice() {
        return Ok(only.clone());
    }
    let all: Vec<String> = descriptors
        .services()
        .map(|one| format!("`{}`", one.full_name()))
        .collect();
    Err(match configured {
        _ if all.is_empty() => "the descriptors have no service".into(),
        Some(configured) => invalid!(
            "there is no service `{configured}`; set `service` to one of {}",
            all.join(", ")
        ),
        None => invalid!(
            "the service of `{interface}` is not clear; set `service` to one of {}",
            all.join(", ")
        ),
    })
}

impl Binding {
    /// Binds a function to the method with its name. The error says why that is not possible.
    pub fn new(
        service: &ServiceDescriptor,
        function: &str,
        ty: &FunctionType,
        rules: &Rules,
        side: Side,
    ) -> Result<Self, InvalidInput> {
        Self::to_method(&find_method(service, function, rules)?, ty, rules, side)
    }

    pub(crate) fn to_method(
        method: &MethodDescriptor,
        ty: &FunctionType,
        rules: &Rules,
        side: Side,
    ) -> Result<Self, InvalidInput> {
        if let Some(obstacle) = ty.remote_call_obstacle() {
            return Err(invalid!(
                "its type has {obstacle}, which cannot leave the process"
            ));
        }

        let notes = RefCell::default();
        let binder = |flow| Binder::new(rules, flow, is_generated(ty), &notes);
        let request = bind_request(binder(side.requests()), &ty.params, &method.input())?;
        let response = bind_response(binder(side.responses()), ty.outcomes().0, &method.output())?;

        let notes = notes.into_inner();
        let mut binding = Self {
            path: format!("/{}/{}", method.parent_service().full_name(), method.name()),
            request,
            response,
            returns_result: ty.returns_result(),
            errors: ErrorCases::new(ty, rules),
            details: None,
            notes: notes.texts,
            fit: notes.fit,
            removed: 0,
        };
        binding.bind_details(method, ty, rules, side);
        Ok(binding)
    }

    /// Binds the function's own error to the message `METHODError`, unless it has one.
    pub(crate) fn bind_details(
        &mut self,
        method: &MethodDescriptor,
        ty: &FunctionType,
        rules: &Rules,
        side: Side,
    ) {
        if self.details.is_some() {
            return;
        }
        let service = method.parent_service();
        let notes = RefCell::default();
        let responses = Binder::new(rules, side.responses(), false, &notes);
        let mut names = [error_message_name(method), format!("{}Error", method.name())].into_iter();
        let details = names.find_map(|name| {
            let full_name = format!("{}.{name}", service.package_name());
            service
                .parent_pool()
                .get_message_by_name(full_name.trim_start_matches('.'))
        });
        // Status and text are enough for a client, so details that do not fit are left out.
        self.details = details.zip(ty.outcomes().1).and_then(|(message, err)| {
            let url = format!("{TYPE_URL_PREFIX}{}", message.full_name());
            Some((url, responses.exact(|| responses.wrapper(err, &message))?))
        });
    }

    /// Returns true if the current schema has a partner for each value.
    pub(crate) fn is_complete(&self) -> bool {
        self.fit.missing == 0 && self.removed == 0
    }

    /// Returns the path of the method: `/package.Service/Method`.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the arguments in a request.
    pub fn decode_request(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let mut args = Vec::new();
        self.request.decode(message, &mut args).map(|()| args)
    }

    /// Appends the request with these arguments.
    pub fn encode_request(&self, args: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        self.request.encode(args, out)
    }

    /// Returns the function's result for a response.
    pub fn decode_response(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let mut result = vec![0; usize::from(self.returns_result)];
        self.response.decode(message, &mut result).map(|()| result)
    }

    /// Appends the response for a result that is no `err`.
    pub fn encode_response(&self, result: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        let value = result.get(usize::from(self.returns_result)..);
        self.response.encode(value.unwrap_or_default(), out)
    }

    /// Returns the status for the function's own error, with the value in its details if that is possible.
    pub fn encode_error(&self, error: &HandlerError<'_>) -> Status {
        let details = self
            .details
            .as_ref()
            .zip(error.encoded)
            .and_then(|((url, message), encoded)| {
                let mut value = Vec::new();
                message.encode(encoded, &mut value).ok()?;
                let type_url = url.clone();
                (value.len() <= DETAILS_BYTES_MAX).then_some(Any { type_url, value })
            })
            .map(|details| Details {
                code: error.code.into(),
                message: error.message.clone(),
                details: vec![details],
            })
            .map(|details| details.encode_to_vec())
            .unwrap_or_default();
        Status::with_details(error.code, &error.message, details.into())
    }

    /// Returns the function's result for a status, if its error can express the status.
    pub fn decode_error(&self, status: &Status) -> Option<Vec<u8>> {
        let typed = self.details.as_ref().and_then(|(url, message)| {
            let details = details::read(status);
            let value = details
                .into_iter()
                .find(|details| details.type_url == *url)?
                .value;
            let mut result = vec![1];
            message.decode(&value, &mut result).ok().map(|()| result)
        });
        typed.or_else(|| self.errors.result_for(status))
    }
}

pub(crate) fn find_method(
    service: &ServiceDescriptor,
    function: &str,
    rules: &Rules,
) -> Result<MethodDescriptor, InvalidInput> {
    let mut methods = service.methods();
    match methods.find(|method| rules.key(service.name(), method.name()) == key(function)) {
        Some(method) if method.is_client_streaming() || method.is_server_streaming() => Err(invalid!(
            "`{}` streams, but only unary methods are supported",
            method.full_name()
        )),
        Some(method) => Ok(method),
        None => Err(invalid!(
            "`{}` has no method of this name; add one, or list it in `rename`",
            service.full_name()
        )),
    }
}

fn bind_request(
    binder: Binder<'_>,
    params: &[(String, WitType)],
    request: &MessageDescriptor,
) -> Result<Message, InvalidInput> {
    match params {
        [(_, WitType::Record(fields))] if !binder.has_partner(params, request) => {
            binder.record(fields, request)
        }
        [(_, WitType::Record(fields))] if binder.has_partner(fields, request) => binder.best(
            || binder.record(params, request),
            || binder.record(fields, request),
        ),
        _ => binder.record(params, request),
    }
}

fn bind_response(
    binder: Binder<'_>,
    value: Option<&WitType>,
    response: &MessageDescriptor,
) -> Result<Message, InvalidInput> {
    let Some(ty) = value else {
        return binder.record(&[], response);
    };
    let wrapped = || binder.wrapper(ty, response);
    let WitType::Record(fields) = ty else {
        return wrapped();
    };
    let whole = || binder.record(fields, response);
    // The only field of the response is one of the record, or has the same name by chance.
    let is_wrapped = response.fields().len() == 1 && fields.len() > 1;
    match binder.has_partner(fields, response) {
        false if response.fields().len() > 0 && response.reserved_names().len() == 0 => wrapped(),
        true if !is_wrapped => binder.best(whole, wrapped),
        _ => binder.best(wrapped, whole),
    }
}

#[cfg(test)]
mod tests;
