//! UpdateFeatures: the feature levels that the cluster finalizes (KIP-584, KIP-1022).
//!
//! All levels of a request change, or none. Does not say what a level means.

use std::collections::BTreeMap;

use super::{Controller, Outcome, Refusal};
use crate::ids::NodeId;
use crate::metadata::features::{self, Supported};
use crate::wire::update_features_response::UpdatableFeatureResult;
use crate::wire::{
    ErrorCode, FeatureLevelRecord, MetadataRecord, Str, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};

/// `upgrade_type`: the level may not fall.
const UPGRADE: i8 = 1;
/// It may fall where nothing is lost.
const SAFE_DOWNGRADE: i8 = 2;
/// It may fall at any price.
const UNSAFE_DOWNGRADE: i8 = 3;
/// Up to this version the answer names each feature.
const RESULTS_UP_TO: i16 = 1;

/// What UpdateFeatures needs to know of the quorum.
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
        let updates: BTreeMap<&Str, (i16, i8)> = updates
            .map(|own| (&own.feature, (own.max_version_level, own.upgrade_type)))
            .collect();
        let mut levels = Vec::new();
        let mut asked = updates.iter();
        let metadata_version = asked.find(|(name, _)| **name == features::METADATA_VERSION);
        let metadata_version = metadata_version.map(|(_, (level, _))| *level);
        let metadata_version = metadata_version.unwrap_or(self.image.metadata_version());
        for (name, (level, upgrade_type)) in updates {
            let checked = self.check_level(name, level, upgrade_type, quorum);
            let checked = checked.and_then(|()| check_dependency(name, level, metadata_version));
            if let Err(refusal) = checked {
                let why = refusal.message.unwrap_or_default();
                return Outcome {
                    records: Vec::new(),
                    response: UpdateFeaturesResponse {
                        error_code: refusal.code,
                        error_message: Some(Str::sentence(format!(
                            "The update failed for all features since the following feature had an error: {why}"
                        ))),
                        ..Default::default()
                    },
                };
            }
            if *name == features::ELIGIBLE_LEADER_REPLICAS_VERSION && level > 0 {
                levels.extend(self.one_minimum());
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
        let updated = updated.map(|own| UpdatableFeatureResult {
            feature: own.feature.clone(),
            error_message: Some("NONE".into()),
            ..Default::default()
        });
        let response = UpdateFeaturesResponse {
            results: updated.filter(|_| version <= RESULTS_UP_TO).collect(),
            ..Default::default()
        };
        Outcome { records, response }
    }

    /// What this node must tell of itself that the metadata version `before` had no room for.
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
    ) -> Result<(), Refusal> {
        let refuse = |why: &str| {
            let why = format!("Invalid update version {level} for feature {name}. {why}");
            Err(Refusal::new(ErrorCode::INVALID_UPDATE_VERSION, why))
        };
        if ![UPGRADE, SAFE_DOWNGRADE, UNSAFE_DOWNGRADE].contains(&upgrade_type) {
            return refuse("The controller does not support the given upgrade type.");
        }
        if level < 0 {
            return refuse("A feature version cannot be less than 0.");
        }
        if let Some(why) = self.unsupported(name, level, &quorum.voters) {
            return refuse(&why);
        }
        let now = match name.as_str() {
            features::KRAFT_VERSION => quorum.kraft_version,
            name => self.image.features.get(name).copied().unwrap_or(0),
        };
        if level < now && upgrade_type == UPGRADE {
            return refuse(
                "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe downgrade.",
            );
        }
        if level > now && upgrade_type != UPGRADE {
            return refuse("Can't downgrade to a newer version.");
        }
        match name.as_str() {
            features::KRAFT_VERSION if level < now => {
                refuse("Can't downgrade the version of this feature.")
            }
            features::KRAFT_VERSION if level > now => {
                quorum.upgrade_obstacle.as_deref().map_or(Ok(()), refuse)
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
                Err(Refusal::new(ErrorCode::INVALID_UPDATE_VERSION, why))
            }
            _ => Ok(()),
        }
    }

    /// Who does not support `level` of the feature `name`, if somebody does not.
    fn unsupported(&self, name: &str, level: i16, voters: &[NodeId]) -> Option<String> {
        let reason = |who: String, least: i16, most: i16| match () {
            () if (least..=most).contains(&level) => None,
            () if most == 0 => Some(format!("{who} does not support this feature.")),
            () => Some(format!("{who} only supports versions {least}-{most}")),
        };
        let own = features::SUPPORTED.iter().find(|own| own.name == name);
        let (least, most) = own.map_or((0, 0), |Supported { min, max, .. }| (*min, *max));
        let me = format!("Local controller {}", self.file.node_id());
        let brokers = self.image.brokers.values().map(|broker| {
            let mut features = broker.features.iter();
            let own = features.find(|own| own.name == name);
            let (least, most) = own.map_or((0, 0), |own| {
                (own.min_supported_version, own.max_supported_version)
            });
            (format!("Broker {}", broker.broker_id), least, most)
        });
        let is_remote = |id: i32| id != self.file.node_id();
        let controllers = self.image.controllers.values();
        let controllers = controllers.filter(|controller| is_remote(controller.controller_id));
        let controllers = controllers.map(|controller| {
            let range = controller.features.iter().find(|range| range.name == name);
            let (least, most) = range.map_or((0, 0), |range| {
                (range.min_supported_version, range.max_supported_version)
            });
            (
                format!("Controller {}", controller.controller_id),
                least,
                most,
            )
        });
        let can_register = self.image.metadata_version() >= features::CONTROLLER_REGISTRATION_FROM;
        let unregistered = voters.iter().find(|id| {
            can_register && is_remote(id.0) && !self.image.controllers.contains_key(&id.0)
        });
        std::iter::once((me, least, most))
            .chain(brokers)
            .chain(controllers)
            .find_map(|(who, least, most)| reason(who, least, most))
            .or_else(|| {
                unregistered.map(|id| {
                    format!("controller {id} has not registered, and may not support this feature")
                })
            })
    }
}

/// Does `metadata_version` have room for what a feature says at `level`?
fn check_dependency(name: &Str, level: i16, metadata_version: i16) -> Result<(), Refusal> {
    let needed = features::needed_metadata_version(name, level);
    if name == features::METADATA_VERSION || metadata_version >= needed {
        return Ok(());
    }
    let why = format!(
        "Invalid update version {level} for feature {name}. {name} could not be set to {level} because it depends on metadata.version level {needed}"
    );
    Err(Refusal::new(ErrorCode::INVALID_UPDATE_VERSION, why))
}
