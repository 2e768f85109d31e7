//! `Effects`: what a recorded function does outside of its process, with all that it calls.
//!
//! They decide where code runs that no module calls as a service: callbacks of libraries, methods of models, and the
//! helpers that a layer has in a file with the name of a feature.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::SpanKind;
use cleave_spans::service_calls::{Name, Names};

use super::Trace;
use crate::engine::steps::ANCESTORS_MAX;
use crate::systems::modules::Modules;
use crate::systems::recorded::Role;
use crate::systems::span_set::Record;
use crate::systems::tables::Owners;

/// What decides which calls cross a boundary.
#[derive(Clone, Copy)]
pub(in crate::systems) enum Rules<'o> {
    /// Only the role of a call: every callback is copied.
    Roles,
    /// The owners of the tables are to be found, so every callback with I/O runs in its own module.
    FindOwners,
    Owners(&'o Owners),
}

#[derive(Debug, Clone, Default)]
pub(super) struct Effects {
    has_io: bool,
    /// The modules whose tables it uses.
    owners: BTreeSet<Name>,
}

/// A statement that a function in a layer has run, itself or through others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::systems) struct LayerStatement {
    pub module: Name,
    /// The place of the function.
    pub function: Name,
    pub statement: Name,
}

impl Trace<'_> {
    pub(super) fn layer_statements(&self, modules: &Modules) -> impl Iterator<Item = LayerStatement> {
        let clients = self.records.iter().enumerate();
        let clients = clients.filter(|(_, record)| record.facts.kind == SpanKind::Client);

        clients.flat_map(move |(index, statement)| {
            let callers = std::iter::successors(self.calls.parents[index], |span| self.calls.parents[*span]);
            let callers = callers.take(ANCESTORS_MAX).map(|span| &self.records[span]);
            callers
                .filter(|caller| caller.is_in_layer)
                .filter_map(move |caller| {
                    Some(LayerStatement {
                        module: modules.of(caller)?,
                        function: caller.location?,
                        statement: statement.label,
                    })
                })
        })
    }
}

impl<'o> Rules<'o> {
    /// Returns the effects of each span.
    pub(super) fn effects(self, trace: &Trace<'_>) -> Vec<Effects> {
        let mut effects = vec![Effects::default(); trace.records.len()];
        for &index in trace.calls.order.iter().rev() {
            let record = &trace.records[index];
            if record.facts.kind == SpanKind::Client {
                effects[index].has_io = true;
                effects[index].owners.extend(self.owners_of(record));
            }
            if let Some(parent) = trace.calls.parents[index] {
                let Effects { has_io, owners } = effects[index].clone();
                effects[parent].has_io |= has_io;
                effects[parent].owners.extend(owners);
            }
        }
        effects
    }

    /// Returns the modules whose tables a statement uses.
    pub(super) fn owners_of(self, statement: &Record) -> &'o [Name] {
        match self {
            Self::Owners(owners) => owners
                .of_statement
                .get(&statement.label)
                .map_or(&[], Vec::as_slice),
            Self::Roles | Self::FindOwners => &[],
        }
    }

    /// Returns the module whose table a statement writes.
    pub(super) fn owner_of_write(self, statement: &Record) -> Option<Name> {
        let Self::Owners(owners) = self else { return None };
        owners.of_write.get(&statement.label).copied()
    }

    pub(super) fn is_in_helper(self, statement: &Record) -> bool {
        matches!((self, statement.location), (Self::Owners(owners), Some(place)) if owners.helpers.contains(&place))
    }

    /// Returns true if the caller of a function of `module` would run a copy of it.
    pub(super) fn copies(self, function: &Record, module: Name, effects: &Effects) -> bool {
        match (function.role, self) {
            (Role::Decorator, _) | (Role::Callback, Self::Roles) => true,
            (Role::Callback, Self::FindOwners) => !effects.has_io,
            (Role::Callback, Self::Owners(_)) => !effects.owners.contains(&module),
            (_, Self::Roles) => false,
            (_, Self::Owners(owners)) if owners.is_helper_in_layer(function, module) => true,
            _ => function.is_model_method && !effects.has_io,
        }
    }

    /// Returns the module of a request whose view is a library's: of those with tables, the one that it calls most.
    pub(super) fn module_of_library_view(
        self,
        trace: &Trace<'_>,
        modules: &Modules,
        names: &Names,
    ) -> Option<Name> {
        let Self::Owners(owners) = self else { return None };
        let mut calls: BTreeMap<Name, u64> = BTreeMap::new();
        for (record, parent) in trace.records.iter().zip(&trace.calls.parents) {
            if record.role == Role::View {
                return None;
            }
            let is_from_view = parent.is_some_and(|parent| trace.records[parent].role == Role::Framework);
            let module = modules
                .of(record)
                .filter(|module| owners.modules.contains(module));
            if let Some(module) = module.filter(|_| is_from_view && record.role == Role::Callback) {
                *calls.entry(module).or_default() += u64::from(record.calls);
            }
        }

        let most = calls
            .into_iter()
            .min_by_key(|(module, calls)| (Reverse(*calls), names.text(*module)));
        most.map(|(module, _)| module)
    }
}
