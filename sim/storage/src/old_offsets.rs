//! Starts a log near a limit of 32 bits, as a new replica of an old partition does.

use trialog_sim_base::choice::Draws;
use trialog_sim_base::old_offsets::draw_first_offset;
use trialog_wire::ids::Offset;

use crate::Checked;
use crate::model::Truncation;
use crate::world::World;

impl World {
    /// Moves the start of one in four of the topics' new logs.
    pub fn start_at_old_offsets(&mut self) -> Checked {
        for index in 1..self.partitions.len() {
            let draws = &mut Draws::new(self.setup.seed, "first offset", index as u64);
            let Some((id, _)) = self.serving(index).filter(|_| draws.one_in(4)) else {
                continue;
            };
            let (partition, start) = (
                &mut self.partitions[index],
                Offset(draw_first_offset(draws, 12)),
            );
            partition.truncation = Some(Truncation::All(start));
            (self.process.trace).note(|| format!("{partition}: start at {start}"));
            self.call(|store, cx| store.truncate_fully(cx, id, start))?;
            self.wait_for("the new log start", |world| {
                world.partitions[index].truncation.is_none()
            })?;
        }
        Ok(())
    }
}
