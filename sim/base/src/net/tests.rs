//! Connections between nodes keep the contract of `core::io` on both sides. The tests act as the nodes.

use std::collections::BTreeMap;

use trialog_base::io::Component;

use super::*;

const MS: u64 = 1_000_000;
const TOKEN: Token = Token {
    component: Component::Quorum,
    slot: 1,
    generation: 0,
};
/// The controller listener, which is a node's second.
const CONTROLLER: ListenerId = ListenerId(1);

/// Two machines with passive nodes, and the inputs that those have received.
struct Fixture {
    net: Net,
    choices: Choices,
    now: u64,
    due: BTreeMap<(u64, u64), NetEvent>,
    sequence: u64,
    received: Vec<(MachineId, ToNode)>,
}

impl Fixture {
    fn new() -> Fixture {
        let names = ["node-1", "node-2"].map(str::to_owned);
        let mut net = Net::new(names.into(), Vec::new());
        net.process_started(0);
        net.process_started(1);
        Fixture {
            net,
            choices: Choices::new(1),
            now: 0,
            due: BTreeMap::new(),
            sequence: 0,
            received: Vec::new(),
        }
    }

    fn act(&mut self, act: impl FnOnce(&mut Net, u64, &mut Choices, &mut Outcome)) {
        let mut out = Outcome::default();
        act(&mut self.net, self.now, &mut self.choices, &mut out);
        for (at, _, event) in out.later {
            self.sequence += 1;
            self.due.insert((at.max(self.now), self.sequence), event);
        }
        self.received.extend(out.nodes);
    }

    /// Advances the time by `ms`, and returns the nodes' inputs except `Sent`.
    fn pass(&mut self, ms: u64) -> Vec<(MachineId, ToNode)> {
        let end = self.now + ms * MS;
        while let Some(first) = self.due.first_entry().filter(|next| next.key().0 <= end) {
            self.now = first.key().0;
            let event = first.remove();
            self.act(|net, now, choices, out| net.handle(now, event, choices, out));
        }
        self.now = end;
        let mut received = std::mem::take(&mut self.received);
        received.retain(|(_, what)| !matches!(what, ToNode::Sent(..)));
        received
    }

    /// The first node connects.
    fn connects(&mut self, host: &str, port: u16) {
        self.act(|net, now, choices, out| {
            let to = (host, port, Duration::from_secs(10));
            net.node_connects(now, 0, TOKEN, to, choices, out);
        });
    }

    /// Connects the controllers, and returns the first and the second node's ids for the connection.
    fn connected(&mut self) -> (ConnId, ConnId) {
        self.connects("node-2", 9093);
        let received = self.pass(10);
        let [
            (1, ToNode::Opened(theirs, CONTROLLER, _)),
            (0, ToNode::Connected(TOKEN, mine)),
        ] = received.as_slice()
        else {
            panic!("{received:?}");
        };
        (*mine, *theirs)
    }

    fn sends(&mut self, conn: ConnId, body: &'static [u8]) {
        let length = u32::try_from(body.len()).expect("short").to_be_bytes();
        let frame = [&length, body].concat();
        self.act(|net, now, choices, out| {
            net.node_sends(now, conn, &Parts::from(Bytes::from(frame)), choices, out);
        });
    }

    fn ends(&mut self, machine: MachineId, power_cut: bool) {
        self.act(|net, now, choices, out| {
            net.process_ended(now, machine, power_cut, choices, out);
        });
    }
}

fn frame(machine: MachineId, conn: ConnId, body: &'static [u8]) -> (MachineId, ToNode) {
    (machine, ToNode::Frame(conn, Bytes::from_static(body)))
}

fn closed(machine: MachineId, conn: ConnId, why: CloseReason) -> (MachineId, ToNode) {
    (machine, ToNode::Closed(conn, why))
}

fn failed(why: ConnectError) -> Vec<(MachineId, ToNode)> {
    vec![(0, ToNode::ConnectFailed(TOKEN, why))]
}

#[test]
fn frames_go_both_ways_and_in_order() {
    let mut fixture = Fixture::new();
    let (mine, theirs) = fixture.connected();
    assert_ne!(mine, theirs);
    fixture.sends(mine, b"vote");
    fixture.sends(mine, b"fetch");
    assert_eq!(
        fixture.pass(10),
        [frame(1, theirs, b"vote"), frame(1, theirs, b"fetch")]
    );
    fixture.sends(theirs, b"granted");
    assert_eq!(fixture.pass(10), [frame(0, mine, b"granted")]);
}

#[test]
fn a_connect_that_fails_says_why() {
    let mut fixture = Fixture::new();
    fixture.connects("node-3", 9093);
    assert_eq!(fixture.pass(10), failed(ConnectError::Unresolved));
    fixture.connects("node-2", 9094);
    assert_eq!(fixture.pass(10), failed(ConnectError::ConnectionRefused));
    fixture.ends(1, false);
    fixture.connects("node-2", 9093);
    assert_eq!(fixture.pass(10), failed(ConnectError::ConnectionRefused));
    fixture.ends(1, true);
    fixture.connects("node-2", 9093);
    assert_eq!(fixture.pass(9_000), []);
    assert_eq!(fixture.pass(2_000), failed(ConnectError::TimedOut));
    assert_eq!(fixture.pass(60_000), []);
}

#[test]
fn a_close_completes_after_the_peer_has_received_all_frames() {
    let mut fixture = Fixture::new();
    let (mine, theirs) = fixture.connected();
    fixture.sends(mine, b"last");
    fixture.act(|net, now, choices, out| net.node_closes(now, mine, choices, out));
    fixture.sends(mine, b"too late");
    assert_eq!(
        fixture.pass(1_000),
        [
            frame(1, theirs, b"last"),
            (1, ToNode::HalfClosed(theirs)),
            closed(0, mine, CloseReason::CoreClosed),
        ]
    );
    fixture.sends(theirs, b"response");
    assert_eq!(fixture.pass(10), [closed(1, theirs, CloseReason::Failed)]);
    // The close completes even if the peer does not respond.
    let (mine, theirs) = fixture.connected();
    fixture.ends(0, true);
    fixture.act(|net, now, choices, out| net.node_closes(now, theirs, choices, out));
    assert_eq!(
        fixture.pass(1_000),
        [closed(1, theirs, CloseReason::CoreClosed)],
        "{mine:?} is gone with its machine"
    );
}

#[test]
fn a_crash_resets_connections_and_a_power_cut_does_not() {
    let mut fixture = Fixture::new();
    let (mine, _) = fixture.connected();
    fixture.ends(1, false);
    assert_eq!(fixture.pass(10), [closed(0, mine, CloseReason::Failed)]);
    fixture.net.process_started(1);
    let (mine, _) = fixture.connected();
    fixture.ends(1, true);
    fixture.sends(mine, b"anybody there?");
    assert_eq!(fixture.pass(60_000), []);
    // The machine that came back knows no such connection.
    fixture.net.process_started(1);
    fixture.sends(mine, b"and now?");
    assert_eq!(fixture.pass(10), [closed(0, mine, CloseReason::Failed)]);
}

#[test]
fn a_connect_in_flight_reaches_a_restarted_listener() {
    let mut fixture = Fixture::new();
    fixture.connects("node-2", 9093);
    fixture.ends(1, true);
    fixture.net.process_started(1);
    let received = fixture.pass(10);
    let [
        (1, ToNode::Opened(theirs, ..)),
        (0, ToNode::Connected(_, mine)),
    ] = received.as_slice()
    else {
        panic!("{received:?}");
    };
    fixture.sends(*mine, b"hello");
    assert_eq!(fixture.pass(10), [frame(1, *theirs, b"hello")]);
}

#[test]
fn a_clog_stalls_only_one_direction() {
    let mut fixture = Fixture::new();
    let (mine, theirs) = fixture.connected();
    let direction = LinkDirection {
        from: Endpoint::Node(0),
        to: Endpoint::Node(1),
    };
    fixture.net.clog(direction, 5_000 * MS);
    fixture.sends(mine, b"there");
    fixture.sends(theirs, b"back");
    assert_eq!(fixture.pass(100), [frame(0, mine, b"back")]);
    fixture.act(|net, now, _, out| net.unclog(now, out));
    assert_eq!(fixture.pass(1), [frame(1, theirs, b"there")]);
    // Both sides eventually learn of a connect whose result does not arrive.
    fixture
        .net
        .slow(direction.reversed(), 60_000 * MS, 600_000 * MS);
    fixture.connects("node-2", 9093);
    let received = fixture.pass(9_000);
    let [(1, ToNode::Opened(theirs, ..))] = received.as_slice() else {
        panic!("{received:?}");
    };
    assert_eq!(
        fixture.pass(2_000),
        [
            failed(ConnectError::TimedOut),
            vec![closed(1, *theirs, CloseReason::Failed)],
        ]
        .concat()
    );
}

#[test]
fn a_slow_direction_delays_its_frames() {
    let mut fixture = Fixture::new();
    let (mine, theirs) = fixture.connected();
    let direction = LinkDirection {
        from: Endpoint::Node(0),
        to: Endpoint::Node(1),
    };
    fixture
        .net
        .slow(direction, fixture.now + 1_000 * MS, 300 * MS);
    fixture.sends(mine, b"slow");
    fixture.sends(theirs, b"quick");
    assert_eq!(fixture.pass(149), [frame(0, mine, b"quick")]);
    assert_eq!(fixture.pass(9_000), [frame(1, theirs, b"slow")]);
}

#[test]
fn a_reset_reaches_both_nodes() {
    let mut fixture = Fixture::new();
    let (mine, theirs) = fixture.connected();
    assert_eq!(fixture.net.open(true).count(), 1);
    fixture.sends(mine, b"lost");
    fixture.act(|net, now, choices, out| {
        net.reset(now, theirs, choices, out);
    });
    let mut received = fixture.pass(10);
    received.sort_by_key(|(machine, _)| *machine);
    assert_eq!(
        received,
        [
            closed(0, mine, CloseReason::Failed),
            closed(1, theirs, CloseReason::Failed),
        ]
    );
    assert_eq!(fixture.net.open(true).count(), 0);
}

#[test]
fn a_late_request_arrives_after_its_successor() {
    let mut fixture = Fixture::new();
    let (mine, theirs) = fixture.connected();
    let until = fixture.now + 500 * MS;
    assert_eq!(fixture.net.delay_requests(mine, until), Some(1));
    fixture.act(|net, now, _, out| net.reset_opener(mine, now, out));
    fixture.sends(mine, b"first");
    assert_eq!(fixture.pass(10), [closed(0, mine, CloseReason::Failed)]);
    let (mine_again, theirs_again) = fixture.connected();
    fixture.sends(mine_again, b"second");
    assert_eq!(fixture.pass(10), [frame(1, theirs_again, b"second")]);
    assert_eq!(fixture.pass(500), [frame(1, theirs, b"first")]);
    fixture.sends(theirs, b"response");
    assert_eq!(fixture.pass(10), [closed(1, theirs, CloseReason::Failed)]);
}

#[test]
fn a_late_request_outlives_its_sender() {
    for power_cut in [false, true] {
        let mut fixture = Fixture::new();
        let (mine, theirs) = fixture.connected();
        fixture.net.delay_requests(mine, fixture.now + 500 * MS);
        fixture.sends(mine, b"vote");
        fixture.ends(0, power_cut);
        assert_eq!(fixture.pass(400), []);
        assert_eq!(fixture.pass(200).first(), Some(&frame(1, theirs, b"vote")));
    }
}

#[test]
fn a_reset_of_the_opener_loses_the_response_to_a_request_that_arrived() {
    let mut fixture = Fixture::new();
    let (mine, theirs) = fixture.connected();
    fixture.act(|net, now, _, out| net.reset_opener(mine, now + 100 * MS, out));
    fixture.sends(mine, b"request");
    assert_eq!(fixture.pass(10), [frame(1, theirs, b"request")]);
    fixture.sends(theirs, b"response");
    assert_eq!(
        fixture.pass(200),
        [
            closed(0, mine, CloseReason::Failed),
            closed(1, theirs, CloseReason::Failed)
        ]
    );
}
