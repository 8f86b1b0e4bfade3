//! Reads and changes client quotas (KIP-546).

use std::collections::BTreeMap;

use trialog_wire::wire::alter_client_quotas_request::{EntityData, EntryData, OpData};
use trialog_wire::wire::{
    AlterClientQuotasRequest, DescribeClientQuotasRequest, ErrorCode, F64Bits, Str,
};

use super::admin;
use super::cluster::Client;
use super::error::{Error, Result};

/// A name for each entity type: `user`, `client-id` or `ip`. `None` is the default of that type.
pub type Entity = BTreeMap<Str, Option<Str>>;

/// The values of one entity, by quota key.
pub type Quotas = BTreeMap<Str, f64>;

/// All quotas, according to any broker. Retries.
pub fn list(client: &mut Client) -> Result<BTreeMap<Entity, Quotas>> {
    client.retry(|client| {
        let broker = client.any_broker()?;
        list_at(client, &broker)
    })
}

/// Sets the quotas that have a value and removes the others. Waits until every live broker shows that. Retries.
pub fn alter(
    client: &mut Client,
    entity: &Entity,
    changes: &BTreeMap<Str, Option<f64>>,
) -> Result<()> {
    let parts = entity.iter().map(|(entity_type, name)| EntityData {
        entity_type: entity_type.clone(),
        entity_name: name.clone(),
        ..Default::default()
    });
    let ops = changes.iter().map(|(key, value)| OpData {
        key: key.clone(),
        value: F64Bits(value.unwrap_or(0.0).to_bits()),
        remove: value.is_none(),
        ..Default::default()
    });
    let request = AlterClientQuotasRequest {
        entries: vec![EntryData {
            entity: parts.collect(),
            ops: ops.collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    admin::change(client, "change the quotas", ErrorCode::NONE, |client| {
        let result = client.call_any(&request)?.entries.pop();
        Ok(result.map(|result| (result.error_code, result.error_message)))
    })?;
    admin::await_on_all_brokers(client, |client, broker| {
        let quotas = list_at(client, broker)?.remove(entity).unwrap_or_default();
        Ok(changes
            .iter()
            .all(|(key, value)| quotas.get(key) == value.as_ref()))
    });
    Ok(())
}

fn list_at(client: &mut Client, broker: &str) -> Result<BTreeMap<Entity, Quotas>> {
    let response = client.call(broker, &DescribeClientQuotasRequest::default())?;
    let action = "list the quotas";
    Error::check(response.error_code, response.error_message.as_ref(), action)?;
    let entries = response.entries.into_iter().flatten().map(|entry| {
        let (parts, values) = (entry.entity.into_iter(), entry.values.into_iter());
        (
            parts
                .map(|part| (part.entity_type, part.entity_name))
                .collect(),
            values
                .map(|quota| (quota.key, f64::from_bits(quota.value.0)))
                .collect(),
        )
    });
    Ok(entries.collect())
}
