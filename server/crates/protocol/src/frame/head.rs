//! Writes the short heads of calls, replies and multiplexed frames.

use bytes::BytesMut;

/// Appends a head with one copy. `BytesMut` calls `memcpy` for each single byte.
#[inline]
pub(super) fn put_head(out: &mut BytesMut, write: impl FnOnce(&mut &mut [u8])) {
    // The longest head is that of a reply: a status and seven numbers.
    const HEAD_BYTES_MAX: usize = 1 + 7 * 10;
    let mut head = [0; HEAD_BYTES_MAX];
    let mut unused = &mut head[..];
    write(&mut unused);
    let len = HEAD_BYTES_MAX - unused.len();
    out.extend_from_slice(head.get(..len).unwrap_or_default());
}
