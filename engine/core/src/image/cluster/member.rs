//! The cluster's members. Absent until a node has been recorded.

use crate::image::LoadError;
use crate::image::features::active::walk_since;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::cluster::member::{MEMBERS_MAX, Member};
use crate::state::machine::StateMachine;
use lockstep_record::command::ReportMember;

impl StateMachine {
    pub(crate) fn write_members(&self, writer: &mut Writer<'_>) {
        let count = self.members.recorded().count();
        if count == 0 {
            return;
        }
        writer.put(count as u32);
        for member in self.members.recorded() {
            walk_member(writer, &mut member.clone());
        }
    }

    pub(crate) fn read_members(&mut self, reader: &mut Reader<'_>) -> Result<(), LoadError> {
        let count = reader.get()? as usize;
        if count == 0 {
            return Err(reader.invalid("the list of nodes is empty"));
        }
        let mut last = None;
        for _ in 0..count {
            let mut member = Member::new(0);
            walk_member(reader, &mut member);
            reader.check()?;
            let is_in_time = member.since.sequence <= self.applied.sequence;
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
