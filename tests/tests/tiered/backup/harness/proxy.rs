//! Stands before a single node, and makes it look like another source.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, DescribeConfigsResponse, FindCoordinatorResponse,
    ListGroupsResponse, ListOffsetsResponse, MetadataResponse, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};
use trialog_tests::broker::Broker;
use trialog_tests::cli::Cli;
use trialog_tests::client::text;

#[derive(Clone, Default)]
pub struct Quirks {
    /// Metadata and Fetch have the versions of Kafka 2.4, without topic ids.
    pub is_old: bool,
    pub hides_replicas: bool,
    pub hides_groups: bool,
    /// This topic has no leader.
    pub offline: Option<&'static str>,
    /// In each topic, the high watermark of this partition is one offset behind.
    pub late_partition: Option<i32>,
    /// Each topic has this value for a property.
    pub property: Option<(&'static str, &'static str)>,
}

pub struct Proxy {
    port: u16,
    quirks: Arc<Mutex<Quirks>>,
}

impl Proxy {
    pub fn start(node: &Broker, quirks: Quirks) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let (port, quirks) = (
            listener.local_addr().expect("an address").port(),
            Arc::new(Mutex::new(quirks)),
        );
        let (address, shared) = (node.bootstrap(), Arc::downgrade(&quirks));
        thread::spawn(move || {
            while let Ok((client, _)) = listener.accept()
                && let Some(quirks) = shared.upgrade()
            {
                let address = address.clone();
                thread::spawn(move || relay(client, TcpStream::connect(address)?, port, &quirks));
            }
        });
        Proxy { port, quirks }
    }

    pub fn cli(&self) -> Cli {
        Cli(format!("127.0.0.1:{}", self.port))
    }

    pub fn set(&self, quirks: Quirks) {
        *self.quirks.lock().expect("no thread has panicked") = quirks;
    }
}

fn relay(
    mut client: TcpStream,
    mut node: TcpStream,
    port: u16,
    quirks: &Mutex<Quirks>,
) -> io::Result<()> {
    loop {
        let request = read_frame(&mut client)?;
        write_frame(&mut node, &request)?;
        let [key, version] = [0, 2].map(|at| i16::from_be_bytes([request[at], request[at + 1]]));
        let response = read_frame(&mut node)?;
        let quirks = quirks.lock().expect("no thread has panicked").clone();
        write_frame(
            &mut client,
            &quirks.apply(key, version, port.into(), response),
        )?;
    }
}

impl Quirks {
    fn apply(&self, key: i16, version: i16, port: i32, frame: Bytes) -> Bytes {
        match ApiKey::try_from(key) {
            Ok(ApiKey::ApiVersions) => {
                edit(frame, version, |response: &mut ApiVersionsResponse| {
                    for api in &mut response.api_keys {
                        api.max_version = match ApiKey::try_from(api.api_key) {
                            Ok(ApiKey::Metadata) if self.is_old => 9,
                            Ok(ApiKey::Fetch) if self.is_old => 11,
                            Ok(ApiKey::ListOffsets) => 8,
                            Ok(ApiKey::Metadata) => 12,
                            _ => api.max_version,
                        };
                    }
                })
            }
            Ok(ApiKey::Metadata) => edit(frame, version, |response: &mut MetadataResponse| {
                response
                    .brokers
                    .iter_mut()
                    .for_each(|broker| broker.port = port);
                for topic in &mut response.topics {
                    let is_offline = topic.name.as_ref().map(|name| name.as_str()) == self.offline;
                    for partition in &mut topic.partitions {
                        partition.replica_nodes.retain(|_| !self.hides_replicas);
                        if is_offline {
                            partition.leader_id = (-1).into();
                        }
                    }
                }
            }),
            Ok(ApiKey::FindCoordinator) => {
                edit(frame, version, |response: &mut FindCoordinatorResponse| {
                    response.port = port
                })
            }
            Ok(ApiKey::ListGroups) => edit(frame, version, |response: &mut ListGroupsResponse| {
                response.groups.retain(|_| !self.hides_groups)
            }),
            Ok(ApiKey::ListOffsets) => {
                edit(frame, version, |response: &mut ListOffsetsResponse| {
                    for partition in response
                        .topics
                        .iter_mut()
                        .flat_map(|topic| &mut topic.partitions)
                    {
                        partition.offset -= i64::from(
                            partition.offset > 0
                                && Some(partition.partition_index) == self.late_partition,
                        );
                    }
                })
            }
            Ok(ApiKey::DescribeConfigs) => {
                edit(frame, version, |response: &mut DescribeConfigsResponse| {
                    for config in response
                        .results
                        .iter_mut()
                        .flat_map(|result| &mut result.configs)
                    {
                        if let Some((_, value)) = self
                            .property
                            .filter(|(name, _)| config.name.as_str() == *name)
                        {
                            config.value = Some(text(value));
                        }
                    }
                })
            }
            _ => frame,
        }
    }
}

fn edit<R: Decodable + Encodable + HeaderVersion>(
    mut frame: Bytes,
    version: i16,
    change: impl FnOnce(&mut R),
) -> Bytes {
    let header = ResponseHeader::decode(&mut frame, R::header_version(version)).expect("a header");
    let mut response = R::decode(&mut frame, version).expect("a response");
    change(&mut response);
    let mut edited = BytesMut::new();
    header
        .encode(&mut edited, R::header_version(version))
        .expect("the same version");
    response
        .encode(&mut edited, version)
        .expect("the same version");
    edited.freeze()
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
