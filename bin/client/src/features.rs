//! Reads and changes the feature levels of a cluster (KIP-584, KIP-778).

use std::collections::BTreeMap;

use trialog_wire::wire::update_features_request::FeatureUpdateKey;
use trialog_wire::wire::{ApiVersionsRequest, Str, UpdateFeaturesRequest};

use super::admin;
use super::cluster::Client;
use super::error::{Error, Result};

/// A level for each feature.
pub type Levels = BTreeMap<Str, i16>;

/// The features as one broker reports them.
pub struct Features {
    /// The cluster's levels. A missing feature has level 0.
    pub finalized: Levels,
    /// The lowest and highest level that the broker implements.
    pub supported: BTreeMap<Str, (i16, i16)>,
}

impl Features {
    /// The cluster's level of a feature.
    pub fn level(&self, name: &Str) -> i16 {
        self.finalized.get(name).copied().unwrap_or(0)
    }
}

/// The `upgrade_type` of UpdateFeatures.
#[derive(Clone, Copy)]
#[allow(missing_docs)]
pub enum Direction {
    Upgrade = 1,
    /// The controller rejects a downgrade that would lose metadata.
    Downgrade = 2,
}

/// The features according to any broker. Does not retry.
pub fn describe(client: &mut Client) -> Result<Features> {
    let broker = client.any_broker()?;
    describe_at(client, &broker)
}

/// Sets `levels`, and waits until every live broker has them. Retries.
pub fn update(
    client: &mut Client,
    levels: &Levels,
    direction: Direction,
    validate_only: bool,
) -> Result<()> {
    let updates = levels.iter().map(|(name, level)| FeatureUpdateKey {
        feature: name.clone(),
        max_version_level: *level,
        upgrade_type: direction as i8,
        ..Default::default()
    });
    let request = UpdateFeaturesRequest {
        timeout_ms: client.broker_timeout_ms(),
        feature_updates: updates.collect(),
        validate_only,
        ..Default::default()
    };
    client.retry(|client| {
        let response = client.call_any(&request)?;
        let action = "change the feature levels";
        Error::check(response.error_code, response.error_message.as_ref(), action)?;
        // Before version 2, each feature has its own result.
        response.results.iter().try_for_each(|result| {
            let action = format_args!("change {}", result.feature);
            Error::check(result.error_code, result.error_message.as_ref(), action)
        })
    })?;
    if !validate_only {
        admin::await_on_all_brokers(client, |client, broker| {
            let features = describe_at(client, broker)?;
            Ok(levels
                .iter()
                .all(|(name, level)| features.level(name) == *level))
        });
    }
    Ok(())
}

fn describe_at(client: &mut Client, broker: &str) -> Result<Features> {
    let request = ApiVersionsRequest {
        client_software_name: "trialog".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    };
    let response = client.call(broker, &request)?;
    Error::check(response.error_code, None, "read the feature levels")?;
    let finalized = response.finalized_features.into_iter();
    let supported = response.supported_features.into_iter();
    Ok(Features {
        finalized: finalized
            .map(|feature| (feature.name, feature.max_version_level))
            .collect(),
        supported: supported
            .map(|feature| (feature.name, (feature.min_version, feature.max_version)))
            .collect(),
    })
}
