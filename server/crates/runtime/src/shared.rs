//! Shared instances for handlers with async functions (WASI 0.3). They run on the concurrent engine and serve many
//! calls at a time.
//!
//! One task drives each store (`instance_task.rs`). Calls are assigned to an instance with free capacity and sent to
//! its task. wasmtime cannot cancel a single call in a store, which has these effects:
//! - A cancelled call keeps its capacity until its guest has ended.
//! - A call that waits past its deadline retires the instance, which then only finishes its other calls.
//! - A call that traps, or runs past its deadline without waiting, fails all active calls of the store. Their errors
//!   name it.
//!
//! Calls that had not started are assigned again. The policies `pooled` and `fresh` avoid these effects with one call
//! at a time per instance. A program always gets an instance of its own.

pub(super) mod active_calls;
mod http;
mod imports;
mod instance_task;
mod invoke;
mod job;
mod started_job;
#[cfg(test)]
mod tests;
pub(super) mod values;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use cleave_call::dispatch::Dispatcher;
use cleave_call::policy::Shedding;
use cleave_call::telemetry::Recorder;
use cleave_common::shutdown::Tasks;
use cleave_protocol::control::{InstanceMetrics, InstancePolicy};
use cleave_protocol::format::plural;
use cleave_protocol::{CallError, ErrorCode, HandlerName};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use wasmtime::component::InstancePre;

use super::deployed::HandlerContext;
use super::engine::Executor;
use super::grants::HandlerPolicy;
use super::host::Denials;
use super::host::filesystem::FolderSource;
use super::idle_instances::IdleInstances;
use super::instance_stats::{InstanceStats, TerminationReason};
use super::kill_switch::KillSwitch;
use super::parts::{Part, ended_error};
use super::pool::IDLE_FOR_MAX;
use super::prewarm::PrewarmTarget;
use super::settings::SettingsSource;
use super::source_places::SourcePlaces;
use super::store_state::StoreState;
use super::wait_queue::{NoPlace, WaitQueue};

pub(super) use self::http::{HttpAnswer, HttpExport, HttpJob};
pub(super) use imports::define;
pub(super) use invoke::{call, run_job};
use job::Job;
pub(super) use job::{EndedCall, JobWork};

/// The number of calls that one instance serves before it is replaced. Its active calls would hide a leak.
const USES_MAX: u32 = 1_024;

/// The time limit for starting an instance that no call waits for.
pub(super) const START_MAX: Duration = Duration::from_secs(10);

/// The data for creating instances of one version.
pub(super) struct InstanceSpec {
    pub(super) handler: HandlerName,
    pub(super) policy: Arc<HandlerPolicy>,
    pub(super) denials: Arc<Denials>,
    pub(super) places: Arc<SourcePlaces>,
    pub(super) stats: Arc<InstanceStats>,
    pub(super) kill_switch: Arc<KillSwitch>,
    pub(super) settings: Arc<SettingsSource>,
    pub(super) folders: Arc<FolderSource>,
    pub(super) pre: InstancePre<StoreState>,
    pub(super) part: Option<Arc<Part>>,
    pub(super) idle_instances: IdleInstances,
    /// The function for HTTP requests, if the handler serves them.
    pub(super) http: Option<HttpExport>,
    pub(super) instance_policy: InstancePolicy,
    pub(super) has_blocking_calls: bool,
    pub(super) executor: Arc<Executor>,
    pub(super) router: Dispatcher,
    pub(super) recorder: Arc<Recorder>,
    pub(super) tasks: Tasks,
    pub(super) prewarm_needed: Arc<Notify>,
}

impl InstanceSpec {
    pub(super) fn context(&self) -> HandlerContext<'_> {
        HandlerContext {
            handler: &self.handler,
            policy: &self.policy,
            denials: &self.denials,
            places: &self.places,
            stats: &self.stats,
            kill_switch: &self.kill_switch,
            tasks: &self.tasks,
            part: self.part.as_ref(),
        }
    }
}

/// A job in an instance's channel, with its capacity permit.
struct AssignedJob {
    job: Job,
    permit: CallPermit,
    cold: bool,
}

/// The instances of one version of a handler.
pub(super) struct SharedPool {
    inner: Arc<PoolState>,
}

/// The state that the pool shares with its instances' tasks.
struct PoolState {
    spec: Arc<InstanceSpec>,
    shedding: Arc<Shedding>,
    /// True if the pool has the one instance of a part in a file instance, which no other may replace.
    is_member: bool,
    /// The maximum number of concurrent calls of one instance.
    concurrency: usize,
    /// The maximum number of instances that accept calls.
    instances_max: usize,
    waiting_max: usize,
    uses_max: u32,
    slots: Mutex<Slots>,
    /// Notified when an instance may have free capacity.
    capacity_freed: Notify,
    /// Has one place, for the call that gets the next free capacity. The others wait behind it.
    waiting: Arc<WaitQueue>,
    /// The number of instances since the last update that a call had to wait for.
    cold_starts: AtomicU32,
    prewarm_target: PrewarmTarget,
}

#[derive(Default)]
struct Slots {
    /// The instances that accept calls.
    serving: Vec<InstanceSlot>,
    /// The number of instances that accept no more calls and finish their active ones.
    retiring: usize,
    next: u64,
}

/// The pool's view of an instance that accepts calls.
struct InstanceSlot {
    id: u64,
    jobs: mpsc::Sender<AssignedJob>,
    state: Arc<InstanceState>,
    /// The time of the first check that found no active call.
    idle_since: Option<Instant>,
}

/// The state that the pool shares with one instance's task.
#[derive(Default)]
struct InstanceState {
    /// The number of assigned calls, started or not.
    load: AtomicUsize,
    uses: AtomicU32,
    is_ready: AtomicBool,
}

/// The capacity of an instance that a call uses until its guest has ended.
struct CallPermit {
    state: Arc<InstanceState>,
    pool: Arc<PoolState>,
}

impl Drop for CallPermit {
    fn drop(&mut self) {
        self.state.load.fetch_sub(1, Ordering::AcqRel);
        self.pool.capacity_freed.notify_one();
    }
}

impl SharedPool {
    /// Creates the pool of a handler.
    pub(super) fn new(spec: InstanceSpec, shedding: &Arc<Shedding>) -> Self {
        Self::with_spec(Arc::new(spec), shedding, false)
    }

    /// Creates the pool of a member of a file instance.
    pub(super) fn for_member(&self) -> Self {
        Self::with_spec(Arc::clone(&self.inner.spec), &self.inner.shedding, true)
    }

    /// Returns true if this is the pool of a member whose instance has ended.
    pub(super) fn has_lost_member(&self) -> bool {
        self.inner.is_member && {
            let slots = self.inner.slots.lock();
            slots.next > 0 && slots.serving.is_empty()
        }
    }

    fn with_spec(spec: Arc<InstanceSpec>, shedding: &Arc<Shedding>, is_member: bool) -> Self {
        let mut limits = spec.policy.limits;
        if is_member {
            limits.instances_max = 1;
        }
        let policy = spec.instance_policy;
        let prewarm_target = PrewarmTarget::new(limits, Arc::clone(&spec.prewarm_needed));
        let concurrency = match policy {
            InstancePolicy::Shared => limits.instance_calls_max.min(limits.calls_max),
            InstancePolicy::Pooled | InstancePolicy::Fresh => 1,
        };
        let instances_max = limits.instances_max.min((limits.calls_max / concurrency).max(1));
        let waiting_max = limits.calls_max.saturating_sub(instances_max * concurrency) as usize;
        let first = waiting_max.min(1);
        let inner = PoolState {
            waiting: Arc::new(WaitQueue::new(
                &spec.handler,
                &spec.policy,
                shedding,
                first,
                waiting_max - first,
            )),
            concurrency: concurrency as usize,
            instances_max: instances_max as usize,
            waiting_max,
            shedding: Arc::clone(shedding),
            is_member,
            uses_max: match policy {
                _ if is_member => u32::MAX,
                InstancePolicy::Fresh => 1,
                // The next instance would have to wait for the longest call of this one.
                InstancePolicy::Shared if spec.policy.grants.data_folder.is_some() => u32::MAX,
                InstancePolicy::Shared | InstancePolicy::Pooled => USES_MAX,
            },
            spec,
            slots: Mutex::default(),
            capacity_freed: Notify::new(),
            cold_starts: AtomicU32::new(0),
            prewarm_target,
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    pub(super) fn handler(&self) -> &HandlerName {
        &self.inner.spec.handler
    }

    /// Returns the handler with its policy and counters, for errors.
    pub(super) fn context(&self) -> HandlerContext<'_> {
        self.inner.spec.context()
    }

    /// Assigns a job to an instance, and waits for free capacity until the deadline.
    pub(super) async fn submit(&self, job: Job) -> Result<(), CallError> {
        let deadline = job.call.deadline;
        let mut job = match self.inner.try_assign(job) {
            Ok(()) => return Ok(()),
            Err(job) => *job,
        };
        let inner = &self.inner;
        let handler = &inner.spec.handler;
        let too_late = || {
            let message = format!("no instance of `{handler}` had free capacity before the deadline");
            CallError::new(ErrorCode::Deadline, message)
        };
        let _first = inner
            .waiting
            .take_owned(deadline)
            .await
            .map_err(|reason| match reason {
                NoPlace::TooManyWait => inner.overloaded(),
                NoPlace::Deadline => too_late(),
                NoPlace::Shed(error) => error,
            })?;
        loop {
            let room = inner.capacity_freed.notified();
            tokio::pin!(room);
            room.as_mut().enable();
            job = match inner.try_assign(job) {
                Ok(()) => return Ok(()),
                Err(_) if self.has_lost_member() => return Err(ended_error(handler)),
                Err(job) => *job,
            };
            if tokio::time::timeout_at(deadline.into(), room).await.is_err() {
                return Err(too_late());
            }
        }
    }

    /// Starts an instance if there are fewer idle ones than wanted. Returns true if it did.
    pub(super) fn prewarm_one(&self) -> bool {
        let inner = &self.inner;
        let mut slots = inner.slots.lock();
        if !inner.prewarm_target.should_prewarm(slots.free()) || !inner.can_start_instance(&slots) {
            return false;
        }
        inner.start_instance(&mut slots, Instant::now() + START_MAX, false);
        true
    }

    /// Updates the prewarm target with the number of cold starts since the last update.
    pub(super) fn update_demand(&self) {
        let inner = &self.inner;
        inner
            .prewarm_target
            .update_demand(inner.cold_starts.swap(0, Ordering::Relaxed));
    }

    /// Retires instances that were idle for [`IDLE_FOR_MAX`], except the minimum that is kept warm.
    pub(super) fn drop_idle(&self, now: Instant) {
        let mut slots = self.inner.slots.lock();
        let mut spare = slots.free().saturating_sub(self.inner.prewarm_target.min_idle());
        let Slots {
            serving, retiring, ..
        } = &mut *slots;
        serving.retain_mut(|slot| {
            if slot.load() > 0 {
                slot.idle_since = None;
                return true;
            }
            let since = *slot.idle_since.get_or_insert(now);
            if spare == 0 || now.saturating_duration_since(since) < IDLE_FOR_MAX {
                return true;
            }
            spare -= 1;
            *retiring += 1;
            self.inner.spec.stats.count_ended(TerminationReason::Idle, 1);
            false
        });
    }

    /// Retires all idle instances, because another version or node takes over.
    pub(super) fn drop_all_idle(&self) {
        self.retire_some(usize::MAX, |slot| slot.load() == 0, TerminationReason::Undeployed);
    }

    /// Retires idle instances, to make room for those of other handlers.
    pub(super) fn drop_surplus(&self, count: usize) {
        self.retire_some(count, |slot| slot.load() == 0, TerminationReason::Surplus);
    }

    /// Retires all instances. They finish their active calls.
    pub(super) fn retire_all(&self) {
        self.retire_some(usize::MAX, |_| true, TerminationReason::Undeployed);
        self.inner.capacity_freed.notify_waiters();
    }

    fn retire_some(
        &self,
        count_max: usize,
        is_chosen: impl Fn(&InstanceSlot) -> bool,
        end: TerminationReason,
    ) {
        let mut slots = self.inner.slots.lock();
        let chosen = slots
            .serving
            .iter()
            .filter(|slot| is_chosen(slot))
            .take(count_max);
        let ids: Vec<u64> = chosen.map(|slot| slot.id).collect();
        for id in ids {
            self.inner.retire_slot(&mut slots, id, end);
        }
    }

    pub(super) fn idle_count(&self) -> usize {
        self.inner.slots.lock().free()
    }

    pub(super) fn instance_stats(&self) -> InstanceMetrics {
        let slots = self.inner.slots.lock();
        let idle = slots.free();
        InstanceMetrics {
            idle: idle as u64,
            busy: (slots.serving.len() - idle + slots.retiring) as u64,
            ..self.inner.spec.stats.snapshot()
        }
    }
}

impl Drop for SharedPool {
    fn drop(&mut self) {
        // When their channels close, the tasks finish their calls and end.
        let mut slots = self.inner.slots.lock();
        let retired = slots.serving.len();
        slots.retiring += retired;
        slots.serving.clear();
        self.inner
            .spec
            .stats
            .count_ended(TerminationReason::Undeployed, retired as u64);
    }
}

impl InstanceSlot {
    fn load(&self) -> usize {
        self.state.load.load(Ordering::Acquire)
    }
}

impl Slots {
    /// Returns the number of instances without a call.
    fn free(&self) -> usize {
        self.serving.iter().filter(|slot| slot.load() == 0).count()
    }
}

impl PoolState {
    /// Chooses the instance for another call.
    ///
    /// The order of preference is: the least loaded busy instance below a quarter of its capacity, an idle one, a new
    /// one, any with free capacity. The threshold is low because an instance runs on only one thread at a time.
    /// A guest whose calls block its instance shares one only if no other can start.
    fn choose_slot(self: &Arc<Self>, slots: &mut Slots, deadline: Instant) -> Option<usize> {
        let least_loaded = |slots: &Slots, loads: std::ops::Range<usize>| {
            let loaded = slots
                .serving
                .iter()
                .enumerate()
                .map(|(at, slot)| (slot.load(), at));
            let chosen = loaded.filter(|(load, _)| loads.contains(load)).min();
            chosen.map(|(_, at)| at)
        };
        let calm_max = if self.spec.has_blocking_calls { 1 } else { self.concurrency.div_ceil(4) };
        let calm = least_loaded(slots, 1..calm_max).or_else(|| least_loaded(slots, 0..1));
        if calm.is_some() {
            return calm;
        }
        if self.can_start_instance(slots) {
            self.cold_starts.fetch_add(1, Ordering::Relaxed);
            self.start_instance(slots, deadline, true);
            return slots.serving.len().checked_sub(1);
        }
        least_loaded(slots, 0..self.concurrency)
    }

    /// Chooses an instance that has had no call, as a program needs it.
    fn choose_unused_slot(self: &Arc<Self>, slots: &mut Slots, deadline: Instant) -> Option<usize> {
        let mut uses = slots
            .serving
            .iter()
            .map(|slot| slot.state.uses.load(Ordering::Relaxed));
        if let Some(unused) = uses.position(|uses| uses == 0) {
            return Some(unused);
        }

        // It is retired at once, so it takes no place of those that serve.
        if slots.serving.len() + slots.retiring >= 2 * self.instances_max {
            return None;
        }
        self.cold_starts.fetch_add(1, Ordering::Relaxed);
        self.start_instance(slots, deadline, true);
        slots.serving.len().checked_sub(1)
    }

    /// Assigns a job to an instance with free capacity, or returns it.
    fn try_assign(self: &Arc<Self>, job: Job) -> Result<(), Box<Job>> {
        let mut slots = self.slots.lock();
        let (chosen, uses_max) = match job.call.program {
            Some(_) => (self.choose_unused_slot(&mut slots, job.call.deadline), 1),
            None => (self.choose_slot(&mut slots, job.call.deadline), self.uses_max),
        };
        let Some(at) = chosen else {
            return Err(Box::new(job));
        };
        let slot = &mut slots.serving[at];
        slot.idle_since = None;
        let was_free = slot.state.load.fetch_add(1, Ordering::AcqRel) == 0;
        let uses = slot.state.uses.fetch_add(1, Ordering::Relaxed) + 1;
        let assigned = AssignedJob {
            job,
            cold: !slot.state.is_ready.load(Ordering::Acquire),
            permit: CallPermit {
                state: Arc::clone(&slot.state),
                pool: Arc::clone(self),
            },
        };
        let id = slot.id;
        // The channel is never full, because its capacity equals the instance's.
        let refused = slot.jobs.try_send(assigned).err().map(|error| match error {
            mpsc::error::TrySendError::Full(assigned) | mpsc::error::TrySendError::Closed(assigned) => {
                assigned
            }
        });
        if uses >= uses_max {
            let end = if uses_max == 1 {
                TerminationReason::FreshPolicy
            } else {
                TerminationReason::UseLimit
            };
            self.retire_slot(&mut slots, id, end);
        }
        if was_free && self.prewarm_target.should_prewarm(slots.free()) {
            self.prewarm_target.notify_removed();
        }
        drop(slots);
        match refused {
            None => Ok(()),
            Some(AssignedJob { job, .. }) => Err(Box::new(job)),
        }
    }

    /// Returns true if another instance may start. Retiring instances may temporarily double the total number.
    fn can_start_instance(&self, slots: &Slots) -> bool {
        if self.is_member {
            return slots.next == 0;
        }
        let max = self.instances_max;
        slots.serving.len() < max && slots.serving.len() + slots.retiring < 2 * max
    }

    /// Starts the task of a new instance.
    fn start_instance(self: &Arc<Self>, slots: &mut Slots, deadline: Instant, is_cold: bool) {
        let (sender, jobs) = mpsc::channel(self.concurrency);
        let id = slots.next;
        slots.next += 1;
        let state = Arc::new(InstanceState::default());
        slots.serving.push(InstanceSlot {
            id,
            jobs: sender,
            state: Arc::clone(&state),
            idle_since: None,
        });
        self.spec.stats.count_made(is_cold);
        let driver = instance_task::InstanceTask::new(Arc::clone(self), id, state, jobs);
        self.spec
            .tasks
            .spawn_with_handoff("instance", driver.run(deadline));
    }

    /// Stops assigning calls to an instance, which finishes its active ones. Returns false if it was already retired.
    fn retire_slot(&self, slots: &mut Slots, id: u64, end: TerminationReason) -> bool {
        let Some(at) = slots.serving.iter().position(|slot| slot.id == id) else {
            return false;
        };
        slots.serving.swap_remove(at);
        slots.retiring += 1;
        self.spec.stats.count_ended(end, 1);
        true
    }

    /// Retires an instance and wakes the waiting calls.
    fn retire(&self, id: u64, end: TerminationReason) {
        if self.retire_slot(&mut self.slots.lock(), id, end) {
            self.capacity_freed.notify_waiters();
        }
    }

    /// Records that an instance's task has ended.
    fn instance_ended(&self, id: u64, end: TerminationReason) {
        let mut slots = self.slots.lock();
        self.retire_slot(&mut slots, id, end);
        slots.retiring = slots.retiring.saturating_sub(1);
        drop(slots);
        self.prewarm_target.notify_removed();
        self.capacity_freed.notify_waiters();
    }

    fn overloaded(&self) -> CallError {
        let handler = &self.spec.handler;
        let section = self.spec.policy.section(handler);
        CallError::new(
            ErrorCode::Overloaded,
            format!(
                "`{handler}` has {} waiting for {} with room for {} each; raise `concurrency`, `instance_calls` or \
                 `instances` in {section}, or send less",
                plural(self.waiting_max as u64, "call", "calls"),
                plural(self.instances_max as u64, "instance", "instances"),
                plural(self.concurrency as u64, "call", "calls")
            ),
        )
    }
}
