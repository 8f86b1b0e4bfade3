//! A running node: its quorum, its requests, and a metadata image that is one number.
//!
//! Each record holds a random number, and the image is their sum. So a snapshot needs one of them,
//! and the image reveals any record that was skipped, repeated or replaced.

use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_quorum::{Quorum, QuorumConfig, QuorumEvent, SnapshotId};
use trialog_sim_base::message;
use trialog_wire::ids::{ConnId, LeaderEpoch, Offset};
use trialog_wire::wire::MetadataRecord;

use crate::log::{MemoryLog, TOPIC_ID};
use crate::server::{Response, Server};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Image {
    pub end: Offset,
    pub epoch: LeaderEpoch,
    pub sum: i64,
}

const EMPTY: Image = Image {
    end: Offset(0),
    epoch: LeaderEpoch(0),
    sum: 0,
};

#[derive(Debug)]
pub struct Process {
    pub quorum: Quorum,
    pub server: Server,
    image: Image,
    has_started: bool,
    is_restoring: bool,
    is_active: bool,
}

impl Process {
    pub fn new(config: QuorumConfig) -> Process {
        Process {
            quorum: Quorum::new(config),
            server: Server::default(),
            image: EMPTY,
            has_started: false,
            is_restoring: false,
            is_active: false,
        }
    }

    pub fn image(&self) -> Image {
        self.image
    }

    /// Whether a snapshot is replacing its log.
    pub fn is_restoring(&self) -> bool {
        self.is_restoring
    }

    /// Whether the node has started, and no snapshot is replacing its log.
    pub fn is_ready(&self) -> bool {
        (self.has_started || self.quorum.is_leading()) && !self.is_restoring
    }

    /// Whether its controller may write.
    pub fn is_active(&self) -> bool {
        self.is_active
    }

    pub fn next_wakeup(&self) -> Option<Instant> {
        let quorum = self.quorum.next_wakeup().map(|(at, _)| at);
        quorum.into_iter().chain(self.server.next_deadline()).min()
    }

    /// Does the work that follows an input. The error is the message with which the node exits.
    pub fn finish_step(
        &mut self,
        cx: &mut Cx,
        log: &mut MemoryLog,
    ) -> Result<Vec<(ConnId, Response)>, String> {
        self.take_events()?;
        let mut responses = Vec::new();
        if self.has_started {
            responses = self.server.poll(cx, &mut self.quorum, log);
            self.take_events()?;
        }
        self.quorum.take_addition();
        let Image { end, epoch, sum } = self.image;
        if self.quorum.is_snapshot_due(cx.now.mono)
            && self.quorum.begin_snapshot(cx, SnapshotId { end, epoch })
        {
            let topic = message!(TopicRecord { topic_id: TOPIC_ID });
            // With two chunks, an image can be loaded in part.
            self.quorum.add_to_snapshot(&[(topic.into(), 0)]);
            self.quorum.add_to_snapshot(&[record(sum)]);
            self.quorum.finish_snapshot(cx, log);
        }
        if !cx.mutants.is_any_enabled() {
            self.quorum.check();
        }
        Ok(responses)
    }

    fn take_events(&mut self) -> Result<(), String> {
        while let Some(event) = self.quorum.next_event() {
            match event {
                QuorumEvent::Loaded {
                    last,
                    epoch,
                    records,
                }
                | QuorumEvent::Committed {
                    last,
                    epoch,
                    records,
                } => {
                    self.image = Image {
                        end: last.next(),
                        epoch,
                        sum: self.image.sum + sum_of(&records),
                    };
                }
                QuorumEvent::Leads { .. } => {
                    self.has_started = true;
                    self.is_active = true;
                }
                QuorumEvent::Joined => self.has_started = true,
                QuorumEvent::SnapshotStarted => {
                    self.is_restoring = true;
                    self.image = EMPTY;
                }
                QuorumEvent::SnapshotLoaded => self.is_restoring = false,
                QuorumEvent::Resigned => self.is_active = false,
                QuorumEvent::Fatal(message) => return Err(message),
            }
        }
        Ok(())
    }
}

/// The record that holds `number`, and its version.
pub fn record(number: i64) -> (MetadataRecord, i16) {
    (
        message!(ProducerIdsRecord {
            next_producer_id: number
        })
        .into(),
        0,
    )
}

pub fn sum_of(records: &[MetadataRecord]) -> i64 {
    let number = |record: &MetadataRecord| match record {
        MetadataRecord::ProducerIds(record) => record.next_producer_id,
        _ => 0,
    };
    records.iter().map(number).sum()
}
