//! The entry limits of requests, on a real process. The cases derive from the API table and the schemas, so a new API needs no code here.

mod memory;

use std::io::Write;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::FindCoordinatorRequest;
use trialog_core::node::api_table::{apis, served_versions};
use trialog_tests::broker::{Broker, Kind, Setup, at_full_size};
use trialog_tests::client::{Client, text};
use trialog_tests::codec;
use trialog_tests::codec::model::{self, Field, Message, Type};
use trialog_tests::codec::random::varint;
use trialog_tests::wait::until;
use trialog_wire::wire::entry_limits::{EntryKind, REPEATED_NAME_BYTES_MAX};
use trialog_wire::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::wire::{
    ApiKey, EnvelopeRequest, ErrorCode, ListOffsetsRequest, Request, decode_response, request_frame,
};

const AUTHORIZER: (&str, &str) = (
    "authorizer.class.name",
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
);
/// The value of every string, unless it is the key of a repeated element.
const NAME: &str = "test";
const MIB: u64 = 1 << 20;
/// Lists that a stricter limit rejects first: that of the config handlers, and that on the decoded size of tiny elements.
const STRICTER: [(ApiKey, &str); 4] = [
    (ApiKey::AlterConfigs, "resources"),
    (ApiKey::IncrementalAlterConfigs, "resources"),
    (ApiKey::AlterClientQuotas, "entries"),
    (ApiKey::StreamsGroupHeartbeat, "copartition_groups"),
];

/// One list of a request, to be filled up to a limit.
struct Case<'a> {
    api: ApiKey,
    schema: &'a Message,
    version: i16,
    /// The fields that lead to the array, with their kinds if they are arrays. If empty, the list is the header's tagged fields.
    path: Vec<(&'a Field, Option<EntryKind>)>,
    /// Replaces [`NAME`], also as a key. The other lists are then null, which selects everything.
    subject: Option<&'a str>,
}

/// The cases of an API, each in the newest version that has its list. The last has the most deeply nested array.
fn cases(api: ApiKey, schemas: &[Message]) -> Vec<Case<'_>> {
    let is_request =
        |schema: &&Message| schema.kind == model::Kind::Request && schema.id == Some(api.code());
    let schema = schemas.iter().find(is_request).expect("a schema");
    let (mut cases, mut paths) = (Vec::new(), vec![(schema.name.as_str(), Vec::new())]);
    let mut add = |path: Vec<_>| {
        let has_list = |version: &i16| {
            let has_field = |(field, _): &(&Field, _)| field.versions.contains(*version);
            path.iter().all(has_field) && (!path.is_empty() || schema.is_flexible(*version))
        };
        if let Some(version) = served_versions(api).rfind(has_list) {
            cases.push(Case {
                api,
                schema,
                version,
                path,
                subject: None,
            });
        }
    };
    add(Vec::new());
    while let Some((name, path)) = paths.pop() {
        for field in &schema.find(name).fields {
            let is_array = matches!(field.ty, Type::Array(_));
            let kind = is_array.then(|| EntryKind::of(api, &format!("{name}.{}", field.name)));
            let path = [path.as_slice(), &[(field, kind)]].concat();
            if is_array {
                add(path.clone());
            }
            paths.extend(field.ty.inner_struct().map(|inner| (inner, path)));
        }
    }
    cases.sort_by_key(|case| case.path.len());
    cases
}

impl Case<'_> {
    fn name(&self) -> String {
        let path: Vec<&str> = self
            .path
            .iter()
            .map(|(field, _)| field.name.as_str())
            .collect();
        format!("{:?} v{} [{}]", self.api, self.version, path.join("."))
    }

    /// The length of the list that brings the request to its limit. Each array around it has one element.
    fn limit(&self) -> usize {
        let Some(((_, Some(kind)), outer)) = self.path.split_last() else {
            return EntryKind::Resource.limit();
        };
        kind.limit()
            - outer
                .iter()
                .filter(|(_, outer)| *outer == Some(*kind))
                .count()
    }

    /// The request with `count` distinct elements in the list, without a length prefix.
    fn frame(&self, count: usize) -> Vec<u8> {
        let mut out = [self.api.code().to_be_bytes(), self.version.to_be_bytes()].concat();
        out.extend([0, 0, 0, 1, 0xff, 0xff]);
        if self.schema.is_flexible(self.version) {
            let tags = if self.path.is_empty() {
                count as u32
            } else {
                0
            };
            varint(&mut out, tags);
            for tag in 0..tags {
                varint(&mut out, tag);
                out.push(0);
            }
        }
        self.structure(&self.schema.name, count, &mut out);
        out
    }

    /// Returns where the struct's first value of four or more bytes ends.
    fn structure(&self, name: &str, count: usize, out: &mut Vec<u8>) -> Option<usize> {
        let (mut key, mut tagged) = (None, None);
        let fields = self.schema.find(name).fields.iter();
        for field in fields.filter(|field| field.versions.contains(self.version)) {
            match field.tag {
                None => key = key.or(self.value(field, &field.ty, count, out)),
                Some(tag) if self.depth(field).is_some() => tagged = Some((tag, field)),
                Some(_) => {}
            }
        }
        if self.schema.is_flexible(self.version) {
            out.push(u8::from(tagged.is_some()));
        }
        if let Some((tag, field)) = tagged {
            let mut value = Vec::new();
            self.value(field, &field.ty, count, &mut value);
            varint(out, tag);
            varint(out, value.len() as u32);
            out.extend(value);
        }
        key
    }

    fn is_null(&self, list: &Field) -> bool {
        self.subject.is_some()
            && self.depth(list).is_none()
            && self.schema.is_flexible(self.version)
            && list
                .nullable
                .is_some_and(|versions| versions.contains(self.version))
    }

    fn depth(&self, field: &Field) -> Option<usize> {
        self.path
            .iter()
            .position(|(step, _)| std::ptr::eq(*step, field))
    }

    fn value(&self, field: &Field, ty: &Type, count: usize, out: &mut Vec<u8>) -> Option<usize> {
        let mut length = |length: usize, width: usize| match self.schema.is_flexible(self.version)
            && !field.never_compact
        {
            true => varint(out, length as u32 + 1),
            false => out.extend(&(length as u32).to_be_bytes()[4 - width..]),
        };
        match ty {
            Type::String => {
                let name = self.subject.unwrap_or(NAME);
                length(name.len(), 2);
                out.extend(name.as_bytes());
                Some(out.len())
            }
            Type::Array(_) if self.is_null(field) => {
                out.push(0);
                None
            }
            Type::Bytes | Type::Records | Type::Parts => {
                length(0, 4);
                None
            }
            Type::Struct(name) => {
                out.extend(field.nullable.filter(|_| field.ty == *ty).map(|_| 1));
                // Two fields may have the same struct type. Only the one on the path gets the list.
                self.structure(name, self.depth(field).map_or(0, |_| count), out)
            }
            Type::Array(element) => {
                let is_list = self.depth(field).map(|depth| depth + 1 == self.path.len());
                length(
                    is_list.map_or(0, |is_list| if is_list { count } else { 1 }),
                    4,
                );
                if is_list? {
                    let mut first = Vec::new();
                    let key = self.value(field, element, count, &mut first);
                    let key = key.filter(|_| self.subject.is_none());
                    out.extend_from_slice(&distinct_copies(&first, key, count));
                } else {
                    self.value(field, element, count, out);
                }
                None
            }
            // At the top level, -1 selects a consumer, `acks=all`, no session and no waiting. Below it, 0 selects a partition that exists.
            fixed => {
                let size = self.schema.min_size(fixed, false, false, self.version);
                let is_top_level = self.schema.structs[0]
                    .fields
                    .iter()
                    .any(|top| std::ptr::eq(top, field));
                out.extend(vec![if is_top_level && size > 1 { 0xff } else { 0 }; size]);
                (size >= 4).then_some(out.len())
            }
        }
    }
}

/// Repeats `element`, with a different name or number in the four bytes before `key_end`.
fn distinct_copies(element: &[u8], key_end: Option<usize>, count: usize) -> Vec<u8> {
    const DIGITS: &[u8; 64] = b"-0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz";
    let mut all = element.repeat(count);
    if let Some(end) = key_end {
        let (bytes, size) = (all.as_mut_slice(), element.len());
        for index in 0..count {
            let at = index * size + end - 4;
            bytes[at] = DIGITS[index >> 18];
            bytes[at + 1] = DIGITS[index >> 12 & 63];
            bytes[at + 2] = DIGITS[index >> 6 & 63];
            bytes[at + 3] = DIGITS[index & 63];
        }
    }
    all
}

fn node(properties: &[(&str, &str)]) -> (tempfile::TempDir, Broker) {
    let home = tempfile::tempdir().expect("a home");
    // Otherwise the allocator keeps the memory of earlier requests for a while.
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"))
        .with_variable("MIMALLOC_PURGE_DELAY", "0");
    let setup = properties
        .iter()
        .fold(setup, |setup, (name, value)| setup.with(name, value));
    setup.format();
    let broker = setup.start();
    (home, broker)
}

/// Every API with each listener that serves it.
fn rows(node: &Broker) -> Vec<(ApiKey, String)> {
    let on_broker = apis(false).into_iter().map(|api| (api, node.bootstrap()));
    let on_controller = apis(true).into_iter().map(|api| (api, node.controllers()));
    on_broker.chain(on_controller).collect()
}

/// The response, or `None` if the node closes the connection.
fn exchange(address: &str, frame: &[u8]) -> Option<Bytes> {
    let mut client = Client::connect(address).expect("the node runs");
    let stream = client.stream();
    stream
        .set_read_timeout(Some(Duration::from_secs(300)))
        .expect("a socket option");
    stream
        .write_all(&(frame.len() as u32).to_be_bytes())
        .expect("sent");
    stream.write_all(frame).expect("sent");
    let response = client.frame();
    let is_timeout = response
        .as_ref()
        .is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock);
    assert!(!is_timeout, "no response, and the connection stays open");
    response.ok()
}

fn frame_of<R: Request>(version: i16, request: &R) -> Bytes {
    let parts = request_frame(version, 1, None, request).expect("a valid request");
    parts.to_bytes().slice(4..)
}

/// Sends every API at its limit. Returns the cases that got no response, or for which the node's memory grew by more than `bytes_max`.
fn send_at_limit(node: &Broker, bytes_max: u64) -> (Vec<String>, Vec<String>) {
    let (schemas, mut closed, mut large) = (codec::schemas(), Vec::new(), Vec::new());
    let mut rows = rows(node);
    if !at_full_size() {
        rows.sort_by_key(|(api, _)| api.code());
        rows.dedup_by_key(|(api, _)| *api);
    }
    for (api, address) in rows {
        let cases = cases(api, &schemas);
        for case in cases
            .iter()
            .rev()
            .take(if at_full_size() { usize::MAX } else { 1 })
        {
            let frame = case.frame(case.limit());
            // Resets the peak of the resident memory.
            std::fs::write(format!("/proc/{}/clear_refs", node.pid()), "5").expect("Linux 4.0");
            let (before, started) = (node.resident_bytes(), Instant::now());
            let response = exchange(&address, &frame);
            let peak = node.peak_resident_bytes().saturating_sub(before);
            let outcome = response.as_ref().map(Bytes::len);
            let line = format!(
                "{}: response {outcome:?}, {} MiB, {:.1?}",
                case.name(),
                peak / MIB,
                started.elapsed()
            );
            println!("{line}");
            let list = case.path.last().map_or("", |(field, _)| &field.name);
            let is_missing = response.is_none() && !STRICTER.contains(&(api, list));
            closed.extend(is_missing.then(|| line.clone()));
            large.extend((peak > bytes_max).then_some(line));
        }
    }
    node.client().metadata().expect("the node still serves");
    (closed, large)
}

#[test]
fn every_api_is_served_at_its_limit() {
    let (_home, node) = node(&[]);
    let mut client = node.client();
    client.create_topic(NAME, 1, &[]).expect("a topic");
    for key_type in [0, 1] {
        let request = FindCoordinatorRequest::default()
            .with_key_type(key_type)
            .with_key(text(NAME));
        until("a coordinator", || {
            client.call(3, &request).expect("a response").error_code == 0
        });
    }
    assert_eq!(send_at_limit(&node, 512 * MIB), (vec![], vec![]));
}

/// A request with too many denied parts closes its connection, so only the memory is checked.
#[test]
fn every_api_is_denied_at_its_limit_in_bounded_memory() {
    let (_home, node) = node(&[AUTHORIZER]);
    assert_eq!(send_at_limit(&node, 256 * MIB).1, [""; 0]);
}

#[test]
fn every_list_is_rejected_just_above_its_limit_before_it_is_decoded() {
    let (_home, node) = node(&[]);
    let (schemas, before, mut largest) = (codec::schemas(), node.peak_resident_bytes(), 0);
    let mut forwarded = 0;
    for (api, address) in rows(&node) {
        let cases = cases(api, &schemas);
        // The header is the same for all APIs, and its tags have no count that could be checked in advance.
        for case in cases
            .iter()
            .filter(|case| !case.path.is_empty() || api == ApiKey::ApiVersions)
        {
            let frame = case.frame(case.limit() + 1);
            largest = largest.max(frame.len() as u64);
            assert_eq!(exchange(&address, &frame), None, "{}", case.name());
            let in_envelope = |frame: Vec<u8>| {
                let envelope = EnvelopeRequest {
                    request_data: frame.into(),
                    ..Default::default()
                };
                let response = exchange(&address, &frame_of(0, &envelope))
                    .expect("the broker's connection stays open");
                decode_response::<EnvelopeRequest>(response, 0)
                    .expect("a response")
                    .1
                    .error_code
            };
            if address == node.controllers() && in_envelope(case.frame(1)) == ErrorCode::NONE {
                assert_eq!(
                    in_envelope(frame),
                    ErrorCode::INVALID_REQUEST,
                    "{}",
                    case.name()
                );
                forwarded += 1;
            }
        }
    }
    assert!(
        forwarded > 20,
        "only {forwarded} lists were sent in an Envelope"
    );
    let used = node.peak_resident_bytes() - before;
    assert!(
        used < 3 * largest + 32 * MIB,
        "{} MiB for frames of up to {} MiB",
        used / MIB,
        largest / MIB
    );
    let log = node.log();
    assert!(log.contains("exceeds the limit of 500000 entries"), "{log}");
}

#[test]
fn a_name_counts_once_for_each_partition_under_it() {
    const NAME_BYTES: usize = 16 << 10;
    let (_home, node) = node(&[]);
    let is_served = |partitions: [usize; 2]| {
        let topics = partitions.map(|count| ListOffsetsTopic {
            name: "n".repeat(NAME_BYTES).into(),
            partitions: vec![ListOffsetsPartition::default(); count],
            ..Default::default()
        });
        let request = ListOffsetsRequest {
            topics: topics.into(),
            ..Default::default()
        };
        exchange(&node.bootstrap(), &frame_of(6, &request)).is_some()
    };
    let half = REPEATED_NAME_BYTES_MAX / NAME_BYTES / 2;
    assert!(is_served([half, half]));
    assert!(!is_served([half, half + 1]));
}
