//! Builds a hosted cluster, waits until it serves, and creates its topics.

use std::task::Poll;

use trialog_sim_base::clock::{Clock, EPOCH_MS, MILLISECOND, SECOND};
use trialog_sim_base::message;
use trialog_sim_base::net::{Link, Net};
use trialog_sim_env::inject::Injector;
use trialog_sim_env::plan::Properties;
use trialog_sim_trace::Rank;
use trialog_sim_tracer::Tracer;
use trialog_wire::ids::NodeId;
use trialog_wire::wire::{CreateTopicsRequest, ErrorCode};

use crate::connections::{CALLER, Connections};
use crate::host::{Env, External};
use crate::store::Store;
use crate::{Hosted, Layout};

const LINK: Link = Link {
    latency: 100_000,
    per_kib: 1000,
    split_per_million: 0,
    buffer: 1 << 20,
};
/// A cluster without faults becomes healthy within this time.
const TIMEOUT: u64 = 120 * SECOND;
const POLL_INTERVAL: u64 = 10 * MILLISECOND;

/// The parameters of a hosted cluster.
#[derive(Clone, Copy, Debug)]
pub struct Setup<'a> {
    /// Keys latencies, and the writes that a power loss takes.
    pub seed: u64,
    /// The nodes and their properties.
    pub layout: &'a Layout,
    /// The topics to create.
    pub topics: &'a [Topic],
    /// The valid host name or IP address, and the port, that each broker advertises.
    pub addresses: &'a [(String, u16)],
    /// The clients' wall-clock time, in milliseconds since 1970.
    pub wall_ms: i64,
    /// Collect trace events and steps. The host must then take both regularly.
    pub is_observed: bool,
}

/// A topic to create. `None` selects the brokers' default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// The number of partitions.
    pub partitions: Option<i32>,
    /// The number of replicas of each.
    pub replication_factor: Option<i16>,
    /// Topic properties.
    pub configs: Properties,
}

impl Hosted {
    /// A healthy cluster with its topics.
    ///
    /// # Errors
    /// The cluster rejects a topic, or does not start with these properties.
    pub fn start(setup: Setup<'_>) -> Result<Hosted, String> {
        let Layout {
            cluster,
            properties,
        } = setup.layout;
        let mut machines = cluster.build(setup.seed, properties, None);
        let mut net = Net::new(
            trialog_sim_machine::names(machines.len()),
            vec![LINK; CALLER + 1],
        );
        for (index, (machine, hardware)) in machines.iter_mut().zip(&cluster.machines).enumerate() {
            machine.is_checked = false;
            machine.prepares = true;
            // As on a real node, which the replay of a recording assumes.
            let config = machine.config();
            machine.set_hot_bytes(config.cache_bytes() - config.block_cache_bytes());
            machine.captured = setup.is_observed.then(Vec::new);
            machine.clock = Clock::new(
                setup.wall_ms - EPOCH_MS + hardware.skew_ms,
                hardware.drift_ppm,
            );
            (0..index).for_each(|other| net.join([other, index], LINK));
            if let Some((host, port)) = setup.addresses.get(index) {
                machine.advertise(host, *port);
                net.add_alias(host, *port, index);
            }
        }
        let mut env = Env::new(
            setup.seed,
            machines,
            net,
            External::default(),
            vec![Box::new(Injector::default()), Box::new(Store::default())],
        );
        if setup.is_observed {
            env.start_trace(Tracer::of_recording(Rank::Routine));
        }
        let mut hosted = Hosted {
            env,
            connections: Connections::default(),
            injected: 0,
        };
        hosted.await_health()?;
        for topic in setup.topics {
            hosted
                .create(topic)
                .map_err(|why| format!("cannot create the topic {}: {why}", topic.name))?;
        }
        hosted.await_health()?;
        Ok(hosted)
    }

    fn await_health(&mut self) -> Result<(), String> {
        let deadline = self.now() + TIMEOUT;
        while !self.view().is_healthy() {
            if self.now() > deadline {
                return Err(format!(
                    "the cluster does not start: {}",
                    self.view().failure().unwrap_or("check its properties")
                ));
            }
            self.run_until(self.now() + POLL_INTERVAL);
        }
        Ok(())
    }

    fn create(&mut self, topic: &Topic) -> Result<(), String> {
        let configs = topic.configs.iter().map(|(name, value)| {
            message!(create_topics_request::CreatableTopicConfig {
                name: name.clone().into(),
                value: Some(value.clone().into())
            })
        });
        let topic = message!(create_topics_request::CreatableTopic {
            name: topic.name.clone().into(),
            num_partitions: topic.partitions.unwrap_or(-1),
            replication_factor: topic.replication_factor.unwrap_or(-1),
            configs: configs.collect(),
        });
        let call = self.call(
            NodeId(1),
            &message!(CreateTopicsRequest {
                topics: vec![topic]
            }),
            TIMEOUT,
        );
        loop {
            self.run_until(self.now() + POLL_INTERVAL);
            if let Poll::Ready(response) = self.poll_call::<CreateTopicsRequest>(&call) {
                let result = response
                    .and_then(|mut response| response.topics.pop())
                    .ok_or("no response")?;
                return match result.error_code {
                    ErrorCode::NONE => Ok(()),
                    code => Err(result
                        .error_message
                        .map_or(code.to_string(), |message| message.to_string())),
                };
            }
        }
    }
}
