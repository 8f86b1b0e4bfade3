//! What the consumer knows about the batches of one producer in one partition.
//!
//! The scheduled time of a batch travels within this process. In a record, it would have to be
//! compressed with each batch, which would make this command the bottleneck.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use trialog_wire::ids::ProducerId;
use trialog_wire::wire::batch::{BatchHeader, increment_sequence};

/// The feeds of the run's producers, by partition index.
pub type Feeds = BTreeMap<i32, BTreeMap<ProducerId, Feed>>;

/// The consumer's end.
pub struct Feed {
    next_sequence: i32,
    scheduled: Receiver<Duration>,
}

impl Feed {
    /// The producer sends the scheduled time of each batch, before that batch.
    pub fn open() -> (Sender<Duration>, Feed) {
        let (sender, scheduled) = channel();
        let feed = Feed {
            next_sequence: 0,
            scheduled,
        };
        (sender, feed)
    }

    /// The scheduled time of a fetched batch. `None` unless it is the producer's next one.
    pub fn take(&mut self, header: &BatchHeader) -> Option<Duration> {
        (header.base_sequence == self.next_sequence).then_some(())?;
        self.next_sequence = increment_sequence(self.next_sequence, header.count);
        self.scheduled.try_recv().ok()
    }
}
