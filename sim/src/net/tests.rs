//! Connections between nodes keep the contract of `core::io` on both sides; nodes are played by the tests.

use std::collections::BTreeMap;

use trialog_core::io::Room;

use super::*;

const MS: u64 = 1_000_000;
const TOKEN: Token = Token {
    room: Room::Quorum,
    slot: 1,
    generation: 0,
};
/// The ports of clients and of controllers, as the listeners of a node.
const CONTROLLER: ListenerId = ListenerId(1);

/// Two machines, whose nodes do nothing by themselves, and what reached them.
struct Stage {
    net: Net,
    choices: Choices,
    now: u64,
    due: BTreeMap<(u64, u64), NetEvent>,
    sequence: u64,
    heard: Vec<(MachineId, ToNode)>,
}

impl Stage {
    fn new() -> Stage {
        let names = ["node-1", "node-2"].map(str::to_owned);
        let mut net = Net::new(names.into(), Vec::new());
        net.process_started(0);
        net.process_started(1);
        Stage {
            net,
            choices: Choices::new(1),
            now: 0,
            due: BTreeMap::new(),
            sequence: 0,
            heard: Vec::new(),
        }
    }

    fn act(&mut self, act: impl FnOnce(&mut Net, u64, &mut Choices, &mut Outcome)) {
        let mut out = Outcome::default();
        act(&mut self.net, self.now, &mut self.choices, &mut out);
        for (at, _, event) in out.later {
            self.sequence += 1;
            self.due.insert((at.max(self.now), self.sequence), event);
        }
        self.heard.extend(out.nodes);
    }

    /// What nodes hear in so many milliseconds, but for words of bytes that have left.
    fn pass(&mut self, ms: u64) -> Vec<(MachineId, ToNode)> {
        let end = self.now + ms * MS;
        while let Some(first) = self.due.first_entry().filter(|next| next.key().0 <= end) {
            self.now = first.key().0;
            let event = first.remove();
            self.act(|net, now, choices, out| net.happens(now, event, choices, out));
        }
        self.now = end;
        let mut heard = std::mem::take(&mut self.heard);
        heard.retain(|(_, what)| !matches!(what, ToNode::Sent(..)));
        heard
    }

    /// The first node connects.
    fn connects(&mut self, host: &str, port: u16) {
        self.act(|net, now, choices, out| {
            let to = (host, port, Duration::from_secs(10));
            net.node_connects(now, 0, TOKEN, to, choices, out);
        });
    }

    /// A connection between the controllers: how the first node names it, and how the second one does.
    fn connected(&mut self) -> (ConnId, ConnId) {
        self.connects("node-2", 9093);
        let heard = self.pass(10);
        let [
            (1, ToNode::Opened(theirs, CONTROLLER, _)),
            (0, ToNode::Connected(TOKEN, mine)),
        ] = heard.as_slice()
        else {
            panic!("{heard:?}");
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
    let mut stage = Stage::new();
    let (mine, theirs) = stage.connected();
    assert_ne!(mine, theirs);
    stage.sends(mine, b"vote");
    stage.sends(mine, b"fetch");
    assert_eq!(
        stage.pass(10),
        [frame(1, theirs, b"vote"), frame(1, theirs, b"fetch")]
    );
    stage.sends(theirs, b"granted");
    assert_eq!(stage.pass(10), [frame(0, mine, b"granted")]);
}

#[test]
fn a_connect_that_fails_says_why() {
    let mut stage = Stage::new();
    stage.connects("node-3", 9093);
    assert_eq!(stage.pass(10), failed(ConnectError::Unresolved));
    stage.connects("node-2", 9094);
    assert_eq!(stage.pass(10), failed(ConnectError::Refused));
    stage.ends(1, false);
    stage.connects("node-2", 9093);
    assert_eq!(stage.pass(10), failed(ConnectError::Refused));
    stage.ends(1, true);
    stage.connects("node-2", 9093);
    assert_eq!(stage.pass(9_000), []);
    assert_eq!(stage.pass(2_000), failed(ConnectError::TimedOut));
    assert_eq!(stage.pass(60_000), []);
}

#[test]
fn a_node_that_closes_is_answered_and_its_peer_hears_everything_before() {
    let mut stage = Stage::new();
    let (mine, theirs) = stage.connected();
    stage.sends(mine, b"last");
    stage.act(|net, now, choices, out| net.node_closes(now, mine, choices, out));
    stage.sends(mine, b"too late");
    assert_eq!(
        stage.pass(1_000),
        [
            frame(1, theirs, b"last"),
            closed(1, theirs, CloseReason::PeerClosed),
            closed(0, mine, CloseReason::Asked),
        ]
    );
    // Where nothing answers, the close is over all the same.
    let (mine, theirs) = stage.connected();
    stage.ends(0, true);
    stage.act(|net, now, choices, out| net.node_closes(now, theirs, choices, out));
    assert_eq!(
        stage.pass(1_000),
        [closed(1, theirs, CloseReason::Asked)],
        "{mine:?} is gone with its machine"
    );
}

#[test]
fn a_killed_process_is_heard_of_and_a_power_cut_is_not() {
    let mut stage = Stage::new();
    let (mine, _) = stage.connected();
    stage.ends(1, false);
    assert_eq!(stage.pass(10), [closed(0, mine, CloseReason::Failed)]);
    stage.net.process_started(1);
    let (mine, _) = stage.connected();
    stage.ends(1, true);
    stage.sends(mine, b"anybody there?");
    assert_eq!(stage.pass(60_000), []);
    // The machine that came back knows no such connection.
    stage.net.process_started(1);
    stage.sends(mine, b"and now?");
    assert_eq!(stage.pass(10), [closed(0, mine, CloseReason::Failed)]);
}

#[test]
fn a_connect_under_way_finds_whoever_listens_when_it_arrives() {
    let mut stage = Stage::new();
    stage.connects("node-2", 9093);
    stage.ends(1, true);
    stage.net.process_started(1);
    let heard = stage.pass(10);
    let [
        (1, ToNode::Opened(theirs, ..)),
        (0, ToNode::Connected(_, mine)),
    ] = heard.as_slice()
    else {
        panic!("{heard:?}");
    };
    stage.sends(*mine, b"hello");
    assert_eq!(stage.pass(10), [frame(1, *theirs, b"hello")]);
}

#[test]
fn a_clogged_way_holds_what_goes_there_and_nothing_else() {
    let mut stage = Stage::new();
    let (mine, theirs) = stage.connected();
    let way = Way {
        from: Party::Node(0),
        to: Party::Node(1),
    };
    stage.net.clog(way, 5_000 * MS);
    stage.sends(mine, b"there");
    stage.sends(theirs, b"back");
    assert_eq!(stage.pass(100), [frame(0, mine, b"back")]);
    stage.act(|net, now, _, out| net.unclog(now, out));
    assert_eq!(stage.pass(1), [frame(1, theirs, b"there")]);
    // Both sides learn in the end of a connect whose answer does not arrive.
    stage.net.slow(way.turned(), 60_000 * MS, 600_000 * MS);
    stage.connects("node-2", 9093);
    let heard = stage.pass(9_000);
    let [(1, ToNode::Opened(theirs, ..))] = heard.as_slice() else {
        panic!("{heard:?}");
    };
    assert_eq!(
        stage.pass(2_000),
        [
            failed(ConnectError::TimedOut),
            vec![closed(1, *theirs, CloseReason::Failed)],
        ]
        .concat()
    );
}

#[test]
fn what_sets_out_on_a_slow_way_comes_later() {
    let mut stage = Stage::new();
    let (mine, theirs) = stage.connected();
    let way = Way {
        from: Party::Node(0),
        to: Party::Node(1),
    };
    stage.net.slow(way, stage.now + 1_000 * MS, 300 * MS);
    stage.sends(mine, b"slow");
    stage.sends(theirs, b"quick");
    assert_eq!(stage.pass(149), [frame(0, mine, b"quick")]);
    assert_eq!(stage.pass(9_000), [frame(1, theirs, b"slow")]);
}

#[test]
fn a_reset_reaches_both_nodes() {
    let mut stage = Stage::new();
    let (mine, theirs) = stage.connected();
    assert_eq!(stage.net.open(true).count(), 1);
    stage.sends(mine, b"lost");
    stage.act(|net, now, choices, out| {
        net.reset(now, theirs, choices, out);
    });
    let mut heard = stage.pass(10);
    heard.sort_by_key(|(machine, _)| *machine);
    assert_eq!(
        heard,
        [
            closed(0, mine, CloseReason::Failed),
            closed(1, theirs, CloseReason::Failed),
        ]
    );
    assert_eq!(stage.net.open(true).count(), 0);
}
