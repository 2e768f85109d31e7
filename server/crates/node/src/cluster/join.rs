//! `MachineJoins`: home's decision about machines that want to join its cluster.
//!
//! A machine needs a token the first time. Later its certificate is enough, and it joins again with each start, which
//! renews the certificate and its address. The record of the machine and the use of the token are stored together.

use std::io::IsTerminal as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use cleave_cluster_store::{ClusterData, ClusterStore, Error, MachineRecord, NewToken, Role, Token};
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::frame::VERSION;
use cleave_protocol::machine::{JoinReply, JoinRequest};
use cleave_protocol::{MachineName, NodeName};
use cleave_transport::{CertificateAuthority, JoinAttempt, JoinService, PeerTransport};
use futures_util::future::BoxFuture;

use super::copies::Copies;

/// Largest difference between the clocks of home and of a new machine. Later differences are corrected, but a wrong
/// clock is easier to notice now.
const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(5 * 60);
/// Lifetime of the token that `cleave up` prints.
const PRINTED_TOKEN_LIFETIME: Duration = Duration::from_secs(60 * 60);
/// Remedy for a missing or invalid token.
const CREATE_TOKEN: &str = "create one on the home node with `cleave machine token create`";

/// Admits machines to home's cluster.
#[derive(Clone)]
pub(crate) struct MachineJoins {
    pub(crate) store: ClusterStore,
    pub(crate) authority: Arc<CertificateAuthority>,
    pub(crate) clock: Clock,
    /// Home's address for other machines.
    pub(crate) address: SocketAddr,
    pub(crate) copies: Arc<Copies>,
}

impl JoinService for MachineJoins {
    fn join(&self, attempt: JoinAttempt) -> BoxFuture<'_, JoinReply> {
        Box::pin(async move {
            let admitted = self.admit(&attempt).await;
            admitted.unwrap_or_else(|error| JoinReply::Refused {
                is_temporary: matches!(error, Error::Storage { .. } | Error::Busy),
                reason: match error {
                    Error::Token(error) => format!("{error}; {CREATE_TOKEN}"),
                    error => error.to_string(),
                },
            })
        })
    }
}

impl MachineJoins {
    /// Answers requests that arrive at the endpoint, and lets only nodes on machines of the cluster connect to it.
    pub(crate) fn start(&self, quic: &Arc<PeerTransport>, tasks: &Tasks) {
        let mut changes = self.store.changes();
        let follower = Arc::clone(quic);
        let follow = async move {
            loop {
                let known = changes.borrow_and_update().machines.keys().cloned().collect();
                follower.set_machines(known);
                if changes.changed().await.is_err() {
                    return;
                }
            }
        };
        tasks.spawn("machines", tasks.token().run_until_cancelled_owned(follow));
        self.copies.start(quic);
        quic.serve_joins(Arc::new(self.clone()));
    }

    /// Returns the lines that tell the user of home how another machine joins. Only a terminal gets a token, because a
    /// journal keeps its text.
    pub(crate) async fn instructions(&self) -> Vec<String> {
        let address = self.address;
        let first = format!("cluster  {address}");
        if !std::io::stderr().is_terminal() {
            let second = "to add a machine, run `cleave machine token create` on this one".to_owned();
            return vec![first, second];
        }
        let created = self.store.create_token(NewToken {
            role: Role::Machine,
            name: "printed by `cleave up`".to_owned(),
            expires_unix_ms: Some(self.clock.reread().now_ms() + PRINTED_TOKEN_LIFETIME.as_millis() as u64),
            uses: Some(1),
            authority: self.authority.fingerprint(),
        });
        match created.await {
            Ok(token) => vec![
                first,
                "to add a machine within an hour, run there:".to_owned(),
                format!("    cleave join {address} --token {}", token.to_secret_text()),
            ],
            Err(error) => vec![first, format!("no machine can join: {error}")],
        }
    }

    async fn admit(&self, attempt: &JoinAttempt) -> Result<JoinReply, Error> {
        let request = &attempt.request;
        self.copies.check(&self.store.data(), attempt).await?;
        check_versions(request)?;
        let token = request
            .token
            .as_deref()
            .map(Token::parse)
            .transpose()
            .map_err(|error| Error::Refused(error.to_string()))?;
        let now_ms = self.clock.reread().now_ms();
        let admission = self
            .store
            .update(|data| self.add_machine(data, attempt, token.as_ref(), now_ms));
        admission.await?;
        let agent = NodeName::agent(&request.name);
        let signed = self.authority.sign(&agent, &request.csr_pem);
        let (authority_pem, certificate_pem) = signed.map_err(|error| Error::Refused(error.to_string()))?;
        tracing::info!("machine `{}` joined from {}", request.name, request.listen);
        Ok(JoinReply::Accepted {
            authority_pem,
            certificate_pem,
        })
    }

    /// Adds a machine to the document, or updates its address.
    fn add_machine(
        &self,
        data: &mut ClusterData,
        attempt: &JoinAttempt,
        token: Option<&Token>,
        now_ms: u64,
    ) -> Result<(), Error> {
        let JoinAttempt {
            request, key_hash, ..
        } = attempt;
        let name = &request.name;
        let known = data.machines.get(name).cloned();
        let is_same = known.as_ref().is_some_and(|known| known.key_hash == *key_hash);
        let is_certified = attempt.certified == Some(NodeName::agent(name));
        if !(is_same && is_certified) {
            // A machine that did not get home's reply sends the token again. It counts once.
            let is_repeated = is_same && token.is_some_and(|token| data.has_admitted(token, now_ms));
            if !is_repeated {
                use_join_token(data, name, token, is_certified, now_ms)?;
            }
            check_clock(request, now_ms)?;
            if *name == MachineName::home() || (known.is_some() && !is_same) {
                return Err(Error::Refused(format!(
                    "a machine is already called `{name}`; choose another --name, or remove the old machine on \
                     the home node \
                     with `cleave machine rm {name}`"
                )));
            }
        }
        check_address(request, self.address.ip())?;
        let record = MachineRecord {
            address: request.listen,
            key_hash: key_hash.clone(),
            draining: known.is_some_and(|known| known.draining),
        };
        data.machines.insert(name.clone(), record);
        Ok(())
    }
}

/// Fails if the machine has another version of the wire protocol than home.
fn check_versions(request: &JoinRequest) -> Result<(), Error> {
    let (_, theirs) = request.wire;
    if theirs == VERSION {
        return Ok(());
    }

    let JoinRequest { name, release, .. } = request;
    let own_release = env!("CARGO_PKG_VERSION");
    Err(Error::Refused(format!(
        "the home node (Cleave {own_release}) speaks version {VERSION} of the wire protocol, and `{name}` (Cleave \
         {release}) speaks version {theirs}; install the home node's build of Cleave on `{name}`"
    )))
}

fn use_join_token(
    data: &mut ClusterData,
    name: &MachineName,
    token: Option<&Token>,
    is_certified: bool,
    now_ms: u64,
) -> Result<(), Error> {
    let refused = |reason: String| Err(Error::Refused(format!("{reason}; {CREATE_TOKEN}")));
    let Some(token) = token else {
        return refused(if is_certified {
            format!(
                "machine `{name}` was removed from the cluster and needs a new token, or the home node has a \
                 backup from before \
                 it joined"
            )
        } else {
            format!("machine `{name}` needs a token to join")
        });
    };
    match data.use_token(token, now_ms)?.role {
        Role::Machine => Ok(()),
        _ => refused(format!("token {} is for users, not for machines", token.id())),
    }
}

fn check_clock(request: &JoinRequest, now_ms: u64) -> Result<(), Error> {
    let difference = Duration::from_millis(request.unix_ms.abs_diff(now_ms));
    if difference <= CLOCK_DIFFERENCE_MAX {
        return Ok(());
    }
    let direction = if request.unix_ms > now_ms { "ahead of" } else { "behind" };
    let difference = humantime::format_duration(Duration::from_secs(difference.as_secs()));
    Err(Error::Refused(format!(
        "the clock of `{}` is {difference} {direction} the home node's; set it, then join again",
        request.name
    )))
}

/// Fails if home cannot reach the address of the machine.
fn check_address(request: &JoinRequest, home: IpAddr) -> Result<(), Error> {
    let name = &request.name;
    let ip = request.listen.ip();
    let reason = if ip.is_ipv4() != home.is_ipv4() {
        let version = if home.is_ipv4() { "IPv4" } else { "IPv6" };
        format!("the home node has an {version} address, and `{name}` would listen on {ip}")
    } else if ip.is_unspecified() || (ip.is_loopback() && !home.is_loopback()) {
        format!("other machines cannot reach `{name}` at {ip}")
    } else {
        return Ok(());
    };
    Err(Error::Refused(format!(
        "{reason}; choose another address of `{name}` with --listen"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cleave_cluster_store::FileStorage;

    const NOW_MS: u64 = 1_800_000_000_000;

    struct Harness {
        joins: MachineJoins,
        directory: tempfile::TempDir,
    }

    impl Harness {
        async fn new() -> Self {
            let directory = tempfile::tempdir().unwrap();
            let clock = Clock::test(NOW_MS);
            let authority = CertificateAuthority::open(&directory.path().join("identity"), &clock).unwrap();
            let file = directory.path().join("identity/cluster.json");
            Self {
                joins: MachineJoins {
                    copies: Arc::default(),
                    store: ClusterStore::open(Arc::new(FileStorage::new(&file)))
                        .await
                        .unwrap(),
                    authority: Arc::new(authority),
                    clock,
                    address: "10.0.0.1:7443".parse().unwrap(),
                },
                directory,
            }
        }

        async fn token(&self, role: Role) -> String {
            let token = self.joins.store.create_token(NewToken {
                role,
                name: String::new(),
                expires_unix_ms: Some(NOW_MS + 1_000),
                uses: Some(1),
                authority: self.joins.authority.fingerprint(),
            });
            token.await.unwrap().to_secret_text()
        }

        /// Returns the reason of a final refusal, or an empty text.
        async fn join(&self, attempt: JoinAttempt) -> String {
            match self.joins.join(attempt).await {
                JoinReply::Accepted { .. } | JoinReply::Pod(_) => String::new(),
                JoinReply::Refused { reason, is_temporary } => {
                    assert!(!is_temporary, "{reason}");
                    reason
                }
            }
        }
    }

    fn attempt(name: &str, token: Option<String>, key_hash: &str) -> JoinAttempt {
        let name = MachineName::parse(name).unwrap();
        let agent = NodeName::agent(&name);
        let key_pem = cleave_transport::generate_key(&agent).unwrap();
        JoinAttempt {
            request: JoinRequest {
                token,
                name,
                listen: "10.0.0.2:7443".parse().unwrap(),
                csr_pem: cleave_transport::signing_request(&agent, &key_pem).unwrap(),
                release: "0.1.0".to_owned(),
                wire: (VERSION, VERSION),
                unix_ms: NOW_MS,
            },
            key_hash: key_hash.to_owned(),
            certified: None,
        }
    }

    #[tokio::test]
    async fn machine_with_another_wire_version_is_told_which_build_to_install() {
        let harness = Harness::new().await;
        let token = Some(harness.token(Role::Machine).await);

        for version in [VERSION - 1, VERSION + 1] {
            let mut other = attempt("b", token.clone(), "key");
            other.request.wire = (version, version);

            let reason = harness.join(other).await;

            let end = format!("speaks version {version}; install the home node's build of Cleave on `b`");
            assert!(reason.ends_with(&end), "{reason}");
        }
    }

    #[tokio::test]
    async fn machine_joins_with_a_token_and_returns_with_its_certificate() {
        let harness = Harness::new().await;
        let token = Some(harness.token(Role::Machine).await);
        assert_eq!(harness.join(attempt("b", token.clone(), "key")).await, "");
        // The reply was lost.
        assert_eq!(harness.join(attempt("b", token.clone(), "key")).await, "");
        let mut returning = attempt("b", None, "key");
        returning.certified = Some(NodeName::agent(&returning.request.name));
        returning.request.listen = "10.0.0.3:7443".parse().unwrap();
        // Its clock may be wrong by now.
        returning.request.unix_ms = 0;
        assert_eq!(harness.join(returning).await, "");
        let data = harness.joins.store.data();
        let records: Vec<_> = data
            .machines
            .values()
            .map(|record| record.address.to_string())
            .collect();
        assert_eq!(records, ["10.0.0.3:7443"]);
        let again = harness.join(attempt("c", token, "other")).await;
        assert!(
            again.ends_with("is used up; create one on the home node with `cleave machine token create`"),
            "{again}"
        );
    }

    #[tokio::test]
    async fn machine_may_try_again_when_home_cannot_store_it() {
        let harness = Harness::new().await;
        let token = harness.token(Role::Machine).await;
        let file = harness.directory.path().join("identity/cluster.json");
        std::fs::remove_file(&file).unwrap();
        std::fs::create_dir(&file).unwrap();
        let reply = harness.joins.join(attempt("b", Some(token), "key")).await;
        assert!(
            matches!(
                reply,
                JoinReply::Refused {
                    is_temporary: true,
                    ..
                }
            ),
            "{reply:?}"
        );
    }

    #[tokio::test]
    async fn refusals_name_object_reason_and_remedy() {
        let harness = Harness::new().await;
        let first = Some(harness.token(Role::Machine).await);
        assert_eq!(harness.join(attempt("b", first, "key")).await, "");
        let token = Some(harness.token(Role::Machine).await);
        let user_token = Some(harness.token(Role::Admin).await);
        let with = |change: fn(&mut JoinRequest)| {
            let mut changed = attempt("c", token.clone(), "other");
            change(&mut changed.request);
            changed
        };
        let mut removed = attempt("c", None, "other");
        removed.certified = Some(NodeName::agent(&removed.request.name));
        for (refused, expected) in [
            (
                attempt("c", None, ""),
                "machine `c` needs a token to join; create one on the home node with",
            ),
            (
                removed,
                "machine `c` was removed from the cluster and needs a new token, or the home node has a backup",
            ),
            (
                attempt("c", Some("cleave1-x".to_owned()), ""),
                "this is not a complete token; copy it again",
            ),
            (
                attempt("c", user_token, ""),
                "is for users, not for machines; create one",
            ),
            (
                attempt("b", token.clone(), "other"),
                "a machine is already called `b`; choose another --name",
            ),
            (
                attempt("home", token.clone(), ""),
                "a machine is already called `home`; choose",
            ),
            (
                with(|request| request.unix_ms += 24 * 60 * 60 * 1_000),
                "the clock of `c` is 1day ahead of the home node's; set it, then join again",
            ),
            (
                with(|request| request.unix_ms -= 600_000),
                "the clock of `c` is 10m behind the home node's",
            ),
            (
                with(|request| request.listen = "[fd21::2]:7443".parse().unwrap()),
                "the home node has an IPv4 address, and `c` would listen on fd21::2; choose another address",
            ),
            (
                with(|request| request.listen = "127.0.0.1:7443".parse().unwrap()),
                "other machines cannot reach `c` at 127.0.0.1; choose another address",
            ),
            (
                with(|request| request.wire = (98, 99)),
                "speaks version 99; install the home node's build",
            ),
        ] {
            let reason = harness.join(refused).await;
            assert!(reason.contains(expected), "{reason}");
        }
        // A refused attempt does not use up its token.
        assert_eq!(harness.join(with(|_| {})).await, "");
        let late = Some(harness.token(Role::Machine).await);
        harness.joins.clock.advance(Duration::from_secs(2));
        let reason = harness.join(attempt("d", late, "")).await;
        assert!(
            reason.contains("has expired; create one on the home node with"),
            "{reason}"
        );
    }
}
