//! The cluster as the API sees it.

use cleave_api::MachineApi;
use cleave_cluster_store::{ClusterStore, Error, NewToken, Role};
use cleave_protocol::api::doctor::TestedConnection;
use cleave_protocol::api::machines::{CreatedMachineToken, Machine, NewMachineToken};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::MachineRegistry;

impl MachineApi for MachineRegistry {
    fn list(&self) -> Vec<Machine> {
        // The method of the type itself.
        Self::list(self)
    }

    fn store(&self) -> &ClusterStore {
        &self.joins.store
    }

    fn create_token(&self, new: NewMachineToken) -> BoxFuture<'_, Result<CreatedMachineToken, Error>> {
        let joins = &self.joins;
        let lifetime_ms = Some(new.expires_in_ms).filter(|ms| *ms > 0);
        let token = NewToken {
            role: Role::Machine,
            name: new.name,
            expires_unix_ms: lifetime_ms.map(|ms| joins.clock.reread().now_ms().saturating_add(ms)),
            uses: Some(new.uses).filter(|uses| *uses > 0),
            authority: joins.authority.fingerprint(),
        };
        async move {
            let token = joins.store.create_token(token).await?;
            Ok(CreatedMachineToken {
                id: token.id(),
                token: token.to_secret_text(),
                home: joins.address.to_string(),
            })
        }
        .boxed()
    }

    fn test_connections(&self) -> BoxFuture<'_, Vec<TestedConnection>> {
        self.probe_all().boxed()
    }
}
