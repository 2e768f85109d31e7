//! The [`StoreId`] as a key. Reading it writes nothing, so that also works while the memory of the server is full.

use super::failure::decode;
use super::link::ServerLink;
use super::script::Call;
use crate::{Result, StoreId};

pub(super) async fn read_or_create(link: &ServerLink) -> Result<StoreId> {
    let key = link.keys().store_id();
    let read = || link.call(Call::command("GET").arg(&key));
    if let Some(id) = decode::<Option<String>>(read().await?)? {
        return Ok(id.into());
    }

    let id = StoreId::random();
    link.commit(Call::command("SET").arg(&key).arg(id.as_str()).arg("NX"))
        .await?;
    Ok(decode::<String>(read().await?)?.into())
}
