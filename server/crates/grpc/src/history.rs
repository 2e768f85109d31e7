//! `History`: the schemas that a service has had, and the one that each function is bound to.
//!
//! Names count only once, when a function with a new type finds its schema. From then on it has the numbers and
//! meanings of that schema, as a generated stub has. `choice` has the rules. Home stores the history, and sends it to
//! the other nodes.

mod choice;
mod schema;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use cleave_call::wit_type::FunctionType;
use cleave_protocol::{HandlerName, InvalidInput};
use prost_reflect::ServiceDescriptor;
use serde::{Deserialize, Serialize};

use crate::{Binding, Rules, Side};
use choice::Choice;
pub use schema::Schema;

/// Maximum number of schemas that no function is bound to. A handler that was built for one may still come.
const UNUSED_MAX: usize = 16;
/// Maximum size of these together. They are a part of the routes.
const UNUSED_BYTES_MAX: usize = 1 << 20;

/// Histories by the name of their interface, without its version.
pub type Histories = BTreeMap<String, History>;

/// What is remembered of the service behind one interface.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// The ids of schemas, by [`Function::key`].
    functions: BTreeMap<String, String>,
    /// The same for each deployed handler, whose WIT can have its own numbers.
    callers: BTreeMap<String, BTreeMap<HandlerName, String>>,
    /// The schemas in the WIT of handlers, while home does not know the service and so cannot bind them.
    written: BTreeMap<HandlerName, String>,
    /// The entries of `rename`, also those for names that only earlier schemas have.
    rename: BTreeMap<String, String>,
    /// The newest one is last.
    schemas: Vec<Arc<Schema>>,
}

/// A service as it is now.
#[derive(Debug, Clone)]
pub(crate) struct Current {
    pub(crate) service: ServiceDescriptor,
    pub(crate) schema: Arc<Schema>,
    rules: Rules,
    side: Side,
}

/// A function as one handler has it.
#[derive(Debug, Clone, Copy)]
pub struct Function<'f> {
    pub handler: &'f HandlerName,
    pub name: &'f str,
    pub ty: &'f FunctionType,
    /// The schema in the comments of the handler's WIT.
    pub written: Option<&'f Arc<Schema>>,
}

impl Current {
    pub(crate) fn new(service: ServiceDescriptor, rules: &Rules, side: Side) -> Self {
        Self {
            schema: Schema::new(service.parent_pool()),
            service,
            rules: rules.clone(),
            side,
        }
    }
}

impl Function<'_> {
    /// Returns `SERVICE/FUNCTION HASH`. Unlike that of the type, the hash covers the names of the parameters.
    fn key(&self, service: &ServiceDescriptor) -> String {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.ty.hash().0);
        for (name, _) in &self.ty.params {
            hasher.update(name.as_bytes()).update(b",");
        }
        let hash = hasher.finalize().to_hex();
        format!("{}/{} {}", service.full_name(), self.name, &hash[..16])
    }
}

impl History {
    /// Binds a function without remembering it.
    pub(crate) fn bind(&self, current: &Current, function: Function<'_>) -> Result<Binding, InvalidInput> {
        let key = function.key(&current.service);
        // The command line calls with the type of any handler.
        let callers = self.callers.get(&key);
        let own = callers.and_then(|all| all.get(function.handler).or_else(|| all.values().next()));
        let remembered = own.or_else(|| self.functions.get(&key));
        let written = self.written.get(function.handler).and_then(|id| self.schema(id));
        let function = Function { written, ..function };
        Ok(Choice::new(self, current, function)?.choose(remembered)?.binding)
    }

    /// Binds a function as [`Self::remember`] would, whichever version of its handler is deployed. Also returns the
    /// schema that it is bound to.
    pub(crate) fn bind_version(
        &self,
        current: &Current,
        function: Function<'_>,
    ) -> Result<(Arc<Schema>, Binding), InvalidInput> {
        let remembered = self.functions.get(&function.key(&current.service));
        let chosen = Choice::new(self, current, function)?.choose(remembered)?;
        Ok((chosen.schema, chosen.binding))
    }

    /// Adds the current schema, and remembers the schema of each function that can be bound. Returns true if all their
    /// values have partners.
    pub(crate) fn remember(&mut self, current: &Current, functions: &[Function<'_>]) -> bool {
        self.rename = self.rules(current).rename;
        self.callers.clear();
        self.written.clear();

        let mut is_complete = true;
        for function in functions {
            let key = function.key(&current.service);
            let choice = Choice::new(self, current, *function);
            let Ok(chosen) = choice.and_then(|choice| choice.choose(self.functions.get(&key))) else {
                is_complete = false;
                continue;
            };
            is_complete &= chosen.binding.is_complete();

            let id = chosen.schema.id.clone();
            // The numbers in one handler's WIT say nothing about an older handler with the same type.
            if function.written != Some(&chosen.schema) || !self.functions.contains_key(&key) {
                self.functions.insert(key.clone(), id.clone());
            }
            if current.side == Side::Client {
                let callers = self.callers.entry(key).or_default();
                callers.entry(function.handler.clone()).or_insert(id);
            }
            if !self.schemas.contains(&chosen.schema) {
                self.schemas.push(chosen.schema);
            }
        }

        self.schemas.retain(|schema| *schema != current.schema);
        self.schemas.push(Arc::clone(&current.schema));
        self.limit_unused();
        is_complete
    }

    /// Keeps the schemas in the WIT of handlers, for a node that reaches the service before home does.
    pub(crate) fn remember_written(&mut self, functions: &[Function<'_>]) {
        self.written.clear();
        for function in functions {
            let Some(schema) = function.written else { continue };
            self.written
                .entry(function.handler.clone())
                .or_insert_with(|| schema.id.clone());
            if !self.schemas.contains(schema) {
                self.schemas.insert(0, Arc::clone(schema));
            }
        }
        self.limit_unused();
    }

    /// Returns what other nodes need: the history without the functions of former versions of handlers, as far as
    /// their schemas exceed the limits.
    #[must_use]
    pub fn for_nodes(&self) -> Self {
        let mut part = self.clone();
        let mut functions = std::mem::take(&mut part.functions);
        part.limit_unused();
        functions.retain(|_, id| part.schema(id).is_some());
        Self { functions, ..part }
    }

    /// Returns the rules without the entries of `rename` that were valid before. A service may have renamed those since.
    pub(crate) fn unchecked_rules(&self, rules: &Rules) -> Rules {
        let mut rules = rules.clone();
        rules.rename.retain(|name, _| !self.rename.contains_key(name));
        rules
    }

    /// Returns the rules, with the earlier entries of `rename` for names that the service no longer has.
    fn rules(&self, current: &Current) -> Rules {
        let mut rename = crate::rules::unknown_in(&self.rename, current.service.parent_pool());
        rename.extend(current.rules.rename.clone());
        Rules {
            rename,
            ..current.rules.clone()
        }
    }

    pub(crate) fn newest_schema(&self) -> Option<&Arc<Schema>> {
        self.schemas.last()
    }

    pub(crate) fn schema(&self, id: &str) -> Option<&Arc<Schema>> {
        self.schemas.iter().find(|schema| schema.id == id)
    }

    fn limit_unused(&mut self) {
        let of_callers = self
            .callers
            .values()
            .chain([&self.written])
            .flat_map(BTreeMap::values);
        let used: HashSet<_> = self.functions.values().chain(of_callers).collect();
        let mut count = 0;
        let mut bytes = 0;
        self.schemas.reverse();
        self.schemas.retain(|schema| {
            if used.contains(&schema.id) {
                return true;
            }
            count += 1;
            bytes += schema.size_bytes();
            count <= UNUSED_MAX && bytes <= UNUSED_BYTES_MAX
        });
        self.schemas.reverse();
    }
}
