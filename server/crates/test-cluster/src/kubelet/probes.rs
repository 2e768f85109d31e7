//! `Probes`: the HTTP probes of a container.
//!
//! They differ from those of a kubelet in two ways, which make tests shorter and independent of the machine's speed. A
//! failed probe is repeated before its period is over, and every probe has the long timeout of [`Api`].

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use http::Request;
use http::header::CONNECTION;
use kube::Config;
use serde_json::Value;
use tokio::runtime::Handle;

use crate::api::Api;
use crate::json::{items, text};

/// Pause after a failed probe.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// What the probes say about a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Health {
    #[default]
    Starting,
    NotReady,
    Ready,
    /// It must be restarted.
    Failed,
}

pub(super) struct Probes {
    /// `None` after it has passed.
    startup: Option<Probe>,
    liveness: Option<Probe>,
    readiness: Option<Probe>,
}

impl Probes {
    pub(super) fn new(runtime: &Handle, container: &Value, address: Ipv4Addr) -> Result<Self> {
        let probe = |key: &str| {
            let spec = container.get(key);
            spec.map(|spec| Probe::new(runtime, container, spec, address))
                .transpose()
        };
        Ok(Self {
            startup: probe("startupProbe")?,
            liveness: probe("livenessProbe")?,
            readiness: probe("readinessProbe")?,
        })
    }

    /// Runs the probes that are due.
    pub(super) fn run(&mut self) -> Health {
        let verdict = |probe: &mut Option<Probe>| probe.as_mut().map_or(Verdict::Passed, Probe::run);

        match verdict(&mut self.startup) {
            Verdict::Open => return Health::Starting,
            Verdict::Failed => return Health::Failed,
            Verdict::Passed => self.startup = None,
        }
        if verdict(&mut self.liveness) == Verdict::Failed {
            Health::Failed
        } else if verdict(&mut self.readiness) == Verdict::Passed {
            Health::Ready
        } else {
            Health::NotReady
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Open,
    Passed,
    Failed,
}

struct Probe {
    client: Api,
    path: String,
    period: Duration,
    /// The time in which a kubelet counts as many failures as the threshold allows.
    patience: Duration,
    due: Instant,
    failing_since: Option<Instant>,
    verdict: Verdict,
}

impl Probe {
    fn new(runtime: &Handle, container: &Value, spec: &Value, address: Ipv4Addr) -> Result<Self> {
        let get = &spec["httpGet"];
        ensure!(get.is_object(), "the stand-in knows only probes with httpGet");
        let port = match items(&container["ports"]).find(|port| port["name"] == get["port"]) {
            Some(named) => named["containerPort"].as_u64(),
            None => get["port"].as_u64(),
        };
        let port = port.with_context(|| format!("the container has no port {}", get["port"]))?;

        let scheme = text(&get["scheme"]).to_lowercase();
        let mut config = Config::new(format!("{scheme}://{address}:{port}").parse()?);
        config.root_cert = Some(Vec::new());
        config.accept_invalid_certs = true;

        let number = |key: &str| spec[key].as_u64().unwrap_or_default();
        let period_seconds = number("periodSeconds");
        Ok(Self {
            client: Api::new(runtime, config)?,
            path: text(&get["path"]).to_owned(),
            period: Duration::from_secs(period_seconds),
            patience: Duration::from_secs(period_seconds * number("failureThreshold").saturating_sub(1)),
            due: Instant::now() + Duration::from_secs(number("initialDelaySeconds")),
            failing_since: None,
            verdict: Verdict::Open,
        })
    }

    fn run(&mut self) -> Verdict {
        if Instant::now() < self.due {
            return self.verdict;
        }

        if self.request().is_ok() {
            self.verdict = Verdict::Passed;
            self.failing_since = None;
            self.due = Instant::now() + self.period;
        } else {
            if self.failing_since.get_or_insert_with(Instant::now).elapsed() >= self.patience {
                self.verdict = Verdict::Failed;
            }
            self.due = Instant::now() + RETRY_PAUSE;
        }
        self.verdict
    }

    fn request(&self) -> Result<String> {
        let request = Request::get(self.path.as_str()).header(CONNECTION, "close");
        self.client.request(request.body(Vec::new())?)
    }
}
