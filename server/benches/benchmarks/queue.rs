//! Speed of queues, compared with Redis Streams and NATS JetStream, and with the same queue under other conditions.
//!
//! Messages have 256 bytes, and every server writes them to the disk before it answers. All databases are in temporary
//! directories. Rows whose server is not installed say so.
//!
//! Programs use the other servers through a socket. So messages are sent to Cleave in three ways: in the same process;
//! over a Unix socket, as a handler in another process does, which is the fair comparison; and with HTTP requests.

mod backlog;
mod http_producer;
mod local_queue;
mod nats_stream;
mod node_producer;
mod producer;
mod redis_stream;

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_call::dispatch::Dispatcher;
use cleave_common::shutdown::Tasks;
use cleave_protocol::builtin::queue::CONSUMER;
use futures_util::future::join;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use self::http_producer::HttpServer;
use self::local_queue::{HANDLER, LocalProducer, LocalQueue, NoOp, StartReporter, WATCHDOG};
use self::nats_stream::NatsStream;
use self::node_producer::NodeProducer;
use self::producer::{PRODUCERS, Producer, send};
use self::redis_stream::RedisServer;
use crate::calls::{Harness, guests};
use crate::table::{Bound, PairedResult, Row, format_rounded, measure_alternating, measure_paired, quantile};

/// Number of measurements of each side.
const TURNS: usize = 5;
/// Duration of a measurement that only sends messages.
const SENDING: Duration = Duration::from_millis(700);
/// Messages of a measurement that processes them: a multiple of 1,024, which producers and requests share equally.
const MESSAGES: usize = 20_480;
/// Number of producers that fill a queue before its consumers are measured.
const FILLING_PRODUCERS: usize = 512;
/// Number of messages whose latency is measured, one after the other.
const MESSAGES_ALONE: usize = 100;
/// Pause before each of them, in which the consumer acknowledges the previous one and waits again.
const PAUSE: Duration = Duration::from_millis(2);
/// Number of order keys.
const ORDER_KEYS: usize = 10_000;

const NO_REDIS: &str = "neither Redis nor Valkey is installed";

/// What the measurements share.
struct Context<'a> {
    executor: &'a Runtime,
    redis: Option<RedisServer>,
    /// Number of messages in a full queue.
    waiting: u64,
}

/// Runs the benchmarks. The arguments are the beginning of their names, which can be empty, and the number of messages
/// in a full queue.
pub fn rows(executor: &Runtime, arguments: &[String]) -> Vec<Row> {
    type Measure = fn(&Context<'_>) -> Vec<Row>;
    let all: [(&str, Measure); 5] = [
        ("enqueue", enqueue),
        ("handle", handle),
        ("start_latency", start_latency),
        ("order_keys", order_keys),
        ("waiting", waiting_messages),
    ];
    let [only, waiting] = arguments else {
        panic!("`cargo xtask bench` gives two arguments, not {arguments:?}");
    };
    // Rows that are measured together are chosen together.
    let is_chosen = |name: &str| name.starts_with(only.as_str()) || only.starts_with(name);
    let chosen: Vec<_> = all.iter().filter(|(name, _)| is_chosen(name)).collect();
    if chosen.is_empty() {
        let names = all.map(|(name, _)| name).join(", ");
        println!("benchmarks: no row of `queue` begins with `{only}`; use one of {names}");
        return Vec::new();
    }
    let context = Context {
        executor,
        redis: RedisServer::start(),
        waiting: waiting.parse().expect("a number of messages"),
    };
    if only.is_empty() {
        println!("p99 in a load peak, queued and direct: examples/load-levelling/README.md has the commands");
    }
    chosen.iter().flat_map(|(_, measure)| measure(&context)).collect()
}

/// Sends messages through all interfaces, and to the other servers.
fn enqueue(context: &Context<'_>) -> Vec<Row> {
    let executor = context.executor;
    let tasks = Tasks::new();
    let server = HttpServer::start();
    let nats = NatsStream::start(executor);
    let (local, remote) = executor.block_on(join(LocalQueue::create(), LocalQueue::create()));
    let node = executor.block_on(NodeProducer::connect(&remote));
    let http = executor.block_on(server.producers(PRODUCERS, &tasks));
    let mut names = vec!["in process", "Unix socket", "HTTP"];
    let mut sides = vec![
        sending(executor, local.producers(PRODUCERS)),
        sending(executor, vec![node; PRODUCERS]),
        sending(executor, http),
    ];
    let mut missing = Vec::new();
    if let Some(redis) = &context.redis {
        let stream = executor.block_on(redis.create_stream("sent"));
        names.push("Redis");
        sides.push(sending(executor, vec![stream; PRODUCERS]));
    } else {
        missing.push(NO_REDIS);
    }
    match &nats {
        Ok(nats) => {
            names.push("NATS JetStream");
            sides.push(sending(executor, nats.producers(PRODUCERS)));
        }
        Err(reason) => missing.push(reason),
    }
    let rates = measure_alternating(TURNS, &mut sides);
    let rates: Vec<Rates> = names.into_iter().zip(rates).collect();
    let (ours, others) = rates.split_at(3);
    compare_with_fastest(ours, others, &missing)
}

/// Name of an interface or server, and its measured rates in messages per second.
type Rates = (&'static str, Vec<f64>);

/// Returns a measurement of the rate at which producers send together.
fn sending<'a, P: Producer>(executor: &'a Runtime, mut producers: Vec<P>) -> Box<dyn FnMut() -> f64 + 'a> {
    Box::new(move || {
        let began = Instant::now();
        let sent = executor.block_on(send(&mut producers, usize::MAX, SENDING));
        sent as f64 / began.elapsed().as_secs_f64()
    })
}

/// Compares the three interfaces with the fastest of the other servers. `missing` has the reasons why one is missing.
fn compare_with_fastest(ours: &[Rates], others: &[Rates], missing: &[&str]) -> Vec<Row> {
    const ROWS: [(&str, Bound, f64); 3] = [
        ("enqueue_vs_best", Bound::AtLeast(2.0), 4.0),
        ("enqueue_socket_vs_best", Bound::AtLeast(1.0), 1.5),
        ("enqueue_http_vs_best", Bound::Informational, f64::NAN),
    ];
    let median = |(_, rates): &Rates| quantile(rates, 0.5);
    let fastest = others.iter().max_by(|a, b| median(a).total_cmp(&median(b)));
    let Some((fastest, fastest_rates)) = fastest else {
        return ROWS
            .map(|(name, ..)| Row::not_compared(name, &missing.join("; ")))
            .into();
    };
    let slower = others.iter().filter(|(name, _)| name != fastest);
    let slower = slower.map(|other| format!("{} {} messages/s", other.0, format_rounded(median(other))));
    let notes: Vec<String> = slower
        .chain(missing.iter().map(|reason| (*reason).to_owned()))
        .collect();
    let rows = ours
        .iter()
        .zip(ROWS)
        .map(|((interface, rates), (name, must, aim))| {
            let result = PairedResult::new(rates, fastest_rates);
            let mut row = result.row(name, must, aim, (interface, fastest, "messages/s"));
            row.detail = format!("{}; {}", row.detail, notes.join("; "));
            row
        });
    rows.collect()
}

/// Processes waiting messages with a native handler and with one in WebAssembly.
fn handle(context: &Context<'_>) -> Vec<Row> {
    const ROWS: [(&str, f64, f64, &str); 2] = [
        ("handle_vs_redis", 1.0, 2.0, "native handler"),
        ("handle_wasm_vs_redis", 0.5, 1.0, "WASM handler"),
    ];
    let executor = context.executor;
    let Some(redis) = &context.redis else {
        return ROWS.map(|(name, ..)| Row::not_compared(name, NO_REDIS)).into();
    };
    let mut harness = Harness::new(executor);
    harness.deploy(HANDLER, &guests::message_consumer(), CONSUMER);
    harness.publish();
    let wasm = Arc::clone(&harness.router) as Dispatcher;
    let (first, second) = executor.block_on(join(LocalQueue::create(), LocalQueue::create()));
    let mut stream = executor.block_on(redis.create_stream("handled"));
    let mut sides: [Box<dyn FnMut() -> f64 + '_>; 3] = [
        processing(executor, &first, Arc::new(NoOp)),
        processing(executor, &second, wasm),
        Box::new(move || {
            executor.block_on(stream.add(MESSAGES));
            let began = Instant::now();
            let processed = executor.block_on(stream.process());
            processed as f64 / began.elapsed().as_secs_f64()
        }),
    ];
    let rates = measure_alternating(TURNS, &mut sides);
    let rows = rates.iter().zip(ROWS).map(|(ours, (name, must, aim, handler))| {
        let result = PairedResult::new(ours, &rates[2]);
        result.row(name, Bound::AtLeast(must), aim, (handler, "Redis", "messages/s"))
    });
    rows.collect()
}

/// Returns a measurement of the rate at which a queue processes waiting messages.
fn processing<'a>(
    executor: &'a Runtime,
    queue: &'a LocalQueue,
    handler: Dispatcher,
) -> Box<dyn FnMut() -> f64 + 'a> {
    Box::new(move || {
        let mut producers = queue.producers(FILLING_PRODUCERS);
        executor.block_on(send(&mut producers, MESSAGES / FILLING_PRODUCERS, WATCHDOG));
        let began = Instant::now();
        executor.block_on(queue.process(Arc::clone(&handler), MESSAGES));
        MESSAGES as f64 / began.elapsed().as_secs_f64()
    })
}

/// Sends single messages to a consumer that waits.
fn start_latency(context: &Context<'_>) -> Vec<Row> {
    const NAME: &str = "start_latency_vs_redis";
    let executor = context.executor;
    let Some(redis) = &context.redis else {
        return vec![Row::not_compared(NAME, NO_REDIS)];
    };
    let tasks = Tasks::new();
    let (reporter, mut starts) = mpsc::channel(1);
    let (queue, mut stream, mut arrivals) = executor.block_on(async {
        let queue = LocalQueue::create().await;
        queue.start_consumer(Arc::new(StartReporter(reporter)));
        let stream = redis.create_stream("awaited").await;
        let arrivals = redis.start_consumer(&stream, &tasks).await;
        (queue, stream, arrivals)
    });
    let mut producer = queue.producers(1).remove(0);
    let measured = measure_paired(
        TURNS,
        || executor.block_on(latency_us(&mut producer, &mut starts)),
        || executor.block_on(latency_us(&mut stream, &mut arrivals)),
    );
    vec![measured.row(NAME, Bound::AtMost(1.0), 0.5, ("Cleave", "Redis", "µs"))]
}

/// Returns the median time from sending a message until its handler starts, with one message at a time.
async fn latency_us<P: Producer>(producer: &mut P, starts: &mut mpsc::Receiver<Instant>) -> f64 {
    let mut latencies = Vec::with_capacity(MESSAGES_ALONE);
    for _ in 0..MESSAGES_ALONE {
        tokio::time::sleep(PAUSE).await;
        let sent_at = Instant::now();
        producer.send().await;
        let started_at = starts.recv().await.expect("the consumer runs");
        latencies.push(started_at.duration_since(sent_at).as_secs_f64() * 1e6);
    }
    quantile(&latencies, 0.5)
}

/// Sends and processes messages with many order keys, and without any.
fn order_keys(context: &Context<'_>) -> Vec<Row> {
    let executor = context.executor;
    let (keyed, plain) = executor.block_on(join(LocalQueue::create(), LocalQueue::create()));
    let measured = measure_paired(
        TURNS,
        || throughput(executor, &keyed, keyed.producers_with_keys(PRODUCERS, ORDER_KEYS)),
        || throughput(executor, &plain, plain.producers(PRODUCERS)),
    );
    let sides = ("10,000 order keys", "none", "messages/s");
    vec![measured.row("order_keys_vs_none", Bound::AtLeast(0.7), 0.9, sides)]
}

/// Sends and processes messages while millions of others wait, and in an empty queue.
fn waiting_messages(context: &Context<'_>) -> Vec<Row> {
    let executor = context.executor;
    let full = executor.block_on(backlog::create(context.waiting));
    let empty = executor.block_on(LocalQueue::create());
    let measured = measure_paired(
        TURNS,
        || throughput(executor, &full, full.producers(PRODUCERS)),
        || throughput(executor, &empty, empty.producers(PRODUCERS)),
    );
    let label = format!("{} waiting", context.waiting);
    let sides = (label.as_str(), "none", "messages/s");
    vec![measured.row("waiting_vs_empty", Bound::AtLeast(0.9), 1.0, sides)]
}

/// Returns the rate at which messages are sent and processed at the same time.
fn throughput(executor: &Runtime, queue: &LocalQueue, mut producers: Vec<LocalProducer>) -> f64 {
    let began = Instant::now();
    executor.block_on(join(
        send(&mut producers, MESSAGES / PRODUCERS, WATCHDOG),
        queue.process(Arc::new(NoOp), MESSAGES),
    ));
    MESSAGES as f64 / began.elapsed().as_secs_f64()
}
