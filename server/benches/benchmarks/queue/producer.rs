//! `Producer`: a sender that waits until each message is stored, and [`send`], with which many of them send at the same
//! time.

use std::future::Future;
use std::time::{Duration, Instant};

use cleave_common::shutdown::Tasks;
use futures_util::future::join_all;

/// Content of each message.
pub const BODY: [u8; 256] = [b'm'; 256];
/// Number of producers that send at the same time.
pub const PRODUCERS: usize = 64;

/// A sender of messages with [`BODY`].
pub trait Producer: Send + 'static {
    /// Sends a message and returns when it is stored.
    fn send(&mut self) -> impl Future<Output = ()> + Send;
}

/// Lets all producers send at the same time, each at most `messages` and for at most `period`. Returns the number of
/// sent messages.
pub async fn send<P: Producer>(producers: &mut Vec<P>, messages: usize, period: Duration) -> usize {
    let tasks = Tasks::new();
    let until = Instant::now() + period;
    let start = |mut producer: P| {
        tasks.spawn("producer", async move {
            let mut sent = 0;
            while sent < messages && Instant::now() < until {
                producer.send().await;
                sent += 1;
            }
            (producer, sent)
        })
    };
    let sending: Vec<_> = producers.drain(..).map(start).collect();
    let mut total = 0;
    for ended in join_all(sending).await {
        let (producer, sent) = ended.ok().flatten().expect("every message is stored");
        producers.push(producer);
        total += sent;
    }
    total
}
