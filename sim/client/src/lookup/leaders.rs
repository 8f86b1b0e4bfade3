//! A client's view of the partition leaders in a cluster, from Metadata, and its choice of the next node to contact.
//!
//! A client has one connection at a time. It rotates among the nodes that lead its partitions, so a node that is down does not keep it from the
//! others. With a single node it never moves.

use std::collections::BTreeMap;

use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::ids::{TopicNo, TopicPartition};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

use crate::Cx;
use crate::session::Session;

/// Nanoseconds that a client stays with one node while it has work for others.
const VISIT_DURATION: u64 = 400 * MILLISECOND;

/// Nanoseconds that a consumer reads its preferred replica before it returns to the leader (`metadata.max.age.ms`).
const PREFERENCE_DURATION: u64 = 4000 * MILLISECOND;

/// A client's cache of partition leaders. `P` identifies a partition.
#[derive(Clone, Debug)]
pub struct Leaders<P = TopicPartition> {
    /// The leader (-1 for none) and leader epoch of each partition.
    known: BTreeMap<P, (i32, i32)>,
    /// The topic id and the highest leader epoch seen for each partition. An isolated node reports older epochs, and may still consider itself
    /// the leader. Empty for Metadata versions that lack either field.
    newest: BTreeMap<P, (Uuid, i32)>,
    /// The preferred read replica of each partition, and when the preference expires. It overrides the leader.
    preferred: BTreeMap<P, (i32, u64)>,
    /// The last node that it tried to connect to.
    last: i32,
    /// The time from which it may move to the next node.
    stays_until: u64,
}

impl<P> Default for Leaders<P> {
    fn default() -> Self {
        Leaders {
            known: BTreeMap::new(),
            newest: BTreeMap::new(),
            preferred: BTreeMap::new(),
            last: 0,
            stays_until: 0,
        }
    }
}

impl<P: Ord + Copy> Leaders<P> {
    /// Caches the leader of a partition, whatever its epoch.
    pub fn insert(&mut self, partition: P, metadata: &MetadataResponsePartition) {
        self.known
            .insert(partition, (metadata.leader_id, metadata.leader_epoch));
    }

    /// The node that leads a partition, or its preferred replica.
    #[must_use]
    pub fn of(&self, partition: P) -> Option<i32> {
        let (leader, _) = self.entry(partition)?;
        Some(
            self.preferred
                .get(&partition)
                .map_or(leader, |(node, _)| *node),
        )
    }

    /// The cached partitions, with or without a leader.
    pub fn partitions(&self) -> impl Iterator<Item = P> {
        self.known.keys().copied()
    }

    fn entry(&self, partition: P) -> Option<(i32, i32)> {
        self.known
            .get(&partition)
            .copied()
            .filter(|(leader, _)| *leader >= 0)
    }
}

impl Leaders {
    /// Applies a topic's metadata. Older leader epochs are ignored, as in the Java client.
    pub fn learn(&mut self, topic: TopicNo, metadata: &MetadataResponseTopic) {
        let has_ids = metadata.topic_id != Uuid::default();
        for partition in &metadata.partitions {
            let index = partition.partition_index;
            let tp = TopicPartition { topic, index };
            if has_ids {
                let this = (metadata.topic_id, partition.leader_epoch);
                let newest = self.newest.entry(tp).or_insert(this);
                if newest.0 == this.0 && newest.1 > this.1 {
                    continue;
                }
                *newest = this;
            }
            self.insert(tp, partition);
        }
    }

    /// Whether the client tracks the partition's leader epoch, so that it cannot mistake an isolated node for the leader.
    #[must_use]
    pub fn tracks_epoch(&self, cx: &Cx<'_>, tp: TopicPartition) -> bool {
        cx.nodes == 1 || self.newest.contains_key(&tp)
    }

    /// The leader has sent the consumer to the replica on `node` (KIP-392).
    pub fn prefer(&mut self, cx: &Cx<'_>, tp: TopicPartition, node: i32) {
        self.preferred
            .insert(tp, (node, cx.now + PREFERENCE_DURATION));
    }

    /// Whether the client reads the partition from a follower.
    #[must_use]
    pub fn has_preferred(&self, tp: TopicPartition) -> bool {
        self.preferred.contains_key(&tp)
    }

    /// Returns to the leader of a partition. False if it was reading the leader.
    pub fn drop_preferred(&mut self, tp: TopicPartition) -> bool {
        self.preferred.remove(&tp).is_some()
    }

    /// Returns to the leaders of the partitions whose preference ends by `time`.
    pub fn expire_preferred(&mut self, time: u64) {
        self.preferred.retain(|_, (_, until)| *until > time);
    }

    /// A consumer's `current_leader_epoch`. It makes a node in another epoch reject the request, where a follower would return fewer records.
    #[must_use]
    pub fn epoch_of(&self, cx: &Cx<'_>, tp: TopicPartition) -> i32 {
        let known = self.entry(tp).filter(|_| cx.nodes > 1);
        known.map_or(-1, |(_, epoch)| epoch)
    }

    /// Forgets a partition's leader, after that node failed a request for it.
    pub fn forget(&mut self, tp: TopicPartition) {
        self.known.remove(&tp);
    }

    /// Whether the partition's leader is known.
    #[must_use]
    pub fn knows(&self, cx: &Cx<'_>, tp: TopicPartition) -> bool {
        cx.nodes == 1 || self.entry(tp).is_some()
    }

    /// Whether `session` is connected to the node that serves the partition.
    #[must_use]
    pub fn is_at<T>(&self, cx: &Cx<'_>, session: &Session<T>, tp: TopicPartition) -> bool {
        cx.nodes == 1 || (session.node().is_some() && self.of(tp) == session.node())
    }

    /// Whether the visit to the current node is over, and one of `partitions` needs another node.
    #[must_use]
    pub fn should_move<T>(
        &self,
        cx: &Cx<'_>,
        session: &Session<T>,
        partitions: &[TopicPartition],
    ) -> bool {
        let here = session.node();
        let mut others = partitions.iter().filter(|tp| self.of(**tp) != here);
        cx.now >= self.stays_until && others.next().is_some()
    }

    /// After the producers have stopped: stays with a node while its fetches return records, and otherwise leaves it early.
    pub fn on_final_fetch(&mut self, cx: &Cx<'_>, has_records: bool) {
        self.stays_until = match has_records {
            true => u64::MAX,
            false => self.stays_until.min(cx.now + VISIT_DURATION / 8),
        };
    }

    /// Moves to the next node among the leaders of `partitions`; true if it leaves the current one. It stays with a node that leads one of them
    /// until the visit is over.
    pub fn rotate<T>(
        &mut self,
        cx: &mut Cx<'_>,
        session: &mut Session<T>,
        partitions: impl Iterator<Item = TopicPartition>,
    ) -> bool {
        if cx.nodes == 1 {
            return false;
        }
        let mut nodes: Vec<i32> = partitions.filter_map(|tp| self.of(tp)).collect();
        nodes.sort_unstable();
        let here = session.node().filter(|node| nodes.contains(node));
        if here.is_some() && cx.now < self.stays_until {
            return false;
        }
        let next = nodes.iter().find(|node| **node > self.last);
        let Some(next) = next.or(nodes.first()).copied() else {
            return false;
        };
        self.last = next;
        self.stays_until = cx.now + VISIT_DURATION;
        session.connect_to(cx, next)
    }
}
