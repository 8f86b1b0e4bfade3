//! Names and comments use the terms that a Kafka or Rust engineer would search for.
//!
//! String literals are not checked. To keep a released JSON field or flag, spell it in its `serde` or `arg` attribute.

use std::collections::BTreeSet;

use super::code::{closing, code_and_comments, code_only, is_word, line_of};
use super::{Complaint, complaint};

/// Words to avoid, separated by spaces, and their replacement.
type Glossary = &'static [(&'static str, &'static str)];

/// Rejected in comments, and as part of a name.
const EVERYWHERE: Glossary = &[
    ("ambush", "targeted fault"),
    ("anew", "again, reload or recreate"),
    ("asker askers", "client or caller"),
    ("dice", "draws"),
    ("mend mends mended mending", "fix or repair"),
    ("patience", "timeout"),
    ("rots rotted rotten", "corrupt"),
    ("somebody nobody whoever whom", "the actual subject"),
    ("story stories", "scenario"),
    ("tale tales", "failure trace"),
];

/// Rejected as part of a name. A comment may use them in their ordinary sense.
const IN_NAMES: Glossary = &[
    ("answer answers answered answering unanswered", "response"),
    ("ask asks asked asking", "request"),
    ("calm", "fault-free"),
    ("door doors", "entry point"),
    ("facts", "result"),
    ("fate", "outcome"),
    ("go_on goes_on", "resume"),
    ("handed", "applied"),
    ("happened", "event"),
    ("hear hears heard unheard", "receive"),
    ("hunt", "search"),
    ("judge judges judged", "check"),
    ("life lives", "incarnation"),
    ("modern", "consumer protocol"),
    ("party", "endpoint"),
    ("piece pieces", "chunk"),
    ("refuse refuses refused refusing refusal refusals", "reject"),
    ("room rooms", "component or free space"),
    ("rot", "corruption"),
    ("sight", "view"),
    ("strike strikes struck", "inject"),
    ("tell tells telling told untold", "report, return or notify"),
    ("turn", "context"),
    ("wanted", "requested"),
];

/// Rejected as a complete name only: `power_cut` and `at_least` are fine.
const AS_NAMES: Glossary = &[
    ("about About", "subject"),
    ("cut Cut", "truncate, power loss or isolate"),
    ("least", "min"),
    ("own Own", "the value's real name"),
    ("place places Place", "index, position or reservation"),
    ("Tp", "TopicPartition"),
    ("whole Whole", "intact or complete"),
];

/// Terms of the operating system and `std`, which may be part of any name.
const STANDARD_TERMS: &[&str] = &["connection_refused"];

/// The blocks that declare released names. Commands and reports use those names, so they cannot change.
const RELEASED_BLOCKS: &[&str] = &["mutants! {", "marks! {", "catalogue! {", "enum Invariant {"];

/// Checks the names of `files`, given as paths and contents, the identifiers and comments of Rust sources, and the comments of
/// scenarios.
pub fn vocabulary(files: &[(String, String)]) -> Vec<Complaint> {
    // Grows by each name that passes, because most names occur many times.
    let mut accepted = released_names(files);
    let mut complaints = Vec::new();
    for (path, text) in files {
        complaints.extend(check_name(path).map(|message| complaint(path, message)));
        let mut report = |line: usize, message: String| {
            complaints.push(complaint(format!("{path}:{line}"), message));
        };
        if path.ends_with(".rs") {
            let (code, comments) = code_and_comments(text);
            for (line, number) in code.lines().zip(1..) {
                for name in identifiers(line) {
                    if accepted.contains(name) {
                        continue;
                    }
                    if let Some(message) = check_name(name) {
                        report(number, message);
                    } else {
                        accepted.insert(name.to_owned());
                    }
                }
            }
            for (at, comment) in comments {
                if let Some(message) = check_comment(&comment) {
                    report(line_of(&code, at), message);
                }
            }
        } else if path.starts_with("tests/scenarios/") {
            let comments = text
                .lines()
                .zip(1..)
                .filter(|(line, _)| line.starts_with('#'));
            for (comment, number) in comments {
                if let Some(message) = check_comment(comment) {
                    report(number, message);
                }
            }
        }
    }
    complaints
}

fn released_names(files: &[(String, String)]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (path, source) in files {
        for start in RELEASED_BLOCKS {
            if !path.ends_with(".rs") || !source.contains(start) {
                continue;
            }
            let code = code_only(source);
            for (at, _) in code.match_indices(start) {
                let block = &code[at + start.len() - 1..];
                let block = &block[..closing(block).unwrap_or(0)];
                names.extend(identifiers(block).map(str::to_owned));
            }
        }
    }
    names
}

fn identifiers(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c| !is_word(c)).filter(|word| !word.is_empty())
}

/// The first word of `glossary` that `is_used` accepts, with its replacement.
fn find(glossary: Glossary, is_used: impl Fn(&str) -> bool) -> Option<String> {
    glossary.iter().find_map(|(words, replacement)| {
        let word = words.split(' ').find(|word| is_used(word))?;
        Some(format!("instead of \"{word}\", write {replacement}"))
    })
}

/// Checks an identifier or a path.
fn check_name(name: &str) -> Option<String> {
    let mut words = format!("_{}_", snake_case(name));
    for term in STANDARD_TERMS {
        words = words.replace(term, "");
    }
    let has = |word: &str| {
        let mut found = words.match_indices(word);
        found.any(|(at, _)| words[..at].ends_with('_') && words[at + word.len()..].starts_with('_'))
    };
    let advice = find(AS_NAMES, |word| {
        name.split(['/', '.']).any(|part| part == word)
    })
    .or_else(|| find(EVERYWHERE, has))
    .or_else(|| find(IN_NAMES, has))?;
    Some(format!("{name}: {advice}"))
}

fn check_comment(comment: &str) -> Option<String> {
    let comment = comment.to_lowercase();
    let words: BTreeSet<&str> = identifiers(&comment).collect();
    find(EVERYWHERE, |word| words.contains(word))
}

/// The words of a name in lower case, separated by underscores. Digits and punctuation separate words too.
fn snake_case(name: &str) -> String {
    let mut words = String::new();
    let mut follows_lowercase = false;
    for c in name.chars() {
        if c.is_uppercase() && follows_lowercase || !c.is_alphabetic() {
            words.push('_');
        }
        if c.is_alphabetic() {
            words.push(c.to_ascii_lowercase());
        }
        follows_lowercase = c.is_lowercase();
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(files: &[(&str, &str)]) -> Vec<String> {
        let files = files
            .iter()
            .map(|(path, text)| (path.to_string(), text.to_string()));
        let complaints = vocabulary(&Vec::from_iter(files)).into_iter();
        Vec::from_iter(complaints.map(|c| format!("{}: {}", c.location, c.message)))
    }

    #[test]
    fn identifiers_are_checked_word_by_word() {
        assert_eq!(
            check(&[("a.rs", "\nstruct FetchAsk;")]),
            ["a.rs:2: FetchAsk: instead of \"ask\", write request"]
        );
        for bad in ["MAX_PATIENCE", "go_on_reading", "told2", "own", "Tp"] {
            assert_eq!(check(&[("a.rs", bad)]).len(), 1, "{bad}");
        }
        let good = "task return rotate power_cut at_least own_id tp go_online ConnectionRefused";
        assert_eq!(check(&[("a.rs", good)]), [""; 0]);
    }

    #[test]
    fn file_names_are_checked() {
        let files = ["a/stop_without_room.txt", "a/place.rs", "a/in_place.rs"];
        let complaints = check(&files.map(|path| (path, "")));
        assert_eq!(complaints.len(), 2, "{complaints:?}");
    }

    #[test]
    fn comments_are_checked_and_literals_are_not() {
        let source = "// It asks for history.\nf(\"// nobody told\"); // Nobody waits.\n/* mend */";
        assert_eq!(
            check(&[
                ("a.rs", source),
                ("tests/scenarios/a.txt", "rotten\n# A story.")
            ]),
            [
                "a.rs:2: instead of \"nobody\", write the actual subject",
                "a.rs:3: instead of \"mend\", write fix or repair",
                "tests/scenarios/a.txt:2: instead of \"story\", write scenario",
            ]
        );
    }

    #[test]
    fn released_names_are_allowed_in_every_file() {
        let user = ("a.rs", "Mutant::TellLogEnd");
        assert_eq!(check(&[user]).len(), 1);
        let declared = ("b.rs", "mutants! { TellLogEnd = 1 }\nstruct Told;");
        assert_eq!(
            check(&[user, declared]),
            ["b.rs:2: Told: instead of \"told\", write report, return or notify"]
        );
    }
}
