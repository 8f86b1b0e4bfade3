//! Reads the gauges of a node in chunks, so that a metrics scrape never delays requests for long.
//!
//! The node keeps running between chunks, so a scan is not an atomic snapshot. Cursors are keys, so nothing is counted twice.

mod budgets;
mod lag;
mod share;
mod stuck;

use std::collections::BTreeSet;

use trialog_base::config::limits::Limit;
use trialog_coordinator::Usage;
use trialog_extension::balance;
use trialog_extension::report::memory::BudgetReport;
use trialog_group::Groups;
use trialog_group::offsets::OffsetKey;
use trialog_metadata::{Partition, Topic};
use trialog_partition::throttle::ThrottleStatus;
use trialog_quorum::status::QuorumStatus;
use trialog_wire::Str;
use trialog_wire::ids::{NodeId, Offset, PartitionIndex};

use super::Node;
pub use lag::OffsetGauges;
pub use share::ShareGauges;
pub use stuck::StuckGroups;

/// Partitions, groups or offsets read by one call of [`Scan::advance`].
const CHUNK: usize = 256;
/// Clients create topics and groups, so the number of rows of each kind is limited.
const ROWS_MAX: usize = 20_000;
/// Groups with longer ids get no rows.
const GROUP_ID_BYTES_MAX: usize = 255;

/// The gauges of one node.
#[derive(Debug)]
pub struct Gauges {
    /// See [`Node::is_serving`].
    pub is_serving: bool,
    /// Whether this node is the active controller.
    pub is_active_controller: bool,
    /// The state of self-healing; empty unless this node is the active controller.
    pub balance: balance::State,
    /// The metadata quorum.
    pub quorum: QuorumStatus,
    /// Unfenced brokers in the metadata.
    pub active_brokers: usize,
    /// Fenced brokers in the metadata.
    pub fenced_brokers: usize,
    /// Open connections, in the order of `listeners`.
    pub connections: Vec<u32>,
    /// The bytes that the scrubber has verified.
    pub scrubbed_bytes: u64,
    /// How far the machine's clock is ahead of the time that the node trusts.
    pub clock_error_ms: i64,
    /// The memory budgets.
    pub budgets: Vec<BudgetReport>,
    /// The log directories.
    pub directories: Vec<DirectoryGauges>,
    /// The replication throttles of the leader and of the follower.
    pub throttles: [ThrottleStatus; 2],
    /// Tiered storage; all zero without it.
    pub remote: trialog_remote::StoreGauges,
    /// The usage of each limit, indexed by [`Limit`]. A limit that applies to each partition shows the fullest one.
    pub limits: [Usage; Limit::ALL.len()],
    /// Counts that include what has no row.
    pub totals: Totals,
    /// The topics with a local replica, in name order.
    pub local_topics: Vec<Str>,
    /// On the active controller, each topic's partition count.
    pub topics: Vec<(Str, usize)>,
    /// The local replicas.
    pub replicas: Vec<ReplicaGauges>,
    /// The member count of each group that this node coordinates.
    pub groups: Vec<(Str, usize)>,
    /// The committed offsets of those groups, and the partitions of their topics that have none.
    pub offsets: Vec<OffsetGauges>,
    /// Share groups.
    pub share: ShareGauges,
    /// The rows of `offsets` without a commit. A commit that arrives during the scan must not add a
    /// second row.
    uncommitted: BTreeSet<OffsetKey>,
}

/// The state of a log directory.
#[derive(Debug)]
pub struct DirectoryGauges {
    /// Its path in `log.dirs`.
    pub path: String,
    /// Whether it has failed.
    pub is_offline: bool,
    /// Whether it rejects writes for lack of space.
    pub is_full: bool,
    /// Whether its disk has stopped completing writes or syncs.
    pub is_stalled: bool,
    /// How long producers have waited for its disk.
    pub waits: trialog_log::DiskWaits,
    /// Whether it is in `cordoned.log.dirs`.
    pub is_cordoned: bool,
    /// The bytes in its `-stray` directories.
    pub stray_bytes: u64,
}

/// Counts over all partitions.
#[derive(Debug, Default)]
pub struct Totals {
    /// Topics in the cluster.
    pub topics: usize,
    /// Partitions in the cluster.
    pub partitions: usize,
    /// Partitions in the cluster that have no leader.
    pub offline_partitions: usize,
    /// Partitions in the cluster whose leader is not their first replica.
    pub imbalanced_partitions: usize,
    /// Replicas assigned to this broker.
    pub replicas: usize,
    /// Assigned replicas whose log is corrupt, missing or in a failed directory.
    pub offline_replicas: usize,
    /// Assigned replicas that replace a corrupt log and have not caught up.
    pub repairing_replicas: usize,
    /// Assigned replicas that are moving to another log directory.
    pub moving_replicas: usize,
    /// Assigned replicas whose last cleaning pass failed.
    pub uncleanable_replicas: usize,
    /// Replicas that have a corrupt batch or a hole, and are not being repaired yet.
    pub damaged_replicas: usize,
    /// The closed segments without a copy, in the tiered partitions that this broker leads.
    pub upload_lag_bytes: u64,
    /// Partitions whose leader is this broker, although its replica is offline.
    pub unserved_partitions: usize,
    /// Partitions that this broker leads and serves.
    pub leaders: usize,
    /// Partitions among `leaders` with a replica outside the ISR.
    pub under_replicated: usize,
    /// Partitions among `leaders` with fewer in-sync replicas than `min.insync.replicas`.
    pub under_min_isr: usize,
    /// Topics, replicas, groups and offsets that got no row because of a limit.
    pub omitted_rows: usize,
}

/// A local replica.
#[derive(Debug)]
pub struct ReplicaGauges {
    /// The topic's name.
    pub topic: Str,
    /// The partition's index.
    pub partition: i32,
    /// The size of all segments.
    pub size_bytes: u64,
    /// Set on the leader.
    pub leader: Option<LeaderGauges>,
}

/// A partition, as its leader sees it.
#[derive(Debug)]
pub struct LeaderGauges {
    /// The log start offset.
    pub start: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The last stable offset.
    pub last_stable: Offset,
    /// The replication factor, without replicas that a reassignment is adding.
    pub replicas: usize,
    /// The size of the ISR.
    pub in_sync: usize,
    /// `min.insync.replicas`, at most the number of replicas.
    pub min_in_sync: usize,
    /// Whether the leader is the first replica.
    pub is_preferred: bool,
}

/// A scan in progress.
#[derive(Debug)]
pub struct Scan {
    /// Complete once [`Scan::is_done`].
    pub gauges: Gauges,
    cursor: Cursor,
}

/// The last item that was read. Groups are ordered by their partition of `__consumer_offsets`.
#[derive(Debug)]
enum Cursor {
    Partitions(Str, i32),
    Groups(PartitionIndex, Option<Str>),
    Offsets(PartitionIndex, OffsetKey),
    Share(share::Cursor),
    /// After the leaders have responded: the next row of [`Gauges::offsets`] to complete.
    Lags(usize),
    Done,
}

impl Node {
    /// Whether the node has started and, if it is a broker, is neither fenced nor shutting down.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.is_ready() && (!self.is_broker() || self.image().is_active(self.config().node_id()))
    }
}

impl Scan {
    /// Reads the gauges whose cost does not depend on the number of partitions or groups.
    #[must_use]
    pub fn start(node: &Node) -> Scan {
        let brokers = &node.image().brokers;
        let fenced_brokers = brokers.values().filter(|broker| broker.fenced).count();
        let directories = node
            .config()
            .log_dirs()
            .iter()
            .zip(node.store().disk_waits())
            .enumerate()
            .map(|(index, (path, (_, waits)))| DirectoryGauges {
                waits,
                path: path.clone(),
                is_offline: node.is_ready() && !node.store().directory_online(index),
                is_full: node.is_ready() && node.store().is_full(index),
                is_stalled: node.store().is_stalled(index),
                is_cordoned: node.config().is_cordoned(index),
                stray_bytes: (node.store().strays())
                    .filter_map(|stray| stray.size.filter(|_| stray.dir == index))
                    .fold(0, |sum, size| sum.saturating_add(size.bytes)),
            });
        let gauges = Gauges {
            is_serving: node.is_serving(),
            is_active_controller: node.controller().is_active(),
            balance: if node.controller().is_active() {
                node.image().balance_state()
            } else {
                balance::State::default()
            },
            quorum: node.quorum().status(),
            active_brokers: brokers.len() - fenced_brokers,
            fenced_brokers,
            connections: node.connections_by_listener().to_vec(),
            scrubbed_bytes: node.store().scrubbed_bytes(),
            clock_error_ms: node.clock.error_ms(),
            budgets: node.budget_reports(),
            directories: directories.collect(),
            throttles: node.throttles(),
            remote: node
                .remote
                .as_ref()
                .map(|remote| remote.gauges())
                .unwrap_or_default(),
            limits: limit_usages(node),
            totals: Totals {
                topics: node.image().topics.len(),
                moving_replicas: node.store().move_count(),
                ..Totals::default()
            },
            local_topics: Vec::new(),
            topics: Vec::new(),
            replicas: Vec::with_capacity(node.partitions().len().min(ROWS_MAX)),
            groups: Vec::new(),
            offsets: Vec::new(),
            share: ShareGauges::start(node),
            uncommitted: BTreeSet::new(),
        };
        Scan {
            gauges,
            cursor: Cursor::Partitions(Str::EMPTY, -1),
        }
    }

    /// Whether everything has been read.
    #[must_use]
    pub fn is_done(&self) -> bool {
        matches!(self.cursor, Cursor::Done)
    }

    /// Continues a scan that is done, with the results of [`Gauges::lag_queries`].
    pub fn resume_with_lags(&mut self) {
        self.cursor = Cursor::Lags(0);
    }

    /// Reads the next chunk.
    pub fn advance(&mut self, node: &Node) {
        let mut budget = CHUNK;
        while budget > 0 && !self.is_done() {
            budget -= 1;
            self.cursor = self.gauges.read_next(node, &self.cursor, &mut budget);
        }
    }
}

impl Gauges {
    /// Reads the item after `cursor`, or moves on to the next kind of item. A group also takes its
    /// partitions from `budget`.
    fn read_next(&mut self, node: &Node, cursor: &Cursor, budget: &mut usize) -> Cursor {
        match cursor {
            Cursor::Partitions(name, index) => match partition_after(node, name, *index) {
                Some((topic, index, partition)) => {
                    self.add_partition(node, topic, index, partition);
                    Cursor::Partitions(topic.name.clone(), index)
                }
                None => shard_after(node, PartitionIndex(-1)),
            },
            Cursor::Groups(index, last) => match shard(node, *index).and_then(|groups| {
                Some((groups, groups.member_counts_after(last.as_ref()).next()?))
            }) {
                Some((groups, (id, members))) => {
                    self.totals
                        .add_row(&mut self.groups, id, (id.clone(), members));
                    *budget = budget.saturating_sub(self.add_uncommitted(node, groups, id));
                    Cursor::Groups(*index, Some(id.clone()))
                }
                None => Cursor::Offsets(*index, (Str::EMPTY, Str::EMPTY, -1)),
            },
            Cursor::Offsets(index, last) => {
                let groups = shard(node, *index);
                match groups.and_then(|groups| Some((groups, groups.offsets_after(last).next()?))) {
                    Some((groups, (key, offset))) => {
                        if !self.uncommitted.contains(&key) {
                            self.add_offset(node, groups, &key, offset);
                        }
                        Cursor::Offsets(*index, key)
                    }
                    None => shard_after(node, *index),
                }
            }
            Cursor::Share(cursor) => self
                .share
                .read_next(node, &mut self.totals, cursor)
                .map_or(Cursor::Done, Cursor::Share),
            Cursor::Lags(index) => match self.offsets.get_mut(*index) {
                Some(row) => {
                    row.complete(node);
                    Cursor::Lags(index + 1)
                }
                None => Cursor::Done,
            },
            Cursor::Done => Cursor::Done,
        }
    }

    /// Adds the partitions that a group reads and has no offset for. Returns how many it has examined.
    fn add_uncommitted(&mut self, node: &Node, groups: &Groups, id: &Str) -> usize {
        let names = groups.consumed_topics(id).into_iter();
        let mut examined = 0;
        for topic in names.filter_map(|name| node.image().topics.by_name(name)) {
            examined += topic.partitions.len();
            for index in topic.partitions.keys() {
                if !groups.has_offset(id, &topic.name, *index) {
                    let key = (id.clone(), topic.name.clone(), *index);
                    self.add_offset(node, groups, &key, -1);
                    if self.offsets.last().is_some_and(|row| row.key == key) {
                        self.uncommitted.insert(key);
                    }
                }
            }
        }
        examined
    }

    fn add_offset(&mut self, node: &Node, groups: &Groups, key: &OffsetKey, offset: i64) {
        let row = OffsetGauges::new(node, groups, key.clone(), offset);
        self.totals.add_row(&mut self.offsets, &key.0, row);
    }

    fn add_partition(&mut self, node: &Node, topic: &Topic, index: i32, partition: &Partition) {
        let (totals, name) = (&mut self.totals, &topic.name);
        let is_preferred = partition.replicas.first() == Some(&partition.leader.0);
        totals.partitions += 1;
        totals.offline_partitions += usize::from(partition.leader == NodeId::NONE);
        totals.imbalanced_partitions += usize::from(!is_preferred);
        if index == 0 && self.is_active_controller {
            totals.add_row(
                &mut self.topics,
                name,
                (name.clone(), topic.partitions.len()),
            );
        }
        let node_id = NodeId(node.config().node_id());
        if !partition.replicas.contains(&node_id.0) {
            return;
        }
        totals.replicas += 1;
        if self.local_topics.last() != Some(name) {
            totals.add_row(&mut self.local_topics, name, name.clone());
        }
        let store = node.store();
        let repair = store.repair_directory(topic.id, PartitionIndex(index));
        totals.repairing_replicas += usize::from(repair.is_some());
        let log = store
            .find(topic.id, PartitionIndex(index))
            .and_then(|log| store.view(log));
        let outage = node
            .partitions()
            .outage(store, topic.id, PartitionIndex(index));
        if outage
            .or(log.and_then(|log| log.health.offline_cause()))
            .is_some()
        {
            totals.offline_replicas += 1;
            totals.unserved_partitions += usize::from(partition.leader == node_id);
        }
        let Some(log) = log else { return };
        self.limits[Limit::ProducerIds as usize].used +=
            log.producer_usage(node.config(), Limit::ProducerIds);
        let fullest = &mut self.limits[Limit::PartitionProducerIds as usize].used;
        *fullest = log
            .producer_usage(node.config(), Limit::PartitionProducerIds)
            .max(*fullest);
        totals.damaged_replicas += usize::from(log.health.is_damaged());
        totals.uncleanable_replicas += usize::from(log.is_uncleanable);
        let local = node.partitions().find(topic.id, PartitionIndex(index));
        let leader = local
            .filter(|local| local.leads() && local.is_open())
            .map(|local| LeaderGauges {
                start: log.log_start,
                high_watermark: local.high_watermark(),
                last_stable: store.last_stable_offset(local.log, local.high_watermark()),
                replicas: partition
                    .replicas
                    .len()
                    .saturating_sub(partition.adding_replicas.len()),
                in_sync: partition.isr.len(),
                min_in_sync: local.effective_min_isr(),
                is_preferred,
            });
        if let Some(leader) = &leader {
            totals.leaders += 1;
            totals.upload_lag_bytes += log.upload_lag_bytes();
            totals.under_replicated += usize::from(leader.in_sync < leader.replicas);
            totals.under_min_isr += usize::from(leader.in_sync < leader.min_in_sync);
        }
        let row = ReplicaGauges {
            topic: name.clone(),
            partition: index,
            size_bytes: log.size_bytes(),
            leader,
        };
        totals.add_row(&mut self.replicas, name, row);
    }
}

impl Totals {
    /// Adds the row of the topic or group `name`, or counts it as omitted.
    fn add_row<T>(&mut self, rows: &mut Vec<T>, name: &Str, row: T) {
        if rows.len() < ROWS_MAX && name.as_bytes().len() <= GROUP_ID_BYTES_MAX {
            rows.push(row);
        } else {
            self.omitted_rows += 1;
        }
    }
}

/// The usage of the limits. The scan of the partitions adds that of the producer ids.
fn limit_usages(node: &Node) -> [Usage; Limit::ALL.len()] {
    let (config, image) = (node.config(), node.image());
    let mut limits = Limit::ALL.map(|limit| Usage {
        used: 0,
        capacity: config.limit(limit),
    });
    let groups = node.groups().machines();
    let groups = groups.flat_map(|(.., groups)| groups.usage(config, image));
    let ids = node.coordinators.transactions.machines();
    let ids = ids.map(|(.., ids)| (Limit::TransactionalIds, ids.usage(config, image)));
    for (limit, usage) in groups.chain(ids) {
        if usage.used >= limits[limit as usize].used {
            limits[limit as usize] = usage;
        }
    }
    limits[Limit::CoordinatorBytes as usize] = node.coordinators.fullest_state(config);
    limits[Limit::Replicas as usize].used = node.replica_usage().0;
    limits
}

fn partition_after<'a>(
    node: &'a Node,
    name: &Str,
    index: i32,
) -> Option<(&'a Topic, i32, &'a Partition)> {
    let first_from = |topic: &'a Topic, start: i32| {
        let (index, partition) = topic.partitions.range(start..).next()?;
        Some((topic, *index, partition))
    };
    let topics = &node.image().topics;
    topics
        .by_name(name)
        .and_then(|topic| first_from(topic, index.checked_add(1)?))
        .or_else(|| topics.after(name).find_map(|topic| first_from(topic, 0)))
}

fn shard(node: &Node, partition: PartitionIndex) -> Option<&Groups> {
    node.groups()
        .machines()
        .find_map(|(index, _, groups)| (index == partition).then_some(groups))
}

fn shard_after(node: &Node, last: PartitionIndex) -> Cursor {
    let next = node.groups().machines().find(|(index, ..)| *index > last);
    next.map_or(Cursor::Share(share::Cursor::START), |(index, ..)| {
        Cursor::Groups(index, None)
    })
}
