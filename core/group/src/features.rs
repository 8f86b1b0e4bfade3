//! The group types that a cluster can switch off.
//!
//! Any broker rejects their requests, before it looks for the coordinator. A client would otherwise
//! retry NOT_COORDINATOR, and learn of the real cause late or never.

use trialog_base::config::Config;
use trialog_metadata::Image;
use trialog_metadata::features::{GROUP_VERSION, STREAMS_VERSION};
use trialog_wire::ErrorCode;

use crate::{Request, Response};

impl Request {
    /// The response to this request if its group type is switched off.
    #[must_use]
    pub fn unsupported(&self, config: &Config, image: &Image) -> Option<Response> {
        let rejection = || self.error_response(ErrorCode::UNSUPPORTED_VERSION);
        let (feature, protocol) = match self {
            Request::Share(_) => return (image.share_version() == 0).then(rejection),
            Request::ConsumerGroupHeartbeat(_) | Request::ConsumerGroupDescribe(_) => {
                (GROUP_VERSION, "consumer")
            }
            Request::StreamsGroupHeartbeat(_) | Request::StreamsGroupDescribe(_) => {
                (STREAMS_VERSION, "streams")
            }
            _ => return None,
        };
        let is_finalized = image.features.get(feature).is_some_and(|level| *level >= 1);
        let protocols = config.group_coordinator_rebalance_protocols();
        if is_finalized && protocols.iter().any(|name| name == protocol) {
            return None;
        }
        let mut response = rejection();
        let message = match &mut response {
            Response::ConsumerGroupHeartbeat(response) => &mut response.error_message,
            Response::ConsumerGroupDescribe(group) => &mut group.error_message,
            Response::StreamsGroupHeartbeat(result) => &mut result.response.error_message,
            Response::StreamsGroupDescribe(group) => &mut group.error_message,
            _ => return Some(response),
        };
        let why = format!(
            "A {protocol} group needs {feature}=1, and {protocol} in group.coordinator.rebalance.protocols."
        );
        *message = Some(why.into());
        Some(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_type_needs_its_feature_and_its_protocol() {
        let config = |protocols| {
            let properties = [("group.coordinator.rebalance.protocols", protocols)];
            Config::single(1, &["/a"], &properties).expect("valid")
        };
        let (all, classic) = (config("classic,consumer,streams"), config("classic"));
        for (request, feature) in [
            (
                Request::ConsumerGroupHeartbeat(Default::default()),
                GROUP_VERSION,
            ),
            (Request::ConsumerGroupDescribe("g".into()), GROUP_VERSION),
            (
                Request::StreamsGroupHeartbeat(Box::default()),
                STREAMS_VERSION,
            ),
            (Request::StreamsGroupDescribe("g".into()), STREAMS_VERSION),
        ] {
            let mut image = Image::default();
            let rejection = format!("{:?}", request.unsupported(&all, &image));
            assert!(rejection.contains("UNSUPPORTED_VERSION") && rejection.contains(feature));
            image.features.insert(feature.into(), 1);
            assert_eq!(request.unsupported(&all, &image), None);
            assert!(request.unsupported(&classic, &image).is_some());
        }
    }
}
