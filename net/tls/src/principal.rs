//! `ssl.principal.mapping.rules`: turns the subject of a client certificate into a user name.

use regex::bytes::{Captures, Regex, RegexBuilder};

/// The first rule that matches decides.
#[derive(Clone)]
pub(crate) struct MappingRules(Vec<Rule>);

#[derive(Clone)]
enum Rule {
    /// `DEFAULT`: the entire subject.
    Default,
    /// `RULE:pattern/replacement/[LU]`
    Replace {
        /// The pattern, anchored at both ends.
        entire: Regex,
        pattern: Regex,
        replacement: Vec<Fragment>,
        change_case: fn(&str) -> String,
    },
}

#[derive(Clone)]
enum Fragment {
    Literal(char),
    Group(usize),
}

impl Default for MappingRules {
    fn default() -> MappingRules {
        MappingRules(vec![Rule::Default])
    }
}

impl MappingRules {
    pub fn parse(text: &str) -> Result<MappingRules, String> {
        let mut rules = Vec::new();
        let mut rest = text;
        loop {
            rest = rest.trim_start_matches(|c: char| c == ',' || c.is_ascii_whitespace());
            if rest.is_empty() {
                return Ok(MappingRules(rules));
            }
            let invalid =
                || format!("expected DEFAULT or RULE:pattern/replacement/[LU] at `{rest}`");
            let after = if let Some(after) = rest.strip_prefix("DEFAULT") {
                rules.push(Rule::Default);
                after
            } else {
                let (pattern, after) = rest
                    .strip_prefix("RULE:")
                    .and_then(split_at_slash)
                    .ok_or_else(invalid)?;
                let (replacement, after) = split_at_slash(after).ok_or_else(invalid)?;
                let (change_case, after): (fn(&str) -> String, _) = match after.split_at_checked(1)
                {
                    Some(("L", after)) => (str::to_lowercase, after),
                    Some(("U", after)) => (str::to_uppercase, after),
                    _ => (str::to_owned, after),
                };
                let compiled = compile(pattern)?;
                rules.push(Rule::Replace {
                    entire: compile(&format!("^(?:{pattern})$"))?,
                    replacement: parse_replacement(replacement, &compiled)?,
                    pattern: compiled,
                    change_case,
                });
                after
            };
            if !matches!(after.trim_ascii_start().chars().next(), None | Some(',')) {
                return Err(invalid());
            }
            rest = after;
        }
    }

    /// `None` if no rule matches.
    pub fn apply(&self, subject: &str) -> Option<String> {
        for rule in &self.0 {
            match rule {
                Rule::Default => return Some(subject.to_owned()),
                Rule::Replace {
                    entire,
                    pattern,
                    replacement,
                    change_case,
                } if entire.is_match(subject.as_bytes()) => {
                    let name = replace_all(pattern, subject.as_bytes(), replacement);
                    return str::from_utf8(&name).ok().map(change_case);
                }
                Rule::Replace { .. } => {}
            }
        }
        None
    }
}

/// Splits at the first slash that is not escaped.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut characters = text.char_indices();
    loop {
        match characters.next()? {
            (_, '\\') => _ = characters.next(),
            (at, '/') => return Some((&text[..at], &text[at + 1..])),
            _ => {}
        }
    }
}

/// Compiles a Java pattern, whose predefined classes are ASCII.
fn compile(java: &str) -> Result<Regex, String> {
    let mut pattern = String::new();
    let mut characters = java.chars();
    while let Some(character) = characters.next() {
        match (character == '\\').then(|| characters.next()).flatten() {
            None => pattern.push(character),
            Some('d') => pattern.push_str("[[:digit:]]"),
            Some('D') => pattern.push_str("[[:^digit:]]"),
            Some('s') => pattern.push_str("[[:space:]]"),
            Some('S') => pattern.push_str("[[:^space:]]"),
            Some('w') => pattern.push_str("[[:word:]]"),
            Some('W') => pattern.push_str("[[:^word:]]"),
            Some(literal @ ('<' | '>')) => pattern.push(literal),
            Some(escaped) => pattern.extend(['\\', escaped]),
        }
    }
    // `(?i)` and `\b` are ASCII in Java. With Unicode tables, `(?i)k` would also match the Kelvin sign.
    let ignores_case = |group: &str| {
        group
            .chars()
            .take_while(char::is_ascii_alphabetic)
            .any(|flag| flag == 'i')
    };
    let needs_ascii = pattern.split("(?").skip(1).any(ignores_case)
        || pattern.contains(r"\b")
        || pattern.contains(r"\B");
    let build = |unicode| RegexBuilder::new(&pattern).unicode(unicode).build();
    build(!needs_ascii)
        .or_else(|_| build(false))
        .map_err(|error| {
            let error = error.to_string();
            let reason = error
                .lines()
                .last()
                .unwrap_or_default()
                .trim_start_matches("error: ");
            format!("cannot use the pattern `{java}`: {reason}")
        })
}

/// As in Kafka, `$4` is literal text if the pattern has fewer groups.
fn parse_replacement(text: &str, pattern: &Regex) -> Result<Vec<Fragment>, String> {
    let invalid = || {
        format!("the replacement `{text}` has a $ that names no group; write \\$ for a dollar sign")
    };
    let groups = pattern.captures_len();
    let mut fragments = Vec::new();
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        let digit = |next: Option<&char>| Some(next?.to_digit(10)? as usize);
        fragments.push(match (character, digit(characters.peek())) {
            ('\\', _) => Fragment::Literal(characters.next().ok_or_else(invalid)?),
            ('$', Some(first)) if first < groups => {
                let mut group = 0;
                while let Some(longer) = digit(characters.peek()).map(|digit| 10 * group + digit)
                    && longer < groups
                {
                    group = longer;
                    characters.next();
                }
                Fragment::Group(group)
            }
            ('$', Some(_)) if groups > 1 => Fragment::Literal('$'),
            ('$', _) => {
                characters.next_if_eq(&'{').ok_or_else(invalid)?;
                let name = String::from_iter(characters.by_ref().take_while(|c| *c != '}'));
                let group = pattern
                    .capture_names()
                    .position(|known| known == Some(&name));
                Fragment::Group(group.ok_or_else(invalid)?)
            }
            _ => Fragment::Literal(character),
        });
    }
    Ok(fragments)
}

/// Java's `replaceAll`. Unlike Rust's, it also replaces an empty match that directly follows another match.
fn replace_all(pattern: &Regex, subject: &[u8], replacement: &[Fragment]) -> Vec<u8> {
    let mut name = Vec::new();
    let (mut copied, mut from) = (0, 0);
    while from <= subject.len()
        && let Some(captures) = pattern.captures_at(subject, from)
    {
        let found = captures.get_match();
        name.extend(&subject[copied..found.start()]);
        expand(replacement, &captures, &mut name);
        copied = found.end();
        let continuation = subject
            .iter()
            .skip(copied + 1)
            .take_while(|byte| **byte & 0xc0 == 0x80);
        from = if found.is_empty() {
            copied + 1 + continuation.count()
        } else {
            copied
        };
    }
    name.extend(&subject[copied..]);
    name
}

fn expand(replacement: &[Fragment], captures: &Captures<'_>, name: &mut Vec<u8>) {
    for fragment in replacement {
        match fragment {
            Fragment::Literal(character) => name.extend(character.encode_utf8(&mut [0; 4]).bytes()),
            Fragment::Group(group) => name.extend(
                captures
                    .get(*group)
                    .map_or(&[][..], |found| found.as_bytes()),
            ),
        }
    }
}
