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

use trialog_wire::Str;

use super::{Report, Right, Spec, Subject, escape, rows, unescape};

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

/// The traffic of a replica's clients since it was opened. The fetches of followers do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionCounters {
    /// The requests that have appended or returned records.
    pub requests: u64,
    /// The size of the appended batches.
    pub bytes_in: u64,
    /// The size of the returned batches.
    pub bytes_out: u64,
}

impl PartitionCounters {
    /// Counts a request that has appended `bytes`.
    #[inline]
    pub fn count_produce(&mut self, bytes: u64) {
        self.requests += 1;
        self.bytes_in += bytes;
    }

    /// Counts a request that has returned `bytes`.
    #[inline]
    pub fn count_fetch(&mut self, bytes: u64) {
        self.requests += 1;
        self.bytes_out += bytes;
    }
}

impl ClientName {
    /// Whether both names have the same user and host.
    #[must_use]
    pub fn has_source_of(&self, other: &ClientName) -> bool {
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

impl Report for ActivityReport {
    const SPEC: Spec = Spec {
        key: "trialog.activity.report",
        subject: Subject::Broker,
        right: Right::Describe,
        since: "0.8.0",
        purpose: "The traffic of clients and partitions, for `trialog top`",
    };

    fn encode(&self) -> String {
        let mut text = format!("time\t{}\t{}\n", self.time_ms, self.omitted_partitions);
        text.extend(self.clients.iter().map(encode_client));
        text.extend(self.partitions.iter().map(|(topic, index, counters)| {
            let PartitionCounters {
                requests,
                bytes_in,
                bytes_out,
            } = counters;
            format!("partition\t{topic}\t{index}\t{requests}\t{bytes_in}\t{bytes_out}\n")
        }));
        text
    }

    fn decode(text: &str) -> Option<ActivityReport> {
        let mut lines = rows(text);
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
}

fn encode_client(row: &ClientRow) -> String {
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
    name.map_or("*".to_owned(), |name| format!("={}", escape(name)))
}

fn decode_name(field: &str) -> Option<Str> {
    Some(unescape(field.strip_prefix('=')?).into())
}
