//! Decides which damaged copies the brokers must replace, and which they cannot.
//!
//! A replica must upload a segment again if local retention is due to delete it, and the replica has
//! not found its copy yet. Any other loss is beyond the brokers, and so is a flipped bit, which no
//! size shows. The operator restores exactly those copies from a backup. So the checkers of clients
//! have no exemption: every record must be readable at the end, and no corrupt one ever.

use std::collections::BTreeSet;

use bytes::Bytes;
use trialog_log::LogView;
use trialog_sim_base::medium;
use trialog_sim_base::objects::ObjectStore;
use trialog_sim_machine::Machine;
use trialog_sim_model::{Log, Model};
use trialog_wire::wire::batch::BatchHeader;

use super::{
    COPY_FINISHED, DELETE_STARTED, Segment, TieredModel, has_epoch, key_of, objects_of, replicas,
};
use crate::retained;

/// How the objects of a copy in the shared store differ from those that were written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    #[default]
    Intact,
    /// All have their sizes.
    Altered,
    /// One is missing or short.
    Incomplete,
}

impl TieredModel {
    /// The object `key` may have changed in any store.
    pub fn review_object(&mut self, key: &str, shared: &ObjectStore) {
        let Some(segment) = key
            .rsplit_once('.')
            .and_then(|(name, _)| self.segments.get_mut(name))
        else {
            return;
        };
        let conditions = objects_of(&segment.name).map(|key| {
            match (self.written.get(&key), shared.objects.get(&key)) {
                (None, _) => Condition::Intact,
                (Some(written), Some(stored)) if written == stored => Condition::Intact,
                (Some(written), Some(stored)) if written.len() == stored.len() => {
                    Condition::Altered
                }
                (Some(_), _) => Condition::Incomplete,
            }
        });
        segment.condition = conditions.into_iter().max().unwrap_or_default();
    }

    /// Whether `key` belongs to a copy that is neither damaged nor being deleted.
    pub fn is_intact(&self, key: &str) -> bool {
        let segment = key
            .rsplit_once('.')
            .and_then(|(name, _)| self.segments.get(name));
        segment.is_some_and(|segment| {
            segment.state < DELETE_STARTED && segment.condition == Condition::Intact
        })
    }

    /// Whether `machine` leads the partition of the object `key`, and has followers.
    pub fn has_followers(&self, key: &str, machine: &Machine) -> bool {
        let segment = key
            .rsplit_once('.')
            .and_then(|(name, _)| self.segments.get(name));
        replicas(machine).any(|(_, replica, view)| {
            segment.is_some_and(|segment| segment.partition == key_of(&view))
                && replica.leads()
                && replica.assignment().isr.len() > 1
        })
    }

    /// The original objects of each copy that readers need, and that no replica has to replace.
    pub fn beyond_repair(&self, machines: &[Machine], model: &Model) -> Vec<Vec<(String, Bytes)>> {
        let lost = self.damaged().filter(|segment| {
            self.unreadable(segment, machines)
                .into_iter()
                .any(|header| {
                    segment.condition == Condition::Altered
                        || !self.must_be_repaired(segment, header, machines, model)
                })
        });
        let original = |key: String| self.written.get(&key).cloned().map(|bytes| (key, bytes));
        lost.map(|segment| {
            objects_of(&segment.name)
                .into_iter()
                .filter_map(original)
                .collect()
        })
        .collect()
    }

    /// Whether the brokers can recognize the store without its marker: it has copies, including the
    /// last one of each partition.
    pub fn is_recognizable(&self) -> bool {
        let mut last = self
            .first_names
            .keys()
            .filter_map(|key| {
                self.finished(*key)
                    .map(|segment| (segment.offsets.end, segment.condition))
                    .max()
            })
            .peekable();
        last.peek().is_some() && last.all(|(_, condition)| condition != Condition::Incomplete)
    }

    pub(super) fn unfinished_repair(&self, machines: &[Machine]) -> Option<String> {
        let segment = self
            .damaged()
            .find(|segment| !self.unreadable(segment, machines).is_empty())?;
        Some(format!("the repair of {}", segment.name))
    }

    fn damaged(&self) -> impl Iterator<Item = &Segment> {
        self.segments.values().filter(|segment| {
            segment.state == COPY_FINISHED && segment.condition != Condition::Intact
        })
    }

    /// The batches of a damaged copy that have no intact one, and that some replica reads remotely.
    /// A last replica that has found corruption cannot upload its own, and keeps its local segments
    /// until their copies are back.
    fn unreadable<'a>(&self, segment: &'a Segment, machines: &[Machine]) -> Vec<&'a BatchHeader> {
        let identity = |header: &BatchHeader| (header.base_offset, header.leader_epoch);
        let intact = self
            .overlapping(segment)
            .filter(|other| other.condition == Condition::Intact);
        let intact = BTreeSet::from_iter(intact.flat_map(|other| &other.batches).map(identity));
        let mut batches = Vec::from_iter(
            segment
                .batches
                .iter()
                .filter(|header| !intact.contains(&identity(header))),
        );
        if !batches.is_empty() {
            let views = machines.iter().flat_map(replicas).map(|(.., view)| view);
            let views = Vec::from_iter(views.filter(|view| key_of(view) == segment.partition));
            batches.retain(|header| {
                views.iter().any(|view| {
                    let serves_corruption = view.health.is_corrupt() && view.health.is_online();
                    let needed_end = if serves_corruption {
                        view.end
                    } else {
                        view.start
                    };
                    header.base_offset.max(view.log_start) < header.next_offset().min(needed_end)
                })
            });
        }
        batches
    }

    /// The finished copies that share an offset with `segment`, including itself.
    fn overlapping(&self, segment: &Segment) -> impl Iterator<Item = &Segment> {
        self.finished(segment.partition).filter(|other| {
            other.offsets.start < segment.offsets.end && segment.offsets.start < other.offsets.end
        })
    }

    /// Whether a replica has to upload this batch of a damaged copy again.
    fn must_be_repaired(
        &self,
        segment: &Segment,
        header: &BatchHeader,
        machines: &[Machine],
        model: &Model,
    ) -> bool {
        let offset = header.base_offset;
        machines.iter().enumerate().any(|(at, machine)| {
            let mut replicas = replicas(machine);
            let Some((node, replica, view)) =
                replicas.find(|(.., view)| key_of(view) == segment.partition)
            else {
                return false;
            };
            let is_verified = |copy: &Segment| {
                copy.offsets.contains(&offset.0)
                    && self
                        .verifications
                        .has_found((at, machine.incarnation), copy)
            };
            let stable = node
                .store()
                .last_stable_offset(replica.log, replica.high_watermark());
            // A follower looks for the copies of a segment only when it could delete it. Its leader
            // may never roll the segment that has the last of those records.
            let copied = self
                .finished(segment.partition)
                .map(|copy| copy.offsets.end)
                .max();
            let limit = if replica.leads() {
                stable.0
            } else {
                stable.0.min(copied.unwrap_or(0))
            };
            view.start <= offset
                && has_epoch(node, replica.log, header)
                && !model.replicas().is_faulty(at, Log::of(replica))
                && !self.overlapping(segment).any(is_verified)
                && expired_end(machine, &view, limit, model.now).is_some_and(|end| offset.0 < end)
        })
    }
}

/// The end of the segments below `stable` that are past their local retention, and may be uploaded.
fn expired_end(machine: &Machine, view: &LogView<'_>, stable: i64, now: u64) -> Option<i64> {
    let tiering = view
        .config
        .tiering
        .filter(|tiering| !tiering.is_copy_disabled)?;
    let files = machine
        .disk
        .durable_files(view.dir, &format!("{}-{}", view.topic, view.partition));
    let segments = medium::segments(&files);
    let mut later: usize = segments.values().map(|segment| segment.len()).sum();
    let wall_ms = machine.times(now).1.ms();
    let closed = segments.values().zip(segments.keys().skip(1));
    let expired = closed.take_while(|(segment, end)| {
        later -= segment.len();
        let newest = retained::newest(segment, i64::MAX).filter(|newest| *newest >= 0);
        let age_ms = newest.map_or(0, |newest| wall_ms - newest);
        **end <= stable
            && ((0..later as i64).contains(&tiering.local_retention_bytes)
                || (0..age_ms).contains(&tiering.local_retention_ms))
    });
    expired.last().map(|(_, end)| *end)
}
