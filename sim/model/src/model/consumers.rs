//! How far each consumer has read, which distinguishes a slow consumer from a stalled one.

use std::collections::BTreeMap;

use trialog_sim_base::ids::TopicPartition;

/// The highest offset that each consumer has reached in each partition.
#[derive(Clone, Debug, Default)]
pub struct Consumers {
    reached: BTreeMap<(String, TopicPartition), i64>,
    advanced_at: u64,
}

impl Consumers {
    /// A consumer continues at the offset `next`.
    pub fn note_position(&mut self, consumer: &str, tp: TopicPartition, next: i64, now: u64) {
        let key = (consumer.to_owned(), tp);
        let reached = self.reached.entry(key).or_insert(next);
        if next > *reached {
            *reached = next;
            self.advanced_at = now;
        }
    }

    /// Forgets the offsets, because a consumer may have gone back since it reached them.
    pub fn reset(&mut self) {
        self.reached.clear();
    }

    /// When a consumer last reached a higher offset than before, or 0.
    #[must_use]
    pub fn advanced_at(&self) -> u64 {
        self.advanced_at
    }
}
