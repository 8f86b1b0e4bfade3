//! Rejects plans that cannot run, or that break an assumption of the checkers. Each error names its field and the allowed values.

mod importers;
mod jobs;
mod queues;

use std::collections::BTreeSet;

use trialog_base::collect::set_of;
use trialog_base::config::{Config, broker_key, log};
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::faults::{Fault, Scope};
use trialog_sim_base::ids::{TopicNo, TopicPartition};
use trialog_sim_base::net::ClientId;
use trialog_sim_base::text::Nanos;
use trialog_sim_client::admin::{EXTRA_TOPICS, NewTopic};
use trialog_sim_client::group::fuzzer;
use trialog_sim_client::pipeline::Pipeline;
use trialog_sim_client::streams::Application;
use trialog_sim_client::{Profile, consumer, producer};
use trialog_sim_env::plan::MetadataVersion;
use trialog_sim_env::plan::document::Field;
use trialog_sim_env::plan::validate::{PARTITIONS_MAX, millis, top};
pub(super) use trialog_sim_env::plan::validate::{REPLICA_COUNTS, cluster, properties};
use trialog_wire::wire::batch::Compression;

use super::clients::{Group, GroupProtocol, allows_migration, offsets_expire};
use super::{
    CLIENT_IDS, Cluster, NodeTarget, Plan, PlanError, PlannedFault, TRANSACTION_TIMEOUT_MS_MAX,
    When,
};
pub(super) use jobs::jobs;

type Checked = Result<(), PlanError>;

/// How many API versions a client can be behind.
pub(super) const AGE_MAX: i16 = 7;
/// `message.max.bytes` also limits the records of `__consumer_offsets`. The group model expects them to fit.
const GROUP_RECORD_BYTES: i64 = 2000;
/// The digits in the number of a run's last transaction.
const TRANSACTION_DIGITS: i64 = 6;
/// Clients keep retrying during a pause, and the node gets their connections at one instant. Too many would count as a livelock.
const PAUSE_MS_MAX: u64 = 600_000;

/// Produce supports zstd from version 7 on (KIP-110).
pub(super) fn producer_age_max(codec: Compression) -> i16 {
    if codec == Compression::Zstd {
        4
    } else {
        AGE_MAX
    }
}

/// Member epochs need recent versions (KIP-848), and only the latest JoinGroup lets a returning static leader see new partitions (KIP-814).
pub(super) fn member_age_max(group: &Group, is_static: bool) -> i16 {
    match (
        is_static,
        group.protocols.contains(&GroupProtocol::Consumer),
    ) {
        (true, _) => 0,
        (false, true) => 1,
        (false, false) => AGE_MAX,
    }
}

pub(super) fn topics(topics: &[NewTopic], cluster: &Cluster, config: &Config) -> Checked {
    for (index, topic) in topics.iter().enumerate() {
        let field = top("topics").at(index);
        field.within("id", topic.id, 0..=EXTRA_TOPICS - 1)?;
        field.within("partitions", topic.partitions, 1..=PARTITIONS_MAX)?;
        if topic.replication_factor != -1 {
            let brokers = cluster.brokers as i16;
            field.within("replication_factor", topic.replication_factor, 1..=brokers)?;
        }
        log::check_topic(config, &topic.configs)
            .map_err(|error| field.get("configs").error(error.message))?;
    }
    Ok(())
}

pub(super) fn clients(plan: &Plan, config: &Config) -> Checked {
    let (field, clients) = (top("clients"), &plan.clients);
    for (index, settings) in clients.producers.iter().enumerate() {
        producer(&field.get("producers").at(index), settings, plan)?;
    }
    for (index, settings) in clients.consumers.iter().enumerate() {
        consumer(&field.get("consumers").at(index), settings, plan)?;
    }
    if !clients.groups.is_empty() || !clients.fuzzers.is_empty() || !clients.streams.is_empty() {
        let bytes = config.message_max_bytes();
        top("properties").require(
            "message.max.bytes",
            bytes >= GROUP_RECORD_BYTES,
            format_args!("{bytes} is too small for the records of consumer groups, expected at least {GROUP_RECORD_BYTES}; set max.message.bytes for single topics instead"),
        )?;
    }
    for (index, settings) in clients.groups.iter().enumerate() {
        group(&field.get("groups").at(index), settings, plan, config)?;
    }
    for (index, queue) in clients.queues.iter().enumerate() {
        queues::queue(&field.get("queues").at(index), queue, plan, config)?;
    }
    for (index, settings) in clients.pipelines.iter().enumerate() {
        pipeline(&field.get("pipelines").at(index), settings, plan, config)?;
    }
    for (index, fuzzer) in clients.fuzzers.iter().enumerate() {
        let field = field.get("fuzzers").at(index);
        client(&field, fuzzer.id, fuzzer.connection, AGE_MAX)?;
        field.within("classic_share", fuzzer.classic_share, 0..=4)?;
        field.within("rarity", fuzzer.rarity, 1..=1000)?;
        field.within("transaction_version", fuzzer.transaction_version, 0..=2)?;
        subscription(&field, &fuzzer.topics, plan)?;
    }
    for (index, application) in clients.streams.iter().enumerate() {
        streams(&field.get("streams").at(index), application, plan, config)?;
    }
    for (index, admin) in clients.quota_admins.iter().enumerate() {
        let field = field.get("quota_admins").at(index);
        client(&field, admin.id, admin.connection, AGE_MAX)?;
        field.within("interval", admin.interval, millis(10, 60_000))?;
    }
    for (index, admin) in clients.property_admins.iter().enumerate() {
        let field = field.get("property_admins").at(index);
        client(&field, admin.id, admin.connection, AGE_MAX)?;
        field.within("interval", admin.interval, millis(10, 10_000))?;
    }
    for (index, admin) in clients.replication_admins.iter().enumerate() {
        let field = field.get("replication_admins").at(index);
        client(&field, admin.id, admin.connection, AGE_MAX)?;
        field.within("interval", admin.interval, millis(10, 60_000))?;
        let has_cordons =
            plan.cluster.metadata_version == trialog_sim_env::plan::MetadataVersion::Latest;
        field.require(
            "cordons",
            has_cordons || !admin.cordons,
            "cordons need the latest metadata_version",
        )?;
    }
    for (index, client) in clients.malformed.iter().enumerate() {
        let field = field.get("malformed").at(index);
        field.within("id", client.id, 1..=CLIENT_IDS - 1)?;
        field.within("interval", client.interval, millis(1, 60_000))?;
    }
    for (index, committer) in clients.committers.iter().enumerate() {
        let field = field.get("committers").at(index);
        client(&field, committer.id, committer.connection, 0)?;
        field.within("interval", committer.interval, millis(10, 5000))?;
        partitions(&field, "partition", &[committer.partition], plan)?;
    }
    for (index, importer) in clients.importers.iter().enumerate() {
        importers::importer(&field.get("importers").at(index), importer, plan, config)?;
    }
    field.require(
        "probe_interval",
        !(1..MILLISECOND).contains(&clients.probe_interval.0),
        "expected 0s for none, or at least 1ms",
    )?;
    let (field, admin) = (field.get("admin"), &clients.admin);
    field.within("interval", Nanos(admin.interval), millis(10, 5000))?;
    topic_ids(&field, "trimmed_topics", &admin.trimmed_topics, plan)?;
    topic_ids(&field, "deleted_topics", &admin.deleted_topics, plan)?;
    let subscribed = clients.groups.iter().flat_map(|group| &group.topics);
    let mut kept = subscribed.chain(&admin.trimmed_topics).chain(
        clients
            .producers
            .iter()
            .flat_map(|producer| &producer.trimmed_topics),
    );
    field.require(
        "deleted_topics",
        !kept.any(|id| admin.deleted_topics.contains(id)),
        "expected topics that are neither trimmed nor read by a group",
    )?;
    connection(&field, admin.connection, AGE_MAX)
}

fn streams(field: &Field<'_>, application: &Application, plan: &Plan, config: &Config) -> Checked {
    field.within("id", application.id, 0..=9)?;
    subscription(field, &application.topics, plan)?;
    let topics = &application.topics;
    field.require(
        "topics",
        topics.len() <= 2 && topics.first() != topics.get(1),
        "expected one topic, or two different ones",
    )?;
    field.within(
        "replication_factor",
        application.replication_factor,
        1..=plan.cluster.brokers as i16,
    )?;
    let protocols = config.group_coordinator_rebalance_protocols();
    let is_supported = plan.cluster.metadata_version == MetadataVersion::Latest
        && protocols.iter().any(|name| name == "streams")
        && config.group_streams_rack_aware_assignment_tags().is_empty();
    field.require("members", is_supported, "expected the latest metadata_version, and brokers that offer the streams protocol and require no client tags")?;
    // The bound on progress covers these waits, and a session outlasts the longest interval.
    for (key, range) in [
        (broker_key::GROUP_STREAMS_SESSION_TIMEOUT_MS, 3000..=20_000),
        (
            broker_key::GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS,
            0..=5000,
        ),
        (broker_key::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS, 0..=5000),
    ] {
        top("properties").within(key.name, config.get(key), range)?;
    }
    for (index, member) in application.members.iter().enumerate() {
        let field = field.get("members").at(index);
        client(&field, member.id, member.connection, AGE_MAX)?;
        field.within("threads", member.threads, 1..=4)?;
        field.within("interval", member.interval, millis(50, 1000))?;
        field.within("rarity", member.rarity, 0..=1000)?;
    }
    Ok(())
}

fn producer(field: &Field<'_>, producer: &producer::Settings, plan: &Plan) -> Checked {
    client(
        field,
        producer.id,
        producer.connection,
        producer_age_max(producer.codec),
    )?;
    field.require(
        "idempotent",
        !producer.idempotent || producer.acks == -1,
        "expected false, unless acks is \"all\"",
    )?;
    field.within(
        "first_epoch",
        producer.first_epoch.unwrap_or(0),
        0..=i16::MAX,
    )?;
    field.within(
        "first_sequence",
        producer.first_sequence.unwrap_or(0),
        0..=i32::MAX,
    )?;
    field.within("max_in_flight", producer.max_in_flight, 1..=5)?;
    // The liveness deadlines assume batches of at most this size.
    field.within("records_max", producer.records_max, 1..=12)?;
    field.within("value_bytes_max", producer.value_bytes_max, 1..=2000)?;
    field.within("interval", Nanos(producer.interval), millis(1, 60_000))?;
    field.within(
        "delivery_timeout",
        Nanos(producer.delivery_timeout),
        millis(1000, 3_600_000),
    )?;
    field.within(
        "retry_backoff",
        Nanos(producer.retry_backoff),
        millis(1, 5000),
    )?;
    field.within("disorder_ms", producer.disorder_ms, 0..=3_600_000)?;
    for error_ms in &producer.clock_errors_ms {
        field.within(
            "clock_errors_ms",
            *error_ms,
            -12 * 3_600_000..=48 * 3_600_000,
        )?;
    }
    topic_ids(field, "trimmed_topics", &producer.trimmed_topics, plan)?;
    partitions(field, "partitions", &producer.partitions, plan)
}

fn consumer(field: &Field<'_>, consumer: &consumer::Settings, plan: &Plan) -> Checked {
    client(field, consumer.id, consumer.connection, AGE_MAX)?;
    field.within("max_wait_ms", consumer.max_wait_ms, 0..=300_000)?;
    for (name, bytes) in [
        ("min_bytes", consumer.min_bytes),
        ("max_bytes", consumer.max_bytes),
        ("partition_max_bytes", consumer.partition_max_bytes),
    ] {
        field.within(name, bytes, 1..=i32::MAX)?;
    }
    field.within("stall_percent", consumer.stall_percent, 0..=100)?;
    field.within("pause", Nanos(consumer.pause), millis(1, 5000))?;
    partitions(field, "partitions", &consumer.partitions, plan)
}

fn group(field: &Field<'_>, group: &Group, plan: &Plan, config: &Config) -> Checked {
    field.within("id", group.id, 0..=fuzzer::GROUP - 1)?;
    subscription(field, &group.topics, plan)?;
    let is_valid = match group.protocols[..] {
        [_] => true,
        [first, second] => {
            (first == GroupProtocol::Consumer) != (second == GroupProtocol::Consumer)
                && allows_migration(config)
        }
        _ => false,
    };
    field.require("protocols", is_valid, "expected one protocol, or \"consumer\" and a classic one if the brokers allow migration both ways")?;
    field.require(
        "members",
        !group.members.is_empty(),
        "expected at least one member",
    )?;
    for (index, member) in group.members.iter().enumerate() {
        let field = field.get("members").at(index);
        client(
            &field,
            member.id,
            member.connection,
            member_age_max(group, member.is_static),
        )?;
        field.within(
            "rebalance_timeout_ms",
            member.rebalance_timeout_ms,
            1000..=20_000,
        )?;
        field.within(
            "heartbeat_interval",
            member.heartbeat_interval,
            millis(10, 1000),
        )?;
        field.within("poll_interval", member.poll_interval, millis(10, 5000))?;
        field.within(
            "commit_interval",
            member.commit_interval,
            millis(10, 15_000),
        )?;
        field.within(
            "metadata_max_age",
            member.metadata_max_age,
            millis(100, 300_000),
        )?;
    }
    Ok(())
}

fn pipeline(field: &Field<'_>, pipeline: &Pipeline, plan: &Plan, config: &Config) -> Checked {
    let brokers = plan.cluster.brokers;
    field.within("partitions", pipeline.partitions, 1..=10)?;
    field.within(
        "replication_factor",
        pipeline.replication_factor,
        1..=brokers as i16,
    )?;
    if let Some(ms) = pipeline.segment_ms {
        field.within("segment_ms", ms, 100..=u32::MAX)?;
    }
    let properties = top("properties");
    for (key, most) in [
        (
            broker_key::TRANSACTION_STATE_LOG_REPLICATION_FACTOR,
            brokers as i64,
        ),
        (
            broker_key::TRANSACTION_STATE_LOG_NUM_PARTITIONS,
            PARTITIONS_MAX.into(),
        ),
    ] {
        properties.within(key.name, config.get(key), 1..=most)?;
    }
    properties.require(
        broker_key::OFFSET_METADATA_MAX_BYTES.name,
        config.offset_metadata_max_bytes() >= TRANSACTION_DIGITS,
        format_args!("expected at least {TRANSACTION_DIGITS}, because a pipeline commits a transaction's number with its offsets"),
    )?;
    let is_safe = !offsets_expire(config)
        && config.transaction_partition_verification_enable()
        && !config.unclean_leader_election_enable()
        && !["flush.ms", "flush.messages"]
            .iter()
            .any(|name| super::draw::is_set_in(&plan.properties, name));
    field.require(
        "members",
        is_safe,
        "expected brokers that guarantee exactly-once processing: with partition verification and more than 30 minutes of offset retention, without log.flush.interval.* and unclean elections",
    )?;
    let version_max = match plan.cluster.metadata_version {
        MetadataVersion::Latest => 2,
        MetadataVersion::Kafka36 | MetadataVersion::Kafka39 => 1,
    };
    let timeout_ms_max = config
        .transaction_max_timeout_ms()
        .min(TRANSACTION_TIMEOUT_MS_MAX.into());
    for (index, member) in pipeline.members.iter().enumerate() {
        let field = field.get("members").at(index);
        client(&field, member.id, member.connection, 0)?;
        field.within(
            "transaction_version",
            member.transaction_version,
            1..=version_max,
        )?;
        field.within(
            "transaction_timeout_ms",
            member.transaction_timeout_ms.into(),
            1000..=timeout_ms_max,
        )?;
        field.within("interval", member.interval, millis(10, 2000))?;
        field.within("rarity", member.rarity, 0..=1000)?;
        field.within(
            "backdate_ms",
            member.backdate_ms.unwrap_or(0),
            0..=365 * 86_400_000,
        )?;
        field.require(
            "first_sequence",
            member
                .first_sequence
                .is_none_or(|first| first >= 0 && member.may_begin_late()),
            "expected 0 or more, and only for a source of transaction version 1",
        )?;
    }
    Ok(())
}

fn client(field: &Field<'_>, id: ClientId, profile: Profile, age_max: i16) -> Checked {
    field.within("id", id, 1..=CLIENT_IDS - 1)?;
    connection(field, profile, age_max)
}

fn connection(client: &Field<'_>, profile: Profile, age_max: i16) -> Checked {
    let field = client.get("connection");
    field.within("versions_behind", profile.age, -1..=age_max)?;
    field.within(
        "request_timeout",
        Nanos(profile.request_timeout),
        millis(1000, 30_000),
    )?;
    field.within("backoff", Nanos(profile.backoff), millis(1, 1000))
}

fn subscription(field: &Field<'_>, ids: &[TopicNo], plan: &Plan) -> Checked {
    field.require("topics", !ids.is_empty(), "expected at least one topic")?;
    topic_ids(field, "topics", ids, plan)
}

fn topic_ids(field: &Field<'_>, name: &str, ids: &[TopicNo], plan: &Plan) -> Checked {
    let known: Vec<TopicNo> = plan.topics.iter().map(|topic| topic.id).collect();
    ids.iter().try_for_each(|id| {
        field.require(
            name,
            known.contains(id),
            format_args!("unknown topic {id}, expected one of {known:?}"),
        )
    })
}

fn partitions(
    field: &Field<'_>,
    name: &str,
    partitions: &[TopicPartition],
    plan: &Plan,
) -> Checked {
    field.require(
        name,
        !partitions.is_empty(),
        "expected at least one partition",
    )?;
    let known: BTreeSet<TopicPartition> =
        set_of(plan.topics.iter().flat_map(NewTopic::all_partitions));
    partitions
        .iter()
        .find(|tp| !known.contains(tp))
        .map_or(Ok(()), |tp| {
            let known: Vec<String> = known
                .iter()
                .copied()
                .map(TopicPartition::directory)
                .collect();
            Err(field.get(name).error(format!(
                "unknown partition {}, expected one of {}",
                tp.directory(),
                known.join(", ")
            )))
        })
}

/// At least one of `kinds` must be possible with this many nodes.
pub(super) fn possible(field: &Field<'_>, kinds: &BTreeSet<Fault>, nodes: usize) -> Checked {
    match kinds.iter().map(|kind| (kind.spec().nodes_min, kind)).min() {
        Some((needed, kind)) if needed > nodes => Err(field.error(format!(
            "{kind} needs at least {needed} nodes, but the run has {nodes}; see --nodes"
        ))),
        _ => Ok(()),
    }
}

pub(super) fn fault(field: &Field<'_>, fault: &PlannedFault, plan: &Plan) -> Checked {
    let (kind, spec, duration) = (fault.kind, fault.kind.spec(), plan.duration);
    let is_crash = matches!(kind, Fault::ProcessCrash | Fault::PowerCut);
    match When::required_by(kind) {
        Some(at) => field.require(
            "at",
            fault.at == at,
            format_args!("expected \"{at}\" for {kind}"),
        )?,
        None => {
            let is_valid = fault
                .time()
                .map_or(is_crash && fault.at != When::Failover, |time| {
                    time < duration.0
                });
            field.require(
                "at",
                is_valid,
                format_args!(
                    "{} is out of range, expected a time below the duration of {duration}",
                    fault.at
                ),
            )?;
        }
    }
    let is_failover = fault.at == When::Failover;
    for (name, is_set, applies) in [
        (
            "node",
            fault.node.is_some(),
            matches!(spec.scope, Scope::Node | Scope::Link),
        ),
        (
            "peer",
            fault.peer.is_some(),
            spec.scope == Scope::Link || (is_failover && kind != Fault::LastingStop),
        ),
        (
            "client",
            fault.client.is_some(),
            spec.scope == Scope::Client,
        ),
        (
            "duration",
            fault.duration.is_some(),
            spec.duration_ms.is_some(),
        ),
        (
            "trigger",
            fault.trigger.is_some(),
            (is_crash || kind == Fault::CleanRestart) && fault.time().is_some(),
        ),
        ("force", fault.force, kind == Fault::DisksReplaced),
    ] {
        field.require(
            name,
            !is_set || applies,
            format_args!(
                "{kind} takes no {name}; `trialog sim faults` lists the fields of each kind"
            ),
        )?;
    }
    field.require(
        "force",
        !fault.force || plan.clients.tolerate_loss(),
        "expected false in a plan with pipelines, queues or importers, whose state must survive",
    )?;
    for (name, target) in [("node", fault.node), ("peer", fault.peer)] {
        match target {
            Some(NodeTarget::Id(id)) => field.within(name, id, 1..=plan.nodes)?,
            Some(NodeTarget::Leader(tp) | NodeTarget::Follower(tp)) => {
                partitions(field, name, &[tp], plan)?
            }
            Some(NodeTarget::All | NodeTarget::Rack(_)) => field.require(
                name,
                !is_failover,
                "expected a single node, so that the others can take over",
            )?,
            Some(NodeTarget::Controller | NodeTarget::Busiest) | None => {}
        }
    }
    field.require(
        "peer",
        fault.peer.is_none_or(|peer| {
            matches!(peer, NodeTarget::All | NodeTarget::Rack(_)) || Some(peer) != fault.node
        }),
        "expected another node than `node`",
    )?;
    if let Some(duration) = fault.duration.filter(|_| fault.time().is_none()) {
        field.within("duration", duration, millis(0, 10_000))?;
    }
    if let Some(duration) = fault.duration.filter(|_| kind == Fault::Pause) {
        field.within("duration", duration, millis(0, PAUSE_MS_MAX))?;
    }
    let needs_directory_ids = matches!(kind, Fault::LastingDiskFull | Fault::LastingReserveGone);
    field.require(
        "kind",
        !needs_directory_ids || plan.cluster.metadata_version != MetadataVersion::Kafka36,
        format_args!("{kind} needs a cluster.metadata_version of \"3.9\" or \"latest\""),
    )?;
    field.require(
        "kind",
        !kind.changes_voters() || plan.cluster.dynamic_quorum.is_some(),
        format_args!("{kind} needs a cluster.dynamic_quorum"),
    )?;
    let clients = if kind == Fault::MemberDies {
        plan.clients.member_ids()
    } else {
        plan.clients.ids()
    };
    let is_known =
        spec.scope != Scope::Client || fault.client.is_some_and(|id| clients.contains(&id));
    field.require(
        "client",
        is_known,
        format_args!("expected one of the clients that {kind} can target: {clients:?}"),
    )
}
