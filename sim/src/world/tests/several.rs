//! Worlds of several machines.

use trialog_sim_base::net::{Endpoint, LinkDirection};
use trialog_sim_client::caller::{Caller, Placement};
use trialog_sim_client::{Line, NetAction};
use trialog_sim_machine::Identity;

use super::*;
use crate::world::host::clients;

fn runs_until(world: &mut Runner, mut done: impl FnMut(&Runner) -> bool) {
    while !done(world) {
        assert_eq!(world.env.host.checker.violation(), None);
        assert!(world.env.advance());
    }
}

#[test]
fn each_node_is_configured_with_its_id_and_the_voters() {
    let names = trialog_sim_machine::names(3);
    let identity = Identity {
        index: 1,
        names: &names,
        controllers: 1..2,
        dynamic_quorum: None,
        is_broker: true,
    };
    let config = identity
        .config(&BTreeMap::new(), 1)
        .expect("a quorum of one");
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
fn a_client_that_connects_again_goes_to_another_node() {
    let mut world = Runner::fault_free(None, 1, 3, None, &BTreeMap::new(), 0);
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..20 {
        let before = world.env.host.clients.slot(0).broker;
        clients::act(
            &mut world.env,
            0,
            vec![NetAction::Connect(Line::First, None)],
            false,
        );
        assert_ne!(world.env.host.clients.slot(0).broker, before);
        seen.insert(world.env.host.clients.slot(0).broker);
    }
    assert_eq!(seen.len(), 3);
}

/// The responses of the isolated first controller to the creation of a topic that its successor has deleted. The time of the isolation varies,
/// because it decides how long the election takes.
fn responses_of_former_controller(mutant: Option<Mutant>) -> Vec<String> {
    let isolate = |wait_ms| {
        let mut world = Runner::fault_free(mutant, 1, 3, None, &BTreeMap::new(), 0);
        runs_until(&mut world, |world| {
            world.env.machines.iter().all(Machine::serves)
        });
        let (first, _) = world.env.active_controller().expect("the nodes serve");
        let others = [1, 2].map(|nth| (first + nth) % 3);
        for (client, machine) in [(0, others[0]), (1, first)] {
            let node = trialog_sim_machine::node_id(machine);
            let ((), acts) = clients::with(&mut world.env, client, |client, cx| {
                client.downcast_mut::<Caller>().unwrap().pin_to(cx, node);
            });
            clients::act(&mut world.env, client, acts, false);
        }
        let create = Call::Create {
            topic: "t".to_owned(),
            partitions: 1,
            placement: Placement::ReplicationFactor(1),
            configs: Vec::new(),
        };
        assert_eq!(world.call(None, create.clone()), "created");
        world.sleep(wait_ms);
        for other in others {
            let way = LinkDirection {
                from: Endpoint::Node(first),
                to: Endpoint::Node(other),
            };
            world.env.net.clog(way, 60 * SECOND);
            world.env.net.clog(way.reversed(), 60 * SECOND);
        }
        assert_eq!(
            world.call(Some(others[0]), Call::Delete("t".to_owned())),
            "deleted"
        );
        world.send(Some(first), create);
        world.response()
    };
    (0..10).map(|nth| isolate(nth * 170)).collect()
}

#[test]
fn an_isolated_controller_rejects_nothing() {
    let exists = "TOPIC_ALREADY_EXISTS".to_owned();
    let responses = responses_of_former_controller(None);
    assert!(!responses.contains(&exists), "{responses:?}");
    let broken = responses_of_former_controller(Some(
        const { trialog_core::mutant::named("AnswerUnconfirmed") },
    ));
    assert!(broken.contains(&exists), "{broken:?}");
}
