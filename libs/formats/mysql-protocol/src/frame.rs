//! Framing: a packet travels as frames of at most [`MAX_PAYLOAD`] bytes, and ends with the first shorter frame.

/// The size of a frame's header.
pub const HEADER_BYTES: usize = 4;
/// The payload size of a frame that is continued by the next one.
pub const MAX_PAYLOAD: usize = mysql_common::constants::MAX_PAYLOAD_LEN;

/// The payload length and sequence number of the frame that `bytes` starts with, once its header is complete.
pub fn parse_header(bytes: &[u8]) -> Option<(usize, u8)> {
    let &[a, b, c, sequence] = bytes.first_chunk()?;
    Some((usize::from(a) | usize::from(b) << 8 | usize::from(c) << 16, sequence))
}

/// Appends one frame, whose payload must not exceed [`MAX_PAYLOAD`], and advances the sequence number.
pub fn put_frame(out: &mut Vec<u8>, sequence: &mut u8, payload: &[u8]) {
    put_header(out, sequence, payload.len());
    out.extend_from_slice(payload);
}

/// Appends the header of a frame, and advances the sequence number.
pub fn put_header(out: &mut Vec<u8>, sequence: &mut u8, length: usize) {
    let [a, b, c, ..] = length.to_le_bytes();
    out.extend_from_slice(&[a, b, c, *sequence]);
    *sequence = sequence.wrapping_add(1);
}

/// Appends a packet of any size.
pub fn put_packet(out: &mut Vec<u8>, sequence: &mut u8, packet: &[u8]) {
    let (full, rest) = packet.as_chunks::<MAX_PAYLOAD>();
    for payload in full {
        put_frame(out, sequence, payload);
    }
    put_frame(out, sequence, rest);
}
