//! Chooses topics or groups by name.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::literal::Extractor;

/// No ACL names a topic that ends with this.
const UNUSED_SUFFIX: &str = "0.trialog-probe";
/// A pattern that spells out more or longer names counts as their prefixes.
const NAMES_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 249;

/// The names that one ACL can match. As text, it is a [`Pattern`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Names {
    /// All that begin with this.
    Prefixed(String),
    /// Only this one.
    Exactly(String),
}

impl Names {
    /// One of them, which no narrower ACL matches.
    #[must_use]
    pub fn example(&self) -> String {
        match self {
            Names::Prefixed(prefix) => format!("{prefix}{UNUSED_SUFFIX}"),
            Names::Exactly(name) => name.clone(),
        }
    }

    /// Whether it has all names of `other`.
    #[must_use]
    pub fn contains(&self, other: &Names) -> bool {
        let (Names::Prefixed(start) | Names::Exactly(start)) = other;
        match self {
            Names::Prefixed(prefix) => start.starts_with(prefix),
            Names::Exactly(_) => self == other,
        }
    }
}

impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Names::Prefixed(prefix) => write!(f, "{prefix}.*"),
            Names::Exactly(name) => f.write_str(name),
        }
    }
}

/// A regular expression that must match an entire name.
#[derive(Clone, Debug)]
pub struct Pattern {
    regex: Regex,
    text: String,
}

impl Pattern {
    /// Whether it matches all of `name`.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        self.regex.is_match(name.as_bytes())
    }

    /// Names and prefixes that have all its matches. A lone dot, as in `audit.eu`, counts as a dot.
    fn bounds(&self) -> Vec<Names> {
        let mut text = String::new();
        for (at, character) in self.text.char_indices() {
            let is_lone_dot = character == '.'
                && !text.ends_with('\\')
                && !self.text[at + 1..].starts_with(['*', '+', '?', '{']);
            text.extend(is_lone_dot.then_some('\\'));
            text.push(character);
        }
        let parsed = ParserBuilder::new()
            .unicode(false)
            .utf8(false)
            .build()
            .parse(&text);
        let mut extractor = Extractor::new();
        extractor
            .limit_total(NAMES_MAX)
            .limit_literal_len(NAME_BYTES_MAX);
        let prefixes = parsed.ok().map(|parsed| extractor.extract(&parsed));
        let Some(literals) = prefixes.as_ref().and_then(|prefixes| prefixes.literals()) else {
            return vec![Names::Prefixed(String::new())];
        };
        let bounds = literals.iter().map(|literal| {
            let start = String::from_utf8_lossy(literal.as_bytes()).into_owned();
            if literal.is_exact() {
                Names::Exactly(start)
            } else {
                Names::Prefixed(start)
            }
        });
        bounds.collect()
    }
}

impl FromStr for Pattern {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Pattern, &'static str> {
        let compile = |text: &str| RegexBuilder::new(text).unicode(false).build();
        // Alone, the text shows that it does not close the group around it.
        let regex = compile(text).and_then(|_| compile(&format!("^(?:{text})$")));
        regex
            .map(|regex| Pattern {
                regex,
                text: text.to_owned(),
            })
            .map_err(|_| "expected a regular expression, such as 'orders|payments-.*'")
    }
}

/// A set of names. The default has all.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// If there are any, a name must match one of these.
    pub include: Vec<Pattern>,
    /// A name must match none of these.
    pub exclude: Vec<Pattern>,
}

impl Selection {
    /// Whether `name` is selected.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        let matches = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches(name));
        (self.include.is_empty() || matches(&self.include)) && !matches(&self.exclude)
    }

    /// The names and prefixes that it may select: its own, and those of `acls` within them.
    #[must_use]
    pub fn candidates(&self, acls: Vec<Names>) -> BTreeSet<Names> {
        let mut bounds = BTreeSet::from_iter(self.include.iter().flat_map(Pattern::bounds));
        bounds.extend(
            self.include
                .is_empty()
                .then(|| Names::Prefixed(String::new())),
        );
        let is_within = |names: &Names| bounds.iter().any(|bound| bound.contains(names));
        let mut candidates = BTreeSet::from_iter(acls.into_iter().filter(is_within));
        candidates.extend(bounds);
        candidates.retain(|names| match names {
            Names::Exactly(name) => !name.is_empty() && self.has(name),
            // An exclusion that happens to match one example does not exclude the whole prefix.
            Names::Prefixed(prefix) => {
                let examples = [
                    names.example(),
                    format!("{prefix}a"),
                    format!("{prefix}Z_9"),
                ];
                let is_excluded = |name| self.exclude.iter().any(|pattern| pattern.matches(name));
                !examples.iter().map(String::as_str).all(is_excluded)
            }
        });
        candidates
    }

    /// The selected names that the patterns spell out, as in `billing|audit.eu`.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let alternatives = self
            .include
            .iter()
            .flat_map(|pattern| pattern.text.split('|'));
        let names = alternatives.map(|text| text.replace("\\.", "."));
        let is_name =
            |name: &String| !name.is_empty() && !name.contains(['*', '+', '?', '(', '[', '\\']);
        names
            .filter(|name| is_name(name) && self.has(name))
            .collect()
    }
}

#[cfg(test)]
mod tests;
