//! The ids that all journals of a cluster share, in the text form that a new node is given.

use crate::error::ValueError;
use lockstep_journal::{ClusterId, TimelineId};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Written as 64 hexadecimal digits. It is not a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterIds {
    pub cluster_id: ClusterId,
    /// The timeline of the log's first batch.
    pub timeline_id: TimelineId,
}

impl fmt::Display for ClusterIds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [cluster, timeline] = [self.cluster_id.0, self.timeline_id.0].map(u128::from_be_bytes);
        write!(f, "{cluster:032x}{timeline:032x}")
    }
}

impl FromStr for ClusterIds {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let half = |digits| u128::from_str_radix(digits, 16).ok().map(u128::to_be_bytes);
        let is_valid = text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let invalid = || ValueError::NotClusterIds { text: text.to_owned() };
        if !is_valid {
            return Err(invalid());
        }
        let cluster = half(&text[..32]).ok_or_else(invalid)?;
        let timeline = half(&text[32..]).ok_or_else(invalid)?;
        Ok(Self { cluster_id: ClusterId(cluster), timeline_id: TimelineId(timeline) })
    }
}

impl TryFrom<String> for ClusterIds {
    type Error = ValueError;

    fn try_from(text: String) -> Result<Self, ValueError> {
        text.parse()
    }
}

impl From<ClusterIds> for String {
    fn from(ids: ClusterIds) -> Self {
        ids.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_round_trips_and_is_checked() {
        let ids = ClusterIds {
            cluster_id: ClusterId(std::array::from_fn(|at| at as u8)),
            timeline_id: TimelineId([0xfe; 16]),
        };
        let text = ids.to_string();
        assert_eq!(text.parse(), Ok(ids));
        for bad in [&text[1..], &format!("+{}", &text[1..]), &"é".repeat(32)] {
            assert!(bad.parse::<ClusterIds>().is_err(), "{bad}");
        }
    }
}
