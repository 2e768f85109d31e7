//! Public functions: calls of the shop's catalog per second of the server's CPU time. gRPC is compared with tonic, and
//! JSON with axum; see [`native`].
//!
//! Each server is a process on loopback, without TLS. Cleave has its defaults, so it records traces. The client sends
//! prepared bytes and decodes nothing, so that it needs little CPU time.

pub mod native;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use prost::Message as _;
use tokio::runtime::Runtime;

use crate::process::{Process, copy_components};
use crate::request::Request;
use crate::table::{Bound, Row, measure_paired};
use native::{GetProductRequest, GetProductResponse, ListProductsResponse};

/// Number of calls in flight: on one connection with gRPC, and on as many connections with JSON.
const CONCURRENT: usize = 32;
/// Number of measurements of each server, and their length.
const ROUNDS: usize = 9;
const PERIOD: Duration = Duration::from_millis(1_500);
const LISTENER: &str = "ingress";
const PRODUCT: &str = "storm-kettle";
/// The flag for compression and the length, which precede a gRPC message.
const PREFIX_BYTES: usize = 5;

/// A call that both servers get.
struct Call {
    name: &'static str,
    request: Request,
    /// Returns true if two responses have the same data.
    is_same: fn(&[u8], &[u8]) -> bool,
}

/// Runs all benchmarks of `public`.
pub fn rows(executor: &Runtime) -> Vec<Row> {
    let directory = tempfile::tempdir().expect("a directory for home");
    let cleave = cleave(directory.path());
    let compare = |call: &Call| {
        let name = if call.request.is_grpc() { native::TONIC } else { native::AXUM };
        let baseline = baseline(name);
        let [own, other] = [&cleave, &baseline]
            .map(|server| executor.block_on(call.request.send(&call.request.client(), server.url(LISTENER))));
        assert!(
            (call.is_same)(&own, &other),
            "{}: {own:?}, but {other:?}",
            call.name
        );
        let measure = |server| executor.block_on(call.count_per_cpu_second(server));
        let measured = measure_paired(ROUNDS, || measure(&cleave), || measure(&baseline));
        measured.row(
            call.name,
            Bound::AtLeast(0.6),
            0.9,
            ("Cleave", name, "calls per CPU-second"),
        )
    };
    calls().iter().map(compare).collect()
}

fn calls() -> [Call; 4] {
    let get = GetProductRequest {
        id: PRODUCT.to_owned(),
    };
    [
        Call {
            name: "grpc_get_vs_tonic",
            request: Request::grpc(native::GRPC_GET, &get.encode_to_vec()),
            is_same: is_same_message::<GetProductResponse>,
        },
        Call {
            name: "grpc_list_vs_tonic",
            request: Request::grpc(native::GRPC_LIST, &[]),
            is_same: is_same_message::<ListProductsResponse>,
        },
        Call {
            name: "json_get_vs_axum",
            request: Request::json(native::JSON_GET, &serde_json::json!({ "id": PRODUCT })),
            is_same: is_same_json,
        },
        Call {
            name: "json_list_vs_axum",
            request: Request::json(native::JSON_LIST, &serde_json::json!({})),
            is_same: is_same_json,
        },
    ]
}

fn is_same_message<M: prost::Message + Default + PartialEq>(first: &[u8], second: &[u8]) -> bool {
    let decode = |body: &[u8]| M::decode(&body[PREFIX_BYTES..]).expect("the response is a message");
    decode(first) == decode(second)
}

fn is_same_json(first: &[u8], second: &[u8]) -> bool {
    let decode = |body| serde_json::from_slice::<serde_json::Value>(body).expect("the response is JSON");
    decode(first) == decode(second)
}

impl Call {
    async fn count_per_cpu_second(&self, server: &Process) -> f64 {
        let client = self.request.client();
        let before = server.cpu_ns();
        let end = Instant::now() + PERIOD;
        let callers = (0..CONCURRENT).map(|_| async {
            let mut calls = 0_u32;
            while Instant::now() < end {
                self.request.send(&client, server.url(LISTENER)).await;
                calls += 1;
            }
            calls
        });
        let calls: u32 = join_all(callers).await.into_iter().sum();
        f64::from(calls) / (server.cpu_ns() - before) * 1e9
    }
}

/// Starts the shop with a public catalog. Returns when it serves.
fn cleave(directory: &Path) -> Process {
    copy_components(directory);
    std::fs::write(
        directory.join("cleave.toml"),
        "[public.\"shop:catalog/catalog\"]\n",
    )
    .expect("its rules");
    let cleave = Process::cleave(directory, &["Cleave", LISTENER]);
    cleave.place("together");
    cleave
}

/// Starts this program as a native server.
fn baseline(name: &str) -> Process {
    let program = std::env::current_exe().expect("the path of this program");
    Process::native(Command::new(program).arg(name), LISTENER)
}
