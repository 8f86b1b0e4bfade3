//! Brings a new cluster into states that a real one has after years.
//!
//! | In one seed of | State |
//! |---|---|
//! | 4 | The partitions start a few offsets before 2^31, 2^32 or 2^33. A mirror has imported the gap, deleted it, and promoted the topic. |
//! | 4 | Each broker has another limit on its indexes, so its segments end after 4 to 11 batches, and elsewhere than those of the others. |
//! | 4 | The metadata log starts from a snapshot near such an offset, so the broker epochs do too. |

use std::fmt;

use trialog_extension::import;
use trialog_metadata::Resource;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::old_offsets::{draw_first_offset, empty_batches};
use trialog_sim_env::plan::OldMetadata;
use trialog_sim_machine::node_id;

use crate::setup::Workload;
use crate::world::World;

/// The values of `log.index.size.max.bytes`, which the brokers take in turn.
const INDEX_BYTES: [&str; 4] = ["36", "56", "88", "40"];

#[derive(Debug)]
pub struct OldLogs {
    /// The offset of the first record in each partition.
    pub first_offset: i64,
    pub has_uneven_segments: bool,
    pub metadata: Option<OldMetadata>,
}

impl OldLogs {
    pub fn draw(seed: u64, workload: Workload) -> OldLogs {
        let draws = &mut Draws::new(seed, "old logs", 0);
        // The source of an import has gaps of its own.
        let has_gap = draws.one_in(4) && workload == Workload::Writes;
        OldLogs {
            first_offset: i64::from(has_gap) * draw_first_offset(draws, 20),
            has_uneven_segments: draws.one_in(4),
            metadata: draws.one_in(4).then(|| OldMetadata::draw(draws)),
        }
    }
}

impl fmt::Display for OldLogs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first_offset > 0 {
            write!(f, " first_offset={}", self.first_offset)?;
        }
        if self.has_uneven_segments {
            f.write_str(" segments=uneven")?;
        }
        if let Some(OldMetadata { offset, epoch, .. }) = self.metadata {
            write!(f, " metadata_offset={offset} quorum_epoch={epoch}")?;
        }
        Ok(())
    }
}

impl World {
    /// Sets the properties that must precede the creation of the topic.
    pub fn prepare_old_logs(&mut self) -> Option<()> {
        if self.setup.old_logs.has_uneven_segments {
            for (broker, bytes) in (0..self.env.brokers).zip(INDEX_BYTES.iter().cycle()) {
                self.repeat("a broker's property does not change", |world| {
                    let broker = Resource::broker(node_id(broker));
                    world.commit_property(broker, "log.index.size.max.bytes", Some(bytes))
                })?;
            }
        }
        if self.setup.old_logs.first_offset > 0 {
            self.configure_import(Some("source"))?;
        }
        Some(())
    }

    /// Moves the start and the end of each new partition to the first offset.
    pub fn import_gaps(&mut self) -> Option<()> {
        if self.setup.old_logs.first_offset == 0 {
            return Some(());
        }
        for index in 0..self.setup.partitions {
            self.partition = index;
            self.repeat("the gap is not imported and deleted", World::import_gap)?;
        }
        self.configure_import(None)
    }

    fn import_gap(&mut self) -> Option<()> {
        let (leader, first) = (self.leader()?, self.setup.old_logs.first_offset);
        let gap = empty_batches(self.log(leader)?.end.0..first);
        self.send_records(leader, import::ACKS, gap)?;
        self.run_until(SECOND, |world| {
            (world.replica(leader)).is_some_and(|replica| replica.high_watermark().0 == first)
        })?;
        self.delete_records(first)?;
        self.run_until(SECOND, |world| {
            (world.log(leader)).is_some_and(|log| log.log_start.0 == first)
        })
    }
}
