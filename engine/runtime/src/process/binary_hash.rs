//! The SHA-256 of a binary, which identifies it to its peers and is checked before a restart.

use sha2::{Digest, Sha256};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};

/// Returns the SHA-256 of the whole file. The file's offset does not change.
///
/// # Errors
/// If the file cannot be read.
pub fn sha256_of(binary: &File) -> io::Result<[u8; 32]> {
    if cfg!(debug_assertions) { cached(binary) } else { compute(binary) }
}

fn compute(binary: &File) -> io::Result<[u8; 32]> {
    let mut hash = Sha256::new();
    let mut buffer = vec![0; 1 << 16];
    let mut offset = 0;
    loop {
        let length = binary.read_at(&mut buffer, offset)?;
        if length == 0 {
            return Ok(hash.finalize().into());
        }
        hash.update(&buffer[..length]);
        offset += length as u64;
    }
}

/// The extended attribute with a file's [`version_of`], followed by its SHA-256.
const ATTRIBUTE: &str = "user.lockstep.sha256";
/// A smaller file is cheap to hash, and could be rewritten within the resolution of its modification time.
const CACHED_BYTES_MIN: u64 = 16 << 20;

/// An unoptimised binary has 100 MB, and the tests start it thousands of times. So a debug build stores the hash in an
/// extended attribute of the file. A release build never trusts that attribute.
fn cached(binary: &File) -> io::Result<[u8; 32]> {
    if binary.metadata()?.len() < CACHED_BYTES_MIN {
        return compute(binary);
    }
    let version = version_of(binary)?;
    let mut stored = [0; 128];
    // Without the attribute, or without support or permission for it, the file is hashed each time.
    let length = rustix::fs::fgetxattr(binary, ATTRIBUTE, &mut stored).unwrap_or(0);
    if let Some(hash) = stored[..length].strip_prefix(version.as_bytes())
        && let Ok(hash) = hash.try_into()
    {
        return Ok(hash);
    }
    let hash = compute(binary)?;
    let value = [version.as_bytes(), &hash].concat();
    let _ = rustix::fs::fsetxattr(binary, ATTRIBUTE, &value, rustix::fs::XattrFlags::empty());
    Ok(hash)
}

/// The file's length and modification time.
fn version_of(file: &File) -> io::Result<String> {
    let metadata = file.metadata()?;
    Ok(format!("{} {}.{:09} ", metadata.len(), metadata.mtime(), metadata.mtime_nsec()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, SystemTime};

    #[test]
    fn the_hash_covers_the_whole_file() {
        let bytes = Vec::from_iter((0..200_000_u32).map(|at| (at % 251) as u8));
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&bytes, 0).unwrap();
        assert_eq!(sha256_of(&file).unwrap()[..], Sha256::digest(&bytes)[..]);
    }

    #[test]
    fn a_cached_hash_is_used_only_until_the_file_changes() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(CACHED_BYTES_MIN).unwrap();
        if let Err(error) = rustix::fs::fsetxattr(&file, ATTRIBUTE, b"garbage", rustix::fs::XattrFlags::empty()) {
            return println!("SKIP: the temporary directory has no extended attributes: {error}");
        }
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000);
        file.set_modified(time).unwrap();
        let original = cached(&file).unwrap();
        assert_eq!(original, compute(&file).unwrap());

        // With the same length and time, the file is not read.
        file.write_all_at(b"changed", 1 << 20).unwrap();
        file.set_modified(time).unwrap();
        assert_eq!(cached(&file).unwrap(), original);

        let later = time + Duration::from_micros(1);
        file.set_modified(later).unwrap();
        let changed = cached(&file).unwrap();
        assert_ne!(changed, original);

        file.set_len(CACHED_BYTES_MIN + 1).unwrap();
        file.set_modified(later).unwrap();
        assert_ne!(cached(&file).unwrap(), changed);
    }
}
