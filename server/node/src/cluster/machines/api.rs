//! Changes of the cluster that the API offers: draining and removing machines, and the tokens with which others join.

use cleave_api::MachineApi;
use cleave_placement::cluster::{Error, NewToken, Role, TokenRecord};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use protocol::MachineName;
use protocol::api::doctor::TestedConnection;
use protocol::api::machines::{CreatedMachineToken, Machine, MachineToken, NewMachineToken};

use super::MachineRegistry;

impl MachineRegistry {
    async fn create_join_token(&self, new: NewMachineToken) -> Result<CreatedMachineToken, Error> {
        let lifetime_ms = Some(new.expires_in_ms).filter(|ms| *ms > 0);
        let token = NewToken {
            role: Role::Machine,
            name: new.name,
            expires_unix_ms: lifetime_ms.map(|ms| self.context.clock.reread().now_ms().saturating_add(ms)),
            uses: Some(new.uses).filter(|uses| *uses > 0),
            authority: self.authority.fingerprint(),
        };
        let token = self.store.create_token(token).await?;
        Ok(CreatedMachineToken {
            id: token.id(),
            token: token.to_secret_text(),
            home: self.local_node.quic.local_addr().to_string(),
        })
    }
}

impl MachineApi for MachineRegistry {
    fn list(&self) -> Vec<Machine> {
        // The method of the type itself.
        Self::list(self)
    }

    fn set_draining(&self, name: MachineName, draining: bool) -> BoxFuture<'_, Result<bool, Error>> {
        async move {
            let change = self.store.update(|data| {
                let Some(machine) = data.machines.get_mut(&name) else {
                    return Ok(false);
                };
                machine.draining = draining;
                Ok(true)
            });
            change.await
        }
        .boxed()
    }

    fn remove(&self, name: MachineName) -> BoxFuture<'_, Result<bool, Error>> {
        async move {
            let change = self
                .store
                .update(|data| Ok(data.machines.remove(&name).is_some()));
            change.await
        }
        .boxed()
    }

    fn tokens(&self) -> Vec<MachineToken> {
        let data = self.store.data();
        let now_ms = self.context.clock.reread().now_ms();
        let is_listed = |token: &&TokenRecord| token.role == Role::Machine && token.check(now_ms).is_ok();
        let tokens = data.tokens.iter().filter(is_listed).map(|token| MachineToken {
            id: token.id.clone(),
            name: token.name.clone(),
            expires_unix_ms: token.expires_unix_ms,
            uses: token.uses,
        });
        tokens.collect()
    }

    fn create_token(&self, new: NewMachineToken) -> BoxFuture<'_, Result<CreatedMachineToken, Error>> {
        self.create_join_token(new).boxed()
    }

    fn revoke_token(&self, id: String) -> BoxFuture<'_, Result<bool, Error>> {
        async move {
            let change = self.store.update(|data| {
                let mut tokens = data.tokens.iter_mut();
                let found = tokens.find(|token| token.role == Role::Machine && token.id == id);
                let Some(token) = found.filter(|token| !token.revoked) else {
                    return Ok(false);
                };
                token.revoked = true;
                Ok(true)
            });
            change.await
        }
        .boxed()
    }

    fn test_connections(&self) -> BoxFuture<'_, Vec<TestedConnection>> {
        self.probe_all().boxed()
    }
}
