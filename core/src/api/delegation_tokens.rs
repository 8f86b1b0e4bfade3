//! The APIs for delegation tokens (KIP-48), with the responses of a Kafka that has no
//! `delegation.token.secret.key`. No request succeeds.
//!
//! They are served because clients such as franz-go guess a broker's release from its list of APIs.

use trialog_base::config::{Config, SecurityProtocol};
use trialog_wire::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ErrorCode, ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse, RenewDelegationTokenRequest, RenewDelegationTokenResponse, Str,
};

use super::context::{Principal, RequestContext};

const USER: Str = Str::from_static("User");
/// The first version of CreateDelegationToken whose response names the requester.
const REQUESTER_FROM: i16 = 3;

pub fn create(
    request: &CreateDelegationTokenRequest,
    ctx: &RequestContext,
    config: &Config,
) -> CreateDelegationTokenResponse {
    let mut renewers = request.renewers.iter();
    // Only Kafka's brokers check the renewers.
    let has_invalid_renewer =
        !ctx.on_controller_listener && renewers.any(|renewer| renewer.principal_type != USER);
    let error_code = if has_invalid_renewer && is_authenticated(ctx, config) {
        ErrorCode::INVALID_PRINCIPAL_TYPE
    } else {
        error_code(ctx, config)
    };
    reject_creation(request, ctx, error_code)
}

pub fn renew(
    _: &RenewDelegationTokenRequest,
    ctx: &RequestContext,
    config: &Config,
) -> RenewDelegationTokenResponse {
    let error_code = error_code(ctx, config);
    RenewDelegationTokenResponse {
        error_code,
        expiry_timestamp_ms: timestamp_of(error_code),
        ..Default::default()
    }
}

pub fn expire(
    _: &ExpireDelegationTokenRequest,
    ctx: &RequestContext,
    config: &Config,
) -> ExpireDelegationTokenResponse {
    let error_code = error_code(ctx, config);
    ExpireDelegationTokenResponse {
        error_code,
        expiry_timestamp_ms: timestamp_of(error_code),
        ..Default::default()
    }
}

pub fn describe(
    _: &DescribeDelegationTokenRequest,
    ctx: &RequestContext,
    config: &Config,
) -> DescribeDelegationTokenResponse {
    DescribeDelegationTokenResponse {
        error_code: error_code(ctx, config),
        ..Default::default()
    }
}

/// Whether the client has logged in or shown a certificate. A forwarding broker has checked that.
pub fn is_authenticated(ctx: &RequestContext, config: &Config) -> bool {
    let protocol = config.listeners()[usize::from(ctx.listener.0)].protocol;
    ctx.envelope.is_some()
        || match protocol {
            SecurityProtocol::Plaintext => false,
            SecurityProtocol::Ssl => ctx.client.principal != Principal::ANONYMOUS,
            SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl => true,
        }
}

/// The type and name of the principal that would own the token, unless that is the requester.
pub fn other_owner(
    request: &CreateDelegationTokenRequest,
    ctx: &RequestContext,
) -> Option<(Str, Str)> {
    let kind = request.owner_principal_type.clone().unwrap_or_default();
    let name = request.owner_principal_name.clone()?;
    let is_requester = name.is_empty() || (kind == USER && name == ctx.client.principal.0);
    (!is_requester).then_some((kind, name))
}

pub fn reject_creation(
    request: &CreateDelegationTokenRequest,
    ctx: &RequestContext,
    error_code: ErrorCode,
) -> CreateDelegationTokenResponse {
    let requester = (USER, ctx.client.principal.0.clone());
    let (principal_type, principal_name) =
        other_owner(request, ctx).unwrap_or_else(|| requester.clone());
    let (token_requester_principal_type, token_requester_principal_name) =
        if ctx.version >= REQUESTER_FROM {
            requester
        } else {
            Default::default()
        };
    let timestamp = timestamp_of(error_code);
    CreateDelegationTokenResponse {
        error_code,
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp_ms: timestamp,
        expiry_timestamp_ms: timestamp,
        max_timestamp_ms: timestamp,
        ..Default::default()
    }
}

fn error_code(ctx: &RequestContext, config: &Config) -> ErrorCode {
    if is_authenticated(ctx, config) {
        ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED
    } else {
        ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
    }
}

/// Kafka's controller leaves the timestamps at their default. Its earlier checks set them to -1.
fn timestamp_of(error_code: ErrorCode) -> i64 {
    if error_code == ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED {
        0
    } else {
        -1
    }
}
