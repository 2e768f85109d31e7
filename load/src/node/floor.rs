//! `Floor`: what a remote call costs on this machine without any program: a UDP round trip on loopback.
//!
//! A callee that is not busy sleeps. Waking it takes most of that time, so the round trips come in the rhythm of requests:
//! a pause, then one call after the other, each to another thread.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use cleave_common::statistics::median;
use cleave_load_generator::recorder::nanos;
use rustix::time::{ClockId, clock_gettime};

/// Number of threads that answer.
pub const CALLEES: usize = 6;
/// Size of a call and of its reply.
const MESSAGE_BYTES: usize = 200;
/// Time after which a datagram counts as lost.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The cost of a bare round trip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Floor {
    /// Median time.
    pub round_trip_ns: u64,
    /// Average CPU time of both sides.
    pub cpu_ns: u64,
}

impl Floor {
    /// Measures requests of so many calls, with a pause before each. Blocks for about `length`.
    pub fn measure(calls: usize, pause: Duration, length: Duration) -> io::Result<Self> {
        Self::measure_with(calls, pause, length, || {})
    }

    /// Measures callees that do some work before each reply.
    fn measure_with(calls: usize, pause: Duration, length: Duration, work: fn()) -> io::Result<Self> {
        let pairs = (0..CALLEES)
            .map(|_| socket_pair())
            .collect::<io::Result<Vec<_>>>()?;
        let (callers, callees): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();
        thread::scope(|scope| {
            let start = |socket| thread::Builder::new().spawn_scoped(scope, move || echo(socket, work));
            let threads = callees.iter().map(start).collect::<io::Result<Vec<_>>>()?;
            let cpu_before = thread_cpu_ns();
            let times = call(&callers, calls.max(1), pause, length);
            let caller_ns = thread_cpu_ns() - cpu_before;
            for socket in &callers {
                socket.send(&[])?;
            }
            let callees_ns: u64 = threads.into_iter().filter_map(|thread| thread.join().ok()).sum();
            let mut times = times?;
            Ok(Self {
                round_trip_ns: median(&mut times),
                cpu_ns: (caller_ns + callees_ns) / times.len() as u64,
            })
        })
    }
}

/// Returns two sockets that receive only from each other.
fn socket_pair() -> io::Result<(UdpSocket, UdpSocket)> {
    let bind = || UdpSocket::bind((Ipv4Addr::LOCALHOST, 0));
    let caller = bind()?;
    let callee = bind()?;
    for (own, peer) in [(&caller, &callee), (&callee, &caller)] {
        own.connect(peer.local_addr()?)?;
        own.set_read_timeout(Some(TIMEOUT))?;
    }
    Ok((caller, callee))
}

/// Returns the time of each round trip, of at least one request.
fn call(sockets: &[UdpSocket], calls: usize, pause: Duration, length: Duration) -> io::Result<Vec<u64>> {
    let began = Instant::now();
    let mut times = Vec::new();
    let mut message = [0; MESSAGE_BYTES];
    while times.is_empty() || began.elapsed() < length {
        thread::sleep(pause);
        for _ in 0..calls {
            let socket = &sockets[times.len() % sockets.len()];
            let sent = Instant::now();
            socket.send(&message)?;
            socket.recv(&mut message)?;
            times.push(nanos(sent.elapsed()));
        }
    }
    Ok(times)
}

/// Answers until an empty datagram arrives, or none. Returns the CPU time that this took.
fn echo(socket: &UdpSocket, work: fn()) -> u64 {
    let before = thread_cpu_ns();
    let mut message = [0; MESSAGE_BYTES];
    while let Ok(1..) = socket.recv(&mut message) {
        work();
        // The caller notices a missing reply.
        let _ = socket.send(&message);
    }
    thread_cpu_ns() - before
}

fn thread_cpu_ns() -> u64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_work_of_the_callee_is_counted_once_for_each_call() {
        const WORK_NS: u64 = 5_000_000;
        let work = || {
            let end = thread_cpu_ns() + WORK_NS;
            while thread_cpu_ns() < end {}
        };
        let floor = Floor::measure_with(4, Duration::from_millis(1), Duration::ZERO, work).unwrap();
        assert!(floor.round_trip_ns >= WORK_NS, "{floor:?}");
        assert_eq!(floor.cpu_ns / WORK_NS, 1, "{floor:?}");
    }
}
