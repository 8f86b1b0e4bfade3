//! Steps the store, and keeps the model up to date with the events that it reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::mutant::{MutantId as Mutant, Mutants};
use trialog_log::{LogEvent, LogStore, LogView, ReadId};
use trialog_sim_base::Invariant;
use trialog_sim_base::damage::{Outcome, Snapshot};
use trialog_wire::ids::{LogId, Offset, Uuid};

use crate::crashes::Crashes;
use crate::model::{Partition, State};
use crate::process::Process;
use crate::reads::Request;
use crate::setup::Setup;
use crate::{Checked, require};

/// A wait that takes more steps than this will never end.
const STEPS_MAX: usize = 20_000;
/// How long a wait may take while no operation is in flight.
const TIMEOUT_MS: u64 = 20_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Starting,
    Running,
    Stopping,
    Stopped,
    /// The store has reported that the node must stop.
    Fatal,
}

#[derive(Clone, Debug)]
pub struct World {
    pub setup: Setup,
    pub process: Process,
    pub phase: Phase,
    /// The metadata log, and then one partition for each topic.
    pub partitions: Vec<Partition>,
    /// The topic ids of the logs whose deletion is not yet durable.
    pub deleting: BTreeMap<LogId, Uuid>,
    /// The topic ids whose logs must never return.
    pub deleted: BTreeSet<Uuid>,
    /// The reads and lookups in flight, each with the index of its partition.
    pub requests: BTreeMap<ReadId, (usize, Request)>,
    /// The log directory in which a file outside the logs is damaged, and what the table of damage permits.
    pub damaged_dir: Option<(usize, Outcome)>,
    /// The log directories before each of the latest actions, the newest first.
    pub versions: Vec<Arc<Vec<Snapshot>>>,
    /// The trace has had a shutdown. A crash beside its marker may look like one of Apache Kafka.
    pub has_stopped: bool,
    /// The number of actions for which the disk stays full.
    pub full_for: u64,
    /// The process has started without its journal volume, and must exit.
    pub lacks_journal_volume: bool,
    pub appends: u64,
    pub crashes: Crashes,
}

impl World {
    pub fn new(seed: u64, mutant: Option<Mutant>) -> World {
        let setup = Setup::draw(seed);
        let config = setup.store.metadata_config.clone();
        let metadata = Partition::new(
            "__cluster_metadata",
            Uuid::METADATA_TOPIC,
            config,
            State::Creating,
        );
        let topics = setup.topics.iter().map(|(topic, config)| {
            Partition::new(
                topic,
                Uuid([0; 16]),
                config.clone(),
                State::Absent { may_return: false },
            )
        });
        World {
            process: Process::new(setup.clone(), mutant.map_or(Mutants::NONE, Mutants::only)),
            phase: Phase::Stopped,
            partitions: [metadata].into_iter().chain(topics).collect(),
            deleting: BTreeMap::new(),
            deleted: BTreeSet::new(),
            requests: BTreeMap::new(),
            damaged_dir: None,
            versions: Vec::new(),
            has_stopped: false,
            full_for: 0,
            lacks_journal_volume: false,
            appends: 0,
            crashes: Crashes::default(),
            setup,
        }
    }

    /// The log of a partition, if it is in service and not being truncated.
    pub fn serving(&self, index: usize) -> Option<(LogId, LogView<'_>)> {
        serving(&self.process.store, &self.partitions[index])
    }

    /// Calls the store, and handles its events.
    pub fn call(&mut self, call: impl FnOnce(&mut LogStore, &mut Cx<'_>)) -> Checked {
        self.process.call(call)?;
        self.take_events().map(drop)
    }

    /// Takes one step, and forks after it. Returns false if nothing is ready.
    pub fn step(&mut self) -> Checked<bool> {
        if matches!(self.phase, Phase::Stopped | Phase::Fatal) {
            return Ok(false);
        }
        let Some(step) = self.process.step()? else {
            return Ok(false);
        };
        let has_reported = self.take_events()?;
        self.fork_after(step, has_reported)?;
        Ok(true)
    }

    /// Takes up to `count` steps. Operations that are held back stay in flight.
    pub fn steps(&mut self, count: u64) -> Checked {
        for _ in 0..count {
            if !self.step()? {
                break;
            }
        }
        Ok(())
    }

    /// Runs all work that does not depend on the operations which are already held back.
    pub fn overtake(&mut self) -> Checked {
        self.process.may_hold = false;
        self.steps(400)?;
        self.process.may_hold = true;
        Ok(())
    }

    /// Runs until `is_done`, or until the process must stop.
    pub fn wait_for(&mut self, goal: &str, mut is_done: impl FnMut(&World) -> bool) -> Checked {
        let mut pause_ms = 1;
        for _ in 0..STEPS_MAX {
            if is_done(self) || self.phase == Phase::Fatal {
                return Ok(());
            }
            if !self.step()? && !self.process.shorten_holds() {
                if pause_ms > TIMEOUT_MS {
                    break;
                }
                self.process.advance_clock(Duration::from_millis(pause_ms));
                pause_ms += pause_ms.div_ceil(2);
            }
        }
        Err((Invariant::Progress, format!("timed out waiting for {goal}")))
    }

    /// Applies the store's events to the model. Returns whether there were any.
    pub fn take_events(&mut self) -> Checked<bool> {
        let has_events = self.process.store.has_events();
        self.observe()?;
        let mut shortened = Vec::new();
        while let Some(event) = self.process.store.next_event() {
            if let LogEvent::AppendsLost(id, ..) | LogEvent::Truncated(id, _) = event {
                shortened.push(id);
            }
            self.on_event(event)?;
        }
        for id in shortened {
            self.check_shortened(id)?;
        }
        Ok(has_events)
    }

    /// After a rollback or a truncation, the producers must be those of the remaining batches. The
    /// next append or restart would hide a difference.
    fn check_shortened(&mut self, id: LogId) -> Checked {
        let index = (self.partitions.iter()).position(|partition| partition.id == Some(id));
        let Some(index) = index.filter(|_| self.phase == Phase::Running) else {
            return Ok(());
        };
        let Some((_, view)) = serving(&self.process.store, &self.partitions[index]) else {
            return Ok(());
        };
        self.partitions[index].observe(&view)?;
        self.check_producers(index, id)
    }

    fn observe(&mut self) -> Checked {
        let (store, mut committed) = (&self.process.store, None);
        for partition in &mut self.partitions {
            if let Some(view) = partition.id.and_then(|id| store.view(id))
                && view.dir != std::mem::replace(&mut partition.dir, view.dir)
            {
                // The destination of a move has synced the log only once.
                partition.proven = partition.origin();
                partition.cancel_proofs();
            }
            if let Some((id, view)) = serving(store, partition) {
                partition.check_expired(view.start, self.process.now.wall)?;
                partition.observe(&view)?;
                if let Some(epochs) = store.epochs(id) {
                    partition.check_first_epoch(epochs)?;
                }
                committed = committed.or(partition.completes_commit().then_some(view.dir));
            }
        }
        for partition in &mut self.partitions {
            // On a full disk, a sync may go unrecorded.
            if committed == Some(partition.dir) && !self.process.was_full {
                partition.on_commit();
            }
        }
        Ok(())
    }

    fn on_event(&mut self, event: LogEvent) -> Checked {
        let has_cause =
            self.process.has_failed || (self.partitions[0].id.is_none() && self.process.was_full);
        match event {
            LogEvent::AllOpened if self.phase == Phase::Starting => self.phase = Phase::Running,
            LogEvent::Stopped => self.phase = Phase::Stopped,
            LogEvent::Fatal(_) if self.lacks_journal_volume => self.phase = Phase::Fatal,
            LogEvent::Fatal(message) => {
                require!(
                    has_cause
                        || self.partitions[0].may_be_rejected()
                        || (0..self.setup.dirs).any(|dir| self.may_fail(dir)),
                    NodeInvariant,
                    "the store stops on a healthy disk: {message}"
                );
                self.process.trace.note(|| format!("  fatal: {message}"));
                self.phase = Phase::Fatal;
            }
            LogEvent::DirectoryFailed(dir) => {
                require!(
                    has_cause || self.may_fail(dir) || self.partitions[0].may_be_rejected(),
                    NodeInvariant,
                    "/d{dir} fails without an I/O error"
                );
                self.process.trace.note(|| format!("  /d{dir} has failed"));
                self.process.disk.mark_failed(dir);
            }
            LogEvent::Deleted(id) => {
                if let Some(topic_id) = self.deleting.remove(&id)
                    && !self.process.has_failed
                    && !self.deleting.values().any(|other| *other == topic_id)
                    && self.process.store.move_count() == 0
                    && self.index_of_topic(topic_id).is_none()
                {
                    self.process
                        .trace
                        .note(|| format!("  the log of topic {topic_id} is deleted"));
                    self.deleted.insert(topic_id);
                }
            }
            LogEvent::Cleanable(id) => {
                let view = self.process.store.view(id);
                let replicated = view.map_or(Offset(0), |view| view.high_watermark);
                self.process
                    .call(|store, cx| store.clean(cx, id, replicated))?;
            }
            LogEvent::ReadDone(id, result) => self.on_read_done(id, result)?,
            LogEvent::LookupDone(id, result) => self.on_lookup_done(id, result)?,
            LogEvent::Opened(id)
            | LogEvent::Offline(id, _)
            | LogEvent::Written(id, _)
            | LogEvent::Acknowledged(id, _)
            | LogEvent::AppendsLost(id, ..)
            | LogEvent::Truncated(id, _)
            | LogEvent::StartMoved(id, _) => self.on_log_event(id, event, has_cause)?,
            _ => {}
        }
        Ok(())
    }

    fn on_log_event(&mut self, id: LogId, event: LogEvent, has_cause: bool) -> Checked {
        let Some(partition) = self
            .partitions
            .iter_mut()
            .find(|partition| partition.id == Some(id))
        else {
            return Ok(());
        };
        let (text, offset) = match event {
            LogEvent::Opened(_) => {
                partition.state = State::Exists;
                ("is created and ends at", partition.end)
            }
            LogEvent::Offline(_, message) => {
                let lacks_space = self.process.was_full && partition.state == State::Creating;
                require!(
                    has_cause
                        || lacks_space
                        || partition.is_taken_offline
                        || partition.may_be_rejected(),
                    Damaged,
                    "{partition} goes offline on a healthy disk: {message}"
                );
                ("is offline, and was synced to", partition.synced)
            }
            LogEvent::Acknowledged(_, offset) if !partition.config.has_relaxed_flush() => {
                partition.on_synced(offset);
                ("is durable to", offset)
            }
            LogEvent::Written(_, offset) | LogEvent::Acknowledged(_, offset) => {
                partition.on_written(offset);
                ("is written to", offset)
            }
            LogEvent::AppendsLost(_, offset, _) => {
                partition.on_appends_lost(offset)?;
                ("is rolled back to", offset)
            }
            LogEvent::Truncated(_, offset) => {
                partition.on_truncated(offset)?;
                ("is truncated to", offset)
            }
            LogEvent::StartMoved(_, offset) if partition.truncation.is_none() => {
                partition.durable_start = partition.durable_start.max(offset);
                ("durably starts at", offset)
            }
            _ => return Ok(()),
        };
        self.process
            .trace
            .note(|| format!("  {partition} {text} {offset}"));
        Ok(())
    }

    /// Whether damage permits the store to give up a log directory.
    pub fn may_fail(&self, dir: usize) -> bool {
        self.damaged_dir
            .is_some_and(|(damaged, outcome)| damaged == dir && outcome != Outcome::Unaffected)
    }

    /// The partition that should have a log with this topic id.
    pub fn index_of_topic(&self, topic_id: Uuid) -> Option<usize> {
        self.partitions.iter().position(|partition| {
            partition.topic_id == topic_id && !matches!(partition.state, State::Absent { .. })
        })
    }
}

fn serving<'a>(store: &'a LogStore, partition: &Partition) -> Option<(LogId, LogView<'a>)> {
    let id = partition.id.filter(|_| partition.truncation.is_none())?;
    let view = store.view(id)?;
    (view.health.is_online() && store.directory_online(view.dir)).then_some((id, view))
}
