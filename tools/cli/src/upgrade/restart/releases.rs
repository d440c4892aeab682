//! Refuses a binary that is more than one minor release away from a node (decision 0139).

use lockstep_admin_api::protocol::ClusterView;
use lockstep_cluster::BuildVersion;
use lockstep_runtime::notation::escaped;

/// A node's id, which is 0 for a single node, and its release if it has reported one.
pub type NodeRelease = (u64, Option<String>);

/// The current members, including learners, standbys and nodes that are down.
pub fn of_members(cluster: ClusterView) -> Vec<NodeRelease> {
    cluster.members.into_iter().map(|member| (member.node, member.version)).collect()
}

/// Reads the output of `--version`.
pub fn of_binary(printed: &str) -> Result<BuildVersion, String> {
    let release = printed.split(' ').nth(1).and_then(BuildVersion::parse);
    release.ok_or_else(|| format!("the binary states no release: its --version prints \"{printed}\""))
}

/// Fails if `candidate` is more than one minor release away from any node.
///
/// A node without a release passes: it has never connected, so it may not exist yet, and its handshake will check it.
pub fn check(candidate: BuildVersion, nodes: &[NodeRelease]) -> Result<(), String> {
    let mut obstacles = Vec::new();
    for (node, reported) in nodes {
        let Some(reported) = reported else { continue };
        let name = if *node == 0 { "the node".to_owned() } else { format!("node {node}") };
        let release = BuildVersion::parse(reported);
        let release = release.ok_or_else(|| format!("{name} reports the invalid release \"{}\"", escaped(reported)))?;
        if let Some(skipped) = candidate.skipped_release(release) {
            obstacles.push(format!("{name} reports release {release}, and must go through release {skipped} first"));
        }
    }
    if obstacles.is_empty() {
        return Ok(());
    }
    Err(format!(
        "release {candidate} runs only beside adjacent minor releases: {} (docs/reference/compatibility.md, \"Mixed releases\")",
        obstacles.join("; ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The nodes have the ids 1, 2 and so on.
    fn check_cluster(candidate: &str, releases: &[Option<&str>]) -> Result<(), String> {
        let candidate = of_binary(&format!("lockstep {candidate} (commit 0a7aa557d384, profile release)"))?;
        let nodes = Vec::from_iter((1..).zip(releases.iter().map(|release| release.map(str::to_owned))));
        check(candidate, &nodes)
    }

    #[test]
    fn an_upgrade_and_a_rollback_by_one_minor_release_pass() {
        let mixed = [Some("0.3.0"), Some("0.3.5"), Some("0.4.0-dev"), Some("0.4.2"), None];
        for candidate in ["0.4.0-dev", "0.4.1", "0.3.0"] {
            assert_eq!(check_cluster(candidate, &mixed), Ok(()));
        }
    }

    #[test]
    fn each_node_that_is_too_old_is_named_with_the_release_to_go_through() {
        let why = check_cluster("0.4.0-dev", &[Some("0.3.0"), Some("0.2.9"), None, Some("0.1.0")]).unwrap_err();
        assert!(why.contains("node 2 reports release 0.2.9, and must go through release 0.3.x"), "{why}");
        assert!(why.contains("node 4 reports release 0.1.0, and must go through release 0.3.x"), "{why}");
        assert!(!why.contains("node 1") && !why.contains("node 3"), "{why}");
    }

    #[test]
    fn a_rollback_is_refused_while_a_node_is_two_minor_releases_ahead() {
        let why = check_cluster("0.3.0", &[Some("0.4.0"), Some("0.5.0")]).unwrap_err();
        assert!(why.contains("node 2 reports release 0.5.0, and must go through release 0.4.x"), "{why}");
        assert!(!why.contains("node 1"), "{why}");
    }

    #[test]
    fn an_unreadable_release_is_refused() {
        assert!(check_cluster("next", &[]).unwrap_err().contains("states no release"));
        assert!(check_cluster("0.4.0", &[Some("old")]).unwrap_err().contains("node 1 reports the invalid release"));
    }
}
