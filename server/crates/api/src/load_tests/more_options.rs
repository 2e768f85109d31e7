//! `MoreOptions`: reads the values in `more_options` of a request, and refuses those that nobody has read.

use std::collections::BTreeMap;
use std::fmt::Display;

use cleave_protocol::api::load_tests::MORE_OPTIONS;
use cleave_protocol::{InvalidInput, invalid};

/// The options that are not read yet.
pub(super) struct MoreOptions(BTreeMap<String, String>);

impl MoreOptions {
    /// Fails if the API does not offer one of the options.
    pub(super) fn new(options: &BTreeMap<String, String>) -> Result<Self, InvalidInput> {
        match options.keys().find(|name| !MORE_OPTIONS.contains(&name.as_str())) {
            Some(name) => Err(invalid!(
                "`more_options` cannot have `{name}`; it takes {}",
                MORE_OPTIONS.join(", ")
            )),
            None => Ok(Self(options.clone())),
        }
    }

    pub(super) fn value<T, E: Display>(
        &mut self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, InvalidInput> {
        let Some(text) = self.0.remove(name) else {
            return Ok(None);
        };
        parse(&text)
            .map(Some)
            .map_err(|error| invalid!("invalid value `{text}` for `{name}`: {error}"))
    }

    /// Reads values that are separated by commas.
    pub(super) fn list<T, E: Display>(
        &mut self,
        name: &str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Result<Option<Vec<T>>, InvalidInput> {
        self.value(name, |text| {
            text.split_terminator(',').map(parse).collect::<Result<_, E>>()
        })
    }

    pub(super) fn flag(&mut self, name: &str) -> Result<bool, InvalidInput> {
        let is_empty = |text: &str| text.is_empty().then_some(()).ok_or("a flag has an empty value");
        Ok(self.value(name, is_empty)?.is_some())
    }

    /// Fails if an option was not read.
    pub(super) fn finish(self) -> Result<(), InvalidInput> {
        match self.0.keys().next() {
            Some(name) => Err(invalid!(
                "`{name}` has no effect with the other options of this request; leave it out"
            )),
            None => Ok(()),
        }
    }
}
