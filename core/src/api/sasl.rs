//! SaslHandshake and SaslAuthenticate. No listener has SASL, so both fail as they do on a PLAINTEXT listener of Kafka.

use crate::wire::{
    ErrorCode, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};

pub fn handshake(_: &SaslHandshakeRequest) -> SaslHandshakeResponse {
    SaslHandshakeResponse {
        error_code: ErrorCode::ILLEGAL_SASL_STATE,
        ..Default::default()
    }
}

pub fn authenticate(_: &SaslAuthenticateRequest) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: ErrorCode::ILLEGAL_SASL_STATE,
        error_message: Some("This listener has no SASL: connect with PLAINTEXT.".into()),
        ..Default::default()
    }
}
