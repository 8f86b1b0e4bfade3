//! Checks that committed text is up to date with the source that it is derived from.
//!
//! The checks are pure functions: `tests/tests/repository/tidy.rs` reads the files. The wire types are generated at build time, so they
//! need no check.

use std::collections::BTreeSet;

use crate::tidy::{Complaint, complaint};

/// Reports the first line at which the committed text differs from the expected text.
pub fn fresh(path: &str, committed: &str, expected: &str) -> Vec<Complaint> {
    if committed == expected {
        return Vec::new();
    }
    let same = committed
        .lines()
        .zip(expected.lines())
        .take_while(|(a, b)| a == b)
        .count();
    let line = expected.lines().nth(same).unwrap_or("the end");
    vec![complaint(
        format!("{path}:{}", same + 1),
        format!("is out of date: it must read {line}"),
    )]
}

/// Every `module/file` that the code map names exists, relative to the repository's root or to a package's sources.
pub fn names_on_the_map(map: &str, files: &BTreeSet<String>) -> Vec<Complaint> {
    let exists = |name: &str| {
        let (first, rest) = name.split_once('/').unwrap_or((name, ""));
        let is = |path: &str| {
            let inside = format!("{}/", path.trim_end_matches('/'));
            files.iter().any(|file| {
                file == path || *file == format!("{path}.rs") || file.starts_with(&inside)
            })
        };
        let roots = ["", "core/src/", "core/base/src/", "core/partition/src/"];
        roots.iter().any(|root| is(&format!("{root}{name}")))
            || is(&format!("core/{first}/src/{rest}"))
            || name
                .match_indices('/')
                .any(|(at, _)| is(&format!("{}/src{}", &name[..at], &name[at..])))
    };
    let is_name = |text: &str| {
        let is_name_char = |c: char| c.is_ascii_lowercase() || "_/.".contains(c);
        text.contains('/') && text.chars().all(is_name_char)
    };
    let mut complaints = Vec::new();
    for (number, line) in map.lines().enumerate() {
        let quoted = line.split('`').skip(1).step_by(2);
        for name in quoted.filter(|text| is_name(text) && !exists(text)) {
            let location = format!("ARCHITECTURE.md:{}", number + 1);
            complaints.push(complaint(
                location,
                format!("names {name}, which does not exist"),
            ));
        }
    }
    complaints
}

/// Formats a schema: one space between words, two spaces per level, and one empty line before each message.
pub fn schema(committed: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    // A comment at the margin belongs to the message below it.
    let mut above = 0;
    for line in committed.lines() {
        let depth = line.len() - line.trim_start().len();
        let words = line.split_whitespace().collect::<Vec<_>>().join(" ");
        let is_comment = words.starts_with('#');
        if words.is_empty() {
            above = 0;
            continue;
        }
        if depth == 0 && above == 0 && !lines.is_empty() {
            lines.push(String::new());
        }
        above = if depth == 0 && is_comment { 1 } else { 0 };
        lines.push(match is_comment {
            true => line.trim_end().to_owned(),
            false => format!("{}{words}", " ".repeat(depth.next_multiple_of(2))),
        });
    }
    lines.iter().map(|line| format!("{line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn locations(complaints: &[Complaint]) -> Vec<&str> {
        complaints.iter().map(|c| c.location.as_str()).collect()
    }

    #[test]
    fn a_text_that_differs_is_out_of_date() {
        assert_eq!(fresh("a.txt", "1\n2\n", "1\n2\n"), vec![]);
        assert_eq!(locations(&fresh("a.txt", "1\n2\n", "1\n3\n")), ["a.txt:2"]);
        assert_eq!(locations(&fresh("a.txt", "1\n", "1\n3\n")), ["a.txt:2"]);
    }

    #[test]
    fn paths_on_the_map_exist() {
        let files = [
            "core/log/src/recovery.rs",
            "sim/src/check/mod.rs",
            "tests/run",
        ];
        let files = files.map(String::from).into();
        let check = |map: &str| names_on_the_map(map, &files).len();
        assert_eq!(
            check("`log/recovery`, `sim/check`, `core/log/src/`, `tests/run`, `a -> b/c`"),
            0
        );
        assert_eq!(check("`log/durability` and `sim/recovery`"), 2);
    }

    #[test]
    fn schemas_are_formatted() {
        let formatted =
            "# Topics.\n\n# One of them.\nrequest A api 1\n  a: int8\n\nresponse A api 1\n";
        assert_eq!(schema(formatted), formatted);
        let unformatted =
            "# Topics.\n\n\n# One of them.\nrequest A  api 1\n  a:   int8 \nresponse A api 1\n";
        assert_eq!(schema(unformatted), formatted);
    }
}
