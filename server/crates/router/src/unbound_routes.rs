//! `UnboundRoutes`: the resolved routes of calls that come from no `BoundRoute`: requests of the ingress, calls of
//! built-in services, and calls whose callee the guest has selected by name.
//!
//! They belong to one route table. Looking up a route copies no name.

use std::sync::Arc;

use cleave_call::dispatch::Call;
use cleave_protocol::{HandlerName, InterfaceName};
use parking_lot::RwLock;
use rustc_hash::FxHashMap;

use super::table::Route;
use crate::edges::EDGES_MAX;

/// Maximum number of routes. A call to a named handler can have any interface, so there may be more. All are then
/// dropped.
const ROUTES_MAX: usize = EDGES_MAX;

/// The routes of one table.
#[derive(Default)]
pub(super) struct UnboundRoutes(RwLock<KnownRoutes>);

#[derive(Default)]
struct KnownRoutes {
    /// By caller, by interface, and by the callee that the call names.
    by_caller: FxHashMap<HandlerName, FxHashMap<InterfaceName, ByCallee>>,
    count: usize,
}

type ByCallee = FxHashMap<Option<HandlerName>, Arc<Route>>;

impl UnboundRoutes {
    /// Returns the route of a call if it was resolved in this version of the table.
    pub(super) fn find(&self, call: &Call, version: u64) -> Option<Arc<Route>> {
        let known = self.0.read();
        let by_interface = known.by_caller.get(&call.caller)?;
        let by_callee = by_interface.get(&call.function.interface)?;
        let route = by_callee.get(&call.handler)?;
        (route.version == version).then(|| Arc::clone(route))
    }

    /// Keeps the route of a call, unless its counters are part of no total. Nobody else has those, and they would use
    /// some kilobytes each.
    pub(super) fn insert(&self, call: &Call, route: &Arc<Route>) {
        if Arc::strong_count(&route.counters) == 1 {
            return;
        }
        let mut known = self.0.write();
        if known.count >= ROUTES_MAX {
            *known = KnownRoutes::default();
        }
        let KnownRoutes { by_caller, count } = &mut *known;
        let by_interface = by_caller.entry(call.caller.clone()).or_default();
        let by_callee = by_interface.entry(call.function.interface.clone()).or_default();
        let previous = by_callee.insert(call.handler.clone(), Arc::clone(route));
        *count += usize::from(previous.is_none());
    }

    pub(super) fn clear(&self) {
        *self.0.write() = KnownRoutes::default();
    }
}
