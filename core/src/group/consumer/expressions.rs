//! Subscriptions by regular expression: which topics each matches, and when somebody looks again.
//!
//! All expressions of a group are looked at together, so that new topics lead to one new assignment, not to several.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use regex::bytes::{Regex, RegexBuilder};

use super::{GroupTimer, Timer};
use crate::acl::{Access, Operation, ResourceType};
use crate::config::Config;
use crate::event::RebalanceReason;
use crate::group::{Asked, Groups, Turn};
use crate::metadata::Image;
use crate::wire::{ErrorCode, Str};

use super::admission::{Refused, refuse};

/// The longest expression that a member may have, in bytes.
const BYTES_MAX: usize = 4096;
/// How many different expressions the members of a group may have.
const EXPRESSIONS_MAX: usize = 100;
/// The memory of a compiled expression, in bytes: the longest list of names fits. Each byte of a topic's name may cost as much time.
const COMPILED_BYTES_MAX: usize = 1 << 18;
/// A compiled expression above this is a large one.
const SMALL_BYTES: usize = 1 << 14;
/// How many topics are held against a small expression in one step.
const TOPICS_A_STEP: usize = if cfg!(test) { 100 } else { 1_000 };
/// One topic and a large expression count as so many and a small one.
const LARGE: usize = 20;
/// To compile an expression counts as so many topics.
const COMPILING: usize = 5;
/// How long the topics of all expressions stand at least, in milliseconds.
const REFRESH_AFTER_MS: i64 = 10_000;
/// Until the next step: others go on meanwhile.
const PAUSE: Duration = Duration::from_millis(1);

/// The expressions of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Expressions {
    all: BTreeMap<Str, Expression>,
    /// All topics of the metadata have been looked at, and none is new since. Not persistent.
    are_topics_known: bool,
    /// Under way. Not persistent.
    search: Option<Search>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Expression {
    /// How many members have it: follows from them.
    members: usize,
    resolved: Option<Resolved>,
}

/// The topics that an expression matched.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Resolved {
    /// Names, in order.
    pub(super) topics: Arc<[Str]>,
    /// The offset of the metadata.
    pub(super) version: i64,
    /// When, in milliseconds of the wall clock.
    pub(super) timestamp: i64,
}

/// A walk through all topics for each of some expressions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Search {
    /// The principal and address of the member whose heartbeat began the search. As in Kafka, only topics that it may describe match.
    user: Str,
    address: Str,
    /// Those to come; the last one is in work.
    left: Vec<Str>,
    /// The last topic that the one in work was held against.
    after: Str,
    /// What it matched.
    topics: Vec<Str>,
    version: i64,
    timestamp: i64,
    found: Vec<(Str, Resolved)>,
}

impl Expressions {
    /// The topics that an expression matches, as far as anybody looked.
    pub(super) fn topics(&self, expression: &str) -> &[Str] {
        let resolved = self.resolved(expression);
        resolved.map_or(&[], |resolved| &resolved.topics)
    }

    pub(super) fn is_resolved(&self, expression: &str) -> bool {
        self.resolved(expression).is_some()
    }

    fn resolved(&self, expression: &str) -> Option<&Resolved> {
        self.all.get(expression)?.resolved.as_ref()
    }

    /// Those that were resolved, with their topics.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Str, &Resolved)> {
        let all = self.all.iter();
        all.filter_map(|(text, own)| Some((text, own.resolved.as_ref()?)))
    }

    /// Those that were resolved and that no member has any more.
    pub(super) fn abandoned(&self) -> Vec<Str> {
        let abandoned = self.all.iter().filter(|(_, own)| own.members == 0);
        abandoned.map(|(text, _)| text.clone()).collect()
    }

    pub(super) fn add_member(&mut self, expression: &Str) {
        if !expression.is_empty() {
            self.all.entry(expression.clone()).or_default().members += 1;
        }
    }

    pub(super) fn remove_member(&mut self, expression: &Str) {
        if let Some(own) = self.all.get_mut(expression) {
            own.members -= 1;
            if own.members == 0 && own.resolved.is_none() {
                self.all.remove(expression);
            }
        }
    }

    /// The topics of an expression as a record has them. Returns what it had before.
    pub(super) fn set(&mut self, expression: &Str, resolved: Option<Resolved>) -> Arc<[Str]> {
        let known = self.all.get_key_value(expression);
        let text = known.map_or_else(|| expression.detached(), |(text, _)| text.clone());
        let own = self.all.entry(text).or_default();
        let before = std::mem::replace(&mut own.resolved, resolved);
        if own.members == 0 && own.resolved.is_none() {
            self.all.remove(expression);
        }
        before.map(|before| before.topics).unwrap_or_default()
    }

    pub(super) fn note_new_topics(&mut self) {
        self.are_topics_known = false;
    }

    /// May a member have this expression?
    pub(super) fn check(&self, expression: &str) -> Result<(), Refused> {
        if expression.is_empty() || self.all.contains_key(expression) {
            return Ok(());
        }
        let invalid = |why: String| refuse(ErrorCode::INVALID_REGULAR_EXPRESSION, why);
        if self.all.len() >= EXPRESSIONS_MAX {
            let why = format!(
                "The members of this group have {EXPRESSIONS_MAX} different regular expressions: more are not allowed."
            );
            return Err(invalid(why));
        }
        if expression.len() > BYTES_MAX {
            let why = format!("A regular expression may have {BYTES_MAX} bytes at most.");
            return Err(invalid(why));
        }
        compile(expression).map(drop).map_err(invalid)
    }

    /// Begins to look through the topics if that is due: for expressions that nobody has looked up yet, and for all of them when topics
    /// are new or `refresh_ms` have passed.
    fn begin(&mut self, asked: &Asked, image: &Image, now: i64, refresh_ms: i64) -> bool {
        if self.all.is_empty() || self.search.is_some() {
            return false;
        }
        let oldest = self.iter().map(|(_, resolved)| resolved.timestamp).min();
        // A clock that was set back must not keep new topics from the group.
        let is_older = |than: i64| oldest.is_none_or(|oldest| !(0..than).contains(&(now - oldest)));
        let is_due = is_older(refresh_ms) || (!self.are_topics_known && is_older(REFRESH_AFTER_MS));
        let all = self.all.iter().filter(|(_, own)| own.members > 0);
        let left = all.filter(|(_, own)| is_due || own.resolved.is_none());
        let left: Vec<Str> = left.map(|(text, _)| text.clone()).collect();
        if left.is_empty() {
            return false;
        }
        self.are_topics_known |= is_due;
        self.search = Some(Search {
            user: asked.user.clone(),
            address: asked.client_host.trim_start_matches('/').to_owned().into(),
            left,
            version: image.offset.0,
            timestamp: now,
            ..Search::default()
        });
        true
    }

    /// Looks at some more topics. What was found, when everything was looked at.
    fn go_on(&mut self, config: &Config, image: &Image) -> Option<Vec<(Str, Resolved)>> {
        let search = self.search.as_mut()?;
        let access = Access::new(config, Some(&image.acls), &search.user, &search.address);
        let mut budget = TOPICS_A_STEP;
        while budget > 0
            && let Some(expression) = search.left.last()
        {
            // It was compiled when a member came with it.
            let compiled = compile(expression).ok();
            let cost = cost(expression);
            let most = (budget / cost).max(1);
            let mut looked = 0;
            let after = search.after.clone();
            for topic in image.topics.after(&after).take(most) {
                looked += 1;
                search.after = topic.name.clone();
                let matches = |own: &Regex| own.is_match(topic.name.as_bytes());
                if compiled.as_ref().is_some_and(matches)
                    && access.allows(Operation::Describe, ResourceType::Topic, &topic.name)
                {
                    search.topics.push(topic.name.clone());
                }
            }
            if looked == most {
                return None;
            }
            budget = budget.saturating_sub((looked + COMPILING) * cost);
            let resolved = Resolved {
                topics: std::mem::take(&mut search.topics).into(),
                version: search.version,
                timestamp: search.timestamp,
            };
            search.after = Str::EMPTY;
            let expression = search.left.pop().unwrap_or(Str::EMPTY);
            search.found.push((expression, resolved));
        }
        if !search.left.is_empty() {
            return None;
        }
        self.search.take().map(|search| search.found)
    }
}

impl Groups {
    /// Looks up what the group's expressions match, if that is due. True if the group has other topics by that. With many topics the rest is
    /// done later, and without `at_once` all of it: then the group's epoch is bumped in the end.
    pub(super) fn resolve_if_due(
        &mut self,
        turn: &mut Turn,
        asked: &Asked,
        name: &Str,
        at_once: bool,
    ) -> bool {
        let refresh_ms = turn.config.int("group.consumer.regex.refresh.interval.ms");
        let now = turn.now.wall.0;
        let Some(group) = self.consumer_group_mut(name) else {
            return false;
        };
        if !group.expressions.begin(asked, turn.image, now, refresh_ms) {
            return false;
        }
        if at_once {
            return self.resolve(turn, name);
        }
        self.resolve_later(turn, name);
        false
    }

    fn resolve_later(&mut self, turn: &Turn, name: &Str) {
        if let Some((group, _)) = self.groups.get_key_value(name) {
            let group = group.clone();
            let timer = GroupTimer::Consumer(Timer::Resolve { group });
            self.timers.set(timer, turn.now.mono + PAUSE);
        }
    }

    /// The next step of a long search.
    pub(super) fn go_on_resolving(&mut self, turn: &mut Turn, name: &Str) {
        if self.resolve(turn, name) {
            self.bump_epoch(turn, name, RebalanceReason::TopicsChanged, None);
        }
    }

    fn resolve(&mut self, turn: &mut Turn, name: &Str) -> bool {
        let Some(group) = self.consumer_group_mut(name) else {
            return false;
        };
        // The timer may be left from an earlier group of this name.
        if group.expressions.search.is_none() {
            return false;
        }
        let Some(found) = group.expressions.go_on(turn.config, turn.image) else {
            self.resolve_later(turn, name);
            return false;
        };
        let mut changed = false;
        for (expression, resolved) in found {
            let Some(group) = self.consumer_group(name) else {
                return false;
            };
            let own = group.expressions.all.get(&expression);
            if own.is_some_and(|own| own.members > 0) {
                changed |= *group.expressions.topics(&expression) != *resolved.topics;
                self.put_expression(turn, name, &expression, Some(&resolved));
            }
        }
        changed
    }
}

/// An expression that matches whole names of topics. Its syntax is that of RE2, as in Apache Kafka; `\p{…}` has no meaning here, as
/// topics have ASCII names.
pub(crate) fn compile(expression: &str) -> Result<Regex, String> {
    let expression = unquoted(expression);
    let build = |text: &str| {
        build(text, COMPILED_BYTES_MAX).map_err(|error| {
            let error = error.to_string();
            let why = error.lines().last().unwrap_or_default();
            let why = why.trim_start_matches("error: ");
            format!("Invalid regular expression: {why}.")
        })
    };
    // On its own first: the group around it must not close what it leaves open.
    build(&expression)?;
    build(&format!(r"\A(?:{expression})\z"))
}

fn build(text: &str, bytes_max: usize) -> Result<Regex, regex::Error> {
    let mut builder = RegexBuilder::new(text);
    builder.unicode(false).size_limit(bytes_max).build()
}

/// What it costs to hold a topic's name against an expression. A short one may be large: `(.{0,40}){40}`.
fn cost(expression: &str) -> usize {
    match build(&unquoted(expression), SMALL_BYTES) {
        Ok(_) => 1,
        Err(_) => LARGE,
    }
}

/// RE2 takes what stands between `\Q` and `\E` as it is.
fn unquoted(expression: &str) -> String {
    let mut text = String::with_capacity(expression.len());
    let mut rest = expression;
    while let Some(at) = rest.find('\\') {
        text.push_str(&rest[..at]);
        rest = &rest[at..];
        if let Some(quoted) = rest.strip_prefix(r"\Q") {
            let (quoted, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            text.push_str(&regex::escape(quoted));
            rest = after;
        } else {
            let escape: String = rest.chars().take(2).collect();
            text.push_str(&escape);
            rest = &rest[escape.len()..];
        }
    }
    text.push_str(rest);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expression_matches_whole_names() {
        let matches =
            |expression: &str, name: &str| compile(expression).unwrap().is_match(name.as_bytes());
        assert!(matches("a|ab", "ab"));
        assert!(!matches("a", "ab"));
        assert!(matches(r"orders-\d+", "orders-17"));
        assert!(matches(r"\Qa.b\E.*", "a.bc"));
        assert!(!matches(r"\Qa.b\E.*", "axbc"));
        assert!(matches(r"a\\?\.b", "a.b"));
        assert!(matches("(?i)ORDERS", "orders"));
        let names: Vec<String> = (1000..1409).map(|n| format!("{n}-{n}")).collect();
        assert!(matches(&names.join("|"), "1400-1400"), "a long list");
    }

    #[test]
    fn what_is_no_expression_or_too_much_is_refused_quickly() {
        for (expression, why) in [
            ("a)(b", "unopened group"),
            ("(a", "unclosed group"),
            ("*", "repetition operator missing expression"),
            ("((a{1000}){1000}){1000}", "exceeds size limit"),
            // One name of a topic would take this one a third of a second.
            ("(.{0,90}){90}", "exceeds size limit"),
        ] {
            let error = compile(expression).unwrap_err();
            assert!(error.contains(why), "{expression}: {error}");
        }
        let long = "a".repeat(BYTES_MAX + 1);
        assert!(Expressions::default().check(&long).is_err());
    }
}
