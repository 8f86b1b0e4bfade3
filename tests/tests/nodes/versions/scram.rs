//! The admin APIs for SCRAM credentials.

use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};
use trialog_tests::wait::until;

use super::{Caller, text};

pub fn credentials(caller: &mut Caller) {
    let upsert = |user, mechanism, iterations| {
        ScramCredentialUpsertion::default()
            .with_name(text(user))
            .with_mechanism(mechanism)
            .with_iterations(iterations)
            .with_salt(vec![1; 16].into())
            .with_salted_password(vec![2; 32].into())
    };
    let missing = ScramCredentialDeletion::default()
        .with_name(text("e"))
        .with_mechanism(1);
    let request = AlterUserScramCredentialsRequest::default()
        .with_deletions(vec![missing])
        .with_upsertions(vec![
            upsert("a", 1, 5000),
            upsert("b", 1, 4095),
            upsert("c", 3, 4096),
            upsert("d", 1, 4096),
            upsert("d", 2, 4096),
        ]);
    caller.each(
        |_| request.clone(),
        |_, mut response| {
            response.results.sort_by_key(|result| result.user.clone());
            let codes = response.results.iter().map(|result| result.error_code);
            // UNACCEPTABLE_CREDENTIAL, UNSUPPORTED_SASL_MECHANISM, DUPLICATE_RESOURCE, RESOURCE_NOT_FOUND
            assert_eq!(codes.collect::<Vec<_>>(), [0, 93, 33, 92, 91]);
        },
    );
    until("the credential is listed", || {
        let mut listed = Vec::new();
        caller.each(
            |_| DescribeUserScramCredentialsRequest::default(),
            |_, response| listed = response.results,
        );
        let listed = listed.iter().flat_map(|user| {
            let infos = user.credential_infos.iter();
            infos.map(|info| (user.user.as_str(), info.mechanism, info.iterations))
        });
        listed.eq([("a", 1, 5000)])
    });
}
