//! `Permissions`: the functions that callers may call on this node, and a fast check for each call.
//!
//! Access is denied by default. The permissions of a caller are cached per connection as a bitmap over this node's
//! function ids, until any permission changes. A cached check compares no names. Calls from the home node are always
//! allowed, because it relays calls of the ingress, queues and tools. Every denial is counted, but logged only once per
//! peer, caller and function.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use cleave_protocol::{FunctionPath, HandlerName, NodeName};
use parking_lot::Mutex;

use super::function_table::Exports;
use super::peer_connection::PeerConnection;

/// Maximum number of denials that are remembered to avoid duplicate log messages. Normal operation has far fewer.
const DENIED_CALLS_MAX: usize = 4_096;

/// Functions that each caller may call on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Permissions {
    callers: HashMap<HandlerName, HashSet<Callable>>,
}

/// A function of a handler. Versions within one semver range of the interface are interchangeable.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Callable {
    handler: HandlerName,
    track: String,
    function: Arc<str>,
}

impl Callable {
    fn new(handler: &HandlerName, function: &FunctionPath) -> Self {
        Self {
            handler: handler.clone(),
            track: function.interface.semver_range().to_owned(),
            function: Arc::clone(&function.function),
        }
    }
}

impl Permissions {
    /// Allows a caller to call a function of a handler.
    pub fn allow(&mut self, caller: &HandlerName, handler: &HandlerName, function: &FunctionPath) {
        let callables = self.callers.entry(caller.clone()).or_default();
        callables.insert(Callable::new(handler, function));
    }

    /// Returns a bitmap of the function ids that a caller may call.
    fn allowed_functions(&self, caller: &HandlerName, exports: &Exports) -> FunctionBitmap {
        let mut row = vec![0_u64; exports.len().div_ceil(u64::BITS as usize)];
        let Some(callables) = self.callers.get(caller) else {
            return row.into();
        };
        for id in 0..exports.len() {
            let entry = exports.get(id as u32).map(|entry| &entry.exported);
            let is_allowed =
                entry.is_some_and(|it| callables.contains(&Callable::new(&it.handler, &it.function)));
            if let Some(word) = row.get_mut(id / 64).filter(|_| is_allowed) {
                *word |= 1 << (id % 64);
            }
        }
        row.into()
    }
}

type FunctionBitmap = Arc<[u64]>;

fn is_set(row: &[u64], id: u32) -> bool {
    row.get(id as usize / 64)
        .is_some_and(|word| word & (1 << (id % 64)) != 0)
}

/// Cached permissions of one connection, indexed by the peer's caller ids.
#[derive(Debug, Default)]
pub(super) struct AuthCache {
    version: u64,
    rows: Vec<Option<FunctionBitmap>>,
}

impl AuthCache {
    fn allows(&self, caller: u32, function: u32) -> bool {
        let row = self.rows.get(caller as usize).and_then(Option::as_ref);
        row.is_some_and(|row| is_set(row, function))
    }

    fn with_row(&self, version: u64, caller: u32, row: &FunctionBitmap) -> Self {
        let mut rows = if self.version == version { self.rows.clone() } else { Vec::new() };
        // The id was announced, so this is no longer than the table of callers.
        rows.resize(rows.len().max(caller as usize + 1), None);
        if let Some(entry) = rows.get_mut(caller as usize) {
            *entry = Some(Arc::clone(row));
        }
        Self { version, rows }
    }
}

/// Reason for a denial. It can change when announcements or permissions arrive.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DenialReason {
    /// The peer did not announce the caller.
    UnknownCaller,
    /// The peer may not act as this handler.
    CallerNotAllowed(HandlerName),
    /// The caller may not call this function.
    FunctionNotAllowed(HandlerName),
}

impl DenialReason {
    /// Describes the caller for messages.
    pub(super) fn caller_label(&self, (caller, _): (u32, u32)) -> String {
        match self {
            Self::UnknownCaller => format!("caller {caller}, which it did not announce"),
            Self::CallerNotAllowed(name) | Self::FunctionNotAllowed(name) => format!("`{name}`"),
        }
    }
}

/// Decides which calls of peers are allowed on this node.
#[derive(Debug)]
pub(super) struct Authorizer {
    permissions: ArcSwap<Permissions>,
    /// Incremented with every change of any permission.
    version: AtomicU64,
    denied_calls: Mutex<HashMap<DeniedCall, u64>>,
}

impl Default for Authorizer {
    fn default() -> Self {
        Self {
            permissions: ArcSwap::default(),
            // Differs from the version 0 of an empty cache.
            version: AtomicU64::new(1),
            denied_calls: Mutex::default(),
        }
    }
}

type DeniedCall = (NodeName, String, u32);

impl Authorizer {
    pub(super) fn set(&self, permissions: Permissions) {
        self.permissions.store(Arc::new(permissions));
        self.invalidate();
    }

    /// Invalidates all cached decisions after a permission changed.
    pub(super) fn invalidate(&self) {
        self.version.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns the caller if the peer may act as it and it may call the function.
    pub(super) fn authorize(
        &self,
        peer_connection: &PeerConnection,
        exports: &ArcSwap<Exports>,
        (caller, function): (u32, u32),
    ) -> Result<HandlerName, DenialReason> {
        let version = self.version.load(Ordering::SeqCst);
        let cache = peer_connection.auth_cache.load();
        let name = peer_connection
            .remote_caller(caller)
            .ok_or(DenialReason::UnknownCaller)?;
        if peer_connection.peer.is_home() || (cache.version == version && cache.allows(caller, function)) {
            return Ok(name);
        }
        if !peer_connection.peer.may_act_as(&name) {
            return Err(DenialReason::CallerNotAllowed(name));
        }
        let row = self.permissions.load().allowed_functions(&name, &exports.load());
        if !is_set(&row, function) {
            return Err(DenialReason::FunctionNotAllowed(name));
        }
        peer_connection
            .auth_cache
            .rcu(|cache| cache.with_row(version, caller, &row));
        Ok(name)
    }

    /// Returns true if the same call was already denied under the current permissions.
    pub(super) fn was_denied(&self, node: &NodeName, caller: &str, function: u32) -> bool {
        let version = self.version.load(Ordering::SeqCst);
        let denied = self.denied_calls.lock();
        let key = (node.clone(), caller.to_owned(), function);
        denied.get(&key) == Some(&version)
    }

    /// Records a denial. Returns true if it is the first of its kind and must be logged.
    pub(super) fn record_denial(&self, node: &NodeName, caller: &str, function: u32) -> bool {
        let version = self.version.load(Ordering::SeqCst);
        let mut denied = self.denied_calls.lock();
        let key = (node.clone(), caller.to_owned(), function);
        if denied.len() >= DENIED_CALLS_MAX && !denied.contains_key(&key) {
            return false;
        }
        denied.insert(key, version).is_none()
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::frame::ExportEntry;
    use cleave_protocol::{InterfaceName, TypeHash};

    use super::*;

    fn name(text: &str) -> HandlerName {
        HandlerName::parse(text).unwrap()
    }

    fn path(interface: &str, function: &str) -> FunctionPath {
        FunctionPath::new(InterfaceName::parse(interface).unwrap(), function)
    }

    #[test]
    fn bitmap_has_exactly_the_allowed_functions() {
        let functions = (0..150).map(|n| ExportEntry {
            handler: name(if n % 2 == 0 { "cart" } else { "email" }),
            function: path("shop:cart/cart@0.1.4", &format!("f{n}")),
            type_hash: TypeHash([0; 16]),
        });
        let exports = Exports::default().with_served(functions.collect()).unwrap();
        let mut permissions = Permissions::default();
        // Allows another version of the range, a handler without the function, and another range.
        for n in [0, 64, 128] {
            let function = path("shop:cart/cart@0.1.0", &format!("f{n}"));
            permissions.allow(&name("checkout"), &name("cart"), &function);
            permissions.allow(&name("checkout"), &name("email"), &function);
        }
        permissions.allow(
            &name("checkout"),
            &name("cart"),
            &path("shop:cart/cart@0.2.0", "f2"),
        );
        let set = |caller: &str| {
            let row = permissions.allowed_functions(&name(caller), &exports);
            (0..1_000).filter(|id| is_set(&row, *id)).collect::<Vec<_>>()
        };
        assert_eq!(set("checkout"), [0, 64, 128]);
        assert_eq!(set("frontend"), Vec::<u32>::new());
    }

    #[test]
    fn discards_rows_of_old_permissions() {
        let row: FunctionBitmap = vec![0b10].into();
        let first = AuthCache::default().with_row(1, 3, &row);
        assert!(first.allows(3, 1) && !first.allows(3, 0) && !first.allows(2, 1) && !first.allows(9, 1));
        let both = first.with_row(1, 0, &row);
        assert!(both.allows(3, 1) && both.allows(0, 1));
        let newer = both.with_row(2, 0, &row);
        assert!(newer.allows(0, 1) && !newer.allows(3, 1));
    }

    #[test]
    fn logs_denial_once_per_permission_change() {
        let authorizer = Authorizer::default();
        let node = NodeName::parse("web").unwrap();
        assert!(!authorizer.was_denied(&node, "cart", 1));
        assert!(authorizer.record_denial(&node, "cart", 1));
        assert!(authorizer.was_denied(&node, "cart", 1));
        authorizer.invalidate();
        assert!(!authorizer.was_denied(&node, "cart", 1));
        assert!(
            !authorizer.record_denial(&node, "cart", 1),
            "it was logged before"
        );
        assert!(authorizer.record_denial(&node, "cart", 2));
    }
}
