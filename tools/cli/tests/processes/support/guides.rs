//! Runs the commands of the guides and the tutorial as written.

use crate::support::calendar::set_noon_zone;
use crate::support::process::{shell, succeed};
use crate::venue::VenueDir;
use std::collections::VecDeque;
use std::fmt::Write;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

/// A section of a guide in docs/how-to, from its title or a second-level heading, whose commands are run as written.
pub struct Page {
    heading: &'static str,
    blocks: VecDeque<String>,
}

impl Page {
    #[track_caller]
    pub fn open(heading: &'static str) -> Self {
        let guides = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/how-to");
        let guides = std::fs::read_dir(guides).expect("the guides");
        let read = |entry: std::io::Result<std::fs::DirEntry>| std::fs::read_to_string(entry?.path());
        let guides: Vec<_> = guides.map(|entry| read(entry).expect("a guide")).collect();
        let sections = guides.iter().flat_map(|guide| guide.trim_start_matches("# ").split("\n## "));
        let found: Vec<_> = sections.filter(|it| it.lines().next() == Some(heading)).collect();
        let [page] = found[..] else {
            panic!("{} sections of docs/how-to have the heading {heading:?}", found.len());
        };
        let mut blocks = VecDeque::new();
        let mut lines = page.lines().map(str::trim);
        while lines.any(|line| line == "```sh") {
            let block = lines.by_ref().take_while(|line| *line != "```");
            blocks.push_back(block.collect::<Vec<_>>().join("\n"));
        }
        assert!(!blocks.is_empty(), "{heading:?} has no commands");
        Self { heading, blocks }
    }

    /// Replaces a text in all blocks, such as an address.
    pub fn replacing(mut self, from: &str, to: &str) -> Self {
        for block in &mut self.blocks {
            *block = block.replace(from, to);
        }
        self
    }

    /// Returns the next block as a command in a node's directory.
    #[track_caller]
    pub fn next(&mut self, node: &str, directory: &VenueDir) -> Command {
        self.next_in(node, &directory.path)
    }

    #[track_caller]
    pub fn next_in(&mut self, node: &str, directory: &Path) -> Command {
        shell(&self.next_text(node), directory)
    }

    /// Returns the next block. `node` must match its first line, `# on NODE`.
    #[track_caller]
    pub fn next_text(&mut self, node: &str) -> String {
        let block = self.blocks.pop_front();
        let block = block.unwrap_or_else(|| panic!("{:?} has no further commands", self.heading));
        let first = block.lines().next();
        assert_eq!(first, Some(&*format!("# on {node}")), "{block}");
        block
    }

    /// Checks that every block was run.
    #[track_caller]
    pub fn close(self) {
        assert!(self.blocks.is_empty(), "blocks were not run: {:?}", self.blocks);
    }
}

/// Runs all blocks of a page in a venue's directory. Returns what they printed.
#[track_caller]
pub fn run_page(heading: &'static str, directory: &Path) -> String {
    let blocks = Page::open(heading).blocks;
    let run = |block: &String| succeed(&mut shell(block, directory));
    blocks.iter().map(run).collect()
}

/// Returns the text of each fenced block of a language, in order.
pub fn blocks(document: &'static str, language: &str) -> Vec<&'static str> {
    let begin = format!("```{language}\n");
    let parts = document.split(&begin).skip(1);
    parts.map(|part| part.split("```").next().unwrap_or_default()).collect()
}

pub fn free_port() -> String {
    TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a free port").port().to_string()
}

/// Runs blocks of commands as one script, with the venue at `port`. Returns what they printed.
pub fn run_as_written(blocks: &[&str], directory: &Path, port: &str) -> String {
    let mut script = String::new();
    // Such a page needs no help with passwords or with waiting.
    let is_self_contained = blocks.iter().any(|block| block.contains("| tee init.txt"));
    for line in blocks.iter().flat_map(|block| block.lines()) {
        let line = line
            .replace("PASSWORD_OF_ALFA01", "$(awk '/ALFA01/ {print $2}' init.txt)")
            .replace("PASSWORD_OF_BETA01", "$(awk '/BETA01/ {print $2}' init.txt)");
        match line.as_str() {
            // The test keeps the values that the tutorial tells the reader to keep. Port and directory are replaced by
            // those of this machine.
            init if init.starts_with("lockstep init") => {
                let _ = writeln!(script, "{init}{}", if is_self_contained { "" } else { " | tee init.txt" });
                let _ = writeln!(script, "{}", set_noon_zone("venue.toml"));
                let _ = writeln!(
                    script,
                    "sed -i 's/:9001/:{port}/; s/:9100/:0/; s/^\\[acknowledge\\]/&\\nallow_volatile = true/' venue.toml"
                );
            }
            _ => script += &format!("{line}\n"),
        }
        if line.ends_with('&') {
            script += "trap 'kill -9 %1 2>/dev/null || true' EXIT\n";
            if !is_self_contained {
                script += "for i in $(seq 600); do grep -q 'listening on' serve.log && break; sleep 0.1; done\n";
            }
        }
    }
    succeed(&mut shell(&script, directory))
}
