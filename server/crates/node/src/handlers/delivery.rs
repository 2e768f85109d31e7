//! Delivery of edges: the rules of `cleave.toml`, and changes to them while Cleave runs.
//!
//! The edges that lessons have queued lie over these rules, and never change them.

use std::collections::BTreeMap;

use cleave_call::rejection::Rejection;
use cleave_config::{EdgeName, EdgeRule, Problem, known_edges};
use cleave_protocol::api::edges::Delivery;
use cleave_protocol::api::lessons::LessonNumber;
use cleave_protocol::{EdgePattern, HandlerName, InterfaceName, InvalidInput, KnownEdge, invalid};

use super::Handlers;
use crate::queued_edges;

/// An edge for which a delivery is possible, with the import of its caller.
struct EdgeDelivery {
    edge: EdgeName,
    import: InterfaceName,
}

/// An edge that is queued until its lesson ends.
pub(super) struct LeasedEdge {
    lesson: LessonNumber,
    delivery: EdgeDelivery,
}

impl Handlers {
    /// Returns the edges that the handlers can use.
    pub(crate) fn known_edges(&self) -> Vec<KnownEdge> {
        known_edges(&self.artifacts(), &self.resolution())
    }

    /// Adds the configured rules whose interfaces have become known, and returns the warnings about such rules.
    pub(crate) fn resolve_edge_rules(&self, known: &[KnownEdge]) -> Vec<Problem> {
        let resolved = self.config.resolve_edges(known);
        let mut rules = self.edge_rules.write();
        for (edge, rule) in resolved.rules {
            rules.entry(edge).or_insert(rule);
        }
        resolved.warnings
    }

    /// Returns the current rules of all edges that have one.
    pub(crate) fn edge_rules(&self) -> BTreeMap<EdgeName, EdgeRule> {
        let mut rules = self.edge_rules.read().clone();
        for LeasedEdge { delivery, .. } in self.leased_edges.lock().iter() {
            // The operator has set it since.
            if !has_policy(&rules, delivery) {
                set_via(&mut rules, &delivery.edge, &delivery.import, Delivery::Queue);
            }
        }
        rules
    }

    /// Queues an edge for a lesson, unless the operator's rule does so.
    pub(crate) fn lease_edge(&self, lesson: LessonNumber, edge: &EdgePattern) -> Result<(), Rejection> {
        let delivery = self.check_delivery(edge, Delivery::Queue)?;
        if is_queued(&self.edge_rules.read(), &delivery.edge.caller, &delivery.import) {
            return Ok(());
        }

        let mut leased = self.leased_edges.lock();
        leased.retain(|known| known.lesson != lesson || !known.delivery.is_same_edge(&delivery));
        leased.push(LeasedEdge { lesson, delivery });
        drop(leased);
        self.notify_delivery();
        Ok(())
    }

    /// Returns true if a lesson has queued an edge.
    pub(crate) fn has_leased_edge(&self, lesson: LessonNumber) -> bool {
        self.leased_edges.lock().iter().any(|edge| edge.lesson == lesson)
    }

    /// Gives the edges of a lesson the operator's delivery again. Messages that wait are still delivered.
    pub(crate) fn end_leased_edges(&self, lesson: LessonNumber) {
        self.remove_leased_edges(|edge| edge.lesson == lesson);
    }

    fn remove_leased_edges(&self, is_selected: impl Fn(&LeasedEdge) -> bool) {
        let count = self
            .leased_edges
            .lock()
            .extract_if(.., |edge| is_selected(edge))
            .count();
        if count > 0 {
            self.notify_delivery();
        }
    }

    fn notify_delivery(&self) {
        self.notify_changed();
        self.switched.notify_one();
    }

    /// Returns the rules with the deliveries of an experiment's side.
    pub(crate) fn edge_rules_with(
        &self,
        deliveries: &BTreeMap<EdgePattern, Delivery>,
    ) -> Result<BTreeMap<EdgeName, EdgeRule>, InvalidInput> {
        let mut rules = self.edge_rules();
        for (edge, via) in deliveries {
            let checked = self.check_delivery(edge, *via);
            let EdgeDelivery { edge, import } = checked.map_err(|rejection| invalid!("{rejection}"))?;
            set_via(&mut rules, &edge, &import, *via);
        }
        Ok(rules)
    }

    /// Changes the rules until the home node restarts, and passes them on.
    pub(crate) fn change_edge_rules<T>(
        &self,
        change: impl FnOnce(&mut BTreeMap<EdgeName, EdgeRule>) -> T,
    ) -> T {
        let outcome = change(&mut self.edge_rules.write());
        self.switched.notify_one();
        outcome
    }

    /// Returns true if a handler's calls to an interface go through a queue.
    pub(super) fn is_queued(&self, caller: &HandlerName, interface: &InterfaceName) -> bool {
        let is_import =
            |edge: &LeasedEdge| edge.delivery.edge.caller == *caller && edge.delivery.import == *interface;
        let is_leased = self.leased_edges.lock().iter().any(is_import);
        if is_leased {
            return is_queued(&self.edge_rules(), caller, interface);
        }
        is_queued(&self.edge_rules.read(), caller, interface)
    }

    /// Changes the delivery of an edge until the node restarts, also if a lesson has queued it.
    pub(crate) fn set_delivery(&self, edge: &EdgePattern, via: Delivery) -> Result<(), Rejection> {
        let delivery = self.check_delivery(edge, via)?;
        let EdgeDelivery { edge, import } = &delivery;
        if set_via(&mut self.edge_rules.write(), edge, import, via) {
            tracing::info!(edge = %edge, "calls of `{edge}` now use a {}", via.as_str());
            self.notify_delivery();
        }
        self.remove_leased_edges(|leased| leased.delivery.is_same_edge(&delivery));
        Ok(())
    }

    fn check_delivery(&self, edge: &EdgePattern, via: Delivery) -> Result<EdgeDelivery, Rejection> {
        let rejection = |reason| Rejection::new(reason, "see its imports with `cleave handler ls`");
        let edge = edge.only_name(&self.known_edges()).map_err(rejection)?;
        let import = queued_edges::check(self, &edge, via).map_err(rejection)?;

        let delivery = EdgeDelivery { edge, import };
        if via == Delivery::Queue && has_policy(&self.edge_rules.read(), &delivery) {
            let reason = format!("`{}` has a policy, which queued calls cannot have", delivery.edge);
            return Err(Rejection::new(reason, "remove it with `cleave policy rm`"));
        }
        Ok(delivery)
    }
}

impl EdgeDelivery {
    fn is_same_edge(&self, other: &Self) -> bool {
        self.edge.caller == other.edge.caller && self.import == other.import
    }
}

fn is_queued(rules: &BTreeMap<EdgeName, EdgeRule>, caller: &HandlerName, interface: &InterfaceName) -> bool {
    EdgeName::find_rule(rules, caller, interface).is_some_and(|(_, rule)| rule.via == Delivery::Queue)
}

fn has_policy(rules: &BTreeMap<EdgeName, EdgeRule>, delivery: &EdgeDelivery) -> bool {
    let applied = EdgeName::find_rule(rules, &delivery.edge.caller, &delivery.import);
    applied.is_some_and(|(_, rule)| !rule.policy.is_empty())
}

/// Changes the delivery in the rule that applies to an import, or adds a rule. Returns true if the delivery changed.
fn set_via(
    rules: &mut BTreeMap<EdgeName, EdgeRule>,
    edge: &EdgeName,
    import: &InterfaceName,
    via: Delivery,
) -> bool {
    // It can name the interface with another version or without one.
    let applied = EdgeName::find_rule(rules, &edge.caller, import).map(|(name, _)| name.clone());
    let rule = rules.entry(applied.unwrap_or_else(|| edge.clone())).or_default();
    std::mem::replace(&mut rule.via, via) != via
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_has_one_rule_however_its_version_is_written() {
        let edge = |text: &str| text.parse::<EdgeName>().unwrap();
        let configured = EdgeRule {
            tries: 7,
            ..EdgeRule::default()
        };
        let mut rules = BTreeMap::from([(edge("checkout -> shop:email/email"), configured.clone())]);
        let import = InterfaceName::parse("shop:email/email@0.1.2").unwrap();
        for (name, via) in [
            ("checkout -> shop:email/email@0.1.0", Delivery::Queue),
            ("checkout -> shop:email/email", Delivery::Call),
            ("checkout -> shop:email/email@0.1.2", Delivery::Queue),
        ] {
            assert!(set_via(&mut rules, &edge(name), &import, via));
            assert!(!set_via(&mut rules, &edge(name), &import, via));
            let rule = EdgeRule {
                via,
                ..configured.clone()
            };
            assert_eq!(
                rules,
                BTreeMap::from([(edge("checkout -> shop:email/email"), rule)])
            );
        }
    }
}
