//! A machine whose knowledge of a znode is out of date.

use bytes::Bytes;

use super::*;
use crate::EngineOptions;
use crate::conformance::servers;
use crate::records::names::Token;
use crate::zookeeper::znodes::Znode;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn late_change_of_a_finished_record_spares_the_next_message_with_its_key() {
    let process = servers::zookeeper::single(&[]);
    let server = ZooKeeper::new(&process.url(), &EngineOptions::default()).unwrap();
    let client = crate::health::open(crate::EngineKind::ZooKeeper, || server.connect())
        .await
        .unwrap();
    *server.client.lock() = Some(client.clone());
    let key = Token::Dedupe { key: "a", after: 0 };
    let path = server.names.message(&QueueName::parse("mail").unwrap(), key);
    let draft = Draft::new(&0, Bytes::new());
    let finished = server.write(&path, 0, &draft).await.unwrap();
    let stat = client.check_stat(&path).await.unwrap().unwrap();
    server
        .znodes
        .lock()
        .insert(&path, Znode::new(&stat, false, finished), true);

    server.remove(finished).await.unwrap();
    let next = server.write(&path, 0, &draft).await.unwrap();

    assert_eq!(
        client.check_stat(&path).await.unwrap().unwrap().version,
        stat.version
    );
    assert!(matches!(server.remove(finished).await, Err(Failure::Conflict)));
    assert!(matches!(
        server.write(&path, finished, &draft).await,
        Err(Failure::Conflict)
    ));
    assert_eq!(server.newest(&path).await.unwrap().unwrap().seq, next);
}
