//! Finds out whether the results of a run are visible to the other runs of the same command.
//!
//! All runs feed the same ids, so in a shared file or database each would hide the others' losses.
//! At the end of a run, the user's commands therefore run once more as a *decoy*: with a seed and a
//! working folder in which no application has run. If they find results even so, those are shared.
//!
//! A check that reads topics gets no decoy. A check that counts the results detects shared ones
//! by itself, because its count is then wrong.

use std::io::{self, Seek, Write};
use std::process::{Command, Stdio};

use tempfile::TempDir;
use trialog_chaos::Run;
use trialog_chaos::verdict::CheckOutcome;

use super::args::Args;
use super::processed::id_of;
use super::query::{self, TIMEOUT};
use super::shell::{self, Environment, Job};
use super::working_folder;
use trialog_terminal::exit::Failure;

/// No feed has this id, and a check that parses numbers accepts it.
const ABSENT_ID: &str = "2000000000";
/// The replays of a plan and the trials of a search have consecutive seeds, but fewer than this.
const SEED_DISTANCE: u64 = 100_003;

pub struct Decoy<'a> {
    processed_command: Option<&'a str>,
    check_command: Option<&'a str>,
    /// That of the real commands.
    environment: Environment,
    /// Two unused seeds, each with a copy of the working folder. Only results that both find are
    /// shared, because each can mislead. The first may find what an earlier command has left for its
    /// seed, or in the folder before `--reset-command`. The second is random, and an application may
    /// map it to the database of a used one. Its folder is from after `--reset-command`, which may
    /// have written the name of this run's database there.
    places: [(u64, TempDir); 2],
}

impl<'a> Decoy<'a> {
    /// Calls `reset` once. Use it before the application starts. `None` if the run can share nothing.
    pub fn around_reset(
        args: &'a Args,
        seed: u64,
        reset: impl FnOnce() -> Result<(), Failure>,
    ) -> Result<Option<Decoy<'a>>, Failure> {
        let overlaps = args.overlap.is_some_and(|runs| runs > 1);
        // A run rejects the processed ids of an earlier one at its start, but cannot do so for a check.
        let inherits = args.overlap.is_some() && args.reset_command.is_none();
        let processed_command = args.processed_command.as_deref().filter(|_| overlaps);
        let check_command = args.check_command.as_deref();
        let check_command = check_command.filter(|_| overlaps || inherits);
        if processed_command.is_none() && check_command.is_none() {
            return reset().map(|()| None);
        }
        let unused_seed = match args.seeds {
            Some(seeds) => seeds.range().end().wrapping_add(1),
            None => seed.wrapping_add(SEED_DISTANCE),
        };
        let before_reset = working_folder::snapshot(args)?;
        reset()?;
        Ok(Some(Decoy {
            processed_command,
            check_command,
            environment: Environment::new(),
            places: [
                (unused_seed, before_reset),
                (
                    rand::random::<u32>().into(),
                    working_folder::snapshot(args)?,
                ),
            ],
        }))
    }

    /// The commands get this environment, which is known only once the cluster has its ports.
    pub fn with_environment(self, environment: Environment) -> Decoy<'a> {
        Decoy {
            environment,
            ..self
        }
    }

    /// Takes shared results out of the verdict. Returns the reason for which the run then cannot pass.
    ///
    /// A check that has read topics would wait for the cluster, which no longer serves.
    pub fn inspect(&self, run: &mut Run, has_check_connected: bool) -> Option<String> {
        let describe = |option| {
            format!(
                "the runs share their results, and so hide each other's losses: {option} also finds them with another seed and working folder. Put $TRIALOG_SEED into the name of the file or database, or pass --jobs 1 and a --reset-command"
            )
        };
        let mut reason = None;
        if let Some(text) = self.processed_command
            && self.places.iter().all(|place| self.lists_ids(text, place))
        {
            run.skip_rule();
            reason = Some(describe("--processed-command"));
        }
        // A check that passes with an id too many, as one for duplicates does, needs no results.
        if let Some(text) = self.check_command
            && !has_check_connected
            && run.input_ids().next().is_some()
            && self
                .places
                .iter()
                .all(|place| self.passes(text, place, run, ""))
            && !self.passes(text, &self.places[0], run, &format!("{ABSENT_ID}\n"))
        {
            run.on_checked(CheckOutcome::Undecided(describe("--check-command")));
        }
        reason
    }

    fn command(&self, text: &str, (seed, folder): &(u64, TempDir)) -> Command {
        let mut command = shell::command(text, &self.environment);
        command
            .current_dir(folder.path())
            .env("PWD", folder.path())
            .env("TRIALOG_SEED", seed.to_string())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        command
    }

    fn lists_ids(&self, text: &str, place: &(u64, TempDir)) -> bool {
        let mut command = self.command(text, place);
        let job = Job::start("--processed-command", &mut command, usize::MAX, TIMEOUT);
        let lines = job.and_then(Job::wait).unwrap_or_default();
        lines.iter().any(|line| id_of(line).is_some())
    }

    fn passes(&self, text: &str, place: &(u64, TempDir), run: &Run, further_ids: &str) -> bool {
        let ids = query::input_ids(run).ok().and_then(|mut file| {
            file.seek(io::SeekFrom::End(0)).ok()?;
            file.write_all(further_ids.as_bytes()).ok()?;
            file.rewind().ok().map(|()| file)
        });
        ids.is_some_and(|ids| {
            let mut command = self.command(text, place);
            let job = Job::start("--check-command", command.stdin(ids), usize::MAX, TIMEOUT);
            job.and_then(Job::wait).is_ok()
        })
    }
}
