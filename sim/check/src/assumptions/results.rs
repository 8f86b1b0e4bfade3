//! The rule that most APIs share: a response has one result for each entry of its request.

use trialog_base::decision::{ToValue, Value};
use trialog_sim_base::text::plain;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::Str;

use super::{Checked, ensure};

/// A topic of a request or a response, with its partitions. A version has the name or the id.
pub(super) struct Topic<'a> {
    key: Key<'a>,
    partitions: Vec<i32>,
}

/// A topic, or one of its partitions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key<'a> {
    name: &'a str,
    id: Uuid,
    index: Option<i32>,
}

impl ToValue for Key<'_> {
    fn to_value(&self) -> Value {
        let topic = if self.id == Uuid::ZERO {
            self.name.to_owned()
        } else {
            self.id.to_string()
        };
        Value::Text(match self.index {
            Some(index) => format!("{topic}-{index}"),
            None => topic,
        })
    }
}

impl<'a> Topic<'a> {
    pub(super) fn new<P>(
        name: &'a Str,
        id: Uuid,
        partitions: &[P],
        index: fn(&P) -> i32,
    ) -> Topic<'a> {
        Topic {
            key: Key {
                name: name.as_str(),
                id,
                index: None,
            },
            partitions: partitions.iter().map(index).collect(),
        }
    }
}

/// Each requested entry has exactly one result, in any order, and there is no other result.
pub(super) fn one_each<T: Ord + ToValue>(
    requested: impl IntoIterator<Item = T>,
    returned: impl IntoIterator<Item = T>,
) -> Checked {
    let (requested, returned) = (sorted(requested), sorted(returned));
    ensure!(
        requested == returned || has_repetition(&requested),
        "has results for {}, but the request has {}",
        plain(&returned),
        plain(&requested)
    );
    Ok(())
}

/// The same for partitions, which must also stay together: kafka-go keeps only the last entry of a
/// topic (`ConsumerGroup.fetchOffsets`), and franz-go compares the number of topics.
pub(super) fn one_per_partition<'a>(
    requested: impl Iterator<Item = Topic<'a>>,
    returned: impl Iterator<Item = Topic<'a>>,
) -> Checked {
    let (requested, returned) = (Vec::from_iter(requested), Vec::from_iter(returned));
    if has_repetition(&sorted(requested.iter().map(|topic| topic.key))) {
        return Ok(());
    }
    distinct("a topic", returned.iter().map(|topic| topic.key))?;
    let partitions = |topics: Vec<Topic<'a>>| {
        let of_topic = |Topic { key, partitions }| {
            partitions.into_iter().map(move |index| Key {
                index: Some(index),
                ..key
            })
        };
        topics.into_iter().flat_map(of_topic)
    };
    one_each(partitions(requested), partitions(returned))
}

/// No item occurs twice.
pub(super) fn distinct<T: Ord + ToValue>(
    what: &str,
    items: impl IntoIterator<Item = T>,
) -> Checked {
    let items = sorted(items);
    ensure!(!has_repetition(&items), "repeats {what}: {}", plain(&items));
    Ok(())
}

fn sorted<T: Ord>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut items = Vec::from_iter(items);
    items.sort_unstable();
    items
}

fn has_repetition<T: Ord>(sorted: &[T]) -> bool {
    sorted.windows(2).any(|pair| pair[0] == pair[1])
}
