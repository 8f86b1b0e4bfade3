//! Subscriptions by regular expression: resolves each expression to topics, and refreshes the result.
//!
//! All expressions of a group are resolved together, so that new topics cause one new assignment, not several.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use regex::bytes::{Regex, RegexBuilder};
use trialog_base::acl::{Access, Operation, ResourceType};
use trialog_base::config::Config;
use trialog_base::event::RebalanceReason;
use trialog_metadata::Image;
use trialog_wire::{ErrorCode, Str};

use super::{ConsumerContext, GroupTimer, Timer, re2};
use crate::RequestContext;
use crate::epochs::{Rejection, reject};
use crate::instrumentation::Mark;

/// The maximum length of an expression, in bytes.
const BYTES_MAX: usize = 4096;
/// How many different expressions the members of a group may have.
const EXPRESSIONS_MAX: usize = 100;
/// The maximum size of a compiled expression, in bytes. The longest list of topic names fits. Matching time per byte of a topic name can be
/// proportional to this size.
const COMPILED_BYTES_MAX: usize = 1 << 18;
/// An expression that compiles to more bytes than this counts as large.
const SMALL_BYTES: usize = 1 << 14;
/// The budget of one step: how many topics are matched against a small expression.
const TOPICS_PER_STEP: usize = if cfg!(test) { 100 } else { 1_000 };
/// The cost of matching a topic against a large expression. A small one costs 1.
const LARGE_COST: usize = 20;
/// The cost of compiling an expression, as a number of topics.
const COMPILE_COST: usize = 5;
/// The minimum time between refreshes that new topics cause, in milliseconds.
const REFRESH_AFTER_MS: i64 = 10_000;
/// The delay between two steps, which lets other work run.
const PAUSE: Duration = Duration::from_millis(1);

/// The expressions of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Expressions {
    all: BTreeMap<Str, Expression>,
    /// No topic has changed since the last full refresh began. Not persistent.
    are_topics_known: bool,
    /// The resolution in progress. Not persistent.
    search: Option<Search>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Expression {
    /// The number of members that subscribe with this expression. Derived from the members.
    members: usize,
    resolved: Option<Resolved>,
}

/// The topics that an expression matched.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Resolved {
    /// The topic names, sorted.
    pub(super) topics: Arc<[Str]>,
    /// The offset of the metadata image that was used.
    pub(super) version: i64,
    /// The time of the resolution, in milliseconds since 1970.
    pub(super) timestamp: i64,
}

/// A resolution in progress: a scan of all topics for each of several expressions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Search {
    /// The principal and address of the member whose heartbeat began the search. As in Kafka, only topics that it may describe match.
    user: Str,
    address: Str,
    /// The expressions that remain. The last one is in progress.
    left: Vec<Str>,
    /// The last topic that the expression in progress was matched against.
    after: Str,
    /// The topics that the expression in progress has matched so far.
    topics: Vec<Str>,
    version: i64,
    timestamp: i64,
    found: Vec<(Str, Resolved)>,
}

impl Expressions {
    /// The topics of the expression's last resolution; empty if it is unresolved.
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

    /// The resolved expressions, with their topics.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Str, &Resolved)> {
        let all = self.all.iter();
        all.filter_map(|(text, entry)| Some((text, entry.resolved.as_ref()?)))
    }

    /// The resolved expressions that no member uses any more.
    pub(super) fn abandoned(&self) -> Vec<Str> {
        let abandoned = self.all.iter().filter(|(_, entry)| entry.members == 0);
        abandoned.map(|(text, _)| text.clone()).collect()
    }

    pub(super) fn add_member(&mut self, expression: &Str) {
        if !expression.is_empty() {
            self.all.entry(expression.clone()).or_default().members += 1;
        }
    }

    pub(super) fn remove_member(&mut self, expression: &Str) {
        if let Some(entry) = self.all.get_mut(expression) {
            entry.members -= 1;
            if entry.members == 0 && entry.resolved.is_none() {
                self.all.remove(expression);
            }
        }
    }

    /// Sets an expression's topics from a record. Returns its previous topics.
    pub(super) fn set(&mut self, expression: &Str, resolved: Option<Resolved>) -> Arc<[Str]> {
        let known = self.all.get_key_value(expression);
        let text = known.map_or_else(|| expression.detached(), |(text, _)| text.clone());
        let entry = self.all.entry(text).or_default();
        let before = std::mem::replace(&mut entry.resolved, resolved);
        if entry.members == 0 && entry.resolved.is_none() {
            self.all.remove(expression);
        }
        before.map(|before| before.topics).unwrap_or_default()
    }

    pub(super) fn note_new_topics(&mut self) {
        self.are_topics_known = false;
    }

    /// Checks that the expression is valid and within the limits.
    pub(super) fn check(&self, expression: &str) -> Result<(), Rejection> {
        if expression.is_empty() || self.all.contains_key(expression) {
            return Ok(());
        }
        let invalid = |message: String| reject(ErrorCode::INVALID_REGULAR_EXPRESSION, message);
        if self.all.len() >= EXPRESSIONS_MAX {
            let message = format!(
                "The members of this group have {EXPRESSIONS_MAX} different regular expressions: more are not allowed."
            );
            return Err(invalid(message));
        }
        if expression.len() > BYTES_MAX {
            let message = format!("A regular expression may have {BYTES_MAX} bytes at most.");
            return Err(invalid(message));
        }
        compile(expression).map(drop).map_err(invalid)
    }

    /// Starts a search if one is due, and returns whether it did. It covers the unresolved expressions, or all of them if topics have changed
    /// or `refresh_ms` have passed.
    fn begin(
        &mut self,
        request_ctx: &RequestContext,
        image: &Image,
        now: i64,
        refresh_ms: i64,
    ) -> bool {
        if self.all.is_empty() || self.search.is_some() {
            return false;
        }
        let oldest = self.iter().map(|(_, resolved)| resolved.timestamp).min();
        // A clock that was set back must not keep new topics from the group.
        let is_older = |than: i64| {
            oldest.is_none_or(|oldest| !(0..than).contains(&now.saturating_sub(oldest)))
        };
        let is_due = is_older(refresh_ms) || (!self.are_topics_known && is_older(REFRESH_AFTER_MS));
        let all = self.all.iter().filter(|(_, entry)| entry.members > 0);
        let left = all.filter(|(_, entry)| is_due || entry.resolved.is_none());
        let left: Vec<Str> = left.map(|(text, _)| text.clone()).collect();
        if left.is_empty() {
            return false;
        }
        self.are_topics_known |= is_due;
        self.search = Some(Search {
            user: request_ctx.user.clone(),
            address: request_ctx
                .client_host
                .trim_start_matches('/')
                .to_owned()
                .into(),
            left,
            version: image.offset.0,
            timestamp: now,
            ..Search::default()
        });
        true
    }

    /// Runs one step of the search. Returns the results once it is complete.
    fn resume(&mut self, config: &Config, image: &Image) -> Option<Vec<(Str, Resolved)>> {
        let search = self.search.as_mut()?;
        let access = Access::new(config, Some(&image.acls), &search.user, &search.address);
        let mut budget = TOPICS_PER_STEP;
        while budget > 0
            && let Some(expression) = search.left.last()
        {
            // The expression was validated when a member subscribed with it.
            let compiled = compile(expression).ok();
            let cost = cost(expression);
            let max = (budget / cost).max(1);
            let mut scanned = 0;
            let after = search.after.clone();
            for topic in image.topics.after(&after).take(max) {
                scanned += 1;
                search.after = topic.name.clone();
                let matches = |regex: &Regex| regex.is_match(topic.name.as_bytes());
                if compiled.as_ref().is_some_and(matches)
                    && access.allows(Operation::Describe, ResourceType::Topic, &topic.name)
                {
                    search.topics.push(topic.name.clone());
                }
            }
            if scanned == max {
                return None;
            }
            budget = budget.saturating_sub((scanned + COMPILE_COST) * cost);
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

impl ConsumerContext<'_, '_> {
    /// Resolves the group's expressions if that is due. Returns true if their topics changed within this call. With many topics, or without
    /// `at_once`, the search continues on a timer, and bumps the group epoch itself if the topics changed.
    pub(super) fn resolve_if_due(&mut self, request_ctx: &RequestContext, at_once: bool) -> bool {
        let refresh_ms = self.ctx.config.group_consumer_regex_refresh_interval_ms();
        let now = self.ctx.now.wall.0;
        let group = &mut *self.group;
        if !group
            .expressions
            .begin(request_ctx, self.ctx.image, now, refresh_ms)
        {
            return false;
        }
        if at_once {
            return self.resolve();
        }
        self.resolve_later();
        false
    }

    fn resolve_later(&mut self) {
        let group = self.name.clone();
        let timer = GroupTimer::Consumer(Timer::Resolve { group });
        self.timers.set(timer, self.ctx.now.mono + PAUSE);
    }

    /// Runs the next step of a search that did not fit in one.
    pub(super) fn resume_resolving(&mut self) {
        if self.resolve() {
            self.bump_epoch(RebalanceReason::TopicsChanged, None);
        }
    }

    fn resolve(&mut self) -> bool {
        let group = &mut *self.group;
        // The timer may be left from an earlier group of this name.
        if group.expressions.search.is_none() {
            return false;
        }
        let Some(found) = group.expressions.resume(self.ctx.config, self.ctx.image) else {
            self.resolve_later();
            return false;
        };
        let mut changed = false;
        for (expression, resolved) in found {
            let group = &*self.group;
            let entry = group.expressions.all.get(&expression);
            if entry.is_some_and(|entry| entry.members > 0) {
                let differs = *group.expressions.topics(&expression) != *resolved.topics;
                if differs && group.expressions.is_resolved(&expression) {
                    self.ctx.mark(Mark::RegexMatchesChanged);
                }
                changed |= differs;
                self.put_expression(&expression, Some(&resolved));
            }
        }
        changed
    }
}

/// Compiles an expression that must match an entire topic name. The syntax is RE2's, as in Apache Kafka.
pub fn compile(expression: &str) -> Result<Regex, String> {
    let expression = re2::translate(expression);
    let build = |text: &str| {
        build(text, COMPILED_BYTES_MAX).map_err(|error| {
            let error = error.to_string();
            let message = error.lines().last().unwrap_or_default();
            let message = message.trim_start_matches("error: ");
            format!("Invalid regular expression: {message}.")
        })
    };
    // Compile it alone first: the enclosing group could otherwise balance its unmatched parentheses.
    build(&expression)?;
    build(&format!(r"\A(?:{expression})\z"))
}

fn build(text: &str, bytes_max: usize) -> Result<Regex, regex::Error> {
    let mut builder = RegexBuilder::new(text);
    builder.unicode(false).octal(true);
    builder.size_limit(bytes_max).build()
}

/// The cost of matching one topic name. A short expression can be large: `(.{0,40}){40}`.
fn cost(expression: &str) -> usize {
    match build(&re2::translate(expression), SMALL_BYTES) {
        Ok(_) => 1,
        Err(_) => LARGE_COST,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expression_must_match_the_entire_name() {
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
    fn the_syntax_is_that_of_re2() {
        for (expression, matching, other) in [
            (r"[\w-.]+", "a-b.c", "a+b"),
            (r"[a-c-e]", "-", "d"),
            (r"[+--]", "-", "."),
            (r"[]a]", "]", "b"),
            (r"[[a]", "[", "b"),
            (r"[a&&b]", "a", "c"),
            (r"[^[:digit:]-]", "a", "-"),
            (r"[a-zä-ü]", "b", "B"),
            (r"[\x41-\x{43}-E]", "-", "D"),
            (r"\p{Lu}\pL\p{Nd}", "Ab1", "ab1"),
            (r"[\p{L}\p{M}\pP]+", "a.b_c-d", "a1"),
            (r"\P{L}\p{^N}\P{^Pd}\PM", "1a-x", "aa-x"),
            (r"\pS\p{Po}\p{Ps}\p{Pe}\p{Common}", "^.[]1", "^.[]a"),
            (r"a{2}{x}{,1}", "aa{x}{,1}", "aa{x}"),
            (r"\<a\>", "<a>", "a"),
        ] {
            let regex = compile(expression).unwrap();
            let matches = [matching, other].map(|name| regex.is_match(name.as_bytes()));
            assert_eq!(matches, [true, false], "{expression}");
        }
        for invalid in [
            "[",
            "[^",
            "[a-",
            r"\",
            r"\p",
            r"\pä",
            r"\p{L",
            r"\p{Alpha}",
            r"\xä",
        ] {
            assert!(compile(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn invalid_and_oversized_expressions_are_rejected_quickly() {
        for (expression, message) in [
            ("a)(b", "unopened group"),
            ("(a", "unclosed group"),
            ("*", "repetition operator missing expression"),
            ("((a{1000}){1000}){1000}", "exceeds size limit"),
            // This one would need a third of a second per topic name.
            ("(.{0,90}){90}", "exceeds size limit"),
        ] {
            let error = compile(expression).unwrap_err();
            assert!(error.contains(message), "{expression}: {error}");
        }
        let long = "a".repeat(BYTES_MAX + 1);
        assert!(Expressions::default().check(&long).is_err());
    }
}
