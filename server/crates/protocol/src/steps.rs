//! The nine steps of a call, with their durations and titles.
//!
//! The durations add up to the duration of the call. Only the sum of both network steps is measured, so each of them is
//! marked as half. The web UI and the command line show the same steps.

use crate::{CallerStages, Span, SpanKind, Transport};

/// Kind of a step. It determines the colour in tables, diagrams and legends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepKind {
    /// Copying values from or to a module's memory.
    Lower,
    /// Waiting for a connection to open.
    Connect,
    /// Encoding or decoding of values.
    Codec,
    /// Transfer of the encoded bytes.
    Travel,
    /// Waiting for a free instance.
    Wait,
    /// Execution of the module.
    Run,
    /// Waiting for nested calls.
    Outgoing,
    /// Delay of an injected fault.
    Fault,
    /// Time at the callee that is in none of its stages.
    Unexplained,
}

impl StepKind {
    /// Returns false for the times that only some calls have. They are not among the nine steps.
    pub fn is_numbered(self) -> bool {
        !matches!(
            self,
            Self::Connect | Self::Outgoing | Self::Fault | Self::Unexplained
        )
    }

    /// Returns the CSS class that sets `--stage`.
    pub fn class(self) -> &'static str {
        match self {
            Self::Lower => "stage-lower",
            Self::Connect => "stage-connect",
            Self::Codec => "stage-codec",
            Self::Travel => "stage-travel",
            Self::Wait => "stage-wait",
            Self::Run => "stage-run",
            Self::Outgoing => "stage-outgoing",
            Self::Fault => "stage-fault",
            Self::Unexplained => "stage-unexplained",
        }
    }
}

/// One step of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallStep {
    /// Number from 1 to 9. A step that is not among the nine has the number of the one before it.
    pub number: u8,
    pub title: String,
    /// Kind, which determines the colour.
    pub kind: StepKind,
    /// Duration, in ns.
    pub ns: u64,
    /// True if the duration is half of a measured one.
    pub is_half_of_measured: bool,
    /// True if the step happens in the callee.
    pub at_callee: bool,
}

/// Times for which injected faults held up a call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FaultDelays {
    /// Part of the stage `travel`.
    pub on_way_ns: u64,
    /// Part of the stage `wait`.
    pub at_callee_ns: u64,
}

impl FaultDelays {
    /// Reads the delays from the first span of a call, and from the callee's span below it.
    pub fn from_spans(own: &Span, server: Option<&Span>) -> Self {
        let is_caller = matches!(own.kind, SpanKind::Client | SpanKind::Producer);
        let callee = if is_caller { server } else { server.or(Some(own)) };
        Self {
            on_way_ns: if is_caller { own.fault_ns() } else { 0 },
            at_callee_ns: callee.map_or(0, Span::fault_ns),
        }
    }
}

/// Returns who does steps 4 to 7 of a call. A queued call ends when its message is stored, so its callee has no part in it.
pub fn serving_name(callee: &str, transport: Option<Transport>) -> &str {
    if transport == Some(Transport::Queue) { "queue" } else { callee }
}

/// Returns the nine steps in order. Between them are the steps without a number, if they took any time.
pub fn steps(stages: &CallerStages, connect_ns: u64, callee: &str) -> Vec<CallStep> {
    steps_with_faults(stages, connect_ns, FaultDelays::default(), callee)
}

/// Like [`steps`], but takes the delays of injected faults out of the stages that contain them.
pub fn steps_with_faults(
    stages: &CallerStages,
    connect_ns: u64,
    faults: FaultDelays,
    callee: &str,
) -> Vec<CallStep> {
    let mut steps = Vec::with_capacity(14);
    let mut add = |number, text: &str, colour, ns, at_callee| {
        steps.push(CallStep {
            number,
            title: text.to_owned(),
            kind: colour,
            ns,
            is_half_of_measured: matches!(number, 3 | 8) && ns > 0,
            at_callee,
        });
    };
    let inside = &stages.callee;
    let parts = inside.decode + inside.wait + inside.run + inside.outgoing + inside.encode;
    let between = inside.total.saturating_sub(parts);
    let on_way = faults.on_way_ns.min(stages.travel);
    let in_callee = faults.at_callee_ns.min(inside.wait);
    let travel = stages.travel - on_way;
    let there = travel / 2;
    let read = "read arguments from caller's memory";
    add(1, read, StepKind::Lower, stages.lift, false);
    if connect_ns > 0 {
        add(
            1,
            "wait for a new connection",
            StepKind::Connect,
            connect_ns,
            false,
        );
    }
    let send = "client: encode, route and send";
    add(2, send, StepKind::Codec, stages.send, false);
    if on_way > 0 {
        add(2, "injected delay on the way", StepKind::Fault, on_way, false);
    }
    add(3, "request in transit", StepKind::Travel, there, false);
    let decode = "server: decode into callee's memory";
    add(4, decode, StepKind::Codec, inside.decode, true);
    add(
        5,
        "wait for a free instance",
        StepKind::Wait,
        inside.wait - in_callee,
        true,
    );
    if in_callee > 0 {
        let injected = format!("injected delay in {callee}");
        add(5, &injected, StepKind::Fault, in_callee, true);
    }
    add(6, &format!("{callee} runs"), StepKind::Run, inside.run, true);
    if inside.outgoing > 0 {
        let nested = format!("{callee} waits for calls it made");
        add(6, &nested, StepKind::Outgoing, inside.outgoing, true);
    }
    add(
        7,
        "server: encode the result",
        StepKind::Codec,
        inside.encode,
        true,
    );
    if between > 0 {
        add(
            7,
            "server: unexplained time",
            StepKind::Unexplained,
            between,
            true,
        );
    }
    add(8, "response in transit", StepKind::Travel, travel - there, false);
    let write = "write result to caller's memory";
    add(9, write, StepKind::Lower, stages.lower, false);
    steps
}

/// Returns the duration of the whole call, in ns.
pub fn total(steps: &[CallStep]) -> u64 {
    steps.iter().map(|step| step.ns).sum()
}
