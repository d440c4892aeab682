//! Arbitrary records are applied, or fail with an error that stops the state machine.

use super::*;

const KINDS: &[u16] = &[
    1, 2, 3, 16, 17, 18, 19, 20, 21, 22, 23, 64, 65, 66, 67, 68, 69, 70, 71, 72, 73, 79, 80, 81, 82, 83, 84, 85, 86,
    87, 88, 89, 90, 91, 99, 102, 104, 131, 133, 134, 135,
];

fn body_length(kind: u16) -> usize {
    match kind {
        1 => Login::LENGTH,
        16 => EnterOrder::LENGTH,
        17 => ReplaceOrder::LENGTH,
        64 | 67 | 68 | 72 => SetBounds::LENGTH,
        66 => DefineSession::LENGTH,
        3 | 19 | 20 | 71 | 73 | 81 | 83 | 85 | 88 | 90 | 102 => ModifyOrder::LENGTH,
        82 => OperatorCancel::LENGTH,
        84 => SetLimits::LENGTH,
        86 => SetProtection::LENGTH,
        131 => Transfer::LENGTH,
        134 => CancelTransfer::LENGTH,
        135 => SetRuleFields::LENGTH,
        _ => 8,
    }
}

/// Returns a record with a mostly valid frame and values from the input.
fn framed(script: &mut Script<'_>) -> Vec<u8> {
    let shape = script.u8();
    let kind = script.pick(KINDS);
    let body = match shape & 7 {
        7 => 8 * usize::from(script.u8() % 9),
        _ => body_length(kind),
    };
    let mut out = vec![0; RECORD_HEADER_LENGTH];
    let mut body_bytes = script.take(body).to_vec();
    body_bytes.resize(body, 0);
    out.extend_from_slice(&body_bytes);
    for _ in 0..shape >> 6 {
        // Logins and operators' records have tags from 256 on.
        let first_tag = if kind == 1 || kind >= 64 { 256 } else { 0 };
        let tag = first_tag + u16::from(script.u8());
        let value = script.u8() % 17;
        let mut part = [0; 32];
        let policy = script.pick(&[Policy::Ignore, Policy::Reject, Policy::Halt]);
        let value = script.take(usize::from(value));
        let length = write_part(&mut part, PartTag(tag), policy, value);
        out.extend_from_slice(&part[..length]);
    }
    let length = out.len() as u32;
    out[0..4].copy_from_slice(&length.to_le_bytes());
    out[4..6].copy_from_slice(&kind.to_le_bytes());
    out[6] = if shape & 8 == 0 { 1 } else { script.u8() };
    out[7] = script.u8() % 4;
    let session = u32::from(if kind < 64 { script.u8() % 5 } else { shape >> 4 & 1 });
    out[8..12].copy_from_slice(&session.to_le_bytes());
    out[12..16].copy_from_slice(&u32::from(script.u8() % 3).to_le_bytes());
    out[20..22].copy_from_slice(&(body as u16).to_le_bytes());
    out
}

pub fn run(data: &[u8]) {
    play(Run::new(), data);
    let mut corrected = Run::new();
    let records = corrections_records();
    assert_eq!(corrected.apply(BatchKind::Commands, &records.concat(), records.len() as u32, 1), Ok(()));
    play(corrected, data);
}

fn play(mut run: Run, data: &[u8]) {
    let mut script = Script(data);
    while !script.is_empty() {
        let mut records = Vec::new();
        let mut count = 0;
        let batch = script.u8();
        let is_staged = batch & 12 == 4;
        for _ in 0..=batch & 3 {
            let record = framed(&mut script);
            records.extend(if is_staged { definition::staged(&record, count) } else { record });
            count += 1;
        }
        if is_staged {
            // The commit asserts that every record that passed its check can be applied.
            let commit =
                CommitDefinition { revision: run.machine.definition_revision().0, records: count, _reserved: 0 };
            records.extend(record(&commit, Source::default()));
            count += 1;
        }
        if batch & 4 != 0 && batch & 8 != 0 {
            records.extend_from_slice(script.take(24));
        }
        let kind = if batch >= 0xf0 { BatchKind::TermStart } else { BatchKind::Commands };
        if let Err(error) = run.apply(kind, &records, count, 1 + u64::from(batch >> 4)) {
            assert_ne!(error, ApplyError::Stopped);
            let again = run.apply(BatchKind::Commands, &[], 0, 1);
            assert_eq!(again, Err(ApplyError::Stopped));
            return;
        }
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let mut all = vec![vec![0; 64], (0..=255).collect(), vec![0, 7, 16]];
    for kind in 0..KINDS.len() as u8 {
        let mut seed = vec![0, 0, kind];
        seed.extend((0..64).map(|at: u8| u8::from(at.is_multiple_of(4))));
        seed.extend([1, 3, 0]);
        all.push(seed.repeat(3));
    }
    all
}
