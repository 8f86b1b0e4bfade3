//! The `-stray` directories of a node: their sizes, and the deletion of their segments.
//!
//! The store never decides that a record is dispensable. An *examination* hands the batches of a
//! stray to the caller, oldest first, and deletes a segment once the caller has released all of them
//! and then requests that.

use bytes::Bytes;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::Level;
use trialog_base::io::{Cx, Name};
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_base::work::JobResult;
use trialog_base::work::clean::MatchKeys;
use trialog_wire::ids::{LeaderEpoch, Offset, PartitionIndex, Uuid};

use super::state::LogStore;
use super::stray_state::{Examination, Listed, Listing, Stray, StrayEvent, StrayId};
use crate::disk::{DiskResult, StrayOp};
use crate::format::LogKey;
use crate::format::names::{StrayKind, parse_stray_name};
use crate::instrumentation::Mutant;

impl LogStore {
    /// The strays in the log directories that are online.
    pub fn strays(&self) -> impl Iterator<Item = &Stray> {
        let all = self.strays.all.values();
        all.filter(|stray| !self.io.has_failed(stray.dir))
    }

    /// A stray, unless it is gone.
    #[must_use]
    pub fn stray(&self, id: StrayId) -> Option<&Stray> {
        let stray = self.strays.all.get(&id);
        stray.filter(|stray| !self.io.has_failed(stray.dir))
    }

    /// Its path, for messages.
    #[must_use]
    pub fn path_of_stray(&self, stray: &Stray) -> String {
        format!("{}/{}", self.io.path(stray.dir), stray.name)
    }

    /// Whether a stray has been added, removed, renamed or first measured since the last call.
    pub fn take_stray_changes(&mut self) -> bool {
        std::mem::take(&mut self.strays.has_changed)
    }

    /// Lists all strays again, one at a time, because an operator may have removed files.
    pub fn measure_strays(&mut self, cx: &mut Cx<'_>) {
        if self.strays.unmeasured.is_empty() {
            self.strays.unmeasured.extend(self.strays.all.keys());
            self.measure_next_stray(cx);
        }
    }

    /// Deletes a stray with all its records. That of an unfinished repair stays.
    pub fn delete_stray(&mut self, cx: &mut Cx<'_>, id: StrayId, reason: &'static str) {
        let stray = self.stray(id).filter(|stray| self.io.is_running(stray.dir));
        let Some(stray) = stray.filter(|stray| stray.kind != StrayKind::Repairing) else {
            return;
        };
        let name = stray.name.as_str();
        let (partition, _) = name.rsplit_once('.').unwrap_or((name, ""));
        decision!(
            cx.out,
            Subject::Partition(partition.to_owned(), None),
            "deletes a stray",
            reason,
            name,
            topic_id = stray.partition.map(|(topic_id, _)| topic_id)
        );
        let message = format!("Deleting {}: {reason}", self.path_of_stray(stray));
        self.io.report(cx, Level::Info, message);
        if let Some(stray) = self.forget_stray(cx, id) {
            self.removals
                .discard(cx, &mut self.io, stray.dir, stray.name);
        }
    }

    /// Deletes the strays of a partition whose topic the metadata has deleted.
    pub fn delete_strays_of(&mut self, cx: &mut Cx<'_>, topic_id: Uuid, index: PartitionIndex) {
        if self.strays.all.is_empty() {
            return;
        }
        self.end_repair(cx, (topic_id, index));
        let doomed = self.strays.of((topic_id, index));
        mutate!(cx.mutants, Mutant::DeleteStraysOfOtherTopics => let doomed = {
            let others = self.strays.by_partition.iter().filter(|(key, _)| key.1 == index);
            Vec::from_iter(others.map(|(_, id)| *id))
        });
        for id in doomed {
            self.delete_stray(cx, id, "its topic is deleted");
        }
    }

    /// Whether an examination has yet to end. One runs at a time.
    #[must_use]
    pub fn is_examining_stray(&self) -> bool {
        self.strays.examination.is_some()
    }

    /// Starts to examine the oldest segment of a stray after the first `kept` ones.
    pub fn examine_stray(&mut self, cx: &mut Cx<'_>, id: StrayId, kept: usize) {
        assert!(!self.is_examining_stray(), "one examination runs at a time");
        let stray = self.strays.all.get(&id);
        if let Some(stray) = stray.filter(|stray| self.io.is_running(stray.dir)) {
            self.strays.examination = Some(Examination::start(cx, &mut self.io, stray, kept));
        }
    }

    /// Takes the examination's event. An examination ends with any that names no way to continue it.
    pub fn take_stray_event(&mut self, cx: &mut Cx<'_>) -> Option<StrayEvent> {
        let examination = self.strays.examination.as_mut()?;
        let event = examination.event.take()?;
        if matches!(
            event,
            StrayEvent::Excerpt(_)
                | StrayEvent::Scanned(_)
                | StrayEvent::Matched(_)
                | StrayEvent::SegmentEnd { .. }
        ) {
            return Some(event);
        }
        let (id, listed) = (examination.stray, examination.listed.take());
        self.cancel_examination(cx);
        if let Some(listed) = listed {
            self.strays.note_size(id, &listed);
            let has_records = listed.has_other_records || !listed.segments.is_empty();
            if event == StrayEvent::Exhausted && !has_records {
                self.delete_stray(cx, id, "the in-sync replicas have its records");
            }
        }
        Some(event)
    }

    /// Checks the batches that another replica has returned for the current excerpt.
    pub fn scan_for_examination(&mut self, cx: &mut Cx<'_>, block: Bytes) {
        if let Some(examination) = &mut self.strays.examination {
            examination.scan_foreign(cx, &mut self.io, block);
        }
    }

    /// Runs a job on the keys of the stray's records, or on those of another replica.
    pub fn match_for_examination(&mut self, cx: &mut Cx<'_>, job: Box<MatchKeys>) {
        if let Some(examination) = &mut self.strays.examination {
            examination.match_keys(cx, &mut self.io, job);
        }
    }

    /// Continues with the excerpts of the next later segment. That one is only read.
    pub fn read_later_segment(&mut self, cx: &mut Cx<'_>) {
        if let Some(examination) = &mut self.strays.examination {
            examination.read_later_segment(cx, &mut self.io);
        }
    }

    /// Deletes the segment with which the examination has started, and all of which is released.
    pub fn delete_examined_segment(&mut self, cx: &mut Cx<'_>) {
        if let Some(examination) = &mut self.strays.examination {
            examination.delete(cx, &mut self.io);
        }
    }

    /// Continues with the next excerpt.
    pub fn release_excerpt(&mut self, cx: &mut Cx<'_>) {
        if let Some(examination) = &mut self.strays.examination {
            examination.release(cx, &mut self.io);
        }
    }

    /// Only the excerpt's records below `offset` may be deleted. If the rest of the segment is small,
    /// a tail file with `leader_epoch` in its name takes the segment's place.
    pub fn keep_excerpt_from(
        &mut self,
        cx: &mut Cx<'_>,
        offset: Offset,
        leader_epoch: LeaderEpoch,
    ) {
        if let Some(examination) = &mut self.strays.examination {
            examination.keep_from(cx, &mut self.io, offset, leader_epoch);
        }
    }

    /// Ends the examination without an event, once its operation in flight has completed.
    pub fn cancel_examination(&mut self, cx: &mut Cx<'_>) {
        let io = &mut self.io;
        let examination = &mut self.strays.examination;
        examination.take_if(|examination| examination.cancel(cx, io));
    }

    /// Registers a directory whose files the store does not use.
    pub(super) fn add_stray(&mut self, cx: &mut Cx<'_>, dir: usize, name: Name) {
        let Some((kind, partition)) = parse_stray_name(name.as_str()) else {
            return;
        };
        let id = StrayId(self.io.ops.new_id());
        let stray = Stray {
            id,
            dir,
            name,
            kind,
            partition,
            found_at: cx.now.mono,
            size: None,
        };
        let strays = &mut self.strays;
        strays.all.insert(id, stray);
        strays.by_partition.extend(partition.map(|key| (key, id)));
        strays.unmeasured.insert(id);
        strays.note_change(cx);
        self.measure_next_stray(cx);
    }

    /// The directory of a repair has got the name of a finished one.
    pub(super) fn on_repair_renamed(
        &mut self,
        cx: &mut Cx<'_>,
        key: LogKey,
        from: &Name,
        to: &Name,
    ) {
        for id in self.strays.of(key) {
            let stray = self.strays.all.get_mut(&id);
            if let Some(stray) = stray.filter(|stray| stray.name == *from) {
                stray.name = to.clone();
                stray.kind = StrayKind::Corrupt;
                stray.found_at = cx.now.mono;
            }
        }
        self.strays.note_change(cx);
    }

    pub(super) fn on_stray_disk(&mut self, cx: &mut Cx<'_>, op: StrayOp, result: DiskResult) {
        match op {
            StrayOp::Measure => self.on_measured(cx, result),
            StrayOp::Examine => {
                if let Some(examination) = &mut self.strays.examination {
                    examination.on_disk(cx, &mut self.io, result);
                }
                self.after_examination_step(cx);
            }
        }
    }

    pub(super) fn on_stray_job(&mut self, cx: &mut Cx<'_>, result: JobResult) {
        match (&mut self.strays.examination, result) {
            (Some(examination), JobResult::Scanned(scanned)) => {
                examination.on_scanned(cx, &mut self.io, scanned);
            }
            (Some(examination), JobResult::Matched(result)) => examination.on_matched(*result),
            _ => {}
        }
        self.after_examination_step(cx);
    }

    fn after_examination_step(&mut self, cx: &mut Cx<'_>) {
        let examination = self.strays.examination.as_ref();
        if examination.is_some_and(|examination| examination.is_cancelled) {
            self.cancel_examination(cx);
        }
        cx.wake(Trigger::Follow);
    }

    fn measure_next_stray(&mut self, cx: &mut Cx<'_>) {
        while self.strays.measuring.is_none()
            && let Some(id) = self.strays.unmeasured.pop_first()
        {
            let stray = self.strays.all.get(&id);
            if let Some(stray) = stray.filter(|stray| self.io.is_running(stray.dir)) {
                let listing = Listing::start(cx, &mut self.io, stray, StrayOp::Measure);
                self.strays.measuring = Some((id, listing));
            }
        }
    }

    fn on_measured(&mut self, cx: &mut Cx<'_>, result: DiskResult) {
        let Some((id, mut listing)) = self.strays.measuring.take() else {
            return;
        };
        let Some(listed) = listing.on_disk(cx, &mut self.io, result) else {
            self.strays.measuring = Some((id, listing));
            return;
        };
        listing.close(cx, &mut self.io);
        if let Some(stray) = self.strays.all.get(&id) {
            let (is_first, is_repair) = (stray.size.is_none(), stray.kind == StrayKind::Repairing);
            let is_gone = listing.is_missing && stray.name == listing.name;
            match listed {
                Ok(listed) => self.strays.note_size(id, &listed),
                Err(_) if is_gone && !is_repair => _ = self.forget_stray(cx, id),
                Err(_) if is_gone || is_first => self.strays.note_size(id, &Listed::default()),
                Err(_) => {}
            }
            if is_first {
                self.strays.note_change(cx);
            }
        }
        self.measure_next_stray(cx);
    }

    fn forget_stray(&mut self, cx: &mut Cx<'_>, id: StrayId) -> Option<Stray> {
        let examination = self.strays.examination.as_ref();
        if examination.is_some_and(|examination| examination.stray == id) {
            self.cancel_examination(cx);
        }
        let stray = self.strays.all.remove(&id)?;
        if let Some(key) = stray.partition {
            self.strays.by_partition.remove(&(key, id));
        }
        self.strays.note_change(cx);
        Some(stray)
    }
}
