//! The reserved names and codes. Only with the feature `corrections_0_3`.

use crate::image::Loaded;
use crate::image::walk::{Reader, Walk, Writer};
use alloc::collections::BTreeMap;

pub(crate) fn write_reserved<const N: usize>(writer: &mut Writer<'_>, reserved: &BTreeMap<[u8; N], u32>) {
    writer.put(reserved.len() as u32);
    for (name, holder) in reserved {
        writer.bytes(&mut name.clone());
        writer.put(*holder);
    }
}

pub(crate) fn read_reserved<const N: usize>(reader: &mut Reader<'_>, reserved: &mut BTreeMap<[u8; N], u32>) -> Loaded {
    for _ in 0..reader.get()? {
        let mut name = [0; N];
        reader.bytes(&mut name);
        if reserved.last_key_value().is_some_and(|(last, _)| *last >= name) {
            return Err(reader.invalid("a reserved name is out of order"));
        }
        reserved.insert(name, reader.get()?);
    }
    Ok(())
}
