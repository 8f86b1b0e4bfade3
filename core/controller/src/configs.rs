//! AlterConfigs and IncrementalAlterConfigs: changes the properties of topics, brokers, groups and client-metrics subscriptions.
//!
//! The changes of one resource succeed or fail together. A broker validates its own properties before it forwards the request
//! (`api/alter_configs`).

use std::collections::BTreeMap;

use trialog_base::config::replication;
use trialog_base::config::table::Kind;
use trialog_base::config::{Value, units};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_extension::ClusterEntry;
use trialog_metadata::{Resource, features};
use trialog_wire::{ConfigRecord, ErrorCode, MetadataRecord, Str};

use super::changes::{MIN_INSYNC_REPLICAS, UNCLEAN_ELECTION};
use super::creation::weight;
use super::{ApiError, Controller, Outcome, REQUEST_RECORDS_MAX, imports, resources};
use crate::instrumentation::Mutant;

/// The longest value of a property, in bytes.
pub(super) const VALUE_BYTES_MAX: usize = 32_767;
/// The property that lists a broker's directories that get no new replicas.
const CORDONED: &str = "cordoned.log.dirs";

/// An operation of IncrementalAlterConfigs, with Kafka's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Sets the value.
    Set = 0,
    /// Restores the default.
    Delete = 1,
    /// Adds items to a list.
    Append = 2,
    /// Removes items from a list.
    Subtract = 3,
}

impl Operation {
    /// The operation with this id, if there is one.
    #[must_use]
    pub fn from_id(id: i8) -> Option<Operation> {
        let all = [
            Operation::Set,
            Operation::Delete,
            Operation::Append,
            Operation::Subtract,
        ];
        all.into_iter().find(|operation| *operation as i8 == id)
    }

    /// The name that Kafka uses.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Operation::Set => "SET",
            Operation::Delete => "DELETE",
            Operation::Append => "APPEND",
            Operation::Subtract => "SUBTRACT",
        }
    }
}

/// The requested change of one property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The property.
    pub name: Str,
    /// The id of an [`Operation`], not yet validated.
    pub operation: i8,
    /// The value, or the list items. Setting `None` restores the default.
    pub value: Option<Str>,
}

/// The requested changes of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alteration {
    /// The resource to change.
    pub resource: Resource,
    /// If a property appears more than once, its last change counts.
    pub changes: Vec<Change>,
    /// Whether Kafka's properties that are not listed return to their defaults (AlterConfigs).
    pub replaces: bool,
}

/// The new values of the changed properties; `None` restores the default.
type Changed = BTreeMap<String, Option<String>>;

impl Alteration {
    /// The new values that result from applying the changes to the properties `before`.
    ///
    /// # Errors
    /// An operation is unknown, or does not apply to the property's type.
    pub fn changed(&self, before: &BTreeMap<String, String>) -> Result<Changed, ApiError> {
        let mut changed = Changed::new();
        for Change {
            name,
            operation,
            value,
        } in &self.changes
        {
            let unknown = || {
                let why = format!("Unknown operations type {operation}");
                ApiError::new(ErrorCode::INVALID_REQUEST, why)
            };
            let operation = Operation::from_id(*operation).ok_or_else(unknown)?;
            let value = value.as_deref();
            let value = match operation {
                Operation::Set if self.resource.kind == Resource::BROKER => {
                    value.map(|value| units::without_unit(name, value))
                }
                Operation::Set => value.map(str::to_owned),
                Operation::Delete => None,
                Operation::Append | Operation::Subtract => {
                    let before = before.get(name.as_str()).map(String::as_str);
                    let items = self.items(operation, name, before, value.unwrap_or_default())?;
                    Some(items.join(","))
                }
            };
            changed.insert(name.to_string(), value);
        }
        if self.replaces {
            // A client that was written for Kafka replaces the properties that it knows.
            for name in before.keys().filter(|name| !name.starts_with("trialog.")) {
                changed.entry(name.clone()).or_insert(None);
            }
        }
        Ok(changed)
    }

    /// The value of a list property after `items` are appended or subtracted.
    fn items<'a>(
        &self,
        operation: Operation,
        name: &str,
        before: Option<&'a str>,
        items: &'a str,
    ) -> Result<Vec<String>, ApiError> {
        let row = resources::row(self.resource.kind, name);
        let Some(row) = row.filter(|row| row.kind == Kind::List) else {
            let why = format!(
                "Can't {} to key {name} because its type is not LIST.",
                operation.name()
            );
            return Err(ApiError::new(ErrorCode::INVALID_CONFIG, why));
        };
        let before = match before {
            Some(text) => text.to_owned(),
            None => row.default().and_then(Value::text).unwrap_or_default(),
        };
        let parts = |text: &str| -> Vec<String> {
            let parts = text.split(',').map(str::trim_ascii);
            parts
                .filter(|part| !part.is_empty())
                .map(str::to_owned)
                .collect()
        };
        let mut list = parts(&before);
        for item in parts(items) {
            let at = list.iter().position(|existing| *existing == item);
            match (operation, at) {
                (Operation::Subtract, Some(at)) => {
                    list.remove(at);
                }
                (Operation::Subtract, None) | (_, Some(_)) => {}
                (_, None) => list.push(item),
            }
        }
        Ok(list)
    }
}

impl Controller {
    /// Alters each valid resource, and returns an error for each other one. No resource may appear twice. `by_broker` means that the broker
    /// concerned has already validated the request.
    pub fn alter_configs(
        &mut self,
        alterations: &[&Alteration],
        by_broker: bool,
        validate_only: bool,
        mutants: &mut Mutants,
    ) -> Outcome<Vec<Result<(), ApiError>>> {
        let counts = alterations
            .iter()
            .map(|alteration| alteration.changes.len().max(1));
        if counts.sum::<usize>() > REQUEST_RECORDS_MAX {
            return excessive(alterations);
        }
        let mut records: Vec<MetadataRecord> = Vec::new();
        let mut alter = |alteration: &&Alteration| {
            let altered = self.altered(alteration, by_broker, mutants);
            altered.map(|altered| records.extend(altered))
        };
        let response = alterations.iter().map(&mut alter).collect();
        let ended = self.end_eligibility(&records);
        mutate!(mutants, Mutant::KeepElrAtNewMinimum => let ended = Vec::new());
        records.extend(ended);
        if records.iter().map(weight).sum::<usize>() > REQUEST_RECORDS_MAX {
            return excessive(alterations);
        }
        let is_set = |record: &MetadataRecord| matches!(record, MetadataRecord::Config(config) if config.name == UNCLEAN_ELECTION);
        if !validate_only && records.iter().any(is_set) {
            self.elect();
        }
        let records = match validate_only {
            true => Vec::new(),
            false => self.write_because("a property has changed", records),
        };
        Outcome { records, response }
    }

    /// The records that alter one resource.
    fn altered(
        &self,
        alteration: &Alteration,
        by_broker: bool,
        mutants: &mut Mutants,
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        let resource = &alteration.resource;
        let before = self.image.config(resource);
        let mut changed = alteration.changed(before)?;
        if resource.kind != Resource::BROKER {
            changed.retain(|name, value| before.get(name) != value.as_ref());
            // The controller would store its own minimum again.
            if replication::has_lowered_min_isr(before) {
                changed.retain(|name, value| name != MIN_INSYNC_REPLICAS || value.is_some());
            }
        } else if *resource == Resource::all_brokers() {
            keep_controller_state(alteration, before, &mut changed)?;
            // A client of AlterConfigs may send back an import that has ended since.
            let is_import =
                |name: &str| matches!(ClusterEntry::parse(name), Some(ClusterEntry::Import(_)));
            changed.retain(|name, _| !alteration.replaces || !is_import(name));
        }
        let mut after = before.clone();
        for (name, value) in &changed {
            if resource.kind == Resource::BROKER && name == CORDONED {
                self.check_cordoned(before.get(name), value.as_deref(), by_broker)?;
            }
            if resource.kind == Resource::BROKER
                && let Some(value) = value
            {
                imports::check_property(&self.image, resource, name, value, mutants)?;
            }
            self.check_min_isr(resource, name, value.as_ref())?;
            match value {
                Some(value) if value.len() > VALUE_BYTES_MAX => return Err(too_long()),
                Some(value) => after.insert(name.clone(), value.clone()),
                None => after.remove(name),
            };
        }
        resources::check(&self.config, resource, &after)?;
        if resource.kind == Resource::TOPIC {
            trialog_base::config::tiering::check_change(&self.config, before, &after)
                .map_err(|error| ApiError::new(ErrorCode::INVALID_CONFIG, error.message))?;
        }
        self.check_exists(resource)?;
        // A client of AlterConfigs repeats the values that it does not mean to change.
        let origin = changed
            .get(MIN_INSYNC_REPLICAS)
            .filter(|_| *resource == Resource::all_brokers())
            .filter(|value| {
                !alteration.replaces || value.as_ref() != before.get(MIN_INSYNC_REPLICAS)
            })
            .map(|value| Controller::operator_min_isr(value.is_some()));
        // Nothing that outlives the request may hold its frame.
        let resource_name = resource.name.detached();
        let records = changed.into_iter().map(|(name, value)| {
            let record = ConfigRecord {
                resource_type: resource.kind,
                resource_name: resource_name.clone(),
                name: Str::from(name),
                value: value.map(Str::from),
                ..Default::default()
            };
            record.into()
        });
        Ok(records.chain(origin).collect())
    }

    /// The controller does not know a broker's directory paths. Unless the broker has validated the request, it only allows removals from the
    /// list.
    fn check_cordoned(
        &self,
        before: Option<&String>,
        after: Option<&str>,
        by_broker: bool,
    ) -> Result<(), ApiError> {
        let reject = |why: &str| Err(ApiError::new(ErrorCode::INVALID_CONFIG, why));
        if self.image.metadata_version() < features::CORDONED_DIRECTORIES_FROM {
            return reject(
                "The cordoned.log.dirs configuration value cannot be set because it requires metadata.version >= 4.3-IV0",
            );
        }
        let items = |text: &'_ str| -> Vec<String> {
            let items = text.split(',').map(str::trim_ascii);
            items
                .filter(|item| !item.is_empty())
                .map(str::to_owned)
                .collect()
        };
        let before = items(before.map_or("", String::as_str));
        let mut after = items(after.unwrap_or_default()).into_iter();
        if by_broker || after.all(|dir| before.contains(&dir)) {
            return Ok(());
        }
        reject(
            "When updating cordoned.log.dirs via controllers, the new value must be a subset of the current configuration value.",
        )
    }

    fn check_exists(&self, resource: &Resource) -> Result<(), ApiError> {
        let name = &resource.name;
        if resource.kind == Resource::TOPIC && self.image.topics.id(name).is_none() {
            return Err(ApiError::new(
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                format!("The topic '{name}' does not exist."),
            ));
        }
        if resource.kind == Resource::BROKER
            && let Ok(id) = name.parse::<i32>()
            && !self.image.brokers.contains_key(&id)
            && !self.image.controllers.contains_key(&id)
        {
            return Err(ApiError::new(
                ErrorCode::BROKER_ID_NOT_REGISTERED,
                format!("No node with id {id} found."),
            ));
        }
        Ok(())
    }
}

/// Protects the properties that hold the controller's state. Without its property, self-healing
/// would leave its throttles behind. AlterConfigs replaces all properties, so its clients may send
/// back an older value of the state. The property then keeps its current value.
fn keep_controller_state(
    alteration: &Alteration,
    before: &BTreeMap<String, String>,
    changed: &mut Changed,
) -> Result<(), ApiError> {
    let is_state = |name: &str| {
        matches!(
            ClusterEntry::parse(name),
            Some(ClusterEntry::Balance | ClusterEntry::Hidden(_))
        )
    };
    for (name, value) in changed.iter().filter(|(name, _)| is_state(name)) {
        if !alteration.replaces && value.as_ref() != before.get(name) {
            let why = format!("Only the active controller writes {name}.");
            return Err(ApiError::new(ErrorCode::INVALID_CONFIG, why));
        }
    }
    changed.retain(|name, _| !is_state(name));
    Ok(())
}

/// Rejects a request that exceeds one batch, in records or in bytes.
fn excessive(alterations: &[&Alteration]) -> Outcome<Vec<Result<(), ApiError>>> {
    let why = "Unable to perform excessively large batch operation.";
    let error = ApiError::new(ErrorCode::POLICY_VIOLATION, why);
    Outcome {
        records: Vec::new(),
        response: vec![Err(error); alterations.len()],
    }
}

/// The error for a value that does not fit in a record.
pub(super) fn too_long() -> ApiError {
    let why = format!(
        "The configuration value cannot be added because it exceeds the maximum value size of {VALUE_BYTES_MAX} bytes."
    );
    ApiError::new(ErrorCode::INVALID_CONFIG, why)
}
