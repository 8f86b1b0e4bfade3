//! Tests of the peer client against a node that responds, stays silent, or sends an invalid response.

use trialog_wire::api_versions_response::ApiVersion;
use trialog_wire::{
    ApiVersionsResponse, EndQuorumEpochRequest, EndQuorumEpochResponse, Reader, RequestHeader,
    response_frame,
};

use super::*;
use crate::io::Effects;
use crate::mutant::Mutants;
use crate::rng::Rng;
use crate::time::Now;

const OTHER: NodeId = NodeId(2);
const CONN: ConnId = ConnId(7);

struct World {
    now: Now,
    peers: Peers<u32>,
    effects: Vec<Effect>,
}

impl World {
    fn new() -> World {
        let config = crate::config::Config::single(1, &["/a"], &[]).expect("valid");
        let mut world = World {
            now: Now::default(),
            peers: Peers::new(
                Component::Quorum,
                "controller-1".to_owned(),
                SetupTimeout::of(&config),
            ),
            effects: Vec::new(),
        };
        world.with(|peers, cx| peers.set_address(cx, OTHER, "node-2", 9093));
        world
    }

    fn with<T>(&mut self, call: impl FnOnce(&mut Peers<u32>, &mut Cx) -> T) -> T {
        let mut out = Effects::default();
        let (rng, mut mutants) = (Rng::new([1; 32]), Mutants::NONE);
        let mut cx = Cx::new(self.now, &mut out, &rng, &mut mutants);
        let result = call(&mut self.peers, &mut cx);
        self.effects.extend(out.effects);
        result
    }

    fn send(&mut self, waiter: u32) {
        let request = EndQuorumEpochRequest::default();
        let timeout = Duration::from_secs(1);
        self.with(|peers, cx| peers.send(cx, OTHER, request, timeout, waiter));
    }

    fn token(&mut self) -> Option<Token> {
        let connects = self.effects.iter().filter_map(|effect| match effect {
            Effect::Connect {
                token, host, port, ..
            } => {
                assert_eq!((host.as_str(), *port), ("node-2", 9093));
                Some(*token)
            }
            _ => None,
        });
        let last = connects.last();
        self.effects
            .retain(|effect| !matches!(effect, Effect::Connect { .. }));
        last
    }

    /// The requests that were sent.
    fn sent(&mut self) -> Vec<RequestHeader> {
        let effects = std::mem::take(&mut self.effects);
        let frames = effects.into_iter().filter_map(|effect| match effect {
            Effect::Send { conn: CONN, parts } => Some(parts.to_bytes().slice(4..)),
            _ => None,
        });
        let header = |frame| RequestHeader::decode(&mut Reader::new(frame)).expect("ours");
        frames.map(header).collect()
    }

    fn respond(
        &mut self,
        api: ApiKey,
        version: i16,
        id: i32,
        response: &impl trialog_wire::Message,
    ) {
        let frame = response_frame(api, version, id, response).expect("fits");
        let frame = frame.to_bytes().slice(4..);
        self.with(|peers, cx| peers.frame(cx, CONN, frame));
    }

    fn connect(&mut self) {
        let token = self.token().expect("it connects");
        self.with(|peers, cx| peers.connected(cx, token, CONN));
        let requests = self.sent();
        let api = |key: ApiKey| ApiVersion {
            api_key: key.code(),
            min_version: 0,
            max_version: 0,
            ..Default::default()
        };
        let response = ApiVersionsResponse {
            api_keys: vec![api(ApiKey::EndQuorumEpoch)],
            ..Default::default()
        };
        let id = requests[0].correlation_id;
        self.respond(ApiKey::ApiVersions, 3, id, &response);
    }

    fn outcomes(&mut self) -> Vec<(u32, Result<i16, Failure>)> {
        let mut outcomes = Vec::new();
        while let Some(reply) = self.peers.next_reply() {
            let version = reply.outcome.map(|response| response.version);
            outcomes.push((reply.waiter, version));
        }
        outcomes
    }

    /// Advances the clock to the next wakeup.
    fn wake(&mut self) {
        let (due, _) = self.peers.next_wakeup().expect("something is due");
        self.now.mono = self.now.mono.max(due);
        self.with(|peers, cx| peers.on_wakeup(cx));
    }
}

#[test]
fn requests_use_a_common_version_and_complete_in_order() {
    let mut world = World::new();
    world.send(1);
    world.send(2);
    world.connect();
    let sent = world.sent();
    let versions: Vec<i16> = sent.iter().map(|header| header.version).collect();
    assert_eq!(versions, [0, 0]);
    for header in sent {
        let response = EndQuorumEpochResponse::default();
        world.respond(ApiKey::EndQuorumEpoch, 0, header.correlation_id, &response);
    }
    assert_eq!(world.outcomes(), [(1, Ok(0)), (2, Ok(0))]);
}

#[test]
fn each_failure_is_reported_once() {
    let mut world = World::new();
    // The connect fails.
    world.send(1);
    let token = world.token().expect("it connects");
    world.with(|peers, cx| peers.connect_failed(cx, token, ConnectError::ConnectionRefused));
    assert_eq!(world.outcomes(), []);
    while world.outcomes().is_empty() {
        world.wake();
        if let Some(token) = world.token() {
            world
                .with(|peers, cx| peers.connect_failed(cx, token, ConnectError::ConnectionRefused));
        }
        assert!(world.now.mono <= Instant(0) + Duration::from_secs(2));
    }
    // No response arrives, so later requests use a new connection.
    world.effects.clear();
    world.send(2);
    while world.peers.next_wakeup().is_some() && world.effects.is_empty() {
        world.wake();
    }
    world.connect();
    assert_eq!(world.sent().len(), 1);
    world.wake();
    assert_eq!(world.outcomes(), [(2, Err(Failure::TimedOut))]);
    assert!(!world.peers.has(CONN));
    // The connection is lost.
    world.effects.clear();
    world.send(3);
    while world.effects.is_empty() {
        world.wake();
    }
    world.connect();
    assert_eq!(world.sent().len(), 1);
    world.with(|peers, cx| peers.closed(cx, CONN));
    assert_eq!(world.outcomes(), [(3, Err(Failure::Lost))]);
}

#[test]
fn the_setup_timeout_doubles_up_to_its_maximum_and_resets_after_a_success() {
    let mut world = World::new();
    let next_timeout_ms = |world: &mut World| {
        world.send(1);
        loop {
            if let Some(Effect::Connect { timeout, .. }) = world.effects.last() {
                return timeout.as_millis();
            }
            world.wake();
        }
    };
    for expected in [8_000..=12_000, 16_000..=24_000, 24_000..=30_000] {
        assert!(expected.contains(&next_timeout_ms(&mut world)));
        let token = world.token().expect("it connects");
        world.with(|peers, cx| peers.connect_failed(cx, token, ConnectError::ConnectionRefused));
    }
    assert!(next_timeout_ms(&mut world) <= 30_000);
    world.connect();
    world.with(|peers, cx| peers.closed(cx, CONN));
    assert!(next_timeout_ms(&mut world) <= 12_000);
}

#[test]
fn a_request_that_the_node_does_not_support_fails_at_once() {
    let mut world = World::new();
    let (request, timeout) = (
        trialog_wire::FetchRequest::default(),
        Duration::from_secs(1),
    );
    world.with(|peers, cx| peers.send(cx, OTHER, request, timeout, 1));
    assert_eq!(world.peers.versions(OTHER), None);
    world.connect();
    assert_eq!(world.outcomes(), [(1, Err(Failure::NotSent))]);
    assert_eq!(world.peers.versions(OTHER).map(Versions::len), Some(1));
}

#[test]
fn an_unknown_correlation_id_closes_the_connection() {
    let mut world = World::new();
    world.send(1);
    world.connect();
    let response = EndQuorumEpochResponse::default();
    world.respond(ApiKey::EndQuorumEpoch, 0, 999, &response);
    assert_eq!(world.outcomes(), [(1, Err(Failure::Lost))]);
    assert!(!world.peers.has(CONN));
}
