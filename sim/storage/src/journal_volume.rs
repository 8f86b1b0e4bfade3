//! The faults and checks of a journal on its own volume. Other seeds draw nothing here.

use trialog_log::format::checkpoint::CLEAN_SHUTDOWN;
use trialog_log::format::journal::{self, Defect};
use trialog_log::format::journal_link;
use trialog_sim_base::disk::WrongMount;

use crate::damage::is_locked;
use crate::process::Crash;
use crate::world::{Phase, World};
use crate::{Checked, require};

impl World {
    /// Only the link keeps release 0.5.0 out of a crashed directory whose journal it cannot find.
    pub fn check_links(&self) -> Checked {
        let disk = &self.process.disk;
        for root in (0..self.setup.dirs).filter(|_| self.process.uses_journal_volume) {
            // That release reads the link as a journal file, and stops only at a later version.
            let link = disk.content(root, &[], journal_link::FILE);
            let defect = link.and_then(|link| journal::decode_prefix(link).1);
            let is_rejected = matches!(defect, Some(Defect::Version(_)));
            let is_clean = disk.content(root, &[], CLEAN_SHUTDOWN).is_some();
            require!(
                is_rejected || is_clean || !is_locked(disk, root),
                Lost,
                "an earlier release would open /d{root} without its journal"
            );
        }
        Ok(())
    }

    /// Sometimes starts a crashed store without its volume. The next start must lose nothing.
    pub fn start_with_wrong_mount(&mut self) -> Checked {
        let process = &mut self.process;
        if !process.disk.needs_journal_volume() || !process.draws.one_in(8) {
            return Ok(());
        }
        let mount = process
            .draws
            .pick(&[WrongMount::Missing, WrongMount::Foreign]);
        process
            .trace
            .note(|| format!("the journal volume of the next start: {mount:?}"));
        process.disk.mount_wrongly(mount);
        self.lacks_journal_volume = true;
        self.open()?;
        require!(
            self.phase == Phase::Fatal,
            Lost,
            "the store starts without its journal volume"
        );
        self.lacks_journal_volume = false;
        self.crash(Crash::Kill);
        Ok(())
    }

    /// Call when the disk has filled up. The journal's volume may be full too, or instead.
    pub fn limit_journal_volume(&mut self, free_bytes: u64) {
        let process = &mut self.process;
        if !process.uses_journal_volume || process.draws.one_in(3) {
            return;
        }
        let which = if process.draws.one_in(2) {
            process.disk.set_free_bytes(None);
            "only"
        } else {
            "also"
        };
        process.disk.limit_journal_volume(free_bytes);
        process
            .trace
            .note(|| format!("that {which} applies to the journal volume"));
    }

    /// Sometimes sets or removes `trialog.journal.dir`, if the stop was clean.
    pub fn change_layout(&mut self) {
        let process = &mut self.process;
        let is_clean = |root| {
            process
                .disk
                .durable_root_file(root, CLEAN_SHUTDOWN)
                .is_some()
        };
        if self.setup.has_journal_volume
            && !(process.has_failed || process.was_full)
            && (0..self.setup.dirs).all(is_clean)
            && process.draws.one_in(3)
        {
            process.uses_journal_volume ^= true;
            let change = if process.uses_journal_volume {
                "set"
            } else {
                "removed"
            };
            process
                .trace
                .note(|| format!("trialog.journal.dir is {change}"));
        }
    }
}
