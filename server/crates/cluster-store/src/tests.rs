//! Tests of the document: changes by two home nodes, epochs, and every reason to refuse a token.

use std::time::Duration;

use cleave_protocol::MachineName;
use futures_util::future::BoxFuture;
use tokio::sync::Notify;

use super::*;

const HOUR_MS: u64 = 60 * 60 * 1_000;
/// A moment after the start of the epochs that follow the clock.
const NOW_MS: u64 = (document::EPOCHS_BEGIN_S + 1_000) * 1_000;

fn storage(directory: &tempfile::TempDir) -> Arc<dyn DocumentStorage> {
    Arc::new(FileStorage::new(&directory.path().join("cluster.json")))
}

fn machine(port: u16) -> MachineRecord {
    MachineRecord {
        address: ([10, 0, 0, 2], port).into(),
        key_hash: "ab".to_owned(),
        draining: false,
    }
}

fn join_token(expires_unix_ms: Option<u64>, uses: Option<u32>) -> NewToken {
    NewToken {
        role: Role::Machine,
        name: "b".to_owned(),
        expires_unix_ms,
        uses,
        authority: [3; 32],
    }
}

#[tokio::test]
async fn concurrent_changes_of_two_home_nodes_are_all_kept() {
    let directory = tempfile::tempdir().unwrap();
    let storage = storage(&directory);
    let one = ClusterStore::open(Arc::clone(&storage)).await.unwrap();
    let other = ClusterStore::open(Arc::clone(&storage)).await.unwrap();
    let add = async |store: &ClusterStore, name: &str, port| {
        let name = MachineName::parse(name).unwrap();
        let change = |data: &mut ClusterData| {
            data.machines.insert(name.clone(), machine(port));
            Ok(())
        };
        store.update(change).await.unwrap();
    };
    for port in 0..5 {
        tokio::join!(add(&one, "b", port), add(&other, "c", port));
    }
    let stored = ClusterStore::open(storage).await.unwrap().data();
    assert_eq!(stored.revision, 10);
    let ports: Vec<u16> = stored
        .machines
        .values()
        .map(|record| record.address.port())
        .collect();
    assert_eq!(ports, [4, 4]);
    let refused = one.update(|data| {
        data.machines.clear();
        Err::<(), _>(Error::Refused("no".to_owned()))
    });
    assert!(refused.await.is_err());
    assert_eq!(one.data().machines.len(), 2, "a failed change has no effect");
}

/// Stores a document when the test allows it.
#[derive(Debug, Default)]
struct SlowStorage {
    has_begun: Notify,
    may_end: Notify,
}

impl DocumentStorage for SlowStorage {
    fn load(&self) -> BoxFuture<'_, Result<Option<Document>, Error>> {
        Box::pin(async { Ok(None) })
    }

    fn replace(&self, _: Document) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async {
            self.has_begun.notify_one();
            self.may_end.notified().await;
            Ok(true)
        })
    }
}

#[tokio::test]
async fn stored_change_has_its_effect_although_nobody_waits() {
    let storage = Arc::new(SlowStorage::default());
    let store = ClusterStore::open(Arc::clone(&storage) as Arc<dyn DocumentStorage>)
        .await
        .unwrap();
    tokio::select! {
        _ = begin_epoch(&store, None) => panic!("nothing is stored yet"),
        () = storage.has_begun.notified() => {}
    }
    storage.may_end.notify_one();
    let mut changes = store.changes();
    let changed = changes.wait_for(|data| data.epoch == 1);
    tokio::time::timeout(Duration::from_secs(60), changed)
        .await
        .unwrap()
        .unwrap();
}

async fn begin_epoch(store: &ClusterStore, now_ms: Option<u64>) -> u32 {
    let begun = store.update(|data| {
        data.begin_epoch(now_ms);
        Ok(data.epoch)
    });
    begun.await.unwrap()
}

#[tokio::test]
async fn restored_backup_has_a_higher_epoch_than_its_original() {
    let first = tempfile::tempdir().unwrap();
    let second = tempfile::tempdir().unwrap();
    let original = ClusterStore::open(storage(&first)).await.unwrap();
    assert_eq!(begin_epoch(&original, Some(NOW_MS)).await, 1_000);
    assert_eq!(begin_epoch(&original, Some(NOW_MS)).await, 1_001);
    // The backup has no epoch, but the clock has moved on.
    let restored = ClusterStore::open(storage(&second)).await.unwrap();
    assert_eq!(begin_epoch(&restored, Some(NOW_MS + HOUR_MS)).await, 4_600);
    assert_eq!(begin_epoch(&original, None).await, 1_002);
}

#[tokio::test]
async fn fields_of_later_releases_survive_changes() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cluster.json");
    std::fs::write(
        &path,
        r#"{"revision": 4, "cluster": {"epoch": 7, "regions": ["eu"]}}"#,
    )
    .unwrap();
    let store = ClusterStore::open(storage(&directory)).await.unwrap();
    begin_epoch(&store, None).await;
    let stored: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    assert_eq!(stored["revision"], 5);
    assert_eq!(stored["cluster"]["epoch"], 8);
    assert_eq!(stored["cluster"]["regions"][0], "eu");
    std::fs::write(&path, "{").unwrap();
    let damaged = ClusterStore::open(storage(&directory)).await.unwrap_err();
    assert!(
        damaged.to_string().contains("restore it from a backup"),
        "{damaged}"
    );
}

#[tokio::test]
async fn tokens_are_valid_until_expired_used_or_revoked() {
    let directory = tempfile::tempdir().unwrap();
    let store = ClusterStore::open(storage(&directory)).await.unwrap();
    let token = store
        .create_token(join_token(Some(NOW_MS), Some(1)))
        .await
        .unwrap();
    let text = token.to_secret_text();
    assert_eq!(Token::parse(&format!(" {text}\n")), Ok(token.clone()));
    assert_eq!(token.authority(), [3; 32]);
    assert!(!format!("{token:?} {:?}", store.data()).contains(text.get(60..).unwrap()));
    for malformed in ["", "cleave1-", &text[1..], &text[..80], &format!("{text}A")] {
        assert_eq!(Token::parse(malformed), Err(TokenError::Malformed), "{malformed}");
    }
    let id = token.id();
    assert_eq!(store.verify(&token, NOW_MS - 1).unwrap().role, Role::Machine);
    let expired = TokenError::Expired { id: id.clone() };
    assert_eq!(store.verify(&token, NOW_MS), Err(expired));
    let use_once = || store.update(|data| Ok(data.use_token(&token, NOW_MS - 1)?));
    assert_eq!(use_once().await.unwrap().uses, Some(0));
    let used = use_once().await.unwrap_err();
    assert_eq!(used.to_string(), format!("token {id} is used up"));
    let revoke = |data: &mut ClusterData| {
        data.tokens.iter_mut().for_each(|record| record.revoked = true);
        Ok(())
    };
    store.update(revoke).await.unwrap();
    assert_eq!(
        store.verify(&token, 0),
        Err(TokenError::Revoked { id: id.clone() })
    );
    let other = ClusterStore::open(storage(&tempfile::tempdir().unwrap()))
        .await
        .unwrap();
    assert_eq!(other.verify(&token, 0), Err(TokenError::Unknown { id }));
}

#[test]
fn backup_brings_back_nothing_that_was_withdrawn_after_it() {
    let mut data = ClusterData::default();
    let [revoked, used_up, used_once, untouched] = [None, Some(1), Some(2), None].map(|uses| {
        let (token, record) = Token::create(join_token(None, uses), NOW_MS);
        data.add_token(record, NOW_MS).unwrap();
        token
    });
    let names = ["removed", "returned", "stays"].map(|name| MachineName::parse(name).unwrap());
    let record = |name: &MachineName| MachineRecord {
        key_hash: name.to_string(),
        ..machine(1)
    };
    data.machines = names.iter().map(|name| (name.clone(), record(name))).collect();
    let backup = data.clone();

    data.tokens[0].revoked = true;
    data.use_token(&used_up, NOW_MS).unwrap();
    data.use_token(&used_once, NOW_MS).unwrap();
    assert!(data.remove_machine(&names[0]) && data.remove_machine(&names[1]));
    data.machines.insert(names[1].clone(), record(&names[1]));

    // A new token after a long time removes the invalid ones from the list.
    let mut much_later = data.clone();
    let later_ms = NOW_MS + 1_000 * HOUR_MS;
    let (_, new) = Token::create(join_token(None, None), later_ms);
    much_later.add_token(new, later_ms).unwrap();
    assert_eq!(much_later.tokens.len(), 3);

    let mut after_earlier_backup = ClusterData::default();
    after_earlier_backup.keep_revocations(&data);

    for replaced in [&data, &much_later, &after_earlier_backup] {
        let mut restored = backup.clone();
        restored.keep_revocations(replaced);
        let are_valid = [&revoked, &used_up, &used_once, &untouched]
            .map(|token| restored.find_token(token, NOW_MS).is_ok());
        assert_eq!(are_valid, [false, false, true, true]);
        assert!(restored.machines.keys().eq(&names[1..]));
    }

    let mut restored = backup;
    restored.keep_revocations(&data);
    assert_eq!(restored.tokens[2].uses, Some(1));
    assert_eq!(restored.remove_unconfirmed(&[data]), []);
    assert_eq!(restored.remove_unconfirmed(&[]), names[1..]);
    assert!(restored.machines.is_empty());
}
