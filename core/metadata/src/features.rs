//! Feature levels: which of Kafka's this release implements, and which record versions each `metadata.version` requires.
//!
//! A level that is not implemented is never claimed (KIP-584).

use trialog_wire::{MetadataRecord, Str};

/// Level 1 keeps eligible leader replicas (KIP-966).
pub const ELIGIBLE_LEADER_REPLICAS_VERSION: &str = "eligible.leader.replicas.version";
/// The feature that every cluster has finalized.
pub const METADATA_VERSION: &str = "metadata.version";
/// The consumer group protocol: level 1 enables KIP-848.
pub const GROUP_VERSION: &str = "group.version";
/// Level 1 enables share groups (KIP-932), and level 2 their dead-letter queues (KIP-1191).
pub const SHARE_VERSION: &str = "share.version";
/// The transaction protocol: level 1 adds tagged fields to its records, and level 2 an epoch for each transaction (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";
/// Level 1 enables streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";
/// The version of the quorum's own protocol: a control record, not a metadata record.
pub const KRAFT_VERSION: &str = "kraft.version";

/// Level 1 stores the voter set in the log, with each voter's directory id (KIP-853).
const KRAFT_VERSION_MAX: i16 = 1;

/// 3.3-IV3, the oldest that Kafka 4 supports.
pub const METADATA_VERSION_MIN: i16 = 7;
/// 4.4-IV2. The levels of 4.4 need no new record versions: 31 accompanies a level of `share.version`, 32 allows address ranges as the host of
/// an ACL, and 33 adds the record that unregisters a controller.
pub const METADATA_VERSION_MAX: i16 = 33;

/// Levels that changed the contents of records: a downgrade past one of them would lose metadata.
const METADATA_CHANGED_AT: [i16; 11] = [7, 8, 11, 13, 14, 15, 17, 23, 30, 32, 33];
/// From here a new cluster has group.version 1 (4.0-IV0).
const GROUP_VERSION_1_FROM: i16 = 22;
/// From here a new cluster has streams.version 1 (4.2-IV1).
const STREAMS_VERSION_1_FROM: i16 = 29;
/// From here a new cluster has transaction.version 2 (4.0-IV2).
const TRANSACTION_VERSION_2_FROM: i16 = 24;
/// From here a new cluster has eligible.leader.replicas.version 1 (4.1-IV0).
const ELIGIBLE_LEADER_REPLICAS_VERSION_1_FROM: i16 = 26;

/// From here an ISR expansion names the broker epoch of each replica (3.5-IV1, KIP-903).
pub const REPLICA_EPOCHS_FROM: i16 = 10;
/// From here the metadata holds SCRAM credentials (3.5-IV2, KIP-900).
pub const SCRAM_FROM: i16 = 11;
/// From here metadata transactions exist (3.6-IV1, KIP-868).
pub const TRANSACTIONS_FROM: i16 = 13;
/// From here controllers register (3.7-IV0).
pub const CONTROLLER_REGISTRATION_FROM: i16 = 15;
/// From here partitions name the directories of their replicas (3.7-IV2, KIP-858).
pub const DIRECTORIES_FROM: i16 = 17;
/// From here partition records have eligible leader replicas (4.0-IV1, KIP-966).
const ELIGIBLE_LEADER_REPLICAS_FROM: i16 = 23;
/// From here a new cluster has `share.version` 1 (4.2-IV0).
const SHARE_VERSION_1_FROM: i16 = 28;
/// From here a new cluster has `share.version` 2 (4.4-IV0).
const SHARE_VERSION_2_FROM: i16 = 31;
/// From here registrations name cordoned directories (4.3-IV0).
pub const CORDONED_DIRECTORIES_FROM: i16 = 30;
/// From here the host of an ACL may be a range in CIDR notation (4.4-IV1).
pub const HOST_RANGES_FROM: i16 = 32;
/// From here controllers can be unregistered (4.4-IV2).
pub const CONTROLLER_UNREGISTRATION_FROM: i16 = 33;
/// From here registrations carry the migration flag (3.4-IV0).
const MIGRATION_FROM: i16 = 8;

/// A feature and the levels that this release implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Supported {
    /// Its name.
    pub name: &'static str,
    /// The minimum level.
    pub min: i16,
    /// The maximum level.
    pub max: i16,
}

/// Every feature of which this release implements a level above 0.
pub const SUPPORTED: [Supported; 7] = [
    Supported {
        name: ELIGIBLE_LEADER_REPLICAS_VERSION,
        min: 0,
        max: 1,
    },
    Supported {
        name: GROUP_VERSION,
        min: 0,
        max: 1,
    },
    Supported {
        name: KRAFT_VERSION,
        min: 0,
        max: KRAFT_VERSION_MAX,
    },
    Supported {
        name: METADATA_VERSION,
        min: METADATA_VERSION_MIN,
        max: METADATA_VERSION_MAX,
    },
    Supported {
        name: SHARE_VERSION,
        min: 0,
        max: 2,
    },
    Supported {
        name: STREAMS_VERSION,
        min: 0,
        max: 1,
    },
    Supported {
        name: TRANSACTION_VERSION,
        min: 0,
        max: 2,
    },
];

/// Does this release implement `level` of the feature `name`? Level 0 of anything is "off".
#[must_use]
pub fn implements(name: &str, level: i16) -> bool {
    match SUPPORTED.iter().find(|feature| feature.name == name) {
        Some(feature) => feature.min <= level && level <= feature.max,
        None => level == 0,
    }
}

/// The level at which a new cluster of this `metadata_version` begins with the feature `name`.
#[must_use]
pub fn default_level(name: &str, metadata_version: i16) -> i16 {
    let from = match name {
        GROUP_VERSION => GROUP_VERSION_1_FROM,
        SHARE_VERSION if metadata_version >= SHARE_VERSION_2_FROM => return 2,
        SHARE_VERSION => SHARE_VERSION_1_FROM,
        STREAMS_VERSION => STREAMS_VERSION_1_FROM,
        ELIGIBLE_LEADER_REPLICAS_VERSION => ELIGIBLE_LEADER_REPLICAS_VERSION_1_FROM,
        TRANSACTION_VERSION if metadata_version >= TRANSACTION_VERSION_2_FROM => return 2,
        _ => return 0,
    };
    i16::from(metadata_version >= from)
}

/// The `metadata.version` that a level of the feature `name` requires.
#[must_use]
pub fn needed_metadata_version(name: &str, level: i16) -> i16 {
    match name {
        ELIGIBLE_LEADER_REPLICAS_VERSION if level > 0 => ELIGIBLE_LEADER_REPLICAS_FROM,
        _ => METADATA_VERSION_MIN,
    }
}

/// Whether the contents of records differ between two levels of `metadata.version`.
#[must_use]
pub fn metadata_changed(one: i16, other: i16) -> bool {
    METADATA_CHANGED_AT
        .iter()
        .any(|level| one.min(other) < *level && *level <= one.max(other))
}

/// The version in which `record` is written under `metadata_version`.
#[must_use]
pub fn record_version(record: &MetadataRecord, metadata_version: i16) -> i16 {
    match record {
        MetadataRecord::RegisterBroker(_) => match metadata_version {
            CORDONED_DIRECTORIES_FROM.. => 4,
            DIRECTORIES_FROM.. => 3,
            MIGRATION_FROM.. => 2,
            _ => 1,
        },
        MetadataRecord::Partition(_) | MetadataRecord::PartitionChange(_) => match metadata_version
        {
            ELIGIBLE_LEADER_REPLICAS_FROM.. => 2,
            DIRECTORIES_FROM.. => 1,
            _ => 0,
        },
        // As in Kafka, the lowest version that has all the fields that are set.
        MetadataRecord::BrokerRegistrationChange(change) => match change {
            change if change.cordoned_log_dirs.is_some() => 3,
            change if !change.log_dirs.is_empty() => 2,
            change if change.in_controlled_shutdown != 0 => 1,
            _ => 0,
        },
        _ => 0,
    }
}

/// The levels among `finalized` that this release lacks, formatted as `group.version=1`.
#[must_use]
pub fn missing<'a>(finalized: impl Iterator<Item = (&'a Str, &'a i16)>) -> Vec<String> {
    finalized
        .filter(|(name, level)| !implements(name, **level))
        .map(|(name, level)| format!("{name}={level}"))
        .collect()
}

/// For each feature in `finalized` whose level this release lacks: the nearest level that it implements.
pub fn nearest_supported<'a>(
    finalized: impl Iterator<Item = (&'a Str, &'a i16)>,
) -> impl Iterator<Item = (&'a Str, i16)> {
    finalized
        .filter(|(name, level)| !implements(name, **level))
        .map(|(name, level)| {
            let supported = SUPPORTED.iter().find(|f| f.name == name.as_str());
            let nearest = supported.map_or(0, |feature| (*level).clamp(feature.min, feature.max));
            (name, nearest)
        })
}
