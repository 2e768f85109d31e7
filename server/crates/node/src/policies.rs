//! `HomePolicies`: the policies of `cleave.toml` with the changes of users, for the nodes, the ingress and the API.
//!
//! The policies of edges are kept with the other rules of edges, in `Handlers`. They reach the nodes as a part of the
//! routes. `resolve` fits them to the handlers, and `activity` follows what the nodes decide.

mod activity;
mod constants;
mod resolve;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cleave_api::PolicyApi;
use cleave_ingress::RouteLimits;
use cleave_protocol::api::edges::Delivery;
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::event_log::EventKind;
use cleave_protocol::api::policies::{
    DURATIONS_MS, EdgePolicyChange, EdgePolicySetting, PolicyChange, PolicySettings, RouteLimit, check_range,
};
use cleave_protocol::policy::{DefaultPolicies, Fallback, Policies};
use cleave_protocol::{HandlerName, InvalidInput, format, invalid};
use cleave_router::edges::EdgeKey;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use self::activity::Activity;

pub use self::resolve::{ResolvedPolicies, resolve_policies};
use crate::handlers::Handlers;
use crate::local_node::LocalNode;
use crate::nodes::NodeRegistry;
use crate::queued_edges::{edge_timeouts, resolve_queued_edges};
use cleave_config::{Config, EdgeName, EdgeRule, PolicySwitches};

/// Maximum time for all nodes to apply a change, which waits for a change of the placement that is in progress.
pub(crate) const APPLY_TIMEOUT: Duration = Duration::from_secs(15);

/// The policies of a home node.
pub(crate) struct HomePolicies {
    config: Arc<Config>,
    handlers: Arc<Handlers>,
    nodes: Arc<NodeRegistry>,
    switches: Mutex<PolicySwitches>,
    pub(crate) route_limits: Arc<RouteLimits>,
    activity: Mutex<Activity>,
}

impl HomePolicies {
    pub(crate) fn new(config: &Arc<Config>, handlers: &Arc<Handlers>, nodes: &Arc<NodeRegistry>) -> Self {
        Self {
            config: Arc::clone(config),
            handlers: Arc::clone(handlers),
            nodes: Arc::clone(nodes),
            switches: Mutex::new(config.policies),
            route_limits: Arc::new(config.route_limits()),
            activity: Mutex::default(),
        }
    }

    /// Returns true if the operator has the policies on.
    pub(crate) fn is_enabled(&self) -> bool {
        self.switches.lock().is_enabled
    }

    /// Fits the policies of the edges to the current handlers.
    pub(crate) fn resolve(&self, rules: &BTreeMap<EdgeName, EdgeRule>) -> ResolvedPolicies {
        resolve_policies(
            &self.config,
            rules,
            &self.handlers.artifacts(),
            &self.handlers.wiring(),
        )
    }

    /// Returns the policies that the nodes must apply.
    pub(crate) fn for_nodes(&self, resolved: ResolvedPolicies, is_enabled: bool) -> Policies {
        let defaults = self.switches.lock().defaults;
        Policies {
            canaries: Vec::new(),
            ingress_routes: Vec::new(),
            stopped: Vec::new(),
            ingress_timeout_ms: self.config.ingress.timeout.as_millis() as u64,
            defaults: if is_enabled { defaults } else { DefaultPolicies::OFF },
            edges: if is_enabled { resolved.edges } else { Vec::new() },
        }
    }

    /// Follows the decisions of all nodes, and records in the event log what begins and ends. It never returns.
    pub(crate) async fn follow_decisions(self: Arc<Self>) {
        loop {
            tokio::time::sleep(activity::INTERVAL).await;
            // Home sends itself no reports, but the times of dropped instances need one each second.
            self.nodes.count_instances();
            let decisions = self.nodes.local_node.router.decisions();
            self.activity.lock().observe(&decisions, &self.nodes.event_log);
        }
    }

    fn record_change(&self, handler: Option<&HandlerName>, text: String) {
        tracing::info!("{text}");
        match handler.filter(|handler| !handler.is_reserved()) {
            Some(handler) => self
                .nodes
                .event_log
                .record_handler(handler, EventKind::PolicyChanged, text),
            None => self
                .nodes
                .event_log
                .record_cluster(EventKind::PolicyChanged, text),
        }
    }
}

impl PolicyApi for HomePolicies {
    fn settings(&self) -> PolicySettings {
        let PolicySwitches { is_enabled, defaults } = *self.switches.lock();
        let rules = self.handlers.edge_rules();
        let mut problems = self.resolve(&rules).problems;
        let artifacts = self.handlers.artifacts();
        let edges = rules
            .into_iter()
            // A configuration can have many timeouts for handlers that are not deployed, such as those of the labs.
            .filter(|(edge, rule)| {
                !rule.policy.is_empty() || edge.caller.is_reserved() || artifacts.contains_key(&edge.caller)
            })
            .map(|(edge, rule)| EdgePolicySetting {
                problem: problems.remove(&edge),
                edge,
                policy: rule.policy_with_timeout(),
            })
            .filter(|setting| !setting.policy.is_empty());
        PolicySettings {
            enabled: is_enabled,
            defaults,
            edges: edges.collect(),
            routes: self.route_limits.list(),
            route_names: self.route_limits.names(),
        }
    }

    fn change(&self, change: PolicyChange) -> Result<(), InvalidInput> {
        let wait_ms_max = change.wait_ms_max;
        (wait_ms_max.map(|ms| check_range("wait_ms_max", ms, DURATIONS_MS))).transpose()?;
        let mut switches = self.switches.lock();
        let PolicySwitches { is_enabled, defaults } = &mut *switches;
        for (subject, switch, wanted) in [
            ("policies are", &mut *is_enabled, change.enabled),
            ("shedding is", &mut defaults.shedding, change.shedding),
            ("balancing is", &mut defaults.balancing, change.balancing),
            ("ejection is", &mut defaults.ejection, change.ejection),
            (
                "retries on other replicas are",
                &mut defaults.retries,
                change.retries,
            ),
        ] {
            if let Some(is_on) = wanted.filter(|wanted| wanted != switch) {
                *switch = is_on;
                self.record_change(None, format!("{subject} {}", if is_on { "on" } else { "off" }));
            }
        }
        if let Some(ms) = wait_ms_max.filter(|ms| *ms != defaults.wait_ms_max) {
            defaults.wait_ms_max = ms;
            let wait = format::duration(ms * 1_000_000);
            self.record_change(None, format!("a call is late after waiting {wait}"));
        }
        self.route_limits.set_enabled(*is_enabled);
        self.handlers.notify_switched();
        Ok(())
    }

    fn set_edge(&self, change: &EdgePolicyChange) -> Result<(), InvalidInput> {
        let policy = change
            .to_policy()
            .map_err(|reason| format!("`{}`: {reason}", change.edge))?;
        let artifacts = self.handlers.artifacts();
        let wiring = self.handlers.wiring();
        let name = change.edge.only_name(&self.handlers.known_edges())?;
        let changed = self.handlers.change_edge_rules(|rules| {
            // An existing rule can name the interface with another version or without one.
            let interface = resolve::called_interface(&self.config, &name, &artifacts);
            let called = interface.as_ref().unwrap_or(&name.interface);
            let applied = EdgeName::find_rule(rules, &name.caller, called);
            let (edge, mut rule) = applied.map_or_else(
                || (name.clone(), Default::default()),
                |(edge, rule)| (edge.clone(), rule.clone()),
            );
            if policy.is_empty() && applied.is_none() {
                interface?;
            } else if !policy.is_empty() {
                if rule.via == Delivery::Queue {
                    return Err("its calls are queued, so they have `tries` and `backoff` instead".to_owned());
                }
                if let Some(Fallback::Handler(name)) = &policy.fallback
                    && !artifacts.contains_key(name)
                {
                    return Err(format!(
                        "`fallback`: there is no handler `{name}`; see `cleave handler ls`"
                    ));
                }
                resolve::check(&self.config, &name, &policy, &artifacts, &wiring)?;
            }
            let before = rule.policy_with_timeout();
            rule.policy = policy;
            let timeout_ms = rule.policy.timeout_ms.take();
            if change.timeout_ms.is_some() && rule.via == Delivery::Call {
                rule.timeout = timeout_ms.map(Duration::from_millis);
            }
            let after = rule.policy_with_timeout();
            if after != before {
                self.record_change(Some(&edge.caller), format!("`{edge}` now has: {after}"));
                rules.insert(edge, rule);
            }
            Ok(())
        });
        changed.map_err(|reason| invalid!("`{}`: {reason}", change.edge))
    }

    fn set_route(&self, change: &RouteLimit) -> Result<(), InvalidInput> {
        if self.route_limits.set(change)? {
            let limit = change.rate_limit.map(|limit| format!("the rate limit {limit}"));
            let limit = limit.as_deref().unwrap_or("no rate limit");
            self.record_change(None, format!("the route `{}` now has {limit}", change.route));
            // Pods of the ingress get it with the next inventory.
            self.handlers.notify_switched();
        }
        Ok(())
    }

    fn wait_until_applied(&self) -> BoxFuture<'_, bool> {
        let mut applied = self.nodes.published.subscribe();
        let waiting = async move {
            loop {
                // Resolved each time, because handlers and policies can change again meanwhile.
                let rules = self.handlers.edge_rules();
                let wanted = self.for_nodes(self.resolve(&rules), self.is_enabled());
                let timeouts = edge_timeouts(&self.handlers, &rules);
                let queued = resolve_queued_edges(&self.handlers, &rules).edges;
                let is_applied = {
                    // Canaries come with the placement.
                    let routes = applied.borrow_and_update();
                    let policies = &routes.policies.0;
                    (policies.defaults, &policies.edges) == (wanted.defaults, &wanted.edges)
                        && routes.edge_timeouts == timeouts
                        && routes.queued_edges == queued
                };
                if is_applied || applied.changed().await.is_err() {
                    return;
                }
            }
        };
        (tokio::time::timeout(APPLY_TIMEOUT, waiting).map(|outcome| outcome.is_ok())).boxed()
    }

    fn describe(&self, edges: &mut [Edge]) {
        describe_policies(&self.nodes.local_node, edges);
        let activity = self.activity.lock();
        for edge in edges {
            edge.policy_actions = activity.actions(&EdgeKey::from(&*edge));
        }
    }
}

/// Adds to each edge its policy in the routes of a node, and what that policy has decided.
pub(crate) fn describe_policies(node: &LocalNode, edges: &mut [Edge]) {
    let mut decisions = node.router.decisions();
    let routes = node.routes();
    for edge in edges {
        let applied = routes.policies.0.edges.iter().find(|applied| {
            applied.caller == edge.caller && applied.interface.is_compatible_with(&edge.interface)
        });
        edge.policy = applied.map(|applied| applied.policy.clone());
        edge.policy_status = decisions.remove(&EdgeKey::from(&*edge));
    }
}
