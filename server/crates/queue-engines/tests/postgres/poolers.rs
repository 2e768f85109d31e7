//! PgBouncer between the engine and the server.

use cleave_queue_engines::conformance::servers::pooler::Pooler;
use cleave_queue_engines::postgres::home::HomeStore;
use futures_util::future::join_all;
use sqlx::Row;

use super::*;

/// Holds `count` connections of a pooler to the server at the same time. Returns what was set or prepared on them.
async fn leftovers(pooler: &Pooler, count: usize) -> i64 {
    let mut clients = Vec::new();
    let mut found = 0;
    for _ in 0..count {
        let options: sqlx::postgres::PgConnectOptions = pooler.url().parse().expect("a valid URL");
        let client = PgConnection::connect_with(&options.extra_float_digits(None)).await;
        let mut client = client.expect("the pooler accepts clients");
        let sql = "BEGIN; SELECT (SELECT count(*) FROM pg_prepared_statements) + count(*) FROM pg_settings \
                   WHERE source = 'session' AND name NOT IN ('application_name', 'TimeZone', 'DateStyle')";
        let rows = sqlx::raw_sql(sql).fetch_all(&mut client).await;
        found += rows.expect("the server answers")[0].get::<i64, _>(0);
        clients.push(client);
    }
    for mut client in clients {
        sqlx::raw_sql("COMMIT")
            .execute(&mut client)
            .await
            .expect("the server answers");
    }
    found
}

#[tokio::test]
#[ignore = "needs postgres, pgbouncer"]
async fn only_a_pooler_of_sessions_is_used() {
    let server = servers::postgres(&[]);
    for (settings, connections) in [
        ("pool_mode = transaction", 1),
        ("pool_mode = transaction", 3),
        ("pool_mode = transaction\nserver_round_robin = 1", 2),
        ("pool_mode = transaction\nserver_round_robin = 1", 3),
    ] {
        let pooler = Pooler::start(&server, settings);
        assert_eq!(leftovers(&pooler, connections).await, 0);
        let engine = open_url(&pooler.url()).await.unwrap_err();
        let store = HomeStore::open(&pooler.url(), Durability::Disk, MINUTE)
            .await
            .unwrap_err();
        for error in [engine, store] {
            assert!(
                error.to_string().contains("pool_mode = session"),
                "{settings}: {error}"
            );
        }
        assert_eq!(leftovers(&pooler, connections).await, 0, "{settings}");
    }
    let pooler = Pooler::start(&server, "pool_mode = statement");
    let error = open_url(&pooler.url()).await.unwrap_err();
    assert!(error.to_string().contains("pool_mode = session"), "{error}");

    // Fewer connections than the engine would use.
    let pooler = Pooler::start(&server, "pool_mode = session\ndefault_pool_size = 4");
    let engine = open_url(&pooler.url()).await.unwrap();
    let queue = queue();
    let round_trips = (0..8).map(|_| async {
        engine.enqueue(message()).await.unwrap();
        engine.lease(&queue, 1, MINUTE).await.unwrap();
    });
    join_all(round_trips).await;
}
