//! Text and packets on the stack, since the library has no allocator.

use core::ffi::CStr;
use core::fmt;

pub(crate) const CAPACITY: usize = 1024;

pub(crate) struct Buffer {
    bytes: [u8; CAPACITY],
    length: usize,
}

impl Buffer {
    pub(crate) const fn new() -> Self {
        Self {
            bytes: [0; CAPACITY],
            length: 0,
        }
    }

    /// `None` if the parts do not fit.
    pub(crate) fn join(parts: &[&[u8]]) -> Option<Self> {
        let mut buffer = Self::new();
        parts.iter().try_for_each(|part| buffer.push(part))?;
        Some(buffer)
    }

    /// Joins the parts, and terminates them for [`Self::as_c_str`].
    pub(crate) fn path(parts: &[&[u8]]) -> Option<Self> {
        let mut buffer = Self::join(parts)?;
        buffer.push(&[0])?;
        Some(buffer)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.bytes.get(..self.length).unwrap_or_default()
    }

    pub(crate) fn as_c_str(&self) -> Option<&CStr> {
        CStr::from_bytes_with_nul(self.bytes()).ok()
    }

    fn push(&mut self, part: &[u8]) -> Option<()> {
        let room = self.bytes.get_mut(self.length..)?.get_mut(..part.len())?;
        room.copy_from_slice(part);
        self.length += part.len();
        Some(())
    }
}

impl fmt::Write for Buffer {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.push(text.as_bytes()).ok_or(fmt::Error)
    }
}
