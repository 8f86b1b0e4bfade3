//! Which failures probably have the same cause: those that the same check reports.

use trialog_sim_base::Violation;

/// Later words of a message tend to describe its subject, rather than the check.
const WORDS: usize = 8;

/// An invariant, and the first plain words of the message: no numbers, names or lists.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cause(String);

impl Cause {
    /// The cause of a violation.
    pub fn of(violation: &Violation) -> Cause {
        Cause::new(violation.invariant.name(), &violation.message)
    }

    /// The cause of a violation that is known by the name of its invariant.
    pub fn new(invariant: &str, message: &str) -> Cause {
        let words = message
            .split_whitespace()
            .map(|word| word.trim_end_matches([',', ':', ';', '.']));
        let is_plain = |word: &&str| {
            let is_letters = word.chars().all(|c| c.is_ascii_alphabetic() || c == '_');
            // The location distinguishes panics.
            (word.len() > 2 && is_letters) || word.contains(".rs:")
        };
        let words = Vec::from_iter(words.filter(is_plain).take(WORDS));
        Cause(format!("{invariant}: {}", words.join(" ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_depends_on_the_check_and_not_on_its_subject() {
        let message = "node 1 lacks offset 70 of t1-0, with the ISR [1, 2]";
        let cause = Cause::new("lost", message);
        assert_eq!(
            cause,
            Cause::new(
                "lost",
                "node 3 lacks offset 5 of __consumer_offsets-2, with the ISR [3]"
            )
        );
        assert_ne!(cause, Cause::new("isr", message));
        assert_ne!(
            cause,
            Cause::new("lost", &message.replace("lacks", "truncates"))
        );
    }
}
