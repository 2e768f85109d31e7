//! `Membership`: this machine's part in a cluster: its name, its key and certificate, and how it joins.
//!
//! All of it is in one private file, so that a restart needs no token. The file also has the highest epoch of a home
//! node that this machine has followed, so that an earlier one cannot control it again.

use std::fs;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail};
use cleave_cluster_store::Token;
use cleave_common::atomic_file;
use cleave_common::clock::Clock;
use cleave_config::CLUSTER_PORT;
use cleave_protocol::control::Credentials;
use cleave_protocol::frame::VERSION;
use cleave_protocol::machine::{JoinReply, JoinRequest};
use cleave_protocol::{MachineName, NodeName};
use cleave_transport::{self as transport, Identity, JoinConnection, generate_key, signing_request};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::agent::args::JoinArgs;
use crate::listen::hostname;

/// Environment variable for the token. Other users of the machine can see the arguments of a process.
const TOKEN_VARIABLE: &str = "CLEAVE_JOIN_TOKEN";
const FILE_NAME: &str = "machine.json";

/// Reason for which this machine did not join.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum JoinFailure {
    /// Home cannot be reached, or cannot admit machines at the moment.
    Unreachable(String),
    /// Another attempt would have the same outcome.
    Refused(String),
}

impl From<transport::Error> for JoinFailure {
    fn from(error: transport::Error) -> Self {
        match error {
            transport::Error::Home { .. } => Self::Unreachable(error.to_string()),
            error => Self::Refused(error.to_string()),
        }
    }
}

/// Content of the file.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct StoredMachine {
    name: MachineName,
    /// Address on which the agent listened last.
    listen: Option<SocketAddr>,
    /// Highest epoch of a home node that this machine has followed.
    epoch: u32,
    /// The certificates are empty until the machine has joined.
    credentials: Credentials,
}

/// The membership of this machine. Clones share it.
#[derive(Clone)]
pub(super) struct Membership {
    /// Host and port of each home node, with commas between them.
    home: String,
    listen: Option<SocketAddr>,
    token: Option<Token>,
    clock: Clock,
    path: Arc<Path>,
    machine: Arc<Mutex<StoredMachine>>,
    /// Held while the file is written.
    file: Arc<Mutex<()>>,
}

impl Membership {
    /// Reads the file in the data directory. A machine that is new in the cluster gets a name and a key.
    pub(super) fn open(args: &JoinArgs, clock: Clock) -> anyhow::Result<Self> {
        let variable = std::env::var(TOKEN_VARIABLE)
            .ok()
            .filter(|token| !token.is_empty());
        let token = args
            .token
            .clone()
            .or(variable)
            .as_deref()
            .map(Token::parse)
            .transpose()?;
        let directory = args.data.join("identity");
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&directory)
            .with_context(|| format!("cannot create `{}`", directory.display()))?;
        let path = directory.join(FILE_NAME);
        let stored = read(&path)?.filter(|stored| is_for_cluster(stored, token.as_ref()));
        let machine = match (stored, &args.name) {
            (Some(stored), Some(name)) if stored.name != *name && stored.is_member() => bail!(
                "`{}` belongs to machine `{}`; choose another directory with --data, or leave --name out",
                args.data.display(),
                stored.name
            ),
            (Some(stored), None) => stored,
            (Some(stored), Some(name)) => StoredMachine {
                name: name.clone(),
                ..stored
            },
            (None, name) => StoredMachine::new(name.clone().map_or_else(default_name, Ok)?)?,
        };
        Ok(Self {
            home: args.home.clone(),
            listen: args.listen,
            token,
            clock,
            path: path.into(),
            machine: Arc::new(Mutex::new(machine)),
            file: Arc::default(),
        })
    }

    /// Returns the name of the machine.
    pub(super) fn name(&self) -> MachineName {
        self.machine.lock().name.clone()
    }

    /// Returns the highest epoch of a home node that this machine has followed.
    pub(super) fn epoch(&self) -> u32 {
        self.machine.lock().epoch
    }

    /// Returns the address and the identity of the agent, or `None` if the machine has not joined yet.
    pub(super) fn endpoint(&self) -> Option<(SocketAddr, Identity)> {
        let machine = self.machine.lock();
        // This machine may have got another address while it was stopped.
        let listen = self.listen.or(machine.listen).filter(|_| machine.is_member())?;
        let agent = NodeName::agent(&machine.name);
        Some((listen, Identity::from_pem(agent, machine.credentials.clone())))
    }

    /// Returns a signing request for the machine's key, in PEM.
    pub(super) fn signing_request(&self) -> Result<String, transport::Error> {
        let machine = self.machine.lock();
        signing_request(&NodeName::agent(&machine.name), &machine.credentials.key_pem)
    }

    /// Asks home once for a certificate. A machine that has one gets a new one.
    pub(super) async fn join(&self) -> Result<(), JoinFailure> {
        let identity = self.endpoint().map(|(_, identity)| identity);
        let now_ms = self.clock.reread().unix_ms();
        let valid = identity
            .as_ref()
            .filter(|identity| identity.is_valid_at(now_ms / 1_000));
        let authority = match (&self.token, valid) {
            (Some(token), _) => token.authority(),
            (None, Some(identity)) => identity.fingerprint()?,
            (None, None) => {
                return Err(JoinFailure::Refused(format!(
                    "machine `{}` needs a token, because it has no valid certificate; create one on the home node with \
                     `cleave machine token create`",
                    self.name()
                )));
            }
        };
        let connection = self.connect(authority, valid).await?;
        let own_address = connection.local_ip().map(|ip| SocketAddr::new(ip, CLUSTER_PORT));
        let listen = self
            .listen
            .or(own_address)
            .ok_or_else(|| JoinFailure::Unreachable("the connection has ended".to_owned()))?;
        // A machine that has joined before can work with a full disk.
        let is_member = identity.is_some();
        let check_saved = |saved: Result<(), String>| match saved {
            Err(reason) if is_member => {
                tracing::error!("{reason}; it keeps the former certificate");
                Ok(())
            }
            saved => saved.map_err(JoinFailure::Refused),
        };
        // Saved before the request: if this process ends now, the next attempt has the same key.
        check_saved(self.save().await)?;
        let request = JoinRequest {
            token: self.token.as_ref().map(Token::to_secret_text),
            name: self.name(),
            listen,
            csr_pem: self.signing_request()?,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            wire: (VERSION, VERSION),
            unix_ms: now_ms.max(0).unsigned_abs(),
        };
        match connection.join(&request).await? {
            JoinReply::Refused {
                reason,
                is_temporary: true,
            } => Err(JoinFailure::Unreachable(reason)),
            JoinReply::Refused { reason, .. } => Err(JoinFailure::Refused(reason)),
            JoinReply::Pod(_) => Err(JoinFailure::Refused(
                "the home node runs on Kubernetes, and takes only its own pods".to_owned(),
            )),
            JoinReply::Accepted {
                authority_pem,
                certificate_pem,
            } => {
                self.machine.lock().listen = Some(listen);
                check_saved(self.set_certificate(authority_pem, certificate_pem).await)
            }
        }
    }

    /// Connects to the first home node that answers. Those that stand by do not.
    async fn connect(
        &self,
        authority: [u8; 32],
        identity: Option<&Identity>,
    ) -> Result<JoinConnection, JoinFailure> {
        let mut reasons = Vec::new();
        for home in self.home.split(',') {
            let opened =
                async { Ok(JoinConnection::open(self.resolve(home).await?, authority, identity).await?) };
            match opened.await {
                Err(JoinFailure::Unreachable(reason)) => reasons.push(reason),
                opened => return opened,
            }
        }
        Err(JoinFailure::Unreachable(reasons.join("; ")))
    }

    async fn resolve(&self, home: &str) -> Result<SocketAddr, JoinFailure> {
        let failed = |reason: String| JoinFailure::Unreachable(format!("cannot find `{home}`: {reason}"));
        let mut addresses = tokio::net::lookup_host(home)
            .await
            .map_err(|error| failed(error.to_string()))?;
        let is_usable = |address: &SocketAddr| {
            self.listen
                .is_none_or(|listen| listen.is_ipv4() == address.is_ipv4())
        };
        addresses
            .find(is_usable)
            .ok_or_else(|| failed("it has no address of the same kind as --listen".to_owned()))
    }

    /// Uses new certificates, and stores them. The error is the reason why they are not stored.
    pub(super) async fn set_certificate(
        &self,
        authority_pem: String,
        certificate_pem: String,
    ) -> Result<(), String> {
        {
            let mut machine = self.machine.lock();
            machine.credentials.ca_certificate_pem = authority_pem;
            machine.credentials.certificate_pem = certificate_pem;
        }
        self.save().await
    }

    /// Follows the home node of an epoch. Returns false if this machine has followed a later one.
    pub(super) async fn follow(&self, epoch: u32) -> Result<bool, String> {
        {
            let mut machine = self.machine.lock();
            if epoch <= machine.epoch {
                return Ok(epoch == machine.epoch);
            }
            machine.epoch = epoch;
        }
        self.save().await.map(|()| true)
    }

    /// Writes the current state to the file.
    async fn save(&self) -> Result<(), String> {
        let saved = self.clone();
        let written = tokio::task::spawn_blocking(move || {
            let _one_at_a_time = saved.file.lock();
            let json = serde_json::to_vec_pretty(&*saved.machine.lock())?;
            atomic_file::write_private(&saved.path, &json)
        });
        let outcome = written.await.unwrap_or_else(|error| Err(error.into()));
        outcome.map_err(|error| format!("cannot write `{}`: {error}", self.path.display()))
    }
}

impl StoredMachine {
    fn new(name: MachineName) -> anyhow::Result<Self> {
        let key_pem = generate_key(&NodeName::agent(&name))?;
        Ok(Self {
            name,
            listen: None,
            epoch: 0,
            credentials: Credentials {
                ca_certificate_pem: String::new(),
                certificate_pem: String::new(),
                key_pem,
            },
        })
    }

    fn is_member(&self) -> bool {
        !self.credentials.certificate_pem.is_empty()
    }
}

fn read(path: &Path) -> anyhow::Result<Option<StoredMachine>> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("cannot read `{}`", path.display())),
    };
    let stored = serde_json::from_str(&text).with_context(|| {
        format!(
            "`{}` is damaged; delete it, and join again with a new token",
            path.display()
        )
    })?;
    Ok(Some(stored))
}

/// Returns false if the token is for another cluster than the stored certificate.
fn is_for_cluster(stored: &StoredMachine, token: Option<&Token>) -> bool {
    let Some(token) = token.filter(|_| stored.is_member()) else {
        return true;
    };
    let identity = Identity::from_pem(NodeName::agent(&stored.name), stored.credentials.clone());
    identity
        .fingerprint()
        .is_ok_and(|authority| authority == token.authority())
}

/// Returns the host name of this machine, without its domain.
fn default_name() -> anyhow::Result<MachineName> {
    let name = hostname();
    parse_host_name(&name).ok_or_else(|| {
        anyhow!("the host name `{name}` cannot be the name of a machine; choose one with --name")
    })
}

fn parse_host_name(name: &str) -> Option<MachineName> {
    let label = name.split('.').next()?.to_ascii_lowercase().replace('_', "-");
    MachineName::parse(&label).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cleave_transport::CertificateAuthority;

    fn args(data: &Path, name: Option<&str>, token: Option<&Token>) -> JoinArgs {
        JoinArgs {
            home: "127.0.0.1:7443".to_owned(),
            token: token.map(Token::to_secret_text),
            name: name.map(|name| MachineName::parse(name).unwrap()),
            listen: None,
            data: data.to_owned(),
        }
    }

    fn open(data: &Path, name: Option<&str>, token: Option<&Token>) -> anyhow::Result<Membership> {
        Membership::open(&args(data, name, token), Clock::system())
    }

    /// Returns a token with this hash of the CA's certificate.
    fn token_for(authority: [u8; 32]) -> Token {
        let mut bytes = vec![1; 56];
        bytes[8..40].copy_from_slice(&authority);
        let encoded = base64::Engine::encode(&base64::engine::general_purpose::URL_SAFE_NO_PAD, bytes);
        Token::parse(&format!("cleave1-{encoded}")).unwrap()
    }

    #[tokio::test]
    async fn member_keeps_its_identity_until_it_joins_another_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        let first = open(data, Some("b"), None).unwrap();
        assert!(first.endpoint().is_none());
        let refused = first.join().await.unwrap_err();
        assert!(
            matches!(&refused, JoinFailure::Refused(reason) if reason.contains("machine `b` needs a token"))
        );
        let authority = CertificateAuthority::open(&data.join("authority"), &Clock::system()).unwrap();
        let request = first.signing_request().unwrap();
        let (authority_pem, certificate_pem) =
            authority.sign(&NodeName::agent(&first.name()), &request).unwrap();
        first.machine.lock().listen = Some(([127, 0, 0, 1], 7443).into());
        first
            .set_certificate(authority_pem, certificate_pem)
            .await
            .unwrap();
        assert_eq!(first.follow(7).await, Ok(true));
        assert_eq!(
            (first.follow(7).await, first.follow(6).await),
            (Ok(true), Ok(false))
        );

        let token = token_for(authority.fingerprint());
        for again in [open(data, None, None), open(data, Some("b"), Some(&token))] {
            let again = again.unwrap();
            assert_eq!((again.name(), again.epoch()), (first.name(), 7));
            let key = |membership: &Membership| membership.endpoint().unwrap().1.key_pem;
            assert_eq!(key(&again), key(&first));
        }
        let mut moved = args(data, None, None);
        moved.listen = Some(([127, 0, 0, 2], 7443).into());
        let moved = Membership::open(&moved, Clock::system()).unwrap();
        assert_eq!(moved.endpoint().unwrap().0.to_string(), "127.0.0.2:7443");
        let other_name = open(data, Some("c"), None).err().unwrap();
        assert!(
            other_name.to_string().contains("belongs to machine `b`"),
            "{other_name}"
        );
        let elsewhere = open(data, Some("c"), Some(&token_for([9; 32]))).unwrap();
        assert!(elsewhere.endpoint().is_none() && elsewhere.epoch() == 0);
    }

    #[test]
    fn host_names_become_machine_names() {
        for (host, expected) in [
            ("b", Some("b")),
            ("Web_1.example.org", Some("web-1")),
            ("10-0-0-1", None),
            ("", None),
        ] {
            let name = parse_host_name(host);
            assert_eq!(name.as_ref().map(MachineName::as_str), expected, "{host}");
        }
    }
}
