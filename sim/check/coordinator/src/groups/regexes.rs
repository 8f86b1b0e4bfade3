//! The model of subscriptions by regular expression. The coordinator chooses when to resolve one; the result must be right and timely.
//!
//! Simulated members use only alternatives of names, each with an optional `.*` at the end. A name may be quoted with `\Q` and `\E`.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::time::Instant;
use trialog_sim_base::text::plain;
use trialog_wire::wire::Str;

use super::context::Context;

/// Kafka's `REGEX_BATCH_REFRESH_MIN_INTERVAL_MS`: new topics may be ignored for so long.
const REFRESH_INTERVAL_MS: i64 = 10_000;
/// The coordinator may defer a resolution to a timer of one millisecond.
const DEFERRAL_MS: i64 = 1;

#[derive(Clone, Debug, Default)]
pub(super) struct Regexes {
    /// The topics of each expression, and the wall-clock time of its resolution.
    resolved: BTreeMap<Str, (BTreeSet<Str>, i64)>,
    /// A heartbeat left an outdated result, so the coordinator must have a timer that is due by this time.
    pub due: Option<Instant>,
}

impl Regexes {
    pub(super) fn topics(&self, regex: &Str) -> Option<&BTreeSet<Str>> {
        self.resolved.get(regex).map(|(topics, _)| topics)
    }

    /// Forgets the expressions that no member uses.
    pub(super) fn retain(&mut self, used: &BTreeSet<Str>) {
        self.resolved.retain(|regex, _| used.contains(regex));
    }

    /// Adopts the expressions that the coordinator resolved in this operation. Returns whether the topics of any expression changed.
    pub(super) fn adopt(&mut self, cx: &mut Context) -> bool {
        let mut changed = false;
        for (regex, topics) in cx.resolved_regexes() {
            if topics != matching(cx, &regex) {
                cx.invalid_choice = Some(format!(
                    "the regular expression {regex} was resolved to {}",
                    plain(&topics)
                ));
            }
            let before = self.resolved.insert(regex, (topics.clone(), cx.now.wall.0));
            changed |= before.unwrap_or_default().0 != topics;
        }
        changed
    }

    /// After a heartbeat, each expression must be current or recently resolved, or its resolution must be scheduled.
    pub(super) fn expect_refresh(&mut self, cx: &Context, used: &BTreeSet<Str>) {
        let is_outdated = |regex: &Str| match self.resolved.get(regex) {
            Some((topics, at_ms)) => {
                cx.now.wall.0 - at_ms >= REFRESH_INTERVAL_MS && *topics != matching(cx, regex)
            }
            None => true,
        };
        if used.iter().any(is_outdated) {
            self.due.get_or_insert(cx.after(DEFERRAL_MS));
        }
    }
}

pub(super) fn is_valid(regex: &str) -> bool {
    let depth = regex.chars().try_fold(0_usize, |depth, c| match c {
        '(' => Some(depth + 1),
        ')' => depth.checked_sub(1),
        _ => Some(depth),
    });
    depth == Some(0)
}

fn matching(cx: &Context, regex: &str) -> BTreeSet<Str> {
    let literal = |text: &str| text.replace(r"\Q", "").replace(r"\E", "");
    let matches = |name: &&Str| {
        regex
            .split('|')
            .any(|pattern| match pattern.strip_suffix(".*") {
                Some(prefix) => name.starts_with(&literal(prefix)),
                None => name.as_str() == literal(pattern),
            })
    };
    cx.image
        .topics
        .iter()
        .map(|topic| &topic.name)
        .filter(matches)
        .cloned()
        .collect()
}
