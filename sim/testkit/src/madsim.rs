//! Serves a [`Cluster`] on madsim's network, in madsim's time and from its seed.
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "madsim runs one thread, and replaces the clocks"
)]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use madsim::net::{TcpListener, TcpStream};
use madsim::runtime::Handle;
use madsim::time::{Instant, timeout};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::{Cluster, Config, Connection, Error, Event, Fault};

/// The brokers of a madsim test, which can have one such cluster. They run until the test ends.
///
/// Each is a madsim node named `trialog-ID`, so madsim's network faults apply between it and clients. Do not kill or pause such a node:
/// use [`Brokers::inject`].
#[derive(Clone, Debug)]
pub struct Brokers(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    started: Instant,
    changed: Notify,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    cluster: Cluster,
    writers: BTreeMap<Connection, UnboundedSender<Vec<u8>>>,
}

impl Brokers {
    /// Starts the brokers, and returns when they accept connections.
    ///
    /// # Errors
    /// As for [`Cluster::start`].
    pub async fn start(config: &Config) -> Result<Brokers, Error> {
        let runtime = Handle::current();
        let unix_time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let cluster = Cluster::start(config, runtime.seed(), unix_time.as_millis() as i64)?;
        let state = Mutex::new(State {
            cluster,
            writers: BTreeMap::new(),
        });
        let brokers = Brokers(Arc::new(Shared {
            started: Instant::now(),
            changed: Notify::new(),
            state,
        }));
        for (address, id) in brokers.addresses().into_iter().zip(1..) {
            let node = runtime
                .create_node()
                .name(format!("trialog-{id}"))
                .ip(address.ip())
                .build();
            let bound = node
                .spawn(TcpListener::bind(address))
                .await
                .expect("the node runs");
            node.spawn(brokers.clone().accept(
                bound.map_err(|error| Error(format!("cannot listen on {address}: {error}")))?,
                id,
            ));
        }
        runtime
            .create_node()
            .name("trialog")
            .build()
            .spawn(brokers.clone().keep_time());
        Ok(brokers)
    }

    /// The bootstrap servers. A client must run on a madsim node that has an IP address.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.at_present(|state| state.cluster.addresses().to_vec())
    }

    /// See [`Cluster::inject`].
    pub fn inject(&self, broker: i32, fault: Fault, duration: Duration) {
        self.change(|state| state.cluster.inject(broker, fault, duration));
    }

    /// See [`Cluster::leader`].
    #[must_use]
    pub fn leader(&self, topic: &str, partition: i32) -> Option<i32> {
        self.at_present(|state| state.cluster.leader(topic, partition))
    }

    /// See [`Cluster::hash`].
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.at_present(|state| state.cluster.hash())
    }

    /// Brings the cluster to madsim's time, and then acts on it.
    fn at_present<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        let state = &mut *self.0.state.lock().expect("a broker has failed");
        state.cluster.run_until(self.0.started.elapsed());
        while let Some(event) = state.cluster.poll() {
            match event {
                Event::Received(connection, bytes) => drop(
                    state
                        .writers
                        .get(&connection)
                        .map(|writer| writer.send(bytes)),
                ),
                Event::Closed(connection) => drop(state.writers.remove(&connection)),
            }
        }
        act(state)
    }

    fn change<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        self.0.changed.notify_one();
        self.at_present(act)
    }

    async fn keep_time(self) {
        // The cluster may have no next event, but a timer needs a time.
        const SLEEP_MAX: Duration = Duration::from_secs(60);
        loop {
            let next = self
                .at_present(|state| state.cluster.next_wakeup())
                .unwrap_or(Duration::MAX);
            let _ = timeout(
                next.saturating_sub(self.0.started.elapsed()).min(SLEEP_MAX),
                self.0.changed.notified(),
            )
            .await;
        }
    }

    async fn accept(self, listener: TcpListener, broker: i32) {
        while let Ok((stream, _)) = listener.accept().await {
            madsim::task::spawn(self.clone().relay(stream, broker));
        }
    }

    async fn relay(self, mut stream: TcpStream, broker: i32) {
        let (writer, mut responses) = unbounded_channel();
        let connection = self.change(|state| {
            let connection = state.cluster.connect(broker);
            state.writers.insert(connection, writer);
            connection
        });
        let mut buffer = vec![0; 64 << 10];
        loop {
            tokio::select! {
                biased;
                response = responses.recv() => {
                    let Some(bytes) = response else { break };
                    if stream.write_all(&bytes).await.is_err() || stream.flush().await.is_err() {
                        break;
                    }
                }
                read = stream.read(&mut buffer) => {
                    let Ok(len @ 1..) = read else { break };
                    self.change(|state| state.cluster.send(connection, &buffer[..len]));
                }
            }
        }
        self.change(|state| {
            state.writers.remove(&connection);
            state.cluster.close(connection);
        });
    }
}
