//! The fields of the `COM_STMT_*` packets that change when a statement is prepared again on another server.

/// The offset of the null bitmap in `COM_STMT_EXECUTE`.
const NULL_BITMAP_OFFSET: usize = 10;

/// The ID that follows the first byte of a packet.
pub fn statement_id(packet: &[u8]) -> Option<u32> {
    packet.get(1..)?.first_chunk().copied().map(u32::from_le_bytes)
}

/// Replaces the ID that follows the first byte. A packet that is too short stays as it is, for the server to reject.
pub fn set_statement_id(packet: &mut [u8], id: u32) {
    if let Some(field) = packet.get_mut(1..5) {
        field.copy_from_slice(&id.to_le_bytes());
    }
}

/// The parameter types in a `COM_STMT_EXECUTE` packet. Clients omit them while they do not change.
pub fn parameter_types(packet: &[u8], parameters: u16) -> Option<&[u8]> {
    let (is_bound, rest) = packet.get(bound_flag_offset(parameters)..)?.split_first()?;
    rest.get(..2 * usize::from(parameters)).filter(|_| *is_bound != 0)
}

/// Inserts the parameter types into a `COM_STMT_EXECUTE` packet that omits them.
pub fn insert_parameter_types(packet: &mut Vec<u8>, parameters: u16, types: &[u8]) {
    let flag = bound_flag_offset(parameters);
    if !types.is_empty() && packet.get(flag) == Some(&0) {
        packet.splice(flag..=flag, [&[1], types].concat());
    }
}

fn bound_flag_offset(parameters: u16) -> usize {
    NULL_BITMAP_OFFSET + usize::from(parameters).div_ceil(8)
}
