//! A mirror of the same source. `sim replication` checks its imports, and this its group offsets.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_sim_harness::{Checked, require};
use trialog_transfer_core::import::Import;
use trialog_transfer_core::mirror::{Comparison, Coverage, Followed, Gate};

use crate::source::{NAMES, PIPELINE, Source, State};
use crate::world::World;

#[derive(Default)]
pub struct Mirror(BTreeMap<String, Followed>);

impl Mirror {
    pub fn new(source: &Source, started_ms: i64) -> Mirror {
        let topics = source.topics.iter().map(|(name, (topic, _))| {
            let mut followed = Followed::new(
                topic.clone(),
                Import {
                    started_ms,
                    ..Import::default()
                },
            );
            (0..topic.partitions).for_each(|index| followed.on_opened(index, 0, &Bytes::new()));
            (name.clone(), followed)
        });
        Mirror(topics.collect())
    }
}

impl World {
    /// Reads the group's offset, copies records, and decides whether to copy that offset.
    pub fn run_mirror(&mut self) -> Checked {
        let stable = self
            .source
            .commit
            .filter(|(_, index)| self.source.unfinished(PIPELINE) != Some(*index));
        let (stable_ms, mut mirror) = (self.time_ms, std::mem::take(&mut self.mirror));
        self.time_ms += 1;
        let reviewed_ms = self.time_ms;
        for (name, topic) in &mut mirror.0 {
            let ends = topic
                .source
                .partitions(name)
                .map(|partition| self.source.log(&partition).end())
                .collect();
            for _ in 0..self.draws.below(6) {
                self.copy_topic(name, topic);
            }
            topic.on_ends(reviewed_ms, Some(ends));
        }
        let mut listed = NAMES.map(str::to_owned).to_vec();
        listed.retain(|name| self.source.topics[name].1 != State::Hidden);
        let gate = Coverage::new(&mirror.0, Vec::new(), BTreeSet::new(), reviewed_ms).gate(
            &listed,
            stable_ms,
            &mut self.mutants,
        );
        self.mirror = mirror;
        let Some((_, index)) = stable.filter(|_| gate == Gate::Open) else {
            return Ok(());
        };
        for (partition, logs) in &self.source.logs {
            let end = self.mirror.0[partition.topic.as_str()].end(partition.index);
            let marker = logs.last().and_then(|log| log.marker(index));
            require!(
                marker < end,
                GroupSkip,
                "the mirror copies the offsets of transaction {index}, whose output {partition} lacks"
            );
        }
        Ok(())
    }

    fn copy_topic(&mut self, name: &str, topic: &mut Followed) {
        for fetch in topic.fetches(name, self.time_ms) {
            let (index, mut fetched) = (fetch.partition.index, self.fetch(fetch));
            fetched.received_ms = self.time_ms;
            // The next fetch retries.
            let _ = topic.on_fetched(self, &fetched);
            if let Some(pending) = topic.take_run(index) {
                topic.on_imported(index, pending.run.to);
            }
        }
        for index in topic.uncompared() {
            topic.on_compared(index, Comparison::Unknown);
        }
    }
}
