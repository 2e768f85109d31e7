//! A child's side of its start: reads its [`NodeBootstrap`] from stdin, announces its address, and watches stdin.
//!
//! The home node keeps the child's stdin open for as long as the child shall run. When stdin closes, the child has a
//! grace period to end by itself, and is then terminated. So no orphan outlives the home node, even if handlers keep
//! all its threads busy. The home node's side is in `children`.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

use cleave_protocol::control::NodeBootstrap;
use tokio::sync::oneshot;

/// Maximum size of the start parameters, about ten times what three PEM texts and a few names need. It fits a pipe, so
/// that writing never waits for the child.
pub const BOOTSTRAP_BYTES_MAX: usize = 64 << 10;
/// Time for a child to end by itself after the home node has ended.
pub const ORPHAN_GRACE: Duration = Duration::from_secs(2);

/// Reason for which a child cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Stdin ended early: the process was started manually, or the home node died.
    #[error(
        "cannot read the start parameters on stdin; `cleave node` is started by `cleave up`, not manually"
    )]
    Read(#[source] std::io::Error),
    /// The start parameters are too long.
    #[error(
        "the start parameters on stdin have {bytes} bytes, more than {BOOTSTRAP_BYTES_MAX}; `cleave node` is started by `cleave up`"
    )]
    TooLong { bytes: usize },
    /// The start parameters cannot be parsed.
    #[error(
        "cannot parse the start parameters on stdin; the home node and its child nodes must run the same \
         version of `cleave`"
    )]
    Malformed(#[source] serde_json::Error),
    /// Stdout is closed.
    #[error("cannot send this node's address to the home node")]
    Announce(#[source] std::io::Error),
    /// The watcher thread could not be started.
    #[error("cannot start the thread that watches stdin")]
    Watch(#[source] std::io::Error),
}

/// Reads the start parameters from stdin. Blocks until the home node has written them, so call it first.
pub fn read_bootstrap() -> Result<NodeBootstrap, Error> {
    decode_bootstrap(&mut std::io::stdin().lock())
}

/// Writes the address of this node to stdout, as its only line, for the home node.
pub fn announce_address(address: SocketAddr) -> Result<(), Error> {
    let mut stdout = std::io::stdout().lock();
    writeln!(stdout, "{address}")
        .and_then(|()| stdout.flush())
        .map_err(Error::Announce)
}

/// Resolves when the home node has ended or stops this node. The process then has [`ORPHAN_GRACE`] to end by itself
/// before it is terminated with exit code 1.
pub fn parent_exited() -> Result<impl Future<Output = ()> + Send, Error> {
    watch_for_eof(std::io::stdin(), ORPHAN_GRACE, || std::process::exit(1))
}

/// Encodes start parameters: the length as four bytes, big-endian, followed by JSON.
pub(super) fn encode_bootstrap(bootstrap: &NodeBootstrap) -> Result<Vec<u8>, serde_json::Error> {
    let json = serde_json::to_vec(bootstrap)?;
    let mut bytes = (json.len() as u32).to_be_bytes().to_vec();
    bytes.extend(json);
    Ok(bytes)
}

/// Reads start parameters written by [`encode_bootstrap`].
pub(super) fn decode_bootstrap(from: &mut impl Read) -> Result<NodeBootstrap, Error> {
    let mut length = [0; 4];
    from.read_exact(&mut length).map_err(Error::Read)?;
    let bytes = u32::from_be_bytes(length) as usize;
    if bytes > BOOTSTRAP_BYTES_MAX {
        return Err(Error::TooLong { bytes });
    }
    let mut json = vec![0; bytes];
    from.read_exact(&mut json).map_err(Error::Read)?;
    serde_json::from_slice(&json).map_err(Error::Malformed)
}

/// Watches `from` on its own thread, so that its end is noticed even if all threads of the runtime are busy.
fn watch_for_eof(
    mut from: impl Read + Send + 'static,
    grace: Duration,
    overdue: impl FnOnce() + Send + 'static,
) -> Result<impl Future<Output = ()> + Send, Error> {
    let (gone, wait) = oneshot::channel::<()>();
    let run = move || {
        // An error ends the input too.
        let _ = std::io::copy(&mut from, &mut std::io::sink());
        drop(gone);
        std::thread::sleep(grace);
        overdue();
    };
    std::thread::Builder::new()
        .name("stdin".to_owned())
        .spawn(run)
        .map_err(Error::Watch)?;
    Ok(async move {
        // Nothing is ever sent. Dropping the sender is the signal.
        let _ = wait.await;
    })
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::sync::mpsc;

    use cleave_protocol::NodeName;

    use super::*;

    fn cart() -> NodeBootstrap {
        NodeBootstrap {
            node: NodeName::parse("cart").unwrap(),
            incarnation: 3,
            home: SocketAddr::from(([127, 0, 0, 1], 4_433)),
            ca_certificate_pem: "authority".to_owned(),
            certificate_pem: "certificate".to_owned(),
            key_pem: "key".to_owned(),
            cache_dir: PathBuf::from("cache"),
            socket_dir: PathBuf::new(),
            sampling: "100/s".to_owned(),
            record_arguments: false,
            listen: None,
            ports: None,
        }
    }

    #[test]
    fn bootstrap_round_trips() {
        let bytes = encode_bootstrap(&cart()).unwrap();
        let bootstrap = decode_bootstrap(&mut bytes.as_slice()).unwrap();
        assert_eq!(bootstrap.node, cart().node);
        assert_eq!(bootstrap.incarnation, 3);
        assert_eq!(bootstrap.key_pem, "key");
    }

    #[test]
    fn rejects_invalid_bootstrap() {
        let bytes = encode_bootstrap(&cart()).unwrap();
        for length in 0..bytes.len() {
            let cut = bytes.get(..length).unwrap();
            assert!(
                matches!(decode_bootstrap(&mut &*cut), Err(Error::Read(_))),
                "{length}"
            );
        }
        let long = (BOOTSTRAP_BYTES_MAX as u32 + 1).to_be_bytes();
        assert!(
            matches!(decode_bootstrap(&mut long.as_slice()), Err(Error::TooLong { bytes }) if bytes == BOOTSTRAP_BYTES_MAX + 1)
        );
        let other = [0, 0, 0, 2, b'{', b'}'];
        assert!(matches!(
            decode_bootstrap(&mut other.as_slice()),
            Err(Error::Malformed(_))
        ));
    }

    #[tokio::test]
    async fn stdin_eof_ends_child_after_grace() {
        let (reader, mut writer) = std::io::pipe().unwrap();
        let (overdue, enforced) = mpsc::sync_channel(1);
        let gone = watch_for_eof(reader, Duration::from_millis(20), move || {
            overdue.send(()).unwrap()
        })
        .unwrap();
        tokio::pin!(gone);
        writer.write_all(b"not the end").unwrap();
        assert!(futures_util::FutureExt::now_or_never(gone.as_mut()).is_none());
        assert!(enforced.try_recv().is_err());
        drop(writer);
        tokio::time::timeout(Duration::from_secs(60), gone).await.unwrap();
        enforced.recv_timeout(Duration::from_secs(60)).unwrap();
    }
}
