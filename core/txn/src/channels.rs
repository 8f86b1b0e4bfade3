//! The connections on which a broker sends markers and verifications to other brokers.
//!
//! A broker serves the requests of a connection one at a time, and both kinds may wait for replication. Each kind therefore has its own
//! connections, with one request in flight on each. Work that accumulates meanwhile goes into the next request.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::io::{Component, Cx};
use trialog_base::peer::{PeerRequest, PeerResponse, Peers, SetupTimeout};
use trialog_coordinator::Waiter;
use trialog_extension::client_id;
use trialog_metadata::Image;
use trialog_wire::ids::NodeId;

use super::TopicPartition;
use super::markers::JobId;

/// Connections of each kind to one broker. With several, a request that waits for a stalled partition does not hold up all others.
const LANES: u8 = 3;

/// The requests that a channel carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// WriteTxnMarkers.
    Markers,
    /// AddPartitionsToTxn.
    Verifications,
}

/// One connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Channel {
    broker: NodeId,
    kind: Kind,
    lane: u8,
}

impl From<Channel> for NodeId {
    fn from(channel: Channel) -> NodeId {
        channel.broker
    }
}

/// The contents of a request in flight.
#[derive(Clone, Debug)]
pub enum Sent {
    /// The markers, each with its job and partition.
    Markers(Vec<(JobId, TopicPartition)>),
    /// The requests that wait for the results.
    Verifications(Vec<Waiter>),
}

/// A broker's connections to other brokers for transactions.
#[derive(Clone, Debug)]
pub struct Channels {
    /// The client that owns the connections.
    pub peers: Peers<Sent, Channel>,
    /// `inter.broker.listener.name`.
    listener: String,
    /// The channels with a request in flight, and the epoch that their broker had when it was sent.
    busy: BTreeMap<Channel, i64>,
}

impl Channels {
    /// Starts without connections.
    pub fn new(config: &Config) -> Channels {
        let client_id = client_id::transaction_coordinator(config.node_id());
        Channels {
            peers: Peers::new(Component::Transaction, client_id, SetupTimeout::of(config))
                .with_login(config.channel_mechanism(Component::Transaction.channel())),
            listener: config.inter_broker_listener(),
            busy: BTreeMap::new(),
        }
    }

    /// A channel to `broker` without a request in flight.
    pub fn idle(&self, broker: NodeId, kind: Kind) -> Option<Channel> {
        let mut lanes = (0..LANES).map(|lane| Channel { broker, kind, lane });
        lanes.find(|channel| !self.busy.contains_key(channel))
    }

    /// Sends a request on an idle channel. Exactly one reply follows.
    pub fn send(
        &mut self,
        cx: &mut Cx,
        image: &Image,
        channel: Channel,
        request: impl Into<PeerRequest>,
        timeout: Duration,
        sent: Sent,
    ) {
        if let Some((host, port)) = image.broker_address(channel.broker, &self.listener) {
            self.peers.set_address(cx, channel, host, port);
        }
        self.busy
            .insert(channel, image.broker_epoch(channel.broker));
        self.peers.send(cx, channel, request, timeout, sent);
    }

    /// Fails the requests to brokers that were fenced or have restarted. Their partitions have other leaders, and a dead machine does not
    /// reset its connections.
    pub fn abandon_dead_brokers(&mut self, cx: &mut Cx, image: &Image) {
        let busy = &self.busy;
        if busy.is_empty() {
            return;
        }
        self.peers.forget(cx, |channel| {
            busy.get(&channel).is_some_and(|epoch| {
                !image.is_unfenced(channel.broker.0) || image.broker_epoch(channel.broker) != *epoch
            })
        });
    }

    /// The next request that has ended, with its response unless it failed.
    pub fn next_reply(&mut self) -> Option<(Sent, Option<PeerResponse>)> {
        let reply = self.peers.next_reply()?;
        self.busy.remove(&reply.from);
        Some((reply.waiter, reply.outcome.ok()))
    }
}
