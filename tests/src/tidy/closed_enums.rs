//! A match over an enum of the I/O boundary names every variant.
//!
//! Patterns are compared as text: no arm may have a wildcard at a position where another arm has such a variant.

use super::code::{at_depth_zero, closing, code_only, is_word, line_of, without_tests};
use super::{Complaint, complaint};

/// The enums that allow no wildcard, at any depth of a pattern.
const CLOSED: &[&str] = &["Input", "Effect", "DiskOp"];
/// The result of a disk operation, which allows no wildcard at the top level only. Inside a `Result`, a caller matches the one
/// variant that its operation returns.
const CLOSED_AT_TOP_LEVEL: &str = "DiskDone";

/// A match over the enums of the boundary names every variant.
pub fn closed_enums(path: &str, source: &str) -> Vec<Complaint> {
    // A test double handles only the variants that its test needs.
    if path.contains("/tests/") || path.ends_with("/tests.rs") {
        return Vec::new();
    }
    let code = code_only(source);
    let code = without_tests(&code);
    let mut complaints = Vec::new();
    for (at, _) in code.match_indices("match ") {
        if code[..at].ends_with(|c| is_word(c) || c == '.') {
            continue;
        }
        let Some(body) = match_body(&code[at..]) else {
            continue;
        };
        let arms = arms(body);
        let mut positions = Vec::new();
        for arm in &arms {
            find_closed(arm.pattern, &mut Vec::new(), &mut positions);
        }
        let is_catch_all = |arm: &Arm| {
            !arm.guarded
                && positions
                    .iter()
                    .any(|position| matches_any(arm.pattern, position))
        };
        if arms.iter().any(is_catch_all) {
            complaints.push(complaint(
                format!("{path}:{}", line_of(code, at)),
                "a match over an enum of the boundary has a catch-all arm: name every variant",
            ));
        }
    }
    complaints
}

/// The text between the braces of the match that starts here.
fn match_body(text: &str) -> Option<&str> {
    let open = at_depth_zero(&text[..at_depth_zero(text, ";").unwrap_or(text.len())], "{")?;
    let close = closing(&text[open..])?;
    Some(&text[open + 1..open + close])
}

struct Arm<'a> {
    pattern: &'a str,
    guarded: bool,
}

fn arms(body: &str) -> Vec<Arm<'_>> {
    let mut arms = Vec::new();
    let mut rest = body;
    while let Some(arrow) = at_depth_zero(rest, "=>") {
        let (pattern, guarded) = match rest[..arrow].split_once(" if ") {
            Some((pattern, _)) => (pattern, true),
            None => (&rest[..arrow], false),
        };
        arms.push(Arm { pattern, guarded });
        let after = rest[arrow + 2..].trim_start();
        rest = if after.starts_with('{') {
            let Some(close) = closing(after) else { break };
            after[close + 1..].trim_start().trim_start_matches(',')
        } else {
            let Some(comma) = at_depth_zero(after, ",") else {
                break;
            };
            &after[comma + 1..]
        };
    }
    arms
}

/// A path into a pattern. Each step is a head and one of its parts: a field's name or a tuple index.
type Position<'a> = Vec<(&'a str, String)>;

/// One alternative of a pattern: its head (`Some`, nothing for a tuple) and its parts.
struct Pattern<'a> {
    head: &'a str,
    parts: Vec<(String, &'a str)>,
    /// It ends with `..`: parts are left out.
    open: bool,
}

impl Pattern<'_> {
    fn is_wildcard(&self) -> bool {
        let binds = |c: char| c.is_lowercase() || c == '_';
        self.parts.is_empty()
            && !self.open
            && self.head.starts_with(binds)
            && self.head.chars().all(is_word)
    }

    fn is_variant_of(&self, name: &str) -> bool {
        self.head.rsplit("::").nth(1) == Some(name)
    }
}

/// The alternatives of a pattern.
fn alternatives(pattern: &str) -> Vec<Pattern<'_>> {
    let all = split(pattern, "|").into_iter().map(str::trim);
    all.filter(|alternative| !alternative.is_empty())
        .map(parse)
        .collect()
}

fn parse(pattern: &str) -> Pattern<'_> {
    let mut text = pattern;
    for before in ["&", "ref ", "mut ", "box "] {
        text = text.strip_prefix(before).unwrap_or(text).trim_start();
    }
    if let Some(at) = at_depth_zero(text, "@") {
        text = text[at + 1..].trim_start();
    }
    let opens = text.find(['(', '{', '[']).unwrap_or(text.len());
    let (head, inside) = (text[..opens].trim(), &text[opens..]);
    let inside = match closing(inside) {
        Some(close) => &inside[1..close],
        None => "",
    };
    let (mut parts, mut open) = (Vec::new(), false);
    let written = split(inside, ",").into_iter().map(str::trim);
    for (nth, part) in written.filter(|part| !part.is_empty()).enumerate() {
        let named = at_depth_zero(part, ":").filter(|at| !part[*at..].starts_with("::"));
        match named {
            _ if part == ".." => open = true,
            Some(at) => parts.push((part[..at].trim().to_owned(), part[at + 1..].trim())),
            None if text[opens..].starts_with('{') => parts.push((part.to_owned(), part)),
            None => parts.push((nth.to_string(), part)),
        }
    }
    Pattern { head, parts, open }
}

fn split<'a>(text: &'a str, by: &str) -> Vec<&'a str> {
    let (mut rest, mut parts) = (text, Vec::new());
    while let Some(at) = at_depth_zero(rest, by) {
        parts.push(&rest[..at]);
        rest = &rest[at + by.len()..];
    }
    parts.push(rest);
    parts
}

/// Collects the positions at which a pattern has a variant of a closed enum.
fn find_closed<'a>(pattern: &'a str, position: &mut Position<'a>, found: &mut Vec<Position<'a>>) {
    for alternative in alternatives(pattern) {
        let is_top_level = position.is_empty() && alternative.is_variant_of(CLOSED_AT_TOP_LEVEL);
        if is_top_level || CLOSED.iter().any(|name| alternative.is_variant_of(name)) {
            found.push(position.clone());
        }
        for (name, part) in alternative.parts {
            position.push((alternative.head, name));
            find_closed(part, position, found);
            position.pop();
        }
    }
}

/// Whether a pattern matches any value at `position`.
fn matches_any(pattern: &str, position: &[(&str, String)]) -> bool {
    alternatives(pattern).iter().any(|alternative| {
        let Some(((head, name), deeper)) = position.split_first() else {
            return alternative.is_wildcard();
        };
        let part = alternative.parts.iter().find(|(part, _)| part == name);
        let has_same_head = alternative.head == *head;
        alternative.is_wildcard()
            || has_same_head && part.map_or(alternative.open, |(_, part)| matches_any(part, deeper))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complaints(arms: &str) -> usize {
        let source = format!("fn f() {{ match it {{ {arms} }} }}");
        closed_enums("net/src/a.rs", &source).len()
    }

    #[test]
    fn boundary_matches_name_every_variant() {
        let block = "Input::A { x } => g(x), Input::B => { if x { h() } } _ => {}";
        assert_eq!(complaints(block), 1);
        assert_eq!(complaints("io::Effect::A => 1, other => 2"), 1);
        assert_eq!(complaints("DiskDone::Done => 1, _ => 2"), 1);
        assert_eq!(complaints("Effect::A(x) if x > 1 => 1, _ => 2"), 1);
        let guarded = "Effect::A(x) if x > 1 => 1, Effect::A(_) | Effect::B => 2";
        assert_eq!(complaints(guarded), 0);
        assert_eq!(complaints("1 => Input::A, _ => Input::B"), 0);
        let nested = "Effect::A => match n { 1 => 2, _ => 3 }, Effect::B => 4";
        assert_eq!(complaints(nested), 0);
        assert_eq!(complaints("x if x > 1 => 1, Effect::A => 2"), 0);
    }

    #[test]
    fn a_nested_variant_is_checked_at_its_position() {
        assert_eq!(
            complaints("Some(Input::A) => 1, Some(_) => 2, None => 3"),
            1
        );
        assert_eq!(complaints("Some(Input::A) => 1, _ => 2"), 1);
        assert_eq!(complaints("Some(Input::A | Input::B) => 1, None => 2"), 0);
        assert_eq!(complaints("Ok(Input::A(_)) => 1, Err(_) => 2"), 0);
        assert_eq!(complaints("(1, Effect::A) => 1, (_, Effect::B) => 2"), 0);
        assert_eq!(complaints("(1, Effect::A) => 1, (2, rest) => 2"), 1);
        assert_eq!(
            complaints("At { op: DiskOp::A, .. } => 1, At { .. } => 2"),
            1
        );
        assert_eq!(complaints("At { op: DiskOp::A } => 1, At { op } => 2"), 1);
        assert_eq!(
            complaints("Ok(DiskDone::A) => 1, Ok(_) => 2, Err(_) => 3"),
            0
        );
    }
}
