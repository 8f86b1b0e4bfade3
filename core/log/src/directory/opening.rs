//! The last phase of a start: opens the directory's logs, determines whether records may be lost,
//! and retires the journal files of earlier incarnations.

use std::collections::BTreeSet;

use trialog_base::io::Cx;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_wire::ids::{Offset, Uuid};

use super::discard::Discard;
use super::incarnations::Missing;
use super::log_directory::Directory;
use super::startup::Startup;
use crate::disk::{Io, Task};
use crate::format::checkpoint::CheckpointKind;
use crate::format::journal_marker::JournalId;
use crate::format::names::{name, parse_log_name};
use crate::instrumentation::Mutant;
use crate::partition::{Identity, Log, Logs};
use crate::verdict::{Evidence, LastRun};

impl Directory {
    /// Starts to recover the log in the subdirectory `entry`.
    pub fn open_log(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs, entry: &str) {
        let key = parse_log_name(entry).expect("the listing has only the names of logs");
        let startup = self.starting();
        startup.assert_settled(io, "a log to open");
        let (last_run, is_synced) = (startup.listing.last_run(), startup.is_synced());
        let checkpointed = self.checkpoints.adopt(&key);
        let evidence = Evidence::new(
            checkpointed.or_zero(CheckpointKind::RecoveryPoints),
            last_run,
        );
        let (topic, partition) = key;
        let identity = Identity {
            id: logs.next_id(),
            topic,
            topic_id: Uuid::ZERO,
            partition,
            folder: io.new_folder(self.root.dir),
        };
        if is_synced && !identity.is_metadata() {
            io.ops.unchanged.insert(identity.id);
        }
        let mut config = if identity.is_metadata() {
            &io.config.metadata_config
        } else {
            &io.config.default_config
        }
        .clone();
        if let Some(interval) = self.index_intervals.adopt(&identity.topic) {
            config.index_interval_bytes = interval;
        }
        logs.insert(Log::open(
            cx,
            io,
            identity,
            name(entry),
            config,
            checkpointed,
            evidence,
        ));
    }

    /// Every log is open or offline: determines whether records may have been lost. Offline logs have
    /// the markers of the journals in `needed`.
    pub fn finish_startup(
        &mut self,
        mutants: &mut Mutants,
        io: &mut Io,
        logs: &mut Logs,
        needed: &BTreeSet<JournalId>,
    ) {
        let startup = self.startup.take().expect("a start ends once");
        startup.assert_settled(io, "the end of the start");
        self.manifest.reconcile(mutants, logs);
        self.inherited.found_logs = self.manifest.additions();
        let missing = self.missing_logs(mutants, &startup);
        let vanished = self.manifest.vanished();
        // The markers of a log that was not listed are unknown, and a vanished log may be put back.
        let markers = std::mem::take(&mut self.markers.inherited);
        let mut needs_all = (startup.offline_logs.iter()).any(|id| !markers.contains_key(id));
        for (key, log) in startup.journal.remaining() {
            needs_all |= vanished.contains(&key);
            logs.note_departed(key, log.truncations);
        }
        for key in vanished
            .iter()
            .filter_map(|key| self.manifest.checkpoint_key(*key))
        {
            self.checkpoints.keep_vanished(key, mutants);
        }
        let ids = logs.in_directory(self.root.dir).iter();
        let has_gap = ids
            .filter_map(|id| logs.get(*id))
            .any(|log| log.view().health.gap.is_some());
        let is_intact = !self.has_failed(io)
            && !has_gap
            && startup.offline_logs.is_empty()
            && startup.listing.last_run() != LastRun::KafkaCrashed;
        self.incarnations
            .assess(is_intact, startup.listing.was_clean(), missing);
        (self.inherited.needed, self.inherited.others) =
            startup.inherited_files(|journal| needs_all || needed.contains(&journal));
        self.retire_inherited(mutants, io);
    }

    /// The logs that the manifest, the journal or the recovery points mention, but that are not on disk.
    fn missing_logs(&self, mutants: &mut Mutants, startup: &Startup) -> Vec<Missing> {
        let vanished = self.manifest.vanished();
        let mut missing = Vec::from_iter(vanished.iter().map(|key| Missing::OfTopic(key.0, key.1)));
        for (key, log) in startup.journal.remaining() {
            if log.durable > Offset(0) && !vanished.contains(&key) {
                let is_unlisted = startup.listing.has_manifest;
                mutate!(mutants, Mutant::MissDeletedLogInJournal => let is_unlisted = false);
                if is_unlisted {
                    missing.push(Missing::Unlisted(key.0, key.1));
                } else {
                    missing.push(Missing::OfTopic(key.0, key.1));
                }
            }
        }
        // Checkpoints have no topic ids. After a crash they may still name a deleted topic, whose
        // successor would count as lost on all of its brokers. The manifest has the ids.
        let needs_names = startup.listing.was_clean() || !startup.listing.has_manifest;
        mutate!(mutants, Mutant::MissDeletedLogByName
            if self.checkpoints.orphans(CheckpointKind::RecoveryPoints)
                .any(|(_, offset)| offset > Offset(0))
            => let needs_names = true);
        let checkpointed = self
            .checkpoints
            .orphans(CheckpointKind::RecoveryPoints)
            .filter(|(_, offset)| needs_names && *offset > Offset(0));
        missing.extend(
            checkpointed.map(|((topic, partition), _)| Missing::Named(topic.clone(), *partition)),
        );
        missing
    }

    /// Has the next checkpoint of the recovery points remove the inherited files, if that is
    /// permitted. Call whenever a condition of the permit has been met.
    pub(super) fn retire_inherited(&mut self, mutants: &mut Mutants, io: &mut Io) {
        let found_logs = self.inherited.found_logs;
        let Ok(permit) = self.may_discard(mutants, io, Discard::InheritedFiles { found_logs })
        else {
            return;
        };
        self.checkpoints
            .retire(self.inherited.others.drain(..), permit);
        if !io.is_stopping() {
            self.checkpoints
                .request(CheckpointKind::RecoveryPoints, None);
            io.schedule.resume(Task::BuildCheckpoints(self.root.dir));
        }
    }

    pub fn on_incarnations_written(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        cx.wake(Trigger::Storage);
        if self.incarnations.on_written() {
            self.retire_inherited(cx.mutants, io);
        }
        self.incarnations.write(cx, io);
    }
}
