//! `ShutdownSignals`: Ctrl-C, SIGTERM and SIGHUP. After [`ShutdownSignals::listen`], no signal is lost and none ends
//! the process by itself.

use std::future::poll_fn;
use std::io;
use std::sync::OnceLock;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Time within which another signal counts as a duplicate. `timeout` and some supervisors signal a process and its
/// group.
const DUPLICATE_WINDOW: Duration = Duration::from_millis(50);

/// The first signal that this process has handled.
static FIRST: OnceLock<SignalKind> = OnceLock::new();

/// Returns the exit code with which shells report the first handled signal, if there was one: 130 for Ctrl-C, 143 for
/// SIGTERM.
pub fn exit_code() -> Option<u8> {
    u8::try_from(128 + FIRST.get()?.as_raw_value()).ok()
}

/// Signals that request a shutdown.
#[derive(Debug)]
pub struct ShutdownSignals {
    signals: Vec<(SignalKind, Signal)>,
    /// SIGHUP. It is handled once, because both the closing terminal and its shell send it.
    hangup: Option<Signal>,
}

impl ShutdownSignals {
    /// Listens for SIGINT (Ctrl-C) and SIGTERM.
    pub fn listen() -> io::Result<Self> {
        let listen = |kind| signal(kind).map(|listener| (kind, listener));
        Ok(Self {
            signals: vec![listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?],
            hangup: None,
        })
    }

    /// Listens for SIGHUP too, unless the process ignores it, as under `nohup`.
    pub fn with_hangup(mut self) -> io::Result<Self> {
        if !cleave_os::ignores_hangup() {
            self.hangup = Some(signal(SignalKind::hangup())?);
        }
        Ok(self)
    }

    /// Discards duplicates of the last signal.
    pub async fn skip_duplicates(&mut self) {
        tokio::time::sleep(DUPLICATE_WINDOW).await;
        while self.next().now_or_never().is_some() {}
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) {
        let kind = poll_fn(|context| {
            let hangup = self.hangup.as_mut().map(|hangup| hangup.poll_recv(context));
            if hangup.is_some_and(|hangup| hangup.is_ready()) {
                self.hangup = None;
                return Poll::Ready(SignalKind::hangup());
            }
            self.signals
                .iter_mut()
                .find_map(|(kind, listener)| listener.poll_recv(context).is_ready().then_some(*kind))
                .map_or(Poll::Pending, Poll::Ready)
        })
        .await;
        FIRST.get_or_init(|| kind);
    }
}
