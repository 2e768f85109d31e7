//! Tests of golden bytes, round trips and malformed input.
//!
//! The golden bytes may change only together with a new [`VERSION`], by which other nodes know that they cannot read them.

#![expect(clippy::indexing_slicing, reason = "tests cut bytes where they like")]

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;

use super::call::REMAINING_MAX;
use super::*;
use crate::api::faults::Fault;
use crate::control::{
    Affinity, Control, Credentials, EdgeProvider, EdgeTimeout, EdgeTransport, HandlerRoute, InterfaceRoute,
    Limits, NodeRoute, NumberedFault, Permission, QueuedEdge, Routes, incarnation,
};
use crate::encoding_layout::EncodingLayout;
use crate::error::{CallError, ErrorCode};
use crate::machine::{JoinReply, JoinRequest};
use crate::name::{FunctionPath, HandlerName, InterfaceName, NodeName, QueueName, TypeHash};
use crate::span::CalleeStages;
use crate::trace::{SpanId, TraceContext, TraceId};
use crate::transport::TransportConfig;

const TRACE: TraceContext = TraceContext {
    trace_id: TraceId(0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736),
    span_id: SpanId(0x00f0_67aa_0ba9_02b7),
    sampled: true,
};

const CALL: CallHead = CallHead {
    stages: true,
    caller: 3,
    function: 300,
    remaining: Duration::from_millis(5_000),
    hop: 2,
    trace: TRACE,
    len: 200,
    has_body: false,
    propagated_len: 0,
    part_len: 0,
};

const STAGES: CalleeStages = CalleeStages {
    total: 1_000,
    decode: 100,
    wait: 1,
    run: 800,
    outgoing: 0,
    encode: 99,
};

fn exported(handler: &str, function: &str) -> ExportEntry {
    ExportEntry {
        handler: HandlerName::parse(handler).unwrap(),
        function: FunctionPath::new(InterfaceName::parse("shop:cart/cart@0.1.0").unwrap(), function),
        type_hash: TypeHash([7; 16]),
    }
}

fn encode_to_vec(write: impl FnOnce(&mut BytesMut)) -> Vec<u8> {
    let mut out = BytesMut::new();
    write(&mut out);
    out.to_vec()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn golden_call() {
    let bytes = encode_to_vec(|out| encode_call(&CALL, out));
    assert_eq!(
        hex(&bytes),
        "0103ac02c096b10202004bf92f3577b34da6a3ce929d0e0e473600f067aa0ba902b701c801"
    );
    assert_eq!(decode_call(&bytes), Ok(Some((CALL, bytes.len()))));
    let streamed = CallHead {
        stages: false,
        has_body: true,
        ..CALL
    };
    let bytes = encode_to_vec(|out| encode_call(&streamed, out));
    assert_eq!(bytes[0], 2);
    assert_eq!(decode_call(&bytes), Ok(Some((streamed, bytes.len()))));

    let with_baggage = CallHead {
        propagated_len: 300,
        ..CALL
    };
    let bytes = encode_to_vec(|out| encode_call(&with_baggage, out));
    assert!(hex(&bytes).starts_with("09") && hex(&bytes).ends_with("c801ac02"));
    assert_eq!(decode_call(&bytes), Ok(Some((with_baggage, bytes.len()))));
}

#[test]
fn golden_call_of_a_part() {
    let file = crate::parts::FileInstanceId {
        owner: crate::parts::ProcessId(5),
        number: 300,
        version: 6,
        generation: 7,
        processes: vec![None, Some(crate::parts::ProcessId(8))],
    };
    let address = encode_part(&file, 1);
    assert_eq!(hex(&address), "05ac0206070200010801");
    assert_eq!(decode_part(&address), Ok((file, 1)));

    let head = CallHead {
        part_len: address.len(),
        ..CALL
    };
    let bytes = encode_to_vec(|out| encode_call(&head, out));
    assert!(hex(&bytes).starts_with("11") && hex(&bytes).ends_with("c8010a"));
    assert_eq!(decode_call(&bytes), Ok(Some((head, bytes.len()))));
}

#[test]
fn golden_replies() {
    let plain = ReplyHead {
        status: Status::Err,
        stages: None,
        len: 5,
        has_body: false,
        ends_file_instance: false,
    };
    let bytes = encode_to_vec(|out| encode_reply(&plain, out));
    assert_eq!(hex(&bytes), "0105");
    assert_eq!(decode_reply(&bytes, false), Ok(Some((plain, 2))));

    let staged = ReplyHead {
        status: Status::Ok,
        stages: Some(STAGES),
        len: 0,
        has_body: true,
        ends_file_instance: false,
    };
    let bytes = encode_to_vec(|out| encode_reply(&staged, out));
    assert_eq!(hex(&bytes), "04e8076401a006006300");
    assert_eq!(decode_reply(&bytes, true), Ok(Some((staged, bytes.len()))));
}

#[test]
fn golden_body_frames() {
    for (frame, golden) in [
        (BodyFrame::Data(1), "01"),
        (BodyFrame::Data(BODY_FRAME_BYTES_MAX), "808004"),
        (BodyFrame::End, "0000"),
        (BodyFrame::Trailers(300), "0001ac02"),
        (BodyFrame::Failed(7), "000207"),
    ] {
        let bytes = encode_to_vec(|out| encode_body_frame(frame, out));
        assert_eq!(hex(&bytes), golden);
        assert_eq!(decode_body_frame(&bytes), Ok(Some((frame, bytes.len()))));
        for end in 0..bytes.len() {
            assert_eq!(decode_body_frame(&bytes[..end]), Ok(None));
        }
    }
    // More data than allowed, an unknown end, and a reason that is too long.
    for malformed in [&[0x81, 0x80, 0x04][..], &[0, 3], &[0, 2, 0x81, 0x08], &[0x80, 0]] {
        assert!(decode_body_frame(malformed).is_err(), "{malformed:?}");
    }
}

#[test]
fn golden_errors() {
    let error = CallError::new(ErrorCode::Trapped, "oh").with_detail("at x");
    let bytes = encode_to_vec(|out| encode_error(&error, out));
    assert_eq!(hex(&bytes), "04026f68010461742078");
    assert_eq!(decode_error(&bytes), Ok(error));
    let error = CallError::new(ErrorCode::NotFound, "");
    let bytes = encode_to_vec(|out| encode_error(&error, out));
    assert_eq!(hex(&bytes), "010000");
    assert_eq!(decode_error(&bytes), Ok(error));
}

#[test]
fn golden_tables() {
    let entries = [exported("cart", "add")];
    let bytes = encode_to_vec(|out| assert_eq!(encode_exports(4, &entries, out), 1));
    assert_eq!(
        hex(&bytes),
        "0401046361727414\
         73686f703a636172742f6361727440302e312e30\
         0361646407070707070707070707070707070707"
    );
    let frame = decode_exports(&bytes).unwrap();
    assert_eq!((frame.first, frame.entries), (4, entries.to_vec()));

    let callers = [HandlerName::ingress(), HandlerName::cli()];
    let bytes = encode_to_vec(|out| assert_eq!(encode_callers(0, &callers, out), 2));
    assert_eq!(hex(&bytes), "000207696e677265737303636c69");
    assert_eq!(decode_callers(&bytes).unwrap().entries, callers);
}

#[test]
fn golden_mux() {
    for (head, golden) in [
        ((1, MuxKind::Data, 0), "010000"),
        ((300, MuxKind::Fin, 200), "ac0201c801"),
        ((u64::from(u32::MAX), MuxKind::Reset, 0), "ffffffff0f0200"),
        ((2, MuxKind::Data, MUX_CHUNK_BYTES_MAX), "0200808004"),
        ((3, MuxKind::Stop, 0), "030400"),
    ] {
        let (stream, kind, len) = head;
        let head = MuxHead { stream, kind, len };
        let bytes = encode_to_vec(|out| encode_mux(&head, out));
        assert_eq!(hex(&bytes), golden);
        assert_eq!(decode_mux(&bytes), Ok(Some((head, bytes.len()))));
        for end in 0..bytes.len() {
            assert_eq!(decode_mux(&bytes[..end]), Ok(None));
        }
    }
    let window = encode_to_vec(|out| encode_window(0, 300, out));
    assert_eq!(hex(&window), "000302ac02");
    assert_eq!(decode_number(&window[3..]), Ok(300));
    let hello = encode_to_vec(|out| encode_mux_hello(2, &[7; MUX_TOKEN_BYTES], out));
    assert_eq!(hex(&hello), format!("02{}", "07".repeat(32)));
    assert_eq!(decode_mux_hello(&hello), Ok(Some((2, [7; MUX_TOKEN_BYTES], 33))));
    assert_eq!(decode_mux_hello(&hello[..32]), Ok(None));
}

#[test]
fn golden_shared_stream() {
    let head = MuxHead {
        stream: 1,
        kind: MuxKind::Fin,
        len: 5,
    };
    let bytes = encode_to_vec(|out| {
        out.extend_from_slice(&[SHARED_STREAM]);
        encode_mux(&head, out);
        out.extend_from_slice(b"hello");
    });
    assert_eq!(hex(&bytes), "0401010568656c6c6f");
    let as_call = decode_call(&bytes);
    assert!(
        matches!(as_call, Err(FrameError::Unknown { .. })),
        "no call begins like this: {as_call:?}"
    );
}

#[test]
fn mux_frames_enforce_limits() {
    for malformed in [
        "000000",
        "000100",
        "010500",
        "01020101",
        "0100818004",
        "01030bffffffffffffffffffffff",
        "8000",
    ] {
        let bytes: Vec<u8> = malformed
            .as_bytes()
            .chunks(2)
            .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
            .collect();
        assert!(decode_mux(&bytes).is_err(), "{malformed}");
    }
}

#[test]
fn golden_control() {
    let hello = Hello {
        version: VERSION,
        incarnation: 300,
        tcp_port: 4_000,
        uds_path: "/run/a.sock".to_owned(),
    };
    let bytes = encode_to_vec(|out| encode_hello(&hello, out));
    assert_eq!(hex(&bytes), "01110bac02a01f0b2f72756e2f612e736f636b");
    assert_eq!(decode_hello(&bytes[2..]), Ok(hello));
    assert_eq!(
        hex(&encode_to_vec(|out| encode_frame(ControlKind::Drain, &[], out))),
        "0700"
    );
    assert_eq!(
        hex(&encode_to_vec(|out| encode_frame(ControlKind::Retire, &[], out))),
        "0900"
    );
    assert_eq!(
        hex(&encode_to_vec(|out| encode_number(ControlKind::Sync, 9, out))),
        "050109"
    );
    let down = Control::PeerDown {
        node: NodeName::parse("cart").unwrap(),
        incarnation: 2,
    };
    let bytes = encode_control(&down).unwrap();
    assert_eq!(hex(&bytes), "040702046361727402");
    let envelope = Envelope {
        kind: ControlKind::Control,
        len: 7,
    };
    assert_eq!(decode_envelope(&bytes), Ok(Some((envelope, 2))));
    assert_eq!(decode_control(&bytes[2..]), Ok(down));
}

/// Routes with an entry in every list.
fn full_routes() -> Routes {
    let [web, cart] = ["web", "cart"].map(|name| HandlerName::parse(name).unwrap());
    let node = NodeName::parse("cart@b").unwrap();
    let interface = InterfaceName::parse("a:b/c@0.1.0").unwrap();
    let function = FunctionPath::new(interface.clone(), "f");
    Routes {
        generation: 7,
        placement: "apart".into(),
        nodes: vec![NodeRoute {
            name: node.clone(),
            address: "10.0.0.2:7443".parse().unwrap(),
            incarnation: incarnation(7, 1),
        }],
        handlers: vec![HandlerRoute {
            name: cart.clone(),
            node,
            artifact: "ab".into(),
            http: true,
            limits: Limits::default(),
            grants: Default::default(),
        }],
        interfaces: vec![InterfaceRoute {
            interface: interface.clone(),
            providers: vec![cart.clone()],
        }],
        edge_providers: vec![EdgeProvider {
            caller: web.clone(),
            interface: interface.clone(),
            provider: cart.clone(),
        }],
        queued_edges: vec![QueuedEdge {
            caller: web.clone(),
            interface: interface.clone(),
            queue: QueueName::parse("web.cart").unwrap(),
        }],
        edge_timeouts: vec![EdgeTimeout {
            caller: web.clone(),
            interface: interface.clone(),
            timeout_ms: 300,
        }],
        affinities: vec![Affinity {
            handler: cart,
            function: function.clone(),
            preceding: vec![EncodingLayout::Fixed(4)],
            parameter: EncodingLayout::Bytes,
        }],
        transport: TransportConfig::default(),
        edge_transports: vec![EdgeTransport {
            caller: web.clone(),
            interface,
            transport: TransportConfig::default(),
        }],
        permissions: vec![Permission {
            caller: web,
            functions: vec![function],
        }],
        ..Routes::default()
    }
}

#[test]
fn routes_and_metrics_arrive_as_they_were_sent() {
    let metrics = crate::control::NodeMetrics {
        spans_finished: 9,
        ..Default::default()
    };
    let mut routes = full_routes();
    routes.handlers[0].limits.timeout_ms = Some(6);
    routes.handlers[0].grants.queues = vec![QueueName::parse("mail").unwrap()];

    for message in [
        Control::Routes(Box::new(routes)),
        Control::Metrics(Box::new(metrics)),
    ] {
        let bytes = encode_control(&message).unwrap();
        let (_, head) = decode_envelope(&bytes).unwrap().unwrap();
        assert_eq!(decode_control(&bytes[head..]), Ok(message));
    }
}

#[test]
fn alpn_names_the_version() {
    assert_eq!(PEER_ALPN, format!("cleave/{VERSION}").as_bytes());
}

#[test]
fn control_messages_round_trip() {
    let node = NodeRoute {
        name: NodeName::home(),
        address: "127.0.0.1:7000".parse().unwrap(),
        incarnation: 1,
    };
    let routes = Routes {
        generation: 7,
        placement: "apart".into(),
        nodes: vec![node],
        ..Routes::default()
    };
    for control in [
        Control::Routes(Box::new(routes)),
        Control::Ready {
            generation: 7,
            failed: vec![(HandlerName::cli(), "why".into())],
        },
        Control::Spans(Vec::new()),
        Control::Metrics(Box::default()),
        Control::Drain,
        Control::Faults {
            generation: 3,
            faults: vec![NumberedFault {
                number: 9,
                handler: HandlerName::parse("email").unwrap(),
                caller: Some(HandlerName::queue()),
                fault: Fault {
                    delay_ms: 200,
                    drop_share: 0.25,
                    seed: Some(7),
                    expires_in_ms: 60_000,
                    ..Fault::default()
                },
            }],
        },
        Control::FaultsApplied { generation: 3 },
        Control::Report { number: 4 },
        Control::Reported { number: 4 },
        Control::PodStatus(Box::default()),
        Control::Kill {
            handler: HandlerName::cli(),
        },
        Control::Credentials(Box::new(Credentials {
            ca_certificate_pem: "authority".into(),
            certificate_pem: "certificate".into(),
            key_pem: "key".into(),
        })),
    ] {
        let bytes = encode_control(&control).unwrap();
        let (envelope, head) = decode_envelope(&bytes).unwrap().unwrap();
        assert_eq!(head + envelope.len, bytes.len());
        assert_eq!(decode_control(&bytes[head..]), Ok(control));
        for end in head..bytes.len() {
            assert!(decode_control(&bytes[head..end]).is_err(), "cut at {end}");
        }
    }
}

#[test]
fn join_messages_round_trip_and_truncated_ones_need_more() {
    let reply = JoinReply::Refused {
        reason: "no".to_owned(),
        is_temporary: false,
    };
    let bytes = encode_join(&reply).unwrap();
    assert_eq!(&bytes[..4], [0, 0, 0, 27]);
    assert_eq!(&bytes[4..], br#"{"refused":{"reason":"no"}}"#);
    assert_eq!(decode_join(&bytes), Ok(Some(reply)));
    for end in 0..bytes.len() {
        assert_eq!(decode_join::<JoinReply>(&bytes[..end]), Ok(None));
    }
    let longer = [&bytes[..], b"!"].concat();
    assert_eq!(decode_join::<JoinReply>(&longer), Err(FrameError::Trailing));
    let too_long = (JOIN_BYTES_MAX as u32 + 1).to_be_bytes();
    assert!(matches!(
        decode_join::<JoinReply>(&too_long),
        Err(FrameError::TooLong { .. })
    ));
}

#[test]
fn rejects_oversized_bodies_from_the_head() {
    let call = CallHead {
        len: BODY_BYTES_MAX + 1,
        ..CALL
    };
    let too_long = FrameError::TooLong {
        bytes: BODY_BYTES_MAX as u64 + 1,
        bytes_max: BODY_BYTES_MAX,
    };
    assert_eq!(
        decode_call(&encode_to_vec(|out| encode_call(&call, out))),
        Err(too_long.clone())
    );
    let reply = ReplyHead {
        status: Status::Ok,
        stages: None,
        len: BODY_BYTES_MAX + 1,
        has_body: false,
        ends_file_instance: false,
    };
    let bytes = encode_to_vec(|out| encode_reply(&reply, out));
    assert_eq!(decode_reply(&bytes, false), Err(too_long));
    for kind in 1..=10u8 {
        let bytes = [kind, 0xff, 0xff, 0xff, 0xff, 0x0f];
        assert!(matches!(decode_envelope(&bytes), Err(FrameError::TooLong { .. })));
    }
}

#[test]
fn rejects_non_canonical_numbers() {
    // 0 in two bytes, and a caller with 33 bits.
    for bad in [
        &[0u8, 0x80, 0x00][..],
        &[0, 0xff, 0xff, 0xff, 0xff, 0x1f],
        &[0, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80],
    ] {
        assert_eq!(decode_call(bad), Err(FrameError::Number), "{bad:?}");
    }
    assert!(matches!(decode_call(&[32]), Err(FrameError::Unknown { .. })));
    for status in [CONTINUE, 6, 16] {
        assert!(matches!(
            decode_reply(&[status], false),
            Err(FrameError::Unknown { .. })
        ));
    }
}

#[test]
fn remaining_time_is_capped() {
    let call = CallHead {
        remaining: Duration::MAX,
        ..CALL
    };
    let bytes = encode_to_vec(|out| encode_call(&call, out));
    let (read, _) = decode_call(&bytes).unwrap().unwrap();
    assert_eq!(read.remaining, REMAINING_MAX);
}

#[test]
fn rejects_gaps_between_table_frames() {
    let mut table = vec![1, 2];
    let frame = |first, entries: Vec<i32>| TableFrame { first, entries };
    assert_eq!(frame(2, vec![3]).append_to(&mut table), Ok(()));
    assert_eq!(table, [1, 2, 3]);
    for first in [0, 2, 4] {
        let gap = FrameError::Gap { first, len: 3 };
        assert_eq!(frame(first, vec![9]).append_to(&mut table), Err(gap));
    }
    let many = vec![0; TABLE_ENTRIES_MAX];
    assert!(frame(3, many).append_to(&mut table).is_err());
    assert_eq!(table.len(), 3);
}

#[test]
fn splits_long_tables_into_frames() {
    let long = "f".repeat(255);
    let entries: Vec<ExportEntry> = (0..2_000).map(|_| exported("cart", &long)).collect();
    let mut table = Vec::new();
    while table.len() < entries.len() {
        let bytes = encode_to_vec(|out| {
            encode_exports(table.len() as u32, &entries[table.len()..], out);
        });
        assert!(bytes.len() <= TABLE_BYTES_MAX);
        decode_exports(&bytes).unwrap().append_to(&mut table).unwrap();
    }
    assert_eq!(table, entries);
}

#[test]
fn body_never_allocates_ahead_of_input() {
    let mut body = Body::new(BODY_BYTES_MAX);
    assert_eq!(body.received(), 0);
    body.push(Bytes::from_static(b"ab")).unwrap();
    assert_eq!(body.received(), 2);
    assert_eq!(body.finish(), Err(FrameError::CutShort));
    let mut body = Body::new(3);
    for part in [&b"ab"[..], b"", b"c"] {
        body.push(Bytes::from_static(part)).unwrap();
    }
    assert_eq!(body.push(Bytes::from_static(b"d")), Err(FrameError::Trailing));
    assert_eq!(body.finish().unwrap(), "abc");
}

prop_compose! {
    fn any_call()(
        stages: bool, has_body: bool, caller: u32, function: u32, us in 0u64..86_400_000_000, hop: u8, sampled: bool,
        trace_id in 1u128.., span_id in 1u64.., len in 0..=BODY_BYTES_MAX,
    ) -> CallHead {
        let trace = TraceContext { trace_id: TraceId(trace_id), span_id: SpanId(span_id), sampled };
        CallHead { stages, caller, function, remaining: Duration::from_micros(us), hop, trace, len, has_body, propagated_len: len % 300, part_len: len % 3 }
    }
}

prop_compose! {
    fn any_reply()(
        status in 0u8..3, stages: bool, body: bool, ns: [u64; 6], len in 0..=BODY_BYTES_MAX,
    ) -> ReplyHead {
        let [total, decode, wait, run, outgoing, encode] = ns;
        let status = [Status::Ok, Status::Err, Status::Failed][status as usize];
        let stages = stages.then_some(CalleeStages { total, decode, wait, run, outgoing, encode });
        ReplyHead { status, stages, len, has_body: body && status != Status::Failed, ends_file_instance: len % 2 == 0 }
    }
}

proptest! {
    #[test]
    fn calls_round_trip_and_truncated_ones_need_more(call in any_call(), tail: Vec<u8>) {
        let mut bytes = encode_to_vec(|out| encode_call(&call, out));
        prop_assert!(bytes.len() <= CALL_HEAD_BYTES_MAX);
        for end in 0..bytes.len() {
            prop_assert_eq!(decode_call(&bytes[..end]), Ok(None));
        }
        let head = bytes.len();
        bytes.extend(tail);
        prop_assert_eq!(decode_call(&bytes), Ok(Some((call, head))));
    }

    #[test]
    fn replies_round_trip_and_truncated_ones_need_more(reply in any_reply()) {
        let bytes = encode_to_vec(|out| encode_reply(&reply, out));
        prop_assert!(bytes.len() <= REPLY_HEAD_BYTES_MAX);
        let stages = reply.stages.is_some();
        for end in 0..bytes.len() {
            prop_assert_eq!(decode_reply(&bytes[..end], stages), Ok(None));
        }
        prop_assert_eq!(decode_reply(&bytes, stages), Ok(Some((reply, bytes.len()))));
    }

    #[test]
    fn errors_round_trip_and_truncated_ones_are_rejected(number in 1u16..10, message: String, detail: Option<String>) {
        let mut error = CallError::new(ErrorCode::from_number(number), message);
        if let Some(detail) = detail {
            error = error.with_detail(detail);
        }
        let bytes = encode_to_vec(|out| encode_error(&error, out));
        for end in 0..bytes.len() {
            prop_assert_eq!(decode_error(&bytes[..end]), Err(FrameError::CutShort));
        }
        prop_assert_eq!(decode_error(&bytes), Ok(error));
    }

    #[test]
    fn rejects_truncated_tables(functions in prop::collection::vec("[a-z]{1,20}", 0..5), first: u32) {
        let entries: Vec<ExportEntry> = functions.iter().map(|name| exported("cart", name)).collect();
        let bytes = encode_to_vec(|out| { encode_exports(first, &entries, out); });
        for end in 0..bytes.len() {
            prop_assert!(decode_exports(&bytes[..end]).is_err());
        }
        prop_assert_eq!(decode_exports(&bytes), Ok(TableFrame { first, entries }));
    }

    #[test]
    fn random_bytes_never_panic_or_exceed_limits(bytes: Vec<u8>, stages: bool) {
        if let Ok(Some((call, head))) = decode_call(&bytes) {
            prop_assert!(head <= bytes.len() && call.len <= BODY_BYTES_MAX && call.remaining <= REMAINING_MAX);
        } else if bytes.len() >= CALL_HEAD_BYTES_MAX {
            prop_assert!(decode_call(&bytes).is_err());
        }
        if let Ok(Some((reply, head))) = decode_reply(&bytes, stages) {
            prop_assert!(head <= bytes.len() && reply.len <= BODY_BYTES_MAX);
        } else if bytes.len() >= REPLY_HEAD_BYTES_MAX {
            prop_assert!(decode_reply(&bytes, stages).is_err());
        }
        if let Ok(table) = decode_exports(&bytes) {
            prop_assert!(table.entries.len() * 20 <= bytes.len());
        }
        if let Ok(Some((mux, head))) = decode_mux(&bytes) {
            prop_assert!(head <= MUX_HEAD_BYTES_MAX && mux.len <= MUX_CHUNK_BYTES_MAX);
        } else if bytes.len() >= MUX_HEAD_BYTES_MAX {
            prop_assert!(decode_mux(&bytes).is_err());
        }
        if let Ok(Some((BodyFrame::Data(len), head))) = decode_body_frame(&bytes) {
            prop_assert!(head <= bytes.len() && (1..=BODY_FRAME_BYTES_MAX).contains(&len));
        }
        let _ = decode_mux_hello(&bytes);
        let _ = (decode_error(&bytes), decode_callers(&bytes), decode_hello(&bytes));
        let _ = (decode_control(&bytes), decode_envelope(&bytes), decode_number(&bytes));
        let _ = decode_join::<JoinRequest>(&bytes);
    }

    #[test]
    fn bodies_join_from_any_chunks(parts in prop::collection::vec(any::<Vec<u8>>(), 0..6)) {
        let all = parts.concat();
        let mut body = Body::new(all.len());
        for part in parts {
            body.push(part.into()).unwrap();
        }
        prop_assert_eq!(body.finish().unwrap(), all);
    }
}
