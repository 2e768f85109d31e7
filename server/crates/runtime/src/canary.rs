//! `Canary`: a second linked version of a handler, which gets a share of its calls. Both versions' calls are counted.
//!
//! Each call has a position between 0 and 1, and goes to the canary if that is below the share. The position of a call
//! with a key is the hash of the key. So it is the same on every node, and a larger share only adds keys. Other calls
//! step through the positions by the golden ratio, which spreads them evenly even if their functions repeat in a pattern.
//!
//! Not here: starting, judging and ending a canary, which home does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use arc_swap::ArcSwapOption;
use cleave_call::dispatch::{Call, ReplyFuture};
use cleave_call::telemetry::fields;
use cleave_protocol::canary::{
    ALL_PPM, CallEnd, CanaryMetrics, CanaryRoute, STALLED_AFTER, StickyKey, VersionCounts,
};
use cleave_protocol::span::Value;
use cleave_protocol::{HandlerName, Span, encoding_layout, http_call};
use parking_lot::Mutex;

use super::artifact::Artifact;
use super::deployed::Deployed;
use super::{Error, HandlerPolicy, Runtime};

/// 2^64 divided by the golden ratio.
const GOLDEN_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// The part that a linked version has in its handler.
#[derive(Clone)]
pub(super) enum Role {
    /// It serves the handler. The next version takes over the slot.
    Stable(Arc<CanarySlot>),
    Canary,
}

/// The canary of a handler, if it has one.
#[derive(Default)]
pub(super) struct CanarySlot {
    /// True if `canary` is set. Every call reads it, which is cheaper than loading that.
    is_used: AtomicBool,
    canary: ArcSwapOption<Canary>,
}

/// A canary on this node.
pub(super) struct Canary {
    route: CanaryRoute,
    pub(super) deployed: Arc<Deployed>,
    counters: Arc<Counters>,
}

/// What lasts while the share changes and the versions are linked again.
struct Counters {
    series: u64,
    /// The position of the next call without a key.
    position: AtomicU64,
    stable: Mutex<VersionCounts>,
    canary: Mutex<VersionCounts>,
    /// The number of the canary's running calls, and the time since which none has ended.
    running: Mutex<(u64, Instant)>,
}

impl Role {
    pub(super) fn stable() -> Self {
        Self::Stable(Arc::default())
    }

    pub(super) fn has_canary(&self) -> bool {
        matches!(self, Self::Stable(slot) if slot.is_used.load(Ordering::Acquire))
    }

    pub(super) fn canary(&self) -> Option<Arc<Canary>> {
        match self {
            Self::Stable(slot) if self.has_canary() => slot.canary.load_full(),
            _ => None,
        }
    }

    fn set_canary(&self, canary: Option<Canary>) {
        if let Self::Stable(slot) = self {
            let is_used = canary.is_some();
            slot.canary.store(canary.map(Arc::new));
            slot.is_used.store(is_used, Ordering::Release);
        }
    }
}

impl Deployed {
    /// Adds the version to the span of a call, if the handler has two.
    pub(super) fn name_version(&self, span: &mut Span) {
        let role = match &self.role {
            Role::Canary => "canary",
            role if role.has_canary() => "stable",
            Role::Stable(_) => return,
        };
        span.attributes.extend([
            (fields::CANARY.into(), Value::Text(role.into())),
            (
                fields::VERSION.into(),
                Value::Text(self.artifact.version().into()),
            ),
        ]);
    }
}

impl Canary {
    /// Returns true if a call goes to the canary.
    fn takes(&self, call: &Call) -> bool {
        let next = || self.counters.position.fetch_add(GOLDEN_STEP, Ordering::Relaxed);
        let position = self.key_position(call).unwrap_or_else(next);
        (u128::from(position) * u128::from(ALL_PPM)) >> u64::BITS < u128::from(self.route.share_ppm)
    }

    fn key_position(&self, call: &Call) -> Option<u64> {
        let header = |name: &str, key: &dyn Fn(&[u8]) -> Option<u64>| {
            let request = is_http(call)
                .then(|| http_call::Request::decode(&call.args))?
                .ok()?;
            let mut named = request
                .headers
                .iter()
                .filter(|(other, _)| other.eq_ignore_ascii_case(name));
            named.find_map(|(_, value)| key(value))
        };
        match &self.route.key {
            StickyKey::None => None,
            StickyKey::Parameter(functions) => {
                let found = functions.iter().find(|known| {
                    known.function.function == call.function.function
                        && known
                            .function
                            .interface
                            .is_compatible_with(&call.function.interface)
                })?;
                let key = encoding_layout::find_parameter(&call.args, &found.preceding, &found.parameter)?;
                Some(self.hash(key))
            }
            StickyKey::Header(name) => header(name, &|value| Some(self.hash(value))),
            StickyKey::Cookie(name) => header("cookie", &|cookies| {
                let mut cookies = cookies.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
                let value =
                    cookies.find_map(|cookie| cookie.strip_prefix(name.as_bytes())?.strip_prefix(b"="));
                Some(self.hash(value?))
            }),
        }
    }

    /// Hashes a key together with the version, so that not the same users are the first to try every release.
    fn hash(&self, key: &[u8]) -> u64 {
        let mut hasher = blake3::Hasher::new();
        let mut first = [0; 8];
        hasher.update(self.route.artifact.as_bytes()).update(key);
        hasher.finalize_xof().fill(&mut first);
        u64::from_le_bytes(first)
    }
}

fn is_http(call: &Call) -> bool {
    call.function.interface.as_str() == http_call::INTERFACE
}

/// A call that is counted when this is dropped. So a version that hangs until its callers leave has failures.
struct CountedCall {
    counters: Arc<Counters>,
    version: Arc<Deployed>,
    is_canary: bool,
    /// [`Deployed::first_calls`] at the start.
    first_calls: u64,
    began: Instant,
    end: CallEnd,
}

impl CountedCall {
    fn finish(mut self, end: CallEnd) {
        self.end = end;
    }
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        let ns = u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let counts = if self.is_canary { &self.counters.canary } else { &self.counters.stable };
        // Only the canary has to fill its pool. A version that needs still more instances is slow for its users.
        let is_cold = self.first_calls < 2 * u64::from(self.version.policy.limits.instances_max)
            && self.first_calls != self.version.first_calls.load(Ordering::Relaxed);
        counts.lock().record(self.end, (!is_cold).then_some(ns));
        if self.is_canary {
            let mut running = self.counters.running.lock();
            *running = (running.0 - 1, Instant::now());
        }
    }
}

impl Runtime {
    /// Serves a call in one of the two versions.
    pub(super) fn serve_either(&self, stable: Arc<Deployed>, canary: &Canary, call: Call) -> ReplyFuture<'_> {
        let is_request = is_http(&call);
        // A function that only the canary has cannot be called before the promotion.
        let is_canary =
            (is_request || stable.function_index(&call.function).is_some()) && canary.takes(&call);
        let version = if is_canary { Arc::clone(&canary.deployed) } else { stable };
        if is_canary {
            let mut running = canary.counters.running.lock();
            *running = (
                running.0 + 1,
                if running.0 == 0 { Instant::now() } else { running.1 },
            );
        }
        let counted = CountedCall {
            counters: Arc::clone(&canary.counters),
            version: Arc::clone(&version),
            first_calls: version.first_calls.load(Ordering::Relaxed),
            is_canary,
            began: Instant::now(),
            end: CallEnd::Failed,
        };
        let serving = self.serve(version, None, call);
        Box::pin(async move {
            let outcome = serving.await;
            counted.finish(match &outcome {
                Ok(reply)
                    if reply.is_err || (is_request && http_call::failure_status(&reply.value).is_some()) =>
                {
                    CallEnd::ReturnedError
                }
                Ok(_) => CallEnd::Answered,
                Err(_) => CallEnd::Failed,
            });
            outcome
        })
    }

    /// Starts the canary of a deployed handler, or changes its share. Blocks while it is linked.
    pub fn set_canary(&self, route: &CanaryRoute, artifact: &Arc<Artifact>) -> Result<(), Error> {
        let Some(stable) = self.deployed.load().get(&route.handler).cloned() else {
            return Ok(());
        };
        let running = stable
            .role
            .canary()
            .filter(|running| running.route.id == route.id);
        let (deployed, counters) = if let Some(running) = running {
            (Arc::clone(&running.deployed), Arc::clone(&running.counters))
        } else {
            let counters = Counters {
                series: rand::random(),
                position: AtomicU64::new(GOLDEN_STEP),
                stable: Mutex::default(),
                canary: Mutex::default(),
                running: Mutex::new((0, Instant::now())),
            };
            (self.link_canary(&stable, artifact)?, Arc::new(counters))
        };
        stable.role.set_canary(Some(Canary {
            route: route.clone(),
            deployed,
            counters,
        }));
        self.prewarm_needed.notify_one();
        Ok(())
    }

    /// Ends the canary of a handler. Its active calls finish.
    pub fn end_canary(&self, name: &HandlerName) {
        if let Some(stable) = self.deployed.load().get(name) {
            stable.role.set_canary(None);
        }
    }

    /// Gives the canary new instances and the policy of a stable version that is about to be deployed.
    pub(super) fn renew_canary(&self, stable: &Deployed) -> Result<(), Error> {
        let canary = stable.role.canary();
        // After a promotion, the canary is about to end.
        if let Some(canary) = canary.filter(|canary| canary.route.artifact != stable.artifact.hash) {
            stable.role.set_canary(Some(Canary {
                route: canary.route.clone(),
                deployed: self.link_canary(stable, &canary.deployed.artifact)?,
                counters: Arc::clone(&canary.counters),
            }));
        }
        Ok(())
    }

    fn link_canary(&self, stable: &Deployed, artifact: &Arc<Artifact>) -> Result<Arc<Deployed>, Error> {
        let policy = HandlerPolicy::clone(&stable.policy);
        let stats = Arc::clone(stable.stats());
        let mut deployed = self.link(&stable.name, artifact, policy, stats, &self.router)?;
        deployed.role = Role::Canary;
        Ok(Arc::new(deployed))
    }

    /// Returns the stable versions and the canaries.
    pub(super) fn all_versions(&self) -> Vec<Arc<Deployed>> {
        let table = self.deployed.load();
        let canaries = table
            .values()
            .filter_map(|stable| stable.role.canary())
            .map(|canary| Arc::clone(&canary.deployed));
        table.values().cloned().chain(canaries).collect()
    }

    /// Returns the calls of the handlers that have a canary.
    pub fn canary_metrics(&self) -> Vec<CanaryMetrics> {
        let table = self.deployed.load();
        let canaries = table.values().filter_map(|stable| stable.role.canary());
        let metrics = canaries.map(|canary| CanaryMetrics {
            id: canary.route.id,
            series: canary.counters.series,
            stable: canary.counters.stable.lock().clone(),
            canary: canary.counters.canary.lock().clone(),
            stalled: match *canary.counters.running.lock() {
                (calls, since) if since.elapsed() > STALLED_AFTER => calls,
                _ => 0,
            },
        });
        metrics.collect()
    }
}
