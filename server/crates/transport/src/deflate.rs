//! Encodes control messages, and compresses long ones for other machines. The routes of a thousand handlers have hundreds
//! of kilobytes.
//!
//! On the same machine, compression would cost more time than it saves.

use std::io::{Read as _, Write as _};
use std::sync::OnceLock;

use bytes::{Bytes, BytesMut};
use cleave_protocol::control::{CONTROL_BYTES_MAX, Control};
use cleave_protocol::frame::{self, ControlKind, FrameError};
use flate2::Compression;
use flate2::bufread::DeflateDecoder;
use flate2::write::DeflateEncoder;

/// Size up to which a message stays as it is. It fits a few packets.
const PLAIN_BYTES_MAX: usize = 4 << 10;

/// An encoded control message for any number of nodes. It is compressed at most once.
#[derive(Debug)]
pub struct ControlMessage {
    /// A complete frame of kind `control`.
    plain: Bytes,
    deflated: OnceLock<Bytes>,
}

impl ControlMessage {
    /// Encodes a message. Fails if it is too long.
    pub fn new(control: &Control) -> Result<Self, FrameError> {
        Ok(Self {
            plain: frame::encode_control(control)?,
            deflated: OnceLock::new(),
        })
    }

    /// Returns the frame to send. `is_remote` is true if the receiver is on another machine.
    pub fn frame_for(&self, is_remote: bool) -> Bytes {
        let Self { plain, deflated } = self;
        if !is_remote || plain.len() <= PLAIN_BYTES_MAX {
            return plain.clone();
        }
        deflated.get_or_init(|| deflate(plain)).clone()
    }
}

/// Compresses a frame. Returns it unchanged if that does not make it shorter.
fn deflate(plain: &Bytes) -> Bytes {
    let body = match frame::decode_envelope(plain) {
        Ok(Some((_, head))) => plain.slice(head..),
        _ => return plain.clone(),
    };
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
    let deflated = encoder
        .write_all(&body)
        .and_then(|()| encoder.finish())
        .expect("writing to a vector does not fail");
    if deflated.len() >= body.len() {
        return plain.clone();
    }
    let mut out = BytesMut::with_capacity(deflated.len() + 6);
    frame::encode_frame(ControlKind::Deflated, &deflated, &mut out);
    out.freeze()
}

/// Returns the body of a `control` frame from that of a `deflated` one.
pub(super) fn inflate(deflated: &[u8]) -> Result<Vec<u8>, FrameError> {
    let mut decoder = DeflateDecoder::new(deflated);
    let mut body = Vec::new();
    let mut limited = decoder.by_ref().take(CONTROL_BYTES_MAX as u64 + 1);
    limited
        .read_to_end(&mut body)
        .map_err(|_| FrameError::Malformed("compressed message"))?;
    if body.len() > CONTROL_BYTES_MAX {
        return Err(FrameError::TooLong {
            bytes: body.len() as u64,
            bytes_max: CONTROL_BYTES_MAX,
        });
    }
    if decoder.get_ref().is_empty() { Ok(body) } else { Err(FrameError::Trailing) }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::NodeName;
    use cleave_protocol::control::{NodeRoute, Routes};

    use super::*;

    fn routes(nodes: u16) -> Control {
        let node = |port| NodeRoute {
            name: NodeName::home(),
            address: ([10, 0, 0, 1], port).into(),
            incarnation: 1,
        };
        Control::Routes(Box::new(Routes {
            nodes: (0..nodes).map(node).collect(),
            ..Routes::default()
        }))
    }

    fn frame_for(control: &Control, is_remote: bool) -> (ControlKind, Bytes) {
        let message = ControlMessage::new(control).unwrap();
        let frame = message.frame_for(is_remote);
        let (envelope, head) = frame::decode_envelope(&frame).unwrap().unwrap();
        assert_eq!(frame.len(), head + envelope.len);
        (envelope.kind, frame.slice(head..))
    }

    #[test]
    fn only_long_messages_to_other_machines_are_compressed() {
        let long = routes(2_000);
        let (kind, body) = frame_for(&long, true);
        assert_eq!(kind, ControlKind::Deflated);
        assert!(body.len() * 2 < frame::encode_control(&long).unwrap().len());
        assert_eq!(frame::decode_control(&inflate(&body).unwrap()), Ok(long.clone()));
        for (control, is_remote) in [(&long, false), (&routes(2), true)] {
            let (kind, body) = frame_for(control, is_remote);
            assert_eq!(kind, ControlKind::Control);
            assert_eq!(frame::decode_control(&body).as_ref(), Ok(control));
        }
    }

    #[test]
    fn rejects_malformed_and_expanding_input() {
        let (_, body) = frame_for(&routes(2_000), true);
        assert!(inflate(&body[..body.len() / 2]).is_err());
        assert_eq!(inflate(&[&body[..], b"!"].concat()), Err(FrameError::Trailing));
        assert!(inflate(b"\xff\xff\xff").is_err());
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
        let zeros = vec![0; 1 << 20];
        (0..17).for_each(|_| encoder.write_all(&zeros).unwrap());
        let bomb = encoder.finish().unwrap();
        assert!(matches!(inflate(&bomb), Err(FrameError::TooLong { .. })));
    }
}
