//! Runs one block with a fault: injects it, ends it, and waits until the visitors notice it no more.

use std::time::{Duration, Instant};

use cleave_load_generator::journal::Journal;
use cleave_load_generator::stop;
use cleave_protocol::HandlerName;
use cleave_protocol::api::experiments::Overlay;
use cleave_protocol::api::faults::{CPU_MS_MAX, DELAY_MS_MAX, Fault, HandlerFault};

use super::side_run::SideRun;
use super::{Run, impact};
use crate::node::policies::{FallbackCounter, side_name};
use crate::node::server_stats::StatsReader;
use crate::reports::faults::{FaultKind, Impact};

/// Shortest time for which operations are observed after a fault.
pub(super) const RECOVERY_MIN: Duration = Duration::from_secs(1);
/// Longest wait for the end of the failures, unless the fault itself is longer.
const RECOVERY_MAX: Duration = Duration::from_secs(15);
/// Interval between two looks at the operations.
const POLL: Duration = Duration::from_millis(50);

/// One fault on one side.
pub(super) struct Injection {
    pub(super) side: usize,
    pub(super) kind: FaultKind,
    /// The handlers that it hits, at least one. Several share a process that is killed.
    pub(super) handlers: Vec<HandlerName>,
}

impl Run<'_> {
    /// Measures one fault. Returns `None` if the run was stopped, or the node was changed.
    pub(super) async fn inject(&self, injection: &Injection, label: &str) -> anyhow::Result<Option<Impact>> {
        let side_run = &self.side_runs[injection.side];
        let api = &side_run.driver.api;
        let fallbacks = FallbackCounter::start(Some(api), &injection.handlers).await;
        let journal = Journal::default();
        let (handle, block_stop) = stop::channel();
        let observing = async {
            let observed = self
                .driver
                .stop
                .or_stopped(self.observe(injection, &journal))
                .await;
            handle.stop();
            observed.unwrap_or(Ok(None))
        };

        // The block is stopped when the operations have recovered, long before this.
        let length = 10 * self.recovery_max(injection);
        // The usage of a killed process is lost, so none is read.
        let sending = side_run.send(label, &journal, length, StatsReader::client_only(), &block_stop);
        let (_, Some(impact)) = tokio::try_join!(sending, observing)? else {
            return Ok(None);
        };

        // The next fault needs the killed process again.
        self.sides.wait_until_ready(injection.side).await?;
        let side = &self.plan.sides[injection.side];
        let suffix = side_name("", side.policies);
        let impact = Impact {
            fault: injection.kind,
            side: side.name.clone(),
            placement: side.name.strip_suffix(&suffix).unwrap_or(&side.name).to_owned(),
            policies: side.policies,
            handlers: injection.handlers.clone(),
            fallbacks: fallbacks.count(api).await,
            ..impact
        };
        Ok(self.lease.is_undisturbed().await.then_some(impact))
    }

    /// Injects the fault into a running block, and evaluates its operations. Returns `None` if the lease has ended.
    async fn observe(&self, injection: &Injection, journal: &Journal) -> anyhow::Result<Option<Impact>> {
        let SideRun {
            driver,
            without_fault,
            ..
        } = &self.side_runs[injection.side];
        let mut attempts = Vec::new();
        while attempts.is_empty() {
            tokio::time::sleep(POLL).await;
            journal.read_into(&mut attempts);
        }

        let healthy = self.sides.overlay(injection.side);
        let faulty = self.with_fault(healthy.clone(), injection);
        if !self.sides.set(injection.side, &faulty).await? {
            return Ok(None);
        }
        let start = Instant::now();
        tokio::time::sleep(self.plan.fault_time()).await;
        let fault = start..Instant::now();
        self.sides.set(injection.side, &healthy).await?;

        loop {
            tokio::time::sleep(POLL).await;
            journal.read_into(&mut attempts);
            let impact = impact::evaluate(&driver.work.scenario, without_fault, &attempts, &fault);

            let is_observed = attempts
                .last()
                .is_some_and(|last| last.began >= fault.end + RECOVERY_MIN);
            if (is_observed && impact.recovery.is_some())
                || fault.end.elapsed() > self.recovery_max(injection)
            {
                return Ok(Some(impact));
            }
        }
    }

    /// At a low rate, faults are long, and so is the time in which each operation can show that it works again.
    fn recovery_max(&self, injection: &Injection) -> Duration {
        let patience = self.side_runs[injection.side].driver.work.scenario.timeout;
        RECOVERY_MAX.max(4 * self.plan.fault_time()) + patience
    }

    fn with_fault(&self, mut overlay: Overlay, injection: &Injection) -> Overlay {
        let handler = injection.handlers[0].clone();
        let mut fault = Fault {
            expires_in_ms: (self.plan.fault_time() + RECOVERY_MAX).as_millis() as u64,
            ..Fault::default()
        };
        match injection.kind {
            FaultKind::Killed => {
                overlay.killed = Some(handler);
                return overlay;
            }
            FaultKind::Slow => {
                fault.delay_ms = (self.plan.patience_ns / 1_000_000 * 2).clamp(1, DELAY_MS_MAX)
            }
            // It is made by the load alone.
            FaultKind::Busy => return overlay,
            FaultKind::Overloaded => {
                // A process has at least two threads, and gives long calls all but one.
                let cores = self.driver.machine.cores.max(2) as f64;
                fault.cpu_ms =
                    ((1_000.0 * cores / self.calls_per_s[&handler]).ceil() as u64).clamp(1, CPU_MS_MAX);
            }
        }

        overlay.fault = Some(HandlerFault {
            handler,
            caller: None,
            replica: None,
            fault,
        });
        overlay
    }
}
