//! AlterClientQuotas (KIP-546), and the rejection of topic changes above `controller_mutation_rate` (KIP-599).

use std::collections::BTreeMap;

use trialog_base::config::quotas::QuotaKind;
use trialog_metadata::quotas::{self, CLIENT_ID, IP, QuotaEntity, USER};
use trialog_quota::MutationBudget;
use trialog_wire::alter_client_quotas_request::OpData;
use trialog_wire::alter_client_quotas_response::{EntityData, EntryData};
use trialog_wire::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, ErrorCode, MetadataRecord,
};

use super::{ApiError, Controller, Outcome, REQUEST_RECORDS_MAX};

/// A value that exceeds an integer by at most this much counts as an integer.
const FRACTION_MAX: f64 = 1e-6;

impl Controller {
    /// Sets and removes quotas. The changes of one entity succeed or fail together.
    pub fn alter_client_quotas(
        &mut self,
        request: &AlterClientQuotasRequest,
    ) -> Outcome<AlterClientQuotasResponse> {
        let mut changes = BTreeMap::new();
        for entry in &request.entries {
            let parts = entry.entity.iter();
            let entity = quotas::entity(parts.map(|part| (&part.entity_type, &part.entity_name)));
            // Kafka reports the same error, but applies the first entry. Here an error means that nothing changed.
            let change = match changes.contains_key(&entity) {
                true => Err(invalid("The entity appears more than once.")),
                false => self.quota_records(&entity, &entry.ops),
            };
            changes.insert(entity, change);
        }
        if changes.values().flatten().flatten().count() > REQUEST_RECORDS_MAX {
            let why = "Unable to perform excessively large batch operation.";
            for change in changes.values_mut() {
                *change = Err(ApiError::new(ErrorCode::POLICY_VIOLATION, why));
            }
        }
        let results = changes.iter();
        let response = AlterClientQuotasResponse {
            entries: results
                .map(|(entity, change)| result(entity, change.as_ref().err()))
                .collect(),
            ..Default::default()
        };
        let records = match request.validate_only {
            true => Vec::new(),
            false => self.write(changes.into_values().flatten().flatten().collect()),
        };
        Outcome { records, response }
    }

    /// The records of those operations that change a value.
    fn quota_records(
        &self,
        entity: &QuotaEntity,
        operations: &[OpData],
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        let mut values = BTreeMap::new();
        for operation in operations {
            let (key, value) = (
                &operation.key,
                (!operation.remove).then_some(operation.value),
            );
            if values.insert(key, value).is_some() {
                return Err(invalid(format!("Duplicate quota key {key}")));
            }
        }
        let is_ip = check_entity(entity)?;
        // Apache Kafka may have written a quota for a host name, and it must be possible to remove that.
        let mut existing = self.image.quotas.range((entity.clone(), "".into())..);
        let exists = existing
            .next()
            .is_some_and(|((other, _), _)| other == entity);
        if let Some(name) = quotas::host_name(entity)
            && (!exists || values.values().any(Option::is_some))
        {
            let why = format!("{name} is not an IP address. Host names are not resolved.");
            return Err(invalid(why));
        }
        let mut records = Vec::new();
        for (key, value) in values {
            if let Some(value) = value {
                check_value(is_ip, key, f64::from_bits(value.0))?;
            }
            let key = key.detached();
            if self.image.quotas.get(&(entity.clone(), key.clone())) != value.as_ref() {
                records.push(quotas::record(entity, &key, value).into());
            }
        }
        Ok(records)
    }
}

/// Charges the creation or deletion of one topic's `partitions`.
pub(super) fn spend(budget: &mut MutationBudget, partitions: usize) -> Result<(), ApiError> {
    match budget.spend(partitions) {
        true => Ok(()),
        false => Err(ApiError::new(
            ErrorCode::THROTTLING_QUOTA_EXCEEDED,
            "The client has exceeded its controller_mutation_rate.",
        )),
    }
}

/// Returns whether the entity is an address.
fn check_entity(entity: &QuotaEntity) -> Result<bool, ApiError> {
    for (kind, name) in entity {
        if ![USER, CLIENT_ID, IP].contains(&kind.as_str()) {
            return Err(invalid(format!("Unknown quota entity type {kind}")));
        }
        if name.as_deref() == Some("") {
            return Err(invalid(format!("The {kind} of a quota cannot be empty.")));
        }
    }
    match (entity.len(), entity.iter().any(|(kind, _)| *kind == IP)) {
        (0, _) => Err(invalid("The quota entity is empty.")),
        (2.., true) => Err(invalid(
            "An ip entity cannot be combined with a user or a client-id.",
        )),
        (_, is_ip) => Ok(is_ip),
    }
}

fn check_value(is_ip: bool, key: &str, value: f64) -> Result<(), ApiError> {
    let kind = QuotaKind::from_key(key).filter(|kind| is_ip == (*kind == QuotaKind::Connection));
    let integer_max = match kind {
        None => return Err(invalid(format!("Invalid configuration key {key}"))),
        Some(QuotaKind::Produce | QuotaKind::Fetch) => Some(i64::MAX as f64),
        Some(QuotaKind::Connection) => Some(f64::from(i32::MAX)),
        Some(QuotaKind::Request | QuotaKind::Mutation) => None,
    };
    match integer_max {
        _ if !value.is_finite() || value <= 0.0 => {
            Err(invalid(format!("{key} must be a finite number above 0.")))
        }
        Some(max) if value > max => Err(invalid(format!("{key} must be at most {max}."))),
        Some(_) if value.fract() > FRACTION_MAX => {
            Err(invalid(format!("{key} must be a whole number.")))
        }
        _ => Ok(()),
    }
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, message)
}

fn result(entity: &QuotaEntity, error: Option<&ApiError>) -> EntryData {
    let parts = entity.iter().map(|(kind, name)| EntityData {
        entity_type: kind.clone(),
        entity_name: name.clone(),
        ..Default::default()
    });
    EntryData {
        error_code: error.map_or(ErrorCode::NONE, |error| error.code),
        error_message: error.and_then(ApiError::text),
        entity: parts.collect(),
        ..Default::default()
    }
}
