//! Home's canaries for others: adds them to the inventory, and applies their rules.

use std::sync::Arc;
use std::time::Duration;

use cleave_placement::Inventory;
use cleave_protocol::FunctionPath;
use cleave_protocol::canary::CanaryRoute;

use super::Home;

/// Interval at which the rules are applied. Children report their counts equally often.
const JUDGE_INTERVAL: Duration = Duration::from_secs(1);

impl Home {
    /// Rolls back canaries by their rules, until the background tasks end.
    pub(super) fn spawn_canary_rules(&self) {
        let handlers = Arc::clone(&self.handlers);
        let token = self.background_tasks.token();
        let judging = token.run_until_cancelled_owned(async move {
            loop {
                tokio::time::sleep(JUDGE_INTERVAL).await;
                handlers.judge_canaries();
            }
        });
        self.background_tasks.spawn("canary rules", judging);
    }
}

/// Adds canaries to an inventory. Their handlers may call what either version imports.
pub(super) fn add_canaries(inventory: &mut Inventory, canaries: Vec<(CanaryRoute, Vec<FunctionPath>)>) {
    for (canary, calls) in canaries {
        if let Some(handler) = inventory
            .handlers
            .iter_mut()
            .find(|handler| handler.name == canary.handler)
        {
            handler.calls.extend(calls);
            handler.calls.sort();
            handler.calls.dedup();
            inventory.policies.canaries.push(canary);
        }
    }
}
