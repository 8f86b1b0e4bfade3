//! `server.properties`: the text form of a Java properties file.
//!
//! It interprets no key, except to keep a secret out of an error.

use std::collections::BTreeMap;
use std::fmt;

use super::table::{BROKER, Kind};

/// One key with its value, as the file says it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The line on which it begins, from 1.
    pub line: usize,
    /// The key.
    pub name: String,
    /// The value; empty if there is none.
    pub value: String,
}

/// A line for which the entire file is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Malformed {
    /// The line on which it stands, from 1.
    pub line: usize,
    /// The line, or only its name if its value is a node's secret. `None` for a PEM block.
    text: Option<String>,
}

impl Malformed {
    /// A `\u` without four hexadecimal digits. Java rejects it too.
    fn escape(line: usize, text: &str) -> Malformed {
        let name = text.split(['=', ':', ' ', '\t']).next().unwrap_or_default();
        let mut passwords = BROKER.iter().filter(|row| row.kind == Kind::Password);
        let is_secret = name.ends_with(".url") || passwords.any(|row| name.ends_with(row.name));
        let text = Some(if is_secret { name } else { text }.to_owned());
        Malformed { line, text }
    }

    /// Java takes each further line of such a block for a property's name, which a warning would print.
    fn pem(line: usize) -> Malformed {
        Malformed { line, text: None }
    }

    /// What the line does wrong, without any of its text.
    #[must_use]
    pub fn problem(&self) -> &'static str {
        match self.text {
            Some(_) => "has a malformed \\u escape",
            None => {
                "has only a part of a PEM key or certificate: end each of its lines but the last with a backslash"
            }
        }
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.text {
            Some(text) => write!(
                f,
                "`{text}`: four hexadecimal digits must follow \\u; a backslash itself is written twice"
            ),
            None => write!(f, "which {}", self.problem()),
        }
    }
}

impl std::error::Error for Malformed {}

/// Reads the keys and values of `text`; a key that comes twice has its last value. A text without `=` is a key with an empty value.
///
/// # Errors
/// The first malformed line.
pub fn read(text: &str) -> Result<BTreeMap<String, String>, Malformed> {
    let entries = entries(text)?.into_iter();
    Ok(entries.map(|entry| (entry.name, entry.value)).collect())
}

/// The same with each key's line, in the order of the text.
///
/// # Errors
/// The first malformed line.
pub fn entries(text: &str) -> Result<Vec<Entry>, Malformed> {
    let lines = logical_lines(text).into_iter();
    lines
        .map(|(line, text)| {
            if text.matches("-----BEGIN ").count() != text.matches("-----END ").count() {
                return Err(Malformed::pem(line));
            }
            let (name, value) = entry(&text).ok_or_else(|| Malformed::escape(line, &text))?;
            Ok(Entry { line, name, value })
        })
        .collect()
}

/// Lines without comments and blanks, each with its number, those that end in an odd number of backslashes joined with the next.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let mut lines: Vec<(usize, String)> = Vec::new();
    let mut open = false;
    for (number, line) in (1..).zip(natural_lines(text)) {
        let line = line.trim_start_matches([' ', '\t', '\u{c}']);
        if !open && (line.is_empty() || line.starts_with(['#', '!'])) {
            continue;
        }
        let slashes = line.bytes().rev().take_while(|b| *b == b'\\').count();
        let continues = slashes % 2 == 1;
        let content = if continues {
            &line[..line.len() - 1]
        } else {
            line
        };
        match lines.last_mut() {
            Some((_, last)) if open => last.push_str(content),
            _ => lines.push((number, content.to_owned())),
        }
        open = continues;
    }
    lines
}

/// Splits lines as Java does: at a line feed, a carriage return, or both together.
fn natural_lines(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest?;
        let Some(end) = text.find(['\n', '\r']) else {
            return rest.take();
        };
        let after = &text[end..];
        rest = Some(after.strip_prefix("\r\n").unwrap_or(&after[1..]));
        Some(&text[..end])
    })
}

/// Key and value; `None` for a malformed escape.
fn entry(line: &str) -> Option<(String, String)> {
    let mut escaped = false;
    let end = line.char_indices().find(|(_, c)| {
        let ends = !escaped && matches!(c, '=' | ':' | ' ' | '\t' | '\u{c}');
        escaped = !escaped && *c == '\\';
        ends
    });
    let Some((end, _)) = end else {
        return Some((unescape(line)?, String::new()));
    };
    let blank = [' ', '\t', '\u{c}'];
    let rest = line[end..].trim_start_matches(blank);
    let value = rest
        .strip_prefix(['=', ':'])
        .unwrap_or(rest)
        .trim_start_matches(blank);
    Some((unescape(&line[..end])?, unescape(value)?))
}

/// Builds the text in UTF-16, as Java does, so that two escapes can form one character.
fn unescape(text: &str) -> Option<String> {
    let mut units = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let c = match c {
            '\\' => match chars.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some('u') => {
                    let digits: String = chars.by_ref().take(4).collect();
                    let hexadecimal =
                        digits.len() == 4 && digits.bytes().all(|b| b.is_ascii_hexdigit());
                    let unit = u16::from_str_radix(&digits, 16).ok();
                    units.push(unit.filter(|_| hexadecimal)?);
                    continue;
                }
                Some(other) => other,
                None => break,
            },
            _ => c,
        };
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_java_reads_it() {
        let text = "# comment\n! another\n\nnode.id=1\n  log.dirs = /a,\\\n    /b\nspaced value here\ncolon:x\nkey\\=odd=\\u0041\\tb\nempty=\nnode.id=2\r\n";
        let expected = [
            ("colon", "x"),
            ("empty", ""),
            ("key=odd", "A\tb"),
            ("log.dirs", "/a,/b"),
            ("node.id", "2"),
            ("spaced", "value here"),
        ];
        let expected = expected.map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(read(text), Ok(BTreeMap::from(expected)));
    }

    #[test]
    fn every_end_of_a_line_counts_once() {
        let text = "# one\rnode.id=1\r\n\nlog.dirs=/a,\\\r  /b\r\r\na=b";
        let entry = |line, name: &str, value: &str| Entry {
            line,
            name: name.to_owned(),
            value: value.to_owned(),
        };
        let want = [
            entry(2, "node.id", "1"),
            entry(4, "log.dirs", "/a,/b"),
            entry(7, "a", "b"),
        ];
        assert_eq!(entries(text).as_deref(), Ok(&want[..]));
    }

    #[test]
    fn a_pem_block_must_be_one_value() {
        let key = |[first, second]: [&str; 2]| {
            format!("a=b\nkey=-----BEGIN KEY-----{first}\nc2VjcmV0{second}\n-----END KEY-----\n")
        };
        assert!(read(&key([" \\", " \\"])).is_ok());
        for ends in [["", ""], [" \\", ""], ["", " \\"]] {
            assert_eq!(read(&key(ends)), Err(Malformed::pem(2)));
        }
        let commented = key(["", ""]).replace("key=", "#key=");
        assert_eq!(read(&commented), Err(Malformed::pem(4)));
    }

    #[test]
    fn a_malformed_escape_is_rejected_with_its_line() {
        for line in ["log.dirs=C:\\users\\kafka", "a\\u12=b", "a=\\u+123"] {
            let error = read(&format!("node.id=1\n{line}\n")).expect_err("refused");
            assert_eq!(error.line, 2);
            assert!(
                error.to_string().starts_with(&format!("`{line}`")),
                "{error}"
            );
        }
    }
}
