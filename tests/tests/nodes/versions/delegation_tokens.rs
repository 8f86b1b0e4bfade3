//! The APIs for delegation tokens, from a client that has not logged in.

use kafka_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};

use super::Caller;

const DELEGATION_TOKEN_REQUEST_NOT_ALLOWED: i16 = 64;

pub fn not_allowed(caller: &mut Caller) {
    macro_rules! expect_rejection {
        ($($request:ident)*) => {
            $(caller.each(
                |_| $request::default(),
                |_, response| assert_eq!(response.error_code, DELEGATION_TOKEN_REQUEST_NOT_ALLOWED),
            );)*
        };
    }
    expect_rejection! {
        CreateDelegationTokenRequest RenewDelegationTokenRequest
        ExpireDelegationTokenRequest DescribeDelegationTokenRequest
    }
}
