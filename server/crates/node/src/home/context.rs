//! The parts of home that its listeners use.

use std::path::Path;
use std::sync::Arc;

use cleave_api::experiments::Experiments;
use cleave_api::load_tests::LoadTests;

use super::Home;
use super::overlay::HomeOverlay;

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
            call_tokens: Arc::clone(&api.call_tokens),
            served_pages: Arc::clone(&api.recent_requests) as _,
            websocket_guards: self.config.websocket_guards.clone(),
            ingress_routes: self.ingress_routes.clone(),
            admission: cleave_ingress::Admission::new(Arc::clone(&self.policies.route_limits)),
            ingress_timeout: self.config.ingress.timeout,
            ingress_body_bytes_max: self.config.ingress.body_bytes_max,
            origins: self.config.ingress.origins.clone(),
            shows_stacks: self.config.ingress.shows_stacks,
            has_public_interfaces: !self.config.public_interfaces().is_empty(),
        })
    }

    /// Returns the shared state of the API.
    pub(super) fn api_context(self: &Arc<Self>) -> Arc<cleave_api::Context> {
        let project = self.config.resolve_path(Path::new(""));

        Arc::new(cleave_api::Context {
            policies: Arc::clone(&self.policies) as _,
            router: Arc::clone(&self.local_node.router),
            recorder: Arc::clone(&self.stores.recorder),
            sampler: Arc::clone(&self.sampler),
            traces: self.stores.traces.clone(),
            load_tests: LoadTests::new(
                &self.data,
                &project,
                self.addresses.ingress,
                self.addresses.ui,
                self.clock.clone(),
                self.listener_tasks.clone(),
            ),
            experiments: Experiments::new(
                Arc::new(HomeOverlay::new(self)),
                self.placement.routed(),
                &self.listener_tasks,
            ),
            call_tokens: Arc::default(),
            recent_requests: Arc::default(),
            ingress_routes: self.ingress_routes.clone(),
            recording: self.data.join(crate::dev::RECORDING_LINK),
            logs: self.stores.logs.clone(),
            edges: Arc::clone(&self.edges),
            placement: self.placement.clone(),
            queues: self.stores.queues.clone(),
            consumers: self.consumers.clone(),
            home: Arc::clone(self) as _,
            machines: self.machines.clone().map(|machines| machines as _),
            access: Arc::clone(&self.access),
            otlp: Arc::clone(&self.otlp.receiver),
            websockets: Arc::clone(&self.websockets),
            program_outputs: Arc::clone(&self.program_outputs),
            tasks: self.listener_tasks.clone(),
        })
    }
}
