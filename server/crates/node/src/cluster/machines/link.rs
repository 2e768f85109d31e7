//! `MachineLink`: home's connection to the agent of one machine.
//!
//! Home asks for the status several times a second. A machine counts as lost after three failures in a row, each of
//! which takes the same time, even if the connection breaks at once. Failures count and not time, so that a home that
//! was frozen does not lose its machines. The first request after a loss ends all processes of the machine.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatcher};
use cleave_call::telemetry::{Propagated, unsampled_context};
use cleave_common::clock::Clock;
use cleave_protocol::api::event_log::EventKind;
use cleave_protocol::api::machines::{Machine, MachineState};
use cleave_protocol::machine::{
    ComponentPart, Function, MachineReply, MachineRequest, MachineStatus, ProcessUsage, handler,
};
use cleave_protocol::{CallError, ErrorCode, HandlerName, MachineName, NodeName};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::clock::{ClockOffset, ClockSamples};
use super::components::ComponentUploads;
use super::process::KillQueue;
use crate::event_log::EventLog;

/// Number of failures in a row after which a machine is lost.
const FAILURES_MAX: u32 = 3;

/// Durations that follow from `[cluster] lost_after`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    /// Time between two status requests.
    pub(super) interval: Duration,
    /// Timeout of a status request, and the time that a failure takes.
    attempt: Duration,
    /// Time without home after which an agent ends its processes.
    lease: Duration,
}

impl Timing {
    /// Returns the durations with which a machine is lost after at most `lost_after`.
    pub(super) fn new(lost_after: Duration) -> Self {
        Self {
            interval: lost_after / 8,
            attempt: lost_after / 4,
            lease: lost_after * 5 / 2,
        }
    }
}

/// Returns the client of an agent.
pub(super) type ConnectAgent = Box<dyn Fn(&NodeName, SocketAddr) -> Dispatcher + Send + Sync>;

/// What the links of all machines share.
pub(super) struct LinkContext {
    pub(super) connect: ConnectAgent,
    pub(super) clock: Clock,
    pub(super) epoch: u32,
    pub(super) timing: Timing,
    pub(super) event_log: Arc<EventLog>,
    /// Increases when a machine changes its state.
    pub(super) changes: watch::Sender<u64>,
}

/// The agent of one machine, seen from home.
pub(super) struct MachineLink {
    pub(super) name: MachineName,
    pub(super) context: Arc<LinkContext>,
    agent: Mutex<(SocketAddr, Dispatcher)>,
    contact: watch::Sender<Contact>,
    state: Mutex<LinkState>,
    pub(super) kills: KillQueue,
    pub(super) uploads: ComponentUploads,
}

/// Whether home reaches the machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Contact {
    pub(super) is_up: bool,
    /// Number of times that the machine was lost.
    pub(super) losses: u64,
}

#[derive(Debug, Default)]
struct LinkState {
    /// True if the machine has compiled all components since home reached it.
    is_prepared: bool,
    status: Option<MachineStatus>,
    samples: ClockSamples,
    /// Reason for which the machine was last lost.
    last_error: Option<String>,
    /// Reason for which it cannot run a handler.
    component_error: Option<String>,
}

impl MachineLink {
    pub(super) fn new(name: MachineName, address: SocketAddr, context: Arc<LinkContext>) -> Self {
        let agent = (context.connect)(&NodeName::agent(&name), address);
        Self {
            name,
            context,
            agent: Mutex::new((address, agent)),
            contact: watch::Sender::default(),
            state: Mutex::default(),
            kills: KillQueue::default(),
            uploads: ComponentUploads::default(),
        }
    }

    /// Uses another address of the agent from now on.
    pub(super) fn set_address(&self, address: SocketAddr) {
        let mut agent = self.agent.lock();
        if agent.0 != address {
            *agent = (
                address,
                (self.context.connect)(&NodeName::agent(&self.name), address),
            );
        }
    }

    /// Sends a request to the agent. Errors do not name the machine.
    pub(super) async fn request(
        &self,
        request: &MachineRequest,
        within: Duration,
    ) -> Result<MachineReply, String> {
        let reply = self.try_request(request, within).await;
        reply.map_err(|error| describe_error(error, within))
    }

    /// Sends a part of a component to the agent.
    pub(super) async fn send_part(
        &self,
        part: &ComponentPart,
        within: Duration,
    ) -> Result<MachineReply, String> {
        let reply = self.call(Function::Component, part.encode(), within).await;
        reply.map_err(|error| describe_error(error, within))
    }

    async fn try_request(
        &self,
        request: &MachineRequest,
        within: Duration,
    ) -> Result<MachineReply, CallError> {
        let json = serde_json::to_vec(request)
            .map_err(|error| CallError::new(ErrorCode::Internal, error.to_string()))?;
        self.call(Function::Request, json.into(), within).await
    }

    async fn call(
        &self,
        function: Function,
        args: Bytes,
        within: Duration,
    ) -> Result<MachineReply, CallError> {
        let agent = Arc::clone(&self.agent.lock().1);
        let call = Call {
            caller: HandlerName::cli(),
            handler: Some(handler()),
            function: Arc::new(function.path()),
            type_hash: None,
            args,
            deadline: std::time::Instant::now() + within,
            trace: unsampled_context(),
            propagated: Propagated::default(),
            hop: 0,
            lift_ns: 0,
            part: None,
            body: None,
        };
        let reply = agent.dispatch(call).await?;
        serde_json::from_slice(&reply.value).map_err(|error| {
            let message = format!("unknown response ({error}); install the same version of Cleave there");
            CallError::new(ErrorCode::Internal, message)
        })
    }

    /// Returns whether home reaches the machine.
    pub(super) fn contact(&self) -> watch::Receiver<Contact> {
        self.contact.subscribe()
    }

    /// Asks for the status until the future is dropped.
    pub(super) async fn watch(&self) {
        let Timing {
            interval, attempt, ..
        } = self.context.timing;
        let mut failures = 0;
        loop {
            let began = Instant::now();
            let pause = match self.poll().await {
                Ok(()) => {
                    failures = 0;
                    interval
                }
                Err(reason) => {
                    failures += 1;
                    if self.is_leaving() {
                        failures = FAILURES_MAX;
                    }
                    if failures == FAILURES_MAX {
                        self.set_lost(&reason);
                    }
                    attempt
                }
            };
            tokio::time::sleep_until(began + pause).await;
        }
    }

    async fn poll(&self) -> Result<(), String> {
        let LinkContext {
            clock, timing, epoch, ..
        } = &*self.context;
        let is_up = self.contact.borrow().is_up;
        // Whatever runs there has ended for all other nodes, or with the last agent.
        let hello = MachineRequest::Hello {
            epoch: *epoch,
            lease_ms: timing.lease.as_millis() as u64,
            keep: Vec::new(),
        };
        let request = if is_up { &MachineRequest::Status } else { &hello };
        let sent_ns = clock.unix_ns();
        let mut reply = self.try_request(request, timing.attempt).await;
        if is_up
            && reply
                .as_ref()
                .is_err_and(|error| error.code == ErrorCode::Rejected)
        {
            // The agent has started again.
            reply = self.try_request(&hello, timing.attempt).await;
        }
        let received_ns = clock.unix_ns();
        let MachineReply::Status(status) = reply.map_err(|error| describe_error(error, timing.attempt))?
        else {
            return Err("its response has no status".to_owned());
        };
        let mut state = self.state.lock();
        state.samples.add(sent_ns, status.unix_ns, received_ns);
        let notes = |status: &MachineStatus| (status.leaving, status.problem.clone());
        let is_changed = state.status.as_ref().map(notes) != Some(notes(&status));
        state.status = Some(*status);
        drop(state);
        if !is_up {
            self.contact.send_modify(|contact| contact.is_up = true);
            self.record_event(EventKind::NodeStarted, "the home node has reached the machine");
        }
        if is_changed || !is_up {
            self.notify();
        }
        Ok(())
    }

    /// Returns true if home reaches the machine, and its agent is about to end.
    fn is_leaving(&self) -> bool {
        let is_up = self.contact.borrow().is_up;
        let state = self.state.lock();
        is_up && state.status.as_ref().is_some_and(|status| status.leaving)
    }

    /// Records that the machine is lost: its processes count as ended.
    pub(super) fn set_lost(&self, reason: &str) {
        let was_up = self.contact.borrow().is_up;
        let was_leaving = self.is_leaving();
        let reason = if was_leaving { "its agent ended" } else { reason };
        let mut state = self.state.lock();
        state.is_prepared = false;
        state.last_error = Some(reason.to_owned());
        drop(state);
        // The agent ends them before it answers the next request.
        self.kills.clear();
        self.contact.send_modify(|contact| {
            contact.is_up = false;
            contact.losses += 1;
        });
        let name = &self.name;
        tracing::warn!(machine = %name, "machine `{name}` is lost: {reason}");
        if was_up {
            let kind = if was_leaving { EventKind::NodeStopped } else { EventKind::NodeDied };
            self.record_event(kind, reason);
        }
        self.notify();
    }

    /// Records that the machine has compiled the components.
    pub(super) fn set_prepared(&self) {
        let was_prepared = std::mem::replace(&mut self.state.lock().is_prepared, true);
        if !was_prepared {
            self.record_event(EventKind::NodeReady, "the machine can run handlers");
            self.notify();
        }
    }

    /// Records why the machine cannot run a handler.
    pub(super) fn set_component_error(&self, error: Option<String>) {
        let mut state = self.state.lock();
        if state.component_error == error {
            return;
        }
        if let Some(reason) = &error {
            let name = &self.name;
            tracing::warn!(machine = %name, "machine `{name}` is not complete: {reason}");
        }
        state.component_error = error;
        drop(state);
        self.notify();
    }

    /// Returns the offset of the machine's clock.
    pub(super) fn clock_offset(&self) -> ClockOffset {
        self.state.lock().samples.best()
    }

    /// Returns the CPU time and the memory of a node.
    pub(super) fn usage(&self, node: &NodeName) -> Option<ProcessUsage> {
        let state = self.state.lock();
        let processes = &state.status.as_ref()?.processes;
        processes.iter().find(|process| process.node == *node).cloned()
    }

    /// Describes the machine for the API.
    pub(super) fn describe(&self, is_draining: bool, nodes: Vec<NodeName>) -> Machine {
        let contact = *self.contact.borrow();
        let state = self.state.lock();
        let is_leaving = state.status.as_ref().is_some_and(|status| status.leaving);
        let ClockOffset { offset_ns, error_ns } = state.samples.best();
        let status = state.status.clone().map(|status| MachineStatus {
            problem: status.problem.or_else(|| state.component_error.clone()),
            ..status
        });
        Machine {
            name: self.name.clone(),
            is_home: false,
            state: match contact {
                Contact {
                    is_up: false,
                    losses: 0,
                } => MachineState::Joining,
                Contact { is_up: false, .. } => MachineState::Lost,
                _ if is_draining || is_leaving => MachineState::Draining,
                _ if state.is_prepared => MachineState::Ready,
                _ => MachineState::Preparing,
            },
            address: Some(self.agent.lock().0.to_string()),
            status,
            clock_offset_ns: offset_ns,
            clock_error_ns: error_ns,
            nodes,
            last_error: state.last_error.clone(),
            conflict: None,
        }
    }

    fn record_event(&self, kind: EventKind, text: &str) {
        let agent = NodeName::agent(&self.name);
        self.context.event_log.record_node(&agent, kind, text);
    }

    fn notify(&self) {
        self.context.changes.send_modify(|count| *count += 1);
    }
}

/// Returns the reason for which a request to an agent failed.
fn describe_error(error: CallError, within: Duration) -> String {
    match error.code {
        ErrorCode::Deadline => format!("no response within {}", humantime::format_duration(within)),
        _ => error.message,
    }
}
