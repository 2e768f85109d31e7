//! Tests of tokens, sessions and the audit log together.

use cleave_cluster_store::FileStorage;

use super::*;

const WATCHDOG: Duration = Duration::from_secs(60);

struct Harness {
    access: Arc<Access>,
    clock: Clock,
    tasks: Tasks,
    _folder: tempfile::TempDir,
}

impl Harness {
    async fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let storage = FileStorage::new(&folder.path().join("cluster.json"));
        let store = ClusterStore::open(Arc::new(storage)).await.unwrap();
        let clock = Clock::test(1_800_000_000_000);
        let tasks = Tasks::new();
        let audit = folder.path().join("audit.log");
        Self {
            access: Access::start(store, [7; 32], &audit, clock.clone(), &tasks),
            clock,
            tasks,
            _folder: folder,
        }
    }

    async fn token(&self, role: UserRole, expires_in_ms: u64) -> Token {
        let new = NewAccessToken {
            name: "ada".to_owned(),
            role,
            expires_in_ms,
        };
        self.access.create_token(new).await.unwrap()
    }

    fn bearer(&self, text: &str) -> Result<Role, Denied> {
        let user = self.access.authenticate(Credential::Bearer(text), client());
        user.map(|user| user.role)
    }
}

fn client() -> IpAddr {
    "10.0.0.7".parse().unwrap()
}

#[tokio::test]
async fn session_ends_with_its_token() {
    let harness = Harness::new().await;
    let access = &harness.access;
    let token = harness.token(UserRole::Operate, 60_000).await;
    let text = token.to_secret_text();
    assert_eq!(harness.bearer(&text), Ok(Role::Operate));
    let open = |session: &str| access.authenticate(Credential::Session(session), client());
    let session = access.log_in(&text, client()).unwrap();
    assert_eq!(open(&session).unwrap().name, "ada");
    access.log_out(&session);
    assert_eq!(open(&session), Err(Denied::SessionEnded));
    let session = access.log_in(&text, client()).unwrap();
    assert_eq!(access.tokens()[0].id, token.id());
    assert!(access.revoke_token(&token.id()).await.unwrap());
    assert!(!access.revoke_token(&token.id()).await.unwrap());
    assert!(open(&session).is_err() && access.tokens().is_empty());
    let text = harness.token(UserRole::View, 60_000).await.to_secret_text();
    let session = access.log_in(&text, client()).unwrap();
    harness.clock.advance(Duration::from_secs(60));
    assert!(open(&session).is_err());
    let denied = harness.bearer(&text).unwrap_err().to_string();
    assert!(denied.contains("has expired; ask an administrator"), "{denied}");
}

#[tokio::test]
async fn logout_ends_streams_of_the_session() {
    let harness = Harness::new().await;
    let access = &harness.access;
    let text = harness.token(UserRole::View, 0).await.to_secret_text();
    let session = access.log_in(&text, client()).unwrap();
    let user = access
        .authenticate(Credential::Session(&session), client())
        .unwrap();
    let of_browser = access.access_ended(&user, Some(&session));
    let of_program = access.access_ended(&user, None);
    tokio::pin!(of_browser, of_program);
    assert!(futures_util::poll!(of_browser.as_mut()).is_pending());
    access.log_out(&session);
    tokio::time::timeout(WATCHDOG, of_browser).await.unwrap();
    assert!(futures_util::poll!(of_program.as_mut()).is_pending());
    access.revoke_token(&user.token).await.unwrap();
    tokio::time::timeout(WATCHDOG, of_program).await.unwrap();
}

#[tokio::test]
async fn guesses_are_slowed_down_and_recorded() {
    let harness = Harness::new().await;
    let text = harness.token(UserRole::Admin, 0).await.to_secret_text();
    for _ in 0..5 {
        assert!(matches!(harness.bearer("cleave1-x"), Err(Denied::Token(_))));
    }
    assert!(matches!(harness.bearer("cleave1-x"), Err(Denied::Wait(_))));
    // Another user can have the same address.
    assert_eq!(harness.bearer(&text), Ok(Role::Admin));
    harness.clock.advance(Duration::from_secs(1));
    assert!(matches!(harness.bearer("cleave1-x"), Err(Denied::Token(_))));
    harness
        .access
        .record(None, client(), "PUT /api/v1/placement", 200);
    assert_eq!(harness.tasks.drain(WATCHDOG).await, Ok(()));
    let entries = harness.access.audit_entries(100).unwrap();
    assert_eq!(entries.len(), 2);
    assert_eq!(entries[0].user.as_deref(), Some("this machine"));
    assert_eq!((entries[1].status, &entries[1].user), (401, &None));
}

#[tokio::test]
async fn expiry_ends_open_requests() {
    let harness = Harness::new().await;
    let text = harness.token(UserRole::View, 60_000).await.to_secret_text();
    let user = harness
        .access
        .authenticate(Credential::Bearer(&text), client())
        .unwrap();
    tokio::time::pause();
    let ended = harness.access.access_ended(&user, None);
    tokio::pin!(ended);
    assert!(futures_util::poll!(ended.as_mut()).is_pending());
    harness.clock.advance(Duration::from_secs(60));
    // The time is virtual.
    tokio::time::timeout(Duration::from_millis(500), ended)
        .await
        .unwrap();
}

#[tokio::test]
async fn repetitions_are_counted_and_not_written() {
    let harness = Harness::new().await;
    let token = harness.token(UserRole::View, 0).await;
    let text = token.to_secret_text();
    for _ in 0..20 {
        harness.access.log_in(&text, client()).unwrap();
    }
    harness.access.revoke_token(&token.id()).await.unwrap();
    for _ in 0..120 {
        assert!(matches!(harness.bearer(&text), Err(Denied::Token(_))));
    }
    harness.clock.advance(Duration::from_secs(3_600));
    harness.bearer(&text).unwrap_err();
    assert_eq!(harness.tasks.drain(WATCHDOG).await, Ok(()));
    let entries = harness.access.audit_entries(100).unwrap();
    let statuses: Vec<u16> = entries.iter().map(|entry| entry.status).collect();
    assert_eq!(statuses, [401, 401, 401, 401, 200, 200]);
    let reason = entries[1].reason.as_ref().unwrap();
    assert!(reason.ends_with("(100 times within an hour)"), "{reason}");
}

#[tokio::test]
async fn varied_refusals_neither_fill_the_log_nor_hide_users() {
    let harness = Harness::new().await;
    let text = harness.token(UserRole::View, 0).await.to_secret_text();
    for number in 0..20_000 {
        let from = std::net::Ipv4Addr::from_bits(number % 500).into();
        let action = format!("GET /{number}/{}", "x".repeat(1_000));
        harness.access.record_refusal(None, from, &action, 403, "no");
    }
    harness.access.log_in(&text, client()).unwrap();
    assert_eq!(harness.tasks.drain(WATCHDOG).await, Ok(()));
    let entries = harness.access.audit_entries(10_000).unwrap();
    assert!(entries.len() < 400, "{}", entries.len());
    assert_eq!(entries[0].user.as_deref(), Some("ada"));
    assert_eq!(entries[1].action.len(), AUDIT_TEXT_BYTES_MAX);
}

#[tokio::test]
async fn machine_tokens_give_no_access() {
    let harness = Harness::new().await;
    let new = NewToken {
        role: Role::Machine,
        name: "b".to_owned(),
        expires_unix_ms: None,
        uses: Some(1),
        authority: [7; 32],
    };
    let token = harness.access.store.create_token(new).await.unwrap();
    let denied = harness.bearer(&token.to_secret_text()).unwrap_err();
    assert_eq!(denied, Denied::MachineToken(token.id()));
    assert!(harness.access.tokens().is_empty());
    assert!(!harness.access.revoke_token(&token.id()).await.unwrap());
}
