//! The Envelope in which a broker forwards a client's request to the controller, with the client's identity (KIP-590).

use core::net::IpAddr;

use bytes::Bytes;
use trialog_base::acl::client_address;
use trialog_base::io::Cx;
use trialog_wire::{
    ApiKey, DefaultPrincipalData, EnvelopeRequest, EnvelopeResponse, ErrorCode, Message, Reader,
    RequestHeader, Str, Writer,
};

use crate::api::connection::Connections;
use crate::api::context::{Client, EnvelopeHeader, Incoming, Principal, RequestContext};

/// The version that precedes Kafka's serialized principal.
const PRINCIPAL_VERSION: i16 = 0;

/// Wraps the `frame` of a request, without its length prefix.
pub(super) fn wrap(client: &Client, frame: Bytes) -> EnvelopeRequest {
    EnvelopeRequest {
        request_data: frame,
        request_principal: encode_principal(&client.principal),
        client_host_address: match client_address(&client.address) {
            Some(IpAddr::V4(address)) => Bytes::copy_from_slice(&address.octets()),
            Some(IpAddr::V6(address)) => Bytes::copy_from_slice(&address.octets()),
            None => Bytes::from_static(&[0; 4]),
        },
        ..Default::default()
    }
}

/// The request inside an Envelope. Under an authorizer it must have a valid principal and address; otherwise they only label the client.
pub fn open(
    outer: &RequestContext,
    envelope: EnvelopeRequest,
    has_authorizer: bool,
) -> Result<Incoming, ErrorCode> {
    let principal = envelope.request_principal.and_then(decode_principal);
    let principal = principal.or((!has_authorizer).then_some(Principal::ANONYMOUS));
    let principal = principal.ok_or(ErrorCode::PRINCIPAL_DESERIALIZATION_FAILURE)?;
    let address =
        decode_address(&envelope.client_host_address).or((!has_authorizer).then_some(Str::EMPTY));
    let frame = envelope.request_data;
    let mut body = Reader::new(frame.clone());
    let (Some(address), Ok(header)) = (address, RequestHeader::decode(&mut body)) else {
        return Err(ErrorCode::INVALID_REQUEST);
    };
    let client = Client {
        principal,
        id: header.client_id.unwrap_or_default(),
        address,
    };
    let ctx = RequestContext {
        client,
        api: header.api,
        version: header.version,
        correlation_id: header.correlation_id,
        envelope: Some(EnvelopeHeader {
            version: outer.version,
            correlation_id: outer.correlation_id,
        }),
        denied: None,
        ..*outer
    };
    Ok(Incoming {
        ctx,
        body,
        frame,
        decoded: None,
    })
}

/// Fails an Envelope, given its own context or that of the request inside.
pub fn reject(cx: &mut Cx, conns: &mut Connections, ctx: &RequestContext, error_code: ErrorCode) {
    let mut outer = ctx.clone();
    if let Some(header) = outer.envelope.take() {
        (outer.api, outer.version, outer.correlation_id) =
            (ApiKey::Envelope, header.version, header.correlation_id);
    }
    let response = EnvelopeResponse {
        error_code,
        ..Default::default()
    };
    conns.respond(cx, &outer, &response);
}

fn encode_principal(principal: &Principal) -> Option<Bytes> {
    let principal = DefaultPrincipalData {
        r#type: Str::from_static("User"),
        name: principal.0.clone(),
        ..Default::default()
    };
    let mut writer = Writer::new();
    writer.int16(PRINCIPAL_VERSION);
    principal.encode(&mut writer, PRINCIPAL_VERSION).ok()?;
    Some(writer.into_bytes())
}

fn decode_principal(bytes: Bytes) -> Option<Principal> {
    let version = i16::from_be_bytes(*bytes.first_chunk()?);
    let data = DefaultPrincipalData::decode(&mut Reader::new(bytes.slice(2..)), version).ok()?;
    (data.r#type == "User").then_some(Principal(data.name))
}

fn decode_address(octets: &[u8]) -> Option<Str> {
    let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from));
    Some(address.ok()?.to_string().into())
}

#[cfg(test)]
mod tests {
    use trialog_wire::{CreateTopicsRequest, request_frame};

    use super::*;

    #[test]
    fn the_controller_sees_the_original_client() {
        for address in ["10.1.2.3", "2001:db8::5"] {
            let mut ctx = RequestContext::for_test(ApiKey::CreateTopics, 7);
            ctx.client = Client {
                principal: Principal("alice".into()),
                id: "admin".into(),
                address: address.into(),
            };
            let frame = request_frame(7, 9, Some("admin".into()), &CreateTopicsRequest::default());
            let frame = frame.expect("encoded").to_bytes().slice(4..);
            let request = Incoming {
                ctx,
                body: Reader::new(frame.clone()),
                frame,
                decoded: None,
            };
            let outer = RequestContext::for_test(ApiKey::Envelope, 0);
            let inner = open(
                &outer,
                wrap(&request.ctx.client, request.frame.clone()),
                true,
            )
            .expect("decoded")
            .ctx;
            assert_eq!(inner.client, request.ctx.client);
            assert_eq!((inner.api, inner.correlation_id), (ApiKey::CreateTopics, 9));
        }
    }
}
