//! A set of voters, each with its directory id and endpoints (KIP-853).

use std::collections::BTreeMap;
use std::fmt;

use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::voters_record::{Endpoint, KRaftVersionFeature, Voter as VoterRecord};
use trialog_wire::{Str, VotersRecord};

/// Identifies a replica of the metadata log. A node with a new disk is another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaKey {
    /// `node.id`.
    pub id: NodeId,
    /// The id of the directory that holds the metadata log; [`Uuid::ZERO`] if it is not known.
    pub directory: Uuid,
}

impl ReplicaKey {
    /// The key in a message.
    #[must_use]
    pub fn new(id: i32, directory: Uuid) -> ReplicaKey {
        let id = NodeId(id);
        ReplicaKey { id, directory }
    }

    /// Does this key name `replica`? A key without a directory id names every replica of its node.
    #[must_use]
    pub fn matches(self, replica: ReplicaKey) -> bool {
        self.id == replica.id && [Uuid::ZERO, replica.directory].contains(&self.directory)
    }
}

impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with directory id {}", self.id, self.directory)
    }
}

/// A host and a port.
pub type Address = (String, u16);

/// The addresses of a controller, by listener name in upper case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoints(BTreeMap<String, Address>);

impl Endpoints {
    /// From the name, host and port of each listener.
    pub fn new<'a>(listeners: impl IntoIterator<Item = (&'a str, &'a str, u16)>) -> Endpoints {
        let mut endpoints = BTreeMap::new();
        for (name, host, port) in listeners {
            endpoints.insert(name.to_ascii_uppercase(), (host.to_owned(), port));
        }
        Endpoints(endpoints)
    }

    /// The address of a listener.
    #[must_use]
    pub fn get(&self, listener: &str) -> Option<&Address> {
        let mut all = self.0.iter();
        let found = all.find(|(name, _)| name.eq_ignore_ascii_case(listener));
        found.map(|(_, address)| address)
    }

    /// The listeners of a message, each built from its name, host and port.
    pub fn to_wire<T>(&self, build: fn(Str, Str, u16) -> T) -> Vec<T> {
        let all = self.0.iter();
        all.map(|(name, (host, port))| build(name.clone().into(), host.clone().into(), *port))
            .collect()
    }
}

/// Converts the listeners of any message to [`Endpoints`].
#[macro_export]
macro_rules! endpoints_of {
    ($listeners:expr) => {
        $crate::Endpoints::new($listeners.iter().map(|listener| {
            (
                listener.name.as_str(),
                listener.host.as_str(),
                listener.port,
            )
        }))
    };
}

/// Converts [`Endpoints`] to the listeners of a message, which have the type `$listener`.
macro_rules! listeners_of {
    ($endpoints:expr, $($listener:ident)::+) => {
        $endpoints.to_wire(|name, host, port| $($listener)::+ { name, host, port, ..Default::default() })
    };
}
pub(super) use listeners_of;

/// One member of a [`VoterSet`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// Has no directory id in a static quorum.
    pub key: ReplicaKey,
    /// Its controller listeners.
    pub endpoints: Endpoints,
    /// The lowest and highest `kraft.version` that it supports.
    pub versions: (i16, i16),
}

impl Voter {
    pub(super) fn supports(&self, kraft_version: i16) -> bool {
        (self.versions.0..=self.versions.1).contains(&kraft_version)
    }
}

/// The voters of the quorum. No two have the same node id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterSet(BTreeMap<NodeId, Voter>);

impl VoterSet {
    /// The number of voters.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// True for a node that has not learned the voters yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// How many voters elect a leader or commit a record.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.len() / 2 + 1
    }

    /// The voters, ordered by node id.
    pub fn iter(&self) -> impl Iterator<Item = &Voter> {
        self.0.values()
    }

    /// Their keys.
    pub fn keys(&self) -> impl Iterator<Item = ReplicaKey> {
        self.iter().map(|voter| voter.key)
    }

    /// Their node ids.
    #[must_use]
    pub fn ids(&self) -> Vec<NodeId> {
        self.0.keys().copied().collect()
    }

    /// The voter with this node id.
    #[must_use]
    pub fn get(&self, id: NodeId) -> Option<&Voter> {
        self.0.get(&id)
    }

    /// Is this replica a voter?
    #[must_use]
    pub fn contains(&self, replica: ReplicaKey) -> bool {
        self.get(replica.id)
            .is_some_and(|voter| voter.key.matches(replica))
    }

    /// Is any replica of this node a voter?
    #[must_use]
    pub fn contains_id(&self, id: NodeId) -> bool {
        self.0.contains_key(&id)
    }

    /// This set with `voter` added, or in place of the voter with its node id.
    pub(super) fn with(&self, voter: Voter) -> VoterSet {
        self.iter().cloned().chain([voter]).collect()
    }

    pub(super) fn without(&self, id: NodeId) -> VoterSet {
        let others = self.iter().filter(|voter| voter.key.id != id);
        others.cloned().collect()
    }

    /// The control record of this set.
    #[must_use]
    pub fn to_record(&self) -> VotersRecord {
        let voters = self.iter().map(|voter| VoterRecord {
            voter_id: voter.key.id.0,
            voter_directory_id: voter.key.directory,
            endpoints: listeners_of!(voter.endpoints, Endpoint),
            kraft_version_feature: KRaftVersionFeature {
                min_supported_version: voter.versions.0,
                max_supported_version: voter.versions.1,
                ..Default::default()
            },
            ..Default::default()
        });
        VotersRecord {
            voters: voters.collect(),
            ..Default::default()
        }
    }
}

impl FromIterator<Voter> for VoterSet {
    fn from_iter<I: IntoIterator<Item = Voter>>(voters: I) -> VoterSet {
        let mut set = BTreeMap::new();
        for voter in voters {
            set.insert(voter.key.id, voter);
        }
        VoterSet(set)
    }
}

impl From<&VotersRecord> for VoterSet {
    fn from(record: &VotersRecord) -> VoterSet {
        let voters = record.voters.iter().map(|voter| {
            let range = &voter.kraft_version_feature;
            Voter {
                key: ReplicaKey::new(voter.voter_id, voter.voter_directory_id),
                endpoints: endpoints_of!(voter.endpoints),
                versions: (range.min_supported_version, range.max_supported_version),
            }
        });
        voters.collect()
    }
}

impl fmt::Display for VoterSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let voters: Vec<String> = self.keys().map(|key| key.to_string()).collect();
        f.write_str(&voters.join(", "))
    }
}
