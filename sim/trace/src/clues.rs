//! The offsets, epochs and ids that a violation names, and the decisions that touch them.

use std::collections::BTreeSet;

use trialog_sim_base::{Subject, Violation};

use crate::decision::Decision;
use crate::digest::Relevance;

/// A number after such a word is compared with a decision's input of the same name.
const NOUNS: [&str; 3] = ["epoch", "producer", "connection"];

#[derive(Clone, Debug)]
pub struct Clues {
    pub offsets: BTreeSet<i64>,
    numbers: BTreeSet<(&'static str, i64)>,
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
            Subject::Conn(conn) => {
                numbers.extend(i64::try_from(conn.0).ok().map(|id| ("connection", id)));
            }
            // A committed offset is not one of the group's log.
            Subject::Group(..) => offsets.clear(),
            _ => {}
        }
        Clues { offsets, numbers }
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
        } else if NOUNS.into_iter().any(|noun| self.names(decision, noun)) {
            Relevance::Named
        } else {
            Relevance::Decision
        }
    }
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
