//! Chooses topics or groups by name.

use std::str::FromStr;

use regex::bytes::{Regex, RegexBuilder};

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
