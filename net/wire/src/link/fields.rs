//! Reads and writes the fields of one packet, in order.

use super::{LinkError, TEXT_LENGTH_MAX};
use crate::soup::{FRAME_HEADER_LENGTH, Frame};
use core::net::{Ipv6Addr, SocketAddr};

pub(super) struct Reader<'a> {
    packet_type: u8,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub fn new(frame: &Frame<'a>) -> Self {
        Self { packet_type: frame.packet_type, rest: frame.payload }
    }

    pub fn malformed(&self) -> LinkError {
        LinkError::Malformed(self.packet_type)
    }

    /// The bytes that have not been read.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], LinkError> {
        let (field, rest) = self.rest.split_first_chunk().ok_or(self.malformed())?;
        self.rest = rest;
        Ok(*field)
    }

    pub fn u8(&mut self) -> Result<u8, LinkError> {
        self.array().map(u8::from_be_bytes)
    }

    pub fn u16(&mut self) -> Result<u16, LinkError> {
        self.array().map(u16::from_be_bytes)
    }

    pub fn u32(&mut self) -> Result<u32, LinkError> {
        self.array().map(u32::from_be_bytes)
    }

    pub fn u64(&mut self) -> Result<u64, LinkError> {
        self.array().map(u64::from_be_bytes)
    }

    /// A number for which 0 is not valid.
    pub fn positive(&mut self) -> Result<u64, LinkError> {
        let number = self.u64()?;
        (number != 0).then_some(number).ok_or(self.malformed())
    }

    /// An IPv6 address, or an IPv4 address mapped into one, and a port.
    pub fn address(&mut self) -> Result<SocketAddr, LinkError> {
        let ip = Ipv6Addr::from(self.array::<16>()?).to_canonical();
        Ok(SocketAddr::new(ip, self.u16()?))
    }

    /// A length of 16 bits, and that many bytes of UTF-8.
    pub fn text(&mut self) -> Result<&'a str, LinkError> {
        let length = self.u16()?.into();
        let (text, rest) = self.rest.split_at_checked(length).ok_or(self.malformed())?;
        self.rest = rest;
        str::from_utf8(text).map_err(|_| self.malformed())
    }
}

pub(super) struct Writer<'a> {
    out: &'a mut [u8],
    length: usize,
}

impl<'a> Writer<'a> {
    pub fn new(packet_type: u8, out: &'a mut [u8]) -> Self {
        out[2] = packet_type;
        let length = FRAME_HEADER_LENGTH;
        Self { out, length }
    }

    pub fn bytes(mut self, field: &[u8]) -> Self {
        self.out[self.length..][..field.len()].copy_from_slice(field);
        self.length += field.len();
        self
    }

    pub fn u8(self, number: u8) -> Self {
        self.bytes(&[number])
    }

    pub fn u16(self, number: u16) -> Self {
        self.bytes(&number.to_be_bytes())
    }

    pub fn u32(self, number: u32) -> Self {
        self.bytes(&number.to_be_bytes())
    }

    pub fn u64(self, number: u64) -> Self {
        self.bytes(&number.to_be_bytes())
    }

    pub fn address(self, address: SocketAddr) -> Self {
        let ip = match address {
            SocketAddr::V4(address) => address.ip().to_ipv6_mapped(),
            SocketAddr::V6(address) => *address.ip(),
        };
        self.bytes(&ip.octets()).u16(address.port())
    }

    pub fn text(self, text: &str) -> Self {
        let mut length = text.len().min(TEXT_LENGTH_MAX);
        while !text.is_char_boundary(length) {
            length -= 1;
        }
        self.u16(length as u16).bytes(&text.as_bytes()[..length])
    }

    /// Writes the length field. Returns the length of the whole packet.
    pub fn finish(self) -> usize {
        self.out[..2].copy_from_slice(&(self.length as u16 - 2).to_be_bytes());
        self.length
    }
}
