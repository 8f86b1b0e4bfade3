//! Secrets on unusual paths: malformed requests, corrupt batches, and snapshots that arrive in fragments.

use bytes::Bytes;
use trialog_base::config::secrets::is_secret;
use trialog_base::io::{Component, Input, Token};
use trialog_base::work::{JobResult, ValidBatch};
use trialog_core::node::api_table;
use trialog_quorum::checkpoint::Checkpoint;
use trialog_wire::ids::{ConnId, LeaderEpoch};
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::wire::{self, ApiKey, MetadataRecord, Reader, Request, RequestHeader};

use super::{Redactor, metadata, requests};
use crate::recorder::codec::{self, Item, Writer};
use crate::recorder::fragments::Fragments;

/// Redaction must make these indistinguishable.
const SECRETS: [&str; 2] = ["first-secret", "OTHER_SECRET"];

fn frame<R: Request>(version: i16, request: &R) -> Bytes {
    let frame = wire::request_frame(version, 1, None, request).unwrap();
    frame.to_bytes().slice(4..)
}

fn decodes<R: Request>(frame: &Bytes) -> bool {
    let mut reader = Reader::new(frame.clone());
    RequestHeader::decode(&mut reader)
        .is_ok_and(|header| R::decode(&mut reader, header.version).is_ok())
}

/// Checks the request in every version, complete and truncated at every byte.
fn assert_hidden<R: Request>(request: impl Fn(&'static str) -> R) {
    for version in R::API.versions() {
        let [one, other] = SECRETS.map(|secret| frame(version, &request(secret)));
        assert_ne!(one, other);
        for len in 0..=one.len() {
            let redact = |frame: &Bytes| requests::redact(&frame.slice(..len), false).0;
            let redacted = redact(&one);
            assert_eq!(redacted, redact(&other));
            assert_eq!(redacted, redact(&redacted));
            assert_eq!(decodes::<R>(&redacted), len == one.len());
        }
    }
}

fn alter_configs(secret: &'static str) -> wire::AlterConfigsRequest {
    use wire::alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let configs = vec![AlterableConfig {
        name: "ssl.key.password".into(),
        value: Some(secret.into()),
        ..Default::default()
    }];
    wire::AlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            configs,
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn snapshot(secret: &'static str) -> Bytes {
    let config = wire::ConfigRecord {
        name: "ssl.key.password".into(),
        value: Some(secret.into()),
        ..Default::default()
    };
    let scram = wire::UserScramCredentialRecord {
        salt: secret.into(),
        stored_key: secret.into(),
        server_key: secret.into(),
        ..Default::default()
    };
    let records: Vec<MetadataRecord> = vec![config.into(), scram.into()];
    Checkpoint {
        records,
        ..Checkpoint::default()
    }
    .encode(LeaderEpoch(1), 0, |_| 0)
}

#[test]
fn every_served_api_has_a_redaction_rule() {
    for api in api_table::apis(false).iter().chain(&api_table::apis(true)) {
        assert!(requests::rule(*api).is_some(), "{api:?} would not replay");
    }
}

#[test]
fn passwords_and_unknown_properties_are_secret() {
    assert!(is_secret("ssl.keystore.key"));
    assert!(is_secret("listener.name.a.plain.sasl.jaas.config"));
    assert!(!is_secret("trialog.balance.state"), "a replay needs it");
    assert!(is_secret("my.plugin.token"));
    assert!(!is_secret("listener.name.a.max.connections"));
    assert!(!is_secret("retention.ms"));
}

#[test]
fn a_redacted_request_does_not_depend_on_its_secret() {
    use wire::produce_request::{PartitionProduceData, TopicProduceData};
    assert_hidden(alter_configs);
    assert_hidden(|secret| wire::EnvelopeRequest {
        request_data: frame(2, &alter_configs(secret)),
        ..Default::default()
    });
    assert_hidden(|secret| wire::RenewDelegationTokenRequest {
        hmac: secret.into(),
        ..Default::default()
    });
    assert_hidden(|secret| wire::ExpireDelegationTokenRequest {
        hmac: secret.into(),
        ..Default::default()
    });
    assert_hidden(|secret| wire::SaslAuthenticateRequest {
        auth_bytes: secret.into(),
        ..Default::default()
    });
    assert_hidden(|secret| {
        let record = RecordToWrite {
            timestamp: 0,
            key: Some(secret.into()),
            value: Some(secret.into()),
            headers: vec![(secret.into(), Some(secret.into()))],
        };
        let partitions = [
            encode_batch(BatchOptions::default(), &[record]),
            secret.into(),
        ];
        let partitions = partitions.map(|records| PartitionProduceData {
            records: Some(records),
            ..Default::default()
        });
        wire::ProduceRequest {
            topic_data: vec![TopicProduceData {
                partition_data: partitions.into(),
                ..Default::default()
            }],
            ..Default::default()
        }
    });
}

#[test]
fn a_topology_loses_its_secrets_in_requests_records_and_responses() {
    use trialog_base::work::{JobResult, UnpackedBatch, UnpackedRecord};
    macro_rules! subtopologies {
        ($module:ident, $pair:ident, $secret:expr) => {{
            let topics = vec![wire::$module::TopicInfo {
                topic_configs: vec![wire::$module::$pair {
                    key: "sasl.jaas.config".into(),
                    value: $secret.into(),
                    ..Default::default()
                }],
                ..Default::default()
            }];
            vec![wire::$module::Subtopology {
                state_changelog_topics: topics.clone(),
                repartition_source_topics: topics,
                ..Default::default()
            }]
        }};
    }
    assert_hidden(|secret| wire::StreamsGroupHeartbeatRequest {
        topology: Some(wire::streams_group_heartbeat_request::Topology {
            subtopologies: subtopologies!(streams_group_heartbeat_request, KeyValue, secret),
            ..Default::default()
        }),
        ..Default::default()
    });

    let [one, other] = SECRETS.map(|secret| {
        let key = wire::GroupRecordKey::from(wire::StreamsGroupTopologyKey::default());
        let value = wire::GroupRecordValue::from(wire::StreamsGroupTopologyValue {
            subtopologies: subtopologies!(streams_group_topology_value, TopicConfig, secret),
            ..Default::default()
        });
        let mut result = JobResult::Unpacked(Ok(vec![UnpackedBatch {
            last: trialog_wire::ids::Offset(0),
            producer: None,
            marker: None,
            records: vec![UnpackedRecord {
                key: key.encode().ok(),
                value: value.encode(0).ok(),
            }],
        }]));
        let token = Token {
            component: Component::Log,
            slot: 0,
            generation: 0,
        };
        Redactor::new(false).job_result(token, &mut result);
        format!("{result:?}")
    });
    assert!(one == other && one.contains("sasl.jaas.config"));

    let [one, other] = SECRETS.map(|secret| {
        use wire::streams_group_describe_response::{DescribedGroup, Topology};
        let subtopologies = subtopologies!(streams_group_describe_response, KeyValue, secret);
        let response = wire::StreamsGroupDescribeResponse {
            groups: vec![DescribedGroup {
                topology: Some(Topology {
                    subtopologies: Some(subtopologies),
                    ..Default::default()
                }),
                ..Default::default()
            }],
            ..Default::default()
        };
        let (mut redactor, conn) = (Redactor::new(false), ConnId(1));
        let frame = frame(0, &wire::StreamsGroupDescribeRequest::default());
        redactor.input(&Input::Frame { conn, frame });
        let response = wire::response_frame(ApiKey::StreamsGroupDescribe, 0, 1, &response);
        redactor.sent(conn, &response.unwrap())
    });
    assert!(one == other && one.windows(4).any(|window| window == b"jaas"));
}

#[test]
fn a_secret_that_is_not_utf8_is_erased() {
    let [one, other] = SECRETS.map(|secret| {
        let mut bytes = frame(1, &alter_configs(secret)).to_vec();
        // The value is followed only by `validate_only`.
        let last_of_secret = bytes.len() - 2;
        bytes[last_of_secret] = 0xe9;
        let bytes = Bytes::from(bytes);
        assert!(decodes::<wire::AlterConfigsRequest>(&bytes));
        requests::redact(&bytes, false).0
    });
    assert_eq!(one, other);
}

#[test]
fn bytes_that_the_node_does_not_decode_are_erased() {
    let sasl_token = &b"\0alice\0"[..];
    let produce_v0 = b"\0\0\0\0\0\0\0\x01\xff\xff";
    let alter_scram_credentials = b"\0\x33\0\0\0\0\0\x01\xff\xff\0";
    let complete = frame(1, &wire::MetadataRequest::default());
    for prefix in [sasl_token, produce_v0, alter_scram_credentials, &complete] {
        let frames = SECRETS.map(|secret| Bytes::from([prefix, secret.as_bytes()].concat()));
        let [one, other] = frames.map(|frame| requests::redact(&frame, true).0);
        assert_eq!(one, other);
    }
}

#[test]
fn a_corrupt_snapshot_stays_corrupt_and_leaks_nothing() {
    let intact = snapshot(SECRETS[0]);
    for index in 0..intact.len() {
        let mut corrupt = intact.to_vec();
        corrupt[index] ^= 0x10;
        let corrupt = Bytes::from(corrupt);
        let redacted = metadata::redact(&corrupt);
        assert!(!redacted.windows(5).any(|window| window == b"first"));
        assert_eq!(
            Checkpoint::decode(&redacted).err(),
            Checkpoint::decode(&corrupt).err()
        );
    }
}

/// Records a snapshot that is fetched `step` bytes at a time, and returns what a replay would receive.
fn fetch_in_fragments(file: &Bytes, step: usize) -> Bytes {
    use wire::fetch_snapshot_response::{PartitionSnapshot, TopicSnapshot};
    let (mut redactor, mut fragments) = (Redactor::new(true), Fragments::default());
    let (conn, mut chunk) = (ConnId(1), Writer::default());
    let token = Token {
        component: Component::Quorum,
        slot: 0,
        generation: 0,
    };
    redactor.input(&Input::Connected { token, conn });
    let request = wire::request_frame(0, 1, None, &wire::FetchSnapshotRequest::default()).unwrap();
    for (index, content) in file.chunks(step).enumerate() {
        redactor.sent(conn, &request);
        let partitions = vec![PartitionSnapshot {
            size: file.len() as i64,
            position: (index * step) as i64,
            unaligned_records: content.to_vec().into(),
            ..Default::default()
        }];
        let response = wire::FetchSnapshotResponse {
            topics: vec![TopicSnapshot {
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        let frame = wire::response_frame(ApiKey::FetchSnapshot, 0, 1, &response).unwrap();
        let frame = frame.to_bytes().slice(4..);
        let (input, fragment) = redactor.input(&Input::Frame { conn, frame });
        fragments.add(input, fragment.unwrap(), &mut chunk);
        Input::Wakeup.put(&mut chunk);
    }
    assert!(!fragments.is_holding());
    let chunk = chunk.take_chunk();
    let mut reader = codec::Reader::new(&chunk[codec::CHUNK_HEADER..]);
    let mut replayed = Vec::new();
    while let Ok(Input::Frame { frame, .. }) = Input::take(&mut reader) {
        let (_, response) = wire::decode_response::<wire::FetchSnapshotRequest>(frame, 0).unwrap();
        replayed.extend(
            response.topics[0].partitions[0]
                .unaligned_records
                .to_bytes(),
        );
        assert_eq!(Input::take(&mut reader), Ok(Input::Wakeup));
    }
    replayed.into()
}

#[test]
fn a_fragmented_snapshot_loses_its_secrets_and_stays_valid() {
    for step in [1, 7, 100, 10_000] {
        let [one, other] = SECRETS.map(|secret| fetch_in_fragments(&snapshot(secret), step));
        assert_eq!(one, other);
        assert_eq!(Checkpoint::decode(&one).unwrap().records.len(), 2);
    }
}

/// The append of a batch with LogAppendTime computes the checksum that it writes from the one in the header.
#[test]
fn a_validated_batch_keeps_its_checksum_exactly_if_it_keeps_its_records() {
    let record = RecordToWrite {
        value: Some(SECRETS[0].into()),
        ..RecordToWrite::default()
    };
    let batch = ValidBatch::trusted(&encode_batch(BatchOptions::default(), &[record])).unwrap();
    let token = Token {
        component: Component::Api,
        slot: 0,
        generation: 0,
    };
    for (keep_payloads, crc) in [(true, batch.header.crc), (false, 0)] {
        let mut result = JobResult::Validated(Ok(batch.clone()));
        Redactor::new(keep_payloads).job_result(token, &mut result);
        let JobResult::Validated(Ok(redacted)) = result else {
            panic!("{result:?}");
        };
        assert_eq!(redacted.header.crc, crc);
        assert_eq!(redacted.body == batch.body, keep_payloads);
    }
}
