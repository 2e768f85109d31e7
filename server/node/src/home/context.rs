//! The parts of home that its listeners use.

use std::path::Path;
use std::sync::Arc;

use cleave_api::load_tests::LoadTests;

use super::Home;
use super::api_backend::ApiBackend;

impl Home {
    /// Returns the shared state of the ingress, which has the same view of home as the API.
    pub(super) fn ingress_context(&self, api: &cleave_api::Context) -> Arc<cleave_ingress::Context> {
        Arc::new(cleave_ingress::Context {
            router: Arc::clone(&api.router),
            recorder: Arc::clone(&api.recorder),
            sampler: Arc::clone(&api.sampler),
            queues: api.queues.clone(),
            home: Arc::clone(&api.home) as _,
            websockets: Arc::clone(&api.websockets),
            websocket_guards: self.config.websocket_guards.clone(),
            ingress_routes: self.config.ingress_routes(),
            admission: cleave_ingress::Admission::new(Arc::clone(&self.policies.route_limits)),
            ingress_timeout: self.config.ingress.timeout,
            ingress_body_bytes_max: self.config.ingress.body_bytes_max,
            origins: self.config.ingress.origins.clone(),
            shows_stacks: self.config.ingress.shows_stacks,
            has_public_interfaces: !self.config.public_interfaces().is_empty(),
        })
    }

    /// Returns the shared state of the API.
    pub(super) fn api_context(&self) -> Arc<cleave_api::Context> {
        Arc::new(cleave_api::Context {
            policies: Arc::clone(&self.policies) as _,
            router: Arc::clone(&self.local_node.router),
            recorder: Arc::clone(&self.stores.recorder),
            sampler: Arc::clone(&self.sampler),
            traces: self.stores.traces.clone(),
            load_tests: LoadTests::new(
                &self.data,
                &self.config.resolve_path(Path::new("")),
                self.addresses.ingress,
                self.addresses.ui,
                self.clock.clone(),
                self.listener_tasks.clone(),
            ),
            logs: self.stores.logs.clone(),
            edges: Arc::clone(&self.edges),
            placement: self.placement.clone(),
            queues: self.stores.queues.clone(),
            consumers: self.consumers.clone(),
            home: Arc::new(self.api_backend()),
            machines: self
                .machines
                .clone()
                .map(|machines| machines as Arc<dyn cleave_api::MachineApi>),
            access: self.access.get().cloned(),
            otlp: Arc::clone(&self.otlp.receiver),
            websockets: Arc::clone(&self.websockets),
        })
    }

    /// Returns the API's handle on home, which does not own it.
    fn api_backend(&self) -> ApiBackend {
        ApiBackend {
            data: self.data.clone(),
            sampling: self.sampler.mode(),
            edges: Arc::clone(&self.edges),
            traces: self.stores.traces.clone(),
            local_node: Arc::clone(&self.local_node),
            handlers: Arc::clone(&self.handlers),
            nodes: Arc::clone(&self.nodes),
            placement: self.placement.clone(),
            ui: self.addresses.ui,
            ingress: self.addresses.ingress,
            ui_url: self.addresses.public_ui.clone(),
            ingress_url: self.addresses.public_ingress.clone(),
            start_id: format!("{:032x}", rand::random::<u128>()),
            otlp: Arc::clone(&self.otlp),
            cluster: self.cluster.clone(),
            has_labs: !self.config.lab_handlers.is_empty(),
            is_ready: Default::default(),
        }
    }
}
