//! Runs SQL statements through the async functions of Spin's interfaces.

/// Bindings, which exist only inside a component.
#[cfg(target_arch = "wasm32")]
#[expect(
    unsafe_code,
    clippy::mem_forget,
    reason = "the code that wit-bindgen generates"
)]
mod component {
    wit_bindgen::generate!({ path: "wit", world: "sql-async", generate_all });

    use exports::test::sql_async::statements::Guest;
    use spin::postgres::postgres;
    use spin::sqlite::sqlite;

    struct Client;

    impl Guest for Client {
        async fn sqlite(database: String, statements: Vec<String>) -> String {
            let run = async {
                let connection = sqlite::Connection::open_async(database).await?;
                let mut last = String::new();
                for statement in statements {
                    let (columns, rows, end) = connection.execute_async(statement, Vec::new()).await?;
                    let rows: Vec<_> = rows.collect().await.into_iter().map(|row| row.values).collect();
                    end.await?;
                    let id = connection.last_insert_rowid_async().await;
                    let changes = connection.changes_async().await;
                    last = format!("{columns:?} {rows:?} id {id} changes {changes}");
                }
                Ok::<_, sqlite::Error>(last)
            };
            run.await.unwrap_or_else(|error| format!("error: {error:?}"))
        }

        async fn postgres(database: String, mut statements: Vec<String>) -> String {
            let run = async {
                let builder = postgres::ConnectionBuilder::new(&database);
                builder.set_ca_root("unused")?;
                let connection = builder.build_async().await?;
                let last = statements.pop().unwrap_or_default();
                let mut changes = 0;
                for statement in statements {
                    changes += connection.execute_async(statement, Vec::new()).await?;
                }
                let (columns, rows, end) = connection.query_async(last, Vec::new()).await?;
                let rows = rows.collect().await;
                end.await?;
                let columns: Vec<_> = columns.into_iter().map(|column| column.name).collect();
                Ok::<_, postgres::Error>(format!("{columns:?} {rows:?} changes {changes}"))
            };
            run.await.unwrap_or_else(|error| format!("error: {error:?}"))
        }
    }

    export!(Client);
}
