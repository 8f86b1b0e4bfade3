//! Allocates blocks of producer ids to brokers (KIP-730).
//!
//! The brokers assign the single ids to producers.

use trialog_wire::ProducerIdsRecord;

use super::{Controller, Outcome};

/// The number of ids in a block.
pub const PRODUCER_ID_BLOCK: i32 = 1000;

/// A range of ids that one broker may assign, each at most once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    /// The first id.
    pub first: i64,
    /// The number of ids, never negative.
    pub len: i32,
}

impl Controller {
    /// Whether another block fits below the greatest id.
    #[must_use]
    pub fn has_producer_ids(&self) -> bool {
        let next = self.image.next_producer_id;
        next.checked_add(PRODUCER_ID_BLOCK.into()).is_some()
    }

    /// Takes the next block for the broker `broker_id`, whose epoch is `broker_epoch`.
    pub fn allocate_producer_ids(
        &mut self,
        broker_id: i32,
        broker_epoch: i64,
    ) -> Outcome<ProducerIdBlock> {
        let block = ProducerIdBlock {
            first: self.image.next_producer_id,
            len: PRODUCER_ID_BLOCK,
        };
        let record = ProducerIdsRecord {
            broker_id,
            broker_epoch,
            next_producer_id: block.first + i64::from(block.len),
            ..Default::default()
        };
        let next = record.next_producer_id;
        let records = self.write(vec![record.into()]);
        // Inside a metadata transaction the record would not apply yet, and the next block would overlap this one.
        assert!(
            self.image.next_producer_id == next,
            "the producer ids below {next} are allocated, but the next block starts at {}",
            self.image.next_producer_id
        );
        Outcome {
            records,
            response: block,
        }
    }
}
