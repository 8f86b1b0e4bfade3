//! The documented differences from Apache Kafka 4.4.0. None of them grants or denies anything else than Kafka does.

use trialog_wire::wire::ApiKey;

use super::{Listener, NO_RESPONSE, Outcome};

pub fn is_known_difference(kafka: &Outcome, ours: &Outcome) -> bool {
    let has_failed = kafka.response.contains("UNKNOWN_SERVER_ERROR");
    let is_invalid = ours.response.contains("INVALID_REQUEST");
    match ours.api {
        // Kafka cannot parse the code UNKNOWN, and throws on ANY and MATCH in a binding. Trialog rejects that entry alone.
        ApiKey::CreateAcls => (has_failed || kafka.response == NO_RESPONSE) && is_invalid,
        ApiKey::DeleteAcls => kafka.response == NO_RESPONSE && is_invalid,
        ApiKey::DescribeAcls => {
            kafka.response == NO_RESPONSE && ours.response == "{error_code: NONE, resources: []}"
        }
        // Kafka's controller advertises these APIs, but has no handler for them.
        ApiKey::DescribeUserScramCredentials | ApiKey::DescribeDelegationToken => {
            ours.listener == Listener::Controller && has_failed
        }
        // Kafka's controller stores a broker property unchecked. Trialog's checks it as a broker does.
        ApiKey::IncrementalAlterConfigs => {
            ours.listener == Listener::Controller
                && ours.case == "type 4, invalid value"
                && ours.response.replace("INVALID_REQUEST", "NONE") == kafka.response
        }
        // Kafka reveals the id of a denied topic.
        ApiKey::AlterShareGroupOffsets => {
            ours.response.contains("TOPIC_AUTHORIZATION_FAILED")
                && ours.response.replace("topic_id: unset", "topic_id: set") == kafka.response
        }
        _ => false,
    }
}
