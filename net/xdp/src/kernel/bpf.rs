//! The few calls of `bpf(2)` that the bypass needs: two kinds of map, a program, its attachment to a NIC.
//!
//! Everything lives as long as its descriptor. If the venue is killed, the kernel detaches the program.
#![allow(unsafe_code)]

use std::ffi::c_int;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

use crate::kernel::program::Instruction;

const MAP_CREATE: c_int = 0;
const MAP_UPDATE: c_int = 2;
const MAP_DELETE: c_int = 3;
const PROGRAM_LOAD: c_int = 5;
const PROGRAM_BY_ID: c_int = 13;
const INFORMATION: c_int = 15;
const LINK_CREATE: c_int = 28;

/// The name of our program in the kernel's lists, for example in those of `bpftool`.
pub(crate) const PROGRAM_NAME: &str = "lockstep";

const PROGRAM_TYPE_SCHEDULER: u32 = 3;
const PROGRAM_TYPE_XDP: u32 = 6;
const ATTACH_TYPE_XDP: u32 = 37;
const ATTACH_TYPE_RECEIVED: u32 = 46;
const ATTACH_TYPE_SENT: u32 = 47;
const XDP_FLAGS_GENERIC: u32 = 1 << 1;
const XDP_FLAGS_NATIVE: u32 = 1 << 2;

/// The kind of a map.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
#[repr(u32)]
pub(crate) enum MapKind {
    Hash = 1,
    /// AF_XDP sockets, by receive queue.
    Sockets = 17,
}

/// Where the kernel runs the program.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum XdpMode {
    /// In the driver of the NIC, before memory is allocated for the frame.
    Native,
    /// In the network stack. It works with any NIC, but copies each frame once more.
    Generic,
}

/// # Safety
/// `attributes` is what `command` expects, and every address in it is valid for it.
unsafe fn bpf<T>(command: c_int, attributes: &mut T) -> io::Result<c_int> {
    let address = &raw mut *attributes;
    let length = size_of::<T>();
    // SAFETY: the caller's promise; the length is that of `attributes`.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command, address, length) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result as c_int) }
}

/// # Safety
/// As [`bpf`]; `command` returns a new descriptor.
unsafe fn bpf_descriptor<T>(command: c_int, attributes: &mut T) -> io::Result<OwnedFd> {
    // SAFETY: the caller's promise.
    let descriptor = unsafe { bpf(command, attributes)? };
    // SAFETY: a new descriptor without another owner.
    Ok(unsafe { OwnedFd::from_raw_fd(descriptor) })
}

/// A map that program and user space share.
#[derive(Debug)]
pub(crate) struct Map {
    descriptor: OwnedFd,
    key_bytes: usize,
}

#[repr(C)]
struct MapElement {
    map: u32,
    _pad: u32,
    key: u64,
    value: u64,
    flags: u64,
}

impl Map {
    /// A map with values of four bytes.
    pub(crate) fn new(kind: MapKind, key_bytes: u32, entries_max: u32) -> io::Result<Self> {
        #[repr(C)]
        struct Attributes {
            kind: u32,
            key_bytes: u32,
            value_bytes: u32,
            entries_max: u32,
            flags: u32,
        }
        let mut attributes = Attributes { kind: kind as u32, key_bytes, value_bytes: 4, entries_max, flags: 0 };
        // SAFETY: numbers only.
        let descriptor = unsafe { bpf_descriptor(MAP_CREATE, &mut attributes)? };
        Ok(Self { descriptor, key_bytes: key_bytes as usize })
    }

    fn element(&self, key: &[u8], value: Option<&u32>) -> MapElement {
        assert_eq!(key.len(), self.key_bytes);
        MapElement {
            map: self.raw() as u32,
            _pad: 0,
            key: key.as_ptr() as u64,
            value: value.map_or(0, |value| &raw const *value as u64),
            flags: 0,
        }
    }

    pub(crate) fn insert(&self, key: &[u8], value: u32) -> io::Result<()> {
        let mut element = self.element(key, Some(&value));
        // SAFETY: key and value have the lengths that the map was made with, and are only read.
        unsafe { bpf(MAP_UPDATE, &mut element) }.map(drop)
    }

    /// Removes a key. It is no error if the key is not there.
    pub(crate) fn remove(&self, key: &[u8]) -> io::Result<()> {
        let mut element = self.element(key, None);
        // SAFETY: the key has the length that the map was made with, and is only read.
        match unsafe { bpf(MAP_DELETE, &mut element) } {
            Err(error) if error.raw_os_error() != Some(libc::ENOENT) => Err(error),
            _ => Ok(()),
        }
    }

    pub(crate) fn raw(&self) -> RawFd {
        self.descriptor.as_raw_fd()
    }
}

/// The BPF program type.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) enum ProgramKind {
    /// Frames as a NIC receives them.
    Xdp,
    /// Packets between a NIC and the kernel's network stack, in both directions.
    Scheduler,
}

/// A program that the kernel has verified.
#[derive(Debug)]
pub(crate) struct Program {
    descriptor: OwnedFd,
}

impl Program {
    pub(crate) fn load(kind: ProgramKind, instructions: &[Instruction]) -> io::Result<Self> {
        #[repr(C)]
        struct Attributes {
            kind: u32,
            instruction_count: u32,
            instructions: u64,
            license: u64,
            log_level: u32,
            log_size: u32,
            log: u64,
            kernel_version: u32,
            flags: u32,
            name: [u8; 16],
            interface: u32,
            attach_type: u32,
        }
        let mut name = [0; 16];
        name[..PROGRAM_NAME.len()].copy_from_slice(PROGRAM_NAME.as_bytes());
        let (kind, attach_type) = match kind {
            ProgramKind::Xdp => (PROGRAM_TYPE_XDP, ATTACH_TYPE_XDP),
            ProgramKind::Scheduler => (PROGRAM_TYPE_SCHEDULER, 0),
        };
        let mut attributes = Attributes {
            kind,
            instruction_count: instructions.len() as u32,
            instructions: instructions.as_ptr() as u64,
            license: c"MIT".as_ptr() as u64,
            log_level: 0,
            log_size: 0,
            log: 0,
            kernel_version: 0,
            flags: 0,
            name,
            interface: 0,
            attach_type,
        };
        // The verifier gives up with EAGAIN if a signal or io_uring task work is pending. libbpf retries as often.
        let mut retries = 0..5;
        loop {
            // SAFETY: instructions and licence are read only, and the count is theirs.
            match unsafe { bpf_descriptor(PROGRAM_LOAD, &mut attributes) } {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock && retries.next().is_some() => {}
                loaded => return loaded.map(|descriptor| Self { descriptor }),
            }
        }
    }

    /// Attaches an XDP program to a NIC, until the result is dropped or the process ends. If the NIC has another
    /// program, this fails with EBUSY.
    pub(crate) fn attach(&self, interface: u32, mode: XdpMode) -> io::Result<OwnedFd> {
        let flags = match mode {
            XdpMode::Native => XDP_FLAGS_NATIVE,
            XdpMode::Generic => XDP_FLAGS_GENERIC,
        };
        self.link(interface, ATTACH_TYPE_XDP, flags)
    }

    /// Attaches a program of kind `Scheduler` to both directions of a NIC (Linux 6.6).
    pub(crate) fn attach_both_ways(&self, interface: u32) -> io::Result<[OwnedFd; 2]> {
        Ok([self.link(interface, ATTACH_TYPE_RECEIVED, 0)?, self.link(interface, ATTACH_TYPE_SENT, 0)?])
    }

    /// Runs the program on `frame` without a NIC, and returns its action.
    #[cfg(test)]
    pub(crate) fn run(&self, frame: &[u8]) -> io::Result<i32> {
        const PROGRAM_TEST_RUN: c_int = 10;
        #[derive(Default)]
        #[repr(C)]
        struct Attributes {
            program: u32,
            action: i32,
            input_bytes: u32,
            output_bytes: u32,
            input: u64,
            output: u64,
            repeat: u32,
            duration: u32,
        }
        let mut attributes = Attributes {
            program: self.descriptor.as_raw_fd() as u32,
            input_bytes: frame.len() as u32,
            input: frame.as_ptr() as u64,
            ..Attributes::default()
        };
        // SAFETY: the kernel only reads `frame`, and writes its results to `attributes`.
        unsafe { bpf(PROGRAM_TEST_RUN, &mut attributes)? };
        Ok(attributes.action)
    }

    fn link(&self, interface: u32, attach_type: u32, flags: u32) -> io::Result<OwnedFd> {
        #[repr(C)]
        struct Attributes {
            program: u32,
            interface: u32,
            attach_type: u32,
            flags: u32,
        }
        let mut attributes = Attributes { program: self.descriptor.as_raw_fd() as u32, interface, attach_type, flags };
        // SAFETY: numbers only.
        unsafe { bpf_descriptor(LINK_CREATE, &mut attributes) }
    }
}

/// Name of the program with this id. Needs `CAP_SYS_ADMIN`.
pub(crate) fn program_name(id: u32) -> io::Result<String> {
    /// Offset and length of the name in the kernel's `bpf_prog_info`.
    const NAME: std::ops::Range<usize> = 64..80;
    #[repr(C)]
    struct ById {
        id: u32,
        next: u32,
        flags: u32,
    }
    #[repr(C)]
    struct Information {
        descriptor: u32,
        length: u32,
        address: u64,
    }
    let mut by_id = ById { id, next: 0, flags: 0 };
    // SAFETY: numbers only.
    let program = unsafe { bpf_descriptor(PROGRAM_BY_ID, &mut by_id)? };
    let mut response = [0u8; NAME.end];
    let mut information = Information {
        descriptor: program.as_raw_fd() as u32,
        length: response.len() as u32,
        address: response.as_mut_ptr() as u64,
    };
    // SAFETY: the kernel writes at most `length` bytes to `response`, which lives through the call.
    unsafe { bpf(INFORMATION, &mut information)? };
    let name = response[NAME].split(|&byte| byte == 0).next();
    Ok(String::from_utf8_lossy(name.unwrap_or_default()).into_owned())
}
