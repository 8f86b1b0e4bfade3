//! UpdateFeatures: the feature levels that the cluster finalizes (KIP-584, KIP-1022).
//!
//! The updates of a request succeed or fail together. The meaning of each level is in `metadata/features`.

use std::collections::BTreeMap;

use trialog_base::collect::map_of;
use trialog_metadata::features::{self, Supported};
use trialog_wire::ids::NodeId;
use trialog_wire::update_features_response::UpdatableFeatureResult;
use trialog_wire::{
    ErrorCode, FeatureLevelRecord, MetadataRecord, Str, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};

use super::{ApiError, Controller, Outcome};

/// The `upgrade_type` that allows no downgrade.
const UPGRADE: i8 = 1;
/// Allows a downgrade that loses no metadata.
const SAFE_DOWNGRADE: i8 = 2;
/// Allows a downgrade that may lose metadata.
const UNSAFE_DOWNGRADE: i8 = 3;
/// Up to this version the response has a result for each feature.
const RESULTS_UP_TO: i16 = 1;

/// The quorum's state that UpdateFeatures depends on.
#[derive(Clone, Debug, Default)]
pub struct QuorumFeatures {
    /// The current `kraft.version`.
    pub kraft_version: i16,
    /// Each of them must support a new level.
    pub voters: Vec<NodeId>,
    /// Why `kraft.version` cannot rise now, if it cannot.
    pub upgrade_obstacle: Option<String>,
}

impl Controller {
    /// Finalizes the requested levels. It only validates a change of `kraft.version`, which the caller passes to the quorum.
    pub fn update_features(
        &mut self,
        request: &UpdateFeaturesRequest,
        version: i16,
        quorum: &QuorumFeatures,
    ) -> Outcome<UpdateFeaturesResponse> {
        let updates = request.feature_updates.iter();
        let updates: BTreeMap<&Str, (i16, i8)> = map_of(updates.map(|update| {
            (
                &update.feature,
                (update.max_version_level, update.upgrade_type),
            )
        }));
        let mut levels = Vec::new();
        let mut requested = updates.iter();
        let metadata_version = requested.find(|(name, _)| **name == features::METADATA_VERSION);
        let metadata_version = metadata_version.map(|(_, (level, _))| *level);
        let metadata_version = metadata_version.unwrap_or(self.image.metadata_version());
        for (name, (level, upgrade_type)) in updates {
            let checked = self.check_level(name, level, upgrade_type, quorum);
            let checked = checked.and_then(|()| check_dependency(name, level, metadata_version));
            if let Err(error) = checked {
                let why = error.message.unwrap_or_default();
                return Outcome {
                    records: Vec::new(),
                    response: UpdateFeaturesResponse {
                        error_code: error.code,
                        error_message: Some(Str::sentence(format!(
                            "The update failed for all features since the following feature had an error: {why}"
                        ))),
                        ..Default::default()
                    },
                };
            }
            if *name == features::ELIGIBLE_LEADER_REPLICAS_VERSION && level > 0 {
                levels.extend(self.unify_min_isr());
            }
            if name != features::KRAFT_VERSION {
                let record = FeatureLevelRecord {
                    name: name.detached(),
                    feature_level: level,
                    ..Default::default()
                };
                levels.push(record.into());
            }
        }
        let mut records = Vec::new();
        if !request.validate_only {
            let before = self.image.metadata_version();
            records = self.write(levels);
            let registrations = self.registrations_since(before);
            records.extend(self.write(registrations));
        }
        let updated = request.feature_updates.iter();
        let updated = updated.map(|update| UpdatableFeatureResult {
            feature: update.feature.clone(),
            error_message: Some("NONE".into()),
            ..Default::default()
        });
        let response = UpdateFeaturesResponse {
            results: updated.filter(|_| version <= RESULTS_UP_TO).collect(),
            ..Default::default()
        };
        Outcome { records, response }
    }

    /// The records that add the parts of this node's registrations that the metadata version `before` could not hold.
    fn registrations_since(&self, before: i16) -> Vec<MetadataRecord> {
        let Some(me) = &self.me else {
            return Vec::new();
        };
        let now = self.image.metadata_version();
        let new = |from: i16| before < from && from <= now;
        let mut records = Vec::new();
        if new(features::CONTROLLER_REGISTRATION_FROM) {
            records.extend(self.controller_registration(me));
        }
        if new(features::DIRECTORIES_FROM)
            && let Some(broker) = self.image.brokers.get(&me.node_id.0)
        {
            let mut broker = broker.clone();
            broker.log_dirs.clone_from(&me.log_dirs);
            records.push(broker.into());
        }
        records
    }

    fn check_level(
        &self,
        name: &Str,
        level: i16,
        upgrade_type: i8,
        quorum: &QuorumFeatures,
    ) -> Result<(), ApiError> {
        let reject = |why: &str| {
            let why = format!("Invalid update version {level} for feature {name}. {why}");
            Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, why))
        };
        if ![UPGRADE, SAFE_DOWNGRADE, UNSAFE_DOWNGRADE].contains(&upgrade_type) {
            return reject("The controller does not support the given upgrade type.");
        }
        if level < 0 {
            return reject("A feature version cannot be less than 0.");
        }
        if let Some(why) = self.unsupported(name, level, &quorum.voters) {
            return reject(&why);
        }
        let now = match name.as_str() {
            features::KRAFT_VERSION => quorum.kraft_version,
            name => self.image.features.get(name).copied().unwrap_or(0),
        };
        if level < now && upgrade_type == UPGRADE {
            return reject(
                "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe downgrade.",
            );
        }
        if level > now && upgrade_type != UPGRADE {
            return reject("Can't downgrade to a newer version.");
        }
        match name.as_str() {
            features::KRAFT_VERSION if level < now => {
                reject("Can't downgrade the version of this feature.")
            }
            features::KRAFT_VERSION if level > now => {
                quorum.upgrade_obstacle.as_deref().map_or(Ok(()), reject)
            }
            features::METADATA_VERSION if level < now && features::metadata_changed(level, now) => {
                let why = match upgrade_type {
                    UNSAFE_DOWNGRADE => {
                        "Unsafe metadata downgrade is not supported in this version."
                    }
                    _ => {
                        "Refusing to perform the requested downgrade because it might delete metadata information."
                    }
                };
                let why =
                    format!("Unsupported metadata.version downgrade from {now} to {level}. {why}");
                Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, why))
            }
            _ => Ok(()),
        }
    }

    /// A message that names the first node that does not support `level` of the feature `name`, if there is one.
    fn unsupported(&self, name: &str, level: i16, voters: &[NodeId]) -> Option<String> {
        let reason = |node: String, min: i16, max: i16| match () {
            () if (min..=max).contains(&level) => None,
            () if max == 0 => Some(format!("{node} does not support this feature.")),
            () => Some(format!("{node} only supports versions {min}-{max}")),
        };
        let range = features::SUPPORTED.iter().find(|range| range.name == name);
        let (min, max) = range.map_or((0, 0), |Supported { min, max, .. }| (*min, *max));
        let me = format!("Local controller {}", self.file.node_id());
        let brokers = self.image.brokers.values().map(|broker| {
            let mut features = broker.features.iter();
            let range = features.find(|range| range.name == name);
            let (min, max) = range.map_or((0, 0), |range| {
                (range.min_supported_version, range.max_supported_version)
            });
            (format!("Broker {}", broker.broker_id), min, max)
        });
        let is_remote = |id: i32| id != self.file.node_id();
        let controllers = self.image.controllers.values();
        let controllers = controllers.filter(|controller| is_remote(controller.controller_id));
        let controllers = controllers.map(|controller| {
            let range = controller.features.iter().find(|range| range.name == name);
            let (min, max) = range.map_or((0, 0), |range| {
                (range.min_supported_version, range.max_supported_version)
            });
            (format!("Controller {}", controller.controller_id), min, max)
        });
        let can_register = self.image.metadata_version() >= features::CONTROLLER_REGISTRATION_FROM;
        let unregistered = voters.iter().find(|id| {
            can_register && is_remote(id.0) && !self.image.controllers.contains_key(&id.0)
        });
        std::iter::once((me, min, max))
            .chain(brokers)
            .chain(controllers)
            .find_map(|(node, min, max)| reason(node, min, max))
            .or_else(|| {
                unregistered.map(|id| {
                    format!("controller {id} has not registered, and may not support this feature")
                })
            })
    }
}

/// Checks that `metadata_version` is high enough for `level` of the feature `name`.
fn check_dependency(name: &Str, level: i16, metadata_version: i16) -> Result<(), ApiError> {
    let needed = features::needed_metadata_version(name, level);
    if name == features::METADATA_VERSION || metadata_version >= needed {
        return Ok(());
    }
    let why = format!(
        "Invalid update version {level} for feature {name}. {name} could not be set to {level} because it depends on metadata.version level {needed}"
    );
    Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, why))
}
