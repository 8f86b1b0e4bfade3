//! How a node of a cluster steps aside while its disk is full.
//!
//! The broker reports the replicas in a full log directory as offline (KIP-858), so the controller removes them from their ISRs and elects
//! other leaders. Their logs stay open, and the broker reports them online again when it has space. If even the metadata log cannot be
//! written, the node also resigns as the active controller and stops its heartbeats, because it would serve stale metadata for ever.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Node, note};
use crate::event::Level;
use crate::ids::{LogId, NodeId, Offset, Uuid};
use crate::io::Cx;
use crate::metadata::{Partition, Resource};
use crate::mutant::Mutant;
use crate::time::Instant;
use crate::wire::Str;

/// While a directory is full, metadata changes cause a review of all replicas at most this often. The store's retry timer wakes the node.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
const MIN_ISR: &str = "min.insync.replicas";

/// The last review of the replicas.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskSpace {
    /// The log directories that were full.
    full: Vec<usize>,
    /// The offset of the metadata image.
    reviewed: Option<Offset>,
    next_review_at: Instant,
    /// Replicas that were reported online again while their disk was full. Followers whose disks fill together leave the ISR together,
    /// and would do so over and over. These leave only by lagging, which keeps them eligible to lead.
    returned: BTreeSet<LogId>,
}

impl Node {
    pub(super) fn watch_disk_space(&mut self, cx: &mut Cx) {
        let (store, last) = (&self.rooms.store, &self.disk_space);
        let full = (0..self.boot.log_dirs.len()).filter(|dir| store.is_full(*dir));
        let full: Vec<usize> = full.collect();
        if full.is_empty() && last.full.is_empty() {
            return;
        }
        // A lower min.insync.replicas can release a replica without any change to its partition.
        let reviewed = Some(self.rooms.image.offset);
        let is_due = last.reviewed != reviewed && last.next_review_at <= cx.now.mono;
        if full != last.full || is_due {
            if !full.is_empty() || !cx.mutants.has(Mutant::StayOfflineWithSpace) {
                for partition in self.rooms.partitions.iter() {
                    self.places.note(partition.log);
                }
            }
            let mut returned = std::mem::take(&mut self.disk_space.returned);
            if full.is_empty() {
                returned.clear();
            }
            self.disk_space = DiskSpace {
                returned,
                full,
                reviewed,
                next_review_at: cx.now.mono + REVIEW_INTERVAL,
            };
        }
        self.watch_metadata_space(cx);
    }

    fn watch_metadata_space(&mut self, cx: &mut Cx) {
        let (store, quorum) = (&self.rooms.store, &mut self.rooms.quorum);
        let view = quorum.log().and_then(|log| store.view(log));
        let is_stalled =
            !quorum.is_alone() && view.is_some_and(|view| store.is_exhausted(view.dir));
        let leads = quorum.leader() == Some(self.rooms.node);
        if is_stalled && leads && !cx.mutants.has(Mutant::ControlOnFullDisk) {
            quorum.resign(cx);
            let message = "This node resigns as the active controller: the disk of its metadata log is full. Free space there.";
            note(cx, Level::Error, message.to_owned());
        }
        let suspends = is_stalled && !cx.mutants.has(Mutant::HeartbeatOnFullDisk);
        self.life.suspend_heartbeats(suspends);
    }

    /// The broker is about to report the replica of `log` in `directory`.
    pub(super) fn note_reported(
        &mut self,
        log: LogId,
        directory: Uuid,
        (topic, index): (Uuid, i32),
    ) {
        let known = self.rooms.image.topics.partition(topic, index);
        let was_offline =
            known.and_then(|known| known.directory(self.rooms.node)) == Some(Uuid::LOST);
        if was_offline && directory != Uuid::LOST && !self.disk_space.full.is_empty() {
            self.disk_space.returned.insert(log);
        }
    }

    /// Should this broker's replica in a full directory be reported as offline?
    ///
    /// An offline replica is not eligible to lead. So it leaves only an ISR that still meets `min.insync.replicas` without it, and it
    /// returns if the partition has no leader or its ISR is too small after all.
    pub(super) fn steps_aside(
        &self,
        cx: &mut Cx,
        log: LogId,
        topic: &Str,
        partition: &Partition,
    ) -> bool {
        let rooms = &self.rooms;
        if partition.leader == NodeId::NONE {
            return false;
        }
        let configs = rooms.image.config(&Resource::topic(topic.clone()));
        let min_isr = configs
            .get(MIN_ISR)
            .and_then(|value| value.trim().parse().ok());
        let min_isr = min_isr.unwrap_or_else(|| rooms.config.int(MIN_ISR));
        let min_isr = usize::try_from(min_isr).unwrap_or(1);
        if partition.directory(rooms.node) == Some(Uuid::LOST) {
            return partition.isr.len() >= min_isr;
        }
        if self.disk_space.returned.contains(&log) && partition.leader != rooms.node {
            return false;
        }
        let mutant = match partition.leader == rooms.node {
            true => Mutant::LeadOnFullDisk,
            false => Mutant::FollowOnFullDisk,
        };
        partition.isr.contains(&rooms.node.0)
            && partition.isr.len() > min_isr
            && !cx.mutants.has(mutant)
    }
}
