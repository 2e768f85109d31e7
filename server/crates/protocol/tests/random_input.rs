//! Runs the fuzz targets with random bytes. Some inputs start with valid frames or small numbers, so that decoders are
//! tested beyond their first byte.

#[path = "../../../fuzz/decoders.rs"]
mod decoders;

use bytes::BytesMut;
use cleave_protocol::frame::{self, Hello, Status};
use proptest::prelude::*;

/// Returns a valid frame, which the test then modifies.
fn frame_of(kind: u8) -> Vec<u8> {
    let mut out = BytesMut::new();
    match kind % 3 {
        0 => frame::encode_hello(
            &Hello {
                version: 1,
                incarnation: 7,
                tcp_port: 4_000,
                uds_path: "/run/a.sock".to_owned(),
            },
            &mut out,
        ),
        1 => frame::encode_reply(
            &frame::ReplyHead {
                status: Status::Ok,
                stages: None,
                len: 3,
                has_body: false,
                ends_file_instance: false,
            },
            &mut out,
        ),
        _ => frame::encode_frame(
            frame::ControlKind::Callers,
            &[0, 1, 3, b'w', b'e', b'b'],
            &mut out,
        ),
    };
    out.to_vec()
}

fn random_input() -> impl Strategy<Value = Vec<u8>> {
    let small = prop::collection::vec(prop_oneof![0_u8..8, any::<u8>()], 0..96);
    let changed = (any::<u8>(), small.clone(), any::<prop::sample::Index>()).prop_map(|(kind, more, at)| {
        let mut bytes = frame_of(kind);
        let at = at.index(bytes.len() + 1);
        bytes.splice(at.., more);
        bytes
    });
    prop_oneof![small, changed]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 20_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn value_decoders_survive_random_input(bytes in random_input()) {
        decoders::decode_values(&bytes);
    }

    #[test]
    fn frame_decoders_survive_random_input(bytes in random_input()) {
        decoders::decode_frames(&bytes);
    }

    #[test]
    fn preface_decoder_survives_random_input(bytes in random_input()) {
        decoders::decode_preface(&bytes);
    }
}
