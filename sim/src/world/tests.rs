//! Each invariant that the world itself checks fires on a small bad history, and stays silent on a similar good one.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::event::Event as NodeEvent;
use trialog_base::io::{Component, DiskOp, Effect, Halt, Input, Name, Parts, Token};
use trialog_core::mutant::Mutant;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_client::Client;
use trialog_sim_client::admin::{Admin, Topics};
use trialog_sim_client::caller::{Call, Placement};
use trialog_sim_client::producer::Producer;
use trialog_sim_env::{Event, Queue, SPIN_LIMIT, Stage};
use trialog_sim_machine::Machine;
use trialog_sim_model::topics::TopicRules;
use trialog_wire::ids::ListenerId;
use trialog_wire::ids::{DirId, FileId};
use trialog_wire::wire::batch::Compression;
use trialog_wire::wire::create_topics_request::CreatableTopic;
use trialog_wire::wire::{CreateTopicsRequest, request_frame};

use super::*;
use crate::world::actors::audit::audit;
use crate::world::actors::ending::Ending;
use crate::world::host::{clients, partition_dirs};

mod deadlines;
mod several;

const T: TopicPartition = TopicPartition { topic: 0, index: 0 };
const TOKEN: Token = Token {
    component: Component::Log,
    slot: 1000,
    generation: 0,
};

/// A node that serves.
fn started() -> Runner {
    let mut world = Runner::for_script(None, 1);
    assert_eq!(world.call(None, Call::List), "no topics");
    world
}

fn broken(world: &Runner) -> Option<Invariant> {
    world
        .env
        .host
        .checker
        .violation()
        .map(|violation| violation.invariant)
}

#[test]
fn a_fatal_halt_on_a_healthy_disk_violates_the_node_invariant() {
    let fatal = Effect::Halt {
        halt: Halt::Fatal("no reason".to_owned()),
    };
    let mut failed = started();
    failed.env.machines[0].has_disk_failure = true;
    failed.env.carry_out(0, fatal.clone());
    assert_eq!(broken(&failed), None);
    let mut healthy = started();
    healthy.env.carry_out(0, fatal);
    assert_eq!(broken(&healthy), Some(Invariant::NodeInvariant));
}

#[test]
fn a_panic_violates_the_node_invariant() {
    let body = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: "a".into(),
            num_partitions: 1,
            replication_factor: 1,
            ..CreatableTopic::default()
        }],
        ..CreateTopicsRequest::default()
    };
    let frame = request_frame(5, 7, None, &body).expect("version 5 can say that");
    let mut world = started();
    let conn = world.env.host.clients.slot(0).conns[0].expect("the caller's");
    let frame = frame.to_bytes().slice(4..);
    world.env.step_node(0, Input::Frame { conn, frame });
    assert_eq!(broken(&world), None);
    // Names of connections are never used again: the driver of this history does it, and what the node has begun is lost.
    world.env.step_node(
        0,
        Input::Opened {
            conn,
            listener: ListenerId(0),
            peer: "10.0.0.1:1".to_owned(),
        },
    );
    // A node checks its invariants only every few steps.
    for _ in 0..8 {
        world.env.step_node(0, Input::Wakeup);
    }
    assert_eq!(broken(&world), Some(Invariant::NodeInvariant));
}

#[test]
fn what_a_driver_cannot_do_breaks_the_boundary() {
    let file = FileId(1 << 40);
    let name = Name::new("new").expect("a name");
    let write = DiskOp::Write {
        file,
        at: 0,
        data: Parts::from(Bytes::from_static(b"x")),
    };
    let mut good = started();
    let root = DirId(0);
    let create = DiskOp::Create {
        dir: root,
        name,
        file,
    };
    good.env.submit_disk_op(0, TOKEN, create.clone());
    assert_eq!(broken(&good), None);
    let mut gone = started();
    gone.env.node_event(
        0,
        &NodeEvent::DirectoryFailed {
            path: "/data/0".to_owned(),
            message: "a sync".to_owned(),
        },
    );
    let list = DiskOp::List {
        dir: root,
        after: None,
        limit: 1,
    };
    gone.env.submit_disk_op(0, TOKEN, list);
    assert_eq!(broken(&gone), None);
    gone.env.submit_disk_op(0, TOKEN, create);
    assert_eq!(broken(&gone), Some(Invariant::Boundary));
    let mut not_open = started();
    not_open.env.submit_disk_op(0, TOKEN, write);
    assert_eq!(broken(&not_open), Some(Invariant::Boundary));
    let mut lonely = started();
    lonely.env.carry_out(
        0,
        Effect::Connect {
            token: TOKEN,
            host: "elsewhere".to_owned(),
            port: 1,
            timeout: std::time::Duration::from_secs(1),
        },
    );
    assert_eq!(broken(&lonely), Some(Invariant::Boundary));
}

#[test]
fn a_node_stops_on_request() {
    let mut requested = started();
    requested.env.machines[0].stopping = true;
    requested
        .env
        .carry_out(0, Effect::Halt { halt: Halt::Clean });
    assert_eq!(broken(&requested), None);
    let mut unrequested = started();
    unrequested
        .env
        .carry_out(0, Effect::Halt { halt: Halt::Clean });
    assert_eq!(broken(&unrequested), Some(Invariant::Boundary));

    let mut stopped = started();
    let (machine, incarnation) = (0, stopped.env.machines[0].incarnation);
    stopped.env.dispatch(Event::StopDeadline {
        machine,
        incarnation,
    });
    assert_eq!(broken(&stopped), None);
    stopped.env.machines[0].stopping = true;
    stopped.env.dispatch(Event::StopDeadline {
        machine,
        incarnation,
    });
    assert_eq!(broken(&stopped), Some(Invariant::Progress));
}

#[test]
fn clients_must_finish_in_time() {
    let producer = || {
        let settings = crate::Options::default()
            .plan(1)
            .clients
            .producers
            .remove(0);
        let mut producer: Box<dyn Client> = Box::new(Producer::new(settings));
        producer.wind_down(0);
        producer
    };
    let drain = |client: Option<Box<dyn Client>>, late: bool| {
        let mut world = started();
        if let Some(client) = client {
            clients::add(&mut world.env, 2, client);
        }
        world.env.stage = Stage::Drain {
            since: world.env.now,
        };
        // The default group session of 45 s adds 78 s to the minute.
        world.env.now += if late { 140 * SECOND } else { 138 * SECOND };
        world.env.host.checker.at(world.env.now);
        world
            .env
            .with(|ending: &mut Ending, env| ending.check_progress(env));
        broken(&world)
    };
    assert_eq!(drain(None, true), None, "the caller rests");
    assert_eq!(drain(Some(producer()), false), None, "there is time left");
    assert_eq!(drain(Some(producer()), true), Some(Invariant::Progress));
}

#[test]
fn time_must_advance() {
    for (before, expected) in [
        (SPIN_LIMIT - 1, None),
        (SPIN_LIMIT, Some(Invariant::Progress)),
    ] {
        let mut world = started();
        world.env.queue = Queue::default();
        for _ in 0..before + 2 {
            world.env.set_timer::<Ending>(world.env.now);
            world.env.advance();
        }
        assert_eq!(broken(&world), expected);
    }
}

/// The last reader, over a topic of one record that acks=1 acknowledged at offset 0 and that is on the disk or is not.
fn final_read(there: bool) -> Option<trialog_sim_base::Violation> {
    let mut world = started();
    world
        .env
        .host
        .checker
        .topics
        .creating(T.topic, "topic-0", 1, TopicRules::default());
    world.env.host.checker.topics.created(T.topic, 1);
    let response = world.call(
        None,
        Call::Create {
            topic: trialog_sim_base::names::topic_name(T.topic),
            partitions: 1,
            placement: Placement::ReplicationFactor(1),
            configs: Vec::new(),
        },
    );
    assert_eq!(response, "created");
    let producer = world
        .env
        .host
        .checker
        .producers
        .add(false, true, Compression::None);
    let timestamp = trialog_sim_base::clock::EPOCH_MS;
    let id = world.env.host.checker.sends(producer, T, timestamp, 12);
    world.env.host.checker.producers.attempts(&[id], true);
    if there {
        let value = trialog_sim_base::records::value(id, 12);
        let response = world.call(
            None,
            Call::Produce {
                tp: (trialog_sim_base::names::topic_name(T.topic), T.index),
                values: vec![String::from_utf8(value.to_vec()).expect("small numbers are text")],
                timestamp,
                step: 1,
                acks: 1,
                timeout_ms: 10_000,
                writer: None,
            },
        );
        assert_eq!(response, "offset 0");
    }
    world.env.host.checker.acked(&[id], T, Some(0), 1);
    world.env.stage = Stage::Drain {
        since: world.env.now,
    };
    world
        .env
        .with(|ending: &mut Ending, env| ending.check_progress(env));
    while world.env.stage != Stage::Over && world.env.host.checker.violation().is_none() {
        assert!(world.env.advance());
    }
    world.env.host.checker.violation().cloned()
}

#[test]
fn a_lost_record_of_acks_one_is_lost_and_not_late() {
    assert_eq!(final_read(true), None);
    let violation = final_read(false).expect("it is lost");
    assert_eq!(violation.invariant, Invariant::Lost);
    assert!(violation.message.contains("p0#0"), "{}", violation.message);
    assert!(
        violation.message.contains("topic-0-0 at 0"),
        "{}",
        violation.message
    );
}

#[test]
fn the_image_is_the_replay_of_its_log() {
    let mut world = started();
    let create = |topic: &str| Call::Create {
        topic: topic.to_owned(),
        partitions: 1,
        placement: Placement::ReplicationFactor(1),
        configs: Vec::new(),
    };
    assert_eq!(world.call(None, create("a")), "created");
    audit(&mut world.env);
    assert_eq!(broken(&world), None);
    let log = "00000000000000000000.log";
    let dir = Name::new("__cluster_metadata-0").expect("a name");
    let bytes = world.env.machines[0]
        .disk
        .content(0, &["__cluster_metadata-0"], log)
        .expect("the metadata log")
        .to_vec();
    assert_eq!(world.call(None, create("b")), "created");
    audit(&mut world.env);
    assert_eq!(broken(&world), None);
    // The log of a moment ago: the image has a topic that it does not say anything of.
    let name = Name::new(log).expect("a name");
    world.env.machines[0]
        .disk
        .install(0, Some(&dir), &name, &bytes);
    audit(&mut world.env);
    assert_eq!(broken(&world), Some(Invariant::Replay));
}

#[test]
fn what_a_deleted_topic_left_is_not_its_successors() {
    let mut world = Runner::for_script(None, 2);
    assert_eq!(world.call(None, Call::List), "no topics");
    world
        .env
        .host
        .checker
        .topics
        .creating(T.topic, "topic-0", 1, TopicRules::default());
    world.env.host.checker.topics.created(T.topic, 1);
    let topic = trialog_sim_base::names::topic_name(T.topic);
    let response = world.call(
        None,
        Call::Create {
            topic: topic.clone(),
            partitions: 1,
            placement: Placement::ReplicationFactor(1),
            configs: Vec::new(),
        },
    );
    assert_eq!(response, "created");
    let response = world.call(
        None,
        Call::Produce {
            tp: (topic, T.index),
            values: vec!["a".to_owned()],
            timestamp: trialog_sim_base::clock::EPOCH_MS,
            step: 1,
            acks: -1,
            timeout_ms: 10_000,
            writer: None,
        },
    );
    assert_eq!(response, "offset 0");
    world.env.host.checker.acked(&[], T, Some(1), -1);
    let logs: Vec<_> = partition_dirs(&world.env, 0).collect();
    let [(root, dir, T)] = logs.as_slice() else {
        panic!("{logs:?}");
    };
    let disk = &mut world.env.machines[0].disk;
    let of_live = disk.content(*root, &[dir], "partition.metadata");
    let of_live = of_live.expect("a file").to_vec();
    let (log, metadata) = ("00000000000000000000.log", "partition.metadata");
    let mut leave = |file: &str, content: &[u8]| {
        let [dir, file] = [dir, file].map(|name| Name::new(name).expect("a name"));
        disk.install(1 - root, Some(&dir), &file, content);
    };
    leave(log, &[0; 70]);
    leave(metadata, b"version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAA");
    audit(&mut world.env);
    assert_eq!(broken(&world), None);
    let disk = &mut world.env.machines[0].disk;
    let [dir, file] = [dir.as_str(), metadata].map(|name| Name::new(name).expect("a name"));
    disk.install(1 - root, Some(&dir), &file, &of_live);
    audit(&mut world.env);
    assert_eq!(broken(&world), None, "the node does not serve a duplicate");
    let segment = Name::new(log).expect("a name");
    world.env.machines[0]
        .disk
        .install(*root, Some(&dir), &segment, &[0; 70]);
    audit(&mut world.env);
    assert_eq!(broken(&world), Some(Invariant::Damaged));
}

#[test]
fn an_admin_that_comes_back_waits_for_what_it_had_sent() {
    let mut world = started();
    let plan = crate::Options::default().plan(1);
    let admin = Admin::new(
        plan.clients.admin.connection,
        Topics::new(plan.clients.admin, plan.topics, false),
    );
    world.env.host.clients.slot_mut(1).client = Box::new(admin);
    clients::restart(&mut world.env, 1, true);
    let back = world.env.now;
    while world.env.host.checker.topics.state(T.topic).is_none() {
        assert!(world.env.advance());
    }
    assert!(world.env.now >= back + SECOND);
}

#[test]
fn responses_come_in_order_and_can_be_decoded() {
    let mut reader = started();
    let deliver = |world: &mut Runner, bytes: Vec<u8>| {
        let ((), _) = clients::with(&mut world.env, 0, |client, cx| {
            client.on_event(
                cx,
                Some(trialog_sim_base::net::ToClient::Bytes(Bytes::from(bytes))),
            );
        });
    };
    // Half a frame is not a response yet. A complete frame that matches no request violates the protocol.
    deliver(&mut reader, vec![0, 0, 0, 4, 0, 0]);
    assert_eq!(broken(&reader), None);
    deliver(&mut reader, vec![0, 9]);
    assert_eq!(broken(&reader), Some(Invariant::Protocol));
}

#[test]
fn a_clone_taken_in_mid_run_ends_with_the_same_hash() {
    for nodes in [1, 3] {
        let options = crate::Options {
            duration_ms: 4_000,
            nodes,
            ..crate::Options::default()
        };
        let plan = options.plan(1);
        let run_options = RunOptions {
            stop_at: Some(6 * SECOND),
            ..RunOptions::default()
        };
        let mut world = World::new(&plan, run_options);
        world.run_until(2 * SECOND);
        assert!(!world.is_over() && world.now() <= 2 * SECOND);
        assert!(world.next_event_at() > Some(2 * SECOND));
        let clone = world.clone();
        let report = world.run();
        assert_eq!(clone.run(), report);
        assert_eq!(
            crate::run_with(&plan, run_options),
            report,
            "stepping changes nothing"
        );
    }
}
