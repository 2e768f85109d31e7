//! Runs the lines in the body of an HTTP request, and answers with one line for each statement. The status is 500 if one
//! has failed.
//!
//! - `sqlite NAME`, `sqlite2 NAME`, `postgres ADDRESS`, `postgres2 ADDRESS` and `postgres3 ADDRESS` open a further
//!   connection. The instance keeps the last one for its next request.
//! - `call HANDLER` sends the remaining lines to another handler, and `trap` traps.
//! - `repeat N STATEMENT` runs a statement several times.
//! - `reopen N KIND NAME STATEMENT` does so with a new connection each time.
//! - `echo STATEMENT` runs one with the first row of the last result of Postgres as its parameters.
//! - Any other line is a statement. Its parameters follow, each after ` | `.

/// Bindings, which exist only inside a component.
#[cfg(target_arch = "wasm32")]
#[expect(unsafe_code, reason = "the code that wit-bindgen generates")]
mod component {
    wit_bindgen::generate!({
        inline: "package test:sql-client@0.1.0;
            world sql-client {
                import spin:sqlite/sqlite@3.0.0;
                import fermyon:spin/sqlite@2.0.0;
                import fermyon:spin/postgres@2.0.0;
                import spin:postgres/postgres@3.0.0;
                import spin:postgres/postgres@4.0.0;
                import wasi:http/outgoing-handler@0.2.12;
                export wasi:http/incoming-handler@0.2.12;
            }",
        path: [
            "../../../../../handlers/wit",
            "../../../../templates/deps/spin-sqlite",
            "../../../../templates/deps/spin-postgres",
            "../../../../crates/runtime/wit/fermyon-spin-2.wit",
            "../../../../crates/runtime/wit/spin-postgres-3.wit",
        ],
        generate_all,
    });

    use std::cell::RefCell;
    use std::fmt::Debug;

    use exports::wasi::http::incoming_handler::Guest;
    use fermyon::spin::{postgres as postgres2, sqlite as sqlite2};
    use spin::postgres3_0_0::postgres as postgres3;
    use spin::postgres4_0_0::postgres;
    use spin::sqlite::sqlite;
    use wasi::http::outgoing_handler;
    use wasi::http::types::{
        Fields, IncomingBody, IncomingRequest, Method, OutgoingBody, OutgoingRequest, OutgoingResponse,
        ResponseOutparam,
    };

    enum Connection {
        Sqlite(sqlite::Connection),
        Sqlite2(sqlite2::Connection),
        Postgres(postgres::Connection),
        Postgres2(postgres2::Connection),
        Postgres3(postgres3::Connection),
    }

    thread_local! {
        static KEPT: RefCell<Option<Connection>> = const { RefCell::new(None) };
    }

    /// Runs a statement with the functions of one module, and returns its result.
    macro_rules! run {
        ($connection:ident.$function:ident, $line:ident, $integer:path, $text:path) => {{
            let mut parts = $line.split(" | ");
            let statement = parts.next().unwrap_or_default();
            let parameter = |part: &str| part.parse().map_or_else(|_| $text(part.to_owned()), $integer);
            let parameters: Vec<_> = parts.map(parameter).collect();
            $connection.$function(statement, &parameters).map_err(failed)?
        }};
    }

    /// Converts a value of a result to a parameter.
    macro_rules! parameter {
        ($value:expr, $($case:ident)*) => {
            match $value {
                $(postgres::DbValue::$case(value) => postgres::ParameterValue::$case(value),)*
                _ => postgres::ParameterValue::DbNull,
            }
        };
    }

    #[derive(Default)]
    struct Script {
        connections: Vec<Connection>,
        last_row: Vec<postgres::DbValue>,
    }

    impl Script {
        fn run(&mut self, line: &str) -> Result<Option<String>, String> {
            let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
            let opened = match command {
                "sqlite" => Connection::Sqlite(sqlite::Connection::open(rest).map_err(failed)?),
                "sqlite2" => Connection::Sqlite2(sqlite2::Connection::open(rest).map_err(failed)?),
                "postgres" => Connection::Postgres(postgres::Connection::open(rest).map_err(failed)?),
                "postgres2" => Connection::Postgres2(postgres2::Connection::open(rest).map_err(failed)?),
                "postgres3" => Connection::Postgres3(postgres3::Connection::open(rest).map_err(failed)?),
                "trap" => panic!("the request says so"),
                "echo" => return self.echo(rest).map(Some),
                "repeat" => {
                    let (count, line) = rest.split_once(' ').expect("a count and a statement");
                    for _ in 1..count.parse().expect("a count") {
                        self.execute(line, false)?;
                    }
                    return self.execute(line, true).map(Some);
                }
                "reopen" => {
                    let (count, rest) = rest.split_once(' ').expect("a count");
                    let (end, _) = rest
                        .match_indices(' ')
                        .nth(1)
                        .expect("a database and a statement");
                    let open = &rest[..end];
                    let line = &rest[end + 1..];
                    for _ in 0..count.parse().expect("a count") {
                        self.run(open)?;
                        self.execute(line, false)?;
                        self.connections.pop();
                    }
                    return Ok(None);
                }
                _ => return self.execute(line, true).map(Some),
            };
            self.connections.push(opened);
            Ok(None)
        }

        fn execute(&mut self, line: &str, is_shown: bool) -> Result<String, String> {
            let show = |rows: &dyn Debug| if is_shown { format!("{rows:?}") } else { String::new() };
            Ok(match self.connections.last().ok_or("no connection")? {
                Connection::Sqlite(connection) => {
                    let result = run!(
                        connection.execute,
                        line,
                        sqlite::Value::Integer,
                        sqlite::Value::Text
                    );
                    if result.columns.is_empty() {
                        return Ok(format!(
                            "id {} changes {}",
                            connection.last_insert_rowid(),
                            connection.changes()
                        ));
                    }
                    show(&result.rows.into_iter().map(|row| row.values).collect::<Vec<_>>())
                }
                Connection::Sqlite2(connection) => {
                    let result = run!(
                        connection.execute,
                        line,
                        sqlite2::Value::Integer,
                        sqlite2::Value::Text
                    );
                    show(&result.rows.into_iter().map(|row| row.values).collect::<Vec<_>>())
                }
                Connection::Postgres(connection) => {
                    use postgres::ParameterValue::{Int64, Str};
                    if !line.starts_with("SELECT") {
                        return Ok(format!("changes {}", run!(connection.execute, line, Int64, Str)));
                    }
                    let rows = run!(connection.query, line, Int64, Str).rows;
                    let shown = show(&rows);
                    self.last_row = rows.into_iter().next().unwrap_or_default();
                    shown
                }
                Connection::Postgres2(connection) => {
                    use fermyon::spin::rdbms_types::ParameterValue::{Str, Uint64};
                    show(&run!(connection.query, line, Uint64, Str).rows)
                }
                Connection::Postgres3(connection) => {
                    use postgres3::ParameterValue::{Int64, Str};
                    show(&run!(connection.query, line, Int64, Str).rows)
                }
            })
        }

        fn echo(&mut self, statement: &str) -> Result<String, String> {
            let Some(Connection::Postgres(connection)) = self.connections.last() else {
                return Err("no connection to Postgres".to_owned());
            };
            let parameters = self.last_row.drain(..).map(|value| {
                parameter!(
                    value, Boolean Int16 Int32 Int64 Floating32 Floating64 Str Binary Date Time Datetime Uuid Jsonb Decimal
                    RangeInt32 RangeInt64 RangeDecimal ArrayInt32 ArrayInt64 ArrayDecimal ArrayStr Interval
                )
            });
            let result = connection.query(statement, &parameters.collect::<Vec<_>>());
            Ok(format!("{:?}", result.map_err(failed)?.rows))
        }
    }

    fn failed(error: impl Debug) -> String {
        format!("error: {error:?}")
    }

    struct Client;

    impl Guest for Client {
        fn handle(request: IncomingRequest, out: ResponseOutparam) {
            let text = read(&request.consume().expect("the request is read once"));
            let mut script = Script::default();
            script.connections.extend(KEPT.take());
            let mut lines = text.lines();
            let mut answer = Vec::new();
            while let Some(line) = lines.next() {
                match line.strip_prefix("call ") {
                    Some(handler) => {
                        answer.push(call(handler, &lines.by_ref().collect::<Vec<_>>().join("\n")))
                    }
                    None => answer.extend(script.run(line).unwrap_or_else(Some)),
                }
            }
            KEPT.set(script.connections.pop());
            let answer = answer.join("\n").replace("DbValue::", "").replace("Value::", "");
            let response = OutgoingResponse::new(Fields::new());
            let status = if answer.contains("error: ") { 500 } else { 200 };
            response.set_status_code(status).expect("the status is valid");
            let body = response.body().expect("the body is taken once");
            ResponseOutparam::set(out, Ok(response));
            write(body, &answer);
        }
    }

    fn call(handler: &str, script: &str) -> String {
        let request = OutgoingRequest::new(Fields::new());
        let host = request.set_authority(Some(&format!("{handler}.cleave.internal")));
        host.and_then(|()| request.set_path_with_query(Some("/")))
            .and_then(|()| request.set_method(&Method::Post))
            .expect("the URL is valid");
        let body = request.body().expect("the body is taken once");
        let pending = outgoing_handler::handle(request, None).expect("the request is valid");
        write(body, script);
        pending.subscribe().block();
        match pending.get().expect("it is ready").expect("it is taken once") {
            Ok(response) => read(&response.consume().expect("the response is read once")),
            Err(error) => failed(error),
        }
    }

    fn read(body: &IncomingBody) -> String {
        let input = body.stream().expect("the body is read once");
        let chunks = std::iter::from_fn(|| input.blocking_read(1 << 16).ok());
        String::from_utf8(chunks.flatten().collect()).expect("the body is text")
    }

    fn write(body: OutgoingBody, text: &str) {
        let output = body.write().expect("the body is written once");
        for chunk in text.as_bytes().chunks(4_096) {
            output
                .blocking_write_and_flush(chunk)
                .expect("the other side reads");
        }
        drop(output);
        OutgoingBody::finish(body, None).expect("the body is complete");
    }

    /// Lets the host use an instance for one request after the other.
    #[used]
    #[unsafe(link_section = "cleave:reuse")]
    static REUSE: u8 = 1;

    export!(Client);
}
