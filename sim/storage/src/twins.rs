//! On a file system that ignores case, creates and deletes a log whose name differs from an existing
//! one's only in case. The existing log must keep its directory.

use trialog_log::NewLog;
use trialog_sim_base::choice::Draws;
use trialog_wire::ids::{PartitionIndex, Uuid};

use crate::crashes::Forks;
use crate::world::{Phase, World};
use crate::{Checked, require};

const TWIN: Uuid = Uuid([9; 16]);

impl World {
    pub fn create_and_delete_twin(&mut self) -> Checked {
        let draws = &mut Draws::new(self.setup.seed, "storage twin", 0);
        let is_quiet = self.phase == Phase::Running && self.process.store.move_count() == 0;
        let Some((_, view)) = self.serving(1).filter(|_| is_quiet && draws.one_in(4)) else {
            return Ok(());
        };
        let (dir, name) = (view.dir, self.partitions[1].to_string());
        let new = NewLog {
            topic: self.partitions[1].topic.to_uppercase(),
            topic_id: TWIN,
            partition: PartitionIndex(0),
            config: self.partitions[1].config.clone(),
            dir: Some(dir),
        };
        let note = || format!("/d{dir} ignores case: create and delete {}-0", new.topic);
        self.process.trace.note(note);
        self.process.disk.ignore_case();
        // The model has no partition for the twin, so it could not check a recovery.
        self.crashes.forks = Forks::Never;
        let id = self.process.call(|store, cx| store.create(cx, new))?;
        self.steps(draws.pick(&[0, 1, 3, 40]))?;
        match draws.below(3) {
            0 => self.call(|store, cx| store.delete(cx, id))?,
            1 => self.call(|store, cx| store.delete_moved(cx, id))?,
            _ => self.call(|store, cx| drop(store.set_aside(cx, id)))?,
        }
        self.wait_for("the deletion of the twin", |world| {
            world.process.store.view(id).is_none() || world.process.has_failed
        })?;
        // The log is gone before its disk operations have ended.
        self.steps(200)?;
        let names = self.process.disk.list(dir, &[]).unwrap_or_default();
        require!(
            names.contains(&name),
            Lost,
            "{name} has lost its directory to a log whose name differs only in case"
        );
        Ok(())
    }
}
