//! Injected faults: home changes them, sends them to all nodes, and logs their start and end. It also kills handlers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cleave_call::faults::Faults;
use cleave_placement::Child;
use cleave_protocol::api::event_log::EventKind;
use cleave_protocol::api::faults::HandlerFault;
use cleave_protocol::api::lessons::LessonNumber;
use cleave_protocol::control::{Control, NodeRoute};
use cleave_protocol::{HandlerName, InvalidInput, NodeName, invalid};
use cleave_transport::ControlMessage;
use tokio_util::sync::DropGuard;

use super::NodeRegistry;
use super::replies::ExpectedReply;

impl NodeRegistry {
    /// Returns home's own faults, of which the other nodes get copies.
    pub(crate) fn faults(&self) -> &Faults {
        self.local_node.router.faults()
    }

    /// Returns true if a fault was injected since the start.
    pub(crate) fn has_had_faults(&self) -> bool {
        self.has_had_faults.load(Ordering::Relaxed)
    }

    fn note_fault(&self) {
        self.has_had_faults.store(true, Ordering::Relaxed);
    }

    /// Injects faults, instead of earlier ones with the same targets. Returns when all running nodes apply them.
    pub(crate) async fn set_faults(self: &Arc<Self>, new: Vec<HandlerFault>) {
        self.note_fault();
        let replaced = self.faults().set(new.clone());
        self.start_faults(new, replaced).await;
    }

    /// Injects faults of a lesson, unless one would replace a fault of the operator.
    pub(crate) async fn lease_faults(
        self: &Arc<Self>,
        lesson: LessonNumber,
        new: Vec<HandlerFault>,
    ) -> Result<(), InvalidInput> {
        self.note_fault();
        let replaced = self.faults().set_leased(lesson, new.clone()).map_err(|kept| {
            invalid!(
                "`{}` already has a fault that no lab has injected; end that first",
                kept.target()
            )
        })?;
        self.start_faults(new, replaced).await;
        Ok(())
    }

    /// Ends the selected faults of a lesson on all nodes.
    pub(crate) async fn end_leased_faults(
        self: &Arc<Self>,
        lesson: LessonNumber,
        is_selected: impl Fn(&HandlerFault) -> bool,
    ) {
        let ended = self.faults().remove_leased(lesson, is_selected);
        self.publish_end("removed", ended).await;
    }

    async fn start_faults(self: &Arc<Self>, new: Vec<HandlerFault>, replaced: Vec<HandlerFault>) {
        self.log_faults(EventKind::FaultEnded, &replaced, |fault| {
            format!("{}: replaced", fault.fault)
        });
        self.log_faults(EventKind::FaultStarted, &new, |fault| {
            let lifetime = Duration::from_millis(fault.fault.expires_in_ms);
            format!("{} for {}", fault.fault, humantime::format_duration(lifetime))
        });
        self.faults_changed.notify_one();
        self.publish_faults().await;
        for fault in new.iter().filter(|fault| fault.fault.down) {
            self.kill_instances(&fault.handler).await;
        }
    }

    /// Ends the faults that `is_selected` accepts. Returns their number when all running nodes have ended them.
    pub(crate) async fn clear_faults(self: &Arc<Self>, is_selected: impl Fn(&HandlerFault) -> bool) -> usize {
        self.end_faults("removed", |fault, _| is_selected(fault)).await
    }

    /// Replaces all faults of an experiment's side. Of those with the same target, the last one counts.
    pub(crate) async fn replace_faults(self: &Arc<Self>, new: Vec<HandlerFault>) {
        if self.faults().remove(|_, _| true).is_empty() && new.is_empty() {
            return;
        }

        self.note_fault();
        self.faults().set(new);
        self.faults_changed.notify_one();
        self.publish_faults().await;
    }

    /// Kills a child for an experiment, until the guard is dropped. Returns `None` if it is not running.
    pub(crate) fn keep_down(&self, node: &NodeName) -> Option<DropGuard> {
        self.note_fault();
        self.child_states.lock().get(node)?.child.as_ref()?.keep_down()
    }

    /// Kills a handler on all nodes. It starts again at once. Returns false if it runs nowhere.
    pub(crate) async fn kill_handler(&self, handler: &HandlerName) -> bool {
        let is_killed = self.kill_instances(handler).await;
        if is_killed {
            self.note_fault();
            self.event_log
                .record_handler(handler, EventKind::FaultStarted, "killed");
        }
        is_killed
    }

    /// Kills the processes that serve only this handler. In others, its instances end.
    async fn kill_instances(&self, handler: &HandlerName) -> bool {
        let mut is_killed = self.local_node.serves(handler);
        // The other parts of its file end too, wherever they are.
        let routes = self.local_node.routes();
        let is_part = routes.files.iter().any(|file| file.position(handler).is_some());
        if is_killed || is_part {
            self.local_node.kill(handler);
        }
        let mut shared = Vec::new();
        for (node, entry) in self.child_states.lock().iter() {
            let child = entry.child.as_ref();
            let address = entry.status().and_then(|status| status.address);
            let serves_it = entry.handlers.contains(handler);
            match address.filter(|_| serves_it || is_part) {
                // Kubernetes would delay each further start of a pod.
                Some(_) if serves_it && entry.handlers.len() == 1 && child.is_some() => {
                    is_killed |= child.is_some_and(Child::kill)
                }
                Some(address) => {
                    is_killed |= serves_it;
                    shared.push((node.clone(), address));
                }
                None => {}
            }
        }
        for (node, address) in &shared {
            let control = Control::Kill {
                handler: handler.clone(),
            };
            if let Err(error) = self.quic().send(node, *address, control).await {
                tracing::warn!(node = %node, "cannot kill `{handler}` on node `{node}`: {error}");
            }
        }
        is_killed
    }

    /// Ends each fault at its time. Never returns.
    pub(crate) async fn expire_faults(self: Arc<Self>) {
        loop {
            let changed = self.faults_changed.notified();
            let Some(next) = self.faults().next_end() else {
                changed.await;
                continue;
            };
            tokio::select! {
                () = changed => {}
                () = tokio::time::sleep_until(next.into()) => {
                    let now = Instant::now();
                    self.end_faults("expired", |_, ends_at| ends_at <= now).await;
                }
            }
        }
    }

    async fn end_faults(
        self: &Arc<Self>,
        reason: &str,
        is_over: impl Fn(&HandlerFault, Instant) -> bool,
    ) -> usize {
        let ended = self.faults().remove(is_over);
        self.publish_end(reason, ended).await
    }

    /// Logs faults that have ended, and ends them on the other nodes. Returns their number.
    async fn publish_end(self: &Arc<Self>, reason: &str, ended: Vec<HandlerFault>) -> usize {
        self.log_faults(EventKind::FaultEnded, &ended, |fault| {
            format!("{}: {reason}", fault.fault)
        });
        if !ended.is_empty() {
            self.publish_faults().await;
        }
        ended.len()
    }

    /// Records an event for each handler and text. Callers with the same fault are listed in one event, because a
    /// partition has a fault for each pair of handlers.
    fn log_faults(
        &self,
        kind: EventKind,
        faults: &[HandlerFault],
        to_text: impl Fn(&HandlerFault) -> String,
    ) {
        let mut events: BTreeMap<(&HandlerName, String), Vec<&str>> = BTreeMap::new();
        for fault in faults {
            let text = match &fault.replica {
                Some(node) => format!("{}, replica on {node}", to_text(fault)),
                None => to_text(fault),
            };
            let callers = events.entry((&fault.handler, text)).or_default();
            callers.extend(fault.caller.as_ref().map(HandlerName::as_str));
        }
        for ((handler, mut text), callers) in events {
            if !callers.is_empty() {
                text = format!("{text}, calls from {}", callers.join(", "));
            }
            self.event_log.record_handler(handler, kind, text);
        }
    }

    /// Applies the faults here and sends them to all children. Returns when the running ones apply them.
    async fn publish_faults(self: &Arc<Self>) {
        self.local_node.router.apply_faults();
        let updates = self.running_children().into_iter().map(|route| {
            let nodes = Arc::clone(self);
            let (generation, faults) = self.faults().snapshot(&route.name);
            async move {
                let name = &route.name;
                let message = match ControlMessage::new(&Control::Faults { generation, faults }) {
                    Ok(message) => message,
                    Err(error) => {
                        return tracing::error!("the faults cannot be sent to node `{name}`: {error}");
                    }
                };
                let step = ExpectedReply::FaultsApplied(name.clone(), generation);
                if let Err(reason) = nodes.request(&route, step, &message).await {
                    tracing::debug!(node = %name, "node `{name}` did not confirm the faults: {reason}");
                }
            }
        });
        // A task of its own, so that all nodes get the faults even if the client disconnects.
        let updates = futures_util::future::join_all(updates);
        let _ = self.local_node.tasks.spawn("faults", updates).await;
    }

    /// Sends the current faults to a node before it serves calls. Its later messages arrive after them.
    pub(super) async fn send_faults(&self, node: &NodeRoute) -> Result<(), cleave_transport::Error> {
        let (generation, faults) = self.faults().snapshot(&node.name);
        if faults.is_empty() {
            return Ok(());
        }
        let control = Control::Faults { generation, faults };
        self.quic().send(&node.name, node.address, control).await
    }
}
