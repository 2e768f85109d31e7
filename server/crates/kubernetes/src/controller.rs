//! `Controller`: one task that makes the routes follow the pods, and the Deployments follow the placement.
//!
//! It takes the place of the reconciler. It has no transitions: each pass computes everything from the request, the lists
//! of Kubernetes and the reports of the pods. So changes that arrive together give one set of routes, and a new home
//! process needs nothing from the former one.
//!
//! `routing` chooses the pods, `member` talks to one, `deployments` and `annotation` decide on changes, `status` reports.

mod annotation;
mod deployments;
#[cfg(any(test, feature = "test-util"))]
mod fixtures;
mod member;
mod routes;
mod routing;
mod status;
#[cfg(any(test, feature = "test-util"))]
pub mod test_harness;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cleave_common::shutdown::Tasks;
use cleave_placement::{PlacementController, ReconcilerInput, Request};
use cleave_protocol::api::nodes::NodeState;
use cleave_protocol::control::{NodeRoute, Routes};
use cleave_protocol::parts::ProcessId;
use cleave_protocol::pod::{PodProcess, PodStatus};
use cleave_protocol::{HandlerName, NodeName};
use cleave_transport::PeerTransport;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};

use self::annotation::Annotation;
use self::deployments::Deployments;
use self::member::{Member, TICKS_UNTIL_LOST};
use self::routes::{Published, Publisher};
use self::routing::{Candidate, Components};
use self::status::Situation;
use crate::groups::{Groups, groups};
use crate::names::{INGRESS, INGRESS_GROUP};
use crate::objects::{Change, Objects, Pods, Workloads};

/// Least time between two passes. The changes of that time share one set of routes.
const PASS_PAUSE: Duration = Duration::from_millis(20);
/// Longest wait of a new home process for the reports of running pods. Routes without these would lack their handlers.
const ADOPTION_MAX: Duration = Duration::from_secs(5);
/// Longest time for which the queues wait for the first pods of all handlers.
const START_MAX: Duration = Duration::from_secs(30);

/// What the controller needs of the home node.
pub trait HomeNode: Send + Sync + 'static {
    /// Loads home's own handlers and switches it to the routes, before any pod gets them. Returns the handlers that it could
    /// not load, with the reason.
    fn apply_routes(&self, routes: &Arc<Routes>) -> Vec<(HandlerName, String)>;

    /// All pods have applied these routes, or were given up.
    fn confirm_routes(&self, routes: Arc<Routes>);

    /// Takes the current state of a pod, also if it is the same as before.
    fn update_pod(&self, route: &NodeRoute, state: NodeState, process: PodProcess);

    /// The process of a pod has ended.
    fn end_pod(&self, route: &NodeRoute, end: PodEnd);

    /// Returns true while a call in progress needs the parts of a composed file in this process.
    fn is_needed(&self, process: ProcessId) -> bool;
}

/// How the process of a pod has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodEnd {
    Drained,
    Lost,
    /// The pod has another process now.
    Restarted,
}

/// Input of [`Controller::new`].
pub struct ControllerConfig {
    /// Home's endpoint.
    pub endpoint: Arc<PeerTransport>,
    pub home: Arc<dyn HomeNode>,
    pub placement: PlacementController,
    pub input: ReconcilerInput,
    pub objects: Objects,
    /// The statuses that arrive at the endpoint.
    pub statuses: mpsc::Receiver<(NodeName, PodStatus)>,
    /// Handlers with files on home's volume.
    pub needs_home: BTreeSet<HandlerName>,
    /// Silence after which a pod leaves the routes.
    pub lost_after: Duration,
    pub tasks: Tasks,
}

/// Applies placements on Kubernetes.
pub struct Controller {
    config: ControllerConfig,
    own_route: NodeRoute,
    members: BTreeMap<NodeName, Member>,
    planned: Option<Arc<Planned>>,
    annotation: Annotation,
    deployments: Deployments,
    publisher: Publisher,
    /// Time of the first pass with complete lists.
    began: Option<Instant>,
}

/// A request with its groups.
struct Planned {
    request: Request,
    groups: Groups,
}

impl Controller {
    pub fn new(config: ControllerConfig) -> Self {
        Self {
            own_route: NodeRoute {
                name: NodeName::home(),
                address: config.endpoint.local_addr(),
                incarnation: config.endpoint.incarnation(),
            },
            config,
            members: BTreeMap::new(),
            planned: None,
            annotation: Annotation::default(),
            deployments: Deployments::default(),
            publisher: Publisher::default(),
            began: None,
        }
    }

    /// Runs until the future is dropped. The pods keep their routes afterwards.
    pub async fn run(mut self) {
        let mut ticks = tokio::time::interval(self.config.lost_after / TICKS_UNTIL_LOST);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.pass();
            tokio::time::sleep(PASS_PAUSE).await;

            let mut is_due = false;
            while !is_due {
                is_due = tokio::select! {
                    _ = ticks.tick() => {
                        self.members.values_mut().for_each(Member::tick);
                        true
                    }
                    Some((node, status)) = self.config.statuses.recv() => self.hear(&node, status),
                    Ok(()) = self.config.objects.pods.changed() => true,
                    Ok(()) = self.config.objects.workloads.changed() => true,
                    () = self.config.input.changed() => true,
                };
            }
            for _ in 0..self.config.statuses.len() {
                if let Ok((node, status)) = self.config.statuses.try_recv() {
                    self.hear(&node, status);
                }
            }
        }
    }

    /// Ignores a pod that the watch does not show with an address yet. It reports again soon.
    fn hear(&mut self, node: &NodeName, status: PodStatus) -> bool {
        let member = self.members.get_mut(node);
        member.is_some_and(|member| member.hear(status, &*self.config.home))
    }

    fn pass(&mut self) {
        let pods = self.config.objects.pods.borrow_and_update().clone();
        let workloads = self.config.objects.workloads.borrow_and_update().clone();
        let mut errors = Vec::from_iter(self.follow_request(workloads.as_ref()));
        if let Some(pods) = &pods {
            self.follow_pods(pods);
        }

        let planned = self.planned.clone().filter(|_| self.annotation.is_known());
        let (Some(planned), Some(workloads), Some(_)) = (planned, workloads, pods) else {
            errors.extend(self.config.objects.problems.borrow().values().cloned());
            return self
                .config
                .input
                .update_status(|status| status.error = join(&errors));
        };
        let began = *self.began.get_or_insert_with(Instant::now);
        let is_adopting = self.publisher.latest().is_none() && began.elapsed() < ADOPTION_MAX;
        if is_adopting && self.members.values().any(Member::is_awaited) {
            return;
        }

        let is_scaled_to_zero = |name: &str| {
            let mut groups = planned.groups.all();
            groups.any(|group| group.name == name && self.deployments.replicas(group, &workloads) == 0)
        };
        let home = &*self.config.home;
        if let Err(error) =
            self.publisher
                .update(&planned, &self.members, &self.own_route, is_scaled_to_zero, home)
        {
            errors.push(format!("the routes cannot be sent to the pods: {error}"));
        }
        self.publisher.confirm(&self.members, &self.config.input, home);

        let Some(published) = self.publisher.latest() else {
            return self
                .config
                .input
                .update_status(|status| status.error = join(&errors));
        };
        self.update_members(&planned, &published);
        let is_changing = self.update_deployments(&planned, &published, &workloads);
        self.update_status(&planned, &published, &workloads, is_changing, errors);
    }

    /// Exchanges the placement with the annotation, and plans a new request. Returns a problem of the annotation.
    fn follow_request(&mut self, workloads: Option<&Workloads>) -> Option<String> {
        let stored = workloads.map(|workloads| workloads.get(INGRESS)?.placement.as_ref());
        let problem = match stored {
            None => None,
            Some(None) => Some(format!(
                "the Deployment `{INGRESS}` does not exist; apply the output of `cleave manifests`"
            )),
            Some(Some(Err(error))) => Some(error.to_string()),
            Some(Some(Ok(placement))) => {
                self.annotation.follow(placement, &self.config.placement);
                None
            }
        };

        if let Some(request) = self.config.input.next_request() {
            self.annotation.store(&request);
            let groups = groups(&request.plan, |handler| self.config.needs_home.contains(handler));
            let known = self
                .planned
                .as_ref()
                .map_or(0, |planned| planned.request.generation);
            for (handler, _) in request
                .scaled
                .iter()
                .filter(|(_, generation)| **generation > known)
            {
                if let Some(group) = groups.of(handler) {
                    self.deployments.scale(group);
                }
            }
            self.planned = Some(Arc::new(Planned { request, groups }));
        }
        problem.or_else(|| self.annotation.problem())
    }

    fn follow_pods(&mut self, pods: &Pods) {
        let ControllerConfig {
            endpoint,
            home,
            tasks,
            ..
        } = &self.config;
        let by_node = BTreeMap::from_iter(pods.values().map(|pod| (&pod.node, pod)));
        self.members.retain(|node, member| {
            let stays = by_node.get(node).is_some_and(|pod| member.is_same(pod));
            if !stays {
                member.end(&**home);
            }
            stays
        });

        for pod in pods.values() {
            if let Some(member) = self.members.get_mut(&pod.node) {
                member.observe(pod);
            } else if let Some(address) = pod.address {
                let member = Member::greet(pod.clone(), address, self.own_route.clone(), endpoint, tasks);
                self.members.insert(pod.node.clone(), member);
            }
        }
    }

    /// Releases the pods that may end, and sets the orders and the routes of all.
    fn update_members(&mut self, planned: &Planned, published: &Published) {
        let home = &*self.config.home;
        let routed = &*published.basis.inventory;
        let components = Components::of(&[routed, &*planned.request.inventory]);
        let serving = published.basis.assignment.serving_nodes();
        for (node, member) in &mut self.members {
            let is_serving = serving.contains(node);
            member.release(
                is_serving,
                published.routes.generation,
                self.publisher.confirmed(),
                home,
            );
            member.describe(is_serving, home);

            let Some(pod) = member.candidate() else { continue };
            let ingress = routed
                .pod_ingress
                .settings
                .as_ref()
                .filter(|_| pod.group == INGRESS_GROUP);
            let (components, ingress) = (components.for_pod(&pod, &planned.groups), ingress.cloned());
            member.deliver(components, ingress, &published.encoded);
        }
    }

    /// Returns true if a Deployment still has to change.
    fn update_deployments(
        &mut self,
        planned: &Planned,
        published: &Published,
        workloads: &Workloads,
    ) -> bool {
        let nodes = published.basis.assignment.serving_nodes();
        let pods = self.members.values().filter_map(Member::candidate);
        let serving: BTreeSet<&str> = pods
            .filter(|pod| nodes.contains(pod.node))
            .map(|pod| pod.group)
            .collect();
        let mut changes = self.deployments.changes(&planned.groups, workloads, &serving);
        let is_changing = !changes.is_empty();

        // The next home process must find the placement that the Deployments have.
        if let Some(place) = self.annotation.change() {
            changes = vec![place];
        } else if self.annotation.is_being_applied() {
            changes.retain(|change| !matches!(change, Change::Create { .. }));
        }
        self.config.objects.changes.send_if_modified(|wanted| {
            let is_new = *wanted != changes;
            *wanted = changes;
            is_new
        });
        is_changing || self.annotation.change().is_some()
    }

    fn update_status(
        &self,
        planned: &Planned,
        published: &Published,
        workloads: &Workloads,
        is_changing: bool,
        mut errors: Vec<String>,
    ) {
        let Planned { request, groups } = planned;
        let has_versions = published.basis.inventory == request.inventory;
        let situation = Situation {
            request,
            groups,
            assignment: &published.basis.assignment,
            pods: &candidates(&self.members),
            workloads,
            deployments: &self.deployments,
            failed_on_home: &published.failed_on_home,
            is_starting: !has_versions || self.began.is_some_and(|began| began.elapsed() < START_MAX),
        };
        let handlers = situation.places();
        errors.extend(situation.errors());
        let mut notes = situation.notes();
        // Only a change of the Deployments fails without the API server.
        let problems = if is_changing { &mut errors } else { &mut notes };
        problems.extend(self.config.objects.problems.borrow().values().cloned());

        let is_confirmed = self.publisher.confirmed() == published.routes.generation;
        let is_moving = handlers.values().any(|place| place.state == "moving");
        let is_applied = has_versions && is_confirmed && !is_changing && !is_moving;
        let all_serve = handlers
            .values()
            .all(|place| place.state == "serving" || place.is_stopped());
        let settled = is_applied && all_serve && situation.has_ingress();
        self.config.input.update_status(|status| {
            if is_applied || status.actual_generation == 0 {
                status.actual_generation = request.generation;
                status.actual = request.placement.clone();
            }
            status.generation = request.generation;
            status.desired = request.placement.clone();
            // The annotation keeps it over a restart.
            status.file = request.placement.clone();
            status.settled = settled;
            status.handlers = handlers;
            status.notes = notes;
            status.error = join(&errors);
        });
    }
}

fn candidates(members: &BTreeMap<NodeName, Member>) -> Vec<Candidate<'_>> {
    members.values().filter_map(Member::candidate).collect()
}

fn join(errors: &[String]) -> Option<String> {
    (!errors.is_empty()).then(|| errors.join("; "))
}
