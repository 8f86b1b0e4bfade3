//! Finds the transactions that block `read_committed` consumers: those that no coordinator knows, and those that have been open for long.
//!
//! The partitions are described before and after the coordinators. A transaction that is open both times was open in between, so a
//! coordinator that does not list it will never end it.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use trialog_client::transactions::{OpenTransaction, describe_producers, open_transactions};
use trialog_client::{Client, Connection, Error, TopicPartition, partitions_of, view};
use trialog_metadata::TRANSACTIONS_TOPIC;
use trialog_terminal::output::quoted;
use trialog_wire::wire::{DescribeTransactionsRequest, ErrorCode, ListTransactionsRequest, Str};

use super::cluster::{Problem, address};
use super::view::{TRANSACTIONS, unchecked};
use super::{Probes, Responses, TIMEOUT};

/// The default `transaction.timeout.ms`. Some applications keep transactions open for longer, so that is not a problem in itself.
const LONG_MS: i64 = 60_000;
const PARTITIONS_PER_REQUEST: usize = 500;

/// The result of the search.
pub struct Transactions {
    pub blocking: Vec<Blocking>,
    /// The parts of the search that the user may not run.
    pub unchecked: Vec<Problem>,
}

/// A transaction that blocks the readers of one partition.
#[derive(Serialize)]
pub struct Blocking {
    pub topic: String,
    pub partition: i32,
    /// Readers get no record from this offset on.
    pub start_offset: i64,
    pub producer_id: i64,
    /// `None` if no coordinator knows the transaction: it hangs.
    pub transactional_id: Option<String>,
    /// The command that ends it.
    pub command: String,
}

/// A reachable broker, and the partitions that it leads.
struct Broker {
    connection: Connection,
    leads: Vec<TopicPartition>,
    /// The user may not read the topic of one of these partitions.
    is_denied: bool,
}

/// The coordinators' view of a producer's transaction in a partition.
struct Known {
    transactional_id: Str,
    is_long: bool,
}

/// Searches the topics that the user may read. ACLs hide `hidden_topics` further topics.
pub fn find(responses: &Responses, probes: &Probes, hidden_topics: usize) -> Transactions {
    let mut brokers = connect(responses, probes);
    let mut blocking = find_blocking(responses, &mut brokers);
    let mut gaps = Vec::new();
    if hidden_topics > 0 || brokers.values().any(|broker| broker.is_denied) {
        let user = responses.connector.user();
        let to_do = format!("That needs Read on all topics for {user}.");
        gaps.push(unchecked(TRANSACTIONS, to_do));
    }
    // A transaction whose id is hidden looks like a hanging one, and must not be aborted.
    let is_hanging = |open: &Blocking| open.transactional_id.is_none();
    if blocking.iter().any(is_hanging)
        && !(responses.with_client(probes, sees_all_coordinators)).unwrap_or(false)
    {
        blocking.retain(|open| !is_hanging(open));
        gaps.push(unchecked(
            "whether the open transactions hang",
            format!("That needs Describe on all transactional ids, and on {TRANSACTIONS_TOPIC}."),
        ));
    }
    Transactions {
        blocking,
        unchecked: gaps,
    }
}

fn sees_all_coordinators(client: &mut Client) -> Result<bool, Error> {
    Ok(view::hidden_transactional_ids(client)?.is_empty()
        && view::denied_topics(client, &[TRANSACTIONS_TOPIC.into()])?.is_empty())
}

/// Returns nothing while a coordinator is unavailable, because any transaction may be one of its own.
fn find_blocking(responses: &Responses, brokers: &mut BTreeMap<i32, Broker>) -> Vec<Blocking> {
    let before = describe_partitions(brokers);
    if before.is_empty() {
        return Vec::new();
    }
    let topics = responses.metadata.topics.iter();
    let state = topics.filter(|topic| topic.name.as_deref() == Some(TRANSACTIONS_TOPIC));
    let mut coordinators = state.flat_map(|topic| &topic.partitions);
    if !coordinators.all(|partition| brokers.contains_key(&partition.leader_id)) {
        return Vec::new();
    }
    let Some(mut known) = describe_coordinators(brokers) else {
        return Vec::new();
    };
    let mut after = describe_partitions(brokers);
    // No broker lists the transactions of a coordinator that is moving, so a hanging one must be missing twice.
    let is_unknown =
        |open: &OpenTransaction| !known.contains_key(&(open.producer_id, open.partition.clone()));
    if before.intersection(&after).any(is_unknown) {
        std::thread::sleep(std::time::Duration::from_secs(2));
        let Some(again) = describe_coordinators(brokers) else {
            return Vec::new();
        };
        known.extend(again);
        after = describe_partitions(brokers);
    }
    let blocking = before.intersection(&after).filter_map(|open| {
        match known.get(&(open.producer_id, open.partition.clone())) {
            Some(known) if !known.is_long => None,
            known => Some(Blocking::new(
                open,
                known.map(|known| &known.transactional_id),
            )),
        }
    });
    blocking.collect()
}

fn connect(responses: &Responses, probes: &Probes) -> BTreeMap<i32, Broker> {
    let mut brokers = BTreeMap::new();
    for broker in &responses.cluster.brokers {
        if probes.get(&broker.broker_id).is_some_and(Result::is_ok)
            && !broker.is_fenced
            && let Ok(connection) =
                Connection::open(&address(broker), &responses.connector, TIMEOUT)
        {
            let leads = Vec::new();
            brokers.insert(
                broker.broker_id,
                Broker {
                    connection,
                    leads,
                    is_denied: false,
                },
            );
        }
    }
    let imports = probes
        .values()
        .flatten()
        .find_map(|probe| probe.imports.as_ref());
    for topic in &responses.metadata.topics {
        // The coordinators of an imported topic are in another cluster.
        if imports
            .zip(topic.name.as_deref())
            .is_some_and(|(imports, name)| imports.contains_key(name))
        {
            continue;
        }
        for (partition, state) in partitions_of(topic).into_iter().zip(&topic.partitions) {
            if let Some(leader) = brokers.get_mut(&state.leader_id) {
                leader.leads.push(partition);
            }
        }
    }
    brokers
}

fn describe_partitions(brokers: &mut BTreeMap<i32, Broker>) -> BTreeSet<OpenTransaction> {
    let mut open = BTreeSet::new();
    for Broker {
        connection,
        leads,
        is_denied,
    } in brokers.values_mut()
    {
        let requests = leads.chunks(PARTITIONS_PER_REQUEST).map(describe_producers);
        for response in requests.map_while(|request| connection.call(&request).ok()) {
            let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
            *is_denied |= results.any(|it| it.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED);
            open.extend(open_transactions(&response));
        }
    }
    open
}

/// The unfinished transactions by producer id and partition; `None` if the list is incomplete.
fn describe_coordinators(
    brokers: &mut BTreeMap<i32, Broker>,
) -> Option<BTreeMap<(i64, TopicPartition), Known>> {
    let mut known = BTreeMap::new();
    for Broker { connection, .. } in brokers.values_mut() {
        let mut list = |duration_filter| {
            let request = ListTransactionsRequest {
                state_filters: ["Ongoing", "PrepareCommit", "PrepareAbort"]
                    .map(Str::from)
                    .into(),
                duration_filter,
                ..Default::default()
            };
            let response = connection.call(&request).ok();
            let listed = response.filter(|response| response.error_code == ErrorCode::NONE)?;
            let ids = listed.transaction_states.into_iter();
            Some(Vec::from_iter(ids.map(|state| state.transactional_id)))
        };
        let transactional_ids = list(-1)?;
        // Kafka has this filter from 3.8 on.
        let long = BTreeSet::from_iter(list(LONG_MS).unwrap_or_default());
        let request = DescribeTransactionsRequest {
            transactional_ids,
            ..Default::default()
        };
        for state in connection.call(&request).ok()?.transaction_states {
            if state.error_code != ErrorCode::NONE {
                return None;
            }
            for topic in &state.topics {
                for index in &topic.partitions {
                    let entry = Known {
                        transactional_id: state.transactional_id.clone(),
                        is_long: long.contains(&state.transactional_id),
                    };
                    let partition = TopicPartition::new(&topic.topic, *index);
                    known.insert((state.producer_id, partition), entry);
                }
            }
        }
    }
    Some(known)
}

/// A name as the last argument of a shell command.
fn last_argument(name: &str) -> String {
    let word = quoted(name);
    match name.starts_with('-') {
        true => format!("-- {word}"),
        false => word,
    }
}

impl Blocking {
    fn new(open: &OpenTransaction, transactional_id: Option<&Str>) -> Blocking {
        let (TopicPartition { topic, index }, start_offset) = (&open.partition, open.start_offset);
        Blocking {
            topic: topic.to_string(),
            partition: *index,
            start_offset,
            producer_id: open.producer_id,
            transactional_id: transactional_id.map(ToString::to_string),
            command: match transactional_id {
                Some(id) => format!("trialog transaction fence {}", last_argument(id)),
                None => format!(
                    "trialog transaction abort --partition {index} --start-offset {start_offset} {}",
                    last_argument(topic)
                ),
            },
        }
    }

    /// The text for people. Only a hanging transaction counts as a problem of the cluster.
    pub fn describe(&self) -> Problem {
        let (topic, partition, offset) = (&self.topic, self.partition, self.start_offset);
        let effect = match topic.as_str() {
            trialog_metadata::OFFSETS_TOPIC => {
                format!(
                    "keeps consumers from fetching the offsets that it wrote to {topic}-{partition}"
                )
            }
            _ => {
                format!("blocks read_committed consumers of {topic}-{partition} at offset {offset}")
            }
        };
        let (what, advice) = match &self.transactional_id {
            Some(id) => (
                format!("The transaction of {id} has been open for over a minute, and {effect}."),
                "If it is decided, it ends once all its partitions are writable. Otherwise it is aborted at its timeout. If its producer is gone, end it now with",
            ),
            None => (
                format!(
                    "A hanging transaction of producer {} {effect}.",
                    self.producer_id
                ),
                "No coordinator will end it. Abort it with",
            ),
        };
        let to_do = format!("{advice}: {}", self.command);
        Problem { what, to_do }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_argument_of_the_printed_command() {
        assert_eq!(last_argument("app-1.x_y"), "app-1.x_y");
        assert_eq!(last_argument("a'; $(b)"), r#""a'; "'$(b)'"#);
        assert_eq!(last_argument("--help"), "-- --help");
    }
}
