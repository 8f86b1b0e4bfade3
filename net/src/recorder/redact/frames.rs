//! Redacts the frames of both directions. A response does not name its API, so each is matched to its request.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use trialog_base::io::{Component, Parts};
use trialog_wire::ids::{ConnId, Uuid};
use trialog_wire::wire::frame::LENGTH_BYTES;
use trialog_wire::wire::{
    ApiKey, ErrorCode, FetchRequest, FetchSnapshotRequest, SaslAuthenticateRequest,
    SaslHandshakeRequest, ShareFetchRequest, StreamsGroupDescribeRequest, decode_response,
    response_correlation_id,
};

use super::mask::{Mask, zeros};
use super::{Fragment, Source, metadata, requests, streams};

/// The fixed id of `__cluster_metadata`.
const METADATA_TOPIC_ID: Uuid = Uuid(1_u128.to_be_bytes());

#[derive(Default)]
pub(super) struct Connections(BTreeMap<ConnId, Connection>);

#[derive(Default)]
struct Connection {
    /// The component of this node that opened it; `None` if it was accepted.
    opener: Option<Component>,
    /// Correlation id, API and version of the requests without a response, oldest first.
    in_flight: VecDeque<(i32, ApiKey, i16)>,
    /// After SaslHandshake version 0, frames are SASL tokens without a header.
    has_raw_tokens: bool,
    /// The raw tokens without a response.
    raw_in_flight: usize,
}

impl Connections {
    pub(super) fn connected(&mut self, conn: ConnId, opener: Component) {
        self.0.entry(conn).or_default().opener = Some(opener);
    }

    pub(super) fn logged_in(&mut self, conn: ConnId) {
        if let Some(connection) = self.0.get_mut(&conn) {
            connection.has_raw_tokens = false;
        }
    }

    pub(super) fn closed(&mut self, conn: ConnId) {
        self.0.remove(&conn);
    }

    pub(super) fn received(
        &mut self,
        conn: ConnId,
        frame: &Bytes,
        keep_payloads: bool,
    ) -> (Bytes, Option<Fragment>) {
        let connection = self.0.entry(conn).or_default();
        match connection.opener {
            Some(_) => connection.response(frame, keep_payloads),
            None => (connection.request(frame, keep_payloads), None),
        }
    }

    /// `frame` begins with its length.
    pub(super) fn sent(&mut self, conn: ConnId, frame: &Parts, keep_payloads: bool) -> Bytes {
        let Some(connection) = self.0.get_mut(&conn) else {
            return Bytes::new();
        };
        let frame = frame.to_bytes().slice(LENGTH_BYTES..);
        match connection.opener {
            Some(_) => connection.request(&frame, keep_payloads),
            None => connection.response(&frame, keep_payloads).0,
        }
    }
}

impl Connection {
    fn request(&mut self, frame: &Bytes, keep_payloads: bool) -> Bytes {
        if self.has_raw_tokens {
            self.raw_in_flight += 1;
            return zeros(frame.len());
        }
        let (redacted, header) = requests::redact(frame, keep_payloads);
        let request = header.map(|header| (header.correlation_id, header.api, header.version));
        self.has_raw_tokens = matches!(request, Some((_, ApiKey::SaslHandshake, 0)));
        self.in_flight.extend(request);
        redacted
    }

    fn response(&mut self, frame: &Bytes, keep_payloads: bool) -> (Bytes, Option<Fragment>) {
        if self.in_flight.is_empty() && self.raw_in_flight > 0 {
            self.raw_in_flight -= 1;
            return (zeros(frame.len()), None);
        }
        let id = response_correlation_id(frame).ok();
        let request =
            std::iter::from_fn(|| self.in_flight.pop_front()).find(|request| Some(request.0) == id);
        let mut mask = Mask::new(frame);
        let decoded = request.and_then(|(_, api, version)| match api {
            ApiKey::Fetch => self
                .fetch(&mut mask, frame, version, keep_payloads)
                .map(|()| None),
            ApiKey::ShareFetch if !keep_payloads => {
                let (_, response) =
                    decode_response::<ShareFetchRequest>(frame.clone(), version).ok()?;
                let partitions = response
                    .responses
                    .iter()
                    .flat_map(|topic| &topic.partitions);
                for block in partitions.flat_map(|partition| partition.records.slices()) {
                    mask.erase(block);
                }
                Some(None)
            }
            ApiKey::StreamsGroupDescribe if !keep_payloads => {
                let (_, response) =
                    decode_response::<StreamsGroupDescribeRequest>(frame.clone(), version).ok()?;
                streams::redact_description(&mut mask, &response);
                Some(None)
            }
            ApiKey::FetchSnapshot => fetch_snapshot(&mut mask, frame, version),
            ApiKey::SaslHandshake => {
                let (_, response) =
                    decode_response::<SaslHandshakeRequest>(frame.clone(), version).ok()?;
                self.has_raw_tokens &= response.error_code != ErrorCode::ILLEGAL_SASL_STATE;
                Some(None)
            }
            ApiKey::SaslAuthenticate => {
                let (_, response) =
                    decode_response::<SaslAuthenticateRequest>(frame.clone(), version).ok()?;
                mask.erase(&response.auth_bytes);
                Some(None)
            }
            _ => Some(None),
        });
        if decoded.is_none() {
            mask.erase_malformed(frame.get(size_of::<i32>()..).unwrap_or_default());
        }
        (mask.finish(), decoded.flatten())
    }

    /// `None` if the response is malformed.
    fn fetch(
        &self,
        mask: &mut Mask<'_>,
        frame: &Bytes,
        version: i16,
        keep_payloads: bool,
    ) -> Option<()> {
        let (_, response) = decode_response::<FetchRequest>(frame.clone(), version).ok()?;
        for topic in &response.responses {
            let is_metadata = self.opener == Some(Component::Quorum)
                || topic.topic_id == METADATA_TOPIC_ID
                || topic.topic.as_str() == "__cluster_metadata";
            let records = topic
                .partitions
                .iter()
                .filter_map(|partition| partition.records.as_ref());
            for block in records.flat_map(Parts::slices) {
                if is_metadata {
                    metadata::redact_within(mask, block);
                } else if !keep_payloads {
                    mask.erase(block);
                }
            }
        }
        Some(())
    }
}

/// Erases all snapshot data, and returns that of the first partition, which the quorum uses. `None` if the response is malformed.
fn fetch_snapshot(mask: &mut Mask<'_>, frame: &Bytes, version: i16) -> Option<Option<Fragment>> {
    let (_, response) = decode_response::<FetchSnapshotRequest>(frame.clone(), version).ok()?;
    let mut first = None;
    for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
        for content in partition.unaligned_records.slices() {
            mask.erase(content);
            first.get_or_insert(Fragment {
                source: Source::FetchedSnapshot,
                position: partition.position.cast_unsigned(),
                file_len: partition.size.cast_unsigned(),
                content: content.clone(),
                range: mask.range(content),
            });
        }
    }
    Some(first)
}
