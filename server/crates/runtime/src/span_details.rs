//! `SpanDetails`: what a running guest adds to the span of its call: samples of its stack, and spans of its own.
//!
//! A stack is sampled at the ticks that interrupt a long call anyway, and in its long waits. So a short call pays nothing.
//! The span reads the details when it ends. So it also gets them if its caller gives up, or if the guest runs in another
//! task.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_call::telemetry::guest_spans::GuestSpans;
use cleave_call::telemetry::{ALWAYS_SLOW, OpenSpan, Recorder, http_method};
use cleave_protocol::format::duration;
use cleave_protocol::profile::PROFILE;
use cleave_protocol::span::{STACKTRACE, Value};
use cleave_protocol::{CallError, ErrorCode, HandlerName, Span, SpanId, SpanKind, SpanStatus, stack_text};
use cleave_stacks::Samples;
use parking_lot::Mutex;
use wasmtime::{StoreContextMut, WasmBacktrace};

use super::failure::is_at_deadline;
use super::guest_stack;
use super::source_places::SourcePlaces;
use super::store_state::{CallContext, CallName, StoreState};

/// An unsampled call needs so many samples for a span. That limits those spans to ten in each second of a core.
const LATE_SPAN_SAMPLES_MIN: u32 = 100;
/// A guest that has run through so many ticks without noticing one was in a host call or a similar step.
const LATE_TICKS: u64 = 2;
/// Least time between the start of a call or its last stack, and the stack of a wait.
const WAIT_STACK_INTERVAL: Duration = Duration::from_millis(10);

/// The details of one call. An unsampled call has none before its first stack.
#[derive(Clone, Default)]
pub(super) struct SpanDetails(Option<Arc<Mutex<Collected>>>);

#[derive(Default)]
struct Collected {
    /// The span of a sampled call.
    span_id: Option<SpanId>,
    profile: Option<Box<Profiler>>,
    last_stack: Option<LastStack>,
    guest_spans: GuestSpans,
    /// Why the guest has responded with a server error.
    cause: Option<CallError>,
    /// Why the call was dropped, if that is known.
    error: Option<CallError>,
    /// True if the stack of its error is that of a callee, whose own span has it.
    has_stack_of_callee: bool,
}

struct Profiler {
    samples: Samples,
    first_at: Instant,
    last_at: Instant,
}

/// Where the guest was seen last.
struct LastStack {
    backtrace: WasmBacktrace,
    places: Arc<SourcePlaces>,
    taken_at: Instant,
    activity: Activity,
}

enum Activity {
    Running,
    Waiting { since: Instant },
    Waited { until: Instant },
}

impl SpanDetails {
    /// Creates the details that complete the span of a sampled call.
    pub(super) fn of(span: Option<&mut OpenSpan>, deadline: Instant) -> Self {
        let Some(span) = span else { return Self::default() };
        let collected = Arc::new(Mutex::new(Collected {
            span_id: Some(span.context().span_id),
            ..Collected::default()
        }));

        let shared = Arc::clone(&collected);
        span.on_end(move |span, recorder| {
            std::mem::take(&mut *shared.lock()).complete(span, recorder, deadline)
        });
        Self(Some(collected))
    }

    /// Notes why the guest has responded with a server error. `late_span` is that of an unsampled call.
    pub(super) fn add_cause(self, cause: CallError, late_span: Option<&mut OpenSpan>) {
        let collected = self.0.unwrap_or_default();
        collected.lock().cause = Some(cause);
        if let Some(span) = late_span {
            span.on_end(move |span, _| collected.lock().explain(span));
        }
    }

    /// Lets a function use the guest's own spans and the id of its call's span. Returns `None` if the call has no span.
    pub(super) fn with_guest_spans<T>(&self, using: impl FnOnce(&mut GuestSpans, SpanId) -> T) -> Option<T> {
        let mut collected = self.0.as_ref()?.lock();
        let call = collected.span_id?;
        Some(using(&mut collected.guest_spans, call))
    }

    /// Notes the error of a call that is dropped, and so cannot return it.
    pub(super) fn set_error(&self, error: CallError) {
        if let Some(collected) = &self.0 {
            collected.lock().error = Some(error);
        }
    }

    /// Notes that the call fails with the stack of its callee.
    pub(super) fn mark_stack_of_callee(&self) {
        if let Some(collected) = &self.0 {
            collected.lock().has_stack_of_callee = true;
        }
    }

    /// Returns true if the call was seen computing or waiting.
    pub(super) fn has_stack(&self) -> bool {
        self.last_stack_at().is_some()
    }

    fn last_stack_at(&self) -> Option<Instant> {
        Some(self.0.as_ref()?.lock().last_stack.as_ref()?.taken_at)
    }

    fn last_sample_at(&self) -> Option<Instant> {
        Some(self.0.as_ref()?.lock().profile.as_ref()?.last_at)
    }

    /// Describes the last stack, for a call that was ended between two ticks or in a wait.
    pub(super) fn last_stack(&self) -> Option<String> {
        Some(self.0.as_ref()?.lock().last_stack.as_ref()?.describe())
    }

    /// Notes that the wait of [`note_wait`] has ended.
    pub(super) fn end_wait(&self) {
        let Some(collected) = &self.0 else { return };
        if let Some(last) = &mut collected.lock().last_stack {
            last.activity = Activity::Waited {
                until: Instant::now(),
            };
        }
    }
}

/// Returns the time from which on a wait of this call is worth a stack.
pub(super) fn wait_stack_due(call: &CallContext) -> Instant {
    call.details.last_stack_at().unwrap_or(call.began) + WAIT_STACK_INTERVAL
}

/// Keeps the stack of the current call, which waits.
pub(super) fn note_wait(store: &mut StoreContextMut<'_, StoreState>, since: Instant) {
    let backtrace = WasmBacktrace::capture(&*store);
    let stack = LastStack::new(backtrace, store.data(), Activity::Waiting { since });
    let collected = store.data_mut().call.details.0.get_or_insert_default();
    collected.lock().last_stack = Some(stack);
}

/// Samples the stack of the current call at a tick, after which it yields its thread.
pub(super) fn sample(store: &mut wasmtime::StoreHookState<'_, StoreState>) {
    if store.data().cpu_permit.clock.ticks_run() > 0 {
        let backtrace = WasmBacktrace::capture(&*store);
        add_sample(store.data_mut(), backtrace);
    }
    store.data().cpu_permit.clock.preempt();
}

/// Samples the stack at the end of a host call, if a tick fell into it. By the guest's next check for ticks, the function
/// that has made the call may have returned.
pub(super) fn sample_host_call(store: &mut StoreContextMut<'_, StoreState>) {
    let guest = store.data();
    let ticks = guest.cpu_permit.clock.ticks_run();

    // Any short call can meet one tick, so that alone begins no profile.
    if ticks >= LATE_TICKS || (ticks > 0 && guest.call.details.last_sample_at().is_some()) {
        let backtrace = WasmBacktrace::capture(&*store);
        add_sample(store.data_mut(), backtrace);
    }
}

fn add_sample(guest: &mut StoreState, backtrace: WasmBacktrace) {
    let clock = &guest.cpu_permit.clock;
    let is_late = clock.ticks_run() >= LATE_TICKS;
    // The calls of a shared instance have one clock.
    let own_since = guest.call.details.last_sample_at().unwrap_or(guest.call.began);
    let time = clock.take().min(own_since.elapsed());

    let stack = LastStack::new(backtrace, guest, Activity::Running);
    let collected = Arc::clone(guest.call.details.0.get_or_insert_default());
    let (count, first_at) = collected.lock().add_sample(stack, time, is_late);

    // The trace keeps the request and the caller's span of so slow a call. Only this span can say why it is slow.
    let is_slow = count >= LATE_SPAN_SAMPLES_MIN && first_at.elapsed() > ALWAYS_SLOW;
    if is_slow && lacks_span(guest) {
        guest.call.late_span = Some(late_span(guest));
    }
}

/// Logs the error of the current call, and keeps what explains it.
pub(super) fn log_failure(guest: &mut StoreState, error: &CallError) {
    guest.record_log("error", &error.message);
    keep_failure(guest);
}

/// Gives an unsampled call that fails a span for its stack, its log lines and its samples. A short function call that has
/// not logged needs none, because its error brings its stack to the caller's span.
pub(super) fn keep_failure(guest: &mut StoreState) {
    let call = &guest.call;
    let is_request = call.progress.is_some();
    let has_details = !call.logs.lines.is_empty() || call.details.has_stack();

    if (is_request || has_details) && lacks_span(guest) && guest.recorder.problem_budget().admits_failure() {
        guest.call.late_span = Some(late_span(guest));
    }
}

fn lacks_span(guest: &StoreState) -> bool {
    !guest.call.trace.sampled && guest.call.late_span.is_none()
}

/// Opens a span for an unsampled call that is already running.
fn late_span(guest: &StoreState) -> Box<OpenSpan> {
    let StoreState {
        recorder,
        handler,
        call,
        ..
    } = guest;
    let name = call.name.to_text();
    let mut span = OpenSpan::begin_at(
        recorder,
        &call.trace,
        SpanKind::Server,
        handler,
        &name,
        call.began,
    );
    let record = span.span_mut();
    record.status = abandoned(handler);
    // The export names a request by its method.
    if let (CallName::Request(_), Some((method, _))) = (&call.name, name.split_once(' ')) {
        http_method::add(&mut record.attributes, method);
    }

    if let Some(collected) = call.details.0.clone() {
        span.on_end(move |span, _| collected.lock().explain(span));
    }
    Box::new(span)
}

/// Returns the status of a call that was dropped without a known reason.
pub(super) fn given_up(handler: &HandlerName, deadline: Instant, lasted: Duration) -> SpanStatus {
    // Long after it, the deadline of a request with a body must have moved.
    let now = Instant::now();
    if !is_at_deadline(now.max(deadline) - now.min(deadline), lasted) {
        return abandoned(handler);
    }
    SpanStatus::Failed {
        code: ErrorCode::Deadline,
        message: format!("`{handler}` did not respond by its deadline"),
    }
}

fn abandoned(handler: &HandlerName) -> SpanStatus {
    SpanStatus::Failed {
        code: ErrorCode::Cancelled,
        message: format!("the caller stopped waiting for `{handler}`"),
    }
}

impl Collected {
    /// Returns the number of samples, and the time of the first.
    fn add_sample(&mut self, stack: LastStack, time: Duration, is_late: bool) -> (u32, Instant) {
        let now = stack.taken_at;
        let earlier = self.profile.take();
        let (mut samples, first_at) =
            earlier.map_or_else(|| (Samples::default(), now), |one| (one.samples, one.first_at));
        samples.add(guest_stack::sampled_frames(&stack.backtrace, is_late), time);
        // The search costs more than a sample.
        if samples.interpreter.is_none() && samples.count().is_power_of_two() {
            samples.interpreter = guest_stack::interpreter(&stack.backtrace);
        }

        let count = samples.count();
        self.profile = Some(Box::new(Profiler {
            samples,
            first_at,
            last_at: now,
        }));
        self.last_stack = Some(stack);
        (count, first_at)
    }

    /// Adds the cause and the profile to a span, and the last stack if the call was interrupted.
    fn explain(&self, span: &mut Span) {
        if let (Some(cause), SpanStatus::Failed { message, .. }) = (&self.cause, &mut span.status) {
            *message = format!("{message}: {}", cause.message);
            span.attributes.extend(
                cause
                    .stack()
                    .map(|stack| (STACKTRACE.into(), Value::Text(stack.into()))),
            );
        }

        // An interpreter that has crashed was mostly seen printing its traceback.
        let is_trap = matches!(
            span.status,
            SpanStatus::Failed {
                code: ErrorCode::Trapped,
                ..
            }
        );
        let samples = self.profile.as_ref().map(|profiler| &profiler.samples);
        let useful = samples.filter(|samples| !(is_trap && samples.interpreter.is_some()));
        if let Some(profile) = useful.and_then(Samples::profile) {
            span.attributes
                .push((PROFILE.into(), Value::Text(profile.to_json().into())));
        }

        let is_interrupted = matches!(
            span.status,
            SpanStatus::Failed {
                code: ErrorCode::Cancelled | ErrorCode::Deadline,
                ..
            }
        );
        if let Some(last) = &self.last_stack
            && is_interrupted
            && span.text_attribute(STACKTRACE).is_none()
        {
            span.attributes
                .push((STACKTRACE.into(), Value::Text(last.describe().into())));
        }
    }

    fn complete(self, span: &mut Span, recorder: &Recorder, deadline: Instant) {
        // Only a call that has returned says if it was cold.
        if span.status == SpanStatus::Ok && span.cold.is_none() {
            span.status = match &self.error {
                Some(error) => SpanStatus::from(error),
                None => given_up(&span.handler, deadline, Duration::from_nanos(span.duration_ns)),
            };
        }
        self.explain(span);
        if self.has_stack_of_callee {
            span.attributes.retain(|(name, _)| name != STACKTRACE);
        }
        self.guest_spans.record(span, recorder);
    }
}

impl LastStack {
    fn new(backtrace: WasmBacktrace, guest: &StoreState, activity: Activity) -> Self {
        Self {
            backtrace,
            places: Arc::clone(&guest.places),
            taken_at: Instant::now(),
            activity,
        }
    }

    fn describe(&self) -> String {
        let age = |moment: Instant| duration(moment.elapsed().as_nanos() as u64);
        let activity = match self.activity {
            Activity::Running => format!("last seen running {} before the end", age(self.taken_at)),
            Activity::Waiting { since } => {
                format!("waiting for a timer or for I/O during the last {}", age(since))
            }
            Activity::Waited { until } => format!("last seen waiting {} before the end", age(until)),
        };
        let stack = guest_stack::describe(Some(&self.backtrace), None, &self.places);
        stack_text::shorten(&format!("{activity}\n{stack}")).into_owned()
    }
}
