//! Corrupts the files of a stopped store. It must then serve all durable records, or admit that it may have lost some.

use trialog_core::io::Name;
use trialog_core::log::format::journal;

use super::Checked;
use super::model::State;
use super::process::Crash;
use super::world::World;
use crate::disk::{Disk, PowerLoss};

/// Whether Apache Kafka and the releases without a journal reject the log directory.
pub fn is_locked(disk: &Disk, root: usize) -> bool {
    let content = disk
        .content(root, &[], "meta.properties")
        .unwrap_or_default();
    !String::from_utf8_lossy(content)
        .lines()
        .any(|line| line == "version=1")
}

/// A file in a log directory, or in the directory of a log.
struct File {
    root: usize,
    log: Option<String>,
    name: String,
}

impl World {
    pub fn crash_and_corrupt(&mut self) -> Checked {
        self.crash(Crash::Power(PowerLoss::Drawn));
        match self.process.draws.one_in(3) {
            true => self.corrupt_journal(),
            false => self.corrupt_batch(),
        }
        self.recover_corrupted()
    }

    /// Empties the journals that other software would ignore. The segments must then have everything durable.
    pub fn ignore_unlocked_journals(&mut self) {
        for root in 0..self.setup.dirs {
            if is_locked(&self.process.disk, root) {
                continue;
            }
            for name in self
                .journal_files(root)
                .into_iter()
                .filter_map(|file| Name::new(file.name))
            {
                self.process.trace.note(|| {
                    format!("/d{root}/{name} is ignored, because meta.properties has version=1")
                });
                self.process.disk.install(root, None, &name, &[]);
            }
        }
    }

    /// Flips a bit near the start of a sector, where the journal's own structures are. Damage to the last commits may pass for a torn write.
    fn corrupt_journal(&mut self) {
        let files = Vec::from_iter((0..self.setup.dirs).flat_map(|root| self.journal_files(root)));
        let Some(file) = self.process.draws.choose(files) else {
            return;
        };
        let sectors = self.content(&file).len() / journal::SECTOR;
        let at =
            self.process.draws.index(sectors) * journal::SECTOR + self.process.draws.index(130);
        self.flip(&file, at);
        self.is_corrupted = true;
        for partition in &mut self.partitions {
            partition.permit_loss_from(partition.proven);
        }
    }

    fn journal_files(&self, root: usize) -> Vec<File> {
        let names = self.process.disk.list(root, &[]).unwrap_or_default();
        let names = names
            .into_iter()
            .filter(|name| name.starts_with(journal::NAME_PREFIX));
        Vec::from_iter(names.map(|name| File {
            root,
            log: None,
            name,
        }))
    }

    pub fn stop_and_corrupt(&mut self) -> Checked {
        self.stop()?;
        self.crash(Crash::Power(PowerLoss::Drawn));
        let index = 1 + self.process.draws.index(self.partitions.len() - 1);
        match self.process.draws.below(3) {
            0 => self.corrupt_batch(),
            1 => self.remove_last_segment(index),
            _ => {
                if let Some(file) = self.files_of_log(index, ".snapshot").pop() {
                    self.flip(&file, self.content(&file).len().saturating_sub(1));
                    self.has_lost_snapshot = true;
                }
            }
        }
        self.recover_corrupted()
    }

    fn recover_corrupted(&mut self) -> Checked {
        if !self.is_corrupted {
            return self.recover();
        }
        // The first recovery must not destroy the evidence.
        if self.process.draws.one_in(3) {
            self.interrupt_recovery()?;
        }
        self.open()?;
        if self.claims_completeness() {
            self.match_logs()?;
            self.check_logs()?;
        }
        Ok(())
    }

    /// Flips a bit in one or all copies of a batch, which it finds by their bytes.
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
        let mut files = self.journal_files(self.partitions[index].dir);
        match self.process.draws.below(4) {
            0 => {}
            1 => files = self.files_of_log(index, ".log"),
            _ => files.extend(self.files_of_log(index, ".log")),
        }
        for file in files {
            if let Some(at) = (self.content(&file).windows(body.len()))
                .position(|bytes| bytes[..5] == body[..5] && *bytes == body)
            {
                let at = at + self.process.draws.index(body.len());
                self.flip(&file, at);
                self.is_corrupted = true;
            }
        }
    }

    fn remove_last_segment(&mut self, index: usize) {
        let partition = &self.partitions[index];
        if partition.proven == partition.end
            && partition.start < partition.end
            && let Some(File {
                root,
                log: Some(log),
                name,
            }) = self.files_of_log(index, ".log").pop()
        {
            self.process
                .trace
                .note(|| format!("/d{root}/{log}/{name} is lost"));
            self.is_corrupted = self.process.disk.remove(root, &log, &name);
            self.crash(Crash::Power(PowerLoss::Keep));
        }
    }

    fn files_of_log(&self, index: usize, suffix: &str) -> Vec<File> {
        let (root, log) = (
            self.partitions[index].dir,
            self.partitions[index].to_string(),
        );
        let names = self.process.disk.list(root, &[&log]).unwrap_or_default();
        let names = names.into_iter().filter(|name| name.ends_with(suffix));
        Vec::from_iter(names.map(|name| File {
            root,
            log: Some(log.clone()),
            name,
        }))
    }

    fn content(&self, File { root, log, name }: &File) -> &[u8] {
        let content = self
            .process
            .disk
            .content(*root, log.as_deref().as_slice(), name);
        content.unwrap_or_default()
    }

    fn flip(&mut self, File { root, log, name }: &File, at: usize) {
        self.process
            .disk
            .corrupt(*root, log.as_deref().as_slice(), name, at);
        self.process.trace.note(|| {
            let log = log
                .as_ref()
                .map(|log| format!("{log}/"))
                .unwrap_or_default();
            format!("a bit flips in byte {at} of /d{root}/{log}{name}")
        });
    }
}
