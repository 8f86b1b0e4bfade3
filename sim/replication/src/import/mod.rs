//! The phases of a run that imports its topic. Until the promotion, imports replace the writes of
//! the usual actions.
//!
//! After its usual run, one seed in five starts a second cluster, and imports one partition with
//! the batch rules of mirrors and restores. Actions 1 to 10 disturb the import, and 11 to 13 follow
//! the promotion. `--actions` applies to both clusters. The report counts `imported_batches`, and
//! the second trace begins with `import:`.
//!
//! | Part | Behaviour |
//! |---|---|
//! | The source | It grows by plain, idempotent and transactional batches, markers, compacted batches and gaps. Its log start is usually above 0, and a third of the sources draw a gap of about 2^31 to 2^35 offsets. |
//! | The importer | It resumes at the committed end after each error, and moves the log start. It is killed, repeats requests, and races with a second one. |
//! | An intruder | It sends ordinary writes, markers of local producers, and imports with a local producer id, a gap or a wrong checksum. |
//! | A late mirror | The leader still scans one of its imports when the topic is promoted. Amid the clients' writes, it then repeats its last import, imports at the log end, and saves its progress. |
//! | Producers | After the promotion, they write with the producer ids that the source has used. |
//!
//! | When | Must hold |
//! |---|---|
//! | A batch is acknowledged, replicated or read | It equals the source's at that offset, except for the leader epoch and the shifted producer id, or it is empty and fills a gap. Only ordinary writes follow the source's end, and only after the promotion. |
//! | An import is acknowledged | It is committed at its own offsets, so the rules of `acks=all` protect it. |
//! | A client reads with `read_committed` | The aborted transactions are the source's, and no batch is of an open one. |
//! | The topic is promoted | It is never imported again. |
//! | The faults end | The import completes within 60 s. |
//! | At the end | Each replica serves all records and markers of the source that were not deleted, unless a permitted rollback has followed the promotion. |
//!
//! The source never truncates, and its log start stays. A rollback can leave the target empty at a
//! log start inside a batch. The import then continues with the rest of that batch.

mod check;
mod importer;
mod intruder;
mod late;
mod source;

use trialog_extension::import;
use trialog_metadata::Resource;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::newest;

use crate::client::Isolation;
use crate::world::World;
pub use check::Imports;
use check::{is_void, report};
pub use importer::Importer;

// The indexes of the importer that follows the source, and of one that races with it at times.
const MAIN: usize = 0;
const RIVAL: usize = 1;

impl World {
    pub fn imports(&self) -> Option<&Imports> {
        self.env.host.imports.as_ref()
    }

    pub fn is_importing(&self) -> bool {
        self.imports().is_some_and(|imports| !imports.is_promoted)
    }

    /// Sets or deletes `trialog.import.TOPIC`, and waits for the commit.
    pub fn configure_import(&mut self, value: Option<&str>) -> Option<()> {
        let name = import::property(&self.topic);
        self.repeat("the import's property does not change", |world| {
            world.configure(Resource::all_brokers(), &name, value)?;
            world.run_until(SECOND, |world| {
                newest(&world.env.machines)
                    .is_some_and(|image| image.is_importing(&world.topic) == value.is_some())
            })
        })
    }

    /// The source grows, and a leader gets the new batches amid other requests. It may be deposed.
    pub fn import_batches(&mut self) -> Option<()> {
        self.env.host.imports.as_mut()?.source.grow();
        let leaders = Vec::from_iter((0..self.env.brokers).filter(|broker| self.leads(*broker)));
        for leader in &leaders {
            self.disturb_import(*leader);
        }
        let any = self.draws.index(self.env.brokers);
        let broker = self.draws.choose(leaders).unwrap_or(any);
        self.wake_importer(MAIN, broker);
        self.disturb_import(any)
    }

    /// Imports new batches, and waits for their acknowledgement.
    pub fn commit_import(&mut self) -> Option<()> {
        self.env.host.imports.as_mut()?.source.grow();
        if !self.importers[MAIN].is_idle() {
            self.importers[MAIN] = Importer::default();
        }
        self.catch_up()
    }

    /// Ends the faults, completes the import, and opens the topic for ordinary writes.
    pub fn promote(&mut self) -> Option<()> {
        self.env.host.imports.as_mut()?.source.end_transactions();
        let start = self.imports()?.source.start;
        self.repeat("the import is not complete", |world| {
            world.recover()?;
            // An idle importer does not notice a rollback.
            world.importers = Default::default();
            world.catch_up()?;
            world.run_until(SECOND, |world| {
                let log = world.leader().and_then(|leader| world.log(leader));
                log.is_some_and(|log| log.log_start.0 >= start)
            })
        })?;
        self.env.host.imports.as_mut()?.is_promoted = true;
        self.send_slow_import();
        self.configure_import(None)?;
        self.delay_first_write();
        // The leader may still reject this write.
        self.produce();
        self.repeat("no leader has seen the promotion", |world| {
            world.run_to(SECOND, World::promoted_leader)?;
            world.take_steps();
            world.import_at_log_end()
        })?;
        self.save_progress();
        self.take_steps();
        Some(())
    }

    /// Reads the imported part of an in-sync replica that has the offsets `start..end`. Returns
    /// the offset at which the ordinary writes follow.
    pub fn read_imported(&mut self, broker: MachineId, start: i64, end: i64) -> Option<i64> {
        let host = &mut self.env.host;
        let Some(imports) = &host.imports else {
            return Some(start);
        };
        let imported_end = imports.source.end;
        for absent in [host.records.kept_from(0)..start, end..imported_end] {
            report(imports.check_absent(absent, &host.model), &mut host.model);
        }
        // A rollback after the promotion may leave a transaction without its marker.
        let isolation = if is_void(imported_end - 1, &host.model) {
            Isolation::ReadUncommitted
        } else {
            Isolation::ReadCommitted
        };
        let mut next = start;
        while next < imported_end.min(end) {
            self.fetch(broker, next, isolation)?;
            let conn = self.client.last_connection();
            let (_, read_end) = self.run_to(SECOND, |world| {
                world.imports()?.last_read.filter(|(last, _)| *last == conn)
            })?;
            next = (read_end > next).then_some(read_end)?;
        }
        // The checker of ordinary records has seen these responses too.
        self.env.host.records.take_read_end();
        Some(start.max(imported_end))
    }

    fn catch_up(&mut self) -> Option<()> {
        let (leader, end) = (self.leader()?, self.imports()?.source.end);
        self.wake_importer(MAIN, leader);
        self.run_until(2 * SECOND, |world| world.importers[MAIN].is_idle())?;
        self.importers[MAIN].has_imported(end).then_some(())
    }

    fn disturb_import(&mut self, broker: MachineId) -> Option<()> {
        match self.draws.below(10) {
            // The process is killed, and its request stays in flight.
            0 => self.importers[MAIN] = Importer::default(),
            1 => self.send_records(broker, import::ACKS, self.last_import.clone()?)?,
            2 | 3 => self.wake_importer(RIVAL, broker),
            4..=6 => self.intrude(broker)?,
            7 | 8 => {
                let (start, end) = self.log(broker).map(|log| (log.log_start.0, log.end.0))?;
                let offset = self.draws.pick(&[start, end - 20, end - 5]).max(start);
                self.fetch(broker, offset, Isolation::ReadCommitted)?;
            }
            _ => {}
        }
        Some(())
    }
}
