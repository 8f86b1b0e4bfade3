//! Which node leads which partition, as Metadata has told a client of several nodes, and which of them it asks next.
//!
//! Such a client has one connection at a time. It goes round: each node that leads something it needs gets its turn, and one that is down
//! keeps it from no other. A client of one node never moves.

use std::collections::BTreeMap;

use trialog_core::ids::Uuid;
use trialog_core::wire::metadata_response::MetadataResponseTopic;

use super::session::Session;
use super::{Cx, MILLISECOND};
use crate::check::{TopicNo, Tp};

/// A client stays with a node for so many nanoseconds while others wait for their turn.
const STAY: u64 = 400 * MILLISECOND;

/// A consumer reads its preferred replica for so many nanoseconds, and then asks the leader again (`metadata.max.age.ms`).
const PREFERENCE: u64 = 4000 * MILLISECOND;

/// What a client knows of leaders.
#[derive(Clone, Debug, Default)]
pub struct Leaders {
    /// Who leads, and in which epoch.
    known: BTreeMap<Tp, (i32, i32)>,
    /// The newest leader epoch of each partition that it was told, and of which topic: a node that was cut off tells older ones, and may
    /// still take itself for the leader. Empty for versions of Metadata that do not tell both.
    newest: BTreeMap<Tp, (Uuid, i32)>,
    /// The follower that the leader has told it to read, and until when. It takes the leader's place.
    preferred: BTreeMap<Tp, (i32, u64)>,
    /// The node that it went to last, whether it came there or not.
    last: i32,
    /// The next one may have its turn from then on.
    stays_until: u64,
}

impl Leaders {
    /// Metadata has told of a topic. What has no leader is forgotten; what is older than what the client knows is ignored, as by Java's.
    pub fn learn(&mut self, topic: TopicNo, told: &MetadataResponseTopic) {
        let has_ids = told.topic_id != Uuid::default();
        for partition in &told.partitions {
            let index = partition.partition_index;
            let tp = Tp { topic, index };
            if has_ids {
                let this = (told.topic_id, partition.leader_epoch);
                let newest = self.newest.entry(tp).or_insert(this);
                if newest.0 == this.0 && newest.1 > this.1 {
                    continue;
                }
                *newest = this;
            }
            match partition.leader_id >= 0 {
                true => self
                    .known
                    .insert(tp, (partition.leader_id, partition.leader_epoch)),
                false => self.known.remove(&tp),
            };
        }
    }

    /// Can no node that was cut off pass for the leader of a partition?
    #[must_use]
    pub fn are_newest(&self, cx: &Cx<'_>, tp: Tp) -> bool {
        cx.nodes == 1 || self.newest.contains_key(&tp)
    }

    /// The node that leads a partition, or its preferred replica.
    #[must_use]
    pub fn of(&self, tp: Tp) -> Option<i32> {
        let leader = self.known.get(&tp)?.0;
        Some(self.preferred.get(&tp).map_or(leader, |(node, _)| *node))
    }

    /// The leader has sent the consumer to the replica on `node` (KIP-392).
    pub fn prefer(&mut self, cx: &Cx<'_>, tp: Tp, node: i32) {
        self.preferred.insert(tp, (node, cx.now + PREFERENCE));
    }

    /// Does it read a follower of the partition?
    #[must_use]
    pub fn has_preferred(&self, tp: Tp) -> bool {
        self.preferred.contains_key(&tp)
    }

    /// Returns to the leader of a partition. False if it was reading the leader.
    pub fn drop_preferred(&mut self, tp: Tp) -> bool {
        self.preferred.remove(&tp).is_some()
    }

    /// Returns to the leaders of the partitions whose preference ends by `time`.
    pub fn expire_preferred(&mut self, time: u64) {
        self.preferred.retain(|_, (_, until)| *until > time);
    }

    /// What a consumer says of the leader's epoch: a node that does not lead in it refuses, and one that follows in it would have fewer records.
    #[must_use]
    pub fn epoch_of(&self, cx: &Cx<'_>, tp: Tp) -> i32 {
        let known = self.known.get(&tp).filter(|_| cx.nodes > 1);
        known.map_or(-1, |(_, epoch)| *epoch)
    }

    /// The node that was asked does not lead it, or cannot serve it.
    pub fn forget(&mut self, tp: Tp) {
        self.known.remove(&tp);
    }

    /// Is it known whom to ask for a partition?
    #[must_use]
    pub fn knows(&self, cx: &Cx<'_>, tp: Tp) -> bool {
        cx.nodes == 1 || self.known.contains_key(&tp)
    }

    /// May the node at the other end of a session be asked for a partition?
    #[must_use]
    pub fn are_at<T>(&self, cx: &Cx<'_>, session: &Session<T>, tp: Tp) -> bool {
        cx.nodes == 1 || (session.node().is_some() && self.of(tp) == session.node())
    }

    /// Is it the turn of another node?
    #[must_use]
    pub fn is_over<T>(&self, cx: &Cx<'_>, session: &Session<T>, wanted: &[Tp]) -> bool {
        let here = session.node();
        let mut others = wanted.iter().filter(|tp| self.of(**tp) != here);
        cx.now >= self.stays_until && others.next().is_some()
    }

    /// Nobody writes any more: it stays with a node that has `brought` something until it has read everything there, and soon leaves another one.
    pub fn reads_to_end(&mut self, cx: &Cx<'_>, brought: bool) {
        self.stays_until = match brought {
            true => u64::MAX,
            false => self.stays_until.min(cx.now + STAY / 8),
        };
    }

    /// Goes to the node whose turn it is among those that lead the partitions that are `wanted`; true if it leaves the present one. It
    /// stays for a while where it has something to do.
    pub fn go_round<T>(
        &mut self,
        cx: &mut Cx<'_>,
        session: &mut Session<T>,
        wanted: impl Iterator<Item = Tp>,
    ) -> bool {
        if cx.nodes == 1 {
            return false;
        }
        let mut nodes: Vec<i32> = wanted.filter_map(|tp| self.of(tp)).collect();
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
        self.stays_until = cx.now + STAY;
        session.go_to(cx, next)
    }
}
