//! The list of files that `init` prints. An operator moves, protects and backs up files by it, so it must be exact.

use super::write_private;
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::notation::Table;
use std::fmt;
use std::path::Path;

/// What a file contains, as far as that decides who may read it.
#[derive(Clone, Copy)]
pub enum Content {
    Plain,
    PasswordHashes,
    Key,
}

#[derive(Default)]
pub struct Written(Table);

impl Written {
    /// Writes a file with [`write_private`], and lists it.
    pub fn write(&mut self, path: &Path, content: Content, bytes: &[u8]) -> Result<(), Fatal> {
        write_private(path, bytes)?;
        self.add(path, content);
        Ok(())
    }

    /// Lists a file that the caller has written.
    pub fn add(&mut self, path: &Path, content: Content) {
        let note = match content {
            Content::Plain => "",
            Content::PasswordHashes => "secret: password hashes",
            Content::Key => "secret: key",
        };
        self.0.row([&*path.strip_prefix(".").unwrap_or(path).to_string_lossy(), note]);
    }
}

impl fmt::Display for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "wrote:")?;
        self.0.to_string().lines().try_for_each(|line| writeln!(f, "  {line}"))
    }
}
