//! `PortForwarder`: makes a port of a host in a network namespace available here, so that tests use their usual clients.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Forwards connections until it is dropped.
#[derive(Debug)]
pub(crate) struct PortForwarder {
    /// Address on loopback, here and on the host.
    pub(crate) address: SocketAddr,
    has_ended: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl PortForwarder {
    /// Forwards a free port to the same port in a network namespace.
    pub(super) fn start(namespace: File) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("a bound socket has an address");
        let has_ended = Arc::new(AtomicBool::new(false));
        let is_over = Arc::clone(&has_ended);
        let thread = thread::spawn(move || {
            // The listener stays in its namespace. Only new sockets of this thread are in the other one.
            let entered = move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network));
            entered.expect("whoever creates a namespace may enter it");
            for incoming in listener.incoming() {
                if is_over.load(Ordering::Relaxed) {
                    return;
                }
                // If nothing listens there, the client sees the end of its connection.
                if let (Ok(incoming), Ok(outgoing)) = (incoming, TcpStream::connect(address)) {
                    connect(&incoming, &outgoing).expect("the sockets are open");
                }
            }
        });
        Self {
            address,
            has_ended,
            thread: Some(thread),
        }
    }
}

impl Drop for PortForwarder {
    fn drop(&mut self) {
        self.has_ended.store(true, Ordering::Relaxed);
        // Wakes the thread.
        let _ = TcpStream::connect(self.address);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Copies bytes between two connections in both directions, until they end.
fn connect(a: &TcpStream, b: &TcpStream) -> io::Result<()> {
    for (from, to) in [(a, b), (b, a)] {
        from.set_nodelay(true)?;
        let mut from = from.try_clone()?;
        let mut to = to.try_clone()?;
        thread::spawn(move || {
            let _ = io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Write);
        });
    }
    Ok(())
}
