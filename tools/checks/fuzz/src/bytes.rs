//! Interprets fuzz input as a sequence of choices. Also provides aligned buffers.

/// Reads choices from the start of the input, and zeros after its end.
#[derive(Clone, Copy, Debug)]
pub struct Script<'a>(pub &'a [u8]);

impl<'a> Script<'a> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn u8(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else {
            return 0;
        };
        self.0 = rest;
        *first
    }

    pub fn u16(&mut self) -> u16 {
        u16::from_le_bytes([self.u8(), self.u8()])
    }

    pub fn u32(&mut self) -> u32 {
        u32::from(self.u16()) | u32::from(self.u16()) << 16
    }

    pub fn u64(&mut self) -> u64 {
        u64::from(self.u32()) | u64::from(self.u32()) << 32
    }

    /// Returns one of the values `of`.
    pub fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[usize::from(self.u8()) % of.len()]
    }

    pub fn take(&mut self, length: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(length.min(self.0.len()));
        self.0 = rest;
        taken
    }
}

/// A copy of bytes with the 8-byte alignment that records require.
#[derive(Debug)]
pub struct Aligned {
    buffer: Vec<u8>,
    at: usize,
    length: usize,
}

impl Aligned {
    pub fn copy(bytes: &[u8]) -> Self {
        let mut buffer = vec![0; bytes.len() + 8];
        let at = buffer.as_ptr().align_offset(8);
        buffer[at..at + bytes.len()].copy_from_slice(bytes);
        let length = bytes.len();
        Self { buffer, at, length }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.buffer[self.at..self.at + self.length]
    }
}
