//! `StoreState`: the data of a wasmtime store, which is everything that its instance can access.
//!
//! A store belongs to one handler and runs one call at a time, unless it is shared. Each call has its own context:
//! deadline, trace, log lines and outgoing time. It is set before the call and taken after it, so that the next call
//! cannot see it.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatcher, FileInstance, Progress};
use cleave_call::telemetry::outgoing_time::OutgoingTime;
use cleave_call::telemetry::{OpenSpan, Propagated, Recorder, Secrets, unsampled_context};
use cleave_common::shutdown::Tasks;
use cleave_protocol::http_call::Request;
use cleave_protocol::log_record::REQUEST_NAME_BYTES_MAX;
use cleave_protocol::span::LOG_BYTES_MAX;
use cleave_protocol::url::without_tokens;
use cleave_protocol::{
    CallError, FunctionPath, HandlerName, InterfaceName, SpanStatus, TraceContext, TypeHash,
};
use cleave_stacks::ErrorOutput;
use wasmtime::component::ResourceTable;
use wasmtime_wasi::{WasiCtx, WasiCtxView, WasiView};
use wasmtime_wasi_http::{WasiHttpCtx, WasiHttpCtxView, WasiHttpView};

use super::deployed::HandlerContext;
use super::grants::HandlerPolicy;
use super::host::blobstore::OpenValues;
use super::host::filesystem::{self, Folders};
use super::host::sql::Sessions;
use super::host::{Denials, OutgoingHttp, Sockets, Stdio, denials};
use super::instance_stats::TerminationReason;
use super::line_recorder::{LineRecorder, SpanLogs};
use super::memory_limiter::MemoryLimiter;
use super::parts::Ownership;
use super::program::{self, ProgramIo};
use super::scheduling::CpuPermit;
use super::settings::Settings;
use super::shared::active_calls::{self, ActiveCalls};
use super::source_places::SourcePlaces;
use super::span_details::SpanDetails;

/// The maximum number of handles to host resources (streams, buckets, pollables) in an instance. Opening more traps.
const HANDLES_MAX: usize = 10_000;

/// The data of a store.
pub struct StoreState {
    pub(super) handler: HandlerName,
    pub(super) policy: Arc<HandlerPolicy>,
    pub(super) denials: Arc<Denials>,
    pub(super) places: Arc<SourcePlaces>,
    pub(super) router: Dispatcher,
    pub(super) tasks: Tasks,
    pub(super) recorder: Arc<Recorder>,
    pub(super) limiter: MemoryLimiter,
    pub(super) call: CallContext,
    /// Dropped before `table`, so that the requests in it can tell the end of the instance from that of their bodies.
    pub(super) outgoing_http: OutgoingHttp,
    pub(super) table: ResourceTable,
    pub(super) sockets: Sockets,
    pub(super) open_values: OpenValues,
    pub(super) settings: Arc<Settings>,
    pub(super) folders: Folders,
    /// The CPU permit, if the guest runs for long.
    pub(super) cpu_permit: Arc<CpuPermit>,
    lines: LineRecorder,
    stdio: Stdio,
    /// True if `stdio` knows the current call.
    is_stdio_current: bool,
    wasi: WasiCtx,
    http: WasiHttpCtx,
    /// The active calls of a shared store. `call` is then the current one of them.
    pub(super) active_calls: ActiveCalls,
    /// Set if the handler calls other parts of its file.
    pub(super) ownership: Option<Ownership>,
}

/// The name of a call in its log lines.
#[derive(Clone, Default)]
pub(super) enum CallName {
    /// No call: an instance is starting.
    #[default]
    None,
    Function(Arc<FunctionPath>),
    /// Method and path of an HTTP request, see [`Self::from_request`].
    Request(Arc<str>),
}

impl CallName {
    /// Returns the name of an HTTP request: its method and path, truncated to [`REQUEST_NAME_BYTES_MAX`].
    pub(super) fn from_request(request: &Request, secrets: &Secrets) -> Self {
        // A secret can span several segments, and would not be found with a placeholder in it.
        let name = match secrets.redact(request.route()) {
            Cow::Borrowed(_) => request.name(),
            Cow::Owned(path) => format!("{} {}", request.method, without_tokens(&path)),
        };
        Self::Request(name[..name.floor_char_boundary(REQUEST_NAME_BYTES_MAX)].into())
    }

    /// Returns the name for the log store.
    pub(super) fn to_text(&self) -> Arc<str> {
        match self {
            Self::None => Arc::default(),
            Self::Function(function) => function.to_string().into(),
            Self::Request(request) => Arc::clone(request),
        }
    }
}

/// The time at which a call ends. It moves while a body is streamed.
#[derive(Debug, Clone)]
pub(super) struct MovingDeadline {
    first: Instant,
    progress: Option<Arc<Progress>>,
}

impl From<Instant> for MovingDeadline {
    /// Creates a deadline that does not move.
    fn from(first: Instant) -> Self {
        Self {
            first,
            progress: None,
        }
    }
}

impl MovingDeadline {
    /// Returns the current deadline.
    pub(super) fn time(&self) -> Instant {
        self.progress
            .as_ref()
            .map_or(self.first, |progress| progress.deadline())
    }

    /// Resolves when the deadline has passed.
    pub(super) async fn passed(&self) {
        match &self.progress {
            Some(progress) => progress.stalled().await,
            None => tokio::time::sleep_until(self.first.into()).await,
        }
    }
}

/// The context of one call.
pub(super) struct CallContext {
    pub(super) name: CallName,
    pub(super) began: Instant,
    /// The first deadline. [`Self::moving_deadline`] has the current one.
    pub(super) deadline: Instant,
    /// The progress of an HTTP exchange.
    pub(super) progress: Option<Arc<Progress>>,
    pub(super) trace: TraceContext,
    pub(super) propagated: Propagated,
    /// Set if another part of the same file has made the call.
    pub(super) file: Option<Arc<FileInstance>>,
    pub(super) details: SpanDetails,
    /// The span of an unsampled call that has computed for long, or has failed after it computed, waited or logged.
    pub(super) late_span: Option<Box<OpenSpan>>,
    pub(super) hop: u8,
    pub(super) outgoing_time: OutgoingTime,
    pub(super) logs: SpanLogs,
    /// The last logged error, and the last lines on stderr. They explain a trap.
    pub(super) last_error: Option<String>,
    pub(super) error_lines: ErrorOutput,
    /// True if the guest has called a handler, the queue, the state or another server.
    pub(super) has_called: bool,
    /// The handler that the guest has selected for its next call, or the reason why there cannot be one.
    pub(super) callee: Option<Box<Result<HandlerName, CallError>>>,
    /// The reason for dropping the instance, if it is neither a trap nor the deadline.
    pub(super) termination_reason: Option<TerminationReason>,
    /// True if the start of an instance has needed more than a limit allows.
    pub(super) has_exceeded_limit: bool,
    pub(super) program: Option<Arc<ProgramIo>>,
    /// The connections to databases that the call uses.
    pub(super) sessions: Sessions,
}

impl CallContext {
    /// Creates the context for starting an instance that no call waits for. Its log lines have a trace of their own.
    pub(super) fn without_caller(deadline: Instant) -> Self {
        Self::new(CallName::None, deadline, unsampled_context(), 0)
    }

    /// Creates the context of a function call.
    pub(super) fn from_call(call: &Call, details: SpanDetails) -> Self {
        let name = CallName::Function(Arc::clone(&call.function));
        Self {
            propagated: call.propagated.clone(),
            file: call.file_instance(),
            details,
            ..Self::new(name, call.deadline, call.trace, call.hop)
        }
    }

    pub(super) fn new(name: CallName, deadline: Instant, trace: TraceContext, hop: u8) -> Self {
        Self {
            name,
            began: Instant::now(),
            deadline,
            progress: None,
            trace,
            propagated: Propagated::default(),
            file: None,
            details: SpanDetails::default(),
            late_span: None,
            hop,
            outgoing_time: OutgoingTime::new(&trace),
            logs: SpanLogs::default(),
            last_error: None,
            error_lines: ErrorOutput::default(),
            has_called: false,
            callee: None,
            termination_reason: None,
            has_exceeded_limit: false,
            program: None,
            sessions: Sessions::default(),
        }
    }

    /// Records the span of an unsampled call, if it has got one. That span takes the stack, so that no caller repeats it.
    pub(super) fn end_late_span(&mut self, mut error: Option<&mut CallError>) {
        if let Some((span, error)) = self.late_span.as_mut().zip(error.as_deref_mut()) {
            span.span_mut().fail(error);
            if error.stack().is_some() {
                error.detail = None;
            }
        }
        self.end_late_span_as(|| error.map_or(SpanStatus::Ok, |error| SpanStatus::from(&*error)));
    }

    pub(super) fn end_late_span_as(&mut self, status: impl FnOnce() -> SpanStatus) {
        if let Some(mut span) = self.late_span.take() {
            let record = span.span_mut();
            record.status = status();
            record.logs = std::mem::take(&mut self.logs).lines;
        }
    }

    /// Returns the deadline for a task that waits for it.
    pub(super) fn moving_deadline(&self) -> MovingDeadline {
        MovingDeadline {
            first: self.deadline,
            progress: self.progress.clone(),
        }
    }

    pub(super) fn current_deadline(&self) -> Instant {
        match &self.progress {
            Some(progress) => progress.deadline(),
            None => self.deadline,
        }
    }
}

impl StoreState {
    pub(super) fn new(
        context: HandlerContext<'_>,
        settings: Arc<Settings>,
        folders: Folders,
        router: Dispatcher,
        recorder: Arc<Recorder>,
        call: CallContext,
    ) -> Self {
        let lines = LineRecorder::new(
            context.handler.clone(),
            Arc::clone(&settings),
            Arc::clone(&recorder),
        );
        let stdio = Stdio::new(lines.clone(), call.name.clone(), call.trace);
        let wasi = wasi_context(context.handler, &stdio, &settings, &call);
        let mut table = ResourceTable::new();
        table.set_max_capacity(HANDLES_MAX);
        Self {
            handler: context.handler.clone(),
            limiter: MemoryLimiter::new(&context.policy.limits, Arc::clone(context.stats)),
            outgoing_http: OutgoingHttp::new(
                context,
                Arc::clone(&settings),
                Arc::clone(&router),
                Arc::clone(&recorder),
                &call,
            ),
            policy: Arc::clone(context.policy),
            denials: Arc::clone(context.denials),
            places: Arc::clone(context.places),
            router,
            tasks: context.tasks.clone(),
            recorder,
            call,
            table,
            sockets: Sockets::default(),
            open_values: OpenValues::default(),
            settings,
            folders,
            cpu_permit: Arc::default(),
            lines,
            stdio,
            is_stdio_current: true,
            wasi,
            http: WasiHttpCtx::new(),
            active_calls: ActiveCalls::default(),
            ownership: context.part.and_then(Ownership::of),
        }
    }

    /// Starts a call and clears the state of the previous one.
    pub(super) fn begin_call(&mut self, call: CallContext) {
        self.limiter.take_denied_growth();
        self.outgoing_http.begin_call();
        self.provide_program_input(&call);
        self.call = call;
        self.is_stdio_current = false;
    }

    /// Returns the file instance of the current call: that of its caller, or else its own.
    pub(super) fn file_instance(&mut self) -> Option<Arc<FileInstance>> {
        let of_caller = self.call.file.as_ref();
        of_caller.or_else(|| self.ownership.as_mut()?.file()).cloned()
    }

    /// Returns the reason if the instance must end with the other parts of its file.
    pub(super) fn end_of_file_instance(&self) -> Option<TerminationReason> {
        self.ownership.as_ref()?.end_reason()
    }

    /// Gives the guest its arguments and its standard input, if the call runs a program.
    pub(super) fn provide_program_input(&mut self, call: &CallContext) {
        if call.program.is_some() {
            self.wasi = wasi_context(&self.handler, &self.stdio, &self.settings, call);
        }
    }

    /// Creates a call that the current call makes. `began` is the time at which the guest started it; `None` if that is
    /// not measured.
    pub(super) fn outgoing_call(
        &self,
        function: &Arc<FunctionPath>,
        type_hash: Option<TypeHash>,
        args: Bytes,
        began: Option<Instant>,
    ) -> Call {
        Call {
            caller: self.handler.clone(),
            handler: None,
            function: Arc::clone(function),
            type_hash,
            args,
            deadline: self.call.current_deadline(),
            trace: self.call.trace,
            propagated: self.call.propagated.clone(),
            hop: self.call.hop.saturating_add(1),
            lift_ns: began.map_or(0, |began| began.elapsed().as_nanos() as u64),
            part: None,
            body: None,
        }
    }

    /// Calls a built-in service for the current call, and decodes the reply.
    pub(super) async fn call_built_in<T>(
        &mut self,
        interface: &str,
        function: &str,
        args: Bytes,
        decode: impl FnOnce(&[u8]) -> T,
    ) -> Result<T, CallError> {
        let began = Instant::now();
        let call = self.built_in_call(interface, function, args, began);
        let waiting = self.call.outgoing_time.begin(Some(began));
        let outcome = Arc::clone(&self.router).dispatch(call).await;
        drop(waiting);
        Ok(outcome?.read(decode))
    }

    /// Creates a call of a built-in service, for callers that dispatch it themselves.
    pub(super) fn built_in_call(
        &mut self,
        interface: &str,
        function: &str,
        args: Bytes,
        began: Instant,
    ) -> Call {
        self.call.has_called = true;
        let interface = InterfaceName::parse(interface).expect("the constant is an interface name");
        let path = Arc::new(FunctionPath::new(interface, function));
        self.outgoing_call(&path, None, args, Some(began))
    }

    /// Returns true if the current call has called a handler, the queue or the state, or has sent a request.
    pub(super) fn has_called(&self) -> bool {
        self.call.has_called || self.outgoing_http.has_sent()
    }

    /// Adds a log line to the current call.
    pub(super) fn log(&mut self, level: &str, message: &str) {
        let call = &mut self.call;
        if matches!(level, "error" | "critical") {
            let message = self.settings.secrets().redact_and_cut(message, LOG_BYTES_MAX);
            call.last_error = Some(message.into_owned());
        }
        call.logs
            .push(self.lines.record(level, message, &call.name, &call.trace));
    }

    /// Records a line for the log store only.
    pub(super) fn record_log(&self, level: &str, message: &str) {
        self.lines
            .record(level, message, &self.call.name, &self.call.trace);
    }

    /// Logs once per version that `object` is denied: "the database `orders`". `line` is the line of `cleave.toml` that
    /// would allow it.
    #[track_caller]
    pub(super) fn deny(&mut self, object: &str, line: &str) {
        let object = self
            .settings
            .secrets()
            .redact_and_cut(object, denials::OBJECT_BYTES_MAX);
        let remedy = denials::remedy(&self.policy.section(&self.handler), line);
        self.warn_once(&format!("{object} is denied; {remedy}"));
    }

    /// Logs a warning for the current call and for the node, unless this version has logged it before.
    #[track_caller]
    pub(super) fn warn_once(&mut self, message: &str) {
        let message = self.settings.secrets().redact_and_cut(message, LOG_BYTES_MAX);
        if self.denials.insert(&message) {
            tracing::warn!(handler = %self.handler, "`{}`: {message} (logged once)", self.handler);
            self.log("warn", &message);
        }
    }

    /// Converts denied requests to log lines of the current call.
    pub(super) fn log_denied_requests(&mut self) {
        for line in self.outgoing_http.take_denial_logs() {
            self.log("warn", &line);
        }
    }

    /// Adds the complete lines on stdout and stderr to the current call, before another one becomes the current call.
    pub(super) fn leave_call(&mut self) {
        self.call.logs.merge(self.stdio.take_logs());
        self.is_stdio_current = false;
    }

    /// Ends the current call: closes its SQL sessions, records its use of files and sockets, and adds its output to it.
    pub(super) fn end_call(&mut self) {
        self.call.has_called = self.has_called();
        Sessions::end_call(self);
        filesystem::end_call(self);
        self.sockets.end_call();
        if let Some(printed) = self.stdio.end_call() {
            self.call.logs.merge(printed.logs);
            self.call.error_lines = printed.errors;
        }
    }
}

/// Returns the environment of an instance, with the input of a program.
fn wasi_context(handler: &HandlerName, stdio: &Stdio, settings: &Settings, call: &CallContext) -> WasiCtx {
    let mut wasi = WasiCtx::builder();
    wasi.stdout(stdio.stdout()).stderr(stdio.stderr());
    wasi.envs(settings.environment());
    if let Some(io) = &call.program {
        program::connect(&mut wasi, stdio, handler, io);
    }
    wasi.build()
}

impl WasiView for StoreState {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        // Every use of a stream begins here, so only calls that use WASI pay for this.
        active_calls::select_printing_call(self);
        Sockets::select_call(self);
        if !self.is_stdio_current {
            self.stdio.select_call(self.call.name.clone(), self.call.trace);
            self.is_stdio_current = true;
        }
        WasiCtxView {
            ctx: &mut self.wasi,
            table: &mut self.table,
        }
    }
}

impl WasiHttpView for StoreState {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        self.outgoing_http.select_call(&self.call);
        WasiHttpCtxView {
            ctx: &mut self.http,
            table: &mut self.table,
            hooks: &mut self.outgoing_http,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_request_has_no_part_of_a_secret() {
        let secret = "sesame/5f2b9c0e7a41d386";
        let request = Request {
            method: "GET".to_owned(),
            scheme: "http".to_owned(),
            authority: "shop".to_owned(),
            path: format!("/{secret}/Hn4vTq8Lw2Xc7Rb5?page=2"),
            headers: Vec::new(),
            body: Bytes::new(),
        };

        let name = CallName::from_request(&request, &Secrets::new([secret]));
        assert_eq!(&*name.to_text(), "GET /[secret]/{token}");
    }
}
