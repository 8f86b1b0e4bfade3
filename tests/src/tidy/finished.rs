//! Signs of unfinished work: unused public items, ignored tests and missing headers.

use std::collections::BTreeMap;

use super::code::{code_only, is_word, line_of, word_at, words};
use super::{Complaint, complaint};

/// Every public item's name occurs outside its definition. The compiler does not warn about unused public items.
pub fn used(sources: &[(String, String)]) -> Vec<Complaint> {
    let texts: Vec<(&str, String)> = sources
        .iter()
        .map(
            |(path, source)| match path.starts_with("core/wire/build/") {
                // The generator has code in its string literals.
                true => (path.as_str(), source.clone()),
                false => (path.as_str(), code_only(source)),
            },
        )
        .collect();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let mut defined: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (path, text) in &texts {
        for word in text.split(|c| !is_word(c)) {
            *counts.entry(word).or_default() += 1;
        }
        for at in words(text, "pub") {
            if let Some(name) = defines(&text[at..]) {
                let location = format!("{path}:{}", line_of(text, at));
                defined.entry(name).or_default().push(location);
            }
        }
    }
    let unused = defined
        .iter()
        .filter(|(name, locations)| counts.get(*name) == Some(&locations.len()));
    unused
        .flat_map(|(name, locations)| {
            let message = format!("{name} is unused: delete it");
            locations
                .iter()
                .map(move |location| complaint(location, &message))
        })
        .collect()
}

/// The name of the public item that `item` starts with.
fn defines(item: &str) -> Option<&str> {
    let head = item.lines().next()?;
    let mut words = head.split_whitespace().skip(1).peekable();
    while let Some(word) = words.next() {
        match word {
            "async" | "unsafe" => {}
            "const" if words.peek() == Some(&"fn") => {}
            "fn" | "const" | "static" | "struct" | "enum" | "trait" | "type" => {
                return words.next().map(word_at);
            }
            _ => return None,
        }
    }
    None
}

/// Every file has a header comment, and no test that is ignored without a reason. Clippy denies stubs.
pub fn finished(path: &str, source: &str) -> Vec<Complaint> {
    let mut complaints = Vec::new();
    let header = source
        .lines()
        .find(|line| !line.trim().is_empty() && !line.starts_with("#!["));
    if !header.is_some_and(|line| line.starts_with("//!")) {
        complaints.push(complaint(
            path,
            "must start with a //! comment that describes the module",
        ));
    }
    let code = code_only(source);
    for (at, _) in code.match_indices("#[ignore]") {
        let location = format!("{path}:{}", line_of(&code, at));
        complaints.push(complaint(location, "#[ignore] needs a reason"));
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::locations;

    #[test]
    fn files_have_a_header_and_ignored_tests_a_reason() {
        assert_eq!(finished("core/src/a.rs", "//! Owns a.\nfn f() {}"), vec![]);
        assert_eq!(
            finished("core/src/a.rs", "#![cfg(unix)]\n//! Owns a.\n"),
            vec![]
        );
        assert_eq!(finished("core/src/a.rs", "fn f() {}").len(), 1);
        let ignored = "//! Owns a.\n#[ignore]\nfn f() {}";
        assert_eq!(
            locations(&finished("core/src/a.rs", ignored)),
            ["core/src/a.rs:2"]
        );
    }

    #[test]
    fn unused_public_items_are_found() {
        let sources = |user: &str| {
            let file = "pub const fn one() {}\n/// [`two`]\npub(crate) struct two;";
            [("a.rs", file), ("b.rs", user)].map(|(path, text)| (path.to_owned(), text.to_owned()))
        };
        assert_eq!(used(&sources("fn f() { one(); two }")), vec![]);
        assert_eq!(
            locations(&used(&sources("fn f() { one() } // two"))),
            ["a.rs:3"]
        );
        assert_eq!(locations(&used(&sources("fn f() { two }"))), ["a.rs:1"]);
    }
}
