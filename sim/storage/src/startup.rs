//! Starts and stops the store, and matches the logs that it finds with the model, as a broker does with its metadata.

use trialog_sim_base::Invariant;
use trialog_sim_base::damage::Outcome;
use trialog_sim_base::derived;
use trialog_wire::ids::{LogId, Offset, Uuid};

use crate::damage::is_locked;
use crate::model::{Partition, State};
use crate::process::Crash;
use crate::world::{Phase, World};
use crate::{Checked, require};

/// The incarnation with which the broker is registered.
const INCARNATION: Uuid = Uuid([7; 16]);

impl World {
    pub fn crash(&mut self, crash: Crash) {
        let is_healthy = !self.process.has_failed && !self.process.was_full;
        let keeps_times = self.phase == Phase::Stopped && crash == Crash::Kill && is_healthy;
        self.process.crash(crash);
        self.phase = Phase::Stopped;
        self.deleting.clear();
        self.requests.clear();
        for partition in &mut self.partitions {
            (partition.id, partition.is_taken_offline) = (None, false);
            partition.cancel_proofs();
            if crash != Crash::Kill {
                partition.written = partition.synced;
            }
            for batch in &mut partition.batches {
                batch.arrival.take_if(|_| !keeps_times);
            }
        }
    }

    /// Starts the store, without waiting for its recovery.
    pub fn spawn(&mut self) -> Checked {
        self.phase = Phase::Starting;
        self.process.start()
    }

    /// Starts the store on a disk with free space, and waits for its recovery.
    pub fn open(&mut self) -> Checked {
        self.free_disk();
        self.spawn()?;
        self.wait_for("the logs to open", |world| world.phase == Phase::Running)
    }

    /// Starts the store, checks the bounds of its logs, and puts them into service.
    pub fn start(&mut self) -> Checked {
        self.open()?;
        for (id, topic_id) in self.match_logs()? {
            self.deleting.insert(id, topic_id);
            self.call(|store, cx| store.set_aside_duplicate(cx, id))?;
        }
        for partition in self.partitions.clone().into_iter().skip(1) {
            match partition.id {
                Some(id) => self.call(|store, cx| {
                    store.claim(cx, id, partition.topic_id);
                    store.configure(id, partition.config);
                    store.resume_move(cx, id);
                })?,
                None if self.deleting.is_empty() => self.deleted.extend([partition.topic_id]),
                None => {}
            }
        }

        self.call(|store, cx| store.add_incarnation(cx, INCARNATION, None))
    }

    /// Gives each partition its recovered log, and checks its bounds. Returns the other logs, with their topic ids.
    pub fn match_logs(&mut self) -> Checked<Vec<(LogId, Uuid)>> {
        let store = &self.process.store;
        let mut found = Vec::from_iter(store.logs().filter_map(|id| Some((id, store.view(id)?))));
        for partition in &mut self.partitions {
            if matches!(partition.state, State::Absent { .. })
                || matches!(partition.damage, Outcome::OlderLog | Outcome::Hole)
            {
                continue;
            }
            // An interrupted move can leave the original beside the copy.
            let copies =
                (0..found.len()).filter(|index| found[*index].1.topic_id == partition.topic_id);
            let Some(index) = copies.max_by_key(|index| found[*index].1.dir == partition.dir)
            else {
                // An offline log may lack its topic id.
                let is_reported = !store.directory_online(partition.dir)
                    || !store.found_all_synced_records(|_| true)
                    || partition.written == partition.origin();
                require!(
                    partition.state == State::Creating
                        || (partition.may_be_rejected() && is_reported),
                    Lost,
                    "{partition} is missing after recovery"
                );
                partition.state = State::Absent { may_return: true };
                continue;
            };
            let (id, view) = found.remove(index);
            // The store creates a missing metadata log again. The quorum then treats the disk as a new one.
            if partition.is_metadata() && partition.may_be_rejected() && view.end == Offset(0) {
                continue;
            }
            // The store opens a metadata log whose oldest segment was removed. The quorum, which this
            // world lacks, exits unless a snapshot covers it. Kafka too checks that only after it
            // has loaded the log, in `KafkaMetadataLog.recoverSnapshots`.
            let is_own_file_damaged =
                partition.damage == Outcome::Reported && self.damaged_dir.is_none();
            if partition.is_metadata()
                && is_own_file_damaged
                && view.health.is_online()
                && view.start > partition.start
            {
                continue;
            }
            if let Some(cause) = view
                .health
                .offline_cause()
                .filter(|_| partition.may_be_rejected())
            {
                self.process
                    .trace
                    .note(|| format!("  {partition} is offline: {cause}"));
                continue;
            }
            // A leader takes such a log offline, and a follower fetches again from the gap.
            // A log without its oldest segments is compared with another replica first.
            if (view.health.gap.is_some() || view.health.lacks_head) && partition.may_be_rejected()
            {
                continue;
            }
            require!(
                !(view.health.has_hole() || view.health.lacks_head) || partition.may_be_rejected(),
                Damaged,
                "{partition} has a hole after recovery"
            );
            // Such a log is repaired before it takes a write, but must serve no wrong read.
            if view.health.has_hole() {
                partition.damage = Outcome::WrongProducers;
            }
            require!(
                view.health.is_online(),
                Damaged,
                "{partition} is offline after recovery: {}",
                view.health.offline_cause().unwrap_or_default()
            );
            self.process.trace.note(|| {
                format!(
                    "  {partition} is recovered in /d{} from {} to {}",
                    view.dir, view.start, view.end
                )
            });
            partition.id = Some(id);
            partition.state = State::Exists;
            partition.on_recovered(&view)?;
        }
        let has_older_logs = self
            .damaged_dir
            .is_some_and(|(_, outcome)| outcome == Outcome::OlderLog)
            || (self.partitions.iter()).any(|partition| partition.damage == Outcome::OlderLog);
        for (_, view) in &found {
            require!(
                !self.deleted.contains(&view.topic_id)
                    || has_older_logs
                    || view.topic_id == Uuid::ZERO,
                Undeleted,
                "a deleted log of {}-0 is back after recovery",
                view.topic
            );
        }
        require!(
            store.found_all_synced_records(|_| false)
                || !store.has_incarnation(INCARNATION)
                || self.has_stopped
                || self.damaged_dir.is_some()
                || self.partitions.iter().any(Partition::may_be_rejected)
                || found.iter().any(|(_, view)| !view.health.is_online())
                || self
                    .partitions
                    .iter()
                    .any(|partition| partition.config.has_relaxed_flush()),
            Progress,
            "the store has lost nothing, but reports that synced records may be missing"
        );
        Ok(Vec::from_iter(
            found.iter().map(|(id, view)| (*id, view.topic_id)),
        ))
    }

    /// Shuts the store down, and checks the files that Apache Kafka would trust.
    pub fn stop(&mut self) -> Checked {
        self.process.trace.note(|| "stop".to_owned());
        (self.phase, self.has_stopped) = (Phase::Stopping, true);
        let store = &self.process.store;
        // The evidence of a possible loss stays until a new incarnation is listed, and this world has only one.
        let is_healthy = self.full_for == 0
            && store.found_all_synced_records(|_| true)
            && !self
                .partitions
                .iter()
                .any(|partition| partition.is_taken_offline)
            && (0..self.setup.dirs).all(|dir| store.directory_online(dir));
        self.call(|store, cx| store.shutdown(cx, 1))?;
        if self.full_for > 0 && self.process.draws.one_in(2) {
            let steps = self.process.draws.below(20);
            self.steps(steps)?;
            self.free_disk();
        }
        self.wait_for("the shutdown", |world| world.phase == Phase::Stopped)?;
        let disk = &self.process.disk;
        for partition in &mut self.partitions {
            let marker = disk.durable_root_file(partition.dir, ".kafka_cleanshutdown");
            require!(
                marker.is_some() || !is_healthy || self.process.has_failed || self.process.was_full,
                Derived,
                "the shutdown of /d{} is not clean, although its disk works",
                partition.dir
            );
            if marker.is_some() && partition.state == State::Exists && !self.process.has_failed {
                partition.on_synced(partition.end);
                partition.proven = partition.synced;
                require!(
                    !is_locked(disk, partition.dir),
                    Derived,
                    "Apache Kafka cannot open /d{} after a clean shutdown",
                    partition.dir
                );
                // That checker does not know transaction markers.
                if self.setup.has_transactions {
                    continue;
                }
                derived::agrees(
                    disk,
                    (partition.dir, &partition.to_string()),
                    true,
                    0,
                    partition.config.compact,
                )
                .map_err(|(_, message)| (Invariant::Derived, message))?;
            }
        }
        self.change_layout();
        self.check_length_markers()
    }
}
