//! Release numbers, and which releases may run together (decision 0139).
//!
//! The rule is only for running processes. It must never be applied to a file, which every later release reads.

use std::fmt;

/// The last minor number of each major version before this binary's.
const LAST_MINORS: &[u16] = &[];

/// Version of a binary, without a suffix such as `-dev`. A cluster may have mixed versions during
/// an upgrade.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BuildVersion(pub [u16; 3]);

/// All releases `major.minor.Z`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MinorRelease {
    major: u16,
    minor: u16,
}

impl BuildVersion {
    pub fn of_this_binary() -> Self {
        Self::parse(env!("CARGO_PKG_VERSION")).expect("cargo has checked the version")
    }

    /// Reads `X.Y.Z`, and ignores a suffix such as `-dev`.
    pub fn parse(text: &str) -> Option<Self> {
        let numbers = text.split(['-', '+']).next()?.split('.');
        let numbers: Vec<u16> = numbers.map(str::parse).collect::<Result<_, _>>().ok()?;
        numbers.try_into().ok().map(Self)
    }

    pub fn minor_release(self) -> MinorRelease {
        let [major, minor, _] = self.0;
        MinorRelease { major, minor }
    }

    /// The oldest release that may run beside this one.
    pub fn oldest_peer(self) -> MinorRelease {
        self.minor_release().previous(LAST_MINORS)
    }

    /// `None` if the two releases may run together. Otherwise the release that an upgrade or a rollback between them
    /// must go through: the one before the newer of them.
    pub fn skipped_release(self, other: Self) -> Option<MinorRelease> {
        let (older, newer) = if self.0 < other.0 { (self, other) } else { (other, self) };
        let oldest = newer.oldest_peer();
        (older.minor_release() < oldest).then_some(oldest)
    }
}

impl MinorRelease {
    /// The minor release before this one. A binary cannot know where its own major version will end, so it lets any
    /// minor release precede the next major one. That later binary knows, and checks its peers itself.
    fn previous(self, last_minors: &[u16]) -> Self {
        match (self.major, self.minor) {
            (0, 0) => self,
            (major, 0) => {
                let last = last_minors.get(usize::from(major - 1));
                Self { major: major - 1, minor: last.copied().unwrap_or(0) }
            }
            (major, minor) => Self { major, minor: minor - 1 },
        }
    }
}

impl fmt::Display for BuildVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

impl fmt::Display for MinorRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.x", self.major, self.minor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(older: &str, newer: &str, skipped: Option<&str>) {
        let [older, newer] = [older, newer].map(|text| BuildVersion::parse(text).unwrap());
        for found in [older.skipped_release(newer), newer.skipped_release(older)] {
            assert_eq!(found.map(|it| it.to_string()).as_deref(), skipped);
        }
    }

    #[test]
    fn the_same_and_adjacent_minor_releases_run_together() {
        check("0.4.0", "0.4.0", None);
        check("0.4.0-dev", "0.4.7", None);
        check("0.3.0", "0.4.0-dev", None);
        check("0.3.0-dev", "0.4.9", None);
        check("0.3.12", "0.4.0", None);
        check("0.9.0", "0.10.0", None);
        check("0.0.1", "0.0.2", None);
        check("7.9.1", "8.0.2", None);
    }

    #[test]
    fn a_skipped_minor_release_is_named() {
        check("0.2.0", "0.4.0-dev", Some("0.3.x"));
        check("0.2.99", "0.4.0", Some("0.3.x"));
        check("0.1.0", "0.4.1", Some("0.3.x"));
        check("0.9.0", "0.11.0", Some("0.10.x"));
        check("7.9.0", "8.1.0", Some("8.0.x"));
        check("7.9.0", "9.0.0", Some("8.0.x"));
    }

    #[test]
    fn a_major_release_follows_the_last_minor_release_before_it() {
        let first = MinorRelease { major: 1, minor: 0 };
        assert_eq!(first.previous(&[9]), MinorRelease { major: 0, minor: 9 });
        let [major, ..] = BuildVersion::of_this_binary().0;
        assert_eq!(LAST_MINORS.len(), usize::from(major), "add the previous major version to LAST_MINORS");
    }

    #[test]
    fn a_version_has_three_numbers() {
        assert_eq!(BuildVersion::parse("1.20.3-rc.1+x"), Some(BuildVersion([1, 20, 3])));
        for text in ["", "1.2", "1.2.3.4", "1.2.x", "1.2.65536", "-1.2.3"] {
            assert_eq!(BuildVersion::parse(text), None, "{text}");
        }
    }
}
