//! ControllerRegistration and UnregisterController (KIP-919). A registration describes a controller; it does not make it a voter.

use trialog_base::config::Config;
use trialog_metadata::features::{CONTROLLER_REGISTRATION_FROM, CONTROLLER_UNREGISTRATION_FROM};
use trialog_wire::controller_registration_request::{Feature, Listener};
use trialog_wire::register_controller_record::{ControllerEndpoint, ControllerFeature};
use trialog_wire::{
    ControllerRegistrationRequest, ControllerRegistrationResponse, ErrorCode, MetadataRecord,
    RegisterControllerRecord, UnregisterControllerRecord, UnregisterControllerRequest,
    UnregisterControllerResponse,
};

use super::replication::reported_settings;
use super::{ApiError, Controller, Outcome, Registration};

impl Controller {
    /// Registers a standby controller, in place of its previous incarnation.
    pub fn register_controller(
        &mut self,
        request: &ControllerRegistrationRequest,
    ) -> Outcome<ControllerRegistrationResponse> {
        let error = if !self.is_active() {
            ApiError::bare(ErrorCode::NOT_CONTROLLER)
        } else if self.image.metadata_version() < CONTROLLER_REGISTRATION_FROM {
            too_old("registration", CONTROLLER_REGISTRATION_FROM)
        } else {
            return Outcome {
                records: self.write(vec![record(request)]),
                response: ControllerRegistrationResponse {
                    error_message: None,
                    ..Default::default()
                },
            };
        };
        Outcome {
            records: Vec::new(),
            response: ControllerRegistrationResponse {
                error_code: error.code,
                error_message: error.text(),
                ..Default::default()
            },
        }
    }

    /// Removes a registration. A controller that is still running registers again.
    pub fn unregister_controller(
        &mut self,
        request: &UnregisterControllerRequest,
    ) -> Outcome<UnregisterControllerResponse> {
        let controller_id = request.controller_id;
        let error = if controller_id == self.file.node_id() {
            let message = "The active controller cannot be unregistered.";
            ApiError::new(ErrorCode::INVALID_REQUEST, message)
        } else if self.image.metadata_version() < CONTROLLER_UNREGISTRATION_FROM {
            too_old("unregistration", CONTROLLER_UNREGISTRATION_FROM)
        } else if !self.image.controllers.contains_key(&controller_id) {
            let message = format!("Controller {controller_id} is not registered.");
            ApiError::new(ErrorCode::CONTROLLER_ID_NOT_REGISTERED, message)
        } else {
            let record = UnregisterControllerRecord {
                controller_id,
                ..Default::default()
            };
            return Outcome {
                records: self.write(vec![record.into()]),
                response: UnregisterControllerResponse::default(),
            };
        };
        Outcome {
            records: Vec::new(),
            response: UnregisterControllerResponse {
                error_code: error.code,
                error_message: error.text(),
                ..Default::default()
            },
        }
    }
}

impl Registration {
    /// The request with which this node registers as a controller. `file` is its `server.properties`.
    #[must_use]
    pub fn controller_request(&self, file: &Config) -> ControllerRegistrationRequest {
        let listeners = self.controller_listeners.iter().map(|listener| Listener {
            name: listener.name.clone().into(),
            host: listener.host.clone().into(),
            port: listener.port,
            security_protocol: listener.protocol.id(),
            ..Default::default()
        });
        let features = self.features.iter().cloned().chain(reported_settings(file));
        let features = features.map(|(name, min, max)| Feature {
            name,
            min_supported_version: min,
            max_supported_version: max,
            ..Default::default()
        });
        ControllerRegistrationRequest {
            controller_id: self.node_id.0,
            incarnation_id: self.incarnation,
            listeners: listeners.collect(),
            features: features.collect(),
            ..Default::default()
        }
    }
}

pub(super) fn record(request: &ControllerRegistrationRequest) -> MetadataRecord {
    let end_points = request.listeners.iter().map(|listener| ControllerEndpoint {
        name: listener.name.detached(),
        host: listener.host.detached(),
        port: listener.port,
        security_protocol: listener.security_protocol,
        ..Default::default()
    });
    let features = request.features.iter().map(|feature| ControllerFeature {
        name: feature.name.detached(),
        min_supported_version: feature.min_supported_version,
        max_supported_version: feature.max_supported_version,
        ..Default::default()
    });
    let record = RegisterControllerRecord {
        controller_id: request.controller_id,
        incarnation_id: request.incarnation_id,
        end_points: end_points.collect(),
        features: features.collect(),
        ..Default::default()
    };
    record.into()
}

fn too_old(operation: &str, level: i16) -> ApiError {
    let message = format!("Controller {operation} needs metadata.version {level} or higher.");
    ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message)
}
