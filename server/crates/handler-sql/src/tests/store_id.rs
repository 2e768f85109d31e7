//! The ids of databases, and their checkpoints.

use super::*;

async fn identify(settings: &DatabaseSettings, new_id: Option<&str>) -> Identity {
    let inspector = Inspector::new(settings);
    let found = inspector.identify(None, new_id.map(str::to_owned), Duration::from_secs(60));
    found.await.expect("the database answers")
}

#[tokio::test]
async fn existing_file_gets_one_id_that_handlers_cannot_change() {
    let (_folder, database) = sqlite().await;
    let settings = database.settings().clone();
    assert_eq!(identify(&settings, None).await, Identity::NoId);
    for new_id in [Some("a"), Some("b"), None] {
        assert_eq!(identify(&settings, new_id).await, Identity::Id("a".to_owned()));
    }

    let statement = Statement::new("DELETE FROM _cleave_store", System::Sqlite);
    let deleted = Session::new(database).execute(&statement, Vec::new()).await;
    assert!(matches!(deleted, Err(Error::Denied(_))));
}

#[tokio::test]
async fn blocked_checkpoint_is_reported_until_the_reader_ends() {
    let (_folder, database) = sqlite().await;
    let inspector = Inspector::new(database.settings());
    let [reader, writer] =
        [(); 2].map(|()| rusqlite::Connection::open(&database.settings().address).unwrap());
    reader.execute_batch("BEGIN; SELECT * FROM t").unwrap();
    writer
        .execute_batch("INSERT INTO t VALUES (1, zeroblob(18000000))")
        .unwrap();
    assert!(inspector.checkpoint_problem().await.is_some());

    drop(reader);
    assert_eq!(inspector.checkpoint_problem().await, None);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn user_who_cannot_create_tables_has_an_id_too() {
    let (server, database) = postgres().await;
    let statement = Statement::new(
        "REVOKE CREATE ON SCHEMA public FROM app, PUBLIC",
        System::Postgres,
    );
    administrator(&server)
        .execute(&statement, Vec::new())
        .await
        .unwrap();

    let found = identify(database.settings(), Some("a")).await;
    assert!(
        matches!(&found, Identity::Id(numbers) if numbers.contains('/')),
        "{found:?}"
    );
    assert_eq!(identify(database.settings(), None).await, found);
}
