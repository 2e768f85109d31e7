//! `Faults`: the injected faults, as one node knows them.
//!
//! Home changes its faults and sends numbered snapshots to its children. Each node ends a fault by its own clock, so a
//! lost message cannot extend it. The runtime applies the effects inside a handler, because only it knows when a call
//! holds an instance. The router applies those between two handlers. Without a fault, both read one flag.
//!
//! Only home knows that a fault concerns one replica. The node of that replica gets it as the fault of the handler.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use cleave_common::splitmix64;
use cleave_protocol::api::faults::{Fault, HandlerFault};
use cleave_protocol::api::lessons::LessonNumber;
use cleave_protocol::control::NumberedFault;
use cleave_protocol::{HandlerName, NodeName};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// Handler of a fault, the only caller whose calls are affected, and the only replica.
type Target = (HandlerName, Option<HandlerName>, Option<NodeName>);
type Table = BTreeMap<Target, Arc<ActiveFault>>;

/// The faults of all handlers.
#[derive(Debug, Default)]
pub struct Faults {
    /// False if no fault has effects inside a handler. Calls then take no lock.
    acts_in_handlers: AtomicBool,
    /// False if no fault has effects on calls on their way.
    acts_on_way: AtomicBool,
    current: Mutex<Numbered>,
}

#[derive(Debug, Default)]
struct Numbered {
    generation: u64,
    last_number: u64,
    table: Table,
}

impl Faults {
    /// Returns the fault with effects inside a handler, unless it has expired.
    pub fn in_handler(&self, handler: &HandlerName) -> Option<Arc<ActiveFault>> {
        if !self.acts_in_handlers.load(Ordering::Acquire) {
            return None;
        }
        let current = self.current.lock();
        let found = current.table.get(&(handler.clone(), None, None))?;
        (found.in_handler.has_effect() && found.is_active()).then(|| Arc::clone(found))
    }

    /// Returns the faults that calls from one handler to another meet on their way. That of a frozen caller is one of
    /// them. The calls of a queued edge go to a queue, so the faults of the callee do not affect them.
    pub fn on_way(
        &self,
        caller: &HandlerName,
        callee: &HandlerName,
        is_queued: bool,
    ) -> Vec<Arc<ActiveFault>> {
        if !self.acts_on_way.load(Ordering::Acquire) {
            return Vec::new();
        }
        let current = self.current.lock();
        let find = |handler: &HandlerName, caller: Option<&HandlerName>| {
            current.table.get(&(handler.clone(), caller.cloned(), None))
        };
        let frozen_caller = find(caller, None).filter(|fault| fault.in_handler.freeze);
        let of_edge = find(callee, Some(caller));
        let of_callee = find(callee, None).filter(|fault| !is_queued && fault.on_way.has_effect());
        let found = [frozen_caller, of_edge, of_callee].into_iter().flatten();
        found.cloned().collect()
    }

    /// Returns the active faults with their remaining time.
    pub fn list(&self) -> Vec<HandlerFault> {
        let current = self.current.lock();
        current
            .table
            .values()
            .filter_map(|fault| fault.with_remaining_time())
            .collect()
    }

    /// Returns the generation and the active faults that apply on another node.
    pub fn snapshot(&self, node: &NodeName) -> (u64, Vec<NumberedFault>) {
        let current = self.current.lock();
        let mut applied = BTreeMap::new();
        // The fault of a replica is sorted after that of its handler, and so replaces it.
        for ((handler, caller, replica), active) in &current.table {
            if replica.as_ref().is_none_or(|replica| replica == node)
                && let Some(HandlerFault { fault, .. }) = active.with_remaining_time()
            {
                let numbered = NumberedFault {
                    number: active.number,
                    handler: handler.clone(),
                    caller: caller.clone(),
                    fault,
                };
                applied.insert((handler, caller), numbered);
            }
        }
        (current.generation, applied.into_values().collect())
    }

    /// Ends the faults of a former home process. The next one numbers its snapshots anew.
    pub fn reset(&self) {
        self.replace(u64::MAX, Vec::new());
        self.current.lock().generation = 0;
    }

    /// Replaces all faults by a snapshot of home, unless it is older than the current one. Known faults continue.
    pub fn replace(&self, generation: u64, faults: Vec<NumberedFault>) {
        let mut current = self.current.lock();
        if generation < current.generation {
            return;
        }
        let mut before = std::mem::take(&mut current.table);
        for numbered in faults {
            let injected = HandlerFault {
                handler: numbered.handler,
                caller: numbered.caller,
                replica: None,
                fault: numbered.fault,
            };
            let number = numbered.number;
            let target = target(&injected);
            let fault = match before.entry(target.clone()) {
                Entry::Occupied(known) if known.get().number == number => known.remove(),
                _ => Arc::new(ActiveFault::new(number, injected)),
            };
            current.table.insert(target, fault);
        }
        for ended in before.values() {
            ended.removed.cancel();
        }
        current.generation = generation;
        self.update_flags(&current.table);
    }

    /// Sets faults of the operator. Returns those that they replace.
    pub fn set(&self, faults: Vec<HandlerFault>) -> Vec<HandlerFault> {
        self.insert(&mut self.current.lock(), None, faults)
    }

    /// Sets faults of a lesson. Returns those that they replace. If one of these is the operator's, nothing changes, and
    /// the error is that fault.
    pub fn set_leased(
        &self,
        lesson: LessonNumber,
        faults: Vec<HandlerFault>,
    ) -> Result<Vec<HandlerFault>, Box<HandlerFault>> {
        let mut current = self.current.lock();
        let mut replaced = faults
            .iter()
            .filter_map(|fault| current.table.get(&target(fault)));
        if let Some(kept) = replaced.find(|fault| fault.lesson.is_none() && fault.is_active()) {
            return Err(Box::new(kept.injected.clone()));
        }
        Ok(self.insert(&mut current, Some(lesson), faults))
    }

    fn insert(
        &self,
        current: &mut Numbered,
        lesson: Option<LessonNumber>,
        faults: Vec<HandlerFault>,
    ) -> Vec<HandlerFault> {
        let mut replaced = Vec::new();
        for injected in faults {
            current.last_number += 1;
            let target = target(&injected);
            let fault = Arc::new(ActiveFault {
                lesson,
                ..ActiveFault::new(current.last_number, injected)
            });
            replaced.extend(current.table.insert(target, fault));
        }
        current.generation += 1;
        self.update_flags(&current.table);
        replaced.iter().map(|fault| fault.end()).collect()
    }

    /// Returns true if a lesson has a fault.
    pub fn has_leased(&self, lesson: LessonNumber) -> bool {
        let current = self.current.lock();
        current.table.values().any(|fault| fault.lesson == Some(lesson))
    }

    /// Removes and returns the faults that `is_over` selects by their end.
    pub fn remove(&self, is_over: impl Fn(&HandlerFault, Instant) -> bool) -> Vec<HandlerFault> {
        self.extract(|fault| is_over(&fault.injected, fault.ends_at))
    }

    /// Removes and returns the selected faults of a lesson.
    pub fn remove_leased(
        &self,
        lesson: LessonNumber,
        is_selected: impl Fn(&HandlerFault) -> bool,
    ) -> Vec<HandlerFault> {
        self.extract(|fault| fault.lesson == Some(lesson) && is_selected(&fault.injected))
    }

    fn extract(&self, is_selected: impl Fn(&ActiveFault) -> bool) -> Vec<HandlerFault> {
        let mut current = self.current.lock();
        let removed: Vec<HandlerFault> = current
            .table
            .extract_if(.., |_, fault| is_selected(fault))
            .map(|(_, fault)| fault.end())
            .collect();
        current.generation += 1;
        self.update_flags(&current.table);
        removed
    }

    /// Returns the time at which the next fault expires.
    pub fn next_end(&self) -> Option<Instant> {
        let current = self.current.lock();
        current.table.values().map(|fault| fault.ends_at).min()
    }

    fn update_flags(&self, table: &Table) {
        let mut faults = table.values();
        let in_handlers = faults.clone().any(|fault| fault.in_handler.has_effect());
        let on_way = faults.any(|fault| fault.on_way.has_effect() || fault.in_handler.freeze);
        self.acts_in_handlers.store(in_handlers, Ordering::Release);
        self.acts_on_way.store(on_way, Ordering::Release);
    }
}

fn target(fault: &HandlerFault) -> Target {
    (fault.handler.clone(), fault.caller.clone(), fault.replica.clone())
}

/// A fault until its end. Calls can hold it for longer.
#[derive(Debug)]
pub struct ActiveFault {
    number: u64,
    /// The lesson with which it ends. Only home knows that.
    lesson: Option<LessonNumber>,
    /// The fault as it was injected.
    pub injected: HandlerFault,
    /// The effects inside the handler.
    pub in_handler: Fault,
    /// The effects on calls on their way to the handler.
    pub on_way: Fault,
    ends_at: Instant,
    /// Cancelled when no table has the fault any more.
    removed: CancellationToken,
    seed: u64,
    /// Number of calls by place and caller.
    calls: Mutex<BTreeMap<(Place, HandlerName), u64>>,
}

/// Where a fault affects a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// In an instance of the handler.
    Handler,
    /// Between caller and handler.
    Way,
}

impl ActiveFault {
    fn new(number: u64, injected: HandlerFault) -> Self {
        let fault = injected.fault;
        // All effects on the calls of one caller occur on their way.
        let (in_handler, on_way) = match injected.caller {
            Some(_) => (Fault::default(), fault),
            None => fault.split(),
        };
        Self {
            number,
            lesson: None,
            ends_at: Instant::now() + Duration::from_millis(fault.expires_in_ms),
            removed: CancellationToken::new(),
            seed: with_name(fault.seed.unwrap_or_else(rand::random), &injected.handler),
            calls: Mutex::default(),
            injected,
            in_handler,
            on_way,
        }
    }

    /// Returns true until the fault expires or is removed.
    pub fn is_active(&self) -> bool {
        !self.removed.is_cancelled() && Instant::now() < self.ends_at
    }

    /// Waits until the fault ends. Returns false if the deadline passes first.
    pub async fn wait_for_end(&self, deadline: Instant) -> bool {
        tokio::select! {
            () = self.removed.cancelled() => {}
            () = tokio::time::sleep_until(self.ends_at.min(deadline).into()) => {}
        }
        Instant::now() < deadline
    }

    /// Returns the random decisions about the next call of a caller. With a seed, they are the same for the n-th call of
    /// a caller in each run and placement.
    pub fn decide(&self, place: Place, caller: &HandlerName) -> Decisions {
        let mut calls = self.calls.lock();
        let count = calls.entry((place, caller.clone())).or_default();
        *count += 1;
        Decisions(splitmix64::mix(with_name(self.seed, caller) ^ *count))
    }

    /// Ends the fault for the calls that hold it, and returns it as it was injected.
    fn end(&self) -> HandlerFault {
        self.removed.cancel();
        self.injected.clone()
    }

    /// Returns the fault with its remaining time, unless it has expired.
    fn with_remaining_time(&self) -> Option<HandlerFault> {
        let left = self.ends_at.saturating_duration_since(Instant::now());
        let expires_in_ms = left.as_millis() as u64;
        (expires_in_ms > 0).then(|| HandlerFault {
            fault: Fault {
                expires_in_ms,
                ..self.injected.fault
            },
            ..self.injected.clone()
        })
    }
}

/// Random decisions about one call.
#[derive(Debug)]
pub struct Decisions(u64);

impl Decisions {
    /// Returns true with this probability, from 0 to 1.
    pub fn happens(&mut self, share: f64) -> bool {
        self.next_unit() < share
    }

    /// Returns a random number of ms from 0 to `max`.
    pub fn up_to_ms(&mut self, max: u64) -> u64 {
        (self.next_unit() * max as f64).ceil() as u64
    }

    /// Returns a number from 0 up to, but not including, 1.
    fn next_unit(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(splitmix64::INCREMENT);
        splitmix64::to_unit_f64(splitmix64::mix(self.0))
    }
}

/// Returns another seed for each name, the same in every process.
fn with_name(seed: u64, name: &HandlerName) -> u64 {
    let bytes = name.as_str().bytes();
    bytes.fold(seed, |seed, byte| {
        splitmix64::mix(seed.wrapping_add(u64::from(byte)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> HandlerName {
        HandlerName::parse(text).unwrap()
    }

    fn delay(handler: &str, delay_ms: u64, expires_in_ms: u64) -> HandlerFault {
        let fault = Fault {
            delay_ms,
            expires_in_ms,
            ..Fault::default()
        };
        HandlerFault {
            handler: name(handler),
            caller: None,
            replica: None,
            fault,
        }
    }

    fn drop_half(handler: &str, caller: Option<&str>) -> HandlerFault {
        let fault = Fault {
            drop_share: 0.5,
            seed: Some(7),
            expires_in_ms: 60_000,
            ..Fault::default()
        };
        HandlerFault {
            handler: name(handler),
            caller: caller.map(name),
            replica: None,
            fault,
        }
    }

    #[test]
    fn child_keeps_the_newest_snapshot() {
        let [email, cart] = ["email", "cart"].map(name);
        let home = Faults::default();
        let child = Faults::default();
        let delay_of = |handler| child.in_handler(handler).map(|fault| fault.in_handler.delay_ms);
        assert_eq!(home.set(vec![delay("email", 10, 60_000)]), []);
        let (old, old_faults) = home.snapshot(&node("email"));
        let replaced = home.set(vec![delay("email", 20, 60_000)]);
        assert_eq!(replaced[0].fault.delay_ms, 10);
        let (new, new_faults) = home.snapshot(&node("email"));
        child.replace(new, new_faults);
        child.replace(old, old_faults);
        assert_eq!((delay_of(&email), delay_of(&cart)), (Some(20), None));
        assert_eq!(home.remove(|fault, _| fault.handler == cart), []);
        assert_eq!(home.remove(|fault, _| fault.handler == email).len(), 1);
        let (newest, none) = home.snapshot(&node("email"));
        child.replace(newest, none);
        assert_eq!((delay_of(&email), home.next_end()), (None, None));
    }

    fn node(text: &str) -> NodeName {
        NodeName::parse(text).unwrap()
    }

    #[test]
    fn only_its_node_gets_the_fault_of_a_replica() {
        let home = Faults::default();
        let of_replica = HandlerFault {
            replica: Some(node("email-2")),
            ..delay("email", 20, 60_000)
        };
        let delay_on = |name_of_node| {
            let (child, (generation, faults)) = (Faults::default(), home.snapshot(&node(name_of_node)));
            child.replace(generation, faults);
            Some(child.in_handler(&name("email"))?.in_handler.delay_ms)
        };
        home.set(vec![of_replica]);
        assert_eq!(["email", "email-2"].map(delay_on), [None, Some(20)]);
        assert!(home.in_handler(&name("email")).is_none());
        assert_eq!(home.set(vec![delay("email", 10, 60_000)]), []);
        assert_eq!(["email", "email-2"].map(delay_on), [Some(10), Some(20)]);
    }

    #[test]
    fn expired_fault_has_no_effect() {
        let faults = Faults::default();
        faults.set(vec![delay("email", 20, 0)]);
        assert!(faults.in_handler(&name("email")).is_none());
        assert_eq!(faults.list(), []);
        assert!(faults.next_end().is_some(), "home still has to end it");
    }

    #[test]
    fn calls_meet_the_faults_of_their_edge_and_their_callee() {
        let faults = Faults::default();
        let [cart, email, queue] = ["cart", "email", "queue"].map(name);
        let met = |caller, callee, is_queued| faults.on_way(caller, callee, is_queued).len();
        assert_eq!(met(&cart, &email, false), 0);
        faults.set(vec![drop_half("email", None), drop_half("email", Some("cart"))]);
        assert_eq!(met(&cart, &email, false), 2);
        assert_eq!(met(&queue, &email, false), 1);
        assert_eq!(met(&email, &cart, false), 0, "a fault has one direction");
        assert_eq!(met(&cart, &email, true), 1, "a queue accepts messages for it");
        assert!(faults.in_handler(&email).is_none());
    }

    #[test]
    fn seed_decides_alike_on_every_node() {
        let home = Faults::default();
        let child = Faults::default();
        home.set(vec![drop_half("email", None)]);
        let [cart, email] = ["cart", "email"].map(name);
        let next = |faults: &Faults| {
            let fault = faults.on_way(&cart, &email, false).remove(0);
            let mut decisions = fault.decide(Place::Way, &cart);
            (decisions.happens(0.5), decisions.up_to_ms(1_000))
        };
        let (generation, snapshot) = home.snapshot(&node("email"));
        child.replace(generation, snapshot);
        let first: Vec<_> = (0..20).map(|_| next(&home)).collect();
        let second: Vec<_> = (0..20)
            .map(|_| {
                // An unrelated change does not start the sequence again.
                home.set(vec![drop_half("cart", None)]);
                let (generation, snapshot) = home.snapshot(&node("email"));
                child.replace(generation, snapshot);
                next(&child)
            })
            .collect();
        assert_eq!(first, second);
        let lost = first.iter().filter(|(is_lost, _)| *is_lost).count();
        assert!((1..20).contains(&lost), "{first:?}");
    }
}
