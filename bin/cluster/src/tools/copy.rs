//! `trialog topic copy`: appends the committed records of one topic to another.
//!
//! One thread fetches and decodes the next chunk while another writes the last. A group at the
//! source has the position, and never passes a record that the target has not acknowledged.

mod position;
mod reader;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use serde_json::json;
use trialog_client::offsets::{self, Isolation, Position};
use trialog_client::producer::{Producer, key_hash};
use trialog_client::{Client, Offsets, TopicPartition, partitions_of};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::{counted, plain};
use trialog_terminal::signals;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::Str;
use trialog_wire::wire::batch::Compression;

use self::position::GroupPosition;
use self::reader::{Chunk, Gaps};
use crate::options::{Options, name};
use crate::transfer::cluster::Source;

const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How often a wait for the source checks for a signal.
const STOP_INTERVAL: Duration = Duration::from_millis(100);

/// Set by the first stop signal.
static STOP: AtomicBool = AtomicBool::new(false);

/// The arguments of `trialog topic copy`.
#[derive(clap::Args)]
pub struct Args {
    /// The topic to read. It is in the same cluster, unless --from names another.
    #[arg(value_name = "SOURCE", value_parser = name)]
    source_topic: Str,
    /// The topic to write, which must exist. Records keep their partition if both topics have equally many, and otherwise go by their key.
    #[arg(value_name = "TARGET", value_parser = name)]
    target_topic: Str,
    /// The group that stores the position. It must have no members. Default: one for this target topic.
    #[arg(short, long, value_parser = name)]
    group: Option<Str>,
    /// Where to begin in each partition, as in `trialog consume`. The group's offsets take precedence. Default: start.
    #[arg(short, long, value_name = "POSITION", allow_negative_numbers = true)]
    offset: Option<Position>,
    /// End before this position, or at the current end if that comes first.
    #[arg(
        long,
        value_name = "POSITION",
        allow_negative_numbers = true,
        default_value = "end"
    )]
    until: Position,
    /// Continue if the source has deleted records before they were copied.
    #[arg(long)]
    accept_gaps: bool,
    #[command(flatten)]
    cluster: Source,
}

/// A topic as it was at the start.
struct Side {
    client: Client,
    name: Str,
    id: Uuid,
    partitions: Vec<TopicPartition>,
}

struct Copier {
    source: Side,
    target: Side,
    producer: Producer,
    position: GroupPosition,
    /// The records that the target has acknowledged.
    records: usize,
    /// Those of them that follow a rejected record, and so lie beyond the position.
    beyond_position: usize,
}

/// Copies up to the present end. Succeeds only if all of that is written and committed.
pub fn run(client: &Client, args: &Args, options: &Options) -> Result<(), Failure> {
    let source = if args.cluster.is_given() {
        args.cluster.load()?.connect_with(client.timeout())?
    } else {
        client.duplicate()
    };
    let mut source = Side::open(source, &args.source_topic)?;
    let target = Side::open(client.duplicate(), &args.target_topic)?;
    if (&source.name, source.id) == (&target.name, target.id) {
        return Err(Failure::usage(
            "the source and the target are the same topic.",
        ));
    }
    // With the id, a target that is created again gets all records again.
    let group = args.group.clone();
    let group =
        group.unwrap_or_else(|| format!("trialog-copy-{}-{}", target.name, target.id).into());
    let producer = Producer::new(
        client.duplicate(),
        target.partitions.clone(),
        Compression::None,
    )?;
    let position = GroupPosition::open(&mut source, &group, args.offset)?;
    let limits = limits(&mut source, args.until, &position.written)?;
    let gaps = if args.accept_gaps {
        Gaps::Skip
    } else {
        Gaps::Fail
    };
    signals::on_stop(|| STOP.store(true, Ordering::Relaxed))?;
    let chunks = reader::start(
        source.client.duplicate(),
        position.written.clone(),
        limits,
        gaps,
    );
    let mut copier = Copier {
        source,
        target,
        producer,
        position,
        records: 0,
        beyond_position: 0,
    };
    let copied = copier.copy(&chunks);
    let committed = copier.commit();
    let (count, group_name) = (counted(copier.records, "record"), plain(&group));
    let state = if committed.is_ok() && copier.beyond_position > 0 {
        format!(
            "Remove the cause first: each run resumes at the offsets of group {group_name}, and writes {} of them again.",
            copier.beyond_position
        )
    } else if committed.is_ok() {
        format!("The same command resumes at the offsets of group {group_name}.")
    } else {
        format!("Group {group_name} lacks the last offsets, so another run may repeat records.")
    };
    copied.and(committed).map_err(|failure| {
        Failure::failed(format_args!(
            "{} The target acknowledged {count}. {state}",
            failure.message
        ))
    })?;
    let (source, target) = (args.source_topic.as_str(), args.target_topic.as_str());
    let summary = json!({"source": source, "target": target, "group": group.as_str(), "records": copier.records});
    options.print(&summary, |_| {
        format!(
            "Copied {count} from {} to {}. Group {group_name} has the position.",
            plain(source),
            plain(target)
        )
    })
}

/// The first offset not to copy in each partition.
fn limits(source: &mut Side, until: Position, first: &Offsets) -> Result<Offsets, Failure> {
    let mut resolve = |isolation| {
        offsets::resolve(
            &mut source.client,
            &source.partitions,
            until,
            first,
            isolation,
        )
    };
    let requested = resolve(Isolation::ReadUncommitted)?;
    let stable = resolve(Isolation::ReadCommitted)?;
    for (partition, limit) in &stable {
        if *limit < requested[partition] {
            exit::say(plain(&format!(
                "the copy of {partition} ends at offset {limit}, where a transaction is open. Run the command again for the later records."
            )));
        }
    }
    Ok(stable)
}

impl Side {
    fn open(mut client: Client, name: &Str) -> Result<Side, Failure> {
        let topic = client.topic(name)?;
        Ok(Side {
            client,
            name: name.clone(),
            id: topic.topic_id,
            partitions: partitions_of(&topic),
        })
    }

    /// After the topic was replaced, the position would skip records.
    fn require_same(&mut self) -> Result<(), Failure> {
        // A target that has become unreachable must not keep its last records from being committed.
        let response = self
            .client
            .metadata(Some(std::slice::from_ref(&self.name)), false);
        if response.is_err() || self.client.topic_id(&self.name) == Some(self.id) {
            return Ok(());
        }
        Err(Failure::failed(format_args!(
            "topic {} was deleted and created again.",
            plain(&self.name)
        )))
    }
}

impl Copier {
    fn copy(&mut self, chunks: &Receiver<Result<Chunk, Failure>>) -> Result<(), Failure> {
        let (mut committed_at, mut reported_at) = (Instant::now(), Instant::now());
        while !STOP.load(Ordering::Relaxed) {
            let chunk = match chunks.recv_timeout(STOP_INTERVAL) {
                Ok(chunk) => chunk?,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(Failure::failed("the reader has failed."));
                }
            };
            let is_last = chunk.is_last;
            self.write(chunk)?;
            if is_last {
                return Ok(());
            }
            if committed_at.elapsed() >= COMMIT_INTERVAL {
                self.commit()?;
                committed_at = Instant::now();
            }
            if reported_at.elapsed() >= PROGRESS_INTERVAL {
                exit::say(format_args!("copied {}.", counted(self.records, "record")));
                reported_at = Instant::now();
            }
        }
        Err(Failure::failed("a signal has stopped the copy."))
    }

    /// Moves the position of each partition to its first record that is not acknowledged.
    fn write(&mut self, chunk: Chunk) -> Result<(), Failure> {
        let (count, mut positions) = (self.target.partitions.len(), chunk.positions);
        let keeps_partitions = count == self.source.partitions.len();
        // For each partition of the target, the source's partition and offset of each record.
        let mut origins = BTreeMap::<i32, Vec<(i32, i64)>>::new();
        for (partition, offset, record) in chunk.records {
            let key = record.key.as_deref().filter(|_| !keeps_partitions);
            let slot = key.map_or(partition as usize, key_hash);
            let index = self.target.partitions[slot % count].index;
            origins.entry(index).or_default().push((partition, offset));
            self.producer.push_to(index, record);
        }
        self.producer.set_compression(chunk.compression);
        let flushed = self.producer.flush();
        let mut written = Vec::new();
        for (&index, origins) in &origins {
            let acknowledged = origins.len() - self.producer.unacknowledged(index);
            self.records += acknowledged;
            written.push(&origins[..acknowledged]);
            for &(partition, offset) in &origins[acknowledged..] {
                let position = positions.entry(TopicPartition::new(&self.source.name, partition));
                position.and_modify(|position| *position = offset.min(*position));
            }
        }
        if flushed.is_err() {
            let beyond = written.into_iter().flatten().filter(|(partition, offset)| {
                let position = positions.get(&TopicPartition::new(&self.source.name, *partition));
                position.is_some_and(|position| offset >= position)
            });
            self.beyond_position = beyond.count();
        }
        self.position.written = positions;
        Ok(flushed?)
    }

    fn commit(&mut self) -> Result<(), Failure> {
        if self.position.is_committed() {
            return Ok(());
        }
        self.source.require_same()?;
        self.target.require_same()?;
        self.position.commit(&mut self.source.client)
    }
}
