//! Stands before the brokers of a test, and makes them look like other software.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use bytes::Bytes;
use trialog_metadata::Resource;
use trialog_wire::wire::api_versions_response::ApiVersion;
use trialog_wire::wire::{self, ApiKey, Request};

/// Only a broker of Kafka with ZooKeeper serves it.
const LEADER_AND_ISR: i16 = 4;

/// How the brokers differ from this release.
#[derive(Clone, Debug, Default)]
pub struct Imitation {
    pub unserved: Vec<ApiKey>,
    /// The beginnings of the names of the properties and reports that they do not return.
    pub omitted: Vec<&'static str>,
    /// The index of a broker that omits nothing.
    pub upgraded: Option<usize>,
    pub lacks_features: bool,
    /// They serve LeaderAndIsr, and do not expect requests for the properties of groups.
    pub has_zookeeper: bool,
}

impl Imitation {
    pub fn release_0_8() -> Imitation {
        Imitation {
            omitted: vec!["trialog.hidden.report"],
            ..Imitation::default()
        }
    }

    pub fn redpanda() -> Imitation {
        Imitation {
            unserved: [&LATER_APIS[..], &[ApiKey::DescribeCluster]].concat(),
            omitted: vec!["trialog.", "min.insync.replicas"],
            lacks_features: true,
            ..Imitation::default()
        }
    }

    pub fn kafka_with_zookeeper() -> Imitation {
        Imitation {
            unserved: LATER_APIS.into(),
            omitted: vec!["trialog."],
            lacks_features: true,
            has_zookeeper: true,
            ..Imitation::default()
        }
    }
}

/// The APIs that came with KRaft or after it, and that a command might use.
const LATER_APIS: [ApiKey; 4] = [
    ApiKey::DescribeQuorum,
    ApiKey::DescribeTopicPartitions,
    ApiKey::ShareGroupDescribe,
    ApiKey::StreamsGroupDescribe,
];

pub struct Proxy {
    /// One for each broker, in the same order.
    pub addresses: Vec<String>,
    shared: Arc<Shared>,
}

struct Shared {
    imitation: Imitation,
    /// The port of the proxy by that of the broker.
    ports: BTreeMap<i32, i32>,
    unexpected: Mutex<Vec<ApiKey>>,
}

impl Proxy {
    pub fn start(brokers: &[String], imitation: Imitation) -> Proxy {
        let bind = |_| TcpListener::bind("127.0.0.1:0").expect("a port");
        let listeners = Vec::from_iter(brokers.iter().map(bind));
        let addresses = listeners.iter().map(|listener| listener.local_addr());
        let addresses = Vec::from_iter(addresses.map(|it| it.expect("an address").to_string()));
        let port = |address: &String| {
            let (_, port) = address.rsplit_once(':').expect("a port");
            port.parse::<i32>().expect("a number")
        };
        let ports = brokers.iter().map(port).zip(addresses.iter().map(port));
        let shared = Arc::new(Shared {
            imitation,
            ports: ports.collect(),
            unexpected: Mutex::default(),
        });
        for (index, (listener, broker)) in listeners.into_iter().zip(brokers).enumerate() {
            let (broker, shared) = (broker.clone(), Arc::downgrade(&shared));
            thread::spawn(move || {
                while let Ok((client, _)) = listener.accept()
                    && let Some(shared) = shared.upgrade()
                {
                    let broker = broker.clone();
                    thread::spawn(move || shared.relay(index, client, TcpStream::connect(broker)?));
                }
            });
        }
        Proxy { addresses, shared }
    }

    /// The requests for which the imitated software would have logged an error.
    pub fn unexpected(&self) -> Vec<ApiKey> {
        self.shared.unexpected.lock().expect("no panic").clone()
    }
}

impl Drop for Proxy {
    /// Each listener ends at its next connection once the shared state is gone.
    fn drop(&mut self) {
        self.shared = Arc::new(Shared {
            imitation: Imitation::default(),
            ports: BTreeMap::new(),
            unexpected: Mutex::default(),
        });
        for address in &self.addresses {
            drop(TcpStream::connect(address));
        }
    }
}

impl Shared {
    fn relay(&self, index: usize, mut client: TcpStream, mut broker: TcpStream) -> io::Result<()> {
        loop {
            let request = read_frame(&mut client)?;
            let [key, version] =
                [0, 2].map(|at| i16::from_be_bytes([request[at], request[at + 1]]));
            let api = ApiKey::from_code(key).expect("a known API");
            if self.imitation.unserved.contains(&api) {
                self.unexpected.lock().expect("no panic").push(api);
            }
            write_frame(&mut broker, &request)?;
            let response = self.imitate(index, api, version, read_frame(&mut broker)?);
            write_frame(&mut client, &response)?;
        }
    }

    fn imitate(&self, index: usize, api: ApiKey, version: i16, frame: Bytes) -> Bytes {
        let imitation = &self.imitation;
        let redirect = |port: &mut i32| *port = self.ports.get(port).copied().unwrap_or(*port);
        match api {
            ApiKey::ApiVersions => edit::<wire::ApiVersionsRequest>(frame, version, |response| {
                let is_unserved = |key| imitation.unserved.iter().any(|api| api.code() == key);
                response.api_keys.retain(|api| !is_unserved(api.api_key));
                response
                    .api_keys
                    .extend(imitation.has_zookeeper.then(|| ApiVersion {
                        api_key: LEADER_AND_ISR,
                        ..Default::default()
                    }));
                if imitation.lacks_features {
                    response.supported_features.clear();
                    response.finalized_features.clear();
                }
            }),
            ApiKey::Metadata => edit::<wire::MetadataRequest>(frame, version, |response| {
                (response.brokers.iter_mut()).for_each(|broker| redirect(&mut broker.port));
            }),
            ApiKey::DescribeCluster => {
                edit::<wire::DescribeClusterRequest>(frame, version, |response| {
                    (response.brokers.iter_mut()).for_each(|broker| redirect(&mut broker.port));
                })
            }
            ApiKey::FindCoordinator => {
                edit::<wire::FindCoordinatorRequest>(frame, version, |response| {
                    redirect(&mut response.port);
                    (response.coordinators.iter_mut())
                        .for_each(|broker| redirect(&mut broker.port));
                })
            }
            ApiKey::DescribeConfigs if imitation.upgraded != Some(index) => {
                edit::<wire::DescribeConfigsRequest>(frame, version, |response| {
                    for result in &mut response.results {
                        if imitation.has_zookeeper && result.resource_type == Resource::GROUP {
                            self.unexpected.lock().expect("no panic").push(api);
                        }
                        result.configs.retain(|config| {
                            !(imitation.omitted.iter()).any(|start| config.name.starts_with(start))
                        });
                    }
                })
            }
            _ => frame,
        }
    }
}

fn edit<R: Request>(frame: Bytes, version: i16, change: impl FnOnce(&mut R::Response)) -> Bytes {
    let (id, mut response) = wire::decode_response::<R>(frame, version).expect("a response");
    change(&mut response);
    let frame = wire::response_frame(R::API, version, id, &response).expect("the same version");
    frame.to_bytes().slice(4..)
}

fn read_frame(stream: &mut TcpStream) -> io::Result<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame)?;
    Ok(frame.into())
}

fn write_frame(stream: &mut TcpStream, frame: &[u8]) -> io::Result<()> {
    stream.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat())
}
