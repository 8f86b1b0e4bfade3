//! Compares the last stable offset and the aborted transactions of one replica with a replay of the batches on its disk.

use bytes::Bytes;
use trialog_core::node::Node;
use trialog_log::LogView;
use trialog_partition::Partition;
use trialog_sim_base::disk::Disk;
use trialog_sim_model::exemptions::Exemption;
use trialog_wire::ids::Offset;
use trialog_wire::wire::batch;

use super::replay::{Batch, Replay, Span};

/// A replica that is open, and not being truncated.
#[derive(Clone, Copy)]
pub(super) struct OpenReplica<'a> {
    disk: &'a Disk,
    pub node: &'a Node,
    pub replica: &'a Partition,
    pub view: LogView<'a>,
}

/// The batches that a replica has written since it was opened or truncated, and those that it had then.
#[derive(Clone, Debug)]
pub(super) struct ReplicaLog {
    /// It may still have batches that compaction has removed.
    pub replay: Replay,
    /// The written offset and the high watermark at the last update.
    pub offsets: (Offset, Offset),
    /// The written offset when the replica was opened or truncated.
    recovered_end: i64,
    /// The name of the last segment that was read, and the position after its last batch.
    cursor: (String, usize),
    /// False if a file was corrupt or missing.
    is_complete: bool,
}

/// How a replica differs from its batches.
pub(super) enum Difference {
    Wrong(String),
    Exempt(Exemption),
}

impl<'a> OpenReplica<'a> {
    pub fn new(disk: &'a Disk, node: &'a Node, replica: &'a Partition) -> Option<OpenReplica<'a>> {
        let open = OpenReplica::until_this_step(disk, node, replica)?;
        (open.view.health.is_online() && replica.is_open()).then_some(open)
    }

    /// Also accepts a replica that the current step has taken offline.
    pub fn until_this_step(
        disk: &'a Disk,
        node: &'a Node,
        replica: &'a Partition,
    ) -> Option<OpenReplica<'a>> {
        let view = node.store().view(replica.log)?;
        (!replica.is_truncating()).then_some(OpenReplica {
            disk,
            node,
            replica,
            view,
        })
    }

    /// The name of its directory.
    pub fn name(&self) -> String {
        format!("{}-{}", self.view.topic, self.view.partition)
    }

    /// Whether one of its files is corrupt or unreadable until an operator restores it.
    pub fn needs_repair(&self) -> bool {
        self.disk.needs_repair_in(self.view.dir, &self.name())
    }

    fn aborted(&self, from: i64, below: i64) -> impl Iterator<Item = (i64, i64)> {
        let aborted = self
            .node
            .store()
            .aborted(self.replica.log, Offset(from), Offset(below));
        aborted.map(|(producer, first)| (producer.0, first.0))
    }
}

impl ReplicaLog {
    pub fn load(open: &OpenReplica<'_>) -> ReplicaLog {
        let mut log = ReplicaLog {
            replay: Replay::default(),
            offsets: (open.view.written, open.replica.high_watermark()),
            recovered_end: open.view.written.0,
            cursor: (String::new(), 0),
            is_complete: false,
        };
        log.reload(open);
        log
    }

    /// Reads the batches that were written since the last call.
    pub fn update(&mut self, open: &OpenReplica<'_>) {
        let written = open.view.written;
        let has_grown = self.offsets.0 < written;
        self.offsets = (written, open.replica.high_watermark());
        if !has_grown {
            return;
        }
        let (segment, position) = self.cursor.clone();
        self.read(open, segment, position, true);
        while self.replay.end() < written.0 {
            let end = self.replay.end();
            self.read(open, format!("{end:020}.log"), 0, true);
            // Compaction has replaced the segment, or has left a gap in the leader's log.
            if self.replay.end() == end {
                return self.reload(open);
            }
        }
    }

    fn reload(&mut self, open: &OpenReplica<'_>) {
        self.replay = Replay::default();
        let mut names = open
            .disk
            .list(open.view.dir, &[&open.name()])
            .unwrap_or_default();
        names.retain(|name| name.ends_with(".log"));
        names.sort_unstable();
        for name in names {
            self.read(open, name, 0, false);
        }
        let LogView { start, written, .. } = open.view;
        self.is_complete =
            !open.needs_repair() && (self.replay.end() == written.0 || written <= start);
    }

    fn read(
        &mut self,
        open: &OpenReplica<'_>,
        segment: String,
        position: usize,
        is_contiguous: bool,
    ) {
        let content = open.disk.content(open.view.dir, &[&open.name()], &segment);
        let block = Bytes::copy_from_slice(
            content
                .and_then(|content| content.get(position..))
                .unwrap_or_default(),
        );
        let mut len = 0;
        for view in batch::batches(&block).map_while(Result::ok) {
            let (base, end) = (view.header.base_offset.0, self.replay.end());
            if view.header.next_offset() > open.view.written
                || (is_contiguous && base != end)
                || !view.crc_holds()
            {
                break;
            }
            // A swap may not have removed the old segments yet.
            if base >= end {
                len = view.at + view.bytes.len();
                self.replay.push(Batch::new(view));
            }
        }
        if len > 0 {
            self.cursor = (segment, position + len);
        }
    }

    /// Applies `rule`. Only a difference from the current files counts.
    pub fn check(
        &mut self,
        open: &OpenReplica<'_>,
        rule: impl Fn(&ReplicaLog, &OpenReplica<'_>) -> Option<Difference>,
    ) -> Option<Difference> {
        if self.is_complete
            && let exempt @ Difference::Exempt(_) = rule(self, open)?
        {
            return Some(exempt);
        }
        // While a file is corrupt, reading it again would not help.
        if self.is_complete || !open.needs_repair() {
            self.reload(open);
        }
        if self.is_complete {
            rule(self, open)
        } else {
            Some(Difference::Exempt(Exemption::UnreadableBatches))
        }
    }

    pub fn wrong_stable_offset(&self, open: &OpenReplica<'_>) -> Option<Difference> {
        let (start, committed) = (open.view.start.0, open.replica.high_watermark());
        let actual = open
            .node
            .store()
            .last_stable_offset(open.replica.log, committed)
            .0;
        // The first batches of an open transaction may have been deleted.
        if start > 0 && actual <= start {
            return None;
        }
        let first_open = |below: i64, from: i64| {
            let is_open = |span: &&Span| {
                span.first >= from && span.end.is_none_or(|(marker, _)| marker >= below)
            };
            let first = self.replay.spans().iter().find(is_open);
            first.map_or(committed.0, |span| span.first.min(committed.0))
        };
        let min = first_open(committed.0, 0);
        if actual == min {
            return None;
        }
        // A producer snapshot does not record which markers are uncommitted (Kafka's `ProducerStateManager.unreplicatedTxns`).
        let max = first_open(committed.0.max(self.recovered_end), start);
        // So the cleaner, which stops at the last stable offset (`LogCleanerManager.cleanableOffsets`), may remove the first batches of such
        // a transaction. A later recovery from an older snapshot knows its first offset again.
        let next = self.replay.batches_from(actual).next();
        let has_uncommitted_marker = |span: &Span| {
            span.first < committed.0
                && span
                    .end
                    .is_some_and(|(marker, _)| (committed.0..self.recovered_end).contains(&marker))
        };
        let is_cleaned = actual < min
            && next.is_some_and(|batch| batch.offset() > actual)
            && self.replay.spans().iter().any(has_uncommitted_marker);
        if is_cleaned || (min..=max).contains(&actual) {
            return Some(Difference::Exempt(Exemption::RecoveredMarkers));
        }
        Some(Difference::Wrong(format!(
            "has the last stable offset {actual} at high watermark {committed}, but its batches give {min}"
        )))
    }

    pub fn wrong_aborted_transactions(&self, open: &OpenReplica<'_>) -> Option<Difference> {
        let start = open.view.start.0;
        let all = open.aborted(start, i64::MAX).collect();
        if let Some(misread) = self.replay.misread(self.replay.batches_from(start), all) {
            return Some(Difference::Wrong(format!(
                "has aborted transactions that {misread}"
            )));
        }
        let spans = self.replay.spans().iter();
        let mut aborted =
            spans.filter(|span| span.first >= start && matches!(span.end, Some((_, false))));
        let Span {
            producer_id, first, ..
        } = aborted.find(|span| {
            !open
                .aborted(span.first, span.first + 1)
                .any(|(producer_id, _)| producer_id == span.producer_id)
        })?;
        Some(Difference::Wrong(format!(
            "does not find the aborted transaction of producer {producer_id} for a read of offset {first} alone"
        )))
    }
}
