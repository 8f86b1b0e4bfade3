//! Worlds of several machines. Their nodes are a quorum each, and what they would say to each other the tests say for them.

use trialog_core::io::Effect;
use trialog_core::wire::{ApiVersionsRequest, request_frame};

use super::*;
use crate::client::caller::{Caller, Copies};
use crate::net::{PORTS, Way};

/// Three nodes that have nothing to do with each other; clients that only connect.
fn apart(seed: u64, duration_ms: u64) -> World {
    let options = Options {
        duration_ms,
        nodes: 3,
        keep_log: true,
        ..Options::default()
    };
    let mut world = World::of_voters(seed, &options, 3, |machine| machine..machine + 1);
    // API probes expect the nodes to form one quorum.
    world
        .heap
        .retain(|next| !matches!(next.0.event, Event::ApiProbe));
    for client in &mut world.clients {
        *client = Client::Caller(Caller::new());
    }
    world
}

fn runs_until(world: &mut World, mut done: impl FnMut(&World) -> bool) {
    while !done(world) {
        assert_eq!(world.checker.violation(), None);
        assert!(world.happen());
    }
}

/// The log has a line with all of these words.
fn says(world: &World, words: &[&str]) -> bool {
    let log = world.log.iter().flatten();
    let mut lines = log.filter(|line| words.iter().all(|word| line.contains(word)));
    lines.next().is_some()
}

#[test]
fn each_node_is_told_who_it_is_and_who_votes() {
    let names = machine::names(3);
    let seat = Seat {
        place: 1,
        names: &names,
        voters: 1..2,
        is_broker: true,
    };
    let config = seat.config(&BTreeMap::new(), 1).expect("a quorum of one");
    let expected = [
        ("advertised.listeners", "PLAINTEXT://node-2:9092"),
        ("broker.id", "2"),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.voters", "2@node-2:9093"),
        (
            "listeners",
            "PLAINTEXT://node-2:9092,CONTROLLER://node-2:9093",
        ),
        ("log.dirs", "/data/0"),
        ("node.id", "2"),
        ("process.roles", "broker,controller"),
    ];
    let set = config.set().iter();
    let set: Vec<(&str, &str)> = set.map(|(k, v)| (k.as_str(), v.as_str())).collect();
    assert_eq!(set, expected);
}

#[test]
fn a_node_reaches_another_one_by_name_and_port() {
    let mut world = apart(1, 60_000);
    runs_until(&mut world, |world| {
        world.machines.iter().all(Machine::serves)
    });
    world.carry_out(
        0,
        Effect::Connect {
            token: TOKEN,
            host: "node-3".to_owned(),
            port: PORTS[0],
            patience: std::time::Duration::from_secs(10),
        },
    );
    runs_until(&mut world, |world| {
        says(world, &["[3] <- Opened", "10.0.1.1:"]) && says(world, &["[1] <- Connected"])
    });
    let conn = world.net.opened_by(0).next().expect("it is open");
    let body = ApiVersionsRequest::default();
    let parts = request_frame(0, 7, None, &body).expect("version 0 can say that");
    world.carry_out(0, Effect::Send { conn, parts });
    let name = format!("{conn:?}");
    runs_until(&mut world, |world| says(world, &["[1] <- ", &name]));
}

#[test]
fn worlds_of_three_machines_heal_from_every_fault() {
    let mut faults = BTreeMap::new();
    for seed in 1..=12 {
        let mut world = apart(seed, 30_000);
        runs_until(&mut world, |world| world.stage == Stage::Over);
        assert!(world.machines.iter().all(Machine::serves), "seed {seed}");
        faults.extend(world.faults);
    }
    for fault in [
        Fault::LinkClog,
        Fault::SlowLink,
        Fault::Isolation,
        Fault::PowerCuts,
        Fault::Pause,
    ] {
        assert!(faults.contains_key(fault.name()), "{}", fault.name());
    }
}

#[test]
fn a_client_that_connects_again_goes_to_another_node() {
    let mut world = apart(1, 1000);
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..20 {
        let before = world.doors[0];
        assert_ne!(world.next_door(0), before);
        seen.insert(world.doors[0]);
    }
    assert_eq!(seen.len(), 3);
}

/// What the first controller, which is cut off, says to who would create the topic that its successor has deleted. How long it takes the others to
/// elect one depends on when that is.
fn answers_of_former_controller(mutant: Option<Mutant>) -> Vec<String> {
    let cut_off = |wait_ms| {
        let mut world = World::calm(mutant, 1, 3, &BTreeMap::new(), 0);
        runs_until(&mut world, |world| {
            world.machines.iter().all(Machine::serves)
        });
        for (client, node) in [(0, 2), (1, 1)] {
            let ((), acts) = world.with_client(client, |client, cx| match client {
                Client::Caller(caller) => caller.go_to(cx, node),
                _ => unreachable!("the clients of a script are its callers"),
            });
            world.act(client, acts, false);
        }
        let create = Call::Create {
            topic: "t".to_owned(),
            partitions: 1,
            copies: Copies::Factor(1),
            configs: Vec::new(),
        };
        assert_eq!(world.call(create.clone()), "created");
        world.script_sleep(wait_ms);
        for other in 1..3 {
            let way = Way {
                from: Party::Node(0),
                to: Party::Node(other),
            };
            world.net.clog(way, 60 * SECOND);
            world.net.clog(way.turned(), 60 * SECOND);
        }
        assert_eq!(
            world.script_call(Some(1), Call::Delete("t".to_owned())),
            "deleted"
        );
        world.script_send(Some(0), create);
        world.script_answer()
    };
    (0..10).map(|nth| cut_off(nth * 170)).collect()
}

#[test]
fn a_controller_that_was_cut_off_refuses_nothing() {
    let exists = "TOPIC_ALREADY_EXISTS".to_owned();
    let answers = answers_of_former_controller(None);
    assert!(!answers.contains(&exists), "{answers:?}");
    let broken = answers_of_former_controller(Some(Mutant::AnswerUnconfirmed));
    assert!(broken.contains(&exists), "{broken:?}");
}
