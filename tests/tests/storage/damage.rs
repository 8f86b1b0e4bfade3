//! The table of damage against three real nodes. All are killed, and the files of the first, which leads next, are damaged.
//!
//! Every acknowledged record must then be read back, and the damaged replicas must return to their ISRs.

mod absent_brokers;
mod agreement;
mod mistakes;

use std::fs;
use std::path::Path;

use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use kafka_protocol::records::Compression;
use trialog_log::format::journal_link::is_linked;
use trialog_sim::damage::{Cell, Edit, Extent, How, Kind, Outcome, Scope, Snapshot};
use trialog_tests::broker::full_or_smoke;
use trialog_tests::client::{Client, PLAIN, batch, text};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::layout::{Layout, journal_folder};
use trialog_tests::wait::{until, until_some};
use trialog_wire::wire::batch::batches;

const VICTIM: usize = 0;
const RECORDS: usize = 100;
/// Damage begins in the third journal record or batch from the end, so it takes acknowledged records.
const EXTENT: Extent = Extent { depth: 3, byte: 0 };
/// A segment of this size holds about a third of the records.
const SMALL_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "2500");

#[test]
fn a_damaged_journal_or_log_directory_file_loses_nothing() {
    let mut site = Site::with_layout(Layout::Separate);
    site.round(&[cell("journal empty")], Target::Newest, &[]);
    site.round(&[cell("journal zeroed-end")], Target::Newest, &[]);
    // The repair needs the directory id, which is among the zeroed bytes.
    let cells = ["meta-properties zeroed", "journal empty"].map(cell);
    site.round(&cells, Target::Newest, &[]);
    let cells = Cell::all().filter(|cell| cell.kind.scope() == Scope::Directory);
    site.rounds_of_node(full_or_smoke(cells.collect(), Vec::new()));
}

#[test]
fn damaged_files_of_partitions_lose_nothing() {
    let all = Cell::all().filter(|cell| cell.kind.scope() == Scope::Partition);
    let with_records = all
        .clone()
        .filter(|cell| matches!(cell.kind, Kind::Segment | Kind::PartitionFolder));
    let cells: Vec<Cell> = full_or_smoke(all.collect(), with_records.collect());
    let mut site = Site::with_separate_controller();
    for target in full_or_smoke(&[Target::Newest, Target::Oldest][..], &[Target::Newest]) {
        site.round(&cells, *target, &[SMALL_SEGMENTS]);
    }
}

#[test]
fn damaged_metadata_of_a_voter_loses_nothing() {
    let all = Cell::all()
        .filter(|cell| cell.kind.scope() == Scope::Metadata || cell.kind == Kind::LogDirectory);
    let cells = full_or_smoke(all.collect(), vec![cell("metadata-segment shortened")]);
    // The other voters wait this long for a node that has rejected its disk.
    let cluster = Cluster::start(&properties("5000"));
    Site::new(cluster, vec![vec![0, 1, 2]]).rounds_of_node(cells);
}

/// Apache Kafka and releases before 0.5.0 create a segment before its predecessor is synced.
#[test]
fn a_follower_fetches_a_gap_between_two_segments_again() {
    const FOLLOWER: usize = 1;
    let mut site = Site::with_separate_controller();
    site.rounds = 1;
    site.create("t", 1, &[SMALL_SEGMENTS]);
    site.write("t", 1, 0..RECORDS);
    site.cluster.stop(FOLLOWER);
    // What a power loss of such a broker leaves: no evidence of a sync, and a short first segment.
    let data = site.cluster.data(FOLLOWER).to_owned();
    let first = data.join("t-0/00000000000000000000.log");
    let intact = fs::read(&first).expect("a segment");
    let last = batches(&intact.clone().into()).flatten().last();
    fs::write(&first, &intact[..last.expect("a batch").at]).expect("written");
    let entries = [data.clone(), data.join("t-0")].map(|dir| fs::read_dir(dir).expect("a listing"));
    for path in entries
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
    {
        let name = path
            .strip_prefix(&data)
            .expect("below it")
            .to_string_lossy();
        if matches!(
            Kind::of(&name),
            Some(
                Kind::CleanShutdown
                    | Kind::RecoveryPoints
                    | Kind::LengthMarker
                    | Kind::ChecksumMarker
                    | Kind::RecoverySnapshot
            )
        ) {
            fs::remove_file(path).expect("removed");
        }
    }

    site.cluster.restart(FOLLOWER);
    site.await_full_isrs();
    site.cluster.stop(0);
    site.cluster.stop(2);
    assert_eq!(site.read("t", 0), Vec::from_iter((0..RECORDS).map(value)));
    let log = site.cluster.running(FOLLOWER).log_tail();
    assert!(!log.contains("corrupt"), "it needs no repair: {log}");
}

fn cell(text: &str) -> Cell {
    text.parse().expect("a cell of the table")
}

fn properties(verification_timeout_ms: &str) -> [(&str, &str); 4] {
    [
        ("min.insync.replicas", "2"),
        ("broker.session.timeout.ms", "2000"),
        ("broker.heartbeat.interval.ms", "200"),
        (
            "trialog.leader.verification.timeout.ms",
            verification_timeout_ms,
        ),
    ]
}

/// Which of a cell's files is damaged.
#[derive(Clone, Copy, Debug)]
enum Target {
    Newest,
    Oldest,
}

impl Target {
    fn of<'a>(self, paths: &[&'a str]) -> Option<&'a str> {
        match self {
            Target::Newest => paths.last().copied(),
            Target::Oldest => paths.first().copied(),
        }
    }
}

struct Site {
    cluster: Cluster,
    /// The groups of nodes that start together, in order.
    start_order: Vec<Vec<usize>>,
    rounds: usize,
}

impl Site {
    fn new(cluster: Cluster, start_order: Vec<Vec<usize>>) -> Site {
        Site {
            cluster,
            start_order,
            rounds: 0,
        }
    }

    /// The damaged broker returns first, so it is elected.
    fn with_separate_controller() -> Site {
        Site::with_layout(Layout::Shared)
    }

    fn with_layout(layout: Layout) -> Site {
        let mut properties = Vec::from(properties("120000"));
        properties.push(layout.property());
        let cluster = Cluster::start_separate(1, &properties);
        Site::new(cluster, vec![vec![NODES], vec![VICTIM], vec![1, 2]])
    }

    /// The cells that must have no effect share a round, so that nothing else hides an effect. Each other cell has its own.
    fn rounds_of_node(&mut self, cells: Vec<Cell>) {
        let (harmless, others): (Vec<Cell>, Vec<Cell>) = cells
            .into_iter()
            .partition(|cell| cell.outcome() == Outcome::Unaffected);
        let groups = How::ALL
            .map(|how| Vec::from_iter(harmless.iter().copied().filter(|cell| cell.how == how)));
        let singles = others.into_iter().map(|cell| vec![cell]);
        for cells in groups
            .into_iter()
            .filter(|cells| !cells.is_empty())
            .chain(singles)
        {
            self.round(&cells, Target::Newest, &[]);
        }
    }

    /// Writes a new topic, kills all nodes, applies the cells, and checks the result. Each cell of a partition gets its own partition.
    fn round(&mut self, cells: &[Cell], target: Target, configs: &[(&str, &str)]) {
        self.rounds += 1;
        let topic = format!("round-{}", self.rounds);
        let of_partitions = cells
            .iter()
            .filter(|cell| cell.kind.scope() == Scope::Partition);
        let partitions = of_partitions.count().max(1) as i32;
        self.create(&topic, partitions, configs);
        self.write(&topic, partitions, 0..RECORDS - 10);
        let older = snapshot(self.cluster.data(VICTIM));
        self.write(&topic, partitions, RECORDS - 10..RECORDS);
        self.cluster.kill_all();

        let data = self.cluster.data(VICTIM).to_owned();
        let now = snapshot(&data);
        let journal = journal_folder(&data);
        assert_eq!(now.unknown_path(), None, "the table lacks a row");
        let mut may_exit = false;
        for (index, cell) in cells.iter().enumerate() {
            let mut targets = now.targets(*cell, &older);
            if cell.kind.scope() == Scope::Partition {
                targets.retain(|path| path.starts_with(&format!("{topic}-{index}/")));
            }
            let path = target.of(&targets);
            let damage = path.map(|path| now.damage(*cell, path, EXTENT, &older));
            let Some(damage) = damage.filter(|damage| damage.outcome != Outcome::Hole) else {
                let is_essential = matches!(cell.kind, Kind::Journal | Kind::PartitionFolder);
                assert!(!is_essential, "no file for {cell}");
                println!("{topic}: no file for {cell}");
                continue;
            };
            println!("{topic}: {cell}: {}", damage.path);
            for edit @ (Edit::Remove(path) | Edit::Write(path, _)) in &damage.edits {
                apply(if is_linked(path) { &journal } else { &data }, edit);
            }
            may_exit |= cell.kind.scope() != Scope::Partition
                && cell.kind != Kind::Journal
                && cell.outcome() != Outcome::Unaffected;
        }

        self.restart(may_exit);
        for partition in 0..partitions {
            let expected = Vec::from_iter((0..RECORDS).map(value));
            assert_eq!(
                self.read(&topic, partition),
                expected,
                "{topic}-{partition}"
            );
        }
        self.await_full_isrs();
    }

    /// If the damaged node rejects its disk, that is replaced, as the manual says.
    fn restart(&mut self, may_exit: bool) {
        let mut has_exited = false;
        for nodes in &self.start_order {
            for (node, why) in self.cluster.try_start(nodes) {
                assert!(node == VICTIM && may_exit, "{why}");
                has_exited = true;
            }
        }
        if has_exited {
            println!("the node has rejected its disk");
            self.cluster.replace_disk(VICTIM);
        }
    }

    fn client(&self, node: usize) -> Option<Client> {
        Client::connect(&self.cluster.bootstraps()[node]).ok()
    }

    fn leader(&self, topic: &str, partition: i32) -> Option<Client> {
        let topics = self.client(1)?.metadata().ok()?.topics;
        let name = Some(TopicName(text(topic)));
        let partitions = topics
            .into_iter()
            .find(|known| known.name == name)?
            .partitions;
        let state = partitions
            .iter()
            .find(|state| state.partition_index == partition)?;
        self.client(usize::try_from(state.leader_id.0 - 1).ok()?)
    }

    fn create(&self, topic: &str, partitions: i32, configs: &[(&str, &str)]) {
        let assignments = (0..partitions).map(|index| {
            CreatableReplicaAssignment::default()
                .with_partition_index(index)
                .with_broker_ids([1, 2, 3].map(Into::into).into())
        });
        let configs = configs.iter().map(|(name, value)| {
            CreatableTopicConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
        });
        let new = CreatableTopic::default()
            .with_name(TopicName(text(topic)))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(assignments.collect())
            .with_configs(configs.collect());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![new])
            .with_timeout_ms(30_000);
        let response = self.client(1).expect("it serves").call(7, &request);
        assert_eq!(response.expect("a response").topics[0].error_code, 0);
    }

    /// Each record is a batch of its own. A retry may write it twice, which [`Site::read`] allows for.
    fn write(&self, topic: &str, partitions: i32, records: std::ops::Range<usize>) {
        for partition in 0..partitions {
            let mut leader = None;
            for number in records.clone() {
                until("a record is acknowledged", || {
                    let Some(mut client) = leader.take().or_else(|| self.leader(topic, partition))
                    else {
                        return false;
                    };
                    let record = batch(&[value(number).into_bytes()], PLAIN, Compression::None);
                    let is_acknowledged =
                        matches!(client.produce(topic, partition, -1, record), Ok((0, _)));
                    leader = is_acknowledged.then_some(client);
                    is_acknowledged
                });
            }
        }
    }

    /// The result of the first read without an error: a short log must never be served.
    fn read(&self, topic: &str, partition: i32) -> Vec<String> {
        let records = until_some(&format!("{topic}-{partition} is readable"), || {
            self.leader(topic, partition)?
                .read_all(topic, partition)
                .ok()
        });
        let values = records.into_iter().filter_map(|record| record.value);
        let mut values =
            Vec::from_iter(values.map(|value| String::from_utf8_lossy(&value).into_owned()));
        values.dedup();
        values
    }

    fn await_full_isrs(&self) {
        until("all replicas are in sync", || {
            let metadata = self
                .client(VICTIM)
                .and_then(|mut client| client.metadata().ok());
            metadata.is_some_and(|metadata| {
                let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
                metadata.brokers.len() == NODES
                    && metadata.topics.len() == self.rounds
                    && partitions.all(|state| {
                        state.isr_nodes.len() == NODES && state.offline_replicas.is_empty()
                    })
            })
        });
    }
}

fn value(number: usize) -> String {
    format!("record {number}")
}

/// Reads a log directory with its journal. A file that its running node removes meanwhile is left out.
fn snapshot(data: &Path) -> Snapshot {
    let list = |folder: &str| {
        let entries = fs::read_dir(data.join(folder))
            .into_iter()
            .flatten()
            .flatten();
        Vec::from_iter(entries.map(|entry| {
            let slash = if entry.path().is_dir() { "/" } else { "" };
            format!("{folder}{}{slash}", entry.file_name().display())
        }))
    };
    let top = list("");
    let nested = top
        .iter()
        .filter(|path| path.ends_with('/'))
        .flat_map(|folder| list(folder));
    let journal = journal_folder(data);
    let linked = fs::read_dir(&journal).into_iter().flatten().flatten();
    let linked = linked
        .map(|entry| entry.file_name().display().to_string())
        .filter(|name| is_linked(name));
    let paths = top.iter().cloned().chain(nested).chain(linked);
    Snapshot::from_iter(paths.filter_map(|path| {
        // The reserve has no content, and is large.
        let is_empty = path.ends_with('/') || Kind::of(&path) == Some(Kind::Reserve);
        let content = if is_empty {
            Vec::new()
        } else if is_linked(&path) {
            fs::read(journal.join(&path)).ok()?
        } else {
            fs::read(data.join(&path)).ok()?
        };
        Some((path, content))
    }))
}

fn apply(data: &Path, edit: &Edit) {
    let result = match edit {
        Edit::Remove(path) if path.ends_with('/') => fs::remove_dir(data.join(path)),
        Edit::Remove(path) => fs::remove_file(data.join(path)),
        Edit::Write(path, _) if path.ends_with('/') => fs::create_dir(data.join(path)),
        Edit::Write(path, content) => fs::write(data.join(path), content),
    };
    result.expect("a writable log directory");
}
