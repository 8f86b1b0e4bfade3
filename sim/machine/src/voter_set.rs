//! The replicas of the metadata log, and sets of them (KIP-853).

use std::collections::BTreeSet;
use std::fmt;

use trialog_quorum::ReplicaKey;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::VotersRecord;

/// One replica of the metadata log. A node with a new disk is another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Replica {
    /// The node id.
    pub id: i32,
    /// Zero in a static voter set, where it matches every directory.
    pub directory: Uuid,
}

/// The voters of a quorum. Empty on a node that has not learned them yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterSet(pub BTreeSet<Replica>);

impl VoterSet {
    /// The number of voters.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the voters are unknown.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the replica votes.
    pub fn contains(&self, replica: Replica) -> bool {
        self.0.iter().any(|voter| voter.matches(replica))
    }

    /// The voter with this node id.
    pub fn get(&self, id: i32) -> Option<Replica> {
        self.0.iter().copied().find(|voter| voter.id == id)
    }

    /// Do the voters have directory ids?
    pub fn is_dynamic(&self) -> bool {
        self.0.iter().all(|voter| voter.directory != Uuid::ZERO)
    }

    /// How many voters are among `replicas`.
    pub fn count(&self, replicas: impl Iterator<Item = Replica> + Clone) -> usize {
        let is_listed = |voter: &&Replica| replicas.clone().any(|replica| voter.matches(replica));
        self.0.iter().filter(is_listed).count()
    }

    /// Whether more than half of the voters are among `replicas`.
    pub fn is_majority(&self, replicas: impl Iterator<Item = Replica> + Clone) -> bool {
        2 * self.count(replicas) > self.len()
    }
}

impl From<&VotersRecord> for VoterSet {
    fn from(record: &VotersRecord) -> VoterSet {
        let voters = record.voters.iter().map(|voter| Replica {
            id: voter.voter_id,
            directory: voter.voter_directory_id,
        });
        VoterSet(voters.collect())
    }
}

impl Replica {
    /// Whether this voter stands for the replica `other`.
    pub fn matches(self, other: Replica) -> bool {
        self.id == other.id && [Uuid::ZERO, other.directory].contains(&self.directory)
    }
}

impl From<ReplicaKey> for Replica {
    fn from(key: ReplicaKey) -> Replica {
        Replica {
            id: key.id.0,
            directory: key.directory,
        }
    }
}

/// A node id, with the end of the directory id, which distinguishes the disks of a node.
impl fmt::Display for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let directory = self.directory.to_string();
        match self.directory {
            Uuid::ZERO => write!(f, "{}", self.id),
            _ => write!(f, "{}:{}", self.id, &directory[directory.len() - 4..]),
        }
    }
}

impl fmt::Display for VoterSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "[{}]",
            Vec::from_iter(self.0.iter().map(Replica::to_string)).join(", ")
        )
    }
}
