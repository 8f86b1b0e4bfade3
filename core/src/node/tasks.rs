//! The task table: for each recurring job of the node, the triggers that wake it, its timer and its work.
//!
//! A round runs the ready tasks from top to bottom. A task must list the trigger of every state that its work or its timer depends on;
//! the simulator checks that with `lost_wakeups`. The log store is not a task: it has its own timers, and its events are routed before
//! each round.

use trialog_base::io::{Cx, Wake};
use trialog_base::trigger::Trigger::{
    self, Broker, Controller, Fetches, Follow, Forward, Group, LargeRequests, Loading, Metadata,
    Partitions, Phase, Producer, Quorum, Requests, Share, Storage, Transaction,
};

use super::Node;
use super::scheduler::Timer;

pub(super) struct Task {
    pub name: &'static str,
    pub class: Class,
    pub triggers: &'static [Trigger],
    pub run: Run,
    /// The task's next deadline.
    pub timer: fn(&Node) -> Timer,
    /// Handles the timeouts that are due. It runs only on `Input::Wakeup`, after the driver has delivered the inputs that have arrived, so
    /// a pause of the process does not make a response look late.
    pub on_timer: fn(&mut Node, &mut Cx),
}

/// The work of a task.
#[derive(Clone, Copy)]
pub(super) enum Run {
    /// Does all the work.
    Once(fn(&mut Node, &mut Cx)),
    /// Does a bounded part of the work, and returns true if the task must run again.
    Repeat(fn(&mut Node, &mut Cx) -> bool),
}

impl Run {
    /// True if the task must run again.
    pub fn call(self, node: &mut Node, cx: &mut Cx) -> bool {
        match self {
            Run::Once(run) => {
                run(node, cx);
                false
            }
            Run::Repeat(run) => run(node, cx),
        }
    }
}

/// The share of a step that a task may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// The task may run in every round.
    Short,
    /// Long work. Once one of these tasks has done a chunk, all of them wait for the next step.
    Chunked,
    /// The task runs at most once, after the last round.
    Final,
}

/// The defaults of a row.
const SHORT: Task = Task {
    name: "",
    class: Class::Short,
    triggers: &[],
    run: Run::Once(|_, _| {}),
    timer: |_| None,
    on_timer: |_, _| {},
};
const CHUNKED: Task = Task {
    class: Class::Chunked,
    ..SHORT
};
const FINAL: Task = Task {
    class: Class::Final,
    ..SHORT
};

pub(super) const TASKS: [Task; 35] = [
    Task {
        name: "full and stalled disks",
        triggers: &[Storage, Quorum, Metadata],
        run: Run::Once(Node::watch_disks),
        timer: |node| node.broker.next_disk_review(&node.image),
        ..SHORT
    },
    Task {
        name: "quorum",
        triggers: &[Quorum, Controller],
        run: Run::Once(Node::route_quorum_events),
        timer: Node::quorum_timer,
        on_timer: |node, cx| node.quorum.on_wakeup(cx, &mut node.store),
        ..SHORT
    },
    Task {
        name: "responses to the broker",
        triggers: &[Broker, Quorum, Controller],
        run: Run::Once(Node::take_controller_replies),
        ..SHORT
    },
    Task {
        name: "replica assignment",
        triggers: &[Metadata, Storage, Partitions],
        run: Run::Repeat(Node::assign_partitions),
        ..CHUNKED
    },
    Task {
        name: "verification of elected replicas",
        triggers: &[Follow, Partitions],
        run: Run::Once(Node::verify_leaders),
        timer: |node| node.partitions.next_verification(),
        ..SHORT
    },
    // This task never waits for a chunk: a coordinator must not write with the state of an earlier
    // leader epoch.
    Task {
        name: "coordinator assignment",
        triggers: &[Loading],
        run: Run::Once(|node, cx| node.coordinators.reconcile(cx, &mut logs!(node))),
        ..SHORT
    },
    Task {
        name: "controller jobs",
        triggers: &[Controller, Quorum],
        run: Run::Repeat(Node::resume_controller_jobs),
        timer: |node| Some((node.controller.next_expiry()?, Wake::Broker)),
        on_timer: Node::expire_broker_sessions,
        ..CHUNKED
    },
    // This task precedes the next task, which must not make a node ready that has to wait.
    Task {
        name: "files of other brokers",
        triggers: &[Quorum, Controller, Metadata, Phase],
        run: Run::Once(Node::check_access_controls),
        timer: Node::peer_files_timer,
        on_timer: Node::count_absences,
        ..SHORT
    },
    // This task does no long work, but waits with the chunks above: the broker reports its state
    // only when its partitions reflect the metadata.
    Task {
        name: "registration, heartbeats and readiness",
        triggers: &[
            Broker, Quorum, Controller, Metadata, Storage, Partitions, Phase,
        ],
        run: Run::Once(Node::update_status),
        timer: |node| (node.broker).next_status(node.now, &node.image, node.is_only_node()),
        ..CHUNKED
    },
    Task {
        name: "timeouts that stop the node",
        triggers: &[Storage, Metadata, Phase],
        run: Run::Once(Node::check_fatal_timeouts),
        timer: |node| node.broker.next_fatal_timeout(),
        ..SHORT
    },
    Task {
        name: "large metadata changes",
        triggers: &[Controller, Quorum],
        run: Run::Repeat(Node::resume_large_changes),
        ..CHUNKED
    },
    Task {
        name: "review of replication",
        triggers: &[Controller, Quorum],
        run: Run::Repeat(Node::review_replication),
        timer: |node| node.controller.next_replication_review(),
        ..CHUNKED
    },
    Task {
        name: "self-healing",
        triggers: &[Controller, Quorum],
        run: Run::Repeat(Node::heal),
        timer: |node| node.healer.next_wakeup(&node.controller),
        ..CHUNKED
    },
    Task {
        name: "coordinator loading",
        triggers: &[Loading],
        run: Run::Repeat(|node, cx| node.coordinators.load_chunk(cx, &mut logs!(node))),
        ..CHUNKED
    },
    Task {
        name: "replica fetchers",
        triggers: &[Follow, Metadata, Partitions],
        run: Run::Once(Node::replicate),
        timer: |node| node.followers.next_wakeup(),
        on_timer: |node, cx| node.followers.peers().on_wakeup(cx),
        ..SHORT
    },
    Task {
        name: "tiered storage",
        triggers: &[Trigger::Remote, Phase],
        run: Run::Once(Node::run_tiered_storage),
        timer: |node| {
            node.remote
                .as_ref()
                .filter(|_| node.is_ready())?
                .next_wakeup()
        },
        on_timer: |node, cx| {
            if node.is_ready() {
                node.with_remote(|remote| remote.peers().on_wakeup(cx));
            }
        },
        ..SHORT
    },
    Task {
        name: "ISR changes and directory assignments",
        triggers: &[Broker, Quorum, Controller, Metadata, Storage, Partitions],
        run: Run::Repeat(Node::report_replicas),
        timer: |node| node.broker.next_report(&node.partitions, &node.image),
        ..SHORT
    },
    Task {
        name: "requests of the broker",
        triggers: &[Broker, Quorum, Controller, Metadata],
        run: Run::Once(|node, cx| {
            (node.broker.client).poll(cx, &mut writer!(node), node.image.offset)
        }),
        timer: |node| node.broker.client.peers.next_wakeup(),
        on_timer: |node, cx| node.broker.client.peers.on_wakeup(cx),
        ..SHORT
    },
    Task {
        name: "operations that watch the metadata",
        triggers: &[Quorum, Controller, Metadata, Partitions],
        run: Run::Once(Node::fire_metadata_keys),
        ..SHORT
    },
    Task {
        name: "requests",
        triggers: &[Requests, Controller, Metadata, Storage, Phase],
        run: Run::Repeat(Node::start_requests),
        timer: Node::request_timer,
        on_timer: Node::expire_requests,
        ..SHORT
    },
    Task {
        name: "transactions",
        triggers: &[Transaction, Metadata, Phase],
        run: Run::Repeat(Node::advance_transactions),
        timer: |node| node.outbound.next_wakeup(),
        on_timer: |node, cx| node.outbound.on_wakeup(cx),
        ..SHORT
    },
    Task {
        name: "transaction coordinator",
        triggers: &[Transaction],
        run: Run::Once(Node::take_transaction_responses),
        timer: |node| node.coordinators.transactions.next_wakeup(),
        on_timer: |node, cx| (node.coordinators.transactions).on_wakeup(cx, &mut logs!(node)),
        ..SHORT
    },
    Task {
        name: "internal producer",
        triggers: &[Producer],
        run: Run::Once(|node, cx| node.producer.take_replies(cx)),
        timer: |node| node.producer.next_wakeup(),
        on_timer: |node, cx| node.producer.on_wakeup(cx),
        ..SHORT
    },
    Task {
        name: "clocks of other brokers",
        triggers: &[Trigger::Clock, Quorum, Controller, Metadata, Phase],
        run: Run::Once(|node, cx| {
            if node.has_loaded_acls {
                node.clock.poll(cx, &node.image);
            }
        }),
        timer: |node| node.clock.peers.next_wakeup(),
        on_timer: |node, cx| {
            let follows_metadata = node.quorum.is_current(cx.now.mono);
            node.clock.peers.on_wakeup(cx, follows_metadata);
        },
        ..SHORT
    },
    Task {
        name: "forwarding",
        triggers: &[Forward, Quorum, Controller, Metadata],
        run: Run::Once(Node::exchange_with_controller),
        timer: Node::forwarding_timer,
        on_timer: |node, cx| {
            node.forwarding.peers.on_wakeup(cx);
            node.api.producer_ids.expire(cx, &mut node.conns);
        },
        ..SHORT
    },
    Task {
        name: "group coordinator",
        triggers: &[Group],
        run: Run::Once(Node::take_group_responses),
        timer: |node| node.coordinators.groups.next_wakeup(),
        on_timer: |node, cx| node.coordinators.groups.on_wakeup(cx, &mut logs!(node)),
        ..SHORT
    },
    Task {
        name: "offsets of partition leaders",
        triggers: &[Trigger::LeaderOffsets, Metadata, Phase],
        run: Run::Repeat(|node, cx| {
            node.is_ready()
                && (node.leader_offsets).poll(cx, &mut logs!(node), &mut node.coordinators.groups)
        }),
        timer: |node| node.leader_offsets.peers.next_wakeup(),
        on_timer: |node, cx| node.leader_offsets.peers.on_wakeup(cx),
        ..CHUNKED
    },
    Task {
        name: "share partitions and the share coordinator",
        triggers: &[Share],
        run: Run::Once(Node::advance_shares),
        timer: Node::share_timer,
        on_timer: Node::on_share_timer,
        ..SHORT
    },
    Task {
        name: "fetch sessions and the leader's throttle",
        triggers: &[Fetches, Metadata],
        run: Run::Repeat(|node, cx| {
            let (conns, logs, delayed) = (&mut node.conns, &mut logs!(node), &mut node.delayed);
            node.api.fetch.complete_satisfied(cx, conns, logs, delayed);
            node.api.fetch.retire_sessions(logs)
        }),
        timer: |node| node.api.fetch.next_wakeup(),
        on_timer: |node, cx| {
            let (conns, logs, delayed) = (&mut node.conns, &mut logs!(node), &mut node.delayed);
            node.api.fetch.resume_held(cx, conns, logs, delayed);
        },
        ..SHORT
    },
    Task {
        name: "shutdown",
        triggers: &[Phase, Broker, Quorum, Controller, Metadata],
        run: Run::Once(Node::resume_shutdown),
        timer: |node| node.shutdown.map(|shutdown| shutdown.next_wakeup()),
        ..FINAL
    },
    Task {
        name: "large responses",
        triggers: &[LargeRequests],
        run: Run::Repeat(Node::resume_listing),
        ..FINAL
    },
    Task {
        name: "wide Produce requests",
        triggers: &[LargeRequests],
        run: Run::Repeat(|node, cx| {
            let (conns, logs, delayed) = (&mut node.conns, &mut logs!(node), &mut node.delayed);
            node.api.produce.resume(cx, conns, logs, delayed)
        }),
        ..FINAL
    },
    Task {
        name: "metadata snapshots",
        triggers: &[Quorum, Metadata],
        run: Run::Repeat(Node::write_snapshot),
        timer: |node| Some((node.quorum.next_snapshot(node.now)?, Wake::Quorum)),
        ..FINAL
    },
    Task {
        name: "probes of brokers",
        triggers: &[Trigger::Monitor, Quorum, Controller, Metadata],
        run: Run::Once(|node, cx| {
            let is_current = node.has_current_metadata();
            node.monitor.poll(cx, &node.controller, is_current);
        }),
        timer: |node| node.monitor.next_wakeup(),
        ..FINAL
    },
    Task {
        name: "quorum outage reports",
        triggers: &[Quorum, Storage],
        run: Run::Once(|node, cx| node.outage.observe(cx, &node.quorum, &node.store)),
        timer: |node| {
            Some((
                node.outage.next_check(&node.quorum, &node.store)?,
                Wake::Quorum,
            ))
        },
        ..FINAL
    },
];
