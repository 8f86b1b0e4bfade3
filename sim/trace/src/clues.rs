//! The offsets, epochs, ids and words that a violation names, and the decisions that touch them.

use std::collections::BTreeSet;

use trialog_sim_base::{Subject, Violation};

use crate::activity::Activity;
use crate::decision::Decision;
use crate::digest::Relevance;
use crate::event::Event;

/// A number after such a word is compared with a decision's input of the same name.
const NOUNS: [&str; 3] = ["epoch", "producer", "connection"];
/// Words count as the same if they begin with the same letters, as "deletes" and "deletion" do.
const STEM_LEN: usize = 4;
/// Nearly every violation or decision has these, so they connect none.
const COMMON_WORDS: [&str; 20] = [
    "after", "before", "broker", "brokers", "from", "have", "into", "leader", "node", "offset",
    "offsets", "only", "other", "record", "records", "replica", "replicas", "that", "them", "with",
];

#[derive(Clone, Debug)]
pub struct Clues {
    pub offsets: BTreeSet<i64>,
    numbers: BTreeSet<(&'static str, i64)>,
    pub nodes: BTreeSet<i64>,
    message: String,
    stems: BTreeSet<String>,
    activities: BTreeSet<Activity>,
    at_ns: u64,
}

impl Clues {
    pub fn of(violation: &Violation) -> Clues {
        let message = &violation.message;
        let mut offsets = numbers_after(message, "offset");
        // The fault may be on either side of a bound.
        let ends = numbers_after(message, "below");
        offsets.extend(
            ends.into_iter()
                .flat_map(|end| [end.saturating_sub(1), end]),
        );
        let mut numbers = BTreeSet::new();
        for noun in NOUNS {
            let named = numbers_after(message, noun);
            numbers.extend(named.into_iter().map(|number| (noun, number)));
        }
        match violation.subject {
            Subject::Partition(_, Some(affected)) => offsets.extend(affected),
            Subject::Log(_, affected) => offsets.extend(affected),
            Subject::Conn(conn) => {
                numbers.extend(i64::try_from(conn.0).ok().map(|id| ("connection", id)));
            }
            // A committed offset is not one of the group's log.
            Subject::Group(..) => offsets.clear(),
            _ => {}
        }
        let nouns = ["node", "broker", "leader", "follower"].into_iter();
        let mut nodes = BTreeSet::from_iter(nouns.flat_map(|noun| numbers_after(message, noun)));
        nodes.extend(violation.subject.node().map(i64::from));
        Clues {
            offsets,
            numbers,
            nodes,
            message: message.clone(),
            stems: stems(message).collect(),
            activities: Activity::bearing_on(violation),
            at_ns: violation.at,
        }
    }

    /// Whether the decision belongs to a background activity that cannot explain the violation.
    pub fn is_background(&self, decision: &Decision) -> bool {
        (decision.activity).is_some_and(|activity| !self.activities.contains(&activity))
    }

    /// Whether the violation names nodes, but none of these.
    pub fn names_only_others(&self, nodes: impl IntoIterator<Item = i64>) -> bool {
        let mut nodes = nodes.into_iter().peekable();
        !self.nodes.is_empty()
            && nodes.peek().is_some()
            && !nodes.any(|node| self.nodes.contains(&node))
    }

    /// How many significant words of `text` the violation has too.
    pub fn shared_words(&self, text: &str) -> usize {
        stems(text).filter(|stem| self.stems.contains(stem)).count()
    }

    /// Whether the violation names the decision's input `error`.
    pub fn names_error(&self, decision: &Decision) -> bool {
        let error = decision.input("error").and_then(|error| error.as_str());
        error.is_some_and(|error| names_in(&self.message).any(|word| word == error))
    }

    /// Whether the event has the time of the violation. The decisions of a small world have none.
    pub fn is_at_violation(&self, event: &Event) -> bool {
        event.at_ns > 0 && event.at_ns == self.at_ns
    }

    /// Whether the violation names the decision's input `noun`.
    pub fn names(&self, decision: &Decision, noun: &'static str) -> bool {
        let number = decision.number(noun);
        number.is_some_and(|number| self.numbers.contains(&(noun, number)))
    }

    /// For a decision about the violation's subject.
    pub fn relevance(&self, decision: &Decision) -> Relevance {
        if self.offsets.iter().any(|offset| decision.affects(*offset)) {
            Relevance::Offset
        } else if decision.is_alarming() {
            Relevance::History
        } else if NOUNS.into_iter().any(|noun| self.names(decision, noun))
            || (decision.number("offset")).is_some_and(|offset| self.offsets.contains(&offset))
        {
            Relevance::Named
        } else {
            Relevance::Decision
        }
    }
}

/// The beginnings of the significant words of `text`. Abbreviations such as ISR count too.
fn stems(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|c: char| !c.is_ascii_alphabetic());
    let is_abbreviation = |word: &str| word.len() == 3 && word == word.to_ascii_uppercase();
    let words = words.filter(move |word| word.len() >= STEM_LEN || is_abbreviation(word));
    words.filter_map(|word| {
        let word = word.to_ascii_lowercase();
        let stem = word.chars().take(STEM_LEN).collect();
        (!COMMON_WORDS.contains(&word.as_str())).then_some(stem)
    })
}

/// The words of `text` that may name a log, group or transactional id. A word with a dot also
/// counts without its last part, as in `a-0.1f5d-stray` or at the end of a sentence.
pub fn names_in(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c));
    words.flat_map(|word| std::iter::once(word).chain(word.rsplit_once('.').map(|(stem, _)| stem)))
}

/// The numbers that follow `noun` or its plural in `text`, as in `transactions 3 and 4`.
pub fn numbers_after(text: &str, noun: &str) -> BTreeSet<i64> {
    let mut numbers = BTreeSet::new();
    let mut follows = false;
    for word in text
        .split(' ')
        .map(|word| word.trim_end_matches([',', ':', ';']))
    {
        match word.parse() {
            Ok(number) if follows => _ = numbers.insert(number),
            _ => follows = word.trim_end_matches('s') == noun || (follows && word == "and"),
        }
    }
    numbers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_violation_names_its_transactions_and_offsets() {
        let text = "the committed transactions 3 and 14 both copied t-0 offset 7; transaction: 2, of client 80";
        assert_eq!(numbers_after(text, "transaction"), [2, 3, 14].into());
        assert_eq!(numbers_after(text, "offset"), [7].into());
        assert_eq!(
            numbers_after("the transaction at offset 5", "transaction"),
            [].into()
        );
    }
}
