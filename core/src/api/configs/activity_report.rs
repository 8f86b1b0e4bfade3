//! The report from which `trialog top` computes the rates of a broker's clients and partitions. It
//! needs Describe on the cluster, and lists only the partitions whose topic its reader may describe.
//!
//! The counters only grow, so any number of readers can compare two reports. The fields of a line
//! are separated by tabs:
//!
//! ```text
//! time       MILLISECONDS OMITTED_PARTITIONS
//! client     SERIAL REQUESTS BYTES_IN BYTES_OUT THROTTLED_US USER HOST CLIENT_ID
//! partition  TOPIC INDEX REQUESTS BYTES_IN BYTES_OUT
//! ```
//!
//! A client's name is `*` for many, and otherwise `=` and its text with some characters escaped.

use std::cmp::Reverse;

use trialog_base::acl::{Access, CLUSTER_NAME, Operation, ResourceType};
use trialog_base::time::Instant;
use trialog_partition::Partitions;
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse, Str};

pub use trialog_partition::PartitionCounters;

use super::report;
use crate::api::connection::Activity;

const KEY: &str = "trialog.activity.report";
/// Beyond this number, the partitions with the fewest bytes are left out.
const PARTITIONS_MAX: usize = 4000;
/// The escapes of names, in the order in which they are applied.
const ESCAPES: [(&str, &str); 4] = [("%", "%25"), ("\t", "%09"), ("\n", "%0A"), ("\r", "%0D")];

/// The counters of one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActivityReport {
    /// The broker's monotonic clock.
    pub time_ms: u64,
    /// Its recent clients.
    pub clients: Vec<ClientRow>,
    /// The topic and index of each replica that has served a client.
    pub partitions: Vec<(Str, i32, PartitionCounters)>,
    /// The number of such replicas beyond the limit of the report.
    pub omitted_partitions: u64,
}

/// The counters of a client, or of several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientRow {
    /// Distinguishes the row from an earlier one of the same name. Each row counts from 0.
    pub serial: u64,
    /// Whose requests it counts.
    pub name: ClientName,
    /// Its totals.
    pub counters: ClientCounters,
}

/// The clients of a row. `None` stands for all values that have no row of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientName {
    /// The name of the principal.
    pub user: Option<Str>,
    /// The IP address.
    pub host: Option<Str>,
    /// `client.id`.
    pub client_id: Option<Str>,
}

/// What a client has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientCounters {
    /// Completed requests.
    pub requests: u64,
    /// The size of those requests.
    pub bytes_in: u64,
    /// The size of their responses.
    pub bytes_out: u64,
    /// The time during which a quota has paused any of its connections.
    pub throttled_us: u64,
}

impl ClientName {
    pub(crate) fn has_source_of(&self, other: &ClientName) -> bool {
        self.user == other.user && self.host == other.host
    }
}

impl ClientCounters {
    /// What was counted after `earlier`.
    #[must_use]
    pub fn since(self, earlier: ClientCounters) -> ClientCounters {
        ClientCounters {
            requests: self.requests.saturating_sub(earlier.requests),
            bytes_in: self.bytes_in.saturating_sub(earlier.bytes_in),
            bytes_out: self.bytes_out.saturating_sub(earlier.bytes_out),
            throttled_us: self.throttled_us.saturating_sub(earlier.throttled_us),
        }
    }
}

/// The request for the report of `broker`.
#[must_use]
pub fn request(broker: i32) -> DescribeConfigsRequest {
    report::request(broker, KEY)
}

/// `None` from Apache Kafka and releases before 0.8.0, and without the right to the report.
#[must_use]
pub fn read(response: &DescribeConfigsResponse) -> Option<ActivityReport> {
    let mut lines = report::lines(response).map(|line| Vec::from_iter(line.split('\t')));
    let ["time", time_ms, omitted, ..] = lines.next()?[..] else {
        return None;
    };
    let mut report = ActivityReport {
        time_ms: time_ms.parse().ok()?,
        omitted_partitions: omitted.parse().ok()?,
        ..Default::default()
    };
    for fields in lines {
        report.clients.extend(decode_client(&fields));
        report.partitions.extend(decode_partition(&fields));
    }
    Some(report)
}

pub(crate) fn is_requested(request: &DescribeConfigsRequest, node_id: i32) -> bool {
    report::handle(request, node_id, KEY, String::new).is_some()
}

/// `None` for any other request, and without Describe on the cluster. A request that has become one
/// for the report by losing its denied resources was only checked for DescribeConfigs.
pub(crate) fn handle(
    request: &DescribeConfigsRequest,
    node_id: i32,
    now: Instant,
    access: Access,
    activity: &Activity,
    partitions: &Partitions,
) -> Option<DescribeConfigsResponse> {
    if !access.allows(
        Operation::Describe,
        ResourceType::Cluster,
        &CLUSTER_NAME.into(),
    ) {
        return None;
    }
    report::handle(request, node_id, KEY, || {
        let served = partitions.iter().filter(|each| each.counters.requests > 0);
        let mut served = Vec::from_iter(served);
        let omitted = served.len().saturating_sub(PARTITIONS_MAX);
        if omitted > 0 {
            served.select_nth_unstable_by_key(PARTITIONS_MAX, |each| {
                let bytes = each.counters.bytes_in + each.counters.bytes_out;
                (Reverse(bytes), each.log)
            });
            served.truncate(PARTITIONS_MAX);
        }
        served.retain(|each| access.allows(Operation::Describe, ResourceType::Topic, &each.topic));
        let mut text = format!("time\t{}\t{omitted}\n", now.0 / 1_000_000);
        text.extend(activity.rows(now).map(encode_client));
        text.extend(served.iter().map(|each| {
            let PartitionCounters {
                requests,
                bytes_in,
                bytes_out,
            } = each.counters;
            let (topic, index) = (&each.topic, each.index);
            format!("partition\t{topic}\t{index}\t{requests}\t{bytes_in}\t{bytes_out}\n")
        }));
        text
    })
}

fn encode_client(row: ClientRow) -> String {
    let ClientCounters {
        requests,
        bytes_in,
        bytes_out,
        throttled_us,
    } = row.counters;
    let names = [&row.name.user, &row.name.host, &row.name.client_id];
    let names = names.map(|name| encode_name(name.as_deref())).join("\t");
    let serial = row.serial;
    format!("client\t{serial}\t{requests}\t{bytes_in}\t{bytes_out}\t{throttled_us}\t{names}\n")
}

fn decode_client(fields: &[&str]) -> Option<ClientRow> {
    let (
        &[
            "client",
            serial,
            requests,
            bytes_in,
            bytes_out,
            throttled_us,
        ],
        names,
    ) = fields.split_first_chunk()?
    else {
        return None;
    };
    let [user, host, client_id] = names.first_chunk::<3>()?.map(decode_name);
    Some(ClientRow {
        serial: serial.parse().ok()?,
        name: ClientName {
            user,
            host,
            client_id,
        },
        counters: ClientCounters {
            requests: requests.parse().ok()?,
            bytes_in: bytes_in.parse().ok()?,
            bytes_out: bytes_out.parse().ok()?,
            throttled_us: throttled_us.parse().ok()?,
        },
    })
}

fn decode_partition(fields: &[&str]) -> Option<(Str, i32, PartitionCounters)> {
    let &["partition", topic, index, requests, bytes_in, bytes_out, ..] = fields else {
        return None;
    };
    let counters = PartitionCounters {
        requests: requests.parse().ok()?,
        bytes_in: bytes_in.parse().ok()?,
        bytes_out: bytes_out.parse().ok()?,
    };
    Some((topic.to_owned().into(), index.parse().ok()?, counters))
}

fn encode_name(name: Option<&str>) -> String {
    let Some(name) = name else {
        return "*".to_owned();
    };
    let mut field = format!("={name}");
    for (plain, escaped) in ESCAPES {
        if field.contains(plain) {
            field = field.replace(plain, escaped);
        }
    }
    field
}

fn decode_name(field: &str) -> Option<Str> {
    let mut name = field.strip_prefix('=')?.to_owned();
    for (plain, escaped) in ESCAPES.into_iter().rev() {
        name = name.replace(escaped, plain);
    }
    Some(name.into())
}
