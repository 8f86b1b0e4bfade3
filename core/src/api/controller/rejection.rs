//! Explains in the controller's log why a broker's features keep it from registering. The response has only an error code.

use trialog_metadata::Image;
use trialog_wire::BrokerRegistrationRequest;

/// Names the finalized levels outside the broker's ranges, and how to resolve that.
pub(super) fn explain_features(request: &BrokerRegistrationRequest, image: &Image) -> String {
    let (mut missing, mut flags) = (Vec::new(), String::new());
    for (name, level) in &image.features {
        let range = request.features.iter().find(|range| range.name == *name);
        let (min, max) = range.map_or((0, 0), |range| {
            (range.min_supported_version, range.max_supported_version)
        });
        if !(min..=max).contains(level) {
            missing.push(format!("{name}={level} (it supports {min} to {max})"));
        }
        if *level > max {
            flags += &format!(" --feature {name}={max}");
        }
    }
    let advice = match flags.is_empty() {
        true => "Raise these levels with kafka-features.sh upgrade".to_owned(),
        false => format!(
            "Upgrade that broker, or run: kafka-features.sh --bootstrap-server HOST:PORT downgrade{flags}"
        ),
    };
    format!(
        "Broker {} cannot register, because the cluster has finalized {}. {advice}",
        request.broker_id,
        missing.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use trialog_wire::broker_registration_request::Feature;

    use super::*;

    #[test]
    fn the_message_names_the_feature_and_the_command() {
        let mut image = Image::default();
        image.features.insert("metadata.version".into(), 30);
        image.features.insert("transaction.version".into(), 2);
        let feature = Feature {
            name: "metadata.version".into(),
            min_supported_version: 7,
            max_supported_version: 33,
            ..Default::default()
        };
        let request = BrokerRegistrationRequest {
            broker_id: 4,
            features: vec![feature],
            ..Default::default()
        };
        assert_eq!(
            explain_features(&request, &image),
            "Broker 4 cannot register, because the cluster has finalized transaction.version=2 (it supports 0 to 0). Upgrade that broker, or run: kafka-features.sh --bootstrap-server HOST:PORT downgrade --feature transaction.version=0"
        );
    }
}
