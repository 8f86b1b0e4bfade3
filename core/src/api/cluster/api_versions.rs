//! ApiVersions: the APIs of a listener and the feature levels (KIP-35, KIP-511, KIP-584). It also detects a client that has reached
//! another node than it intended (KIP-1242).

use std::ops::RangeInclusive;

use trialog_base::peer::Versions;
use trialog_metadata::features;
use trialog_wire::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use trialog_wire::{ApiKey, ApiVersionsRequest, ApiVersionsResponse, ErrorCode, Str};

use super::metadata::View;

/// The first version with the client's software name.
const SOFTWARE_FROM: i16 = 3;
/// The first version whose clients accept a minimum feature level of 0 (KAFKA-17492).
const LEVEL_ZERO_FROM: i16 = 4;
/// The first version that may name the intended cluster and node.
const ADDRESSEE_FROM: i16 = 5;
/// The node id of a request that names no node.
const NO_NODE: i32 = -1;

/// The versions of `api` that are served: all but those that Kafka has in development.
#[must_use]
pub fn served_versions(api: ApiKey) -> RangeInclusive<i16> {
    *api.versions().start()..=api.latest_stable_version()
}

/// Handles a request of a supported version. `served` lists the APIs of the listener, and `controller` is true for a controller listener.
#[must_use]
pub fn handle(
    request: &ApiVersionsRequest,
    version: i16,
    controller: bool,
    view: View<'_>,
    kraft_version: i16,
    served: &[ApiKey],
) -> ApiVersionsResponse {
    if let Some(error_code) = request_error(request, version, controller, view) {
        return ApiVersionsResponse {
            error_code,
            ..Default::default()
        };
    }
    let image = view.image;
    let supported = features::SUPPORTED
        .iter()
        .filter(|feature| feature.min > 0 || version >= LEVEL_ZERO_FROM);
    let kraft =
        (kraft_version > 0).then(|| (Str::from_static(features::KRAFT_VERSION), kraft_version));
    let finalized = image
        .features
        .iter()
        .map(|(name, level)| (name.clone(), *level))
        .chain(kraft);
    ApiVersionsResponse {
        api_keys: served.iter().map(|api| advertised(*api)).collect(),
        supported_features: supported
            .map(|feature| SupportedFeatureKey {
                name: feature.name.into(),
                min_version: feature.min,
                max_version: feature.max,
                ..Default::default()
            })
            .collect(),
        finalized_features_epoch: image.offset.0,
        finalized_features: finalized
            .map(|(name, level)| FinalizedFeatureKey {
                name,
                max_version_level: level,
                min_version_level: level,
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    }
}

/// Narrows the forwarded APIs to the versions of the active `controller`, which decodes their requests (KIP-590).
pub(crate) fn limit_to_controller(
    response: &mut ApiVersionsResponse,
    controller: &Versions,
    is_forwarded: fn(i16) -> bool,
) {
    response.api_keys.retain_mut(|api| {
        if !is_forwarded(api.api_key) {
            return true;
        }
        let Some((min, max)) = controller.get(&api.api_key) else {
            return false;
        };
        api.min_version = api.min_version.max(*min);
        api.max_version = api.max_version.min(*max);
        api.min_version <= api.max_version
    });
}

/// The error for an invalid or misdirected request.
fn request_error(
    request: &ApiVersionsRequest,
    version: i16,
    controller: bool,
    view: View<'_>,
) -> Option<ErrorCode> {
    let named = |text: &Str| is_software_name(text);
    if version >= SOFTWARE_FROM
        && !(named(&request.client_software_name) && named(&request.client_software_version))
    {
        return Some(ErrorCode::INVALID_REQUEST);
    }
    if version < ADDRESSEE_FROM {
        return None;
    }
    match (request.cluster_id.as_deref(), request.node_id) {
        (None, NO_NODE) => None,
        (None, _) | (Some(_), NO_NODE) => Some(ErrorCode::INVALID_REQUEST),
        // As in Kafka, a controller does not check the intended node.
        (Some(cluster), node) => {
            let reached = controller || (cluster == view.cluster_id && node == view.node.0);
            (!reached).then_some(ErrorCode::REBOOTSTRAP_REQUIRED)
        }
    }
}

/// The response to an unsupported version. It lists the versions of ApiVersions, so that a newer client can retry.
#[must_use]
pub fn unsupported_version() -> ApiVersionsResponse {
    ApiVersionsResponse {
        error_code: ErrorCode::UNSUPPORTED_VERSION,
        api_keys: vec![advertised(ApiKey::ApiVersions)],
        ..Default::default()
    }
}

fn advertised(api: ApiKey) -> ApiVersion {
    let versions = served_versions(api);
    ApiVersion {
        api_key: api.code(),
        // librdkafka takes a broker without Produce 0 for one without compression (KAFKA-18659).
        min_version: if api == ApiKey::Produce {
            0
        } else {
            *versions.start()
        },
        max_version: *versions.end(),
        ..Default::default()
    }
}

/// Letters, digits, `-` and `.`, a letter or digit at both ends.
fn is_software_name(text: &str) -> bool {
    let bytes = text.as_bytes();
    let end = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    end(bytes.first())
        && end(bytes.last())
        && bytes
            .iter()
            .all(|b| b.is_ascii_alphanumeric() || b"-.".contains(b))
}

#[cfg(test)]
mod tests {
    use trialog_base::config::Config;
    use trialog_metadata::Image;
    use trialog_partition::Partitions;
    use trialog_wire::ids::NodeId;

    use super::*;

    const SERVED: [ApiKey; 3] = [ApiKey::Produce, ApiKey::ApiVersions, ApiKey::InitProducerId];

    fn request(name: &'static str) -> ApiVersionsRequest {
        ApiVersionsRequest {
            client_software_name: name.into(),
            client_software_version: "1.0-x".into(),
            ..Default::default()
        }
    }

    /// Sends a request to node 9 of cluster `c`.
    fn call(
        request: &ApiVersionsRequest,
        version: i16,
        controller: bool,
        (image, kraft_version): (&Image, i16),
    ) -> ApiVersionsResponse {
        let view = View {
            image,
            config: &Config::single(9, &["/a"], &[]).expect("valid"),
            cluster_id: "c",
            access: trialog_base::acl::Access::UNRESTRICTED,
            listener: "PLAINTEXT",
            node: NodeId(9),
            partitions: &Partitions::default(),
        };
        handle(request, version, controller, view, kraft_version, &SERVED)
    }

    #[test]
    fn what_is_served_is_advertised_and_nothing_else() {
        let mut image = Image::default();
        image.features.insert(features::METADATA_VERSION.into(), 30);
        let response = call(&request("a-b.c"), 3, false, (&image, 1));
        let keys: Vec<_> = response.api_keys.iter().map(|key| key.api_key).collect();
        let served: Vec<_> = SERVED.iter().map(|api| api.code()).collect();
        assert_eq!(keys, served);
        let range = |api: ApiKey| {
            let key = response.api_keys.iter().find(|k| k.api_key == api.code());
            key.map(|key| (key.min_version, key.max_version))
        };
        assert_eq!(range(ApiKey::Produce), Some((0, 13)), "from 0");
        assert_eq!(
            range(ApiKey::InitProducerId),
            Some((0, 5)),
            "6 is in development"
        );
        assert_eq!(range(ApiKey::ApiVersions), Some((0, 5)));
        let levels = |response: &ApiVersionsResponse| {
            response
                .supported_features
                .iter()
                .map(|f| (f.name.to_string(), f.min_version, f.max_version))
                .collect::<Vec<_>>()
        };
        assert_eq!(levels(&response), [("metadata.version".to_owned(), 7, 33)]);
        let finalized: Vec<_> = response
            .finalized_features
            .iter()
            .map(|f| (f.name.as_str(), f.max_version_level))
            .collect();
        assert_eq!(finalized, [("metadata.version", 30), ("kraft.version", 1)]);
        assert_eq!(
            levels(&call(&request("a"), 4, false, (&image, 0))).len(),
            7,
            "level 0 can be read from version 4 on"
        );
    }

    #[test]
    fn forwarded_apis_have_the_versions_of_the_controller() {
        let apis = [
            ApiKey::Produce,
            ApiKey::CreateTopics,
            ApiKey::DeleteTopics,
            ApiKey::CreateAcls,
        ];
        let mut response = ApiVersionsResponse {
            api_keys: apis.map(advertised).to_vec(),
            ..Default::default()
        };
        let controller = Versions::from([
            (ApiKey::CreateTopics.code(), (0, 5)),
            (ApiKey::DeleteTopics.code(), (0, 0)),
        ]);
        limit_to_controller(&mut response, &controller, |key| {
            key != ApiKey::Produce.code()
        });
        let ranges = response
            .api_keys
            .iter()
            .map(|api| (api.api_key, api.min_version, api.max_version));
        assert_eq!(Vec::from_iter(ranges), [(0, 0, 13), (19, 2, 5)]);
    }

    #[test]
    fn the_software_name_is_validated_from_version_3() {
        let code = |name, version| {
            let image = Image::default();
            call(&request(name), version, false, (&image, 0)).error_code
        };
        for name in ["", "-a", "a-", "a b", "ü", "a_b"] {
            assert_eq!(code(name, 3), ErrorCode::INVALID_REQUEST, "{name}");
            assert_eq!(code(name, 2), ErrorCode::NONE, "{name}");
        }
        assert_eq!(code("librdkafka", 3), ErrorCode::NONE);
        let newer = unsupported_version();
        assert_eq!(
            (
                newer.error_code,
                newer.api_keys.len(),
                newer.api_keys[0].max_version
            ),
            (ErrorCode::UNSUPPORTED_VERSION, 1, 5)
        );
    }

    #[test]
    fn a_misdirected_client_must_bootstrap_again() {
        let code = |cluster: Option<&'static str>, node_id, controller| {
            let request = ApiVersionsRequest {
                cluster_id: cluster.map(Into::into),
                node_id,
                ..request("a")
            };
            let image = Image::default();
            let response = call(&request, 5, controller, (&image, 0));
            assert_eq!(
                response.api_keys.is_empty(),
                response.error_code != ErrorCode::NONE
            );
            response.error_code
        };
        for controller in [false, true] {
            assert_eq!(code(None, -1, controller), ErrorCode::NONE);
            assert_eq!(code(Some("c"), 9, controller), ErrorCode::NONE);
            assert_eq!(code(Some("c"), -1, controller), ErrorCode::INVALID_REQUEST);
            assert_eq!(code(None, 9, controller), ErrorCode::INVALID_REQUEST);
        }
        for (cluster, node) in [("c", 8), ("d", 9), ("", 9)] {
            assert_eq!(
                code(Some(cluster), node, false),
                ErrorCode::REBOOTSTRAP_REQUIRED
            );
            assert_eq!(code(Some(cluster), node, true), ErrorCode::NONE);
        }
    }
}
