//! An entry of the address table as control messages: its text and a zero byte, in fragments.

use lockstep_pipeline::status::addresses::NodeAddress;

const FRAGMENT_LENGTH: usize = 56;

/// A part of one entry. The fragments of an entry follow each other on a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AddressFragment {
    /// Counts from 0.
    pub index: u8,
    pub bytes: [u8; FRAGMENT_LENGTH],
}

pub fn fragments(address: &NodeAddress) -> Vec<AddressFragment> {
    let mut text = address.to_string().into_bytes();
    text.resize((text.len() + 1).next_multiple_of(FRAGMENT_LENGTH), 0);
    let fragment = |(bytes, index): (&[u8; FRAGMENT_LENGTH], u8)| AddressFragment { index, bytes: *bytes };
    text.as_chunks().0.iter().zip(0..).map(fragment).collect()
}

/// The fragments that one peer has sent of its current entry.
#[derive(Debug, Default)]
pub struct Reassembly(Vec<u8>);

impl Reassembly {
    /// Returns the entry that `fragment` completes. One that is invalid, too long or has a gap is dropped.
    pub fn push(&mut self, fragment: &AddressFragment) -> Option<NodeAddress> {
        let offset = usize::from(fragment.index) * FRAGMENT_LENGTH;
        if offset != self.0.len() || offset > NodeAddress::LENGTH_MAX {
            self.0.clear();
            if offset != 0 {
                return None;
            }
        }
        self.0.extend(fragment.bytes);
        let end = self.0.iter().position(|byte| *byte == 0)?;
        let text = std::mem::take(&mut self.0);
        str::from_utf8(&text[..end]).ok()?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_any_length_round_trip_and_gaps_are_dropped() {
        let mut reassembly = Reassembly::default();
        let mut receive = |fragments: &[AddressFragment]| -> Vec<_> {
            let received = fragments.iter().map(|fragment| reassembly.push(fragment));
            received.flatten().collect()
        };
        for labels in 0..=126 {
            let name = "a.".repeat(labels) + "b.:65535";
            let max = u64::MAX;
            let address: NodeAddress = format!("{max} {max} {name} {name}").parse().unwrap();
            let mut all = fragments(&address);
            assert_eq!(receive(&all[..all.len() - 1]), []);
            assert_eq!(receive(&all), [address]);
            all.remove(all.len() / 2);
            assert_eq!(receive(&all), []);
        }
    }
}
