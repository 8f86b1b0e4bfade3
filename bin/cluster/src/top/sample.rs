//! Reads the counters and offsets of a cluster once. Nothing is retried: what a broker does not
//! return becomes a note, and the rest is still shown.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use trialog_client::offsets::{self, LATEST};
use trialog_client::{Client, Error, Offsets, Result, address, groups, partitions_of};
use trialog_extension::Report;
use trialog_extension::report::activity::ActivityReport;
use trialog_terminal::output::{counted, some_of};
use trialog_wire::wire::list_groups_response::ListedGroup;
use trialog_wire::wire::{ApiKey, ErrorCode, Str};

use crate::lag::{self, Progress, Readable, Topics};

/// The state of a cluster.
pub struct Sample {
    /// When `ends` were read.
    pub time: Instant,
    pub brokers: usize,
    /// By broker id.
    pub reports: BTreeMap<i32, ActivityReport>,
    /// The high watermarks of all partitions.
    pub ends: Offsets,
    /// The leader of each partition, by topic and index.
    pub leaders: BTreeMap<(Str, i32), i32>,
    pub internal_topics: BTreeSet<Str>,
    pub groups: BTreeMap<Str, Group>,
    /// Of the groups' partitions.
    pub readable: Readable,
    pub notes: Vec<String>,
}

pub struct Group {
    pub listed: ListedGroup,
    /// `None` if the group cannot be described.
    pub members: Option<usize>,
    /// `None` if its offsets cannot be read.
    pub progress: Option<Progress>,
}

impl Sample {
    /// Fails only if no broker returns the metadata.
    pub fn read(client: &mut Client) -> Result<Sample> {
        client.once(|client| {
            let metadata = client.retry(|client| client.metadata(None, false))?;
            let brokers = metadata.brokers.iter();
            let mut brokers = BTreeMap::from_iter(
                brokers.map(|broker| (address(&broker.host, broker.port), broker.node_id)),
            );
            let (broker_count, mut notes) = (brokers.len(), Vec::new());
            let reports = read_reports(client, &mut brokers, &mut notes);
            // The commits come before the ends, which they therefore never exceed.
            let mut groups = read_groups(client, &brokers, &mut notes);
            let topics = Topics::of(&metadata);
            for progress in groups.values_mut().flat_map(|group| &mut group.progress) {
                progress.complete(&topics);
            }

            let mut leaders = BTreeMap::new();
            let mut reachable = BTreeSet::new();
            for topic in &metadata.topics {
                for (key, partition) in partitions_of(topic).into_iter().zip(&topic.partitions) {
                    leaders.insert((key.topic.clone(), key.index), partition.leader_id);
                    if brokers.values().any(|id| *id == partition.leader_id) {
                        reachable.insert(key);
                    }
                }
            }
            let ends = offsets::list_available(client, &lag::distinct(reachable.iter()), LATEST);
            let time = Instant::now();
            if let missing @ 1.. = leaders.len().saturating_sub(ends.len()) {
                let missing = counted(missing, "partition");
                notes.push(format!(
                    "No leader responds for {missing}. See `trialog status`."
                ));
            }
            let consumed = groups.values().flat_map(|group| &group.progress);
            let consumed = consumed.flat_map(|progress| &progress.partitions);
            let consumed = lag::distinct(consumed.filter(|key| ends.contains_key(key)));
            let internal = metadata.topics.iter().filter(|topic| topic.is_internal);
            Ok(Sample {
                time,
                brokers: broker_count,
                reports,
                ends,
                leaders,
                internal_topics: internal.filter_map(|topic| topic.name.clone()).collect(),
                readable: Readable::read(client, &consumed),
                groups,
                notes,
            })
        })
    }
}

/// Removes the brokers that do not respond, so that the rest of the sample does not wait for them.
fn read_reports(
    client: &mut Client,
    brokers: &mut BTreeMap<String, i32>,
    notes: &mut Vec<String>,
) -> BTreeMap<i32, ActivityReport> {
    let requests = brokers.iter();
    let requests = BTreeMap::from_iter(
        requests.map(|(broker, id)| (broker.clone(), ActivityReport::request(*id))),
    );
    let is_unserved = matches!(client.serves(ApiKey::DescribeConfigs), Ok(false));
    let (mut reports, mut without, mut is_denied) = (BTreeMap::new(), Vec::new(), false);
    for (broker, response) in requests.keys().zip(client.call_each(&requests)) {
        let id = brokers[broker];
        let response = match response {
            Ok(response) => response,
            Err(_) if is_unserved => {
                without.push(id);
                continue;
            }
            Err(error) => {
                notes.push(format!("Broker {id} is left out: {}.", error.message));
                brokers.remove(broker);
                continue;
            }
        };
        let mut codes = response.results.iter().map(|result| result.error_code);
        match ActivityReport::read(&response) {
            Some(report) => drop(reports.insert(id, report)),
            None if codes.any(|code| code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                is_denied = true;
            }
            None => without.push(id),
        }
    }
    if is_denied {
        notes.push("Clients and bytes need Trialog, and Describe on the cluster.".to_owned());
    }
    if !without.is_empty() {
        without.sort_unstable();
        let brokers = some_of(&without);
        notes.push(format!(
            "No clients and bytes from broker {brokers}: they need Trialog 0.8.0 or later."
        ));
    }
    if reports.values().any(|report| report.omitted_partitions > 0) {
        notes.push("The brokers leave out the bytes of their least used partitions.".to_owned());
    }
    reports
}

fn read_groups(
    client: &mut Client,
    brokers: &BTreeMap<String, i32>,
    notes: &mut Vec<String>,
) -> BTreeMap<Str, Group> {
    let (mut groups, mut errors) = (BTreeMap::new(), Vec::new());
    for broker in brokers.keys() {
        let all = groups::list_of(client, broker).map_err(|error| errors.push(error));
        let mut is_reachable = true;
        for listed in all.unwrap_or_default() {
            let mut group = Group {
                listed,
                members: None,
                progress: None,
            };
            if is_reachable && let Err(error) = group.read(client) {
                // Each further group of a hung broker would wait for the timeout.
                is_reachable = error.code != ErrorCode::NONE || !error.is_retriable;
                errors.push(error);
            }
            groups.insert(group.listed.group_id.clone(), group);
        }
    }
    if let Some(Error { message, .. }) = errors.first() {
        notes.push(format!("Some groups are incomplete: {message}."));
    }
    groups
}

impl Group {
    fn read(&mut self, client: &mut Client) -> Result<()> {
        let listed = &self.listed;
        let description = groups::describe_members(client, listed)?;
        self.members = Some(description.as_ref().map_or(0, |group| group.members.len()));
        let (id, protocol_type) = (&listed.group_id, &listed.protocol_type);
        self.progress = Some(Progress::read(
            client,
            id,
            protocol_type,
            description.as_ref(),
        )?);
        Ok(())
    }
}
