//! The outcome that `COMMIT` reports.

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
