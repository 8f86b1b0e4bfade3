//! Decodes the records of the metadata log and the internal topics, and hides the secrets in them.

use std::path::Path;

use bytes::Bytes;
use trialog_base::config::table::{self, Kind, Property};
use trialog_base::work::ValidBatch;
use trialog_base::work::decoded::Record;
use trialog_log::format::names::METADATA_TOPIC;
use trialog_quorum::{Content, Control};
use trialog_sasl::url;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::batch::BatchView;
use trialog_wire::wire::{
    ConfigRecord, ConsumerProtocolAssignment, ConsumerProtocolSubscription, DecodeError,
    GroupMetadataValue, GroupRecordKey, GroupRecordValue, Message, MetadataRecord, Reader,
    ShareRecordKey, TransactionRecordKey, TransactionRecordValue,
};

use super::fields::Family;
use super::files;
use super::value::{Fields, ToValue, Value, fields};

/// By the `transaction_status` of a record.
const TRANSACTION_STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Decoder {
    /// __cluster_metadata
    Metadata,
    /// __consumer_offsets
    Offsets,
    /// __transaction_state
    Transactions,
    /// __share_group_state
    Share,
    /// A user's topic.
    #[value(skip)]
    Plain,
    /// A file outside its directory. Metadata records are still recognized, so that their secrets stay hidden.
    #[value(skip)]
    Unknown,
}

impl Decoder {
    /// The decoder for the segments in `dir`.
    pub fn of_directory(dir: &Path) -> Decoder {
        let topic = files::partition_of(dir).map(|(topic, _)| topic);
        match (topic.as_deref(), files::topic_id(dir)) {
            (Some(METADATA_TOPIC), _) | (_, Some(Uuid::METADATA_TOPIC)) => Decoder::Metadata,
            (Some("__consumer_offsets"), _) => Decoder::Offsets,
            (Some("__transaction_state"), _) => Decoder::Transactions,
            (Some("__share_group_state"), _) => Decoder::Share,
            (_, Some(_)) => Decoder::Plain,
            (_, None) => Decoder::Unknown,
        }
    }

    /// The content of a record that is not a control record.
    pub fn record(self, record: &Record<'_>) -> Fields {
        let key = || Bytes::copy_from_slice(record.key.unwrap_or_default());
        let value = || record.value.map(Bytes::copy_from_slice);
        let decoded = match self {
            Decoder::Plain => return plain(record),
            Decoder::Unknown => {
                let value = value().filter(|_| record.key.is_none());
                let decoded = value.and_then(|value| metadata(value).ok());
                return decoded.unwrap_or_else(|| plain(record));
            }
            Decoder::Metadata => {
                let value = value().unwrap_or_default();
                let size = value.len();
                // The bytes are not printed, because they may hold a secret.
                return metadata(value)
                    .unwrap_or_else(|error| fields![undecoded: error.to_string(), size: size]);
            }
            Decoder::Offsets => group(key(), value()),
            Decoder::Transactions => transaction(key(), value()),
            Decoder::Share => share(key(), value()),
        };
        decoded.unwrap_or_else(|error| {
            [
                fields![undecoded: error.to_string()],
                Decoder::Unknown.record(record),
            ]
            .concat()
        })
    }
}

/// The content of each record of a control batch. Empty if the batch cannot be decoded.
pub fn controls(batch: &BatchView) -> Vec<Fields> {
    if let Some(marker) = ValidBatch::trusted(&batch.bytes).and_then(|batch| batch.marker) {
        let name = if marker.commit { "Commit" } else { "Abort" };
        let value = Value::Object(fields![coordinator_epoch: marker.coordinator_epoch]);
        return vec![fields![control: Value::word(name), value: value]];
    }
    let describe = |control: &Control| {
        let (name, value) = match control {
            Control::LeaderChange(record) => ("LeaderChange", record.to_value()),
            Control::SnapshotHeader(record) => ("SnapshotHeader", record.to_value()),
            Control::SnapshotFooter(record) => ("SnapshotFooter", record.to_value()),
            Control::KRaftVersion(record) => ("KRaftVersion", record.to_value()),
            Control::Voters(record) => ("Voters", record.to_value()),
            Control::Unknown(id) => ("Unknown", Value::Object(fields![id: id])),
        };
        fields![control: Value::word(name), value: value]
    };
    quorum_controls(batch).iter().map(describe).collect()
}

/// The records of a control batch of the metadata log or of a snapshot.
pub fn quorum_controls(batch: &BatchView) -> Vec<Control> {
    if !batch.header.is_control() {
        return Vec::new();
    }
    let decoded = trialog_quorum::records::decode(&batch.bytes).unwrap_or_default();
    match decoded.into_iter().next().map(|batch| batch.content) {
        Some(Content::Control(controls)) => controls,
        Some(Content::Records(_)) | None => Vec::new(),
    }
}

pub fn plain(record: &Record<'_>) -> Fields {
    let header =
        |(key, value): &(&[u8], Option<&[u8]>)| Value::Object(fields![key: key, value: value]);
    let headers = Vec::from_iter(record.headers.iter().map(header));
    fields![key: record.key, value: record.value, headers: headers]
}

fn metadata(bytes: Bytes) -> Result<Fields, DecodeError> {
    let (record, version) = MetadataRecord::decode_value(bytes)?;
    let (name, mut value) = record.describe();
    let secrets: &[&str] = match &record {
        MetadataRecord::UserScramCredential(_) => &["salt", "stored_key", "server_key"],
        MetadataRecord::Config(config) if is_secret(config) => &["value"],
        _ => &[],
    };
    for secret in secrets {
        value.set(secret, Value::word("[hidden]"));
    }
    Ok(fields![schema: Value::word(name), version: version, value: value])
}

/// As in DescribeConfigs, an unknown property counts as a secret.
fn is_secret(config: &ConfigRecord) -> bool {
    let (name, Some(value)) = (config.name.as_str(), &config.value) else {
        return false;
    };
    // The throttle rates are dynamic only, and in no table.
    if name.ends_with(".throttled.rate") || name == "replica.alter.log.dirs.io.max.bytes.per.second"
    {
        return false;
    }
    let properties: &[Property] = match config.resource_type {
        2 => &table::TOPIC,
        4 => &table::BROKER,
        16 => &table::CLIENT_METRICS,
        32 => &table::GROUP,
        _ => &[],
    };
    // `listener.name.LISTENER.` may precede a broker's property.
    let unprefixed = name.strip_prefix("listener.name.");
    let unprefixed = unprefixed.and_then(|name| Some(name.split_once('.')?.1));
    let index = table::position(properties, unprefixed.unwrap_or(name));
    index.is_none_or(|index| properties[index].kind == Kind::Password)
        || url::is_secret(name, value)
}

fn group(key: Bytes, value: Option<Bytes>) -> Result<Fields, DecodeError> {
    let key = GroupRecordKey::decode(key)?;
    let value = value.map(|value| key.decode_value(value)).transpose()?;
    Ok(keyed(&key, value, |record, value| {
        if let GroupRecordValue::GroupMetadata(group) = record {
            decode_members(group, value);
        }
    }))
}

fn transaction(key: Bytes, value: Option<Bytes>) -> Result<Fields, DecodeError> {
    let key = TransactionRecordKey::decode(key)?;
    let value = value.map(|value| key.decode_value(value)).transpose()?;
    Ok(keyed(&key, value, |record, value| {
        let TransactionRecordValue::TransactionLog(record) = record;
        let status = usize::try_from(record.transaction_status).ok();
        if let Some(name) = status.and_then(|status| TRANSACTION_STATES.get(status)) {
            value.set("transaction_status", Value::word(name));
        }
    }))
}

fn share(key: Bytes, value: Option<Bytes>) -> Result<Fields, DecodeError> {
    let key = ShareRecordKey::decode(key)?;
    let value = value.map(|value| key.decode_value(value)).transpose()?;
    Ok(keyed(&key, value, |_, _| {}))
}

/// A coordinator's record. `refine` may replace fields of its value. A tombstone has no value and no version.
fn keyed<V: Family>(
    key: &impl Family,
    value: Option<(V, i16)>,
    refine: impl Fn(&V, &mut Value),
) -> Fields {
    let (name, key) = key.describe();
    let described = value.map(|(record, version)| {
        let (_, mut value) = record.describe();
        refine(&record, &mut value);
        (value, version)
    });
    let (value, version) = described.unzip();
    fields![schema: Value::word(name), version: version, key: key, value: value]
}

/// Replaces the subscriptions and assignments of a classic consumer group with their fields.
fn decode_members(group: &GroupMetadataValue, value: &mut Value) {
    let ("consumer", Some(Value::List(values))) =
        (group.protocol_type.as_str(), value.field_mut("members"))
    else {
        return;
    };
    for (member, value) in group.members.iter().zip(values) {
        let subscription = embedded::<ConsumerProtocolSubscription>(&member.subscription);
        let assignment = embedded::<ConsumerProtocolAssignment>(&member.assignment);
        value.set("subscription", subscription);
        value.set("assignment", assignment);
    }
}

/// A message that starts with its version, or its bytes if it is malformed. Later versions only append fields.
fn embedded<M: Message + ToValue>(bytes: &Bytes) -> Value {
    let mut reader = Reader::new(bytes.clone());
    let version = reader.int16("version");
    let message = version.and_then(|version| M::decode(&mut reader, version.min(M::MAX_VERSION)));
    message.map_or_else(|_| bytes.to_value(), |message| message.to_value())
}
