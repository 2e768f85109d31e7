//! Keeps the field numbers of the versions of one handler apart.
//!
//! A call has only its handler and the hash of its type, which covers neither the names of parameters nor the numbers
//! in the WIT. So versions with different numbers must not run at the same time. A queued call outlasts its version,
//! and is stored with its *numbering*: `SCHEMA:NAME,NAME`, the id of the schema in the WIT and the names of the parameters.

use std::sync::Arc;

use cleave_call::wit_type::FunctionType;
use cleave_protocol::{HandlerName, InvalidInput, invalid};

use super::{Method, Service};
use crate::history::{Current, Function, History, Schema};
use crate::metadata::Parameters;

impl Service {
    /// Returns the text to store with a queued call of a function.
    pub fn numbering(&self, function: Function<'_>) -> String {
        let current = self.descriptor.read().clone();
        let bound = current.and_then(|current| self.bind_version(&self.history.read(), &current, function));

        // The history does not keep a schema that fits worse than another one.
        let counts = |written: &&Arc<Schema>| bound.iter().all(|(schema, _)| schema == *written);
        let id = function.written.filter(counts).map_or("", |schema| schema.id());
        format!("{id}:{}", parameter_names(function).join(","))
    }

    /// Returns true if two versions of a handler can share the binding of a function that has the same type in both.
    pub fn has_same_numbers(&self, running: Function<'_>, newer: Function<'_>) -> bool {
        if running.written == newer.written && parameter_names(running) == parameter_names(newer) {
            return true;
        }

        let history = self.history.read();
        // Until the server has answered, the latest known schema stands for it.
        let current = self.descriptor.read().clone().ok().or_else(|| {
            let pool = newer.written.or_else(|| history.newest_schema())?.pool().ok()?;
            self.settings.with_history(history.clone()).current(pool).ok()
        });
        let Some(current) = current else { return false };

        let Ok((_, before)) = self.bind_version(&history, &current, running) else {
            // The running version cannot call it at all.
            return true;
        };
        let metadata_names = |function| {
            let names = parameter_names(function).into_iter();
            Vec::from_iter(names.map(|name| self.settings.parameters.get(name)))
        };
        let after = self.bind_version(&history, &current, newer);
        metadata_names(running) == metadata_names(newer)
            && after.is_ok_and(|(_, after)| {
                after.binding.extends(&before.binding) && before.binding.extends(&after.binding)
            })
    }

    /// Binds the function of a queued call as the version that has sent it.
    pub(super) fn bind_queued(
        &self,
        history: &History,
        handler: &HandlerName,
        name: &str,
        ty: &FunctionType,
        numbering: &str,
    ) -> Result<Method, InvalidInput> {
        let (id, names) = numbering.split_once(':').unwrap_or_default();
        let written = history.schema(id);
        if written.is_none() && !id.is_empty() {
            return Err(invalid!(
                "the field numbers of the version of `{handler}` that sent this call are not known; deploy that version \
                 again, or delete the message"
            ));
        }

        let mut ty = ty.clone();
        for ((own, _), sent) in ty.params.iter_mut().zip(names.split(',')) {
            sent.clone_into(own);
        }
        let function = Function {
            handler,
            name,
            ty: &ty,
            written,
        };
        let current = self.descriptor.read().clone()?;
        let (_, method) = self.bind_version(history, &current, function)?;
        Ok(method)
    }

    /// Binds a function whichever version of its handler is deployed. Also returns the schema that it is bound to.
    fn bind_version(
        &self,
        history: &History,
        current: &Current,
        function: Function<'_>,
    ) -> Result<(Arc<Schema>, Method), InvalidInput> {
        let mut ty = function.ty.clone();
        let parameters = Parameters::split(&mut ty, &self.settings.parameters)?;
        let (schema, binding) = history.bind_version(current, Function { ty: &ty, ..function })?;
        Ok((schema, Method { binding, parameters }))
    }
}

fn parameter_names(function: Function<'_>) -> Vec<&str> {
    function.ty.params.iter().map(|(name, _)| name.as_str()).collect()
}
