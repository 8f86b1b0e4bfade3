//! Routes requests to partition leaders, group coordinators and the controller, and retries when they move.

use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use trialog_wire::ids::Uuid;
use trialog_wire::wire::metadata_request::MetadataRequestTopic;
use trialog_wire::wire::metadata_response::MetadataResponseTopic;
use trialog_wire::wire::{
    ApiKey, ErrorCode, FindCoordinatorRequest, MetadataRequest, MetadataResponse, Request, Str,
};

use super::awaited::AwaitedBroker;
use super::connection::{Connection, address};
use super::connector::Connector;
use super::error::{Backoff, Error, Result};
use super::software::Software;
use super::topic_partition::TopicPartition;

/// How long a connection attempt runs alone before the next address is also tried.
const CONNECT_STAGGER: Duration = Duration::from_millis(250);

/// A client of one cluster. Brokers are identified by their addresses.
pub struct Client {
    bootstrap: Vec<String>,
    connector: Arc<Connector>,
    /// How long an operation is retried.
    timeout: Duration,
    connections: BTreeMap<String, Connection>,
    /// The broker for requests that any broker can serve.
    default_broker: String,
    /// Broker addresses by id, from the last Metadata response.
    brokers: BTreeMap<i32, String>,
    /// The last known id of each topic.
    topic_ids: BTreeMap<Str, Uuid>,
    /// Cached routes, cleared after every error.
    leaders: BTreeMap<TopicPartition, i32>,
    coordinators: BTreeMap<Str, String>,
    /// The API of the last request. An authorization error in its response does not say which operation was denied.
    last_api: ApiKey,
    /// Set within [`Client::once`].
    is_single_attempt: bool,
    awaited: AwaitedBroker,
}

/// Partitions by the address of their leader.
#[derive(Default)]
pub struct Routes {
    /// The partitions that have a live leader.
    pub by_leader: BTreeMap<String, Vec<TopicPartition>>,
    /// Set if a partition is missing from `by_leader`.
    pub error: Option<Error>,
}

impl Client {
    /// Connects to one of the `bootstrap` servers. Does not retry, so that a wrong address fails at once.
    pub fn connect(
        bootstrap: Vec<String>,
        connector: Arc<Connector>,
        timeout: Duration,
    ) -> Result<Client> {
        let mut client = Client::new(bootstrap, connector, timeout);
        client.any_broker()?;
        Ok(client)
    }

    /// A client of the same cluster with separate connections, for another thread.
    pub fn duplicate(&self) -> Client {
        Client {
            brokers: self.brokers.clone(),
            ..Client::new(
                self.bootstrap.clone(),
                Arc::clone(&self.connector),
                self.timeout,
            )
        }
    }

    fn new(bootstrap: Vec<String>, connector: Arc<Connector>, timeout: Duration) -> Client {
        Client {
            bootstrap,
            connector,
            timeout,
            connections: BTreeMap::new(),
            default_broker: String::new(),
            brokers: BTreeMap::new(),
            topic_ids: BTreeMap::new(),
            leaders: BTreeMap::new(),
            coordinators: BTreeMap::new(),
            last_api: ApiKey::ApiVersions,
            is_single_attempt: false,
            awaited: AwaitedBroker::default(),
        }
    }

    /// Runs `attempt` until it succeeds, fails with a fatal error, or times out.
    pub fn retry<T>(&mut self, mut attempt: impl FnMut(&mut Client) -> Result<T>) -> Result<T> {
        let mut backoff = self.backoff();
        loop {
            match attempt(self) {
                Ok(value) => return Ok(value),
                Err(error) => self.recover(&mut backoff, error)?,
            }
        }
    }

    /// Runs `operations` without retries, for a caller that prefers a partial result to a wait.
    pub fn once<T>(&mut self, operations: impl FnOnce(&mut Client) -> T) -> T {
        let outer = std::mem::replace(&mut self.is_single_attempt, true);
        let result = operations(self);
        self.is_single_attempt = outer;
        result
    }

    /// How long an operation is retried.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The servers and the connector with which it was created.
    pub fn bootstrap(&self) -> (&[String], &Arc<Connector>) {
        (&self.bootstrap, &self.connector)
    }

    /// Shows another thread which broker this client waits for.
    pub fn awaited_broker(&self) -> AwaitedBroker {
        self.awaited.clone()
    }

    /// Starts the timeout of an operation.
    pub fn backoff(&self) -> Backoff {
        Backoff::new(self.timeout)
    }

    /// Prepares the next attempt after `error`, or returns the error if there is none.
    pub fn recover(&mut self, backoff: &mut Backoff, error: Error) -> Result<()> {
        self.reset_routes();
        let error = self.explain(error);
        if self.is_single_attempt {
            return Err(error);
        }
        backoff.wait(error)
    }

    /// Forgets the leaders and coordinators, so that the next request looks them up again.
    pub fn reset_routes(&mut self) {
        self.leaders.clear();
        self.coordinators.clear();
        // An isolated broker responds with stale metadata, so switch to the next one.
        let others = self
            .brokers
            .values()
            .skip_while(|broker| **broker != self.default_broker);
        if let Some(next) = others.skip(1).chain(self.brokers.values()).next() {
            self.default_broker = next.clone();
        }
    }

    /// If the ACLs denied the last request, adds the user and the missing permission to `error`.
    pub fn explain(&self, error: Error) -> Error {
        error.explain_denial(self.last_api, || self.connector.user())
    }

    /// Leaves time to retry on another broker after one has hung.
    fn request_timeout(&self) -> Duration {
        Duration::from_secs((self.timeout.as_secs() / 3).max(1))
    }

    /// The `timeout_ms` of requests. It expires first, so that the broker can report the cause.
    pub fn broker_timeout_ms(&self) -> i32 {
        i32::try_from(self.request_timeout().as_millis() * 4 / 5).unwrap_or(i32::MAX)
    }

    /// Runs `operation` on the connection to `broker`, and closes the connection if it fails.
    pub fn with_connection<T>(
        &mut self,
        broker: &str,
        operation: impl FnOnce(&mut Connection) -> std::result::Result<T, String>,
    ) -> Result<T> {
        let timeout = self.request_timeout();
        let open = || Connection::open(broker, &self.connector, timeout);
        let connection = match self.connections.entry(broker.to_owned()) {
            Entry::Occupied(entry) => Ok(entry.into_mut()),
            Entry::Vacant(entry) => match self.awaited.during(broker, open) {
                Ok(new) => Ok(entry.insert(new)),
                Err(cause) if self.bootstrap.iter().any(|server| server == broker) => Err(cause),
                // The user never typed this address, so say where it comes from.
                Err(cause) => Err(cause.of("(from a broker's advertised.listeners)")),
            },
        };
        let result = connection.and_then(|connection| {
            let value = self.awaited.during(broker, || operation(connection));
            let value = value.map_err(|cause| connection.error(cause))?;
            self.last_api = connection.last_api();
            Ok(value)
        });
        result.map_err(|error| {
            self.connections.remove(broker);
            error.of(broker)
        })
    }

    /// Opens a connection that belongs to the caller.
    pub fn open(&self, broker: &str) -> Result<Connection> {
        Connection::open(broker, &self.connector, self.request_timeout())
            .map_err(|error| error.of(broker))
    }

    /// Whether `broker` serves `api`.
    pub fn supports(&mut self, broker: &str, api: ApiKey) -> Result<bool> {
        self.with_connection(broker, |connection| Ok(connection.version(api).is_some()))
    }

    /// Whether any broker serves `api`. Retries.
    pub fn serves(&mut self, api: ApiKey) -> Result<bool> {
        let (_, version) = self.retry(|client| client.any_broker_version(api))?;
        Ok(version.is_some())
    }

    /// The software of the live broker at the address `broker`.
    pub fn software(&mut self, broker: &str) -> Result<Software> {
        let id_of = |brokers: &BTreeMap<i32, String>| {
            let mut brokers = brokers.iter();
            brokers.find_map(|(id, address)| (address == broker).then_some(*id))
        };
        let id = match id_of(&self.brokers) {
            Some(id) => id,
            None => id_of(&self.brokers()?)
                .ok_or_else(|| Error::retriable(format_args!("{broker} is not a live broker")))?,
        };
        self.with_connection(broker, |connection| connection.software(id))
    }

    /// The address of any broker, and the version of `api` that requests to it use.
    pub fn any_broker_version(&mut self, api: ApiKey) -> Result<(String, Option<i16>)> {
        let broker = self.any_broker()?;
        let version = self.with_connection(&broker, |connection| Ok(connection.version(api)))?;
        Ok((broker, version))
    }

    /// Sends one request to `broker`, without retries.
    pub fn call<R: Request>(&mut self, broker: &str, request: &R) -> Result<R::Response> {
        if !self.supports(broker, R::API)? {
            return Err(Error::fatal(format_args!(
                "{broker} does not serve {} requests. Check that it is a broker's client listener",
                R::API.name()
            )));
        }
        self.with_connection(broker, |connection| connection.call(request))
    }

    /// Sends each broker its request before it waits for any response.
    pub fn call_each<R: Request>(
        &mut self,
        requests: &BTreeMap<String, R>,
    ) -> Vec<Result<R::Response>> {
        let sent: Vec<Result<()>> = requests
            .iter()
            .map(|(broker, request)| {
                self.with_connection(broker, |connection| connection.send(request))
            })
            .collect();
        sent.into_iter()
            .zip(requests.keys())
            .map(|(sent, broker)| {
                sent.and_then(|()| self.with_connection(broker, Connection::receive::<R>))
            })
            .collect()
    }

    /// Sends one request to any broker.
    pub fn call_any<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        let broker = self.any_broker()?;
        self.call(&broker, request)
    }

    /// Sends one request to the broker that Metadata names as the controller.
    pub fn call_controller<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        let id = self.metadata(Some(&[]), false)?.controller_id;
        match self.brokers.get(&id).cloned() {
            Some(broker) => self.call(&broker, request),
            None => self.call_any(request),
        }
    }

    /// Sends one request to the coordinator of `group`.
    pub fn call_coordinator<R: Request>(
        &mut self,
        group: &Str,
        request: &R,
    ) -> Result<R::Response> {
        let broker = self.coordinator(group)?;
        self.call(&broker, request)
    }

    /// The address of the coordinator of `group`.
    pub fn coordinator(&mut self, group: &Str) -> Result<String> {
        if let Some(broker) = self.coordinators.get(group) {
            return Ok(broker.clone());
        }
        let response = self.call_any(&FindCoordinatorRequest {
            key: group.clone(),
            ..Default::default()
        })?;
        Error::check(
            response.error_code,
            None,
            format_args!("find group {group}"),
        )?;
        let broker = address(&response.host, response.port);
        self.coordinators.insert(group.clone(), broker.clone());
        Ok(broker)
    }

    /// The addresses of the live brokers, by id.
    pub fn brokers(&mut self) -> Result<BTreeMap<i32, String>> {
        self.metadata(Some(&[]), false)?;
        Ok(self.brokers.clone())
    }

    /// Fetches the metadata of `topics`, or of all topics, and updates the cached routes. The response is sorted.
    pub fn metadata(
        &mut self,
        topics: Option<&[Str]>,
        auto_create: bool,
    ) -> Result<MetadataResponse> {
        let entry = |name: &Str| MetadataRequestTopic {
            name: Some(name.clone()),
            ..Default::default()
        };
        let mut response = self.call_any(&MetadataRequest {
            topics: topics.map(|names| names.iter().map(entry).collect()),
            allow_auto_topic_creation: auto_create,
            ..Default::default()
        })?;
        if auto_create {
            self.last_api = ApiKey::CreateTopics;
        }
        Error::check(response.error_code, None, "fetch metadata")?;
        if response.brokers.is_empty() {
            return Err(Error::retriable("the cluster has no live broker"));
        }
        self.brokers = response
            .brokers
            .iter()
            .map(|broker| (broker.node_id, address(&broker.host, broker.port)))
            .collect();
        response.topics.sort_by(|a, b| a.name.cmp(&b.name));
        for topic in &mut response.topics {
            if let (ErrorCode::NONE, Some(name)) = (topic.error_code, &topic.name) {
                self.topic_ids.insert(name.clone(), topic.topic_id);
            }
            topic
                .partitions
                .sort_by_key(|partition| partition.partition_index);
            let leaders = topic.partitions.iter().map(|partition| partition.leader_id);
            self.leaders
                .extend(partitions_of(topic).into_iter().zip(leaders));
        }
        Ok(response)
    }

    /// The id of a topic in the last Metadata response that had it. It changes if the topic is deleted and created again.
    pub fn topic_id(&self, name: &Str) -> Option<Uuid> {
        self.topic_ids.get(name).copied()
    }

    /// Groups `partitions` by leader, in their given order.
    pub fn route(&mut self, partitions: Vec<TopicPartition>) -> Result<Routes> {
        let mut unknown: Vec<Str> = partitions
            .iter()
            .filter(|partition| !self.leaders.contains_key(partition))
            .map(|partition| partition.topic.clone())
            .collect();
        unknown.dedup();
        if !unknown.is_empty() {
            self.metadata(Some(&unknown), false)?;
        }
        let mut routes = Routes::default();
        for partition in partitions {
            let problem = match self.leaders.get(&partition).map(|id| self.brokers.get(id)) {
                Some(Some(broker)) => {
                    routes
                        .by_leader
                        .entry(broker.clone())
                        .or_default()
                        .push(partition);
                    continue;
                }
                Some(None) => "has no leader",
                None => "does not exist",
            };
            routes.error = Some(Error::retriable(format_args!(
                "partition {partition} {problem}"
            )));
        }
        Ok(routes)
    }

    /// The metadata of a topic, or `None` if it does not exist. Retries.
    pub fn find_topic(&mut self, name: &Str) -> Result<Option<MetadataResponseTopic>> {
        self.retry(|client| {
            let mut response = client.metadata(Some(std::slice::from_ref(name)), false)?;
            let topic = response.topics.pop().ok_or_else(|| Error::omitted(name))?;
            if topic.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                return Ok(None);
            }
            Error::check(topic.error_code, None, format_args!("use topic {name}"))?;
            Ok(Some(topic))
        })
    }

    /// The metadata of a topic that must exist.
    pub fn topic(&mut self, name: &Str) -> Result<MetadataResponseTopic> {
        self.find_topic(name)?.ok_or_else(|| {
            let suggestion = self.suggest_topic(name);
            Error::fatal(format_args!("topic {name} does not exist.{suggestion} See `trialog topic list`, or create it with `trialog topic create {name}`"))
        })
    }

    /// ` Did you mean orders?` if another topic is spelt almost like `name`, and otherwise nothing.
    pub fn suggest_topic(&mut self, name: &Str) -> String {
        let typed = name.to_ascii_lowercase();
        let distance_max = (typed.len() / 4).min(2);
        let topics = self.metadata(None, false).map(|response| response.topics);
        let names = topics.into_iter().flatten().filter_map(|topic| topic.name);
        let similar = names
            .filter(|other| other != name && other.len().abs_diff(name.len()) <= distance_max)
            .map(|other| {
                let folded = other.to_ascii_lowercase();
                (strsim::osa_distance(&typed, &folded), other)
            });
        match similar.min() {
            Some((distance, other)) if distance <= distance_max => {
                format!(" Did you mean {other}?")
            }
            _ => String::new(),
        }
    }

    /// The partitions of `topics`, which must exist: those with the given indexes, or all if `indexes` is empty.
    pub fn partitions(&mut self, topics: &[Str], indexes: &[i32]) -> Result<Vec<TopicPartition>> {
        let mut selected = Vec::new();
        for name in topics {
            let all = partitions_of(&self.topic(name)?);
            let exists = |index: &i32| all.iter().any(|partition| partition.index == *index);
            if let Some(index) = indexes.iter().find(|index| !exists(index)) {
                let last = all.len().saturating_sub(1);
                return Err(Error::fatal(format_args!(
                    "topic {name} has no partition {index}: its partitions are 0 to {last}"
                )));
            }
            selected.extend(
                all.into_iter()
                    .filter(|partition| indexes.is_empty() || indexes.contains(&partition.index)),
            );
        }
        selected.sort();
        selected.dedup();
        Ok(selected)
    }

    /// The address of a connected broker.
    pub fn any_broker(&mut self) -> Result<String> {
        if !self.connections.contains_key(&self.default_broker) {
            let mut candidates: Vec<&String> = self.brokers.values().collect();
            candidates.extend(
                self.bootstrap
                    .iter()
                    .filter(|server| !self.brokers.values().any(|broker| broker == *server)),
            );
            candidates.sort_by_key(|broker| **broker != self.default_broker);
            let (broker, connection) =
                connect_first(&candidates, &self.connector, self.request_timeout())?;
            self.connections.insert(broker.clone(), connection);
            self.default_broker = broker;
        }
        Ok(self.default_broker.clone())
    }
}

/// The partitions of a topic in a Metadata response.
pub fn partitions_of(topic: &MetadataResponseTopic) -> Vec<TopicPartition> {
    let name = topic.name.clone().unwrap_or_default();
    topic
        .partitions
        .iter()
        .map(|partition| TopicPartition::new(&name, partition.partition_index))
        .collect()
}

/// Connects to the first of `brokers` that responds. Attempts overlap, so a hung broker causes only a short delay.
fn connect_first(
    brokers: &[&String],
    connector: &Arc<Connector>,
    timeout: Duration,
) -> Result<(String, Connection)> {
    let (sender, results) = mpsc::channel();
    let (mut waiting, mut causes) = (brokers.iter(), Vec::new());
    while causes.len() < brokers.len() {
        if let Some(broker) = waiting.next() {
            let (sender, broker, connector) =
                (sender.clone(), (*broker).clone(), Arc::clone(connector));
            std::thread::spawn(move || {
                drop(sender.send((Connection::open(&broker, &connector, timeout), broker)))
            });
        }
        match results.recv_timeout(CONNECT_STAGGER) {
            Ok((Ok(connection), broker)) => return Ok((broker, connection)),
            Ok((Err(cause), broker)) => causes.push(cause.of(broker)),
            Err(_) => {}
        }
    }
    if let Some(rejected) = causes.iter().position(|cause| !cause.is_retriable) {
        return Err(causes.swap_remove(rejected));
    }
    let causes = Vec::from_iter(causes.into_iter().map(|cause| cause.message));
    Err(Error::retriable(format_args!(
        "no broker responds: {}",
        causes.join("; ")
    )))
}
