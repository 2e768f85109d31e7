//! `MovePrediction`: the edges whose transport a move changes, with their overhead before it, the predicted one, and the one
//! that is measured after it.
//!
//! Promises: a measurement is used only for a placement in which its transport is possible. So a report that is older
//! than the last change gives no figure for it. An overhead without a measurement is unknown, never 0.

use cleave_protocol::api::edge_costs::{CostSample, EdgeCost, EdgeCosts, TransportCost};
use cleave_protocol::{HandlerName, NodeName, Transport, TransportOptions};

use super::Places;
use crate::edge_costs::prediction_basis;
use crate::edge_id::EdgeId;
use crate::format;

/// Effects of a move, as known before it.
#[derive(Debug, Clone, PartialEq)]
pub struct MovePrediction {
    before: Places,
    after: Places,
    /// Edges that change, the busiest of those that requests wait for first.
    effects: Vec<Effect>,
    /// True if the moved handler has called or was called.
    is_used: bool,
}

/// Effect of a move on one edge.
#[derive(Debug, Clone, PartialEq)]
struct Effect {
    edge: EdgeId,
    rate_per_s: f64,
    /// False if the stored calls show that no request waits for them.
    is_awaited: bool,
    /// Overhead per call before the move, in ns.
    before_ns: Option<u64>,
    predicted: TransportCost,
}

/// Overhead per call of an edge, in ns. `None` is unknown.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcome {
    pub edge: EdgeId,
    pub before_ns: Option<u64>,
    pub predicted_ns: Option<u64>,
    /// Overhead since the move, with the number of calls.
    pub measured: Option<(u64, u32)>,
}

impl MovePrediction {
    /// `options` are the transport settings of the placement.
    pub fn new(costs: &[EdgeCost], before: Places, after: Places, options: TransportOptions) -> Self {
        let is_moved = |handler: &HandlerName| before.get(handler) != after.get(handler);
        let is_used = costs
            .iter()
            .any(|edge| is_moved(&edge.caller) || is_moved(&edge.callee));
        let mut prediction = Self {
            before,
            after,
            effects: Vec::new(),
            is_used,
        };
        let changing = costs.iter().filter(|edge| prediction.changes(edge));
        let effects = changing.filter_map(|edge| prediction.effect(edge, options));
        prediction.effects = effects.collect();
        prediction.effects.sort_by(|a, b| {
            b.is_awaited
                .cmp(&a.is_awaited)
                .then(b.rate_per_s.total_cmp(&a.rate_per_s))
        });
        prediction
    }

    fn changes(&self, edge: &EdgeCost) -> bool {
        !matches!(edge.transport, Transport::Queue | Transport::External)
            && crosses(edge, &self.before) != crosses(edge, &self.after)
    }

    fn effect(&self, edge: &EdgeCost, options: TransportOptions) -> Option<Effect> {
        let config = edge
            .configured_transport
            .unwrap_or_default()
            .or(options)
            .resolve();
        let transport = if crosses(edge, &self.after) {
            config.between_nodes
        } else {
            config.in_process
        };
        let mut costs = edge.transport_costs.iter();
        Some(Effect {
            edge: edge.into(),
            rate_per_s: edge.rate_per_s,
            is_awaited: edge
                .sample
                .as_ref()
                .is_none_or(|sample| sample.awaited_per_request > 0.0),
            before_ns: sample_in(edge, &self.before)
                .filter(|sample| sample.is_sufficient())
                .map(|sample| sample.overhead_p50_ns),
            predicted: costs.find(|cost| cost.transport == transport)?.clone(),
        })
    }

    /// Describes the effect on the busiest edge.
    pub fn sentence(&self) -> String {
        let Some(busiest) = self.effects.first() else {
            return if self.is_used {
                "No call that was made so far would change its transport."
            } else {
                "The cost is unknown: this handler has had no calls yet."
            }
            .to_owned();
        };
        let predicted_ns = busiest.predicted.overhead_ns;
        let (what, unknown) = match busiest.before_ns {
            Some(before_ns) => (format::signed(predicted_ns as i64 - before_ns as i64), ""),
            None => (
                format!("{} of overhead", format::duration(predicted_ns)),
                " Its overhead in this placement is not measured yet.",
            ),
        };
        let more = match self.effects.len() as u64 - 1 {
            0 => String::new(),
            more => format!(
                " {} would change.",
                format::plural(more, "more edge", "more edges")
            ),
        };
        let free = if busiest.is_awaited { "" } else { " No request waits for these calls." };
        format!(
            "Prediction: {} → {} would use {}, with {what} per call ({}).{free}{unknown}{more}",
            busiest.edge.caller,
            busiest.edge.callee,
            busiest.predicted.transport.as_str(),
            prediction_basis(&busiest.predicted)
        )
    }

    /// Returns the edges that have changed, with the measurements of a report after the move. Edges whose first call
    /// came after the move have no prediction.
    pub fn outcomes(&self, costs: &EdgeCosts) -> Vec<Outcome> {
        let predicted = self.effects.iter().map(|effect| Outcome {
            edge: effect.edge.clone(),
            before_ns: effect.before_ns,
            predicted_ns: Some(effect.predicted.overhead_ns),
            measured: None,
        });
        let mut outcomes: Vec<Outcome> = predicted.collect();
        for cost in costs.edges.iter().filter(|edge| self.changes(edge)) {
            let measured = sample_in(cost, &self.after).map(|sample| (sample.overhead_p50_ns, sample.calls));
            let edge = EdgeId::from(cost);
            match outcomes.iter_mut().find(|known| known.edge == edge) {
                Some(known) => known.measured = measured,
                None => outcomes.push(Outcome {
                    edge,
                    before_ns: None,
                    predicted_ns: None,
                    measured,
                }),
            }
        }
        outcomes
    }
}

/// Returns true if the edge runs between two nodes. Built-in handlers have no place, and run on the home node.
fn crosses(edge: &EdgeCost, places: &Places) -> bool {
    let node = |name: &HandlerName| places.get(name).cloned().unwrap_or_else(NodeName::home);
    node(&edge.caller) != node(&edge.callee)
}

fn sample_in<'a>(edge: &'a EdgeCost, places: &Places) -> Option<&'a CostSample> {
    let fits = edge.transport.is_between_nodes() == crosses(edge, places);
    edge.sample.as_ref().filter(|_| fits)
}

#[cfg(test)]
mod tests {
    use cleave_protocol::{InterfaceName, TransportSetting};

    use super::*;
    use crate::edge_costs::tests::{costs, edge};

    /// Returns the prediction for moving `cart` out of the home node.
    fn split_cart(edges: &[EdgeCost], transport: Option<TransportSetting>) -> MovePrediction {
        let places = |node: &str| Places::from([("cart".parse().unwrap(), NodeName::parse(node).unwrap())]);
        let options = TransportOptions {
            transport,
            ..TransportOptions::default()
        };
        MovePrediction::new(edges, places("home"), places("cart"), options)
    }

    #[test]
    fn predicts_only_edges_that_change_transport() {
        let edges = [
            edge("frontend", "cart", Transport::Direct, 2_000),
            edge("checkout", "cart", Transport::Direct, 3_000),
            edge("frontend", "catalog", Transport::Direct, 9_000),
        ];
        assert_eq!(
            split_cart(&edges, None).sentence(),
            "Prediction: checkout → cart would use quic, with +147 µs per call (estimated from 412 calls on other \
             edges). 1 more edge would change."
        );
        let fastest = split_cart(&edges, Some(TransportSetting::Fastest)).sentence();
        assert!(fastest.contains("would use uds, with +57"), "{fastest}");
        assert!(
            split_cart(&edges[2..], None)
                .sentence()
                .starts_with("The cost is unknown")
        );
        let queued = [edge("checkout", "cart", Transport::Queue, 0)];
        assert!(split_cart(&queued, None).sentence().starts_with("No call"));
        let statements = vec![edge("cart", "db:carts", Transport::External, 0)];
        assert_eq!(split_cart(&statements, None).outcomes(&costs(statements)), []);
    }

    #[test]
    fn calls_that_no_request_waits_for_come_last() {
        let mut delivered = edge("queue", "cart", Transport::Direct, 2_000);
        delivered.rate_per_s *= 10.0;
        delivered.sample.as_mut().unwrap().awaited_per_request = 0.0;
        let edges = [delivered, edge("frontend", "cart", Transport::Direct, 2_000)];
        let [both, alone] = [&edges[..], &edges[..1]].map(|edges| split_cart(edges, None).sentence());
        assert!(both.starts_with("Prediction: frontend → cart"), "{both}");
        assert!(alone.ends_with("No request waits for these calls."), "{alone}");
    }

    #[test]
    fn calls_of_another_placement_are_no_measurement() {
        let apart = [edge("frontend", "cart", Transport::Quic, 150_000)];
        let sentence = split_cart(&apart, None).sentence();
        assert!(
            sentence.contains("150 µs of overhead") && sentence.contains("not measured yet"),
            "{sentence}"
        );
        let together = vec![edge("frontend", "cart", Transport::Direct, 2_000)];
        let outcomes = split_cart(&together, None).outcomes(&costs(together));
        assert_eq!((outcomes[0].before_ns, outcomes[0].measured), (Some(2_000), None));
    }

    #[test]
    fn each_interface_has_its_own_outcome() {
        let admin = |transport, overhead_ns| EdgeCost {
            interface: InterfaceName::parse("shop:cart/admin").unwrap(),
            ..edge("frontend", "cart", transport, overhead_ns)
        };
        let before = [
            edge("frontend", "cart", Transport::Direct, 2_000),
            admin(Transport::Direct, 1_000),
        ];
        let after = costs(vec![
            admin(Transport::Quic, 70_000),
            edge("checkout", "cart", Transport::Quic, 80_000),
            edge("frontend", "cart", Transport::Quic, 90_000),
        ]);
        let outcomes = split_cart(&before, None).outcomes(&after);
        let figures = outcomes
            .iter()
            .map(|row| (row.before_ns, row.predicted_ns, row.measured));
        assert_eq!(
            figures.collect::<Vec<_>>(),
            [
                (Some(2_000), Some(150_000), Some((90_000, 100))),
                (Some(1_000), Some(150_000), Some((70_000, 100))),
                (None, None, Some((80_000, 100))),
            ]
        );
    }
}
