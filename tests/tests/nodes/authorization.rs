//! The cases of the comparison with Apache Kafka's authorizer, against Trialog alone.

use std::collections::BTreeSet;

use trialog_tests::authorization::{FULL, Listener, NONE, run, uncovered};
use trialog_tests::broker::target;
use trialog_wire::wire::ApiKey;

#[test]
fn every_served_version_has_an_authorization_case() {
    assert_eq!(uncovered(), [], "add a case to tests/src/authorization");
}

#[test]
fn no_rights_are_denied_and_full_rights_are_not() {
    let (mut sent, mut protected) = (BTreeSet::new(), BTreeSet::new());
    for outcome in run(target(), &[NONE, FULL], &[]) {
        let is_denied = outcome.response.contains("AUTHORIZATION_FAILED");
        if outcome.principal == FULL {
            assert!(!is_denied, "{outcome:?}");
            continue;
        }
        // A listing is filtered instead of denied. Every name of the fixture has one of these prefixes.
        let is_listing = outcome.case == "all";
        let has_names = ["\"ok-", "\"no-"]
            .iter()
            .any(|prefix| outcome.response.contains(prefix));
        assert!(!(is_listing && has_names), "{outcome:?}");
        sent.insert((outcome.listener, outcome.api));
        if is_denied || is_listing {
            protected.insert((outcome.listener, outcome.api));
        }
    }
    let everywhere = [
        ApiKey::ApiVersions,
        ApiKey::SaslHandshake,
        ApiKey::SaslAuthenticate,
        ApiKey::RenewDelegationToken,
        ApiKey::ExpireDelegationToken,
    ];
    let open = [Listener::Broker, Listener::Controller]
        .into_iter()
        .flat_map(|listener| everywhere.map(|api| (listener, api)));
    let open = BTreeSet::from_iter(open.chain([(Listener::Broker, ApiKey::DescribeCluster)]));
    assert_eq!(&sent - &protected, open);
}
