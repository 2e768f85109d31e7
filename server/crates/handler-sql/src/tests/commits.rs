//! A statement is stored exactly if it reports a success.

use super::*;

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_commit_succeeds_only_if_the_rows_are_stored() {
    let (_server, database) = postgres().await;
    let mut client = Client::new(&database);
    for (recovery, commit, is_stored) in [
        ("-- nothing", "COMMIT", false),
        ("SELECT 1", "end work", false),
        ("RELEASE a", "COMMIT AND CHAIN", false),
        ("SELECT 1", "PREPARE TRANSACTION 'x'", false),
        ("ROLLBACK TO a", "COMMIT", true),
    ] {
        for statement in ["BEGIN", "INSERT INTO t VALUES (1, 'a')", "SAVEPOINT a"] {
            client.ok(statement).await;
        }
        client.error("INSERT INTO t VALUES (1, 'again')").await;
        let _ = client.run(recovery, &[]).await;

        let outcome = client.run(commit, &[]).await;
        assert_eq!(outcome.is_ok(), is_stored, "{recovery}; {commit}: {outcome:?}");
        client.ok("ROLLBACK").await;
        let count = client.value("SELECT count(*) FROM t").await;
        assert_eq!(count, Value::Integer(is_stored.into()), "{recovery}; {commit}");
    }

    // The server knows nothing of a parameter that does not fit.
    client.ok("BEGIN").await;
    client.run("SELECT $1::int", &[text("a")]).await.unwrap_err();
    client.ok("COMMIT").await;
}

async fn check_oversized_result_changes_nothing(database: &Database) {
    let mut client = Client::new(database);
    let large = [text(&"x".repeat(40_000))];
    let outcome = client
        .run("INSERT INTO t VALUES (1, $1) RETURNING v, v", &large)
        .await;
    assert!(matches!(outcome, Err(Error::TooLarge(_))), "{outcome:?}");

    // This waits for the end of the first statement, and fails if that has stored its row.
    client.ok("INSERT INTO t VALUES (1, 'a')").await;
}

#[tokio::test]
async fn sqlite_statement_with_an_oversized_result_changes_nothing() {
    let (_folder, database) = sqlite().await;
    check_oversized_result_changes_nothing(&database).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_change_with_an_unreadable_result_changes_nothing() {
    let (_server, database) = postgres().await;
    check_oversized_result_changes_nothing(&database).await;

    let mut client = Client::new(&database);
    let outcome = client
        .run("DELETE FROM t RETURNING 'infinity'::timestamp", &[])
        .await;
    assert!(matches!(outcome, Err(Error::Conversion(_))), "{outcome:?}");
    assert_eq!(client.value("SELECT count(*) FROM t").await, Value::Integer(1));

    // A query can call any function.
    let error = client.error("SELECT 'infinity'::timestamp").await;
    assert!(error.ends_with("may have taken effect"), "{error}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn postgres_change_that_is_cancelled_while_it_waits_is_never_committed() {
    let (server, database) = postgres().await;
    let mut holder = Client(administrator(&server), System::Postgres);
    holder.ok("SELECT pg_advisory_lock(1)").await;

    let mut cancelled = Client::new(&database);
    // So the server does not notice the end of the connection before the statement is done.
    cancelled.ok("SET client_connection_check_interval = 0").await;
    let blocked = async {
        let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted";
        while holder.value(waiting).await == Value::Integer(0) {}
    };
    tokio::select! {
        _ = cancelled.ok("INSERT INTO t SELECT 1, 'a' FROM pg_advisory_xact_lock(1)") => panic!("it has not waited"),
        () = blocked => {}
    }

    holder.ok("SELECT pg_advisory_unlock(1)").await;
    // The cancelled statement has the lock until its transaction ends.
    holder.ok("SELECT pg_advisory_lock(1)").await;
    assert_eq!(holder.value("SELECT count(*) FROM t").await, Value::Integer(0));
}
