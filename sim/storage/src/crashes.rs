//! Forks the world after each step that changes the disk or reports something, and ends each fork in another way.
//!
//! A fork's draws are keyed by its action and its point in that action, so it runs the same whichever other forks run.

use trialog_sim_base::choice::Draws;
use trialog_sim_base::disk::PowerLoss;

use crate::Checked;
use crate::process::{Crash, Step};
use crate::world::{Phase, World};

/// [`Forks::NearMutant`] forks at this many points after the mutant has changed a decision of the trace, and at one in so many others.
const NEAR: u64 = 25;

/// The points at which a world forks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Forks {
    #[default]
    Never,
    Everywhere,
    /// Skips most points at which the mutant makes no difference.
    NearMutant,
    At(u64),
}

#[derive(Clone, Debug, Default)]
pub struct Crashes {
    pub forks: Forks,
    /// The number of the latest point.
    pub point: u64,
    /// The number of the latest action, and the last point before it.
    pub action: u16,
    action_start: u64,
    pub mattered_in_forks: u64,
    /// How often the mutant had changed the trace at the previous point.
    mattered: u64,
    /// The last point that is near a decision of the mutant.
    near_until: u64,
}

impl Crashes {
    pub fn begin_action(&mut self, action: u16) {
        self.action = action;
        self.action_start = self.point;
    }

    fn fork_key(&self) -> u64 {
        (u64::from(self.action) << 32) + self.point - self.action_start
    }
}

type Ending = fn(&mut World) -> Checked;

/// One of these follows each point, beside the plain crashes.
const AFTER_CRASH: [Ending; 5] = [
    World::kill_then_lose_power,
    World::crash_in_recovery,
    World::crash_and_continue,
    World::crash_and_damage,
    World::crash_and_damage,
];

/// While the store runs, these are candidates too.
const WHILE_RUNNING: [Ending; 8] = [
    World::delete_journal_then_crash,
    World::stall_then_lose_power,
    World::stall_then_lose_power,
    World::stop_on_faulty_disk,
    World::check_idle,
    World::stop_and_restart,
    World::stop_on_faulty_disk,
    World::stop_and_damage,
];

/// While the store runs, one point in [`RARE_ONE_IN`] also gets one of these.
const RARE: &[Ending] = &[
    World::reconfigure_then_crash,
    World::send_invalid_requests,
    World::truncate_all_then_crash,
    World::fail_access_in_recovery,
    World::fail_access_in_service,
    World::restart_and_scrub,
    World::read_shifted_batches,
    World::read_through_wrong_indexes,
];
const RARE_ONE_IN: u64 = 10;

impl World {
    pub fn fork_after(&mut self, step: Step, has_reported: bool) -> Checked {
        if self.crashes.forks == Forks::Never
            || (step == Step::Other && !has_reported)
            || !self.next_point()
        {
            return Ok(());
        }
        let draws = &mut Draws::new(self.setup.seed, "storage forks", self.crashes.fork_key());
        self.fork(draws, |world| {
            world.recover_from(Crash::Power(PowerLoss::Drawn))
        })?;
        // Only a sync changes what the worst power loss leaves, and a kill tests nothing new after one.
        if step == Step::Sync || has_reported {
            self.fork(draws, |world| {
                world.recover_from(Crash::Power(PowerLoss::Lose))
            })?;
        }
        if step != Step::Sync {
            self.fork(draws, |world| world.recover_from(Crash::Kill))?;
        }
        let is_running = self.phase == Phase::Running && self.partitions[0].id.is_some();
        let others = WHILE_RUNNING.into_iter().filter(|_| is_running);
        let ending = draws.pick(&Vec::from_iter(AFTER_CRASH.into_iter().chain(others)));
        self.fork(draws, ending)?;
        if is_running && draws.one_in(RARE_ONE_IN) {
            let ending = draws.pick(RARE);
            self.fork(draws, ending)?;
        }
        Ok(())
    }

    /// Counts a point, and returns whether to fork at it.
    fn next_point(&mut self) -> bool {
        let (crashes, mattered) = (&mut self.crashes, self.process.mutants.mattered());
        crashes.point += 1;
        if std::mem::replace(&mut crashes.mattered, mattered) < mattered {
            crashes.near_until = crashes.point + NEAR;
        }
        match crashes.forks {
            Forks::Never => false,
            Forks::Everywhere => true,
            Forks::NearMutant => {
                crashes.point <= crashes.near_until || crashes.point.is_multiple_of(NEAR)
            }
            Forks::At(point) => crashes.point == point,
        }
    }

    fn fork(&mut self, draws: &mut Draws, ending: Ending) -> Checked {
        let marks = std::mem::take(&mut self.process.marks);
        let mut fork = self.clone();
        (fork.crashes.forks, fork.process.marks) = (Forks::Never, marks);
        fork.process.may_hold = true;
        fork.process.draws = Draws::new(draws.word(), "fork", 0);
        let outcome = ending(&mut fork);
        let (crashes, process) = (&mut self.crashes, fork.process);
        if process.mutants.mattered() > crashes.mattered {
            crashes.mattered_in_forks += process.mutants.mattered() - crashes.mattered;
            crashes.near_until = crashes.near_until.max(crashes.point + 1);
        }
        (self.process.marks, self.process.starts) = (process.marks, process.starts);
        if outcome.is_err() {
            (self.process.trace, self.process.now) = (process.trace, process.now);
        }
        outcome
    }

    fn recover_from(&mut self, crash: Crash) -> Checked {
        self.crash(crash);
        self.check_links()?;
        self.start_with_wrong_mount()?;
        if self.process.draws.one_in(2) {
            self.ignore_unlocked_journals();
        }
        self.recover()
    }

    pub fn recover(&mut self) -> Checked {
        self.open()?;
        self.match_logs()?;
        self.check_logs()?;
        self.check_small_files()
    }

    /// What a restart finds in the page cache must be durable before it is served, and before a
    /// clean stop vouches for it.
    fn kill_then_lose_power(&mut self) -> Checked {
        self.crash(Crash::Kill);
        self.start()?;
        let steps = self.process.draws.pick(&[0, 10, 200]);
        self.steps(steps)?;
        if self.phase == Phase::Running && self.process.draws.one_in(3) {
            self.stop()?;
        }
        self.lose_power()
    }

    fn lose_power(&mut self) -> Checked {
        let severity = self
            .process
            .draws
            .pick(&[PowerLoss::Lose, PowerLoss::Drawn]);
        self.recover_from(Crash::Power(severity))
    }

    fn crash_in_recovery(&mut self) -> Checked {
        self.crash_somehow();
        self.interrupt_recovery()?;
        self.recover()
    }

    /// Starts the store, and crashes it at a random step. A full disk stays full meanwhile.
    pub fn interrupt_recovery(&mut self) -> Checked {
        self.spawn()?;
        for _ in 0..self.process.draws.between(20, 250) {
            if !self.step()? {
                self.process.shorten_holds();
            }
        }
        self.crash_somehow();
        Ok(())
    }

    /// What the first crash has left behind must not harm later appends.
    fn crash_and_continue(&mut self) -> Checked {
        self.crash_somehow();
        self.start()?;
        if self.process.draws.one_in(2) {
            self.process.hold_all(3);
        }
        self.append_to_all()?;
        (0..self.process.draws.between(1, 3)).try_for_each(|_| self.act())?;
        self.lose_power()
    }

    /// One operation never completes, while the store does all that it can without it.
    fn stall_then_lose_power(&mut self) -> Checked {
        self.process.hold_one(1);
        for _ in 0..self.process.draws.between(1, 3) {
            self.overtake()?;
            self.append_to_all()?;
            self.sleep()?;
        }
        self.overtake()?;
        self.lose_power()
    }

    pub fn append_to_all(&mut self) -> Checked {
        (1..self.partitions.len()).try_for_each(|index| self.append(index))
    }

    fn stop_and_restart(&mut self) -> Checked {
        self.stop()?;
        self.lose_power()
    }

    fn stop_on_faulty_disk(&mut self) -> Checked {
        if self.process.draws.one_in(2) {
            self.limit_space();
            self.append_to_all()?;
            let steps = self.process.draws.pick(&[0, 0, 10, 30]);
            self.steps(steps)?;
        }
        if self.process.draws.one_in(2) {
            self.process.next_failure = Some((self.setup.dirs - 1, ""));
        }
        for _ in 0..self.process.draws.below(6) {
            if !self.process.has_failed {
                self.step()?;
            }
        }
        if self.phase == Phase::Running {
            self.stop()?;
        }
        self.crash_somehow();
        self.recover()
    }
}
