//! The verb `show` of nouns without a page of their own: finds one object in its list, and prints its row as lines.

use clap::Args;
use cleave_protocol::api::Page;
use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::did_you_mean;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Remote;
use super::client::Client;
use super::error::{Error, failed};
use super::output::Table;

/// Arguments of `cleave NOUN show`.
#[derive(Debug, Args)]
pub(super) struct ShowArgs {
    /// Name or ID, from the first column of `ls`
    name: String,

    #[command(flatten)]
    remote: Remote,
}

impl ShowArgs {
    /// Prints the item of a list that has the name. `noun` is its command.
    pub(super) async fn run<Q, T: Serialize + DeserializeOwned>(
        &self,
        noun: &str,
        list: &Endpoint<Q, (), Page<T>>,
        name_of: fn(&T) -> &str,
        table: fn(&[T]) -> Table<'_, T>,
    ) -> Result<(), Error> {
        let found = [find(&self.remote.client(), noun, list, name_of, &self.name).await?];
        self.remote.print(&found[0], &table(&found).render_fields())
    }
}

/// Returns the item of a list that has the name.
pub(super) async fn find<Q, T: DeserializeOwned>(
    client: &Client,
    noun: &str,
    list: &Endpoint<Q, (), Page<T>>,
    name_of: fn(&T) -> &str,
    name: &str,
) -> Result<T, Error> {
    let items = client.fetch(list).await?.items;
    let error = not_found(noun, name, items.iter().map(name_of));
    items.into_iter().find(|item| name_of(item) == name).ok_or(error)
}

/// Returns the error for a name that is not in the list of a noun.
pub(super) fn not_found<'a>(noun: &str, name: &str, known: impl Iterator<Item = &'a str>) -> Error {
    failed!(
        "there is no {noun} `{name}`; see `cleave {noun} ls`{}",
        did_you_mean(name, known)
    )
}
