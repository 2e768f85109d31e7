//! Checks a request for a WebSocket connection (RFC 6455, section 4.2), and answers it as its handler decides.
//!
//! A handler that does not export `cleave:websocket/events` gets such a request as an ordinary one.

use bytes::Bytes;
use cleave_call::json::{self, Style};
use cleave_grpc::access::{Guard, GuardName};
use cleave_protocol::http_call::FORWARDED_PREFIX;
use cleave_protocol::{CallError, ErrorCode, HandlerName};
use http::header::{SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, Response};
use hyper::upgrade::OnUpgrade;
use tokio_tungstenite::tungstenite::handshake::server::create_response;

use super::functions::Exchange;
use super::guard::{self, Refused};
use super::request::{IDENTITY, TRACEPARENT, forwarded_headers, request_authority};
use super::response::ResponseBody;
use super::routes::{Target, outer_prefix};
use super::{RequestOutcome, is_owner};
use crate::Context;
use crate::error::{Failure, UPGRADE_REQUIRED};
use crate::websocket::events::{self, OpenRequest};
use crate::websocket::session;

/// The only version of the protocol.
const VERSION: HeaderValue = HeaderValue::from_static("13");

/// A request for a connection to a handler that accepts some.
pub(super) struct Upgrade {
    handler: HandlerName,
    path: String,
    prefix: String,
    connection: OnUpgrade,
}

impl Upgrade {
    /// Returns `None` for all other requests.
    pub(super) fn find(context: &Context, request: &Request<()>) -> Option<Self> {
        let wanted = request.headers().get(UPGRADE)?;
        let connection = request
            .extensions()
            .get::<OnUpgrade>()
            .filter(|_| wanted.as_bytes().eq_ignore_ascii_case(b"websocket"))?;
        let authority = request_authority(request).ok()??;
        let routes = &context.ingress_routes;
        let outer_prefix = outer_prefix(request.headers());
        let mut target = routes.resolve(request.uri(), authority, outer_prefix).ok()?;
        // Browsers follow no redirect here, so `/chat` must work like `/chat/`.
        if let Target::Redirect(to) = target {
            let uri = to.strip_prefix(outer_prefix)?.parse().ok()?;
            target = routes.resolve(&uri, authority, outer_prefix).ok()?;
        }
        match target {
            Target::Handler { name, path, prefix } if events::are_exported_by(context, &name) => Some(Self {
                handler: name,
                path,
                prefix,
                connection: connection.clone(),
            }),
            _ => None,
        }
    }

    pub(super) async fn respond(self, exchange: Exchange<'_>) -> RequestOutcome {
        let Exchange {
            context,
            tasks,
            request,
            trace,
            ..
        } = exchange;
        if request.headers().get(SEC_WEBSOCKET_VERSION) != Some(&VERSION) {
            let mut response = Response::new(ResponseBody::default());
            *response.status_mut() = UPGRADE_REQUIRED;
            response.headers_mut().insert(SEC_WEBSOCKET_VERSION, VERSION);
            return RequestOutcome::File(response);
        }
        let mut response = match create_response(request) {
            Ok(response) => response.map(|()| ResponseBody::default()),
            Err(error) => return Failure::invalid(error).into(),
        };
        // Browsers send cookies with the requests of every page, and CORS does not apply to WebSocket.
        if let Err(failure) = context.origins.check(request) {
            return failure.into();
        }
        let addressed = (
            request,
            request_authority(request).ok().flatten().unwrap_or_default(),
        );
        if let Some(refusal) = context
            .admission
            .limit_rate(&context.router, addressed, &self.handler, trace)
        {
            return refusal;
        }
        let mut headers = forwarded_headers(request.headers());
        if context.origins.is_from_any_site(request) {
            headers.retain(|(name, _)| name != "cookie" && name != "authorization");
        }
        let own = [
            (TRACEPARENT, exchange.propagated.traceparent(trace)),
            (FORWARDED_PREFIX, self.prefix),
        ]
        .into_iter()
        .filter(|(_, value)| !value.is_empty());
        headers.extend(own.map(|(name, value)| (name.to_owned(), value.into())));
        let mut open = OpenRequest {
            path: self.path,
            headers,
            protocols: offered_protocols(request.headers()),
        };
        if let Some(name) = context.websocket_guards.get(&self.handler) {
            match identify(&exchange, name, &open).await {
                Ok(identity) => open.headers.push((IDENTITY.to_owned(), identity)),
                Err(Refused(failure, error)) => return RequestOutcome::Failed(failure, error),
            }
        } else if let Err(Refused(failure, error)) = check_guarded_names(context) {
            return RequestOutcome::Failed(failure, error);
        }
        let is_owner = is_owner(request);
        match session::open(
            context,
            tasks,
            self.handler,
            open,
            self.connection,
            trace,
            is_owner,
        )
        .await
        {
            Ok(protocol) => {
                if let Some(Ok(protocol)) = protocol.map(HeaderValue::try_from) {
                    response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, protocol);
                }
                RequestOutcome::File(response)
            }
            Err((failure, error)) => RequestOutcome::Failed(failure, error),
        }
    }
}

/// Fails if `guards` has a name that is not that of a handler of WebSockets. It may be meant for any handler without a guard.
fn check_guarded_names(context: &Context) -> Result<(), Refused> {
    for name in context.websocket_guards.keys() {
        // The exports of a handler that is loading or stopped are not known.
        if !events::are_exported_by(context, name) && context.home.is_serving(name) != Some(false) {
            let reason = format!(
                "`guards` in [websocket] has `{name}`, which is no handler that accepts WebSockets; correct or remove the entry"
            );
            return Err(guard::unavailable(CallError::new(ErrorCode::Rejected, reason)));
        }
    }
    Ok(())
}

/// Asks a guard. Returns an identity that is a string as it is, and others as JSON.
async fn identify(exchange: &Exchange<'_>, name: &GuardName, open: &OpenRequest) -> Result<Bytes, Refused> {
    let Context {
        home,
        ingress_timeout,
        ..
    } = &**exchange.context;
    let found = home
        .function(
            name.handler.as_ref(),
            &name.function.interface,
            &name.function.function,
        )
        .map(|found| (found.handler, found.path, found.ty));
    let guard = Guard::new(name, found)
        .map_err(|reason| guard::unavailable(CallError::new(ErrorCode::Rejected, reason)))?;
    let deadline = exchange.began + *ingress_timeout;
    let identity = guard::identify(
        exchange,
        &guard,
        (":path", open.path.clone()),
        &open.headers,
        deadline,
    )
    .await?;
    let identity = guard
        .ty
        .outcomes()
        .0
        .map(|ty| json::decode(ty, &identity, Style::Strict))
        .transpose()
        .map_err(|error| Failure::internal(&error))?
        .unwrap_or_default();
    Ok(identity
        .as_str()
        .map_or_else(|| identity.to_string(), str::to_owned)
        .into())
}

fn offered_protocols(headers: &HeaderMap) -> Vec<String> {
    let lists = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter();
    let names = lists
        .filter_map(|list| list.to_str().ok())
        .flat_map(|list| list.split(','))
        .map(str::trim)
        .filter(|name| !name.is_empty());
    names.map(str::to_owned).collect()
}
