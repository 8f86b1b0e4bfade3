//! What the user's checks must know about a stored record, beyond its hashes.

use regex::bytes::Regex;
use trialog_base::work::decoded::Batch;
use trialog_wire::wire::batch::BatchView;

use crate::rule::IdField;

/// How the records of a topic are labeled.
#[derive(Clone, Debug, Default)]
pub enum Labeling {
    #[default]
    None,
    /// Those whose value matches are [`Label::Droppable`].
    Droppable(Regex),
    Numbers,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Label {
    #[default]
    None,
    /// The application need not produce a result for it.
    Droppable,
    /// The last decimal number in its id.
    Number(u64),
}

impl Labeling {
    /// The label of each record, or nothing if the topic has no labels.
    pub(super) fn of_batch(&self, view: &BatchView, id_field: &IdField) -> Vec<Label> {
        if matches!(self, Labeling::None) {
            return Vec::new();
        }
        let Ok(batch) = Batch::open(view) else {
            return Vec::new();
        };
        let labels = batch
            .records()
            .map_while(Result::ok)
            .map(|record| match self {
                Labeling::Droppable(pattern)
                    if pattern.is_match(record.value.unwrap_or_default()) =>
                {
                    Label::Droppable
                }
                Labeling::Numbers => id_field
                    .of(&record)
                    .and_then(last_number)
                    .map_or(Label::None, Label::Number),
                Labeling::None | Labeling::Droppable(_) => Label::None,
            });
        labels.collect()
    }

    /// A label that cannot cause a finding.
    pub(super) fn of_unread_record(&self) -> Label {
        match self {
            Labeling::Droppable(_) => Label::Droppable,
            Labeling::None | Labeling::Numbers => Label::None,
        }
    }
}

fn last_number(id: &[u8]) -> Option<u64> {
    let mut numbers = str::from_utf8(id)
        .ok()?
        .rsplit(|c: char| !c.is_ascii_digit());
    numbers.find(|digits| !digits.is_empty())?.parse().ok()
}
