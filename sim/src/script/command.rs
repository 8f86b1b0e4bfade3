//! The commands of a scenario: their grammar and their execution.
//!
//! Owns the grammar and its limits: every argument is bounded before anything runs.

use std::collections::BTreeMap;

use trialog_core::mutant::Mutant;
use trialog_log::DiskUsage;
use trialog_sim_base::damage::{Cell, Extent};
use trialog_sim_base::disk::stall::Stall;
use trialog_sim_base::disk::{KINDS, PowerLoss};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_client::caller::{Call, Placement, Writer};
use trialog_sim_machine::{CHUNK, Target, root_at};
use trialog_sim_trace::Direction;

use crate::plan::DynamicQuorum;
use crate::world::Runner;

/// The size that `disk reports` gives a volume. It is too large to limit the journal.
const VOLUME_BYTES: u64 = 100 << 40;

/// The operations that `hold` accepts, besides those that `fail` accepts.
const HELD: [&str; 3] = ["list", "unlink", CHUNK];
/// The maximum sleep or pause, in milliseconds: ten minutes.
const SPAN_MAX: u64 = 600_000;
/// The maximum magnitude of a timestamp or its step, in milliseconds, so that their sums cannot overflow.
const TIMESTAMP_MAX: u64 = 1 << 42;
/// The maximum partition count of a new topic in a cluster.
const PARTITIONS_MAX: i32 = 1000;
/// The maximum argument of `memory` and `cache`, in bytes.
const MEMORY_MAX: u64 = 1 << 40;

/// One line of a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Statement {
    /// The machine given with `on NODE`, if any.
    on: Option<MachineId>,
    command: Command,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Command {
    Call(Call),
    Send(Call),
    Response,
    HalfClose,
    HangUp,
    /// A fault on these machines. An empty list means all of them, and they restart at once.
    Fault(Fault, PowerLoss, Vec<MachineId>),
    Stop(Vec<MachineId>),
    /// Like `Stop`, but all at once, and does not wait until they have ended.
    Terminate(Vec<MachineId>),
    Start(Vec<MachineId>),
    /// Like `Start`, but does not wait until they serve.
    Boot(Vec<MachineId>),
    Sleep(u64),
    Fail(Target),
    NoSpace(String),
    Hold(Target),
    SlowWork,
    Memory(u64),
    ReadCache(u64),
    BypassJournal,
    Batches(usize),
    Transaction,
    Corrupt {
        dir: String,
        at: usize,
        is_cached: bool,
    },
    /// Damages a file of a machine, optionally one of the partition with this name.
    Damage(MachineId, Cell, Option<String>, Extent),
    /// Lists the directories of the partition with this name.
    Directories(String),
    /// Counts the segments in the strays of the partition with this name.
    StraySegments(String),
    Full(bool),
    DisableAllocation,
    IgnoreCase,
    /// Reports so many bytes of each log directory as free.
    FreeSpace(u64),
    Contended,
    /// `None` ends the stall.
    Stall(Option<Stall>),
    /// A new world with this many log directories: `/data/0`, which has the metadata log, and so on.
    LogDirs(usize),
    /// A new cluster.
    Nodes {
        nodes: usize,
        /// How many nodes, from the first on, are controllers.
        controllers: usize,
        log_dirs: usize,
        quorum: Option<DynamicQuorum>,
        properties: BTreeMap<String, String>,
        off: bool,
    },
    ChangeVoter {
        voter: MachineId,
        is_added: bool,
        waits: bool,
    },
    Voters,
    Election,
    Pause(MachineId, u64),
    /// Sets a wall clock so many milliseconds off.
    Clock(MachineId, i64),
    /// Moves both clocks so many milliseconds ahead.
    Leap(MachineId, u32),
    Isolate(MachineId, Option<MachineId>),
    Reject(MachineId, Direction),
    Heal,
    Settle,
    BackUp(MachineId),
    LoseObjects(String),
    DeletedObjects,
    DestroyDisks(MachineId, Fault),
    /// Deletes a file of the metadata log on these machines.
    RemoveFile(String, Vec<MachineId>),
    Survivors,
    FormatStandalone(MachineId),
    Reformat(MachineId),
    RenumberInodes(MachineId),
    /// Removes a property from the file of a machine.
    Omit(MachineId, String),
    Replicas(String, i32),
    Sessions((String, i32)),
    Lead((String, i32), i32),
}

impl Statement {
    /// Parses a line for a world of `nodes` nodes.
    pub(super) fn parse(line: &str, nodes: usize) -> Result<Statement, String> {
        let unknown = || format!("cannot parse `{}`", line.trim());
        let words: Vec<&str> = line.split_whitespace().collect();
        let (on, words) = match words.as_slice() {
            ["on", node, words @ ..] => (Some(machine(node, nodes).ok_or_else(unknown)?), words),
            words => (None, words),
        };
        let command = parse(words, nodes).ok_or_else(unknown)?;
        if on.is_none() && nodes > 1 && command.needs_a_machine() {
            let line = line.trim();
            return Err(format!("this command needs a node: write `on 2 {line}`"));
        }
        if on.is_some() && !command.needs_a_machine() && !command.is_a_call() {
            return Err(format!(
                "`{}` cannot be used with `on NODE`",
                words.join(" ")
            ));
        }
        Ok(Statement { on, command })
    }

    /// The new node count, if the command starts a new world.
    pub(super) fn nodes(&self) -> Option<usize> {
        match self.command {
            Command::LogDirs(_) => Some(1),
            Command::Nodes { nodes, .. } => Some(nodes),
            _ => None,
        }
    }

    /// Runs the command, and returns its output.
    ///
    /// # Errors
    /// The command starts a world whose nodes reject their configuration.
    pub(super) fn execute(
        self,
        runner: &mut Runner,
        mutant: Option<Mutant>,
    ) -> Result<String, String> {
        let all: Vec<MachineId> = (0..runner.nodes()).collect();
        let named = |machines: Vec<MachineId>| {
            if machines.is_empty() {
                all.clone()
            } else {
                machines
            }
        };
        let (on, machine) = (self.on, self.on.unwrap_or(0));
        Ok(match self.command {
            Command::Call(call) => runner.call(on, call),
            Command::Send(call) => runner.send(on, call),
            Command::Response => runner.response(),
            Command::HalfClose => runner.half_close(),
            Command::HangUp => runner.hang_up(),
            Command::Fault(fault, loss, machines) if machines.is_empty() => {
                runner.fault(&all, fault, loss);
                runner.start(&all)
            }
            Command::Fault(fault, loss, machines) => {
                runner.fault(&machines, fault, loss);
                "down".to_owned()
            }
            Command::Stop(machines) => runner.stop(&named(machines)),
            Command::Terminate(machines) => runner.terminate(&named(machines)),
            Command::Start(machines) => runner.start(&named(machines)),
            Command::Boot(machines) => runner.boot(&named(machines)),
            Command::Sleep(ms) => runner.sleep(ms),
            Command::Fail(target) => runner.fail(machine, target),
            Command::NoSpace(what) => runner.no_space(machine, what),
            Command::Hold(target) => runner.hold(machine, target),
            Command::SlowWork => runner.slow_work(machine),
            Command::Transaction => runner.transaction(machine),
            Command::Batches(records) => runner.batches(machine, records),
            Command::BypassJournal => runner.bypass_journal(machine),
            Command::Memory(hot_bytes) => runner.memory(machine, hot_bytes),
            Command::ReadCache(cold_bytes) => runner.read_cache(machine, cold_bytes),
            Command::Corrupt { dir, at, is_cached } => runner.corrupt(machine, &dir, at, is_cached),
            Command::Damage(machine, cell, log, extent) => {
                runner.damage(machine, cell, log.as_deref(), extent)
            }
            Command::Directories(dir) => runner.directories(machine, &dir),
            Command::StraySegments(dir) => runner.stray_segments(machine, &dir),
            Command::Full(full) => runner.full(machine, full),
            Command::DisableAllocation => runner.disable_allocation(machine),
            Command::IgnoreCase => runner.ignore_case(machine),
            Command::FreeSpace(usable_bytes) => {
                let usage = DiskUsage {
                    total_bytes: VOLUME_BYTES,
                    usable_bytes,
                };
                runner.report_usage(machine, usage)
            }
            Command::Stall(stall) => runner.stall(machine, stall),
            Command::Contended => runner.contended(machine),
            Command::LogDirs(log_dirs) => {
                *runner = Runner::for_script(mutant, log_dirs);
                format!("{log_dirs} log directories")
            }
            Command::ChangeVoter {
                voter,
                is_added,
                waits,
            } => runner.change_voter(on, voter, is_added, waits),
            Command::Election => runner.election(),
            Command::Voters => runner.voters(),
            Command::Nodes {
                nodes,
                controllers,
                log_dirs,
                quorum,
                properties,
                off,
            } => {
                let counts = (nodes, controllers);
                let (new, output) =
                    Runner::with_controllers(mutant, counts, log_dirs, quorum, &properties, off)?;
                *runner = new;
                output
            }
            Command::Pause(machine, ms) => runner.pause(machine, ms),
            Command::Leap(machine, ms) => runner.leap_clocks(machine, ms),
            Command::Clock(machine, ms) => runner.set_clock(machine, ms),
            Command::Reject(machine, direction) => runner.reject(machine, direction),
            Command::Isolate(machine, from) => runner.isolate(machine, from),
            Command::BackUp(machine) => runner.back_up(machine),
            Command::DeletedObjects => runner.deleted_objects(),
            Command::LoseObjects(topic) => runner.lose_objects(&topic),
            Command::DestroyDisks(machine, fault) => runner.destroy_disks(machine, fault),
            Command::RemoveFile(name, machines) => runner.remove_file(&name, &named(machines)),
            Command::Survivors => runner.survivors(),
            Command::FormatStandalone(machine) => runner.format_standalone(machine),
            Command::Reformat(machine) => runner.reformat(machine),
            Command::RenumberInodes(machine) => runner.renumber_inodes(machine),
            Command::Omit(machine, name) => runner.omit(machine, &name),
            Command::Heal => runner.heal(),
            Command::Settle => runner.settle(),
            Command::Sessions((topic, index)) => runner.sessions(&topic, index),
            Command::Replicas(topic, index) => runner.replicas(&topic, index),
            Command::Lead(tp, node) => runner.lead(tp, node),
        })
    }
}

impl Command {
    fn needs_a_machine(&self) -> bool {
        match self {
            Command::Fail(_)
            | Command::NoSpace(_)
            | Command::Hold(_)
            | Command::SlowWork
            | Command::Memory(_)
            | Command::ReadCache(_)
            | Command::BypassJournal
            | Command::Batches(_)
            | Command::Transaction
            | Command::Corrupt { .. }
            | Command::Directories(_)
            | Command::StraySegments(_)
            | Command::Full(_)
            | Command::DisableAllocation
            | Command::IgnoreCase
            | Command::FreeSpace(_)
            | Command::Stall(_)
            | Command::Contended => true,
            Command::Call(_)
            | Command::Send(_)
            | Command::Response
            | Command::HalfClose
            | Command::HangUp
            | Command::Fault(..)
            | Command::Stop(_)
            | Command::Terminate(_)
            | Command::Start(_)
            | Command::Boot(_)
            | Command::Sleep(_)
            | Command::LogDirs(_)
            | Command::Nodes { .. }
            | Command::ChangeVoter { .. }
            | Command::Voters
            | Command::Election
            | Command::Pause(..)
            | Command::Clock(..)
            | Command::Leap(..)
            | Command::Isolate(..)
            | Command::Reject(..)
            | Command::Heal
            | Command::Settle
            | Command::BackUp(_)
            | Command::LoseObjects(_)
            | Command::DeletedObjects
            | Command::Damage(..)
            | Command::DestroyDisks(..)
            | Command::RemoveFile(..)
            | Command::Survivors
            | Command::FormatStandalone(_)
            | Command::Reformat(_)
            | Command::RenumberInodes(_)
            | Command::Omit(..)
            | Command::Replicas(..)
            | Command::Sessions(_)
            | Command::Lead(..) => false,
        }
    }

    fn is_a_call(&self) -> bool {
        matches!(
            self,
            Command::Call(_) | Command::Send(_) | Command::ChangeVoter { .. }
        )
    }
}

fn parse(words: &[&str], nodes: usize) -> Option<Command> {
    let call = |call| Some(Command::Call(call));
    match words {
        ["create", topic, partitions, options @ ..] => create(topic, partitions, options, nodes),
        ["delete", topic] => call(Call::Delete((*topic).to_owned())),
        ["grow", topic, count] => call(Call::Grow((*topic).to_owned(), count.parse().ok()?)),
        ["list"] => call(Call::List),
        ["produce", tp, options @ ..] => produce(partition(tp)?, options),
        ["read", tp, options @ ..] => read(partition(tp)?, options),
        ["offset", tp, query] => call(Call::Offset {
            tp: partition(tp)?,
            timestamp: match *query {
                "earliest" => -2,
                "latest" => -1,
                "greatest" => -3,
                at => at.strip_prefix('@')?.parse().ok()?,
            },
        }),
        ["trim", tp, offset] => call(Call::Trim {
            tp: partition(tp)?,
            offset: offset.parse().ok()?,
        }),
        ["epoch", tp, epoch] => call(Call::Epoch {
            tp: partition(tp)?,
            epoch: epoch.parse().ok()?,
        }),
        ["configure", "broker", "default", configs @ ..] => {
            call(Call::ConfigureBroker(String::new(), changes(configs)?))
        }
        ["limit", "consumers", rate] => call(Call::LimitConsumers(rate.parse().ok()?)),
        ["relocate", tp, path] => call(Call::Relocate(partition(tp)?, (*path).to_owned())),
        ["directories", tp] => partition(tp).map(|_| Command::Directories((*tp).to_owned())),
        ["init"] => call(Call::Init(None)),
        ["send", words @ ..] => match parse(words, nodes)? {
            Command::Call(call) => Some(Command::Send(call)),
            Command::ChangeVoter {
                voter, is_added, ..
            } => Some(Command::ChangeVoter {
                voter,
                is_added,
                waits: false,
            }),
            _ => None,
        },
        ["answer"] => Some(Command::Response),
        ["half", "close"] => Some(Command::HalfClose),
        ["hang", "up"] => Some(Command::HangUp),
        ["crash", machines @ ..] => {
            let machines = machine_list(machines, nodes)?;
            Some(Command::Fault(
                Fault::ProcessCrash,
                PowerLoss::Lose,
                machines,
            ))
        }
        ["power", "cut", machines @ .., "keeps", "all"] => {
            let machines = machine_list(machines, nodes)?;
            Some(Command::Fault(Fault::PowerCut, PowerLoss::Keep, machines))
        }
        ["power", "cut", machines @ ..] => {
            let machines = machine_list(machines, nodes)?;
            Some(Command::Fault(Fault::PowerCut, PowerLoss::Lose, machines))
        }
        ["stop", machines @ ..] => Some(Command::Stop(machine_list(machines, nodes)?)),
        ["terminate", machines @ ..] if nodes > 1 => {
            Some(Command::Terminate(machine_list(machines, nodes)?))
        }
        ["boot", machines @ ..] if nodes > 1 => Some(Command::Boot(machine_list(machines, nodes)?)),
        ["start", machines @ ..] => Some(Command::Start(machine_list(machines, nodes)?)),
        ["clock", node, days, "days"] => {
            let ms = i64::from(days.parse::<i16>().ok()?) * 86_400_000;
            Some(Command::Clock(machine(node, nodes)?, ms))
        }
        ["leap", node, days, "days"] => {
            let ms = days.parse::<u32>().ok()?.checked_mul(86_400_000)?;
            Some(Command::Leap(machine(node, nodes)?, ms))
        }
        ["sleep", length] => Some(Command::Sleep(span(length)?)),
        ["rot", tp, at, rest @ ..] if matches!(rest, [] | ["cached"]) => {
            let (topic, index) = partition(tp)?;
            let at = at.strip_prefix("byte=")?.parse().ok()?;
            Some(Command::Corrupt {
                dir: format!("{topic}-{index}"),
                at,
                is_cached: !rest.is_empty(),
            })
        }
        ["damage", node, kind, rest @ ..] => damage(machine(node, nodes)?, kind, rest),
        ["back", "up", node] => Some(Command::BackUp(machine(node, nodes)?)),
        ["disk", "full"] => Some(Command::Full(true)),
        ["disk", "lacks", "fallocate"] => Some(Command::DisableAllocation),
        ["disk", "ignores", "case"] => Some(Command::IgnoreCase),
        ["disk", "has", "room"] => Some(Command::Full(false)),
        ["disk", "full", "to", "stay"] => Some(Command::Contended),
        ["disk", how @ ("freezes" | "hangs"), location @ ..] => Some(Command::Stall(Some(Stall {
            blocks_syncs: *how == "hangs",
            root: target(how, location)?.root,
        }))),
        ["disk", "reports", percent, "free"] => {
            let percent: u64 = percent.strip_suffix('%')?.parse().ok()?;
            (percent <= 100).then(|| Command::FreeSpace(percent * (VOLUME_BYTES / 100)))
        }
        ["disk", "reports", bytes, "bytes", "free"] => {
            let bytes = bytes.parse().ok()?;
            (bytes <= VOLUME_BYTES).then_some(Command::FreeSpace(bytes))
        }
        ["stray", "segments", dir] => Some(Command::StraySegments((*dir).to_owned())),
        ["disk", "resumes"] => Some(Command::Stall(None)),
        ["log", "directories", count @ ("1" | "2" | "3")] => {
            Some(Command::LogDirs(count.parse().ok()?))
        }
        ["fail", kind, location @ ..] if KINDS.contains(kind) => {
            Some(Command::Fail(target(kind, location)?))
        }
        ["no", "room", "for", file] if file.contains('/') => {
            Some(Command::NoSpace((*file).to_owned()))
        }
        ["hold", what, location @ ..]
            if what.contains('/') || KINDS.contains(what) || HELD.contains(what) =>
        {
            Some(Command::Hold(target(what, location)?))
        }
        ["slow", "work"] => Some(Command::SlowWork),
        ["wait", "for", "transaction"] => Some(Command::Transaction),
        ["metadata", "batches", "of", records] => {
            Some(Command::Batches(records.parse().ok().filter(|n| *n > 0)?))
        }
        ["bypass", "journal"] => Some(Command::BypassJournal),
        ["cache", bytes] => {
            let bytes = bytes.parse().ok();
            Some(Command::ReadCache(
                bytes.filter(|bytes| *bytes <= MEMORY_MAX)?,
            ))
        }
        ["memory", bytes] => {
            let bytes = bytes.parse().ok();
            Some(Command::Memory(bytes.filter(|bytes| *bytes <= MEMORY_MAX)?))
        }
        ["nodes", count @ ("3" | "4" | "5"), options @ ..] => cluster(count.parse().ok()?, options),
        words if nodes > 1 => cluster_command(words, nodes),
        _ => None,
    }
}

/// The words after `read PARTITION`: `[from=OFFSET | rack=RACK]`.
fn read(tp: (String, i32), options: &[&str]) -> Option<Command> {
    let (from, rack) = match options {
        [] => (0, ""),
        [option] => match option.split_once('=')? {
            ("from", offset) => (offset.parse().ok()?, ""),
            ("rack", rack) => (0, rack),
            _ => return None,
        },
        _ => return None,
    };
    let rack = rack.to_owned();
    Some(Command::Call(Call::Read { tp, from, rack }))
}

/// `nodes COUNT [[static] voters COUNT | controllers COUNT] [directories COUNT] [off] [PROPERTY=VALUE...]`.
fn cluster(nodes: usize, options: &[&str]) -> Option<Command> {
    let (quorum, options) = match options {
        ["voters", voters, rest @ ..] | ["static", "voters", voters, rest @ ..] => {
            let quorum = DynamicQuorum {
                voters: machine(voters, nodes)? + 1,
                starts_static: options[0] == "static",
                via_brokers: false,
                auto_join: false,
            };
            (Some(quorum), rest)
        }
        _ => (None, options),
    };
    let (controllers, options) = match options {
        ["controllers", count, rest @ ..] if quorum.is_none() => (machine(count, nodes)? + 1, rest),
        _ => (nodes, options),
    };
    let (log_dirs, options): (usize, &[&str]) = match options {
        ["directories", count @ ("1" | "2" | "3"), rest @ ..] => (count.parse().ok()?, rest),
        _ => (1, options),
    };
    let (off, properties) = match options {
        ["off", properties @ ..] => (true, properties),
        properties => (false, properties),
    };
    let properties = properties.iter().map(|property| pair(property));
    Some(Command::Nodes {
        nodes,
        controllers,
        log_dirs,
        quorum,
        properties: properties.collect::<Option<_>>()?,
        off,
    })
}

/// The words after `damage NODE KIND`: `[PARTITION] HOW [COUNT]`.
fn damage(machine: MachineId, kind: &str, words: &[&str]) -> Option<Command> {
    let (log, words) = match words {
        [log, words @ ..] if partition(log).is_some() => (Some((*log).to_owned()), words),
        _ => (None, words),
    };
    let (how, depth) = match words {
        [how] => (how, 1),
        [how, count] => (how, count.parse().ok().filter(|count| *count > 0)?),
        _ => return None,
    };
    let cell = format!("{kind} {how}").parse().ok()?;
    Some(Command::Damage(
        machine,
        cell,
        log,
        Extent { depth, byte: 0 },
    ))
}

/// Parses the operations to target: `WHAT`, or `WHAT in PATH` with the path of a log directory.
fn target(what: &str, location: &[&str]) -> Option<Target> {
    let root = match location {
        [] => None,
        ["in", path] => Some(root_at(path)?),
        _ => return None,
    };
    let what = what.to_owned();
    Some(Target { what, root })
}

fn partition(text: &str) -> Option<(String, i32)> {
    let (topic, index) = text.rsplit_once('-')?;
    Some((topic.to_owned(), index.parse().ok()?))
}

fn produce(tp: (String, i32), options: &[&str]) -> Option<Command> {
    let (mut acks, mut timestamp, mut step) = (-1, trialog_sim_base::clock::EPOCH_MS, 1);
    let mut timeout_ms = 10_000;
    let mut writer: Option<Writer> = None;
    let mut values = Vec::new();
    for option in options {
        match option.split_once('=') {
            Some(("acks", "all")) => acks = -1,
            Some(("acks", number)) => acks = number.parse().ok()?,
            Some(("timeout", ms)) => timeout_ms = ms.parse().ok()?,
            Some(("at", ms)) => timestamp = milliseconds(ms)?,
            Some(("step", ms)) => step = milliseconds(ms)?,
            Some(("by", producer)) => {
                // by=ID/EPOCH/SEQUENCE
                let mut parts = producer.split('/');
                writer = Some(Writer {
                    producer_id: parts.next()?.parse().ok()?,
                    epoch: parts.next()?.parse().ok()?,
                    sequence: parts.next()?.parse().ok()?,
                });
            }
            Some(_) => return None,
            None => values.push((*option).to_owned()),
        }
    }
    (!values.is_empty()).then_some(Command::Call(Call::Produce {
        tp,
        values,
        timestamp,
        step,
        acks,
        timeout_ms,
        writer,
    }))
}

/// Parses the commands that only a cluster has.
fn cluster_command(words: &[&str], nodes: usize) -> Option<Command> {
    let destroy = |node, fault| Some(Command::DestroyDisks(machine(node, nodes)?, fault));
    let call = |call| Some(Command::Call(call));
    match words {
        ["describe", topic] => call(Call::Describe((*topic).to_owned())),
        ["configure", "broker", node, configs @ ..] if machine(node, nodes).is_some() => {
            call(Call::ConfigureBroker((*node).to_owned(), changes(configs)?))
        }
        ["configure", topic, configs @ ..] => {
            call(Call::Configure((*topic).to_owned(), changes(configs)?))
        }
        ["elect", tp, kind @ ("preferred" | "unclean")] => call(Call::Elect {
            tp: partition(tp)?,
            unclean: *kind == "unclean",
        }),
        ["elect", tp, node] => Some(Command::Lead(partition(tp)?, id(machine(node, nodes)?))),
        ["move", tp, replicas] => call(Call::Move {
            tp: partition(tp)?,
            replicas: ids(replicas)?,
        }),
        ["feature", name, level] => call(Call::Feature((*name).to_owned(), level.parse().ok()?)),
        ["pause", node, length] => Some(Command::Pause(machine(node, nodes)?, span(length)?)),
        ["reject", node] => Some(Command::Reject(machine(node, nodes)?, Direction::Both)),
        ["reject", "to", node] => Some(Command::Reject(machine(node, nodes)?, Direction::Incoming)),
        ["reject", "from", node] => {
            Some(Command::Reject(machine(node, nodes)?, Direction::Outgoing))
        }
        ["cut", "off", node] => Some(Command::Isolate(machine(node, nodes)?, None)),
        ["cut", "off", node, "from", other] if node != other => {
            let other = Some(machine(other, nodes)?);
            Some(Command::Isolate(machine(node, nodes)?, other))
        }
        ["controller"] => call(Call::Controller),
        ["coordinator", group] => call(Call::Coordinator((*group).to_owned())),
        ["coordinator", "transaction", id] => call(Call::TransactionCoordinator((*id).to_owned())),
        ["init", id] => call(Call::Init(Some((*id).to_owned()))),
        ["commit", group, tp, offset] => call(Call::Commit {
            group: (*group).to_owned(),
            tp: partition(tp)?,
            offset: offset.parse().ok()?,
        }),
        ["share", "join", group, topic] => call(Call::ShareJoin {
            group: (*group).to_owned(),
            topic: (*topic).to_owned(),
        }),
        ["share", "fetch", group, tp] => call(Call::ShareFetch {
            group: (*group).to_owned(),
            tp: partition(tp)?,
        }),
        ["committed", group, tp] => call(Call::Committed {
            group: (*group).to_owned(),
            tp: partition(tp)?,
        }),
        ["lose", "objects", topic] => Some(Command::LoseObjects((*topic).to_owned())),
        ["deleted", "objects"] => Some(Command::DeletedObjects),
        ["restore", node] => destroy(node, Fault::DisksRestored),
        ["roll", "back", node] => destroy(node, Fault::DisksRolledBack),
        [
            "remove",
            name @ ("quorum-state" | "trialog-vote"),
            machines @ ..,
        ] => Some(Command::RemoveFile(
            (*name).to_owned(),
            machine_list(machines, nodes)?,
        )),
        ["survivors"] => Some(Command::Survivors),
        ["format", node, "standalone"] => Some(Command::FormatStandalone(machine(node, nodes)?)),
        ["format", node, "again"] => Some(Command::Reformat(machine(node, nodes)?)),
        ["renumber", "inodes", node] => Some(Command::RenumberInodes(machine(node, nodes)?)),
        ["omit", node, name] => Some(Command::Omit(machine(node, nodes)?, (*name).to_owned())),
        ["wipe", node] => destroy(node, Fault::DisksWiped),
        [verb @ ("add" | "remove"), "voter", node] => Some(Command::ChangeVoter {
            voter: machine(node, nodes)?,
            is_added: *verb == "add",
            waits: true,
        }),
        ["wait", "for", "election"] => Some(Command::Election),
        ["voters"] => Some(Command::Voters),
        ["heal"] => Some(Command::Heal),
        ["settle"] => Some(Command::Settle),
        ["open", "session", tp] => call(Call::OpenSession(partition(tp)?)),
        ["sessions", tp] => Some(Command::Sessions(partition(tp)?)),
        ["copies", tp] => {
            let (topic, index) = partition(tp)?;
            Some(Command::Replicas(topic, index))
        }
        _ => None,
    }
}

/// `create TOPIC PARTITIONS [on=1,2,3/2,3,1 | replicas=N] [PROPERTY=VALUE...]`. By default every node of a cluster has a replica of each
/// partition, and the leaders are spread evenly.
fn create(topic: &str, partitions: &str, options: &[&str], nodes: usize) -> Option<Command> {
    let partitions: i32 = partitions.parse().ok()?;
    if nodes > 1 && partitions > PARTITIONS_MAX {
        return None;
    }
    let count = usize::try_from(partitions).unwrap_or(0);
    let mut placement = match nodes {
        1 => Placement::ReplicationFactor(1),
        // Leave the invalid count for the controller to reject.
        _ if count == 0 => Placement::ReplicationFactor(1),
        nodes => {
            let replicas = |first| (0..nodes).map(move |nth| id((first + nth) % nodes));
            Placement::Manual((0..count).map(|first| replicas(first).collect()).collect())
        }
    };
    let mut configs = Vec::new();
    for option in options {
        let (name, value) = pair(option)?;
        match name.as_str() {
            "on" if nodes > 1 => {
                let placed = value.split('/').map(ids).collect::<Option<Vec<_>>>()?;
                placement = Placement::Manual(Some(placed).filter(|placed| placed.len() == count)?);
            }
            "replicas" if nodes > 1 => {
                placement = Placement::ReplicationFactor(value.parse().ok()?)
            }
            _ => configs.push((name, value)),
        }
    }
    Some(Command::Call(Call::Create {
        topic: topic.to_owned(),
        partitions,
        placement,
        configs,
    }))
}

/// The machine of the node with this id.
fn machine(node: &str, nodes: usize) -> Option<MachineId> {
    let node: usize = node.parse().ok()?;
    node.checked_sub(1).filter(|machine| *machine < nodes)
}

/// The id of the node on a machine.
fn id(machine: MachineId) -> i32 {
    i32::try_from(machine + 1).unwrap_or(0)
}

/// Parses a list of distinct nodes. In a world of one node the list must be empty.
fn machine_list(words: &[&str], nodes: usize) -> Option<Vec<MachineId>> {
    let machines = words.iter().map(|node| machine(node, nodes));
    let machines = machines.collect::<Option<Vec<_>>>()?;
    let distinct = (1..machines.len()).all(|at| !machines[..at].contains(&machines[at]));
    (distinct && (nodes > 1 || machines.is_empty())).then_some(machines)
}

/// Milliseconds from `500ms` or `20s`.
fn span(text: &str) -> Option<u64> {
    let (number, unit) = match text.strip_suffix("ms") {
        Some(number) => (number, 1),
        None => (text.strip_suffix('s')?, 1000),
    };
    let ms = number.parse::<u64>().ok()?.checked_mul(unit);
    ms.filter(|ms| *ms <= SPAN_MAX)
}

fn milliseconds(text: &str) -> Option<i64> {
    let ms = text.parse::<i64>().ok();
    ms.filter(|ms| ms.unsigned_abs() <= TIMESTAMP_MAX)
}

fn pair(text: &str) -> Option<(String, String)> {
    let (name, value) = text.split_once('=')?;
    Some((name.to_owned(), value.to_owned()))
}

/// One or more of `PROPERTY=VALUE`, or `PROPERTY=` to remove it.
fn changes(words: &[&str]) -> Option<Vec<(String, Option<String>)>> {
    let changes = words.iter().map(|word| {
        let (name, value) = pair(word)?;
        Some((name, Some(value).filter(|value| !value.is_empty())))
    });
    changes.collect::<Option<_>>().filter(|_| !words.is_empty())
}

/// `1,2,3`.
fn ids(text: &str) -> Option<Vec<i32>> {
    text.split(',').map(|id| id.parse().ok()).collect()
}
