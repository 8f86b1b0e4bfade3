//! The wire against itself and against the public crate `kafka-protocol`, for what that crate has.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{
    ApiKey, ConsumerProtocolAssignment, ConsumerProtocolSubscription, DefaultPrincipalData,
    EndTxnMarker, KRaftVersionRecord, RequestHeader, RequestKind, ResponseHeader, ResponseKind,
    SnapshotFooterRecord, SnapshotHeaderRecord,
};
use kafka_protocol::protocol::{Decodable, Encodable, VersionRange};
use trialog_tests::codec::model::Kind;
use trialog_tests::codec::random::{self, Random};
use trialog_tests::codec::{self, Codec};

const SEED: u64 = 20_261_122;
/// How the crate says that it lacks a version.
const NOT_SUPPORTED: &str = "specified version not supported by this message type";

fn rounds() -> usize {
    if std::env::var("TRIALOG_TESTS").is_ok_and(|tests| tests == "all") {
        200
    } else {
        12
    }
}

/// Reads bytes that must be readable to their end and writes them again.
fn again(codec: &Codec, bytes: &Bytes, version: i16) -> Bytes {
    let (message, left) = (codec.decode)(bytes.clone(), version)
        .unwrap_or_else(|error| panic!("{} {version}: {error:#}", codec.name));
    assert_eq!(left, 0, "{} {version}", codec.name);
    let parts = message
        .encode(version)
        .unwrap_or_else(|error| panic!("{} {version}: {error}: {}", codec.name, message.show()));
    parts.to_bytes()
}

#[test]
fn what_the_schema_describes_can_be_read_and_written() {
    let mut cases = 0;
    for (codec, schema) in codec::all() {
        for version in codec.min..=codec.max {
            let mut random = Random::for_subject(SEED, codec.name, version);
            for _ in 0..rounds() {
                let written = random::message(&schema, version, &mut random);
                let canonical = again(&codec, &Bytes::from(written.bytes), version);
                assert_eq!(again(&codec, &canonical, version), canonical);
                cases += 1;
            }
        }
    }
    println!("{cases} messages");
    assert!(cases > 5_000);
}

#[test]
fn the_public_crate_reads_and_writes_the_same() {
    let (mut apis, mut cases) = (0, 0);
    for (codec, schema) in codec::all() {
        if !matches!(schema.kind, Kind::Request | Kind::Response) {
            continue;
        }
        let Some(api) = schema.id.and_then(|id| ApiKey::try_from(id).ok()) else {
            continue;
        };
        let VersionRange { min, max } = api.valid_versions();
        let versions = codec.min.max(min)..=codec.max.min(max);
        apis += 1;
        for version in versions {
            let mut random = Random::for_subject(SEED + 1, codec.name, version);
            for _ in 0..rounds() {
                let written = random::message(&schema, version, &mut random);
                let ours = again(&codec, &Bytes::from(written.bytes), version);
                if let Some(theirs) = through_the_crate(schema.kind, api, &ours, version) {
                    assert_eq!(theirs, ours, "{} {version}", codec.name);
                    cases += 1;
                }
            }
        }
    }
    println!("{cases} messages of {apis} types");
    assert!(apis > 120 && cases > 3_000, "{apis} {cases}");
}

/// Reads and writes a message with the crate; nothing if it lacks the version.
fn again_by_the_crate<M: Decodable + Encodable>(bytes: &Bytes, version: i16) -> Option<Bytes> {
    let (mut input, mut output) = (bytes.clone(), BytesMut::new());
    let message = match M::decode(&mut input, version) {
        Err(error) if error.to_string().ends_with(NOT_SUPPORTED) => return None,
        message => message
            .unwrap_or_else(|error| panic!("{} {version}: {error}", std::any::type_name::<M>())),
    };
    message.encode(&mut output, version).expect("writable");
    assert!(input.is_empty());
    Some(output.freeze())
}

#[test]
fn the_public_crate_reads_and_writes_the_same_headers_and_records() {
    type Again = fn(&Bytes, i16) -> Option<Bytes>;
    // Not LeaderChangeMessage and VotersRecord: the crate takes their field `version` for the version of what they hold.
    let theirs: [(&str, Again); 9] = [
        ("RequestHeader", again_by_the_crate::<RequestHeader>),
        ("ResponseHeader", again_by_the_crate::<ResponseHeader>),
        (
            "ConsumerProtocolAssignment",
            again_by_the_crate::<ConsumerProtocolAssignment>,
        ),
        (
            "ConsumerProtocolSubscription",
            again_by_the_crate::<ConsumerProtocolSubscription>,
        ),
        (
            "DefaultPrincipalData",
            again_by_the_crate::<DefaultPrincipalData>,
        ),
        ("EndTxnMarker", again_by_the_crate::<EndTxnMarker>),
        (
            "KRaftVersionRecord",
            again_by_the_crate::<KRaftVersionRecord>,
        ),
        (
            "SnapshotFooterRecord",
            again_by_the_crate::<SnapshotFooterRecord>,
        ),
        (
            "SnapshotHeaderRecord",
            again_by_the_crate::<SnapshotHeaderRecord>,
        ),
    ];
    let all = codec::all();
    for (name, theirs) in theirs {
        let (codec, schema) = all
            .iter()
            .find(|(codec, _)| codec.name == name)
            .unwrap_or_else(|| panic!("{name} is in the schema"));
        let mut cases = 0;
        for version in codec.min..=codec.max {
            let mut random = Random::for_subject(SEED + 2, codec.name, version);
            for _ in 0..rounds() {
                let written = random::message(schema, version, &mut random);
                let ours = again(codec, &Bytes::from(written.bytes), version);
                if let Some(theirs) = theirs(&ours, version) {
                    assert_eq!(theirs, ours, "{name} {version}");
                    cases += 1;
                }
            }
        }
        assert!(cases > 0, "{name}");
    }
}

/// Reads and writes with the crate; nothing if the crate's message lacks the version, though its API has it.
fn through_the_crate(kind: Kind, api: ApiKey, bytes: &Bytes, version: i16) -> Option<Bytes> {
    let (mut input, mut output) = (bytes.clone(), BytesMut::new());
    let result = if kind == Kind::Request {
        RequestKind::decode(api, &mut input, version)
            .and_then(|message| message.encode(&mut output, version))
    } else {
        ResponseKind::decode(api, &mut input, version)
            .and_then(|message| message.encode(&mut output, version))
    };
    match result.map_err(|error| format!("{error:#}")) {
        Ok(()) => {}
        Err(error) if error.ends_with(NOT_SUPPORTED) => {
            return None;
        }
        Err(error) => panic!("{api:?} {kind:?} {version}: {error}"),
    }
    assert!(input.is_empty(), "{api:?} {version}");
    Some(output.freeze())
}
