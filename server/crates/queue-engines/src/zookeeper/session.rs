//! Begins sessions of [`ZooKeeper`]: TLS, authentication, and the directory with its ACL.

use std::path::Path;
use std::time::Duration;

use zookeeper_client::{
    Acl, Acls, AddWatchMode, AuthId, Client, CreateMode, CreateOptions, Error, Permission, TlsOptions,
};

use super::{ZooKeeper, failed};
use crate::address::Credentials;
use crate::health::Obstacle;
use crate::records::server::{Failure, Tried};

/// Time after which the servers should end the session of a silent machine. They can grant another one.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// A session must end sooner than finished records are deleted, so that a paused machine cannot change a znode that was
/// deleted and created again.
const SESSION_TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// Time without an answer after which a server counts as lost.
const SILENCE_MAX: Duration = Duration::from_secs(4);

impl ZooKeeper {
    /// Checks the address and the server with a session of its own. The follower opens the one that operations use.
    pub(super) async fn check_address(&self) -> Result<(), Obstacle> {
        let client = self.connect().await?;
        let watcher = client
            .watch(&self.directory, AddWatchMode::PersistentRecursive)
            .await;
        watcher.map(drop).map_err(|error| self.explain(&error))
    }

    /// Begins a session with any server that belongs to a majority.
    pub(super) async fn connect(&self) -> Result<Client, Obstacle> {
        let address = &self.address;
        let mut connector = Client::connector()
            .with_session_timeout(SESSION_TIMEOUT)
            .with_connection_timeout(SILENCE_MAX)
            .with_fail_eagerly();
        if let Credentials::Password { user, password } = &address.credentials {
            connector = connector.with_auth("digest", format!("{user}:{password}").as_bytes());
        }
        let connected = async {
            let client = match &address.ca {
                Some(ca) => {
                    connector
                        .with_tls(self.tls(ca)?)
                        .secure_connect(&address.written_hosts)
                        .await?
                }
                None => connector.connect(&address.written_hosts).await?,
            };
            self.prepare(&client).await?;
            Ok(client)
        };
        let client = connected.await.map_err(|error| self.explain(&error))?;
        if client.session_timeout() > SESSION_TIMEOUT_MAX {
            return Err(Obstacle::Permanent(failed(format!(
                "cannot use `{}`: the servers keep a silent session for {} ms; set their `minSessionTimeout` to at most {}",
                self.directory,
                client.session_timeout().as_millis(),
                SESSION_TIMEOUT_MAX.as_millis(),
            ))));
        }
        Ok(client)
    }

    fn tls(&self, ca: &Path) -> Result<TlsOptions, Error> {
        let read = |file: &Path| {
            let text = std::fs::read_to_string(file);
            text.map_err(|error| Error::UnexpectedError(format!("cannot read `{}`: {error}", file.display())))
        };
        let options = TlsOptions::new().with_pem_ca(&read(ca)?)?;
        match &self.address.identity {
            Some((certificate, key)) => options.with_pem_identity(&read(certificate)?, &read(key)?),
            None => Ok(options),
        }
    }

    /// Creates the directory. The server accepts any password, so only a write shows whether it is the right one.
    async fn prepare(&self, client: &Client) -> Result<(), Error> {
        match client.set_data(&self.directory, &[], None).await {
            Err(Error::NoNode) => self.create_directory(client).await?,
            written => drop(written?),
        }
        // Servers before 3.6 refuse this request. They also lack persistent watches.
        client.list_ephemerals(&self.directory).await?;
        // In an open directory, anybody can add and delete messages. Changing its ACL would leave the existing znodes open,
        // and would lock out other nodes.
        if self.address.credentials != Credentials::None
            && client.get_acl(&self.directory).await?.0 == *Acls::anyone_all()
        {
            return Err(Error::InvalidAcl);
        }
        Ok(())
    }

    /// Creates the path with its directory. Other users can add their paths to its ancestors, but cannot delete any.
    async fn create_directory(&self, client: &Client) -> Result<(), Error> {
        let parent = self.directory.rsplitn(3, '/').nth(2).unwrap_or_default();
        let has_user = self.address.credentials != Credentials::None;
        if has_user && !parent.is_empty() && client.check_stat(parent).await == Ok(None) {
            let shared = [
                Acl::new(Permission::ALL, AuthId::authed()),
                Acl::new(Permission::READ | Permission::CREATE, AuthId::anyone()),
            ];
            client
                .mkdir(parent, &CreateMode::Persistent.with_acls(Acls::new(&shared)))
                .await?;
        }
        client.mkdir(&self.directory, &self.creation()).await
    }

    /// Adds the remedy to an error, and decides whether waiting can help.
    pub(super) fn explain(&self, error: &Error) -> Obstacle {
        let describe = |remedy: &str| failed(format!("cannot use `{}`: {error}; {remedy}", self.directory));
        match error {
            Error::InvalidAcl => Obstacle::Permanent(describe(
                "it is open to all, although the URL has a user; choose a new path, or close it with `setAcl -R` in zkCli",
            )),
            Error::NoAuth | Error::AuthFailed => Obstacle::Permanent(describe(
                "check the user and password in the URL, and the ACL of the path; a new path needs the right to create \
                 children in its parent",
            )),
            // This is how the server reports a request that its watch manager does not support.
            Error::MarshallingError => Obstacle::Permanent(describe(
                "the server has no persistent watches; remove `watchManagerName` with `WatchManagerOptimized` from its settings",
            )),
            Error::Unimplemented => {
                Obstacle::Permanent(describe("update the servers to version 3.6 or later"))
            }
            Error::BadArguments(_) | Error::UnexpectedError(_) => {
                Obstacle::Permanent(describe("check the path and the files in the URL"))
            }
            // The client library does not tell a refused certificate from a server that is down.
            _ if self.address.is_encrypted => Obstacle::Temporary(describe(
                "check `ca`, `certificate` and `key`, the `secureClientPort`, and whether a majority of the servers runs",
            )),
            _ => Obstacle::Temporary(describe(
                "check the address, whether a majority of the servers runs, and whether the port needs zookeepers://",
            )),
        }
    }

    /// Returns how znodes are created. With a user, nobody else has access.
    pub(super) fn creation(&self) -> CreateOptions<'static> {
        CreateMode::Persistent.with_acls(match self.address.credentials {
            Credentials::None => Acls::anyone_all(),
            _ => Acls::creator_all(),
        })
    }

    /// Returns the session.
    pub(super) fn client(&self) -> Tried<Client> {
        self.client
            .lock()
            .clone()
            .ok_or_else(|| Error::ConnectionLoss.into())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::BadVersion | Error::NodeExists => Self::Conflict,
            Error::NoAuth | Error::QuotaExceeded | Error::BadArguments(_) => Self::Permanent(error.into()),
            _ => Self::Temporary(error.into()),
        }
    }
}
