//! Socket options that `rustix` does not offer: `TCP_RTO_MIN_US`, `TCP_REPAIR`, `TCP_INFO`, `SO_PEERGROUPS`, busy
//! polling. Also one option of the resolver.
#![allow(unsafe_code)]

use std::ffi::c_int;
use std::io;
use std::os::fd::{AsFd, AsRawFd};

/// Sets an option whose value consists of 32-bit words.
///
/// # Errors
/// The error of `setsockopt`.
pub fn set(socket: impl AsFd, level: c_int, name: c_int, value: &[u32]) -> io::Result<()> {
    let fd = socket.as_fd().as_raw_fd();
    let length = size_of_val(value) as libc::socklen_t;
    // SAFETY: pointer and length describe `value`, which the kernel only reads.
    check(unsafe { libc::setsockopt(fd, level, name, value.as_ptr().cast(), length) })
}

/// Reads an option of up to `WORDS` 32-bit words. Words that the kernel does not write are 0.
///
/// # Errors
/// The error of `getsockopt`.
pub fn get<const WORDS: usize>(socket: impl AsFd, level: c_int, name: c_int) -> io::Result<[u32; WORDS]> {
    let mut value = [0; WORDS];
    read(socket, level, name, &mut value)?;
    Ok(value)
}

/// Reads an option into `value`. Returns the number of words that the kernel wrote.
///
/// # Errors
/// The error of `getsockopt`.
pub fn read(socket: impl AsFd, level: c_int, name: c_int, value: &mut [u32]) -> io::Result<usize> {
    let fd = socket.as_fd().as_raw_fd();
    let mut length = size_of_val(value) as libc::socklen_t;
    // SAFETY: pointer and length describe `value`, for which any bytes are valid.
    check(unsafe { libc::getsockopt(fd, level, name, value.as_mut_ptr().cast(), &raw mut length) })?;
    Ok(value.len().min(length as usize / size_of::<u32>()))
}

/// Makes glibc ignore the `hosts` line of `nsswitch.conf`. For any service but these two, a static binary would load
/// the host's shared libraries, and crash if they belong to another release of glibc.
pub(crate) fn use_built_in_name_services() {
    #[cfg(target_env = "gnu")]
    {
        use std::ffi::c_char;
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }
        static ONCE: std::sync::Once = std::sync::Once::new();
        ONCE.call_once(|| {
            // SAFETY: both are static C strings, and `ONCE` keeps the call from overlapping a lookup through `resolve`.
            unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
        });
    }
}

fn check(result: c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
