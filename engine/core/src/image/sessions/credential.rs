//! A session's password hash.

use crate::image::walk::Walk;
use crate::state::sessions::credential::{PASSWORD_HASH_MAX, PasswordHash};
use lockstep_record::Sequence;

/// The password is empty if the record `sequence` has removed it.
pub(crate) fn walk_credential(walk: &mut impl Walk, sequence: &mut Sequence, password: &mut PasswordHash) {
    let PasswordHash { length, bytes } = password;
    walk.u64(&mut sequence.0);
    walk.u8(length);
    if usize::from(*length) > PASSWORD_HASH_MAX {
        walk.refuse("a password hash is too long");
        *length = 0;
    }
    let text = &mut bytes[..usize::from(*length)];
    walk.bytes(text);
    if *sequence == Sequence(0) || !text.iter().all(u8::is_ascii_graphic) {
        walk.refuse("a credential is invalid");
    }
}
