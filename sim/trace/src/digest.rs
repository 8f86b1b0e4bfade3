//! Fits the explanation of any world into a fixed number of lines, and folds its repetitions.
//!
//! Each [`Relevance`] has a queue that works back from the violation, and takes a new kind of entry
//! before it repeats one. The queues share the lines by fixed ratios, so a hundred pre-votes hide
//! neither an earlier commit nor a fault.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;

/// Commands add up to four lines, such as the verdict and the replay command. That makes 60.
const LINES_MAX: usize = 56;
/// Longer lines are wrapped.
const COLUMNS: usize = 140;
const INDENT: usize = 14;
/// The rest of a longer entry is left out.
const ENTRY_LINES_MAX: usize = 6;
/// One actor's earlier decisions or messages of a kind are folded even if lines are free.
const REPEATS_MAX: usize = 3;
/// An entry about a node that the violation does not name counts as so many kinds further away.
const OTHER_NODE_DISTANCE: usize = 6;

/// How an entry relates to the violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relevance {
    /// The violation, and the acknowledgement that it breaks.
    Essential,
    /// One of the few decisions that have most in common with the violation.
    Suspect,
    /// A coordinator's requests and responses. They need each other, so they are kept without gaps.
    Dialogue,
    /// A decision about an offset that the violation names.
    Offset,
    /// A decision or message about anything else that it names, such as an epoch or a client.
    Named,
    /// A step that changes the subject's contents, or an action of a small world.
    History,
    /// Any other decision about the subject.
    Decision,
    /// A change of roles or settings.
    Change,
    Fault,
    Context,
    /// A decision that the run takes all the time, and that concerns no offset of the violation.
    Routine,
    /// It only counts as a repetition.
    Folded,
}

/// An event that an explanation may show.
#[derive(Clone, Debug)]
pub struct Entry {
    pub relevance: Relevance,
    /// How many events of the run are like it, if that is known. A rare one comes first.
    pub count: usize,
    /// The violation names nodes, and the entry concerns none of them.
    pub is_of_other_node: bool,
    /// An entry repeats another if both have the same actor and kind.
    pub actor: String,
    pub kind: String,
    /// The line before wrapping, with its time.
    pub text: String,
}

impl Entry {
    /// A line that is always shown, and repeats no other.
    pub fn essential(text: String) -> Entry {
        Entry {
            relevance: Relevance::Essential,
            count: 1,
            is_of_other_node: false,
            actor: String::new(),
            kind: text.clone(),
            text,
        }
    }
}

impl Relevance {
    /// Its queue gets one turn in so many.
    fn stride(self) -> usize {
        match self {
            Relevance::Essential | Relevance::Suspect => 0,
            Relevance::Dialogue => 1,
            Relevance::Offset | Relevance::History | Relevance::Decision => 2,
            Relevance::Named | Relevance::Change => 3,
            Relevance::Fault => 4,
            Relevance::Context | Relevance::Folded => 5,
            Relevance::Routine => 8,
        }
    }

    /// How many entries of one kind, from all actors, may be shown.
    fn kind_max(self) -> usize {
        match self {
            Relevance::Routine => 1,
            Relevance::Offset | Relevance::Context => REPEATS_MAX,
            _ => usize::MAX,
        }
    }

    fn repeats_max(self) -> usize {
        match self {
            Relevance::Folded => 0,
            Relevance::Offset | Relevance::Named | Relevance::Decision => REPEATS_MAX,
            _ => usize::MAX,
        }
    }
}

/// The preface, the heading, the `outline`, and the most relevant of `entries`, which are in order of time.
/// `events` counts all events of the subject, including those without an entry.
pub fn digest(
    preface: Option<&str>,
    subject: &str,
    events: usize,
    outline: &[String],
    entries: &[Entry],
) -> Vec<String> {
    let mut lines = preface.map(clipped).unwrap_or_default();
    let mut counts: BTreeMap<(&String, &String), usize> = BTreeMap::new();
    let ordinals = Vec::from_iter(
        entries
            .iter()
            .map(|entry| count(&mut counts, (&entry.actor, &entry.kind))),
    );
    let mut shown = BTreeSet::new();
    for index in by_priority(entries) {
        shown.insert(index);
        // The heading takes one more line.
        if lines.len() + outline.len() + render(entries, &ordinals, &shown).len() >= LINES_MAX {
            shown.remove(&index);
            break;
        }
    }
    lines.push(heading(subject, events.saturating_sub(shown.len())));
    lines.extend_from_slice(outline);
    lines.extend(render(entries, &ordinals, &shown));
    lines
}

pub fn heading(subject: &str, omitted: usize) -> String {
    format!("What happened to {subject}; {omitted} other events omitted:")
}

/// The words of `text` that have no digit. They are the same in all its repetitions.
pub fn kind_of(text: &str) -> String {
    let words = text.split_whitespace();
    Vec::from_iter(words.filter(|word| !word.contains(|c: char| c.is_ascii_digit()))).join(" ")
}

/// Continues a long text on indented lines.
pub fn wrap(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < COLUMNS => {
                line.push(' ');
                line.push_str(word);
            }
            Some(_) => lines.push(" ".repeat(INDENT) + word),
            None => lines.push(word.to_owned()),
        }
    }
    lines
}

fn clipped(text: &str) -> Vec<String> {
    let mut lines = wrap(text);
    if lines.len() > ENTRY_LINES_MAX {
        lines.truncate(ENTRY_LINES_MAX);
        lines[ENTRY_LINES_MAX - 1].push_str(" …");
    }
    lines
}

/// Counts `key`, and returns how often it was counted before.
fn count<K: Ord>(counts: &mut BTreeMap<K, usize>, key: K) -> usize {
    let total = counts.entry(key).or_default();
    *total += 1;
    *total - 1
}

/// The indexes of the entries that may be shown, the most relevant first.
fn by_priority(entries: &[Entry]) -> Vec<usize> {
    let mut turns = Vec::new();
    for relevance in set_of(entries.iter().map(|entry| entry.relevance)) {
        for (position, index) in queue(entries, relevance).into_iter().enumerate() {
            turns.push((position * relevance.stride(), relevance, index));
        }
    }
    turns.sort_unstable();
    turns.into_iter().map(|(_, _, index)| index).collect()
}

/// Orders the entries of one relevance by their distance from the violation. That counts the kinds
/// in between instead of the entries, and grows with each repetition, most with the actor's own.
/// It also grows with the logarithm of an entry's `count`.
fn queue(entries: &[Entry], relevance: Relevance) -> Vec<usize> {
    let indexes = (0..entries.len())
        .rev()
        .filter(|index| entries[*index].relevance == relevance);
    if relevance == Relevance::Dialogue {
        return indexes.collect();
    }
    let (mut kinds, mut of_actors) = (BTreeMap::new(), BTreeMap::new());
    let mut ranked = Vec::new();
    for index in indexes {
        let Entry { actor, kind, .. } = &entries[index];
        let repeats = count(&mut of_actors, (actor, kind));
        if repeats < relevance.repeats_max() {
            let of_kind = count(&mut kinds, kind);
            if of_kind < relevance.kind_max() {
                let frequency = entries[index].count.max(1).ilog2() as usize;
                let remoteness = OTHER_NODE_DISTANCE * usize::from(entries[index].is_of_other_node);
                let distance = kinds.len() + 2 * of_kind + 4 * repeats + 4 * frequency + remoteness;
                ranked.push((distance, Reverse(index)));
            }
        }
    }
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, index)| index.0).collect()
}

/// `ordinals` has, for each entry, the number of earlier ones that it repeats.
fn render(entries: &[Entry], ordinals: &[usize], shown: &BTreeSet<usize>) -> Vec<String> {
    let mut covered = BTreeMap::new();
    let mut lines = Vec::new();
    for &index in shown {
        let entry = &entries[index];
        let previous = covered.insert((&entry.actor, &entry.kind), ordinals[index] + 1);
        let folded = ordinals[index] - previous.unwrap_or(0);
        if folded == 0 || entry.relevance == Relevance::Dialogue {
            lines.extend(clipped(&entry.text));
        } else {
            lines.extend(clipped(&format!("{} [+{folded} earlier]", entry.text)));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(relevance: Relevance, text: &str) -> Entry {
        Entry {
            relevance,
            count: 1,
            is_of_other_node: false,
            actor: "node 1".to_owned(),
            kind: kind_of(text),
            text: text.to_owned(),
        }
    }

    #[test]
    fn repetitions_are_folded_and_hide_no_earlier_decision() {
        let mut entries = vec![entry(Relevance::Decision, "truncates")];
        entries.extend((1..=105).map(|n| entry(Relevance::Decision, &format!("pre-vote {n}"))));
        assert_eq!(
            digest(None, "the log", entries.len(), &[], &entries),
            [
                "What happened to the log; 102 other events omitted:",
                "truncates",
                "pre-vote 103 [+102 earlier]",
                "pre-vote 104",
                "pre-vote 105",
            ]
        );
    }

    #[test]
    fn the_limit_counts_wrapped_lines() {
        let long = "word ".repeat(500);
        let mut entries = vec![entry(Relevance::Offset, "commits")];
        entries.extend(vec![entry(Relevance::History, &long); 100]);
        entries.push(entry(Relevance::Essential, "VIOLATED"));
        let lines = digest(Some(&long), "the log", entries.len(), &[], &entries);
        assert!((LINES_MAX - ENTRY_LINES_MAX..=LINES_MAX).contains(&lines.len()));
        assert_eq!(lines[ENTRY_LINES_MAX + 1], "commits");
        assert_eq!(lines[lines.len() - 1], "VIOLATED");
    }
}
