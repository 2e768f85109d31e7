//! `Choice`: finds the schema that a function was written for.
//!
//! 1. The schema in the handler's own WIT counts, unless another one fits better: comments can come from a folder
//!    that is newer than the component.
//! 2. A function keeps its remembered schema. It moves only if the handler was ahead of the service.
//! 3. A new function gets the schema that fits best, and of equal ones the newest.

use std::sync::Arc;

use cleave_protocol::InvalidInput;
use prost_reflect::MethodDescriptor;

use super::{Current, Function, History, Schema};
use crate::binding::{Fit, find_method};
use crate::{Binding, Rules, Side, rules, wit};

pub(super) struct Choice<'c> {
    history: &'c History,
    current: &'c Current,
    function: Function<'c>,
    /// The method as it is now.
    method: MethodDescriptor,
    /// The rules for earlier schemas.
    rules: Rules,
}

/// A function that is bound to a schema.
pub(super) struct Candidate {
    pub(super) schema: Arc<Schema>,
    pub(super) binding: Binding,
    /// The reason why the other side would misread its values.
    conflict: Option<InvalidInput>,
    /// True if the current names would move a value away from a field that still exists.
    has_moved_name: bool,
}

impl<'c> Choice<'c> {
    pub(super) fn new(
        history: &'c History,
        current: &'c Current,
        function: Function<'c>,
    ) -> Result<Self, InvalidInput> {
        Ok(Self {
            method: find_method(&current.service, function.name, &current.rules)?,
            rules: history.rules(current),
            history,
            current,
            function,
        })
    }

    /// `remembered` is the id of the schema that the function had so far.
    pub(super) fn choose(&self, remembered: Option<&String>) -> Result<Candidate, InvalidInput> {
        let remembered = remembered.and_then(|id| self.history.schema(id));
        if let Some(schema) = remembered {
            schema.pool()?;
        }
        // The file of a public interface is its contract, so a number that it has given up does not bind the handler.
        let holds = |kept: &Candidate| {
            self.current.side == Side::Client || kept.binding.removed == 0 || kept.has_moved_name
        };
        let found = match remembered.and_then(|schema| self.with(schema)).filter(holds) {
            Some(kept) => Ok(self.successor(&kept).unwrap_or(kept)),
            None => self.best(),
        };

        let written = self.function.written.and_then(|schema| self.with(schema));
        let written = written.filter(|written| found.iter().all(|other| written.fit() <= other.fit()));
        let mut chosen = written.map_or(found, Ok)?;
        chosen.conflict.take().map_or(Ok(chosen), Err)
    }

    /// Returns the binding to a newer schema if that only adds partners, or if the WIT was clearly written for it.
    fn successor(&self, kept: &Candidate) -> Option<Candidate> {
        if kept.fit().is_exact() {
            return None;
        }
        let is_written_for =
            |fit: Fit| fit.is_exact() && (kept.fit().missing > 0 || wit::is_generated(self.function.ty));
        // With reflection, home can know a newer schema than this node.
        let newest = [&self.current.schema].into_iter().chain(
            self.history
                .schemas
                .last()
                .filter(|last| **last != self.current.schema),
        );
        newest
            .filter(|schema| **schema != kept.schema)
            .filter_map(|schema| self.with(schema))
            .filter(|next| next.fit() < kept.fit())
            .find(|next| next.binding.extends(&kept.binding) || is_written_for(next.fit()))
    }

    fn best(&self) -> Result<Candidate, InvalidInput> {
        let mut best = self.with_current();
        for schema in self.history.schemas.iter().rev() {
            if best
                .as_ref()
                .is_ok_and(|best| best.fit().is_exact() && best.lost() == 0)
            {
                break;
            }
            let is_better = |other: &Candidate| {
                other.fit().missing == 0 && best.iter().all(|best| self.rank(other) < self.rank(best))
            };
            if let Some(better) = self.with(schema).filter(is_better) {
                best = Ok(better);
            }
        }
        best
    }

    /// Lower is better.
    fn rank(&self, candidate: &Candidate) -> [usize; 4] {
        let Fit { missing, different } = candidate.fit();
        let is_inexact = different > 0 && self.current.side == Side::Client;
        [missing, is_inexact.into(), candidate.lost(), different]
    }

    fn with_current(&self) -> Result<Candidate, InvalidInput> {
        let Current {
            schema, rules, side, ..
        } = self.current;
        Ok(Candidate {
            schema: Arc::clone(schema),
            binding: Binding::to_method(&self.method, self.function.ty, rules, *side)?,
            conflict: None,
            has_moved_name: false,
        })
    }

    /// Returns `None` if the names do not match, or if `rename` asks for a field that the schema does not have.
    fn with(&self, schema: &Arc<Schema>) -> Option<Candidate> {
        if *schema == self.current.schema {
            return self.with_current().ok();
        }
        let side = self.current.side;
        let pool = schema.pool().ok()?;
        let service = pool.get_service_by_name(self.current.service.full_name())?;
        let method = service
            .methods()
            .find(|method| method.name() == self.method.name())?;
        let mut binding = Binding::to_method(&method, self.function.ty, &self.rules, side).ok()?;

        let newer_rules = Rules {
            rename: rules::unknown_in(&self.current.rules.rename, pool),
            ..Rules::default()
        };
        let changes = binding.follow(&self.method, &self.rules, &newer_rules, side);
        let is_void = changes.is_overruled || side == Side::Server && changes.conflict.is_some();
        let misreading = changes.misreading.filter(|_| side == Side::Server);
        binding.bind_details(&self.method, self.function.ty, &self.current.rules, side);
        (!is_void).then(|| Candidate {
            schema: Arc::clone(schema),
            binding,
            conflict: changes.conflict.or(misreading),
            has_moved_name: changes.has_moved_name,
        })
    }
}

impl Candidate {
    fn fit(&self) -> Fit {
        self.binding.fit
    }

    /// Returns how many of its numbers the service no longer understands.
    fn lost(&self) -> usize {
        if self.conflict.is_some() { usize::MAX } else { self.binding.removed }
    }
}
