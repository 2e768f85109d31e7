//! The [`StoreId`] as a record. It belongs to no queue, so the followers of all versions skip it.

use serde::{Deserialize, Serialize};

use super::Queues;
use crate::{Result, StoreId};

#[derive(Serialize, Deserialize)]
struct Head {
    id: StoreId,
}

impl Queues {
    pub(super) async fn store_id(&self) -> Result<StoreId> {
        let subject = self.names.other("store");
        if let Some(record) = self.store.newest(&subject).await? {
            return Ok(record.head::<Head>()?.id);
        }

        let head = Head {
            id: StoreId::random(),
        };
        if self.store.put_head(&subject, 0, &head).await?.is_some() {
            return Ok(head.id);
        }

        // Another machine was faster.
        match self.store.newest(&subject).await? {
            Some(record) => Ok(record.head::<Head>()?.id),
            None => Err(self.store.failed("the id of the store cannot be read yet")),
        }
    }
}
