//! Finds patterns in the plaintext of a call, however the reads have split it.
//!
//! A pattern is literal text. It ignores case, and does not match inside a longer word, so `COMMIT`
//! is neither in `READ COMMITTED` nor in `autocommit`. The run learns only which of the known
//! patterns a call has: those that the user has named, and a fixed list of verbs. So a plan or a
//! report that shows a pattern reveals nothing of a payload.

use regex::bytes::{Match, Regex, RegexBuilder};

const PATTERN_BYTES_MAX: usize = 200;
/// A verb counts only this close to the start of a call. Later ones are more likely data.
const VERB_OFFSET_MAX: usize = 256;
/// The verbs of SQL, HTTP and Redis that change state. None comes after one that it extends.
const WRITING_VERBS: [&str; 19] = [
    "COMMIT", "INSERT", "UPDATE", "DELETE", "MERGE", "UPSERT", "POST", "PUT", "PATCH", "EXEC",
    "SET", "HSET", "INCRBY", "INCR", "LPUSH", "RPUSH", "SADD", "XADD", "PUBLISH",
];
const READING_VERBS: [&str; 5] = ["SELECT", "GET", "ROLLBACK", "MULTI", "BEGIN"];

#[derive(Debug)]
pub struct Patterns {
    named: Vec<(String, Regex)>,
    verbs: Regex,
}

/// The progress through one call.
#[derive(Debug, Default)]
pub struct Scan {
    /// The last bytes, in which a match may have begun.
    tail: Vec<u8>,
    /// The number of bytes before `tail`.
    skipped: usize,
}

/// Rejects a pattern that the proxy cannot look for.
///
/// # Errors
/// It is blank or too long.
pub fn validate_pattern(text: &str) -> Result<(), String> {
    if text.trim().is_empty() || text.len() > PATTERN_BYTES_MAX {
        return Err(format!(
            "expected a text of 1 to {PATTERN_BYTES_MAX} bytes, such as COMMIT"
        ));
    }
    Ok(())
}

pub fn is_verb(pattern: &str) -> bool {
    WRITING_VERBS.contains(&pattern) || is_reading_verb(pattern)
}

pub fn is_reading_verb(pattern: &str) -> bool {
    READING_VERBS.contains(&pattern)
}

impl Default for Patterns {
    fn default() -> Patterns {
        let verbs = [&WRITING_VERBS[..], &READING_VERBS].concat();
        Patterns {
            named: Vec::new(),
            verbs: ignoring_case(&verbs.join("|")),
        }
    }
}

impl Patterns {
    pub fn add(&mut self, text: &str) {
        let mut named = self.named.iter();
        if !named.any(|(known, _)| known.eq_ignore_ascii_case(text)) {
            let escaped = String::from_iter(text.bytes().map(|byte| format!("\\x{byte:02x}")));
            self.named.push((text.to_owned(), ignoring_case(&escaped)));
        }
    }

    /// The patterns that end in this chunk of a call. The one that describes it best is the first.
    pub fn find(&self, scan: &mut Scan, chunk: &[u8]) -> Vec<String> {
        let text = [&scan.tail, chunk].concat();
        let is_new = |found: &Match<'_>| found.end() > scan.tail.len() && is_word(&text, found);
        let named = self
            .named
            .iter()
            .filter(|(_, regex)| regex.find_iter(&text).any(|found| is_new(&found)));
        let mut patterns = Vec::from_iter(named.map(|(pattern, _)| pattern.clone()));

        let head = &text[..text.len().min(VERB_OFFSET_MAX.saturating_sub(scan.skipped))];
        let verbs = self.verbs.find_iter(head).filter(is_new);
        patterns.extend(verbs.map(|verb| String::from_utf8_lossy(verb.as_bytes()).to_uppercase()));
        // Some drivers send it together with the transaction's first statement.
        patterns.sort_by_key(|pattern| pattern == "BEGIN");

        let skipped = text.len().saturating_sub(PATTERN_BYTES_MAX + 2);
        scan.tail = text[skipped..].to_vec();
        scan.skipped = scan.skipped.saturating_add(skipped);
        patterns
    }
}

fn ignoring_case(regex: &str) -> Regex {
    let mut builder = RegexBuilder::new(regex);
    let regex = builder.unicode(false).case_insensitive(true).build();
    regex.expect("it has only literals")
}

/// A single letter before the match does not count: in a binary protocol, it may be a length.
fn is_word(text: &[u8], found: &Match<'_>) -> bool {
    let is_letter = |byte: &u8| byte.is_ascii_alphabetic() || *byte == b'_';
    let are_letters = |bytes: Option<&[u8]>| bytes.is_some_and(|bytes| bytes.iter().all(is_letter));
    let start = found.start().checked_sub(2);
    !are_letters(start.and_then(|start| text.get(start..=found.start())))
        && !are_letters(text.get(found.end() - 1..=found.end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(chunks: &[&[u8]]) -> Vec<String> {
        let (mut patterns, mut scan) = (Patterns::default(), Scan::default());
        patterns.add("post /Charge");
        let chunks = chunks.iter();
        Vec::from_iter(chunks.flat_map(|chunk| patterns.find(&mut scan, chunk)))
    }

    #[test]
    fn a_pattern_is_found_wherever_the_reads_split_it() {
        let call = [&[b' '; 1000][..], b"POST /charge HTTP/1.1"].concat();
        for split in 0..call.len() {
            assert_eq!(found(&[&call[..split], &call[split..]]), ["post /Charge"]);
        }
        assert_eq!(found(&[b"Q\0\0\0\x0bco", b"mm", b"it\0"]), ["COMMIT"]);
    }

    #[test]
    fn a_pattern_is_no_part_of_a_longer_word() {
        assert_eq!(found(&[b"BEGIN READ COMMITTED"]), ["BEGIN"]);
        assert_eq!(found(&[b"show auto", b"commit"]), [""; 0]);
        assert_eq!(found(&[b"POST /charges"]), ["POST"]);
        assert_eq!(found(&[b"BEGIN\0Q\0\0\0Ainsert into"]), ["INSERT", "BEGIN"]);
    }
}
