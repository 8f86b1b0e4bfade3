//! Reads and sets `throttle_time_ms` in an encoded response, so that no handler has to. Forwarded and chunked responses exist only in this form.

use bytes::Bytes;
use trialog_wire::header::response_header_version;
use trialog_wire::{ApiKey, Parts, Request, decode_response, response_frame};

/// The frame's length and the correlation id.
const HEADER_BYTES: usize = 8;
const FIELD_BYTES: usize = size_of::<i32>();

/// The field's value; 0 unless it has a fixed position.
pub fn read(api: ApiKey, version: i16, frame: &Parts) -> i32 {
    let Some(at) = position(api, version) else {
        return 0;
    };
    let bytes = frame.slices().iter().flat_map(|slice| slice.iter());
    let field = bytes.skip(at).take(FIELD_BYTES);
    field.fold(0, |value, byte| value << 8 | i32::from(*byte))
}

/// The frame with the field set; `None` if the response has no such field. Records stay shared.
pub fn set(api: ApiKey, version: i16, frame: &Parts, millis: i32) -> Option<Parts> {
    macro_rules! reencode {
        ($request:ident) => {
            reencode::<trialog_wire::$request>(version, frame, |response| {
                response.throttle_time_ms = millis
            })
        };
    }
    match api {
        ApiKey::Produce => reencode!(ProduceRequest),
        ApiKey::ApiVersions => reencode!(ApiVersionsRequest),
        ApiKey::CreateDelegationToken => reencode!(CreateDelegationTokenRequest),
        ApiKey::DescribeDelegationToken => reencode!(DescribeDelegationTokenRequest),
        _ => overwrite(frame, position(api, version)?, millis),
    }
}

/// The field's offset in the frame. No node sends tagged fields in a response header.
fn position(api: ApiKey, version: i16) -> Option<usize> {
    use ApiKey::*;
    let (since, offset) = match api {
        Produce | ApiVersions | SaslHandshake | SaslAuthenticate | WriteTxnMarkers | Envelope
        | Vote | BeginQuorumEpoch | EndQuorumEpoch | DescribeQuorum => return None,
        CreateDelegationToken | DescribeDelegationToken => return None,
        InitializeShareGroupState
        | ReadShareGroupState
        | WriteShareGroupState
        | DeleteShareGroupState
        | ReadShareGroupStateSummary => return None,
        FindCoordinator | Heartbeat | LeaveGroup | SyncGroup | DescribeGroups | ListGroups => {
            (1, 0)
        }
        JoinGroup | ListOffsets => (2, 0),
        Metadata | OffsetCommit | OffsetFetch => (3, 0),
        OffsetDelete => (0, size_of::<i16>()),
        RenewDelegationToken | ExpireDelegationToken => (0, size_of::<i16>() + size_of::<i64>()),
        _ => (0, 0),
    };
    let tags = usize::from(response_header_version(api, version) >= 1);
    (version >= since).then_some(HEADER_BYTES + tags + offset)
}

fn overwrite(frame: &Parts, at: usize, millis: i32) -> Option<Parts> {
    let end = at + FIELD_BYTES;
    let (mut head, mut rest) = (Vec::with_capacity(end), Parts::new());
    for slice in frame.slices() {
        let taken = slice.len().min(end - head.len());
        head.extend_from_slice(&slice[..taken]);
        rest.push(slice.slice(taken..));
    }
    head.get_mut(at..end)?
        .copy_from_slice(&millis.to_be_bytes());
    let mut changed = Parts::from(Bytes::from(head));
    changed.append(rest);
    Some(changed)
}

fn reencode<R: Request>(
    version: i16,
    frame: &Parts,
    change: impl FnOnce(&mut R::Response),
) -> Option<Parts> {
    let (correlation_id, mut response) =
        decode_response::<R>(frame.to_bytes().slice(4..), version).ok()?;
    change(&mut response);
    response_frame(R::API, version, correlation_id, &response).ok()
}

#[cfg(test)]
mod tests {
    use trialog_wire::{Message, Reader};

    use super::*;
    use crate::node::api_table::apis;

    const MILLIS: i32 = 0x0102_0304;

    /// Compares [`set`] with a search for the position at which the decoder finds the value.
    fn check<M: Message>() {
        let served = [apis(false), apis(true)].concat();
        let api = M::KEY.and_then(ApiKey::from_code);
        let Some(api) = api.filter(|api| served.contains(api)) else {
            return;
        };
        for version in api.versions() {
            let frame = response_frame(api, version, 7, &M::default()).expect("encoded");
            let body = HEADER_BYTES + usize::from(response_header_version(api, version) >= 1);
            let has_value = |frame: &Parts| {
                let response = M::decode(&mut Reader::new(frame.to_bytes().slice(body..)), version);
                format!("{response:?}").contains(&format!("throttle_time_ms: {MILLIS},"))
            };
            let mut candidates = (body..frame.len()).filter_map(|at| overwrite(&frame, at, MILLIS));
            let expected = candidates.find(has_value).unwrap_or(frame.clone());
            let actual = set(api, version, &frame, MILLIS).unwrap_or(frame);
            assert_eq!(actual.to_bytes(), expected.to_bytes(), "{api:?} {version}");
            if position(api, version).is_some() {
                assert_eq!(read(api, version, &actual), MILLIS);
            }
        }
    }

    #[test]
    fn every_served_response_gets_its_throttle_time() {
        macro_rules! check_all {
            (response $message:ident) => { check::<trialog_wire::$message>() };
            ($kind:ident $message:ident) => {};
            ($(($module:ident $message:ident $kind:ident))*) => { $(check_all!($kind $message);)* };
        }
        trialog_wire::for_each_message!(check_all);
    }
}
