//! The state of a partition as of its high watermark. Reads use it, so they neither wait for replication nor see a write that may
//! still be lost.

use std::collections::VecDeque;

use trialog_wire::ids::{Offset, ProducerId};

use super::{Machine, Record};

/// One appended batch.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Write {
    /// With the producer, if they belong to a transaction.
    Records(Vec<Record>, Option<ProducerId>),
    Marker {
        producer: ProducerId,
        commit: bool,
    },
}

impl Write {
    fn bytes(&self) -> usize {
        match self {
            Write::Records(records, _) => records
                .iter()
                .map(|record| size_of::<Record>() + record.size())
                .sum(),
            Write::Marker { .. } => 0,
        }
    }
}

/// A second state machine that replays each batch once it is committed. Its timers never run.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Committed<M> {
    pub(super) machine: M,
    /// Batches that `machine` has not replayed yet, each with its end offset, in ascending order.
    pending: VecDeque<(Offset, Write)>,
    /// The memory of `pending`.
    pending_bytes: usize,
}

impl<M: Machine> Committed<M> {
    /// Starts from a machine that has replayed committed records only.
    pub(super) fn new(machine: M) -> Committed<M> {
        let pending = VecDeque::new();
        Committed {
            machine,
            pending,
            pending_bytes: 0,
        }
    }

    pub(super) fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    pub(super) fn appended(&mut self, end: Offset, write: Write) {
        self.pending_bytes += write.bytes();
        self.pending.push_back((end, write));
    }

    /// Drops the batches at and after `from`, which the log has lost.
    pub(super) fn truncate(&mut self, from: Offset) {
        self.pending.retain(|(end, _)| *end <= from);
        self.pending_bytes = self.pending.iter().map(|(_, write)| write.bytes()).sum();
    }

    /// Replays the batches below the high watermark.
    pub(super) fn advance(&mut self, high_watermark: Offset) {
        let count = self
            .pending
            .partition_point(|(end, _)| *end <= high_watermark);
        for (_, write) in self.pending.drain(..count) {
            self.pending_bytes -= write.bytes();
            match write {
                Write::Marker { producer, commit } => {
                    self.machine.end_transaction(producer, commit)
                }
                Write::Records(records, producer) => {
                    for record in &records {
                        if let Err(error) = self.machine.replay(record, producer) {
                            panic!("the coordinator cannot replay its own record: {error}");
                        }
                    }
                }
            }
        }
    }
}
