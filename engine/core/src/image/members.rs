//! Optional parts of the image: the cluster membership, and a change that awaits a second
//! operator's confirmation.

use super::features::walk_since;
use super::walk::{Reader, Walk, Writer, walk_flags};
use super::{LoadError, StateMachine};
use crate::state::active::Since;
use crate::state::confirmation::{Confirmation, RECORD_MAX, UnconfirmedChange};
use crate::state::member::{MEMBERS_MAX, Member};
use lockstep_record::command::ReportMember;

impl StateMachine {
    pub(super) fn write_members(&self, writer: &mut Writer<'_>) {
        let count = self.members.recorded().count();
        if count == 0 {
            return;
        }
        writer.put(count as u32);
        for member in self.members.recorded() {
            walk_member(writer, &mut member.clone());
        }
    }

    pub(super) fn read_members(&mut self, reader: &mut Reader<'_>) -> Result<(), LoadError> {
        let count = reader.get()? as usize;
        if count == 0 {
            return Err(reader.invalid("the list of nodes is empty"));
        }
        let mut last = None;
        for _ in 0..count {
            let mut member = Member::new(0);
            walk_member(reader, &mut member);
            reader.check()?;
            let is_in_time = member.since.sequence <= self.position.sequence;
            if Some(member.report.node) <= last || !is_in_time {
                return Err(reader.invalid("a node is out of order or has an invalid sequence"));
            }
            last = Some(member.report.node);
            if member.report.node == 0 {
                self.members.standalone = Some(member);
            } else if self.members.all().len() < MEMBERS_MAX {
                self.members.push(member);
            } else {
                return Err(reader.invalid("the cluster has too many nodes"));
            }
        }
        Ok(())
    }

    pub(super) fn write_confirmation(&self, writer: &mut Writer<'_>) {
        if self.confirmation == Confirmation::default() {
            return;
        }
        let Confirmation { mut is_needed, pending } = self.confirmation;
        walk_flags(writer, [&mut is_needed, &mut pending.is_some()]);
        if let Some(mut pending) = pending {
            let mut bytes = [0; RECORD_MAX];
            let length = pending.record().bytes().len();
            bytes[..length].copy_from_slice(pending.record().bytes());
            writer.put(length as u32);
            writer.bytes(&mut bytes[..length]);
            walk_since(writer, &mut pending.since);
        }
    }

    pub(super) fn read_confirmation(&mut self, reader: &mut Reader<'_>) -> Result<(), LoadError> {
        let mut is_needed = false;
        let mut has_pending = false;
        walk_flags(reader, [&mut is_needed, &mut has_pending]);
        if !is_needed && !has_pending {
            return Err(reader.invalid("the confirmation state is empty"));
        }
        self.confirmation.is_needed = is_needed;
        if has_pending {
            let length = reader.get()? as usize;
            let mut bytes = [0; RECORD_MAX];
            let Some(record) = bytes.get_mut(..length) else {
                return Err(reader.invalid("the pending record is too long"));
            };
            reader.bytes(record);
            let mut since = Since::default();
            walk_since(reader, &mut since);
            reader.check()?;
            let pending = UnconfirmedChange::new(record, since);
            let pending = pending.filter(|_| since.sequence <= self.position.sequence);
            let pending = pending.ok_or_else(|| reader.invalid("the pending record is invalid"))?;
            self.confirmation.pending = Some(pending);
        }
        Ok(())
    }
}

fn walk_member(walk: &mut impl Walk, member: &mut Member) {
    let Member {
        report: ReportMember { node, binary_hash, features, state_bytes_max, release, image_version },
        since,
        without,
    } = member;
    walk.u64(node);
    walk.bytes(binary_hash);
    walk.bytes(features);
    walk.u64(state_bytes_max);
    release.iter_mut().for_each(|part| walk.u16(part));
    walk.u16(image_version);
    walk_since(walk, since);
    without.iter_mut().for_each(|word| walk.u32(word));
}
