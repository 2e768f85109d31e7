//! `TypedRouter`: attaches functions to the endpoints of the table in `cleave-protocol`.
//!
//! The traits have no code. With them, the compiler rejects a function that reads another query or body than its
//! endpoint has, or returns another response. A function that builds a plain `Response` fits every endpoint.

use std::sync::Arc;

use axum::extract::{Path, RawQuery, Request};
use axum::handler::Handler;
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use axum::{Extension, Json, Router};
use cleave_protocol::api::calls::CallRequest;
use cleave_protocol::api::deployment::WasmForm;
use cleave_protocol::api::endpoint::{Endpoint, Route, Wasm};
use cleave_protocol::api::heatmap::HeatmapQuery;
use cleave_protocol::api::placement::Placement;
use cleave_protocol::api::queues::MessageSelector;
use cleave_protocol::api::queues::SendRequest;
use cleave_protocol::api::traces::TraceQuery;
use futures_util::future::BoxFuture;
use http::{Method, StatusCode};

use super::extract::{
    EmptyBody, FunctionParam, JsonBody, PathParam, QueryParams, QueueItemParam, SelectionBody, WasmBody,
    refuse_unused,
};
use super::placement::PlacementRequest;
use super::queues::send::Messages;
use super::wasm_form::WasmFormBody;
use crate::access_guard::Visitor;
use crate::state::AppState;
use crate::{ApiError, Precondition};

/// The function of an endpoint. All have one type, because axum generates kilobytes of code for each.
type Function = Arc<dyn Fn(AppState, Request) -> BoxFuture<'static, Response> + Send + Sync>;

/// The routes below `/api/v1`.
#[derive(Default)]
pub(super) struct TypedRouter(pub(super) Router<AppState>);

impl TypedRouter {
    /// Serves an endpoint with a function.
    pub(super) fn serve<Q, B, R, const N: usize, T: 'static, Arguments>(
        self,
        endpoint: Endpoint<Q, B, R, N>,
        function: impl Handler<T, AppState> + Fits<Q, B, R, Arguments>,
    ) -> Self {
        self.route(
            endpoint.route,
            Arc::new(move |state, request| Box::pin(function.clone().call(request, state))),
        )
    }

    fn route(self, route: Route, function: Function) -> Self {
        let service = on(
            method_filter(route),
            move |state: AppState, request: Request| async move {
                let request = refuse_unused(route, request).await?;
                let uri = request.uri().clone();
                let serving = function(state.clone(), request);
                Ok::<_, ApiError>(state.experiments.observe(route, uri.path(), serving).await)
            },
        );
        Self(self.0.route(route.path, service))
    }
}

fn method_filter(route: Route) -> MethodFilter {
    let method: Method = route.method.parse().expect("the table has standard methods");
    method.try_into().expect("the table has standard methods")
}

/// A function for an endpoint with the query `Q`, the body `B` and the response `R`.
pub(super) trait Fits<Q, B, R, Arguments> {}

macro_rules! fits {
    ($(($($argument:ident)*))*) => {$(
        impl<Q, B, R, F, Fut, $($argument: Reads<Q, B>),*> Fits<Q, B, R, ($($argument,)*)> for F
        where
            F: FnOnce($($argument),*) -> Fut,
            Fut: Future<Output: Responds<R>>,
        {
        }
    )*};
}
fits!((A1) (A1 A2) (A1 A2 A3) (A1 A2 A3 A4));

/// An argument that agrees with the query `Q` and the body `B`.
pub(super) trait Reads<Q, B> {}

impl<Q, B> Reads<Q, B> for AppState {}
impl<Q, B, T> Reads<Q, B> for Path<T> {}
impl<Q, B, T> Reads<Q, B> for PathParam<T> {}
impl<Q, B> Reads<Q, B> for FunctionParam {}
impl<Q, B> Reads<Q, B> for Extension<Visitor> {}
impl<Q, B> Reads<Q, B> for Precondition {}
impl<Q, B> Reads<Q, B> for QueueItemParam {}
impl<Q, B> Reads<Q, B> for QueryParams<Q> {}
impl<B> Reads<(HeatmapQuery, TraceQuery), B> for RawQuery {}
impl<Q, B> Reads<Q, B> for JsonBody<B> {}
impl<Q> Reads<Q, MessageSelector> for SelectionBody {}
impl<Q> Reads<Q, ()> for JsonBody<EmptyBody> {}
impl<Q> Reads<Q, Placement> for JsonBody<PlacementRequest> {}
impl<Q> Reads<Q, SendRequest> for JsonBody<Messages> {}
impl<Q> Reads<Q, Wasm> for WasmBody {}
impl<Q> Reads<Q, WasmForm> for WasmFormBody {}
impl<Q> Reads<Q, serde_json::Value> for Request {}
impl<Q> Reads<Q, CallRequest> for Request {}

/// A result that is the response `R`.
pub(super) trait Responds<R> {}

impl<R> Responds<R> for Json<R> {}
impl<R> Responds<R> for Json<Arc<R>> {}
impl<R> Responds<R> for (StatusCode, Json<R>) {}
impl Responds<()> for StatusCode {}
impl<R> Responds<R> for Response {}
impl<R, T: Responds<R>> Responds<R> for Result<T, ApiError> {}
