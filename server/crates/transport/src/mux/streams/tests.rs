//! Tests of `Streams` without a connection: the frames of one end are passed to the other directly.

use std::task::Waker;

use cleave_protocol::frame::{MUX_CHUNK_BYTES_MAX, decode_mux};
use proptest::prelude::*;
use tokio::sync::Semaphore;

use super::*;

/// Both ends of a multiplexed connection.
struct Harness {
    dialer: Streams,
    acceptor: Streams,
    slots: Arc<Semaphore>,
}

impl Harness {
    fn new(streams_max: usize) -> Self {
        Self {
            dialer: Streams::new(true, streams_max),
            acceptor: Streams::new(false, streams_max),
            slots: Arc::new(Semaphore::new(streams_max)),
        }
    }

    fn open(&mut self) -> u64 {
        let permit = Arc::clone(&self.slots).try_acquire_owned().unwrap();
        self.dialer.open(permit)
    }

    /// Transfers one batch in each direction. Returns false if there was nothing to transfer.
    fn exchange(&mut self) -> bool {
        let received = transfer(&mut self.dialer, &mut self.acceptor).unwrap();
        let echoed = transfer(&mut self.acceptor, &mut self.dialer).unwrap();
        received + echoed > 0
    }
}

/// Transfers a batch from one end to the other and returns its size in bytes.
fn transfer(from: &mut Streams, to: &mut Streams) -> Result<usize, FrameError> {
    let mut bytes = BytesMut::new();
    from.write_batch(&mut bytes);
    let count = bytes.len();
    feed(to, &mut bytes)?;
    assert!(bytes.is_empty(), "batches end with a frame");
    Ok(count)
}

fn feed(to: &mut Streams, bytes: &mut BytesMut) -> Result<(), FrameError> {
    while let Some((head, taken)) = decode_mux(bytes)? {
        if bytes.len() < taken + head.len {
            break;
        }
        bytes.advance(taken);
        to.receive(head, bytes)?;
    }
    Ok(())
}

fn read(streams: &mut Streams, id: u64) -> Poll<Result<Option<Bytes>, StreamError>> {
    streams.poll_read(id, &mut Context::from_waker(Waker::noop()))
}

/// Reads all available bytes. Returns true if the stream has ended.
fn drain_stream(streams: &mut Streams, id: u64, into: &mut Vec<u8>) -> bool {
    loop {
        match read(streams, id) {
            Poll::Ready(Ok(Some(chunk))) => into.extend_from_slice(&chunk),
            Poll::Ready(Ok(None)) => return true,
            Poll::Ready(Err(error)) => panic!("{error:?}"),
            Poll::Pending => return false,
        }
    }
}

fn body(len: usize, id: u64) -> Bytes {
    (0..len).map(|at| (at as u64 * 7 + id) as u8).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn interleaved_streams_arrive_complete(lens in prop::collection::vec(prop_oneof![0usize..5_000, 0usize..400_000], 1..12)) {
        let mut ends = Harness::new(16);
        let sent: Vec<(u64, Bytes)> = lens.iter().map(|len| {
            let id = ends.open();
            let body = body(*len, id);
            ends.dialer.send(id, b"head", body.clone()).unwrap();
            (id, body)
        }).collect();
        let mut received: FxHashMap<u64, (Vec<u8>, bool)> = FxHashMap::default();
        let mut echoed: FxHashMap<u64, (Vec<u8>, bool)> = sent.iter().map(|(id, _)| (*id, Default::default())).collect();
        loop {
            let moved = ends.exchange();
            while let Some(id) = ends.acceptor.accept() {
                received.entry(id).or_default();
            }
            for (id, (bytes, ended)) in &mut received {
                if !*ended && drain_stream(&mut ends.acceptor, *id, bytes) {
                    *ended = true;
                    // Sends the data back and releases both halves at once.
                    ends.acceptor.send(*id, &[], Bytes::copy_from_slice(bytes)).unwrap();
                    ends.acceptor.release(*id);
                    ends.acceptor.release(*id);
                }
            }
            for (id, (bytes, ended)) in &mut echoed {
                *ended = *ended || drain_stream(&mut ends.dialer, *id, bytes);
            }
            if !moved {
                break;
            }
        }
        for (id, sent) in &sent {
            let expected = [b"head", sent.as_ref()].concat();
            // Small calls overtake large ones, so their wire ids are not in the order of opening.
            let wire_id = &ends.dialer.streams[id].id;
            prop_assert!(received[wire_id].1 && received[wire_id].0 == expected);
            prop_assert!(echoed[id].1 && echoed[id].0 == expected);
            ends.dialer.release(*id);
            ends.dialer.release(*id);
        }
        prop_assert!(ends.dialer.streams.is_empty() && ends.acceptor.streams.is_empty());
        prop_assert_eq!((ends.dialer.queued_bytes, ends.acceptor.queued_bytes, ends.dialer.open_streams, ends.acceptor.open_streams), (0, 0, 0, 0));
    }

    #[test]
    fn random_bytes_never_panic_or_exceed_windows(bytes: Vec<u8>, is_dialer: bool) {
        let mut streams = Streams::new(is_dialer, 4);
        let mut bytes = BytesMut::from(bytes.as_slice());
        let _ = feed(&mut streams, &mut bytes);
        prop_assert!(streams.open_streams <= 4);
    }
}

#[test]
fn delivers_streams_started_out_of_order() {
    let mut ends = Harness::new(4);
    let keys = [ends.open(), ends.open(), ends.open()];
    // The second stream is reset before its first frame.
    ends.dialer.reset(keys[1]);
    for key in [keys[2], keys[0]] {
        ends.dialer.send(key, &[], body(9, key)).unwrap();
    }
    while ends.exchange() {}
    for key in [keys[2], keys[0]] {
        let id = ends.acceptor.accept().unwrap();
        let mut asked = Vec::new();
        assert!(drain_stream(&mut ends.acceptor, id, &mut asked));
        assert_eq!(asked, body(9, key));
        ends.acceptor.send(id, &[], asked.into()).unwrap();
    }
    assert!(ends.acceptor.accept().is_none());
    while ends.exchange() {}
    for key in [keys[0], keys[2]] {
        let mut answered = Vec::new();
        assert!(drain_stream(&mut ends.dialer, key, &mut answered));
        assert_eq!(answered, body(9, key));
    }
    assert!(ends.dialer.keys_by_id.is_empty());
}

#[test]
fn sends_small_call_as_one_frame() {
    let mut ends = Harness::new(4);
    let id = ends.open();
    ends.dialer.send(id, b"he", Bytes::from_static(b"llo")).unwrap();
    let mut out = BytesMut::new();
    ends.dialer.write_batch(&mut out);
    assert_eq!(out.as_ref(), b"\x01\x01\x05hello");
}

#[test]
fn sends_at_most_one_window_to_slow_reader() {
    let mut ends = Harness::new(4);
    let id = ends.open();
    let sent = body(3 * STREAM_WINDOW_BYTES, id);
    ends.dialer.send(id, &[], sent.clone()).unwrap();
    while ends.exchange() {}
    assert_eq!(ends.acceptor.streams[&id].buffered_bytes(), STREAM_WINDOW_BYTES);
    // Another stream is not blocked.
    let other = ends.open();
    ends.dialer.send(other, &[], body(10, other)).unwrap();
    while ends.exchange() {}
    let mut first = Vec::new();
    let mut second = Vec::new();
    assert!(drain_stream(&mut ends.acceptor, other, &mut second));
    assert_eq!(second, body(10, other));
    // Reading opens the window again.
    while !drain_stream(&mut ends.acceptor, id, &mut first) {
        assert!(ends.exchange());
    }
    assert!(first == sent);
    // Data beyond the window is malformed.
    let mut other = Streams::new(false, 4);
    let mut flood = BytesMut::new();
    for _ in 0..=STREAM_WINDOW_BYTES / MUX_CHUNK_BYTES_MAX {
        let head = MuxHead {
            stream: 1,
            kind: MuxKind::Data,
            len: MUX_CHUNK_BYTES_MAX,
        };
        encode_mux(&head, &mut flood);
        flood.extend_from_slice(&[7; MUX_CHUNK_BYTES_MAX]);
    }
    let refused = feed(&mut other, &mut flood);
    assert_eq!(
        refused,
        Err(FrameError::Malformed("more than the stream's window"))
    );
}

#[test]
fn rejects_streams_beyond_limit() {
    let mut acceptor = Streams::new(false, 2);
    let mut bytes = BytesMut::from(&b"\x01\x00\x01a\x02\x00\x01a"[..]);
    feed(&mut acceptor, &mut bytes).unwrap();
    let mut third = BytesMut::from(&b"\x03\x00\x01a"[..]);
    assert_eq!(
        feed(&mut acceptor, &mut third),
        Err(FrameError::Malformed("number of streams"))
    );
    // A reset frees the stream's slot, even if the stream was never accepted.
    let mut acceptor = Streams::new(false, 2);
    for id in 1..100u8 {
        let mut bytes = BytesMut::from(&[id, 0, 1, 7, id, 2, 0][..]);
        feed(&mut acceptor, &mut bytes).unwrap();
    }
    assert!(acceptor.accept().is_none() && acceptor.streams.is_empty() && acceptor.open_streams == 0);
    // The acceptor must not open streams.
    let mut bytes = BytesMut::from(&b"\x01\x00\x01a"[..]);
    assert!(feed(&mut Streams::new(true, 2), &mut bytes).is_err());
}

#[test]
fn reset_frees_both_halves() {
    let mut ends = Harness::new(4);
    let id = ends.open();
    ends.dialer.send(id, &[], body(1 << 20, id)).unwrap();
    ends.exchange();
    assert_eq!(ends.acceptor.accept(), Some(id));
    ends.dialer.reset(id);
    ends.dialer.release(id);
    ends.dialer.release(id);
    assert_eq!((ends.dialer.queued_bytes, ends.dialer.open_streams), (0, 0));
    while ends.exchange() {}
    assert_eq!(read(&mut ends.acceptor, id), Poll::Ready(Err(StreamError::Reset)));
    let cx = &mut Context::from_waker(Waker::noop());
    assert!(ends.acceptor.poll_stopped(id, cx).is_ready());
    let late = ends.acceptor.send(id, &[], body(9, id));
    assert_eq!(late, Err(StreamError::Reset));
    ends.acceptor.release(id);
    ends.acceptor.release(id);
    assert!(ends.acceptor.streams.is_empty() && ends.dialer.streams.is_empty());
    assert_eq!(
        ends.acceptor.receive_window + ends.acceptor.consumed_bytes,
        CONNECTION_WINDOW_BYTES
    );
    assert_eq!(ends.slots.available_permits(), 4);
}

#[test]
fn unread_call_still_gets_its_reply() {
    let mut ends = Harness::new(4);
    let id = ends.open();
    ends.dialer
        .send_part(id, [body(1 << 20, id), Bytes::new()])
        .unwrap();
    ends.exchange();
    assert_eq!(ends.acceptor.accept(), Some(id));
    ends.acceptor.stop_reading(id);
    ends.acceptor.release(id);
    while ends.exchange() {}
    assert_eq!(ends.dialer.queued_bytes, 0);
    let cx = &mut Context::from_waker(Waker::noop());
    assert!(ends.dialer.poll_stopped(id, cx).is_ready());
    let more = ends.dialer.send_part(id, [body(9, id), Bytes::new()]);
    assert_eq!(more, Err(StreamError::Reset));
    ends.acceptor.send(id, &[], body(9, id)).unwrap();
    ends.acceptor.release(id);
    while ends.exchange() {}
    let mut reply = Vec::new();
    assert!(drain_stream(&mut ends.dialer, id, &mut reply));
    assert_eq!(reply, body(9, id));
    ends.dialer.release(id);
    ends.dialer.release(id);
    assert!(ends.acceptor.streams.is_empty() && ends.dialer.streams.is_empty());
    assert_eq!(
        ends.acceptor.receive_window + ends.acceptor.consumed_bytes,
        CONNECTION_WINDOW_BYTES
    );
}

#[test]
fn slow_reader_keeps_one_part_queued() {
    let mut ends = Harness::new(4);
    let id = ends.open();
    let cx = &mut Context::from_waker(Waker::noop());
    let mut sent = 0;
    // Nobody reads, so the parts fill one window and then wait.
    while ends.dialer.poll_part_sent(id, cx).is_ready() {
        let part = body(MUX_CHUNK_BYTES_MAX, id);
        ends.dialer.send_part(id, [part, Bytes::new()]).unwrap();
        sent += MUX_CHUNK_BYTES_MAX;
        while ends.exchange() {}
    }
    assert_eq!(sent, STREAM_WINDOW_BYTES + MUX_CHUNK_BYTES_MAX);
    assert_eq!(ends.dialer.queued_bytes, MUX_CHUNK_BYTES_MAX);
    assert_eq!(ends.acceptor.accept(), Some(id));
    // The sender can continue long before everything is read. Otherwise it would give up.
    let mut received = 0;
    while received < STREAM_WINDOW_BYTES / STREAM_WINDOW_PART {
        match read(&mut ends.acceptor, id) {
            Poll::Ready(Ok(Some(chunk))) => received += chunk.len(),
            other => panic!("{other:?}"),
        }
    }
    while ends.exchange() {}
    assert!(ends.dialer.poll_part_sent(id, cx).is_ready());
}

#[test]
fn reports_whether_lost_stream_was_unsent() {
    let mut ends = Harness::new(4);
    let begun = ends.open();
    let waiting = ends.open();
    ends.dialer.send(begun, &[], body(9, begun)).unwrap();
    ends.exchange();
    ends.dialer.send(waiting, &[], body(9, waiting)).unwrap();
    ends.dialer.close("cut");
    let unsent = |error| {
        matches!(
            error,
            Poll::Ready(Err(StreamError::ConnectionLost { unsent: true, .. }))
        )
    };
    assert!(unsent(read(&mut ends.dialer, waiting)));
    assert!(!ends.exchange(), "a call that counts as unsent is never sent");
    let error = read(&mut ends.dialer, begun);
    assert!(
        matches!(
            error,
            Poll::Ready(Err(StreamError::ConnectionLost { unsent: false, .. }))
        ),
        "{error:?}"
    );
}

#[test]
fn last_bytes_never_overtake_earlier_parts() {
    let mut ends = Harness::new(4);
    let id = ends.open();
    ends.dialer.send_part(id, [body(9, 1), Bytes::new()]).unwrap();
    ends.dialer.send(id, &[], body(9, 2)).unwrap();
    while ends.exchange() {}
    let accepted = ends.acceptor.accept().unwrap();
    let mut received = Vec::new();
    assert!(drain_stream(&mut ends.acceptor, accepted, &mut received));
    assert_eq!(received, [body(9, 1), body(9, 2)].concat());
}

#[test]
fn small_call_can_be_reset_before_its_batch() {
    let mut ends = Harness::new(1);
    let cancelled = ends.open();
    ends.dialer.send(cancelled, &[], body(9, 1)).unwrap();
    ends.dialer.reset(cancelled);
    let next = ends.open();
    ends.dialer.send(next, &[], body(9, 2)).unwrap();
    while ends.exchange() {}
    let accepted = ends.acceptor.accept().unwrap();
    let mut received = Vec::new();
    assert!(drain_stream(&mut ends.acceptor, accepted, &mut received));
    assert_eq!(received, body(9, 2));
    assert!(ends.acceptor.accept().is_none());
}

#[test]
fn flood_of_small_calls_leaves_room_for_a_large_one() {
    const SMALL_CALLS: usize = 1_000;
    let mut ends = Harness::new(SMALL_CALLS + 1);
    let large = ends.open();
    ends.dialer.send(large, &[], body(1 << 20, large)).unwrap();
    for _ in 0..SMALL_CALLS {
        let id = ends.open();
        ends.dialer.send(id, &[], body(1_000, id)).unwrap();
    }
    let batch_bytes = transfer(&mut ends.dialer, &mut ends.acceptor).unwrap();
    assert!(batch_bytes < 3 * MUX_CHUNK_BYTES_MAX, "{batch_bytes}");
    let mut received = Vec::new();
    drain_stream(&mut ends.acceptor, ends.dialer.streams[&large].id, &mut received);
    assert_eq!(received, body(MUX_CHUNK_BYTES_MAX, large));
}
