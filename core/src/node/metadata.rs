//! Routes metadata: the controller's records to the log, committed records to the image, and the image's changes to the other modules.

use std::collections::BTreeSet;

use trialog_base::event::{Event, FailoverReason};
use trialog_base::io::{Cx, Halt, Wake};
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_metadata::{Delta, Image, Listing, ReplayError};
use trialog_quorum::{QuorumEvent, SnapshotId, checkpoint};
use trialog_wire::ids::{LeaderEpoch, Offset, Uuid};
use trialog_wire::{MetadataRecord, Str};

use super::scheduler::Timer;
use super::{Node, Phase};
use crate::api::connection::Serving;
use crate::api::controller::Purpose;
use crate::instrumentation::{Mark, Mutant};

/// A step replays no further batch after this many records.
const RECORDS_PER_STEP: usize = 1_000;

/// The progress of replay and snapshots.
#[derive(Clone, Debug, Default)]
pub(super) struct Replay {
    /// The records that the current step has replayed.
    pub records: usize,
    /// A snapshot from the leader that is being loaded. It replaces the image once it is complete.
    incoming: Option<Image>,
    /// The position in the snapshot that is being written. The image must not change meanwhile.
    outgoing: Option<Listing>,
    /// The logs on disk have been compared with the metadata.
    has_compared_logs: bool,
}

impl Replay {
    fn is_paused(&self, cx: &Cx) -> bool {
        self.outgoing.is_some() || self.records >= cx.chunks.items(RECORDS_PER_STEP)
    }
}

impl Node {
    /// Routes the quorum's events until the replay budget of the step is spent. The events of the logs go first.
    pub(super) fn route_quorum_events(&mut self, cx: &mut Cx) {
        while self.phase != Phase::Halted
            && !self.replay.is_paused(cx)
            && let Some(event) = self.quorum.next_event()
        {
            cx.wake(Trigger::Quorum);
            cx.wake(Trigger::Controller);
            self.on_quorum_event(cx, event);
            self.route_log_events(cx);
        }
        self.note_loaded_acls();
    }

    pub(super) fn quorum_timer(&self) -> Timer {
        match self.quorum.has_events() && self.replay.outgoing.is_none() {
            true => Some((Instant(0), Wake::Continue)),
            false => self.quorum.next_wakeup(),
        }
    }

    fn on_quorum_event(&mut self, cx: &mut Cx, event: QuorumEvent) {
        match event {
            QuorumEvent::Leads { epoch: _ } => {
                let identity =
                    self.broker
                        .incarnation
                        .identity(cx, &self.config, &self.store, &self.quorum);
                self.controller.activate(identity, self.quorum.bootstrap());
                self.controller
                    .note_absent_brokers(|node| self.quorum.absent_since(cx.now.mono, node));
                if self.controller.image().in_transaction() {
                    cx.out.mark(Mark::TransactionAborted);
                }
                // The broker of this node may have to wait until the other brokers have contacted the controller.
                if self.phase == Phase::Starting && !self.is_only_node() {
                    self.conns.serving = Serving::ControllerListeners;
                }
            }
            QuorumEvent::Resigned => {
                self.controller.deactivate(&self.image, cx.mutants);
                self.healer.deactivate();
                self.monitor.failovers.abort();
                self.on_resigned(cx);
            }
            QuorumEvent::Joined => {
                if self.phase == Phase::Starting {
                    self.conns.serving = Serving::ControllerListeners;
                }
            }
            QuorumEvent::SnapshotStarted => self.replay.incoming = Some(Image::default()),
            QuorumEvent::SnapshotLoaded => self.install_snapshot(cx),
            QuorumEvent::Loaded {
                last,
                epoch,
                records,
            } => {
                if let Some(incoming) = &mut self.replay.incoming {
                    self.replay.records += records.len();
                    let mut unused = Delta::default();
                    let read = incoming.replay(last, epoch, records, &mut unused, cx.mutants);
                    if let Err(error) = read {
                        self.halt(cx, unreadable(&error));
                    }
                    return;
                }
                let controller = &mut self.controller;
                let replayed = controller.replay(last, epoch, records.clone(), cx.mutants);
                if let Err(error) = replayed {
                    return self.halt(cx, unreadable(&error));
                }
                self.apply(cx, last, epoch, records);
            }
            QuorumEvent::Committed {
                last,
                epoch,
                records,
            } => self.apply(cx, last, epoch, records),
            QuorumEvent::Fatal(message) => self.halt(cx, Halt::Fatal(message)),
        }
    }

    /// Sends the registration of a standby controller, if the metadata lacks it.
    pub(super) fn register_standby(&mut self, cx: &mut Cx) {
        if self.file.roles().controller && self.quorum.is_caught_up() {
            let incarnation = &mut self.broker.incarnation;
            let identity = incarnation.identity(cx, &self.config, &self.store, &self.quorum);
            self.standby.poll(
                cx,
                identity,
                &self.file,
                &self.image,
                &mut self.forwarding,
                Purpose::Registration,
            );
        }
    }

    /// A snapshot or a part of the log may lack later denials, so the ACLs count only once the image has caught up with the quorum.
    fn note_loaded_acls(&mut self) {
        self.has_loaded_acls = self.has_loaded_acls
            || (self.image.metadata_version() > 0
                && (self.controller.is_active() || self.quorum.is_caught_up()));
    }

    /// Applies committed records to the image.
    fn apply(
        &mut self,
        cx: &mut Cx,
        last: Offset,
        epoch: LeaderEpoch,
        records: Vec<MetadataRecord>,
    ) {
        self.replay.records += records.len();
        if self.controller.is_active() {
            trialog_metadata::report_unclean_elections(cx, &self.image, &records);
        }
        let changes = &mut self.api.commits.changes;
        let admin_batch = changes.on_batch_committed(&self.image, (epoch, last), &records);
        let mut delta = Delta::default();
        let image = &mut self.image;
        if let Err(error) = image.replay(last, epoch, records, &mut delta, cx.mutants) {
            return self.halt(cx, unreadable(&error));
        }
        if let Some(batch) = admin_batch {
            batch.report(cx, &self.image, &delta);
        }
        self.on_changed(cx, delta);
    }

    /// Replaces the image with the leader's snapshot, because this node was too far behind.
    fn install_snapshot(&mut self, cx: &mut Cx) {
        let Some(incoming) = self.replay.incoming.take() else {
            return;
        };
        let delta = Delta::between(&self.image, &incoming);
        self.image = incoming;
        self.followers
            .guard
            .on_snapshot(self.id, &self.image, &delta);
        let controller = &mut self.controller;
        controller.deactivate(&self.image, cx.mutants);
        self.on_changed(cx, delta);
    }

    /// Passes `trialog.log.level` to the driver, which owns the log, if it differs from `previous`.
    pub(super) fn report_log_level(&self, cx: &mut Cx, previous: Option<&str>) {
        let level = self.config.trialog_log_level();
        if level != previous {
            let level = level.map(|level| level.to_owned().into());
            cx.out.event(Event::LogLevel(level));
        }
    }

    pub(super) fn on_changed(&mut self, cx: &mut Cx, mut delta: Delta) {
        cx.wake(Trigger::Metadata);
        self.monitor.failovers.on_committed(cx, &self.image);
        self.healer.on_committed(cx.now.mono, &self.image, &delta);
        let warnings = self.broker.peer_files.warnings(&self.config);
        self.review_peer_files(cx, &mut delta);
        if delta.configures_brokers() {
            let config = self.file.overlaid(self.image.dynamic(self.file.node_id()));
            let previous = std::mem::replace(&mut self.config, config);
            self.report_log_level(cx, previous.trialog_log_level());
            self.store.configure_producer_expiry(&self.config);
            self.store
                .configure_cleaner(cx.now.mono, (&self.config).into());
            self.store
                .limit_moves(cx.now.mono, self.config.log_dirs_move_rate());
            self.conns.reconfigure(cx.now.mono, &self.config, cx.out);
        }
        self.conns.update_quotas(cx.now.mono, &self.image, &delta);
        if delta.credentials_removed {
            self.conns
                .close_deleted_users(cx, &self.config, &self.image);
        }
        if self.phase == Phase::Ready {
            self.changes.report(cx, &self.image, &delta);
            self.warn_of_omissions(cx, &warnings);
            if delta.features
                && let Err(message) = crate::broker::check_features(&self.image)
            {
                return self.halt(cx, Halt::Fatal(message));
            }
            if self.is_broker() {
                crate::broker::report_tiered_topics(
                    cx,
                    &self.config,
                    &self.image,
                    delta.configs.iter(),
                );
            }
        }
        if !self.is_broker() {
            return;
        }
        if let Err(message) = self.broker.incarnation.check_not_replaced(cx, &self.image) {
            self.halt(cx, Halt::Fatal(message));
        }
        if delta.configures_brokers() || !delta.topics_removed.is_empty() {
            self.api.auto_creation.rejection.clear();
        }
        if delta.acls {
            self.api.fetch.on_acls_changed();
        }
        if delta.configures_brokers() || delta.balance_state {
            let targets = &mut self.broker.directories.healing_targets;
            targets.reload(&self.image, self.id);
        }
        if delta.configures_brokers() || delta.features || delta.cluster {
            self.broker.review_cordons(cx.now.mono, &logs!(self));
        }
        let (config, image) = (&self.config, &self.image);
        self.api.fetch.update_throttle(cx, config, image, &delta);
        self.followers.update_throttle(cx, config, image, &delta);
        self.notify_groups(cx, &delta);
        self.broker.lifecycle.on_metadata(cx.now.mono, &self.image);
        // Until it has this incarnation's registration, the image may lack some groups.
        if self.broker.lifecycle.entry(&self.image).is_some() {
            self.api.share.leaders.on_metadata(cx, &self.image, &delta);
        }
        self.api
            .share
            .client
            .abandon_fenced_brokers(cx, &self.image);
        self.with_remote(|remote| remote.on_metadata(cx, &delta));
        self.followers.guard.note(self.id, &self.image, &delta);
        self.replicas.note(&self.image, delta);
        self.compare_logs(cx);
    }

    /// Notifies the group coordinator of created, extended and deleted topics. New ACLs change the topics that regular expressions match.
    fn notify_groups(&mut self, cx: &mut Cx, delta: &Delta) {
        let topics = &self.image.topics;
        let single = delta.partitions_created.iter().map(|(id, _)| id);
        let in_runs = delta.runs.iter().map(|(id, _)| id);
        let changed: BTreeSet<&Uuid> = single.chain(in_runs).collect();
        mutate!(cx.mutants, Mutant::HideNewPartitions => let changed = {
            let created = changed.iter().copied().filter(|id| delta.topics_created.contains(*id));
            BTreeSet::from_iter(created)
        });
        let changed = changed.into_iter().filter_map(|id| topics.by_id(*id));
        let changed: Vec<Str> = changed.map(|topic| topic.name.clone()).collect();
        let removed = delta.topics_removed.iter();
        let removed: Vec<Str> = removed.map(|topic| topic.name.clone()).collect();
        if !changed.is_empty() || !removed.is_empty() || delta.acls {
            self.coordinators
                .groups
                .on_topics(cx, &mut logs!(self), &changed, &removed);
        }
    }

    /// Writes the next chunk of a snapshot, if one is due or in progress. True if there is another.
    pub(super) fn write_snapshot(&mut self, cx: &mut Cx) -> bool {
        let (quorum, image, store) = (&mut self.quorum, &self.image, &mut self.store);
        if self.replay.outgoing.is_none() {
            let is_due = quorum.is_snapshot_due(cx.now.mono);
            let may_begin = is_due && !image.in_transaction();
            mutate!(cx.mutants, Mutant::SnapshotInTransaction => let may_begin = is_due);
            if !may_begin {
                return false;
            }
            let end = image.offset.next();
            mutate!(cx.mutants, Mutant::NameSnapshotTooFar => let end = quorum.next_offset());
            let id = SnapshotId {
                end,
                epoch: image.epoch,
            };
            self.replay.outgoing = quorum.begin_snapshot(cx, id).then(Listing::default);
        }
        let Some(listing) = &mut self.replay.outgoing else {
            return false;
        };
        let records = image.list(listing, cx.chunks.items(checkpoint::BATCH_RECORDS));
        mutate!(cx.mutants, Mutant::LeaveProducerIdsOut => let records = {
            let mut kept = records.clone();
            kept.retain(|(record, _)| !matches!(record, MetadataRecord::ProducerIds(_)));
            kept
        });
        quorum.add_to_snapshot(&records);
        if *listing == Listing::Done {
            quorum.finish_snapshot(cx, store);
            self.replay.outgoing = None;
        }
        self.replay.outgoing.is_some()
    }

    /// Starts the search for logs without a topic. The image must have this incarnation's registration, because only then does it have
    /// everything that was committed before the start.
    pub(super) fn compare_logs(&mut self, cx: &mut Cx) {
        if !self.broker.incarnation.logs_recovered || self.replay.has_compared_logs {
            return;
        }
        let is_current = self.broker.lifecycle.entry(&self.image).is_some();
        mutate!(cx.mutants, Mutant::CompareLogsWithOutdatedMetadata
            => let is_current = self.image.broker_epoch(self.id) >= 0);
        if is_current {
            self.replay.has_compared_logs = true;
            self.replicas.on_logs_found(&self.store);
        }
    }

    /// Applies a chunk of the image's changes to the local partitions. True if there was one.
    pub(super) fn assign_partitions(&mut self, cx: &mut Cx) -> bool {
        if !self.replicas.has_work() {
            return false;
        }
        let released = self.replicas.resume(
            cx,
            &self.config,
            &mut self.store,
            &self.image,
            &mut self.partitions,
        );
        self.on_replicas_changed(cx);
        for (log, released) in released {
            self.on_partition_changed(cx, log, released);
        }
        true
    }

    /// Appends the next chunk of the controller's registrations, fencings and elections. True if there was one.
    pub(super) fn resume_controller_jobs(&mut self, cx: &mut Cx) -> bool {
        if !self.controller.is_active() {
            return false;
        }
        if !self.controller.is_settled() {
            // The last job may end without records, and the requests that wait for a free controller must notice that.
            cx.wake(Trigger::Controller);
        }
        match self
            .controller
            .resume(self.quorum.next_offset(), cx.mutants)
        {
            Ok(Some(records)) => {
                self.healer.note_unfenced(&self.controller);
                writer!(self).append(cx, &records);
            }
            Ok(None) => {
                let responses = self
                    .api
                    .commits
                    .finish_registrations(cx, &mut writer!(self));
                self.hold(cx, responses);
                return false;
            }
            Err(message) => self.halt(cx, Halt::Fatal(message)),
        }
        true
    }

    /// Appends the next chunk of a large topic creation, or of the changes after a directory failure. True if there was one.
    pub(super) fn resume_large_changes(&mut self, cx: &mut Cx) -> bool {
        let was_busy = self.controller.is_busy();
        if let Some(records) = self.controller.resume_creating() {
            let last = writer!(self).append(cx, &records);
            if !self.controller.is_creating() {
                cx.out.mark(Mark::LargeCreation);
                let response = self
                    .api
                    .commits
                    .on_creation_appended(self.quorum.epoch(), last);
                self.hold(cx, response);
            }
        } else if let Some(records) = self.controller.resume_directory_failure() {
            writer!(self).append(cx, &records);
        } else if !self.controller.forget_removed() {
            if was_busy != self.controller.is_busy() {
                cx.wake(Trigger::Controller);
            }
            return false;
        }
        cx.wake(Trigger::Controller);
        true
    }

    /// Runs the chunk of self-healing that is due. True if there was one.
    pub(super) fn heal(&mut self, cx: &mut Cx) -> bool {
        let Some(records) = self.healer.resume(cx, &mut self.controller) else {
            return false;
        };
        if !records.is_empty() {
            writer!(self).append(cx, &records);
            cx.wake(Trigger::Controller);
        }
        true
    }

    /// Runs the chunk of the review of replication that is due. True if there was one.
    pub(super) fn review_replication(&mut self, cx: &mut Cx) -> bool {
        if !self.controller.is_active() {
            return false;
        }
        let voters = self.quorum.voters().ids();
        let Some(records) = self.controller.review_replication(cx.now.mono, voters) else {
            return false;
        };
        if !records.is_empty() {
            writer!(self).append(cx, &records);
            cx.wake(Trigger::Controller);
        }
        true
    }

    pub(super) fn expire_broker_sessions(&mut self, cx: &mut Cx) {
        for (broker, last_contact) in self.controller.expire_sessions(cx.now.mono) {
            self.monitor
                .failovers
                .begin(broker, FailoverReason::Timeout, last_contact);
        }
        cx.wake(Trigger::Controller);
    }
}

fn unreadable(error: &ReplayError) -> Halt {
    Halt::Fatal(format!("the metadata log cannot be replayed: {error}"))
}
