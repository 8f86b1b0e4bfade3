//! The directory of a chaos run: a recording of each process of each node, and an index that puts them on one timeline.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use trialog_chaos::Report;
use trialog_chaos::faults::Injected;
use trialog_net::driver::Witness;
use trialog_net::recorder::{Origin, Recorder};
use trialog_sim::Verdict;
use trialog_sim::capture::Incarnation;
use trialog_sim::plan::RELEASE;
use trialog_sim::trace::{Event, Kind, Rank, Status};
use trialog_terminal::exit::Failure;

use super::events::{Printer, Selection};
use super::recording;
use super::source::{CHAOS_INDEX, read_text, unwritable};

const RECORDINGS: &str = "recordings";
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Index {
    format: u32,
    seed: u64,
    verdict: String,
    /// The findings, as they were printed.
    findings: Vec<String>,
    faults: Vec<Injected>,
    /// In the order of their starts on each node.
    recordings: Vec<Entry>,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    file: String,
    node: i32,
    started_at_ns: u64,
    steps: u64,
}

/// Writes the directory.
pub struct RunRecorder {
    directory: PathBuf,
    keeps_payloads: bool,
    /// The latest recording of each node, with the index of its entry.
    open: BTreeMap<i32, (Recorder, usize)>,
    entries: Vec<Entry>,
    error: Option<io::Error>,
}

impl RunRecorder {
    /// Creates a directory that is named after the seed. It never replaces an earlier run, which could not be repeated.
    pub fn create(parent: &Path, seed: u64, keeps_payloads: bool) -> Result<RunRecorder, Failure> {
        fs::create_dir_all(parent).map_err(|error| unwritable(parent, &error))?;
        let mut directory = parent.join(format!("seed-{seed}"));
        for nth in 2.. {
            match fs::create_dir(&directory) {
                Ok(()) => break,
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                    directory = parent.join(format!("seed-{seed}-{nth}"))
                }
                Err(error) => return Err(unwritable(&directory, &error)),
            }
        }
        Ok(RunRecorder {
            directory,
            keeps_payloads,
            open: BTreeMap::new(),
            entries: Vec::new(),
            error: None,
        })
    }

    /// The directory of this run.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Adds the new steps of a process. [`RunRecorder::finish`] reports an error.
    pub fn record(&mut self, process: &Incarnation) {
        let node = process.config.node_id();
        if self.error.is_none()
            && self
                .open
                .get(&node)
                .is_none_or(|(_, entry)| self.entries[*entry].started_at_ns != process.started_at)
        {
            self.error = self.begin(node, process).err();
        }
        let Some((recorder, entry)) = self.open.get_mut(&node) else {
            return;
        };
        self.entries[*entry].steps += process.effects.len() as u64;
        for (step, (now, input)) in process.inputs.iter().enumerate() {
            recorder.input(*now, input);
            if let Some(effects) = process.effects.get(step) {
                recorder.effects(*now, effects);
            }
        }
    }

    /// Ends the recordings, and writes the index.
    pub fn finish(mut self, report: &Report, findings: Vec<String>) -> Result<(), Failure> {
        self.open
            .values_mut()
            .for_each(|(recorder, _)| recorder.end());
        let index = Index {
            format: FORMAT,
            seed: report.seed,
            verdict: report.verdict().name().to_owned(),
            findings,
            faults: report.faults.clone(),
            recordings: self.entries,
        };
        let written = self.error.map_or_else(
            || {
                fs::write(
                    self.directory.join(CHAOS_INDEX),
                    format!("{:#}\n", serde_json::json!(index)),
                )
            },
            Err,
        );
        written.map_err(|error| unwritable(&self.directory, &error))
    }

    fn begin(&mut self, node: i32, process: &Incarnation) -> io::Result<()> {
        if let Some((mut previous, _)) = self.open.remove(&node) {
            previous.end();
        }
        let origin = Origin {
            version: RELEASE.to_owned(),
            payloads: self.keeps_payloads,
            properties: process.config.set().clone(),
            seed: process.seed,
            boot: process.boot.clone(),
        };
        let recorder = Recorder::create(&self.directory.join(RECORDINGS), &origin)?;
        let file = recorder
            .path()
            .file_name()
            .unwrap_or_default()
            .display()
            .to_string();
        self.open.insert(node, (recorder, self.entries.len()));
        self.entries.push(Entry {
            file,
            node,
            started_at_ns: process.started_at,
            steps: 0,
        });
        Ok(())
    }
}

/// Whether `path` is the directory of a chaos run.
pub fn is_saved_run(path: &Path) -> bool {
    path.join(CHAOS_INDEX).is_file()
}

/// Executes every recorded step again, and prints the events of all nodes in order. The exit code is that of the run's verdict.
pub fn replay(directory: &Path, selection: &Selection) -> Result<(), Failure> {
    let index = read_index(&directory.join(CHAOS_INDEX))?;
    let mut printer = Printer::new(selection)?;
    let mut events = Vec::from_iter(index.faults.iter().map(Injected::event));
    for (nth, entry) in index.recordings.iter().enumerate() {
        let file = directory
            .join(RECORDINGS)
            .join(Path::new(&entry.file).file_name().unwrap_or_default());
        let mut last_at = entry.started_at_ns;
        let mut is_restarting = last_at > 0;
        let replayed = recording::replay_file(&file, selection, &mut |step| {
            for mut event in step {
                event.at_ns = event.at_ns.saturating_add(entry.started_at_ns);
                last_at = event.at_ns;
                is_restarting &= event.kind != Kind::Process { status: Status::Up };
                // A restarting node replays the old registrations.
                if is_restarting && matches!(event.kind, Kind::Broker { .. }) {
                    continue;
                }
                if event.rank() == Rank::Change || printer.needs(&event) {
                    events.push(event);
                }
            }
        });
        let steps = replayed
            .map_err(|error| Failure::failed(format_args!("{}: {error}", file.display())))?
            .steps;
        if steps != entry.steps {
            return Err(Failure::failed(format_args!(
                "{} is incomplete: it has {steps} of {} steps",
                file.display(),
                entry.steps
            )));
        }
        // A killed process records no end.
        if index.recordings[nth + 1..]
            .iter()
            .any(|later| later.node == entry.node)
        {
            events.push(Event::new(
                last_at,
                Some(entry.node),
                Kind::Process {
                    status: Status::Down,
                },
            ));
        }
    }
    match selection.is_given() {
        true => printer.print(in_order(events)),
        false => index.findings.iter().try_for_each(trialog_seeds::print)?,
    }
    let verdict = [Verdict::Passed, Verdict::Violated]
        .into_iter()
        .find(|verdict| verdict.name() == index.verdict)
        .unwrap_or(Verdict::Inconclusive);
    let (seed, name, steps) = (
        index.seed,
        verdict.name(),
        index
            .recordings
            .iter()
            .map(|entry| entry.steps)
            .sum::<u64>(),
    );
    let text = format!(
        "seed {seed}: {name} when it was saved; the nodes repeat their {steps} steps exactly"
    );
    printer.finish(
        &text,
        &serde_json::json!({"type": "summary", "seed": seed, "verdict": name, "steps": steps}),
    )?;
    trialog_seeds::exit_with(verdict)
}

fn read_index(path: &Path) -> Result<Index, Failure> {
    match serde_json::from_str::<Index>(&read_text(path)?) {
        Ok(index) if index.format == FORMAT => Ok(index),
        Ok(index) => Err(Failure::config(format_args!(
            "{}: release {RELEASE} reads only format {FORMAT}, not {}",
            path.display(),
            index.format
        ))),
        Err(error) => Err(Failure::config(format_args!("{}: {error}", path.display()))),
    }
}

/// Every process reports each change of the metadata. Only the first report stays.
fn in_order(mut events: Vec<Event>) -> Vec<Event> {
    events.sort_by_key(|event| event.at_ns);
    let (mut seen, mut brokers) = (BTreeSet::new(), BTreeMap::new());
    events.retain(|event| match &event.kind {
        Kind::Partition(change) => {
            seen.insert((event.partition.clone(), change.now.partition_epoch))
        }
        Kind::Broker {
            status,
            broker_epoch,
            ..
        } => brokers.insert(event.node, (*status, *broker_epoch)) != Some((*status, *broker_epoch)),
        _ => true,
    });
    events
}
