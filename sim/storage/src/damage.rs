//! Damages the files of a stopped store, by the [table of damage](trialog_sim_base::damage). Only the logs within the scope of the damage may be
//! affected, and only as the table says.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trialog_log::format::checkpoint::OffsetsReader;
use trialog_log::format::manifest::{self, Manifest};
use trialog_sim_base::choice::Draws;
use trialog_sim_base::damage::{Cell, Damage, Edit, Extent, How, Kind, Outcome, Scope, Snapshot};
use trialog_sim_base::disk::{Disk, PowerLoss};
use trialog_sim_base::medium;
use trialog_wire::ids::Offset;

use crate::model::{Partition, State, Truncation};
use crate::process::Crash;
use crate::world::{Phase, World};
use crate::{Checked, require};

/// Older versions of files are from one of so many latest actions.
const VERSIONS: usize = 12;
const START_OFFSETS: &str = "log-start-offset-checkpoint";

/// Whether Apache Kafka and the releases without a journal reject the log directory.
pub fn is_locked(disk: &Disk, root: usize) -> bool {
    let content = disk
        .content(root, &[], "meta.properties")
        .unwrap_or_default();
    !String::from_utf8_lossy(content)
        .lines()
        .any(|line| line == "version=1")
}

impl World {
    /// Keeps the present contents of the log directories as an older version, and checks that the table knows all their files.
    pub fn keep_version(&mut self) -> Checked {
        let disk = &self.process.disk;
        let version = Vec::from_iter((0..disk.roots()).map(|root| disk.snapshot(root)));
        version.iter().try_for_each(require_rows)?;
        self.versions.insert(0, Arc::new(version));
        self.versions.truncate(VERSIONS);
        Ok(())
    }

    /// The table excuses damage to a closed segment or a transaction index without a marker. So each
    /// must have one after a clean shutdown, unless the disk was full.
    pub fn check_length_markers(&self) -> Checked {
        if self.process.was_full || self.process.has_failed {
            return Ok(());
        }
        let disk = &self.process.disk;
        for partition in &self.partitions {
            let is_clean = disk.durable_root_file(partition.dir, ".kafka_cleanshutdown");
            let files = disk.snapshot(partition.dir);
            let folder = format!("{partition}/");
            let unmarked = files.unmarked_file(&folder);
            require!(
                unmarked.is_none() || is_clean.is_none() || partition.state != State::Exists,
                Derived,
                "{} has no marker after a clean shutdown",
                unmarked.unwrap_or_default()
            );
        }
        Ok(())
    }

    pub fn crash_and_damage(&mut self) -> Checked {
        let crash = [Crash::Kill, Crash::Power(PowerLoss::Drawn)];
        let crash = self.process.draws.pick(&crash);
        self.crash(crash);
        self.damage_and_recover()
    }

    pub fn stop_and_damage(&mut self) -> Checked {
        self.stop()?;
        self.crash(Crash::Power(PowerLoss::Drawn));
        self.damage_and_recover()
    }

    /// A journal file is deleted under the running store, which has a few seconds to notice.
    pub fn delete_journal_then_crash(&mut self) -> Checked {
        self.free_disk();
        self.process.next_failure = None;
        let root = self.process.draws.index(self.setup.dirs);
        let names = self.process.disk.journal_files(root);
        let name = self.process.draws.choose(names);
        // The store watches its journal only while a log needs it.
        let is_watched = self.partitions.iter().any(|partition| {
            let files = self.process.disk.list(root, &[&partition.to_string()]);
            let is_marker = |file: &String| file.starts_with("trialog-unsynced-");
            partition.id.is_some() && files.unwrap_or_default().iter().any(is_marker)
        });
        let Some(name) = name.filter(|_| is_watched && !self.process.has_failed) else {
            return Ok(());
        };
        self.process
            .trace
            .note(|| format!("/d{root}/{name} is deleted"));
        self.process.disk.unlink_while_open(root, &name);
        self.append_to_all()?;
        for _ in 0..3 {
            let until = self.process.now.mono + Duration::from_secs(1);
            self.wait_for("a second to pass", |world| world.process.now.mono > until)?;
        }
        self.crash(Crash::Power(PowerLoss::Drawn));
        self.recover()
    }

    /// Empties the journals that other software would ignore. The segments must then have everything durable.
    pub fn ignore_unlocked_journals(&mut self) {
        for root in 0..self.setup.dirs {
            if is_locked(&self.process.disk, root) {
                continue;
            }
            for name in self.process.disk.journal_files(root) {
                self.process.trace.note(|| {
                    format!("/d{root}/{name} is ignored, because meta.properties has version=1")
                });
                let edit = Edit::Write(name, Vec::new());
                self.process.disk.edit(root, &[edit]);
            }
        }
    }

    fn damage_and_recover(&mut self) -> Checked {
        if self.process.draws.one_in(5) {
            self.corrupt_batch();
        } else {
            self.damage_file()?;
        }
        // The first recovery must not destroy the evidence.
        if self.process.draws.one_in(4) {
            self.interrupt_recovery()?;
        }
        self.open()?;
        if self.phase == Phase::Fatal {
            return Ok(());
        }
        self.match_logs()?;
        // Recovery skips most batches, so only a read finds their damage.
        for index in 0..self.partitions.len() {
            if let Some((_, view)) = self.serving(index)
                && self.partitions[index].may_be_rejected()
            {
                self.read(index, view.start, view.acknowledged)?;
            }
        }
        self.wait_for("the reads", |world| world.requests.is_empty())?;
        if self.phase == Phase::Fatal {
            return Ok(());
        }
        self.check_logs()
    }

    fn damage_file(&mut self) -> Checked {
        let draws = &mut self.process.draws;
        let root = draws.index(self.setup.dirs);
        let now = self.process.disk.snapshot(root);
        require_rows(&now)?;
        let (version, none) = (draws.choose(&self.versions).cloned(), Snapshot::default());
        let older = version.as_ref().map_or(&none, |version| &version[root]);
        let damage = if self.process.uses_journal_volume && draws.one_in(4) {
            now.damage_journal_volume((!draws.one_in(3)).then_some(older))
        } else {
            draw_damage(&now, older, draws)
        };
        let Some(damage) = damage else {
            return Ok(());
        };
        let (cell, path) = (damage.cell, damage.path.as_str());
        self.process.disk.edit(root, &damage.edits);
        let outcome = damage.outcome;
        self.process
            .trace
            .note(|| format!("damage: {cell}, /d{root}/{path}; expected: {outcome:?}"));
        if cell.kind.scope() == Scope::Directory {
            self.damaged_dir = Some((root, outcome));
        }
        let is_undetectable = (cell.kind, cell.how) == (Kind::StartOffsets, How::Older)
            && precedes_manifest(&now, older);
        for partition in &mut self.partitions {
            let folder = format!("{partition}/");
            let is_affected = match cell.kind.scope() {
                // A move may have switched to this directory just before the crash.
                // An older directory can bring back a copy that was deleted since.
                Scope::Directory => {
                    partition.dir == root
                        || now.contains(&folder)
                        || (outcome == Outcome::OlderLog && older.contains(&folder))
                }
                Scope::Partition | Scope::Metadata => path.starts_with(&folder),
            };
            if is_affected
                && is_undetectable
                && partition.has_outdated_start(&self.process.disk, root)
            {
                partition.on_damage(Outcome::OlderLog, &self.process.disk);
            } else if is_affected {
                partition.on_damage(damage.outcome, &self.process.disk);
            }
        }
        Ok(())
    }

    /// Flips a bit in one or all copies of a batch that cannot pass for a torn write. It finds them by their bytes.
    fn corrupt_batch(&mut self) {
        let depth = self.process.draws.pick(&[1, 3, 20]);
        let logs = self
            .partitions
            .iter()
            .enumerate()
            .filter(|(_, partition)| partition.state == State::Exists);
        let proven = logs.flat_map(|(index, partition)| {
            let batches = partition.batches_from(partition.start).rev();
            let batches = batches.filter(|batch| {
                batch.header.last_offset() < partition.proven && !batch.header.is_control()
            });
            batches
                .take(depth)
                .map(move |batch| (index, batch.body.clone()))
        });
        let Some((index, body)) = self.process.draws.choose(proven) else {
            return;
        };
        let partition = &mut self.partitions[index];
        let (root, folder) = (partition.dir, format!("{partition}/"));
        let (in_journal, in_segment) =
            self.process
                .draws
                .pick(&[(true, false), (false, true), (true, true), (true, true)]);
        for (path, content) in self.process.disk.snapshot(root).iter() {
            let is_target = match Kind::of(path) {
                Some(Kind::Journal) => in_journal,
                Some(Kind::Segment | Kind::MetadataSegment) => {
                    in_segment && path.starts_with(&folder)
                }
                _ => false,
            };
            let mut windows = content.windows(body.len()).take_while(|_| is_target);
            if let Some(at) = windows.position(|bytes| bytes[..5] == body[..5] && *bytes == body) {
                let at = at + self.process.draws.index(body.len());
                let (log, name) = path.split_once('/').unzip();
                let name = name.unwrap_or(path);
                self.process.disk.corrupt(root, log.as_slice(), name, at);
                self.process
                    .trace
                    .note(|| format!("damage: a bit flips in byte {at} of /d{root}/{path}"));
                partition.on_damage(Outcome::Reported, &self.process.disk);
            }
        }
    }
}

impl Partition {
    /// Withdraws the guarantees that no local check can keep after damage with this outcome.
    fn on_damage(&mut self, outcome: Outcome, disk: &Disk) {
        self.damage = outcome;
        match outcome {
            Outcome::TornWrite | Outcome::WrongEpochs => self.permit_loss_from(self.proven),
            Outcome::ShortTail => self.permit_loss_from(self.recovery_point(disk)),
            Outcome::Undeleted => self.durable_start = Offset(0),
            Outcome::Unaffected
            | Outcome::Reported
            | Outcome::OlderLog
            | Outcome::Hole
            | Outcome::WrongLookups
            | Outcome::WrongProducers
            | Outcome::ForgottenVote => {}
        }
    }

    /// Whether the checkpoint has the start of an earlier log of this name, or one before a truncation.
    fn has_outdated_start(&self, disk: &Disk, root: usize) -> bool {
        let start = match self.truncation {
            Some(Truncation::All(start)) => start.min(self.start),
            Some(Truncation::To(_)) | None => self.start,
        };
        medium::checkpoint(disk, (root, &self.to_string()), START_OFFSETS) > Some(start.0)
    }

    /// The batches below need no journal.
    fn recovery_point(&self, disk: &Disk) -> Offset {
        let log = (self.dir, &*self.to_string());
        let point = medium::checkpoint(disk, log, "recovery-point-offset-checkpoint");
        Offset(point.unwrap_or(0)).max(self.origin())
    }

    /// Whether the store may take the log offline, or fail its reads.
    pub fn may_be_rejected(&self) -> bool {
        self.damage != Outcome::Unaffected
    }
}

/// Draws a cell and its target. The files with records are as likely as all others together.
fn draw_damage(now: &Snapshot, older: &Snapshot, draws: &mut Draws) -> Option<Damage> {
    let has_records = draws.one_in(2);
    let mut kinds = now.kinds();
    kinds.retain(|kind| has_records == matches!(kind, Kind::Journal | Kind::Segment));
    let kind = draws.choose(kinds);
    let cell = draws.choose(Cell::all().filter(|cell| Some(cell.kind) == kind))?;
    let path = now.draw_target(cell, older, |_| true, draws)?;
    Some(now.damage(cell, path, Extent::draw(draws), older))
}

/// Whether the node crashed before its manifest rejected the log start offsets of `older`. No file
/// then shows that they are outdated: see "One damaged broker" in `docs/durability.md`. Kafka's
/// `LogManager.loadLog` believes every version of that checkpoint.
fn precedes_manifest(now: &Snapshot, older: &Snapshot) -> bool {
    let file = |snapshot: &Snapshot, name: &str| {
        let found = snapshot.iter().find(|(path, _)| *path == name);
        found.map(|(_, content)| Bytes::copy_from_slice(content))
    };
    let manifest = file(now, manifest::FILE).and_then(|file| Manifest::decode(&file));
    let generation =
        file(older, START_OFFSETS).and_then(|file| OffsetsReader::new(file)?.generation());
    !now.contains(".kafka_cleanshutdown")
        && generation >= manifest.map(|manifest| manifest.start_generation)
}

fn require_rows(snapshot: &Snapshot) -> Checked {
    let unknown = snapshot.unknown_path();
    require!(
        unknown.is_none(),
        Boundary,
        "the table of damage has no row for {}",
        unknown.unwrap_or_default()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use trialog_log::format::checkpoint::OffsetsWriter;

    use super::*;

    #[test]
    fn older_start_offsets_are_exempt_only_after_a_crash_before_the_manifest() {
        let mut checkpoint = OffsetsWriter::default();
        checkpoint.add_generation(3);
        checkpoint.add_checksum();
        let older = Snapshot::from_iter([(START_OFFSETS.to_owned(), checkpoint.finish().to_vec())]);
        let is_exempt = |start_generation, other_file: &str| {
            let manifest = Manifest {
                start_generation,
                ..Manifest::default()
            };
            let now = [
                (manifest::FILE.to_owned(), manifest.encode().to_vec()),
                (other_file.to_owned(), Vec::new()),
            ];
            precedes_manifest(&Snapshot::from_iter(now), &older)
        };
        assert!(is_exempt(3, ".lock"));
        assert!(!is_exempt(4, ".lock"));
        assert!(!is_exempt(3, ".kafka_cleanshutdown"));
    }
}
