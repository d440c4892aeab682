//! A [`Writer`] and a [`Reader`] of the image, which the same functions drive through all fields.
//!
//! Integers are little-endian, without padding. The reader's first error is sticky, and reads past
//! the end return zeros; it never panics. Code that reads a list must check for an error before
//! each element.

use super::{ImageSink, LoadError, Section};

/// Visits fields in order, each by mutable reference: a writer reads it, a reader sets it.
pub(crate) trait Walk {
    fn bytes(&mut self, bytes: &mut [u8]);
    /// Marks the value just visited as invalid. A writer ignores this.
    fn refuse(&mut self, what: &'static str);

    #[inline(always)]
    fn u8(&mut self, value: &mut u8) {
        self.bytes(core::slice::from_mut(value));
    }
    #[inline(always)]
    fn u16(&mut self, value: &mut u16) {
        let mut bytes = value.to_le_bytes();
        self.bytes(&mut bytes);
        *value = u16::from_le_bytes(bytes);
    }
    #[inline(always)]
    fn u32(&mut self, value: &mut u32) {
        let mut bytes = value.to_le_bytes();
        self.bytes(&mut bytes);
        *value = u32::from_le_bytes(bytes);
    }
    #[inline(always)]
    fn u64(&mut self, value: &mut u64) {
        let mut bytes = value.to_le_bytes();
        self.bytes(&mut bytes);
        *value = u64::from_le_bytes(bytes);
    }
    #[inline(always)]
    fn i32(&mut self, value: &mut i32) {
        let mut bytes = value.to_le_bytes();
        self.bytes(&mut bytes);
        *value = i32::from_le_bytes(bytes);
    }
    #[inline(always)]
    fn i64(&mut self, value: &mut i64) {
        let mut bytes = value.to_le_bytes();
        self.bytes(&mut bytes);
        *value = i64::from_le_bytes(bytes);
    }
    #[inline(always)]
    fn u128(&mut self, value: &mut u128) {
        let mut bytes = value.to_le_bytes();
        self.bytes(&mut bytes);
        *value = u128::from_le_bytes(bytes);
    }
    /// Signed 128 bits, for notional sums.
    #[inline(always)]
    fn i128(&mut self, value: &mut i128) {
        let mut bytes = value.to_le_bytes();
        self.bytes(&mut bytes);
        *value = i128::from_le_bytes(bytes);
    }
    /// 0 or 1.
    #[inline(always)]
    fn flag(&mut self, value: &mut bool) {
        let mut byte = u8::from(*value);
        self.u8(&mut byte);
        if byte > 1 {
            self.refuse("a flag is neither 0 nor 1");
        }
        *value = byte == 1;
    }
}

/// Walks flags as the bits of one byte, least significant first. A flag added later can announce a
/// field that earlier builds lack; while it is clear, the image is identical to theirs.
pub(crate) fn walk_flags<const N: usize>(walk: &mut impl Walk, flags: [&mut bool; N]) {
    let bits = flags.iter().enumerate();
    let mut byte = bits.fold(0, |byte, (at, flag)| byte | u8::from(**flag) << at);
    walk.u8(&mut byte);
    if u16::from(byte) >> N != 0 {
        walk.refuse("a flag has unknown bits");
    }
    for (at, flag) in flags.into_iter().enumerate() {
        *flag = byte >> at & 1 != 0;
    }
}

const BUFFER_BYTES: usize = 4096;

/// Passes the image to the sink in chunks of at most 4 KiB.
pub(crate) struct Writer<'a> {
    sink: &'a mut dyn ImageSink,
    buffer: [u8; BUFFER_BYTES],
    filled: usize,
}

impl<'a> Writer<'a> {
    pub fn new(sink: &'a mut dyn ImageSink) -> Self {
        Self { sink, buffer: [0; BUFFER_BYTES], filled: 0 }
    }

    /// Begins a section. The sink includes the section's tag in the hash.
    pub fn section(&mut self, section: Section) {
        self.flush();
        self.sink.section(section);
    }

    pub fn flush(&mut self) {
        if self.filled != 0 {
            self.sink.bytes(&self.buffer[..self.filled]);
            self.filled = 0;
        }
    }

    /// Writes a count or an id that is not a struct field.
    #[inline(always)]
    pub fn put(&mut self, mut value: u32) {
        self.u32(&mut value);
    }
}

impl Walk for Writer<'_> {
    #[inline(always)]
    fn bytes(&mut self, bytes: &mut [u8]) {
        debug_assert!(bytes.len() <= BUFFER_BYTES);
        if self.filled + bytes.len() > BUFFER_BYTES {
            self.flush();
        }
        self.buffer[self.filled..self.filled + bytes.len()].copy_from_slice(bytes);
        self.filled += bytes.len();
    }

    #[inline(always)]
    fn refuse(&mut self, _: &'static str) {}
}

/// Fills fields from the sections of an image.
pub(crate) struct Reader<'a> {
    sections: core::slice::Iter<'a, (Section, &'a [u8])>,
    section: Section,
    rest: &'a [u8],
    fault: Option<LoadError>,
}

impl<'a> Reader<'a> {
    pub fn new(sections: &'a [(Section, &'a [u8])]) -> Self {
        Self { sections: sections.iter(), section: Section::Position, rest: &[], fault: None }
    }

    /// Begins a section. The previous section must be fully read, and `wanted` must be the next
    /// one.
    pub fn section(&mut self, wanted: Section) -> Result<(), LoadError> {
        self.check()?;
        let found = self.next_section()?;
        if found != Some(wanted) {
            return Err(LoadError::Section { wanted, found });
        }
        Ok(())
    }

    /// The number of unread bytes in this section.
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Checks that the image ends here.
    pub fn end(&mut self) -> Result<(), LoadError> {
        self.check()?;
        match self.next_section()? {
            None => Ok(()),
            Some(section) => Err(LoadError::Unknown { section }),
        }
    }

    fn next_section(&mut self) -> Result<Option<Section>, LoadError> {
        if !self.rest.is_empty() {
            return Err(LoadError::Trailing { section: self.section, bytes: self.rest.len() });
        }
        let Some((section, bytes)) = self.sections.next() else {
            return Ok(None);
        };
        self.section = *section;
        self.rest = bytes;
        Ok(Some(*section))
    }

    /// Returns the first error so far.
    #[inline(always)]
    pub fn check(&self) -> Result<(), LoadError> {
        match self.fault {
            None => Ok(()),
            Some(fault) => Err(fault),
        }
    }

    /// An error for a value of this section that contradicts other values.
    #[cold]
    pub fn invalid(&self, what: &'static str) -> LoadError {
        LoadError::Value { section: self.section, what }
    }

    /// Peeks at two words `distance` bytes ahead, as a prefetch hint. Returns zeros past the end of
    /// the section.
    #[inline(always)]
    pub fn peek_words(&self, distance: usize) -> (u32, u32) {
        let here = self.rest.get(distance..distance + 8);
        let bytes: [u8; 8] = here.and_then(|b| b.try_into().ok()).unwrap_or_default();
        let words = u64::from_le_bytes(bytes);
        (words as u32, (words >> 32) as u32)
    }

    /// Reads a count or an id that is not a struct field.
    #[inline(always)]
    pub fn get(&mut self) -> Result<u32, LoadError> {
        let mut value = 0;
        self.u32(&mut value);
        self.check()?;
        Ok(value)
    }
}

impl Walk for Reader<'_> {
    #[inline(always)]
    fn bytes(&mut self, bytes: &mut [u8]) {
        match self.rest.split_at_checked(bytes.len()) {
            Some((here, rest)) => {
                bytes.copy_from_slice(here);
                self.rest = rest;
            }
            None => {
                bytes.fill(0);
                self.rest = &[];
                let section = self.section;
                self.fault.get_or_insert(LoadError::Truncated { section });
            }
        }
    }

    #[cold]
    fn refuse(&mut self, what: &'static str) {
        let fault = self.invalid(what);
        self.fault.get_or_insert(fault);
    }
}
