//! The entities that client quotas are set for (KIP-546).

use core::net::IpAddr;
use std::collections::BTreeMap;

use trialog_wire::client_quota_record::EntityData;
use trialog_wire::{ClientQuotaRecord, F64Bits, Str};

/// The entity type of a principal's name.
pub const USER: &str = "user";
/// The entity type of a `client.id`.
pub const CLIENT_ID: &str = "client-id";
/// The entity type of an address.
pub const IP: &str = "ip";

/// Entity types with their names, sorted by type. No name means the default.
pub type QuotaEntity = Vec<(Str, Option<Str>)>;

/// As in Kafka, the order of the parts means nothing, and the last name of a type counts.
pub fn entity<'a>(parts: impl Iterator<Item = (&'a Str, &'a Option<Str>)>) -> QuotaEntity {
    let owned = parts.map(|(kind, name)| (kind.detached(), name.as_ref().map(Str::detached)));
    owned.collect::<BTreeMap<_, _>>().into_iter().collect()
}

/// The name of an `ip` entity, unless it is an address. Such a quota has no effect.
pub fn host_name(entity: &QuotaEntity) -> Option<&str> {
    let (_, name) = entity.iter().find(|(kind, _)| *kind == IP)?;
    name.as_deref()
        .filter(|name| name.parse::<IpAddr>().is_err())
}

/// The record that sets a quota, or removes it if there is no `value`.
pub fn record(entity: &QuotaEntity, key: &Str, value: Option<F64Bits>) -> ClientQuotaRecord {
    let part = |(kind, name): &(Str, Option<Str>)| EntityData {
        entity_type: kind.clone(),
        entity_name: name.clone(),
        ..Default::default()
    };
    ClientQuotaRecord {
        entity: entity.iter().map(part).collect(),
        key: key.clone(),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
        ..Default::default()
    }
}
