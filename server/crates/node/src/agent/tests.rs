//! Tests of an agent and a home node that talk over loopback, each at an address of its own.

use std::collections::HashSet;
use std::time::Instant;

use cleave_call::telemetry::{Propagated, unsampled_context};
use cleave_cluster_store::{ClusterStore, FileStorage, NewToken, Role};
use cleave_protocol::control::Credentials;
use cleave_protocol::{HandlerName, MachineName};
use cleave_transport::{CertificateAuthority, PeerClient};

use super::*;
use crate::cluster::join::MachineJoins;

/// Returns an address that no other process uses.
fn address(last_octet: u8) -> SocketAddr {
    let [.., a, b] = std::process::id().to_be_bytes();
    ([127, a, b, last_octet], 7443).into()
}

fn home_address() -> SocketAddr {
    address(5)
}

fn machine_address() -> SocketAddr {
    address(6)
}

/// Home's handlers, which nobody calls.
struct NoHandlers;

impl Dispatch for NoHandlers {
    fn dispatch(&self, _: Call) -> ReplyFuture<'_> {
        Box::pin(async { Err(unsupported()) })
    }
}

/// A home node that admits machines.
struct Home {
    quic: Arc<PeerTransport>,
    joins: MachineJoins,
    epoch: u32,
    tasks: Tasks,
}

impl Home {
    async fn start(data: &Path) -> Self {
        let clock = Clock::system();
        let authority = Arc::new(CertificateAuthority::open(&data.join("identity"), &clock).unwrap());
        let storage = FileStorage::new(&data.join("identity/cluster.json"));
        let store = ClusterStore::open(Arc::new(storage)).await.unwrap();
        let begun = store.update(|data| {
            data.begin_epoch(None);
            Ok(data.epoch)
        });
        let epoch = begun.await.unwrap();
        let address = home_address();
        let identity = authority.issue(&NodeName::home()).unwrap();
        let config = transport::Config::new(address, identity, incarnation(epoch, 1));
        let (control, _) = mpsc::channel(1);
        let tasks = Tasks::new();
        let quic = PeerTransport::bind(config, Arc::new(NoHandlers), control, tasks.clone()).unwrap();
        let joins = MachineJoins {
            copies: Arc::default(),
            store,
            authority,
            clock,
            address,
        };
        joins.start(&quic, &tasks);
        Self {
            quic,
            joins,
            epoch,
            tasks,
        }
    }

    async fn join_args(&self, data: &Path) -> JoinArgs {
        let token = self.joins.store.create_token(NewToken {
            role: Role::Machine,
            name: String::new(),
            expires_unix_ms: None,
            uses: Some(1),
            authority: self.joins.authority.fingerprint(),
        });
        JoinArgs {
            home: home_address().to_string(),
            token: Some(token.await.unwrap().to_secret_text()),
            name: Some(MachineName::parse("b").unwrap()),
            listen: Some(machine_address()),
            data: data.to_owned(),
        }
    }
}

/// Sends a request of home to the agent.
async fn ask(client: &PeerClient, request: MachineRequest) -> Result<MachineReply, CallError> {
    let call = Call {
        caller: HandlerName::parse("home").unwrap(),
        handler: Some(machine::handler()),
        function: Arc::new(Function::Request.path()),
        type_hash: None,
        args: serde_json::to_vec(&request).unwrap().into(),
        deadline: Instant::now() + Duration::from_secs(60),
        trace: unsampled_context(),
        propagated: Propagated::default(),
        hop: 0,
        lift_ns: 0,
        part: None,
        body: None,
    };
    let reply = client.dispatch(call).await?;
    Ok(serde_json::from_slice(&reply.value).unwrap())
}

fn hello(epoch: u32) -> MachineRequest {
    MachineRequest::Hello {
        epoch,
        lease_ms: 5_000,
        keep: Vec::new(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machine_joins_follows_home_and_renews_its_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let home = Home::start(&directory.path().join("home")).await;
    let args = home.join_args(&directory.path().join("machine")).await;
    let membership = Membership::open(&args, Clock::system()).unwrap();
    assert_eq!(membership.join().await, Ok(()));
    // Its certificate is enough now, although the token is used up.
    assert_eq!(membership.join().await, Ok(()));
    let machines = home.joins.store.data().machines.clone();
    assert_eq!(machines[&membership.name()].address, machine_address());
    // Home does the same a moment later.
    home.quic.set_machines(HashSet::from([membership.name()]));

    let tasks = Tasks::new();
    let agent = Agent::start(membership.clone(), &args.data, &tasks).unwrap();
    let node = NodeName::agent(&membership.name());
    let client = home.quic.client(&node, machine_address(), 0);
    let early = ask(&client, MachineRequest::Status).await.unwrap_err();
    assert_eq!(early.code, ErrorCode::Rejected, "home must greet it first");
    let MachineReply::Status(status) = ask(&client, hello(home.epoch)).await.unwrap() else {
        panic!("the reply is the status");
    };
    assert!(status.problem.is_none() && status.cpus > 0 && status.memory_free_bytes > Some(0));
    assert!(*agent.has_home.borrow());

    let MachineReply::Csr { csr_pem } = ask(&client, MachineRequest::Renew).await.unwrap() else {
        panic!("the reply is a signing request");
    };
    let (authority_pem, certificate_pem) = home.joins.authority.sign(&node, &csr_pem).unwrap();
    let renewed = ask(
        &client,
        MachineRequest::Certificate {
            authority_pem,
            certificate_pem: certificate_pem.clone(),
        },
    );
    assert_eq!(renewed.await, Ok(MachineReply::Done));
    let Credentials {
        certificate_pem: used,
        ..
    } = membership.endpoint().unwrap().1.into_pem();
    assert_eq!(used, certificate_pem);

    let target = |name| (NodeName::parse(name).unwrap(), home_address());
    let probe = MachineRequest::Probe {
        targets: vec![target("home"), target("cart")],
    };
    let MachineReply::Probed { results } = ask(&client, probe).await.unwrap() else {
        panic!("the reply has the results");
    };
    assert!(results[0].1.is_ok() && results[1].1.is_err(), "{results:?}");
    let components = vec!["0".repeat(64)];
    let missing = MachineRequest::Missing {
        components: components.clone(),
    };
    assert_eq!(
        ask(&client, missing).await,
        Ok(MachineReply::Missing { components })
    );
    // Home ended, and an earlier one returns from a backup.
    assert_eq!(membership.follow(home.epoch + 1).await, Ok(true));
    let earlier = ask(&client, hello(home.epoch)).await.unwrap_err();
    assert!(earlier.message.contains("follows a later home node"), "{earlier}");
    // A returning machine does not need its disk.
    std::fs::remove_dir_all(args.data.join("identity")).unwrap();
    assert_eq!(membership.join().await, Ok(()));
    home.tasks.cancel();
    tasks.cancel();
}
