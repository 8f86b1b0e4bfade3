//! Lists and reads the repository's files, in a clone or in an unpacked archive.

use std::process::Command;

use trialog_tests::broker::root;
use trialog_tests::tidy::TOP_LEVEL;

/// The project's files: tracked, or new and not ignored. It leaves out what the README's commands
/// write into the root.
pub fn tree() -> Vec<String> {
    let entries = entries();
    let options = ["--cached", "--others", "--exclude-standard"];
    git_files(&[&options[..], &entries].concat())
        .unwrap_or_else(|| entries.into_iter().flat_map(files_below).collect())
}

/// The existing files that `git ls-files` lists. `None` without git or outside a clone.
pub fn git_files(arguments: &[&str]) -> Option<Vec<String>> {
    let mut git = Command::new("git");
    // An archive may be unpacked inside another repository, which git must not find.
    git.args(["--git-dir=.git", "ls-files"]).args(arguments);
    let listing = git.current_dir(root()).output().ok()?;
    let text = String::from_utf8(listing.stdout).expect("paths are UTF-8");
    let paths = text.lines().filter(|path| root().join(path).exists());
    listing
        .status
        .success()
        .then(|| paths.map(str::to_owned).collect())
}

pub fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn entries() -> Vec<&'static str> {
    let mut entries = [TOP_LEVEL, &[".cargo", ".ci", ".config", ".github"]].concat();
    entries.retain(|entry| root().join(entry).exists());
    entries.sort_unstable();
    entries
}

fn files_below(path: &str) -> Vec<String> {
    let Ok(entries) = root().join(path).read_dir() else {
        return vec![path.to_owned()];
    };
    let names = entries.map(|entry| entry.expect("an entry").file_name());
    let mut files =
        Vec::from_iter(names.flat_map(|name| files_below(&format!("{path}/{}", name.display()))));
    files.sort();
    files
}

#[test]
fn the_listing_without_git_misses_no_file() {
    let found = Vec::from_iter(entries().into_iter().flat_map(files_below));
    assert!(found.iter().any(|path| file!().ends_with(path)));
    let missed = Vec::from_iter(tree().into_iter().filter(|path| !found.contains(path)));
    assert!(missed.is_empty(), "{missed:?}");
}
