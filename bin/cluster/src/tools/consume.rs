//! `trialog consume`: prints records, alone or as a member of a group.
//!
//! An offset is committed only after its record has been written to stdout, so delivery is at least once.

mod committed;
mod share;

use std::io::{self, BufWriter, StdoutLock, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use trialog_base::work::decoded::{Batch, Record};
use trialog_client::fetcher::{FetchedBatch, Fetcher};
use trialog_client::member::{Member, existing_partitions};
use trialog_client::offsets::{self, Isolation, Position};
use trialog_client::{Client, Offsets, TopicPartition, groups};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::{joined, plain, some_of};
use trialog_terminal::signals;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::Str;

use super::record_format::{self, Format};
use crate::options::{Options, name};

const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// How often to look for new partitions.
const METADATA_INTERVAL: Duration = Duration::from_secs(5);

/// Set by the first stop signal.
static STOP: AtomicBool = AtomicBool::new(false);

/// The arguments of `trialog consume`.
#[derive(clap::Args)]
pub struct Args {
    /// The topics to read.
    #[arg(required = true, value_name = "TOPIC", value_parser = name)]
    topics: Vec<Str>,
    /// Where to begin in each partition: start, end, an offset, +N (after the start), -N (before the end), or @TIME (@2026-01-01T12:00:00Z, @-15m, or @ and
    /// epoch milliseconds). A group's committed offsets take precedence. Default: start.
    #[arg(short, long, value_name = "POSITION", allow_negative_numbers = true)]
    offset: Option<Position>,
    /// The same as --offset start, which is the default.
    #[arg(long, conflicts_with = "offset")]
    from_beginning: bool,
    /// Exit before this position, or at the current end if that comes first. +N counts from where the command begins.
    #[arg(long, value_name = "POSITION", allow_negative_numbers = true)]
    until: Option<Position>,
    /// Exit at the current end instead of waiting for new records. The same as --until end.
    #[arg(short, long, conflicts_with = "until")]
    exit: bool,
    /// Exit after this many records.
    #[arg(short = 'n', long)]
    count: Option<u64>,
    /// Exit when no record has arrived for this long, such as 10s.
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration, conflicts_with = "share")]
    idle_timeout: Option<Duration>,
    /// Read only these partitions.
    #[arg(short, long, value_delimiter = ',', conflicts_with = "group")]
    partition: Vec<i32>,
    /// Join this consumer group: share the partitions with its members, and commit offsets.
    #[arg(short, long, value_parser = name)]
    group: Option<Str>,
    /// Join this share group: its members divide the records, even those of one partition. A new group starts at the end, unless
    /// `trialog group reset --share` or its properties say otherwise.
    #[arg(long, value_name = "GROUP", value_parser = name, conflicts_with_all = ["group", "offset", "from_beginning", "until", "exit", "partition"])]
    share: Option<Str>,
    /// How to print a record: %t topic, %p partition, %o offset, %k key, %v value, %h headers, %T epoch milliseconds, %d UTC time.
    #[arg(short, long, default_value = r"%v\n", conflicts_with = "json")]
    format: Format,
    /// Print this for a null key or value. Default: nothing.
    #[arg(long, value_name = "TEXT", conflicts_with = "json")]
    null: Option<String>,
    /// Skip the records of aborted transactions, and wait for open ones. That is the default.
    #[arg(long)]
    read_committed: bool,
    /// Also print the records of open and aborted transactions, as Kafka's consumers do by default.
    #[arg(long, conflicts_with = "read_committed")]
    read_uncommitted: bool,
    #[command(flatten)]
    options: Options,
}

impl Args {
    fn write(
        &self,
        out: &mut impl Write,
        partition: &TopicPartition,
        record: &Record,
    ) -> Result<(), Failure> {
        let written = match self.options.json {
            true => record_format::write_json(out, partition, record),
            false => self.format.write(
                out,
                partition,
                record,
                self.null.as_deref().unwrap_or_default(),
            ),
        };
        written.map_err(|error| exit::unwritten(&error))
    }
}

struct Consumer<'a> {
    args: &'a Args,
    isolation: Isolation,
    client: Client,
    member: Option<Member>,
    /// The ids of `args.topics` at startup.
    topic_ids: Vec<Option<Uuid>>,
    /// The partitions that existed at startup. Later ones are read from their start.
    initial: Vec<TopicPartition>,
    /// The next offset to print, for each assigned partition.
    positions: Offsets,
    committed: Offsets,
    /// With `--until`: the first offset not to print, for each initial partition.
    limits: Option<Offsets>,
    /// How many more records `--count` allows.
    remaining: u64,
    /// When the last batch was printed, or partitions were assigned.
    active_at: Instant,
    out: BufWriter<StdoutLock<'static>>,
}

/// Consumes until a limit or a signal.
pub fn run(args: &Args) -> Result<(), Failure> {
    if let Some(group) = &args.share {
        return share::run(args, group);
    }
    let mut client = args.options.connect()?;
    let isolation = if args.read_uncommitted {
        Isolation::ReadUncommitted
    } else {
        Isolation::ReadCommitted
    };
    let initial = client.partitions(&args.topics, &args.partition)?;
    // The `requested` limits are read first, so that a later record cannot look like an open
    // transaction.
    let requested = limits(&mut client, args, &initial, Isolation::ReadUncommitted)?;
    let limits = limits(&mut client, args, &initial, isolation)?;
    let mut consumer = Consumer {
        args,
        isolation,
        topic_ids: args
            .topics
            .iter()
            .map(|topic| client.topic_id(topic))
            .collect(),
        limits,
        member: args
            .group
            .as_ref()
            .map(|group| Member::new(client.duplicate(), group, args.topics.clone())),
        client,
        initial,
        positions: Offsets::new(),
        committed: Offsets::new(),
        remaining: args.count.unwrap_or(u64::MAX),
        active_at: Instant::now(),
        out: BufWriter::with_capacity(64 << 10, io::stdout().lock()),
    };
    if consumer.member.is_none() {
        consumer.assign(consumer.initial.clone())?;
    }
    signals::on_stop(|| STOP.store(true, Ordering::Relaxed))?;
    let result = consumer.consume().and_then(|()| consumer.commit());
    if result.is_ok() {
        consumer.report_open_transactions(&requested.unwrap_or_default());
    }
    if let Some(member) = consumer.member {
        member.leave();
    }
    result
}

/// The offsets of `--until` or `--exit`.
fn limits(
    client: &mut Client,
    args: &Args,
    partitions: &[TopicPartition],
    isolation: Isolation,
) -> Result<Option<Offsets>, Failure> {
    let Some(until) = args.until.or(args.exit.then_some(Position::End)) else {
        return Ok(None);
    };
    let mut first = Offsets::new();
    if let Position::Ahead(_) = until {
        let position = args.offset.unwrap_or(Position::Start);
        first = offsets::resolve(client, partitions, position, &first, isolation)?;
        if let Some(group) = &args.group {
            first.extend(groups::committed(client, group, true)?);
        }
    }
    let limits = offsets::resolve(client, partitions, until, &first, isolation)?;
    Ok(Some(limits))
}

impl Consumer<'_> {
    fn consume(&mut self) -> Result<(), Failure> {
        let mut fetcher = Fetcher::new(self.isolation);
        let (mut last_commit, mut last_metadata) = (Instant::now(), Instant::now());
        while !self.is_stopping() {
            self.rebalance_if_needed()?;
            let mut unfinished = self.positions.clone();
            unfinished.retain(|partition, position| *position < self.limit(partition));
            if unfinished.is_empty() && self.limits.is_some() {
                break;
            }
            check_stdout()?;
            let fetched = fetcher.poll(&mut self.client, &unfinished)?;
            if !fetched.out_of_range.is_empty() {
                self.client
                    .retry(|client| client.metadata(Some(&self.args.topics), false))?;
            }
            self.check_topic_ids()?;
            for batch in &fetched.batches {
                self.print(batch)?;
            }
            self.out.flush().map_err(|error| exit::unwritten(&error))?;
            if !fetched.batches.is_empty() {
                self.active_at = Instant::now();
            } else if self
                .args
                .idle_timeout
                .is_some_and(|limit| self.active_at.elapsed() >= limit)
            {
                break;
            }
            for partition in fetched.out_of_range {
                self.reset_out_of_range(partition)?;
            }
            if is_due(&mut last_metadata, METADATA_INTERVAL) {
                self.discover_partitions()?;
                self.check_topic_ids()?;
            }
            if is_due(&mut last_commit, COMMIT_INTERVAL) {
                self.commit()?;
            }
        }
        Ok(())
    }

    /// Names the partitions in which an open transaction has ended the output before `requested`.
    fn report_open_transactions(&self, requested: &Offsets) {
        let stopped = requested.iter().filter_map(|(partition, requested)| {
            let position = *self.positions.get(partition)?;
            let limit = self.limit(partition);
            (limit..*requested)
                .contains(&position)
                .then(|| format!("{partition} at offset {limit}"))
        });
        let stopped = Vec::from_iter(stopped);
        if !stopped.is_empty() {
            exit::say(format_args!(
                "stopped before the end, because a transaction is open in {}. --read-uncommitted also prints the later records.",
                plain(&some_of(&stopped))
            ));
        }
    }

    /// Fails if a topic has been replaced. Using or committing the old positions would skip records of the new topic.
    fn check_topic_ids(&self) -> Result<(), Failure> {
        let mut topics = self.args.topics.iter().zip(&self.topic_ids);
        match topics.find(|(topic, id)| self.client.topic_id(topic) != **id) {
            Some((topic, _)) => Err(Failure::failed(format_args!(
                "topic {} was deleted and created again. Repeat the command to read the new topic.",
                plain(topic)
            ))),
            None => Ok(()),
        }
    }

    fn is_stopping(&self) -> bool {
        self.remaining == 0 || STOP.load(Ordering::Relaxed)
    }

    fn must_join(&self) -> bool {
        self.member.as_ref().is_some_and(Member::must_join)
    }

    /// Once true, this stays true for the rest of a poll's batches, so no position skips a record.
    fn is_interrupted(&self) -> bool {
        self.is_stopping() || self.must_join()
    }

    fn limit(&self, partition: &TopicPartition) -> i64 {
        self.limits.as_ref().map_or(i64::MAX, |limits| {
            limits.get(partition).copied().unwrap_or(0)
        })
    }

    /// Prints the records of a batch from the current position, and advances the position.
    fn print(&mut self, batch: &FetchedBatch) -> Result<(), Failure> {
        let FetchedBatch {
            partition,
            view,
            is_visible,
        } = batch;
        let (position, limit) = (self.positions[partition], self.limit(partition));
        if self.is_interrupted() || position >= limit {
            return Ok(());
        }
        let corrupt = |cause: String| {
            Failure::failed(plain(&format!(
                "cannot read the batch at offset {} of {partition}: {cause}.",
                view.header.base_offset.0
            )))
        };
        // Compaction can remove the last records of a batch, so the header has the next offset.
        let mut next = view.header.next_offset().0;
        for record in Batch::open(view)
            .map_err(corrupt)?
            .records()
            .take_while(|_| *is_visible)
        {
            let record = record.map_err(corrupt)?;
            if record.offset >= limit || self.is_interrupted() {
                next = record.offset;
                break;
            }
            if record.offset >= position {
                self.args.write(&mut self.out, partition, &record)?;
                self.remaining -= 1;
            }
        }
        self.positions.insert(partition.clone(), next.max(position));
        Ok(())
    }

    /// Adds `partitions` to the assignment, at their committed offsets or else at `--offset`.
    fn assign(&mut self, partitions: Vec<TopicPartition>) -> Result<(), Failure> {
        if !partitions.is_empty() {
            self.active_at = Instant::now();
        }
        let (mut initial, mut added) = (Vec::new(), Vec::new());
        for partition in partitions {
            if let Some(offset) = self.committed.get(&partition) {
                self.positions.insert(partition, *offset);
            } else if self.initial.binary_search(&partition).is_ok() {
                initial.push(partition);
            } else {
                added.push(partition);
            }
        }
        for (partitions, position) in [(initial, self.args.offset), (added, None)] {
            let position = position.unwrap_or(Position::Start);
            self.positions.extend(offsets::resolve(
                &mut self.client,
                &partitions,
                position,
                &Offsets::new(),
                self.isolation,
            )?);
        }
        Ok(())
    }

    fn rebalance_if_needed(&mut self) -> Result<(), Failure> {
        if !self.must_join() {
            return Ok(());
        }
        self.commit()?;
        self.positions.clear();
        let Some(member) = &mut self.member else {
            return Ok(());
        };
        let partitions = member.join(&STOP)?;
        if STOP.load(Ordering::Relaxed) {
            return Ok(());
        }
        let is_first_join = self.committed.is_empty();
        self.committed = member.committed()?;
        exit::say(format_args!(
            "assigned partitions: {}",
            plain(&joined(&partitions))
        ));
        if is_first_join
            && (self.args.offset.is_some() || self.args.from_beginning)
            && partitions
                .iter()
                .any(|partition| self.committed.contains_key(partition))
        {
            let flag = if self.args.from_beginning {
                "--from-beginning"
            } else {
                "--offset"
            };
            exit::say(format_args!(
                "the group's committed offsets override {flag}. Change them with `trialog group reset`."
            ));
        }
        self.assign(partitions)
    }

    /// Commits the positions that have changed. Stdout must have been flushed.
    fn commit(&mut self) -> Result<(), Failure> {
        let Some(member) = &mut self.member else {
            return Ok(());
        };
        let mut changed = self.positions.clone();
        changed.retain(|partition, position| self.committed.get(partition) != Some(position));
        if changed.is_empty() || member.commit(&changed)? {
            self.committed.extend(changed);
        } else {
            exit::say(
                "the group rebalanced before the last records were committed, so they will be delivered again.",
            );
            self.positions.clear();
        }
        Ok(())
    }

    /// Moves to the nearest valid offset after retention or truncation has removed the position.
    fn reset_out_of_range(&mut self, partition: TopicPartition) -> Result<(), Failure> {
        let old = self.positions[&partition];
        let nearest = offsets::resolve(
            &mut self.client,
            std::slice::from_ref(&partition),
            Position::Offset(old),
            &Offsets::new(),
            self.isolation,
        )?;
        exit::say(plain(&format!(
            "offset {old} of {partition} is out of range: continuing at {}.",
            nearest[&partition]
        )));
        self.positions.extend(nearest);
        Ok(())
    }

    /// Picks up new partitions and leaders. A failed lookup is repeated at the next interval.
    fn discover_partitions(&mut self) -> Result<(), Failure> {
        let mut partitions =
            existing_partitions(&mut self.client, &self.args.topics).unwrap_or_default();
        if let Some(member) = &mut self.member {
            member.check_partitions();
        } else if self.args.partition.is_empty() {
            partitions.retain(|partition| !self.positions.contains_key(partition));
            self.assign(partitions)?;
        }
        Ok(())
    }
}

/// Fails if stdout is a pipe whose reader has exited, as in `consume | head`. On an idle topic, no write would reveal that.
fn check_stdout() -> Result<(), Failure> {
    let stdout = io::stdout();
    let mut descriptors = [PollFd::new(&stdout, PollFlags::empty())];
    match poll(&mut descriptors, Some(&Timespec::default())) {
        Ok(_) if descriptors[0].revents().contains(PollFlags::ERR) => {
            Err(exit::unwritten(&io::ErrorKind::BrokenPipe.into()))
        }
        _ => Ok(()),
    }
}

/// Whether `interval` has passed since `last`. If so, restarts the interval.
fn is_due(last: &mut Instant, interval: Duration) -> bool {
    let is_due = last.elapsed() >= interval;
    if is_due {
        *last = Instant::now();
    }
    is_due
}
