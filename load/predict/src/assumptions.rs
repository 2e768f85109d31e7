//! Every number of an estimate that is not measured, with its reason. `--details` shows those that a report has used.
//!
//! They are round bounds, and must not be tuned to make a check pass.

use cleave_protocol::api::predictions::Assumption;

/// Share of traces that may contradict a rule, and share of its time by which a span may end late.
pub(crate) const TOLERANCE: f64 = 0.05;
/// A span beside a call only wraps it if it ends within this share of its time after the call.
pub(crate) const WRAPPER_REST: f64 = 1.0 / 3.0;
/// An overhead beyond this multiple of the cheap ones of its kind may be waiting.
pub(crate) const WAITING_FACTOR: u64 = 4;
/// A cost that cannot be seen is at most this multiple of the similar one that can.
pub(crate) const UNSEEN_FACTOR: u64 = 2;

/// What an estimate can rest on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Assumed {
    Order,
    SameWork,
    Waiting,
    Frameworks,
    Encoding,
    SimilarCalls,
    SharedThread,
    FutureApi,
    Caches,
    Benchmark,
    CpuLoad,
}

impl From<Assumed> for Assumption {
    fn from(assumed: Assumed) -> Self {
        let [tolerance, rest] = [TOLERANCE, WRAPPER_REST].map(|share| (share * 100.0).round());
        let (name, text) = match assumed {
            Assumed::Order => (
                "order",
                format!(
                    "A span waits for another one unless more than {tolerance} % of the traces contradict that, because \
                 some requests are abandoned and tracers end spans late. One that always surrounds a call only wraps \
                 it, if at most {rest} % of its time follow the call."
                ),
            ),
            Assumed::SameWork => (
                "same work",
                "The work within spans stays as recorded, because traces do not show \
                 caches and locks."
                    .to_owned(),
            ),
            Assumed::Waiting => (
                "waiting",
                format!(
                    "An overhead above {WAITING_FACTOR} times that of cheap calls is only in the larger end, because it \
                 may be a busy callee, which a merge keeps. The slowest {tolerance} % are outliers, and stay."
                ),
            ),
            Assumed::Frameworks => (
                "frameworks",
                format!(
                    "Time without a span around a call is routing and middleware, up to {UNSEEN_FACTOR} times the \
                 transport or a health check on each side, because the same libraries do both."
                ),
            ),
            Assumed::Encoding => (
                "encoding",
                format!(
                    "Further time without a span may be a large response, if both sides have some. Encoding takes at most \
                 {UNSEEN_FACTOR} times the caller's time after the call, in which it decodes the same data."
                ),
            ),
            Assumed::SimilarCalls => (
                "similar calls",
                "A new call is small, and costs what the remote calls in the \
                 traces cost, because spans have no sizes."
                    .to_owned(),
            ),
            Assumed::SharedThread => (
                "shared thread",
                "Parallel calls delay each other, in a recording also those of concurrent requests, because one \
                 thread encodes, sends and decodes them all."
                    .to_owned(),
            ),
            Assumed::FutureApi => (
                "future API",
                format!(
                    "A call costs between a GET in a loop and a POST after a pause, both measured on loopback. Its data \
                 costs up to {UNSEEN_FACTOR} times the measured JSON, because a service also converts or validates it."
                ),
            ),
            Assumed::Caches => (
                "caches",
                format!(
                    "A remote call costs between the lower quartile of the stored round trips and {UNSEEN_FACTOR} times \
                     a usual one, because caches are warmer in a loop, and colder for the work after a call."
                ),
            ),
            Assumed::Benchmark => (
                "benchmark",
                format!(
                    "Without stored calls, a round trip takes a bare one on this machine plus that of Cleave's benchmark, \
                     within a factor of {UNSEEN_FACTOR}, because the benchmark ran on another machine."
                ),
            ),
            Assumed::CpuLoad => (
                "CPU load",
                "A round trip keeps one core busy, and requests arrive at random, as in \
                 an M/M/c queue."
                    .to_owned(),
            ),
        };
        Self {
            name: name.to_owned(),
            text,
        }
    }
}
