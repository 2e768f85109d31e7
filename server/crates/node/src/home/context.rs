//! The parts of home that its listeners use.

use std::path::Path;
use std::sync::Arc;

use cleave_api::RecentRequests;
use cleave_api::experiments::Experiments;
use cleave_api::load_tests::LoadTests;

use super::Home;
use super::lessons::Lessons;
use super::sides::HomeSides;

impl Home {
    /// Returns the shared state of the ingress and that of the API, which have the same view of home.
    pub(super) fn listener_contexts(
        self: &Arc<Self>,
    ) -> (Arc<cleave_ingress::Context>, Arc<cleave_api::Context>) {
        let recent_requests = Arc::default();
        let ingress = self.ingress_context(&recent_requests);
        if let Some(pods) = &self.pods {
            pods.ingress.attach(&ingress);
        }
        let api = self.api_context(&ingress, recent_requests);
        (ingress, api)
    }

    fn ingress_context(
        self: &Arc<Self>,
        recent_requests: &Arc<RecentRequests>,
    ) -> Arc<cleave_ingress::Context> {
        Arc::new(cleave_ingress::Context {
            router: Arc::clone(&self.local_node.router),
            recorder: Arc::clone(&self.stores.recorder),
            sampler: Arc::clone(&self.sampler),
            site: cleave_ingress::Site::Home(self.stores.queues.clone()),
            home: Arc::clone(self) as _,
            websockets: Arc::clone(&self.services.websockets),
            call_tokens: Arc::default(),
            served_pages: Arc::clone(recent_requests) as _,
            sides: Default::default(),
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

    fn api_context(
        self: &Arc<Self>,
        ingress: &Arc<cleave_ingress::Context>,
        recent_requests: Arc<RecentRequests>,
    ) -> Arc<cleave_api::Context> {
        let project = self.config.resolve_path(Path::new(""));
        let experiments = Arc::new(Experiments::new(
            Arc::new(HomeSides::new(self, ingress)),
            self.placement.routed(),
            &self.listener_tasks,
        ));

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
            lessons: Arc::new(Lessons::new(self, &experiments)),
            experiments,
            call_tokens: Arc::clone(&ingress.call_tokens),
            recent_requests,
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
            websockets: Arc::clone(&self.services.websockets),
            program_outputs: Arc::clone(&self.services.program_outputs),
            tasks: self.listener_tasks.clone(),
        })
    }
}
