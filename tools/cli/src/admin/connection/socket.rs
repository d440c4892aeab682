//! Finds the admin socket for a command.

use crate::admin::ClientOptions;
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::notation::escaped;
use std::path::{Path, PathBuf};

pub fn path(options: &ClientOptions) -> Result<PathBuf, Fatal> {
    if let Some(path) = &options.socket {
        return Ok(path.clone());
    }
    options.config.admin_socket().map_err(|mut why| {
        let remedy = "or specify the node's admin socket with --socket PATH";
        why.message = format!("{}; {remedy}{}", why.message.trim_end(), other_sockets_hint());
        why
    })
}

fn shown(path: &Path) -> String {
    escaped(&path.display().to_string()).into_owned()
}

/// Other admin sockets on this host with the usual name, as a hint.
fn other_sockets_hint() -> String {
    let sockets = std::fs::read_to_string("/proc/net/unix").unwrap_or_default();
    let mut paths = listening(&sockets);
    paths.retain(|path| Path::new(path).exists());
    if paths.is_empty() {
        return String::new();
    }
    let paths: Vec<String> = paths.iter().map(|path| shown(Path::new(path))).collect();
    format!("; admin sockets on this host: {}", paths.join(" "))
}

/// Absolute paths of listening sockets named `admin.sock`, from the kernel's list of Unix sockets.
fn listening(sockets: &str) -> Vec<&str> {
    /// Value of the column `Flags` for a socket that accepts connections.
    const ACCEPTS: &str = "00010000";
    let mut paths: Vec<&str> = sockets
        .lines()
        .filter(|line| line.split_whitespace().nth(3) == Some(ACCEPTS))
        // A relative path depends on the other process's directory, so it does not help here.
        .filter_map(|line| line.find(" /").map(|at| &line[at + 1..]))
        .filter(|path| path.ends_with("/admin.sock"))
        .collect();
    paths.sort_unstable();
    paths.dedup();
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_sockets_of_the_host_are_found_by_name() {
        let sockets = "Num       RefCount Protocol Flags    Type St Inode Path\n\
            0000: 00000002 00000000 00010000 0001 01 1 /var/venue/admin.sock\n\
            0000: 00000003 00000000 00000000 0001 03 2 /var/venue/admin.sock\n\
            0000: 00000002 00000000 00010000 0001 01 3 /run/other.sock\n\
            0000: 00000002 00000000 00010000 0001 01 5 data/admin.sock\n\
            0000: 00000002 00000000 00010000 0001 01 4 @abstract\n";
        assert_eq!(listening(sockets), ["/var/venue/admin.sock"]);
    }
}
