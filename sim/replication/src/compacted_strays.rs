//! Leaves a stray with a key that compaction then removes from all replicas.
//!
//! The key's tombstone is written after the move, and expires. To the stray's broker that looks like
//! a loss, so it must keep the segment. The checker of deletions decides. The action has its own
//! topic, because the client reads the main one without gaps.

use bytes::Bytes;
use trialog_metadata::Resource;
use trialog_sim_base::clock::{EPOCH_MS, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::medium;
use trialog_sim_base::{message, records};
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};

use crate::actions::FAULT_MAX;
use crate::strays::{CHECK_TIME, DOWNTIME, SEGMENT_BYTES};
use crate::world::World;

const TOPIC: &str = "compacted";
/// Each batch gets its own segment.
const PROPERTIES: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("delete.retention.ms", "0"),
    ("min.cleanable.dirty.ratio", "0"),
    (SEGMENT_BYTES, "100"),
];
const BACKOFF: &str = "log.cleaner.backoff.ms";
/// The cleaner may first wait for its default backoff of 15 s.
const CLEANING_TIME: u64 = 20 * SECOND;
const WRITE_INTERVAL: u64 = SECOND / 4;

impl World {
    pub fn leave_compacted_stray(&mut self) -> Option<()> {
        let topic = std::mem::replace(&mut self.topic, TOPIC.into());
        let partition = std::mem::take(&mut self.partition);
        let moved = self
            .create_compacted()
            .and_then(|()| self.move_before_deletion());
        self.topic = topic;
        self.partition = partition;
        self.recover()?;
        self.delete_compacted();
        moved
    }

    fn create_compacted(&mut self) -> Option<()> {
        self.commit_property(Resource::all_brokers(), BACKOFF, Some("200"))?;
        let configs = PROPERTIES.map(|(name, value)| {
            message!(create_topics_request::CreatableTopicConfig {
                name: name.into(),
                value: Some(value.into())
            })
        });
        let topics = vec![message!(create_topics_request::CreatableTopic {
            name: TOPIC.into(),
            num_partitions: 1,
            replication_factor: 3,
            configs: configs.into()
        })];
        self.send_to_controller(&message!(CreateTopicsRequest { topics }))?;
        self.run_until(SECOND, |world| world.leader().is_some())
    }

    fn delete_compacted(&mut self) -> Option<()> {
        self.configure(Resource::all_brokers(), BACKOFF, None)?;
        let topics = vec![message!(delete_topics_request::DeleteTopicState {
            name: Some(TOPIC.into())
        })];
        self.send_to_controller(&message!(DeleteTopicsRequest { topics }))?;
        self.run_for(SECOND / 2);
        Some(())
    }

    fn move_before_deletion(&mut self) -> Option<()> {
        // The log keeps its first record, and every cleaner has its short backoff.
        self.write_key(b"first", true)?;
        self.expire_key(b"early")?;
        self.write_key(b"late", true)?;
        self.write_key(b"last", true)?;
        let (broker, others) = (self.leader()?, self.followers());
        self.inject(Fault::ProcessCrash, broker, DOWNTIME);
        self.await_removal(broker)?;
        self.reassign(Some(others))?;
        self.run_until(FAULT_MAX, |world| {
            !world.followers().contains(&broker) && world.leader().is_some()
        })?;
        self.expire_key(b"late")?;
        self.run_until(DOWNTIME, |world| world.env.machines[broker].serves())?;
        self.run_for(CHECK_TIME);
        Some(())
    }

    /// Deletes a key, and keeps the log dirty until no replica has its tombstone.
    fn expire_key(&mut self, key: &'static [u8]) -> Option<()> {
        self.write_key(key, false)?;
        for _ in 0..CLEANING_TIME / WRITE_INTERVAL {
            self.write_key(b"other", true)?;
            if !self.is_key_stored(key) {
                return Some(());
            }
        }
        None
    }

    fn write_key(&mut self, key: &'static [u8], has_value: bool) -> Option<()> {
        let record = RecordToWrite {
            timestamp: EPOCH_MS,
            key: Some(Bytes::from_static(key)),
            value: has_value.then(Bytes::new),
            headers: Vec::new(),
        };
        let batch = encode_batch(BatchOptions::default(), &[record]);
        self.send_records(self.leader()?, -1, batch)?;
        self.run_for(WRITE_INTERVAL);
        Some(())
    }

    fn is_key_stored(&self, key: &[u8]) -> bool {
        let log = format!("{TOPIC}-0");
        let mut replicas = self.followers().into_iter().chain(self.leader());
        replicas.any(|broker| {
            let files = self.env.machines[broker].disk.durable_files(0, &log);
            let mut stored = medium::segments(&files)
                .into_values()
                .flat_map(records::stored);
            stored.any(|record| record.key.as_deref() == Some(key))
        })
    }
}
