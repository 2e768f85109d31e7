//! `Application`: what the ingress knows about the handlers. Home has it at first hand, and a pod from its settings.

use std::net::IpAddr;
use std::sync::Arc;

use cleave_grpc::public::PublicApi;
use cleave_protocol::api::handlers::HandlerState;
use cleave_protocol::{HandlerName, InterfaceName};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{CallableFunction, HomeState};

/// The web UI, to which error pages and `/~ingress/traces/ID` lead.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Ui {
    pub(crate) address: String,
    /// Its URL for other machines.
    pub(crate) url: Option<String>,
    /// Tells one home process from another.
    pub(crate) start_id: String,
}

/// The part of [`HomeState`] that requests need.
pub trait Application: Send + Sync + 'static {
    fn has_handler(&self, name: &str) -> bool;

    /// Returns `None` if the handler does not exist.
    fn is_serving(&self, name: &HandlerName) -> Option<bool>;

    /// Finds a function of a WebSocket or of its guard.
    fn function(
        &self,
        handler: Option<&HandlerName>,
        interface: &InterfaceName,
        function: &str,
    ) -> Option<CallableFunction>;

    fn public_api(&self) -> Arc<PublicApi>;

    fn ui(&self) -> Ui;

    fn is_ready(&self) -> bool;

    fn is_ingress_pod(&self, address: IpAddr) -> bool;

    fn changes(&self) -> watch::Receiver<u64>;
}

impl<T: HomeState> Application for T {
    fn has_handler(&self, name: &str) -> bool {
        HomeState::has_handler(self, name)
    }

    fn is_serving(&self, name: &HandlerName) -> Option<bool> {
        let handler = self
            .handlers()
            .into_iter()
            .find(|handler| handler.name == *name)?;
        Some(handler.state == HandlerState::Serving)
    }

    fn function(
        &self,
        handler: Option<&HandlerName>,
        interface: &InterfaceName,
        function: &str,
    ) -> Option<CallableFunction> {
        HomeState::function(self, handler, interface, function)
    }

    fn public_api(&self) -> Arc<PublicApi> {
        HomeState::public_api(self)
    }

    fn ui(&self) -> Ui {
        let status = self.status();
        Ui {
            address: status.ui,
            url: status.ui_url,
            start_id: status.start_id,
        }
    }

    fn is_ready(&self) -> bool {
        HomeState::is_ready(self)
    }

    fn is_ingress_pod(&self, address: IpAddr) -> bool {
        HomeState::is_ingress_pod(self, address)
    }

    fn changes(&self) -> watch::Receiver<u64> {
        HomeState::changes(self)
    }
}
