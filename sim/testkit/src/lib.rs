//! Real Trialog brokers inside a test, on simulated disks and links. The same seed and the same calls give the same run.
//!
//! With `--cfg madsim`, `madsim::Brokers` serves them on madsim's network. For another simulator, drive a [`Cluster`] yourself: it has no
//! thread, socket or clock.
//!
//! ```
//! use std::time::Duration;
//! use trialog_testkit::{Cluster, Config, Event, Fault};
//!
//! let mut cluster = Cluster::start(&Config::new(3).topic("orders", 1), 7, 1_800_000_000_000)?;
//! let leader = cluster.leader("orders", 0).expect("a leader");
//!
//! let connection = cluster.connect(leader);
//! let api_versions = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0];
//! cluster.send(connection, &api_versions);
//! cluster.run_until(Duration::from_secs(1));
//! assert!(matches!(cluster.poll(), Some(Event::Received(..))));
//!
//! cluster.inject(leader, Fault::PowerCut, Duration::from_secs(30));
//! cluster.run_until(Duration::from_secs(20));
//! assert!(cluster.leader("orders", 0).is_some_and(|new| new != leader));
//! # Ok::<(), trialog_testkit::Error>(())
//! ```
#![forbid(unsafe_code)]

#[cfg(madsim)]
pub mod madsim;

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use trialog_sim_base::faults;
use trialog_sim_env::plan::Properties;
use trialog_sim_hosted::{Hosted, Layout, NodeFault, Received, Setup, Topic};
use trialog_wire::ids::{ConnId, NodeId};

/// The brokers, their properties and their first topics.
#[derive(Clone, Debug)]
pub struct Config {
    brokers: usize,
    properties: Properties,
    topics: Vec<Topic>,
}

/// Why a cluster did not start.
#[derive(Clone, Debug)]
pub struct Error(String);

/// A cluster that runs only inside [`Cluster::run_until`]. Brokers have the ids 1, 2 and so on; a method panics if it gets another.
#[derive(Debug)]
pub struct Cluster {
    hosted: Hosted,
    addresses: Vec<SocketAddr>,
    started_at: u64,
}

/// A client's connection to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Connection(u64);

/// An event for a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The broker has sent these bytes.
    Received(Connection, Vec<u8>),
    /// The connection has ended, or could not be opened.
    Closed(Connection),
}

/// A fault of one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// Its machine loses power. Unsynced writes are lost, torn or reordered, and its connections hang.
    PowerCut,
    /// Its process is killed. The page cache survives, and its connections are reset.
    Crash,
    /// The other nodes cannot reach it, but clients can.
    Isolation,
}

impl Config {
    /// From 1 to 7 brokers. With three or more, topics get three replicas and a minimum ISR of 2.
    #[must_use]
    pub fn new(brokers: usize) -> Config {
        Config {
            brokers,
            properties: Properties::new(),
            topics: Vec::new(),
        }
    }

    /// Sets one of Kafka's broker properties on all brokers.
    #[must_use]
    pub fn property(mut self, name: &str, value: &str) -> Config {
        self.properties.insert(name.to_owned(), value.to_owned());
        self
    }

    /// Adds a topic. Clients can create further ones.
    #[must_use]
    pub fn topic(mut self, name: &str, partitions: i32) -> Config {
        self.topics.push(Topic {
            name: name.to_owned(),
            partitions: Some(partitions),
            ..Topic::default()
        });
        self
    }
}

impl Cluster {
    /// A cluster that serves its topics, at time zero. `unix_time_ms` sets the brokers' clocks, which must roughly agree with the clients'.
    ///
    /// # Errors
    /// The number of brokers, a property or a topic is invalid, or a property has no effect in Trialog.
    pub fn start(config: &Config, seed: u64, unix_time_ms: i64) -> Result<Cluster, Error> {
        let layout = Layout::new(
            config.brokers,
            &Default::default(),
            config.properties.clone(),
            false,
        )
        .map_err(|error| Error(error.to_string()))?;
        if let Some(name) = config
            .properties
            .keys()
            .find(|name| !trialog_base::config::effective::is_effective(name))
        {
            return Err(Error(format!("{name} has no effect in Trialog")));
        }
        let addresses = Vec::from_iter(
            (1..)
                .take(config.brokers)
                .map(|id| SocketAddr::from(([10, 92, 0, id], 9092))),
        );
        let advertised = Vec::from_iter(
            addresses
                .iter()
                .map(|address| (address.ip().to_string(), address.port())),
        );
        let setup = Setup {
            seed,
            layout: &layout,
            topics: &config.topics,
            addresses: &advertised,
            wall_ms: unix_time_ms,
            is_observed: false,
        };
        let hosted = Hosted::start(setup).map_err(Error)?;
        Ok(Cluster {
            started_at: hosted.now(),
            hosted,
            addresses,
        })
    }

    /// The address that each broker advertises, in the order of their ids: 10.92.0.1:9092 and so on.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The time of the cluster's next work. Any other call may bring it forward.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Duration> {
        Some(Duration::from_nanos(
            self.hosted.next_event_at()? - self.started_at,
        ))
    }

    /// Advances the time. The other methods act at the latest time so far.
    ///
    /// # Panics
    /// If a broker breaks one of its invariants, which is a bug in Trialog.
    pub fn run_until(&mut self, time: Duration) {
        self.hosted.run_until(self.started_at + nanos(time));
        if let Some(failure) = self.hosted.view().failure() {
            panic!("a Trialog broker has failed: {failure}");
        }
    }

    /// Opens a connection. It accepts bytes at once.
    pub fn connect(&mut self, broker: i32) -> Connection {
        Connection(self.hosted.connect(NodeId(broker)).0)
    }

    /// Sends bytes of Kafka's protocol. They are dropped if the connection has ended.
    pub fn send(&mut self, connection: Connection, bytes: &[u8]) {
        self.hosted
            .send(ConnId(connection.0), bytes.to_vec().into());
    }

    /// Closes a connection. The bytes that were sent on it still arrive.
    pub fn close(&mut self, connection: Connection) {
        self.hosted.close(ConnId(connection.0));
    }

    /// Takes the next event for a client.
    pub fn poll(&mut self) -> Option<Event> {
        let (ConnId(id), received) = self.hosted.receive()?;
        Some(match received {
            Received::Bytes(bytes) => Event::Received(Connection(id), bytes.into()),
            Received::Closed => Event::Closed(Connection(id)),
        })
    }

    /// Injects a fault now. After `duration`, the broker starts again or can be reached again.
    pub fn inject(&mut self, broker: i32, fault: Fault, duration: Duration) {
        let kind = match fault {
            Fault::PowerCut => faults::Fault::PowerCut,
            Fault::Crash => faults::Fault::ProcessCrash,
            Fault::Isolation => faults::Fault::Isolation,
        };
        self.hosted.inject(
            NodeFault {
                kind,
                node: NodeId(broker),
                peer: None,
                duration: nanos(duration),
            },
            0,
        );
    }

    /// The leader of a partition in the cluster's newest metadata.
    #[must_use]
    pub fn leader(&self, topic: &str, partition: i32) -> Option<i32> {
        Some(self.hosted.view().leader(topic, partition)?.0)
    }

    /// A hash of all that the brokers have received and done. Within a release, equal runs have equal hashes.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hosted.view().hash()
    }
}

/// The limit, of over a century, keeps sums of times from overflowing.
fn nanos(duration: Duration) -> u64 {
    duration.as_nanos().min(u128::from(u64::MAX / 4)) as u64
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}
