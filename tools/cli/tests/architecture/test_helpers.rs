//! Helpers that several test files need belong in `support`, so that a file with tests can be read or deleted alone.

use super::sources;
use std::path::Path;

#[test]
fn no_file_imports_from_a_file_with_tests() {
    for directory in ["tools/cli/tests/journal_tools", "tools/cli/tests/processes"] {
        let files = sources(directory);
        for (path, text) in &files {
            for (prefix, parent) in [("crate::", Path::new(directory)), ("super::", path.parent().unwrap())] {
                for rest in text.split(prefix).skip(1) {
                    assert!(!rest.starts_with('{'), "{}: import each module on its own line", path.display());
                    let name = rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
                    let module = parent.join(name);
                    let mut imported = files.iter().filter(|(file, _)| file.with_extension("").starts_with(&module));
                    assert!(
                        !imported.any(|(_, text)| text.contains("#[test]")),
                        "{} imports from `{name}`, which has tests: move the helper to {directory}/support",
                        path.display()
                    );
                }
            }
        }
    }
}
