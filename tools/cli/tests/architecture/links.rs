//! Checks the documents: their links, indexes and lengths, and the pages that code names. External URLs are not
//! fetched.

use super::root;
use lockstep_core::{Feature, REGISTRY};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The link targets of a Markdown page, and the anchors that GitHub gives its headings.
#[derive(Default)]
struct Page {
    links: Vec<String>,
    anchors: BTreeSet<String>,
}

impl Page {
    fn parse(text: &str) -> Self {
        let mut page = Self::default();
        let mut heading = String::new();
        for event in Parser::new_ext(text, Options::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.into_string());
                }
                Event::Start(Tag::Heading { .. }) => heading.clear(),
                Event::Text(text) | Event::Code(text) => heading += &text,
                Event::End(TagEnd::Heading(_)) => page.add_anchor(&heading),
                _ => {}
            }
        }
        page.links.retain(|link| !link.contains(':'));
        page
    }

    fn add_anchor(&mut self, heading: &str) {
        let mut slug = heading.to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
        // A repeated heading gets a number.
        let mut anchor = slug.clone();
        let mut repeats = 0;
        while !self.anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
}

/// The text files of the repository that may name a page, by their canonical paths.
fn files() -> BTreeMap<PathBuf, String> {
    const EXTENSIONS: &[&str] = &["conf", "js", "json", "md", "py", "rs", "service", "toml", "yml"];
    let mut found = BTreeMap::new();
    let mut todo = vec![root().canonicalize().unwrap()];
    while let Some(directory) = todo.pop() {
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_string_lossy();
            if path.is_dir() && name != "target" && !name.starts_with('.') {
                todo.push(path);
            } else if EXTENSIONS.iter().any(|it| name.ends_with(&format!(".{it}"))) {
                let text = std::fs::read_to_string(&path).unwrap();
                found.insert(path, text);
            }
        }
    }
    found
}

fn pages(files: &BTreeMap<PathBuf, String>) -> BTreeMap<PathBuf, Page> {
    let is_page = |path: &Path| path.extension().is_some_and(|it| it == "md");
    let pages = files.iter().filter(|(path, _)| is_page(path));
    pages.map(|(path, text)| (path.clone(), Page::parse(text))).collect()
}

/// Returns the file that `link` on the page `from` leads to. `None`: the file or its heading does not exist.
fn resolve(pages: &BTreeMap<PathBuf, Page>, from: &Path, link: &str) -> Option<PathBuf> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => from.to_owned(),
        _ => from.parent()?.join(file).canonicalize().ok()?,
    };
    (anchor.is_empty() || pages.get(&target)?.anchors.contains(anchor)).then_some(target)
}

#[test]
fn links_lead_to_existing_files_and_headings() {
    let pages = pages(&files());
    let mut broken = Vec::new();
    let mut count = 0;
    for (path, page) in &pages {
        for link in &page.links {
            if resolve(&pages, path, link).is_none() {
                broken.push(format!("{}: {link}", path.display()));
            }
            count += 1;
        }
    }
    assert!(count > 300, "only {count} links were found");
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

/// Error messages, help texts and alerts send an operator to a page by its path from the repository's root.
#[test]
fn pages_named_in_text_exist() {
    let files = files();
    let pages = pages(&files);
    let top = root().join("README.md");
    let mut broken = Vec::new();
    let mut count = 0;
    for (path, text) in &files {
        let words = text.split(|c: char| !c.is_alphanumeric() && !"/#-_.".contains(c));
        for word in words.map(|word| word.trim_end_matches('.')) {
            if word.starts_with("docs/") && word.contains(".md") && !word.contains("NNNN") {
                if resolve(&pages, &top, word).is_none() {
                    broken.push(format!("{}: {word}", path.display()));
                }
                count += 1;
            }
        }
    }
    assert!(count > 100, "only {count} names were found");
    assert!(broken.is_empty(), "no such page or heading: {broken:#?}");
}

/// The pages in `directory` to which its README.md has no link.
fn unlisted(directory: &str) -> Vec<PathBuf> {
    let pages = pages(&files());
    let directory = root().join(directory).canonicalize().unwrap();
    let index = directory.join("README.md");
    let links = pages[&index].links.iter();
    let listed: Vec<_> = links.filter_map(|link| resolve(&pages, &index, link)).collect();
    // A subdirectory may have an index of its own.
    let is_listed = |path: &PathBuf| {
        let nearest = path.with_file_name("README.md");
        *path == index || listed.contains(path) || (nearest != index && listed.contains(&nearest))
    };
    pages.keys().filter(|path| path.starts_with(&directory) && !is_listed(path)).cloned().collect()
}

#[test]
fn the_index_lists_every_page() {
    let missing = unlisted("docs");
    assert!(missing.is_empty(), "not in docs/README.md: {missing:#?}");
}

#[test]
fn the_index_of_decisions_lists_every_decision() {
    let missing = unlisted("docs/decisions");
    assert!(missing.is_empty(), "not in docs/decisions/README.md: {missing:#?}");
}

/// Regression: a fence at the end of a sentence turned the tutorial's commands into prose, and its test still ran them.
#[test]
fn code_fences_begin_a_line() {
    for (path, text) in files().iter().filter(|(path, _)| path.extension().is_some_and(|it| it == "md")) {
        let misplaced = text.lines().find(|line| line.contains("```") && !line.trim_start().starts_with("```"));
        assert_eq!(misplaced, None, "{}", path.display());
    }
}

/// Regression: a guide listed a pair that traded without money, and another one a pair that traded at any price.
/// `cli.md` has the help texts, so their examples are checked too.
#[test]
fn every_documented_listing_is_funded_and_protected() {
    const PAIR: &[&str] =
        &["--funded", "--base-currency", "--quote-currency", "--static-collar", "--initial-reference-price"];
    // A contract cannot be funded.
    const CONTRACT: &[&str] = &["--price-max", "--position-max"];
    let mut listings = 0;
    for (path, text) in files().iter().filter(|(path, _)| path.extension().is_some_and(|it| it == "md")) {
        let text = text.replace("\\\n", " ");
        for rest in text.split("define instrument ").skip(1) {
            let command = rest.split(['\n', '`']).next().unwrap_or_default();
            let options = Vec::from_iter(command.split_whitespace().filter(|word| word.starts_with("--")));
            let only_renames = options == ["--symbol", "--name"];
            if options.is_empty() || only_renames {
                continue;
            }
            for needed in if options.contains(&"--expires-at") { CONTRACT } else { PAIR } {
                assert!(options.contains(needed), "{}: no {needed} in `{command}`", path.display());
            }
            listings += 1;
        }
    }
    assert!(listings >= 4, "only {listings} listings were found");
}

/// Returns the corrections and the releases that a page names. Sample output does not count.
fn corrections_and_releases(text: &str) -> BTreeSet<&str> {
    let is_correction = |word: &str| Feature::corrections().any(|feature| feature.name == word);
    let is_release = |word: &str| REGISTRY.iter().any(|feature| feature.release == word);
    text.split("```")
        .filter(|part| !part.starts_with("text\n") && !part.starts_with("console\n"))
        .flat_map(|part| part.split(|c: char| !c.is_alphanumeric() && !"_.".contains(c)))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| is_correction(word) || is_release(word))
        .collect()
}

/// The documents describe one behaviour, that of a new venue. What differs in any other venue is on one page.
#[test]
fn only_the_listed_pages_name_a_correction_or_a_release() {
    const ALLOWED: &[&str] = &[
        "docs/reference/corrections.md",
        // These pages are history.
        "CHANGELOG.md",
        "docs/decisions",
        // These pages specify what one release reads from another.
        "docs/reference/admin-protocol.md",
        "docs/reference/compatibility.md",
        "docs/reference/journal-format.md",
        // These pages list names from the code: the values of a label, and the cases of a bench.
        "docs/reference/metrics.md",
        "docs/reference/pauses.md",
    ];
    let top = root().canonicalize().unwrap();
    let mut unused = BTreeSet::from_iter(ALLOWED);
    let mut misplaced = Vec::new();
    for (path, text) in files().iter().filter(|(path, _)| path.extension().is_some_and(|it| it == "md")) {
        let names = corrections_and_releases(text);
        if names.is_empty() {
            continue;
        }
        if let Some(allowed) = ALLOWED.iter().find(|allowed| path.starts_with(top.join(allowed))) {
            unused.remove(allowed);
        } else {
            misplaced.push(format!("{}: {names:?}", path.display()));
        }
    }
    assert!(misplaced.is_empty(), "move these differences to docs/reference/corrections.md: {misplaced:#?}");
    assert!(unused.is_empty(), "these pages need no exception: {unused:?}");
}
