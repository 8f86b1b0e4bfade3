//! The APIs for delegation tokens on PLAINTEXT listeners. `authorization` has the cases with SASL.

use kafka_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};

use super::Pair;
use crate::client::text;

/// Without a login, no request is allowed.
pub fn tokens_without_a_login(pair: &mut Pair) {
    pair.every_version("DescribeDelegationToken", |_, _| {
        DescribeDelegationTokenRequest::default()
    });
    changes(pair);
    pair.at_controllers();
    changes(pair);
}

fn changes(pair: &mut Pair) {
    pair.every_version("CreateDelegationToken", |_, version| {
        let request = CreateDelegationTokenRequest::default();
        if version < 3 {
            return request;
        }
        request
            .with_owner_principal_type(Some(text("User")))
            .with_owner_principal_name(Some(text("other")))
    });
    pair.every_version("RenewDelegationToken", |_, _| {
        RenewDelegationTokenRequest::default()
    });
    pair.every_version("ExpireDelegationToken", |_, _| {
        ExpireDelegationTokenRequest::default()
    });
}
