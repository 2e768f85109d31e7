//! Makes one handler fail, and waits until the visitors notice it no more.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use cleave_protocol::api::faults::{CPU_MS_MAX, DELAY_MS_MAX, EXPIRES_IN_MS_MAX, Fault};
use cleave_protocol::api::placement::Mode;
use cleave_protocol::{HandlerName, NodeName};
use serde::Serialize;

use super::Run;
use super::impact::Impact;
use crate::node::policies::FallbackCounter;

/// Shortest time without a failure after which a fault is over.
const QUIET_MIN: Duration = Duration::from_secs(1);
/// Longest wait for the end of the failures.
const RECOVERY_MAX: Duration = Duration::from_secs(15);
/// Interval between two checks for the end of the failures.
const POLL: Duration = Duration::from_millis(50);
/// CPU cores that the calls of an overloaded handler need. A child process has one for long calls.
const OVERLOAD_CORES: f64 = 2.0;
/// Usual duration of a restart, to estimate the total time.
const RESTART_USUAL: Duration = Duration::from_millis(500);

/// What happens to a handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum FaultKind {
    /// Its process ends without warning.
    Killed,
    /// Each call waits longer than a visitor does.
    Slow,
    /// Its calls need more CPU time than its process gets.
    Overloaded,
}

impl FaultKind {
    /// All kinds, in the order of the report.
    pub const ALL: [Self; 3] = [Self::Killed, Self::Slow, Self::Overloaded];

    /// Returns the name in reports.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Killed => "killed",
            Self::Slow => "slow",
            Self::Overloaded => "overloaded",
        }
    }

    /// Returns the usual time from a fault to the next one.
    pub(super) fn usual_time(self, fault_time: Duration) -> Duration {
        match self {
            Self::Killed => RESTART_USUAL + QUIET_MIN,
            Self::Slow | Self::Overloaded => fault_time + QUIET_MIN,
        }
    }

    /// Returns the fault to inject, or `None` for a crash. It expires soon if this process cannot end it.
    fn fault(self, fault_time: Duration, visitor_timeout: Duration, calls_per_s: f64) -> Option<Fault> {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let (delay_ms, cpu_ms) = match self {
            Self::Killed => return None,
            Self::Slow => (ms(visitor_timeout.saturating_mul(2)).clamp(1, DELAY_MS_MAX), 0),
            Self::Overloaded => {
                let cpu_ms = 1_000.0 * OVERLOAD_CORES / calls_per_s.max(f64::MIN_POSITIVE);
                (0, (cpu_ms.ceil() as u64).clamp(1, CPU_MS_MAX))
            }
        };
        Some(Fault {
            delay_ms,
            cpu_ms,
            expires_in_ms: ms(fault_time + RECOVERY_MAX).min(EXPIRES_IN_MS_MAX),
            ..Fault::default()
        })
    }
}

impl Run<'_> {
    /// Injects one fault and waits until no operation fails any more. Returns `None` if the run was stopped.
    pub(super) async fn inject(
        &mut self,
        mode: Mode,
        kind: FaultKind,
        handlers: Vec<HandlerName>,
    ) -> anyhow::Result<Option<Impact>> {
        let handler = handlers.first().context("find a handler for the fault")?;
        let calls_per_s = self.calls_per_s.get(handler).copied().unwrap_or_default();
        let fallbacks = FallbackCounter::start(self.driver.meter.api(), &handlers).await;
        let traffic = self.start_traffic();
        let killed = match kind.fault(self.plan.fault_time, self.plan.visitor_timeout, calls_per_s) {
            None => Some(self.kill(handler).await?),
            Some(fault) => {
                self.driver.api.set_fault(handler, &fault).await?;
                let is_over = self.driver.pause(self.plan.fault_time).await;
                self.driver.api.clear_faults().await?;
                if !is_over {
                    return Ok(None);
                }
                None
            }
        };
        let end = Instant::now();
        // Each operation must have had several chances to fail again.
        let names = self.driver.work.scenario.operation_names();
        let interval = names.len() as f64 / self.operations_per_s();
        let quiet = QUIET_MIN.max(Duration::from_secs_f64(3.0 * interval));
        while !traffic.observe().is_quiet(end, quiet) && end.elapsed() < RECOVERY_MAX {
            if !self.driver.pause(POLL).await {
                return Ok(None);
            }
        }
        let observed = traffic.observe();
        if let Some((node, incarnation)) = killed {
            self.wait_restarted(&node, incarnation).await?;
        }
        drop(traffic);
        let fallbacks = fallbacks.count(&self.driver.api).await;
        Ok(Some(Impact {
            fallbacks,
            ..Impact::new(kind, mode, handlers, &names, &observed)
        }))
    }

    /// Kills the process of a handler. Returns its node and incarnation.
    async fn kill(&mut self, handler: &HandlerName) -> anyhow::Result<(NodeName, u64)> {
        let nodes = self.driver.api.nodes().await.context("list the nodes")?;
        let node = nodes
            .into_iter()
            .find(|node| node.handlers.contains(handler))
            .with_context(|| format!("find the process of `{handler}`"))?;
        self.driver.api.kill(&node.name).await?;
        Ok((node.name, node.incarnation))
    }

    /// Waits until a killed process runs again, because the next fault needs it.
    async fn wait_restarted(&mut self, killed: &NodeName, incarnation: u64) -> anyhow::Result<()> {
        let deadline = Instant::now() + RECOVERY_MAX;
        while Instant::now() < deadline {
            let nodes = self.driver.api.nodes().await.context("list the nodes")?;
            let is_back = nodes
                .iter()
                .any(|node| node.name == *killed && node.incarnation > incarnation && node.pid != 0);
            if is_back || !self.driver.pause(POLL).await {
                return Ok(());
            }
        }
        bail!("node `{killed}` did not start again; see `cleave node ls`")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_fit_the_load_and_the_limits() {
        let [one, two] = [1, 2].map(Duration::from_secs);
        assert_eq!(FaultKind::Killed.fault(two, one, 100.0), None);
        let slow = FaultKind::Slow.fault(two, one, 100.0).unwrap();
        assert_eq!(
            (slow.delay_ms, slow.cpu_ms, slow.expires_in_ms),
            (2_000, 0, 17_000)
        );
        let overloaded = FaultKind::Overloaded.fault(two, one, 100.0).unwrap();
        assert_eq!((overloaded.delay_ms, overloaded.cpu_ms), (0, 20));
        let day = Duration::from_secs(86_400);
        for (kind, calls_per_s) in [(FaultKind::Slow, 1.0), (FaultKind::Overloaded, 0.0)] {
            let fault = kind.fault(day, day, calls_per_s).unwrap();
            assert_eq!(fault.check(), Ok(()), "{kind:?}");
        }
    }
}
