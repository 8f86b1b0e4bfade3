//! Replaces the brokers' ports in responses, for an instance that has ports of its own.
//!
//! Nothing else identifies the connections of a container: its address may be translated, and its
//! client id is that of every other instance.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use trialog_wire::wire::{self, ApiKey, Request, RequestHeader, response_correlation_id};

/// The state of one connection.
#[derive(Debug, Default)]
pub struct Endpoints {
    /// The replacement of each advertised port.
    ports: BTreeMap<u16, u16>,
    /// The correlation id, API and version of each request that has had no response.
    requests: VecDeque<(i32, ApiKey, i16)>,
}

impl Endpoints {
    pub fn new(ports: BTreeMap<u16, u16>) -> Endpoints {
        Endpoints {
            ports,
            requests: VecDeque::new(),
        }
    }

    pub fn on_request(&mut self, header: &RequestHeader) {
        if !self.ports.is_empty() {
            self.requests
                .push_back((header.correlation_id, header.api, header.version));
        }
    }

    /// The changed response with its length, or `None` if it names no broker.
    pub fn translate(&mut self, frame: &Bytes) -> Option<Bytes> {
        let id = response_correlation_id(frame).ok()?;
        // A write with `acks=0` gets no response.
        let (_, api, version) =
            std::iter::from_fn(|| self.requests.pop_front()).find(|(other, ..)| *other == id)?;
        macro_rules! replace {
            ($request:ident, $list:ident) => {
                self.replace::<wire::$request>(frame, id, version, |response| {
                    Vec::from_iter(response.$list.iter_mut().map(|node| &mut node.port))
                })
            };
        }
        match api {
            ApiKey::Metadata => replace!(MetadataRequest, brokers),
            ApiKey::DescribeCluster => replace!(DescribeClusterRequest, brokers),
            ApiKey::FindCoordinator if version >= 4 => {
                replace!(FindCoordinatorRequest, coordinators)
            }
            ApiKey::FindCoordinator => {
                self.replace::<wire::FindCoordinatorRequest>(frame, id, version, |response| {
                    vec![&mut response.port]
                })
            }
            ApiKey::Produce => replace!(ProduceRequest, node_endpoints),
            ApiKey::Fetch => replace!(FetchRequest, node_endpoints),
            ApiKey::ShareFetch => replace!(ShareFetchRequest, node_endpoints),
            ApiKey::ShareAcknowledge => replace!(ShareAcknowledgeRequest, node_endpoints),
            _ => None,
        }
    }

    fn replace<R: Request>(
        &self,
        frame: &Bytes,
        id: i32,
        version: i16,
        ports_of: fn(&mut R::Response) -> Vec<&mut i32>,
    ) -> Option<Bytes> {
        let (_, mut response) = wire::decode_response::<R>(frame.clone(), version).ok()?;
        let ports = ports_of(&mut response);
        if ports.is_empty() {
            return None;
        }
        for port in ports {
            if let Some(new) = u16::try_from(*port)
                .ok()
                .and_then(|old| self.ports.get(&old))
            {
                *port = i32::from(*new);
            }
        }
        Some(
            wire::response_frame(R::API, version, id, &response)
                .ok()?
                .to_bytes(),
        )
    }
}
