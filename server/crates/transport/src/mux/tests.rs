//! Tests of two `Mux` ends over an in-memory connection.

use cleave_common::shutdown::Tasks;
use tokio::io::duplex;

use super::*;

async fn with_watchdog<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(Duration::from_secs(60), future)
        .await
        .expect("it happens before the watchdog barks")
}

fn pair(tasks: &Tasks) -> (Arc<Mux>, Arc<Mux>) {
    let (near, far) = duplex(1 << 10);
    let dialer = Mux::new(true, 8);
    let acceptor = Mux::new(false, 8);
    for (mux, io) in [(&dialer, near), (&acceptor, far)] {
        let mux = Arc::clone(mux);
        tasks.spawn("mux", async move { mux.run(io).await });
    }
    (dialer, acceptor)
}

async fn read_all(recv: &Receiver) -> Result<Vec<u8>, FrameIoError> {
    let mut all = Vec::new();
    while let Some(piece) = recv.read().await? {
        all.extend_from_slice(&piece);
    }
    Ok(all)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_more_calls_than_stream_slots() {
    let tasks = Tasks::new();
    let (dialer, acceptor) = pair(&tasks);
    let echo = Arc::clone(&acceptor);
    let inner = tasks.clone();
    tasks.spawn("echo", async move {
        while let Ok((send, recv)) = echo.accept().await {
            inner.spawn("echo of one", async move {
                let all = read_all(&recv).await.unwrap();
                send.write(BytesMut::new(), all.into()).await.unwrap();
            });
        }
    });
    let calls = (0..200usize).map(|n| {
        let dialer = Arc::clone(&dialer);
        tasks.spawn("a call", async move {
            let (send, recv) = dialer.open().await.unwrap();
            let body = vec![n as u8; n * 997];
            send.write(BytesMut::new(), body.clone().into()).await.unwrap();
            assert!(read_all(&recv).await.unwrap() == body);
        })
    });
    let calls: Vec<_> = calls.collect();
    let answered = with_watchdog(futures_util::future::join_all(calls)).await;
    assert!(answered.into_iter().all(|call| matches!(call, Ok(Some(())))));
    drop(acceptor);
    tasks.cancel();
}

#[tokio::test]
async fn dropping_a_call_stops_its_server() {
    let tasks = Tasks::new();
    let (dialer, acceptor) = pair(&tasks);
    let (send, recv) = with_watchdog(dialer.open()).await.unwrap();
    with_watchdog(send.write(BytesMut::from(&b"call"[..]), Bytes::new()))
        .await
        .unwrap();
    let (back, asked) = with_watchdog(acceptor.accept()).await.unwrap();
    assert_eq!(with_watchdog(read_all(&asked)).await.unwrap(), b"call");
    drop((send, recv));
    with_watchdog(back.stopped()).await;
}

#[tokio::test]
async fn malformed_frames_close_mux_with_reason() {
    let (near, mut far) = duplex(1 << 10);
    let mux = Mux::new(true, 8);
    let running = mux.run(near);
    let waiting = async {
        let (_send, recv) = mux.open().await.unwrap();
        recv.read().await
    };
    let foreign = far.write_all(b"\x00\x00\x00");
    let (ended, waited, written) = with_watchdog(async { tokio::join!(running, waiting, foreign) }).await;
    written.unwrap();
    assert!(matches!(ended, MuxClosed::Malformed(_)), "{ended:?}");
    assert!(
        matches!(
            waited,
            Err(FrameIoError::ConnectionLost(ConnectionLost::Mux {
                unsent: true,
                ..
            }))
        ),
        "{waited:?}"
    );
    assert!(!mux.is_open());
    assert!(with_watchdog(mux.open()).await.is_err());
}
