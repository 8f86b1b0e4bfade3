//! The services that every log and log directory uses.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use trialog_base::config::loans::Share;
use trialog_base::event::{Event, Level};
use trialog_base::io::{Boot, Cx, JournalDirBoot, Name};
use trialog_wire::ids::{FileId, LogId};

use super::file_reads::{FileReads, FileResult};
use super::hold::Held;
use super::operations::Operations;
use super::plan::Plan;
use super::schedule::Schedule;
use super::space::{Placement, Space};
use super::state::DirectoryState;
use super::step::{Folder, Stage};
use super::throttle::Throttle;
use super::volume::Volume;
use super::waiter::{DirectoryPlan, DiskResult, FileUse, Lane, LogPlan, PlanId, Purpose, Signal};
use crate::cache::{BlockCache, TailBudget};
use crate::config::{ProducerUsage, StoreConfig};
use crate::types::{DiskUsage, LogEvent};

#[derive(Clone, Debug)]
pub struct Io {
    pub config: StoreConfig,
    /// In the order of `log.dirs`.
    pub volumes: Vec<Volume>,
    /// `trialog.journal.dir`.
    pub journal_dir: Option<JournalDirBoot>,
    /// The space of its volume, as the driver last reported it.
    pub journal_usage: Option<DiskUsage>,
    pub ops: Operations,
    pub schedule: Schedule,
    pub tails: TailBudget,
    pub blocks: BlockCache,
    /// The part of their configured sizes that both caches may use.
    pub cache_share: Share,
    pub throttle: Throttle,
    /// The logs whose disk operations wait for the end of a move.
    pub held: BTreeMap<LogId, Held>,
    /// The bytes that the scrubber has verified.
    pub scrubbed_bytes: u64,
    /// The producers of all logs at the start of the last check, and those recovered since.
    pub producer_usage: ProducerUsage,
    plans: BTreeMap<PlanId, Plan>,
    file_reads: FileReads,
    signals: Vec<Signal>,
    events: VecDeque<LogEvent>,
}

impl Io {
    pub fn new(config: StoreConfig, boot: &Boot) -> Io {
        let volumes = boot.log_dirs.iter().enumerate().map(|(dir, found)| {
            let (root, handle) = (found.dir, found.dir);
            Volume::new(Folder { dir, root, handle }, found.path.clone())
        });
        Io {
            config,
            volumes: volumes.collect(),
            journal_dir: boot.journal_dir.clone(),
            journal_usage: None,
            ops: Operations::new(boot),
            schedule: Schedule::default(),
            tails: TailBudget::default(),
            blocks: BlockCache::default(),
            cache_share: Share::ALL,
            throttle: Throttle::default(),
            held: BTreeMap::new(),
            scrubbed_bytes: 0,
            producer_usage: ProducerUsage::default(),
            plans: BTreeMap::new(),
            file_reads: FileReads::default(),
            signals: Vec::new(),
            events: VecDeque::new(),
        }
    }

    /// The current budget of `blocks`.
    pub fn cold_bytes(&self) -> u64 {
        self.cache_share.of(self.config.cold_bytes)
    }

    /// Reports to the store's caller.
    pub fn notify(&mut self, event: LogEvent) {
        self.events.push_back(event);
    }

    pub fn peek_event(&self) -> Option<&LogEvent> {
        self.events.front()
    }

    pub fn next_event(&mut self) -> Option<LogEvent> {
        self.events.pop_front()
    }

    /// Reports to the store.
    pub fn signal(&mut self, signal: Signal) {
        self.signals.push(signal);
    }

    pub fn has_signals(&self) -> bool {
        !self.signals.is_empty()
    }

    pub fn take_signals(&mut self) -> Vec<Signal> {
        std::mem::take(&mut self.signals)
    }

    /// Reports to the operator.
    pub fn report(&self, cx: &mut Cx<'_>, level: Level, message: String) {
        cx.out.event(Event::Note { level, message });
    }

    pub fn path(&self, dir: usize) -> &str {
        &self.volumes[dir].path
    }

    /// Whether new work may begin in a log directory: it is neither stopping nor has it failed.
    pub fn is_running(&self, dir: usize) -> bool {
        self.volumes[dir].state == DirectoryState::Running
    }

    /// Whether the shutdown has begun. All log directories agree on that, even failed ones.
    pub fn is_stopping(&self) -> bool {
        self.volumes[0].state.is_stopping()
    }

    pub fn has_failed(&self, dir: usize) -> bool {
        self.failure(dir).is_some()
    }

    /// Why a log directory is out of service.
    pub fn failure(&self, dir: usize) -> Option<&str> {
        self.volumes[dir].state.failure()
    }

    pub fn stop_directories(&mut self) {
        for volume in &mut self.volumes {
            volume.state.stop();
        }
    }

    /// Has the store take a log directory out of service.
    pub fn fail_directory(&mut self, dir: usize, cause: String) {
        self.signal(Signal::DirectoryFailed(dir, cause));
    }

    /// Allocates the handle of a partition directory.
    pub fn new_folder(&mut self, dir: usize) -> Folder {
        Folder {
            handle: self.ops.new_handle(),
            ..self.volumes[dir].root
        }
    }

    /// Closes a segment's file, after the sync rounds that use it.
    pub fn close_segment(&mut self, cx: &mut Cx<'_>, dir: usize, file: FileId) {
        let volume = &mut self.volumes[dir];
        if volume.syncing().any(|syncing| syncing == file) {
            volume.close_after_sync.push(file);
        } else {
            self.ops.close(cx, file);
        }
    }

    /// Queues a log for the next sync round that a commit or a change may wait for.
    pub fn queue_urgent_sync(&mut self, dir: usize, log: LogId) {
        let lane = if self.ops.metadata_log == Some(log) {
            Lane::Metadata
        } else {
            Lane::Urgent
        };
        self.volumes[dir].queue_sync(log, lane);
    }

    pub fn end_sync_round(&mut self, cx: &mut Cx<'_>, dir: usize, lane: Lane) {
        self.volumes[dir].lane(lane).syncing = None;
        for file in std::mem::take(&mut self.volumes[dir].close_after_sync) {
            self.close_segment(cx, dir, file);
        }
    }

    pub fn space(&self, dir: usize) -> Space {
        let volume = &self.volumes[dir];
        let placement = if volume.has_separate_journal() {
            Placement::Separate(self.journal_usage)
        } else {
            Placement::WithLogs
        };
        Space::new(&self.config, self.volumes.len(), volume.usage, placement)
    }

    pub fn read_file(&mut self, cx: &mut Cx<'_>, folder: Folder, name: Name, purpose: FileUse) {
        self.read_file_part(cx, folder, name, 0..u64::MAX, purpose);
    }

    /// Reads the bytes that the file has in `part`.
    pub fn read_file_part(
        &mut self,
        cx: &mut Cx<'_>,
        folder: Folder,
        name: Name,
        part: Range<u64>,
        purpose: FileUse,
    ) {
        self.file_reads
            .start(cx, &mut self.ops, folder, name, part, purpose);
    }

    /// Returns the file, with its log directory, once it is complete.
    pub fn on_file_step(
        &mut self,
        cx: &mut Cx<'_>,
        id: u64,
        result: DiskResult,
    ) -> Option<(usize, FileUse, FileResult)> {
        self.file_reads
            .on_disk(cx, &mut self.ops, id, result, self.config.file_max)
    }

    /// Starts a plan. [`Signal::PlanEnded`] reports its result.
    pub fn run(
        &mut self,
        cx: &mut Cx<'_>,
        dir: usize,
        stages: impl Into<VecDeque<Stage>>,
        purpose: Purpose,
    ) {
        if let Some(held) = purpose.log().and_then(|id| self.held.get_mut(&id))
            && !matches!(purpose, Purpose::Log(_, LogPlan::JournaledSaved))
        {
            return held.plans.push((stages.into(), purpose));
        }
        let id = PlanId(self.ops.new_id());
        self.plans
            .insert(id, Plan::new(id, dir, purpose, stages.into()));
        self.advance_plan(cx, id);
    }

    /// Issues the held operations of log `id`, which is in the log directory `dir`.
    pub fn issue_held(&mut self, cx: &mut Cx<'_>, held: Held, id: LogId, dir: usize) {
        for (stages, purpose) in held.plans {
            self.run(cx, dir, stages, purpose);
        }
        for kind in held.checkpoints {
            self.signal(Signal::WriteCheckpoint(dir, kind, id));
        }
    }

    pub fn run_for_directory(
        &mut self,
        cx: &mut Cx<'_>,
        dir: usize,
        stages: impl Into<VecDeque<Stage>>,
        plan: DirectoryPlan,
    ) {
        self.run(cx, dir, stages, Purpose::Directory(plan));
    }

    pub fn plan(&self, id: PlanId) -> Option<&Plan> {
        self.plans.get(&id)
    }

    pub fn plans(&self) -> impl Iterator<Item = &Plan> {
        self.plans.values()
    }

    /// The plans that use the files of log `id`. Those of a held log have not started.
    pub fn plans_of(&self, id: LogId) -> impl Iterator<Item = &Plan> {
        let plans = self
            .ops
            .is_busy(id)
            .then(|| self.plans())
            .into_iter()
            .flatten();
        plans.filter(move |plan| plan.purpose.log() == Some(id))
    }

    /// Whether `plan` runs for log `id`, or is held.
    pub fn has_plan(&self, id: LogId, plan: LogPlan) -> bool {
        let held = self.held.get(&id).into_iter().flat_map(|held| &held.plans);
        let running = self.plans_of(id).map(|plan| plan.purpose);
        let mut purposes = running.chain(held.map(|(_, purpose)| *purpose));
        purposes.any(|purpose| purpose == Purpose::Log(id, plan))
    }

    /// Asserts that no two plans replace the same file. Each would remove the other's temporary file.
    pub fn check(&self) {
        let mut owners = BTreeMap::new();
        for plan in self.plans() {
            for (dir, name) in plan.temporary_files() {
                let owner = *owners.entry((dir, name)).or_insert(plan);
                assert!(
                    owner.id == plan.id,
                    "{name} is written by both {:?} and {:?}",
                    owner.purpose,
                    plan.purpose
                );
            }
        }
    }

    /// Changes a plan that has not ended, and then advances it.
    pub fn update_plan(
        &mut self,
        cx: &mut Cx<'_>,
        id: PlanId,
        change: impl FnOnce(&mut Plan, &mut Cx<'_>, &mut Operations),
    ) {
        if let Some(plan) = self.plans.get_mut(&id) {
            change(plan, cx, &mut self.ops);
            self.advance_plan(cx, id);
        }
    }

    fn advance_plan(&mut self, cx: &mut Cx<'_>, id: PlanId) {
        let Some(plan) = self.plans.get_mut(&id) else {
            return;
        };
        if self.volumes[plan.dir].state.failure().is_some() {
            plan.skip_remaining_stages();
        }
        if let Some(result) = plan.advance(cx, &mut self.ops) {
            plan.close_scoped_files(cx, &mut self.ops);
            self.signals
                .push(Signal::PlanEnded(plan.dir, plan.purpose, result));
            self.plans.remove(&id);
        }
    }
}
