//! The baselines as servers in a process of their own: axum with serde and sqlx, tonic with prost, and an echo of TCP.
//!
//! They get the same requests as the node, and do the least that answers them. Like a node's state and queues, the
//! database is on the disk before a write is answered.

use std::collections::HashMap;
use std::convert::Infallible;
use std::hint::black_box;
use std::sync::LazyLock;
use std::task::{Context, Poll};

use axum::Json;
use axum::extract::{DefaultBodyLimit, State};
use axum::routing::{get, post, put};
use axum::serve::ListenerExt as _;
use bytes::Bytes;
use cleave_common::shutdown::Tasks;
use futures_util::future::BoxFuture;
use http::{Method, Uri};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePoolOptions, SqliteSynchronous};
use sqlx::{AssertSqlSafe, SqlitePool};
use tokio::io::BufReader;
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::server::{Grpc, NamedService};
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;
use tower::{Service, service_fn};

use super::search::SCAN;
use super::services::{ADD_ITEM, CONSUMERS, ECHO_JSON, GET_CART, MESSAGES, PAUSED, QUERIES, QUERY, SQL};
use crate::public::native::{AXUM, TONIC, run_until_input_closes};
use crate::sql::Item;

/// The argument with which this program is a server. Its kind and the script for its database follow.
pub const SERVER: &str = "interfaces-server";
/// The kind beside [`AXUM`] and [`TONIC`].
pub const TCP: &str = "tcp";

/// The argument of `echo-strings`. In gRPC, its result has the same form.
#[derive(prost::Message, Deserialize)]
pub(super) struct Strings {
    #[prost(string, repeated, tag = "1")]
    pub(super) value: Vec<String>,
}

#[derive(Deserialize)]
struct CartCall {
    #[serde(rename = "user-id")]
    user: String,
}

pub fn run(arguments: &[String]) {
    let [kind, script] = arguments else {
        panic!("a server has two arguments, not {arguments:?}");
    };
    run_until_input_closes(async |listener| match kind.as_str() {
        AXUM => serve_http(listener, script).await,
        TONIC => {
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            let server = tonic::transport::Server::builder().add_service(EchoServer);
            server.serve_with_incoming(incoming).await.expect("tonic serves");
        }
        _ => echo_bytes(listener).await,
    });
}

async fn serve_http(listener: TcpListener, script: &str) {
    let options = SqliteConnectOptions::new()
        .filename("native.db")
        .create_if_missing(true)
        .journal_mode(SqliteJournalMode::Wal)
        .synchronous(SqliteSynchronous::Full);
    // With one connection, no writer polls for the lock of another.
    let pool = SqlitePoolOptions::new()
        .max_connections(1)
        .test_before_acquire(false);
    let pool = pool.connect_with(options).await.expect("the database opens");
    let filled = sqlx::raw_sql(AssertSqlSafe(script.to_owned()))
        .execute(&pool)
        .await;
    filled.expect("the script is valid");

    let router = axum::Router::new()
        .route("/", post(|body: Bytes| async move { body }))
        .route(
            ECHO_JSON,
            post(|Json(strings): Json<Strings>| async move { Json(strings.value) }),
        )
        .route(GET_CART, post(get_cart))
        .route(ADD_ITEM, post(add_item))
        .route(SQL, post(query))
        .route(MESSAGES, post(enqueue).fallback(stored_response))
        .route(PAUSED, put(consume))
        .route(SCAN, get(scan))
        .fallback(stored_response)
        .layer(DefaultBodyLimit::disable())
        .with_state(pool);
    let listener = listener.tap_io(|stream| stream.set_nodelay(true).expect("a TCP option"));
    axum::serve(listener, router).await.expect("axum serves");
}

async fn get_cart(State(pool): State<SqlitePool>, Json(call): Json<CartCall>) -> Json<Value> {
    cart(&pool, "SELECT quantity FROM carts WHERE user = $1", call).await
}

async fn add_item(State(pool): State<SqlitePool>, Json(call): Json<CartCall>) -> Json<Value> {
    cart(
        &pool,
        "UPDATE carts SET quantity = quantity + 1 WHERE user = $1 RETURNING quantity",
        call,
    )
    .await
}

async fn cart(pool: &SqlitePool, statement: &'static str, call: CartCall) -> Json<Value> {
    let found = sqlx::query_scalar::<_, i64>(statement)
        .bind(call.user)
        .fetch_all(pool)
        .await;
    let quantities = found.expect("the statement runs");
    Json(json!([{ "product-id": "tea", "quantity": quantities[0] }]))
}

/// Runs the queries of a script for the guest `sql-client`, whose last word is the parameter.
async fn query(State(pool): State<SqlitePool>, script: String) {
    let rows = script
        .rsplit(' ')
        .next()
        .and_then(|word| word.parse::<i64>().ok());
    let rows = rows.expect("a number of rows");
    for _ in 0..QUERIES {
        let items = sqlx::query_as::<_, Item>(QUERY).bind(rows).fetch_all(&pool).await;
        black_box(items.expect("the query runs"));
    }
}

async fn enqueue(State(pool): State<SqlitePool>, message: String) {
    let insert = sqlx::query("INSERT INTO messages (body) VALUES ($1)").bind(message);
    insert.execute(&pool).await.expect("the message is stored");
}

/// Reads and deletes all messages, with one commit for as many as a node processes at the same time.
async fn consume(State(pool): State<SqlitePool>) {
    const TAKE: &str =
        "DELETE FROM messages WHERE id IN (SELECT id FROM messages ORDER BY id LIMIT $1) RETURNING body";
    loop {
        let taken = sqlx::query_scalar::<_, String>(TAKE)
            .bind(CONSUMERS)
            .fetch_all(&pool)
            .await;
        if taken.expect("the messages are deleted").is_empty() {
            return;
        }
    }
}

async fn scan(State(pool): State<SqlitePool>) -> String {
    let count = sqlx::query_scalar::<_, i64>("SELECT count(DISTINCT trace) FROM spans WHERE bytes = 100");
    count.fetch_one(&pool).await.expect("the query runs").to_string()
}

/// Answers with the bytes that the last `PUT` has sent to this path.
fn stored_response(method: Method, uri: Uri, body: Bytes) -> std::future::Ready<Bytes> {
    static STORED: LazyLock<Mutex<HashMap<String, Bytes>>> = LazyLock::new(Mutex::default);

    let mut stored = STORED.lock();
    if method == Method::PUT {
        stored.insert(uri.path().to_owned(), body);
    }
    std::future::ready(stored[uri.path()].clone())
}

async fn echo_bytes(listener: TcpListener) {
    let tasks = Tasks::new();
    loop {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        stream.set_nodelay(true).expect("a TCP option");
        tasks.spawn("echo", async move {
            let (reader, mut writer) = stream.split();
            // An error means that the client has gone.
            let _ = tokio::io::copy_buf(&mut BufReader::with_capacity(64 << 10, reader), &mut writer).await;
        });
    }
}

#[derive(Clone)]
struct EchoServer;

impl NamedService for EchoServer {
    const NAME: &'static str = "hostile.guests.v0_1.Echo";
}

impl Service<http::Request<Body>> for EchoServer {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let echo = service_fn(|request: Request<Strings>| async move {
            Ok::<_, Status>(Response::new(request.into_inner()))
        });
        Box::pin(async move { Ok(Grpc::new(ProstCodec::default()).unary(echo, request).await) })
    }
}
