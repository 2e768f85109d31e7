//! `Sides`: passes a request with the token of an experiment's side to the router of that side.
//!
//! The choice is made before anything else, so nothing of such a request reaches the operator's handlers or figures.

use std::collections::HashMap;
use std::sync::Arc;

use cleave_call::telemetry::{Recorder, Sampler};
use cleave_common::secrets::Secrets;
use cleave_common::shutdown::Tasks;
use cleave_protocol::TraceId;
use cleave_protocol::api::experiments::SIDE_HEADER;
use cleave_router::Router;
use http::{HeaderMap, HeaderName};
use parking_lot::Mutex;

use crate::{Admission, Context, RouteLimits, ServedPages, WebsocketService};

const SIDE: HeaderName = HeaderName::from_static(SIDE_HEADER);

/// The context of a side's requests, and the tasks that end with the side.
type Selected = (Arc<Context>, Tasks);

/// The sides by their tokens.
#[derive(Default)]
pub struct Sides(Mutex<HashMap<String, Selected>>);

/// The parts of the ingress that a side has for itself.
pub struct SideIngress {
    pub router: Arc<Router>,
    pub recorder: Arc<Recorder>,
    pub sampler: Arc<Sampler>,
    pub route_limits: Arc<RouteLimits>,
    pub websockets: Arc<WebsocketService>,
    /// Its WebSocket connections end with these.
    pub tasks: Tasks,
}

/// A request has a token that no side has.
pub(crate) struct UnknownSide;

impl Sides {
    /// Removes the header of a side from a request, and returns that side.
    pub(crate) fn select(&self, headers: &mut HeaderMap) -> Result<Option<Selected>, UnknownSide> {
        let Some(token) = headers.remove(SIDE) else {
            return Ok(None);
        };
        let token = token.to_str().map_err(|_| UnknownSide)?;
        self.0.lock().get(token).cloned().map(Some).ok_or(UnknownSide)
    }
}

impl Context {
    /// Passes the requests with this token to a side. It has the same routes, guards and limits.
    pub fn add_side(&self, token: &str, side: SideIngress) {
        let context = Self {
            router: side.router,
            recorder: side.recorder,
            sampler: side.sampler,
            admission: Admission::new(side.route_limits),
            websockets: side.websockets,
            served_pages: Arc::new(IgnoredPages),
            sides: Sides::default(),
            site: self.site.clone(),
            home: Arc::clone(&self.home),
            ingress_routes: self.ingress_routes.clone(),
            origins: self.origins.clone(),
            call_tokens: Arc::clone(&self.call_tokens),
            websocket_guards: self.websocket_guards.clone(),
            ..*self
        };
        let mut sides = self.sides.0.lock();
        sides.insert(token.to_owned(), (Arc::new(context), side.tasks));
    }

    /// Refuses further requests with this token.
    pub fn remove_side(&self, token: &str) {
        self.sides.0.lock().remove(token);
    }
}

/// Later load tests repeat the requests of users, not those of an experiment.
struct IgnoredPages;

impl ServedPages for IgnoredPages {
    fn note(&self, _: &str, _: bool, _: TraceId, _: &Secrets) {}
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn header_is_removed_and_an_unknown_token_is_refused() {
        let sides = Sides::default();
        assert!(matches!(sides.select(&mut HeaderMap::new()), Ok(None)));

        for token in [&b"0123"[..], b"", b"\xff"] {
            let value = HeaderValue::from_bytes(token).unwrap();
            let mut headers = HeaderMap::from_iter([(SIDE, value.clone()), (SIDE, value)]);
            assert!(sides.select(&mut headers).is_err());
            assert!(headers.is_empty());
        }
    }
}
