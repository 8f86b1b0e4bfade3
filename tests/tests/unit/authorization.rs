//! The cases of the comparison with Apache Kafka's authorizer, against Trialog alone.

use trialog_core::wire::ApiKey;
use trialog_tests::authorization::{FULL, NONE, Outcome, run, uncovered};
use trialog_tests::broker::target;

/// APIs that need no permission.
const OPEN: [ApiKey; 4] = [
    ApiKey::ApiVersions,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
    ApiKey::DescribeCluster,
];

#[test]
fn every_served_version_has_an_authorization_case() {
    assert_eq!(uncovered(), [], "add a case to tests/src/authorization");
}

#[test]
fn no_rights_are_denied_and_full_rights_are_not() {
    let outcomes = run(target(), &[NONE, FULL], &[]);
    let is_denied = |outcome: &Outcome| outcome.response.contains("AUTHORIZATION_FAILED");
    let wrong = outcomes.iter().filter(|outcome| match outcome.principal {
        FULL => is_denied(outcome),
        _ if OPEN.contains(&outcome.api) => is_denied(outcome),
        // A listing is filtered instead. Every name of the fixture has a prefix.
        _ if outcome.case == "all" && !is_denied(outcome) => ["\"ok-", "\"no-"]
            .iter()
            .any(|prefix| outcome.response.contains(prefix)),
        _ => !is_denied(outcome),
    });
    let wrong = Vec::from_iter(wrong.map(|outcome| format!("{outcome:?}")));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
