//! Draws the clients. A plan that has a `clients` field gets only the clients that it lists.

use trialog_core::collect::set_of;
use trialog_core::config::{Config, broker_key, topic_key};
use trialog_core::wire::batch::Compression;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::ids::{TopicNo, TopicPartition};
use trialog_sim_base::text::{self, Nanos};
use trialog_sim_client::admin::{self, NewTopic, TaskKind};
use trialog_sim_client::job::Role;
use trialog_sim_client::{consumer, producer};
use trialog_sim_env::plan::MetadataVersion;
use trialog_sim_env::plan::document::Field;

use super::properties::{DELIVERY_TIMEOUT_MS, DISORDER_MS_MAX, producers_expire};
use super::topics::{DELETED, LOOSE, TRIMMED};
use super::{Context, Ids, connection, groups, jobs, memory, pipelines, queues, streams};
use crate::plan::clients::{Clients, Malformed, offsets_expire};
use crate::plan::validate::{AGE_MAX, producer_age_max};
use crate::plan::{Cluster, PlanError};

/// This producer is idempotent and busy, so that every seed checks the strongest guarantee.
const FIRST_PRODUCER: u64 = 1;
const LOOSE_PRODUCER: u64 = 9;
/// Errors of producers' clocks: half a day behind, ahead within the brokers' limit, and beyond it.
const CLOCK_ERRORS_MS: [i64; 3] = [-12 * 3_600_000, 20 * 60_000, 48 * 3_600_000];

pub(in crate::plan) fn clients(
    cx: &Context<'_>,
    cluster: &Cluster,
    topics: &[NewTopic],
    config: &Config,
) -> Result<Clients, PlanError> {
    let field = cx.root.get("clients");
    field.allow_only(&[
        "producers",
        "consumers",
        "groups",
        "pipelines",
        "queues",
        "admin",
        "fuzzers",
        "streams",
        "malformed",
        "bystanders",
        "churners",
        "quota_admins",
        "replication_admins",
        "property_admins",
        "probe_interval",
        "events_per_second",
    ])?;
    let list = |name: &str, counts: &[usize]| {
        let count = if field.is_written() || topics.is_empty() {
            0
        } else {
            cx.draws(name, 0).pick(counts)
        };
        field.get(name).items(count)
    };
    let producers = list("producers", &[2, 3, 4])?;
    let consumers = list("consumers", &[1, 2, 3])?;
    let groups = list("groups", &[2 + usize::from(offsets_expire(config))])?;
    // Steady traffic can hide a missing wakeup, so some seeds have no fuzzers or probes. Both expect the drawn configuration.
    let fuzzers = list(
        "fuzzers",
        if cx.is_custom() {
            &[0]
        } else {
            &[0, 2, 3, 4, 5]
        },
    )?;
    let probe_ms = if cx.is_custom() {
        0
    } else {
        cx.draws("probes", 0).pick(&[0, 100, 400, 400])
    };
    let malformed = list("malformed", if cx.is_custom() { &[0] } else { &[0, 0, 1] })?;
    let bystanders = list("bystanders", &[0])?;
    let churners = list("churners", &[0])?;
    // A throttled retry can arrive after its producer has expired. It is then a duplicate in Kafka too (`ProducerStateManager.isProducerExpired`).
    let has_quotas = !cx.is_custom() && !producers_expire(config.set());
    let quota_admins = list(
        "quota_admins",
        if has_quotas { &[0, 0, 0, 1] } else { &[0] },
    )?;
    let has_throttles = cx.has_throttles(cluster);
    let replication_admins = list("replication_admins", &[usize::from(has_throttles)])?;
    // Its topic may get relaxed flushing, or a minimum ISR of 1.
    let may_weaken = !cx.is_custom() && !cx.is_protected(cluster);
    let property_admins = list(
        "property_admins",
        if may_weaken { &[0, 0, 0, 1] } else { &[0] },
    )?;
    // A copier would repeat its input after its offsets have expired.
    let has_pipeline = cx.workloads.pipelines && !offsets_expire(config);
    let counts: &[usize] = if cx.is_custom() { &[1] } else { &[0, 1, 1, 1] };
    let pipelines = list("pipelines", if has_pipeline { counts } else { &[0] })?;
    let queues = queues::items(cx, cluster)?;
    let applications = streams::items(cx, cluster)?;
    let members = |owners| each(owners, |owner| owner.get("members").items(0));
    let members = [
        members(&groups)?,
        members(&queues)?,
        members(&pipelines)?,
        members(&applications)?,
    ]
    .concat()
    .concat();
    let mut ids = Ids::new(
        [
            &producers,
            &consumers,
            &members,
            &fuzzers,
            &malformed,
            &bystanders,
            &churners,
            &quota_admins,
            &replication_admins,
            &property_admins,
        ]
        .into_iter()
        .flatten(),
    )?;

    let topic_ids = Vec::from_iter(topics.iter().map(|topic| topic.id));
    let mut job_clients = |items: &[Field<'_>], role| {
        each(items, |item| jobs::client(item, role, &mut ids, &topic_ids))
    };
    let bystanders = job_clients(&bystanders, Role::Bystander)?;
    let churners = job_clients(&churners, Role::Churner)?;
    let (loose, shared): (Vec<_>, Vec<_>) = topics
        .iter()
        .filter(|topic| bystanders.iter().all(|client| client.topic != topic.id))
        .partition(|topic| topic.id == LOOSE && !cx.is_custom());
    let partitions: Vec<TopicPartition> = shared
        .iter()
        .flat_map(|topic| topic.all_partitions())
        .collect();
    // DeleteRecords is rejected unless the policy has `delete`.
    let is_trimmable = |id: &TopicNo| {
        let topic = topics.iter().find(|topic| topic.id == *id);
        topic
            .and_then(|topic| topic.configs.get(topic_key::CLEANUP_POLICY.name))
            .or(config.set().get(broker_key::LOG_CLEANUP_POLICY.name))
            .is_none_or(|policy| policy.contains("delete"))
    };
    let mut admin = draw_admin(cx, cluster, config);
    admin.trimmed_topics.retain(is_trimmable);
    let admin = field.get("admin").over(admin, &[])?;
    let all: Vec<TopicNo> = shared.iter().map(|topic| topic.id).collect();
    let kept: Vec<TopicNo> = all
        .iter()
        .copied()
        .filter(|id| !admin.deleted_topics.contains(id))
        .collect();
    let mut producers = each(&producers, |item| {
        draw_producer(cx, item, ids.of(item, FIRST_PRODUCER), &partitions, config)
    })?;
    for topic in loose {
        producers.push(draw_producer(
            cx,
            &Field::default(),
            LOOSE_PRODUCER,
            &Vec::from_iter(topic.all_partitions()),
            config,
        )?);
    }
    for producer in &mut producers {
        producer.trimmed_topics.retain(is_trimmable);
    }
    let mut application_ids = Ids::new(&applications)?;
    let mut group_ids = Ids::new(&groups)?;
    let mut pipeline_ids = Ids::new(&pipelines)?;
    let mut queue_ids = Ids::new(&queues)?;
    let has_epoch_bumps = cluster.metadata_version == MetadataVersion::Latest;
    let mut clients = Clients {
        producers,
        consumers: each(&consumers, |item| {
            item.over(draw_consumer(cx, ids.of(item, 10), &partitions), &[])
        })?,
        groups: each(&groups, |item| {
            groups::group(cx, item, group_ids.of(item, 0), &mut ids, &kept, config)
        })?,
        pipelines: each(&pipelines, |item| {
            let id = pipeline_ids.of(item, 0);
            pipelines::pipeline(cx, item, id, &mut ids, cluster, config, has_epoch_bumps)
        })?,
        fuzzers: each(&fuzzers, |item| {
            let transactions = match pipelines.is_empty() || field.is_written() {
                true => 0,
                false => 1 + u8::from(has_epoch_bumps),
            };
            item.over(
                groups::fuzzer(cx, ids.of(item, 60), &all, transactions),
                &[],
            )
        })?,
        malformed: each(&malformed, |item| {
            let id = ids.of(item, 70);
            let interval = Nanos(cx.draws("client", id).pick(&[100, 700, 3000]) * MILLISECOND);
            item.over(
                Malformed {
                    id: id as usize,
                    interval,
                },
                &[],
            )
        })?,
        quota_admins: each(&quota_admins, |item| {
            let id = ids.of(item, 75);
            let mut draws = cx.draws("client", id);
            let drawn = admin::quotas::Settings {
                id: id as usize,
                interval: Nanos(draws.pick(&[200, 500, 1500]) * MILLISECOND),
                connection: connection(&mut draws, AGE_MAX),
            };
            item.over(drawn, &[])
        })?,
        replication_admins: each(&replication_admins, |item| {
            let id = ids.of(item, 78);
            let mut draws = cx.draws("client", id);
            let drawn = admin::replication::Settings {
                id: id as usize,
                interval: Nanos(draws.pick(&[700, 2000, 5000]) * MILLISECOND),
                cordons: !draws.one_in(4) && cluster.metadata_version == MetadataVersion::Latest,
                connection: connection(&mut draws, AGE_MAX),
            };
            item.over(drawn, &[])
        })?,
        property_admins: each(&property_admins, |item| {
            let id = ids.of(item, 77);
            let mut draws = cx.draws("client", id);
            let drawn = admin::properties::Settings {
                id: id as usize,
                interval: Nanos(draws.pick(&[150, 500]) * MILLISECOND),
                connection: connection(&mut draws, AGE_MAX),
            };
            item.over(drawn, &[])
        })?,
        queues: each(&queues, |item| {
            queues::queue(cx, item, queue_ids.of(item, 0), &mut ids, config)
        })?,
        streams: each(&applications, |item| {
            streams::application(
                cx,
                item,
                application_ids.of(item, 0),
                &mut ids,
                &all,
                config,
            )
        })?,
        probe_interval: field
            .get("probe_interval")
            .read()?
            .unwrap_or(Nanos(probe_ms * MILLISECOND)),
        events_per_second: field
            .get("events_per_second")
            .read()?
            .unwrap_or_else(|| event_budget(cx)),
        bystanders,
        churners,
        admin,
    };
    clients
        .consumers
        .extend(memory::readers(cx, &mut ids, &partitions));
    Ok(clients)
}

/// A run with the user's settings keeps its full load, so that its counts of lost records are comparable.
fn event_budget(cx: &Context<'_>) -> u32 {
    let budget = cx.draws("event budget", 0).pick(&[1200, 1200, 1600, 4000]);
    if cx.is_custom() { 0 } else { budget }
}

fn each<'a, T>(
    items: &[Field<'a>],
    draw: impl FnMut(&Field<'a>) -> Result<T, PlanError>,
) -> Result<Vec<T>, PlanError> {
    items.iter().map(draw).collect()
}

fn draw_admin(cx: &Context<'_>, cluster: &Cluster, config: &Config) -> admin::Settings {
    // These tasks would leave partitions with fewer replicas, or a minimum ISR of 1.
    let may_weaken = !cx.is_custom() && !cx.is_protected(cluster);
    let mut draws = cx.draws("client", 0);
    let is_active = !cx.has_clients() && !cx.root.get("topics").is_written();
    let tasks = [
        (TaskKind::CreateTopics, draws.one_in(2)),
        (TaskKind::DeleteTopics, config.delete_topic_enable()),
        (TaskKind::AddPartitions, true),
        (TaskKind::DeleteRecords, true),
        (TaskKind::InvalidRequests, true),
        (TaskKind::AlterConfigs, may_weaken),
        (TaskKind::Reassign, may_weaken),
        (TaskKind::RollOffsets, draws.one_in(2) && !cx.is_custom()),
    ];
    // A throttle limits nothing without moves.
    let slowest = if cx.has_throttles(cluster) { 400 } else { 3000 };
    admin::Settings {
        interval: draws.pick(&[200, 800, slowest]) * MILLISECOND,
        tasks: set_of(
            tasks
                .into_iter()
                .filter_map(|(task, is_drawn)| (is_active && is_drawn).then_some(task)),
        ),
        trimmed_topics: Vec::from_iter(is_active.then_some(TRIMMED[0])),
        deleted_topics: Vec::from_iter(is_active.then_some(DELETED)),
        awaits_brokers: false,
        connection: connection(&mut draws, AGE_MAX),
    }
}

/// About half of `all`, each decided by its own draw. A client that the user has listed gets all.
fn some_partitions(
    cx: &Context<'_>,
    draws: &mut Draws,
    all: &[TopicPartition],
) -> Vec<TopicPartition> {
    let key = draws.word();
    let is_drawn = |tp: &TopicPartition| {
        Draws::new(
            key,
            "partition",
            u64::from(tp.topic) << 32 | tp.index as u64,
        )
        .one_in(2)
    };
    let some: Vec<TopicPartition> = all
        .iter()
        .copied()
        .filter(|tp| cx.has_clients() || is_drawn(tp))
        .collect();
    if some.is_empty() {
        Vec::from_iter(all.first().copied())
    } else {
        some
    }
}

fn draw_producer(
    cx: &Context<'_>,
    item: &Field<'_>,
    id: u64,
    partitions: &[TopicPartition],
    config: &Config,
) -> Result<producer::Settings, PlanError> {
    use Compression::{Gzip, Lz4, Snappy, Zstd};
    let mut draws = cx.draws("client", id);
    let expires = producers_expire(config.set());
    let prefers_idempotence =
        (draws.one_in(3) && id != LOOSE_PRODUCER) || id == FIRST_PRODUCER || cx.has_clients();
    let acks = draws.pick(&[-1, -1, 1, 1, 0]);
    let acks = if prefers_idempotence || cx.is_custom() {
        -1
    } else {
        acks
    };
    let acks = cx
        .acks
        .or(item.get("acks").read_with(text::acks::deserialize)?)
        .unwrap_or(acks);
    // A broker that forgets a producer between two attempts cannot detect the duplicate, so the risk report counts it instead.
    let deduplicates =
        config.producer_id_expiration_ms().unsigned_abs() > DELIVERY_TIMEOUT_MS + DISORDER_MS_MAX;
    let idempotent = item
        .get("idempotent")
        .read()?
        .filter(|_| cx.acks.is_none_or(|acks| acks == -1))
        .unwrap_or(prefers_idempotence && acks == -1 && deduplicates);
    let codec = draws.pick(&[
        Compression::None,
        Compression::None,
        Compression::None,
        Gzip,
        Snappy,
        Lz4,
        Zstd,
    ]);
    let codec = item
        .get("compression")
        .read_with(text::codec::deserialize)?
        .unwrap_or(codec);
    let intervals_ms: &[u64] = if id == FIRST_PRODUCER {
        &[30, 80, 150, 300]
    } else {
        &[30, 80, 150, 300, 3000]
    };
    let drawn = producer::Settings {
        id: id as usize,
        acks,
        idempotent,
        max_in_flight: draws.pick(if idempotent { &[1, 3, 5] } else { &[1, 5] }),
        records_max: draws.pick(&[1, 3, 12]),
        value_bytes_max: draws.pick(&[1, 60, 300, 2000]),
        interval: draws.pick(intervals_ms) * MILLISECOND,
        sticky_for: draws.pick(&[0, 0, 3, 12]) * SECOND,
        delivery_timeout: if draws.one_in(2) || expires {
            DELIVERY_TIMEOUT_MS * MILLISECOND
        } else {
            120 * SECOND
        },
        retry_backoff: draws.pick(&[10, 100]) * MILLISECOND,
        disorder_ms: draws.pick(&[0, 50, DISORDER_MS_MAX]),
        clock_errors_ms: if draws.one_in(4) && !expires && !cx.is_custom() {
            CLOCK_ERRORS_MS.to_vec()
        } else {
            Vec::new()
        },
        codec,
        partitions: some_partitions(cx, &mut draws, partitions),
        bumps_epoch: draws.one_in(2) && idempotent,
        trimmed_topics: if acks == 1 && !cx.is_custom() {
            TRIMMED.to_vec()
        } else {
            Vec::new()
        },
        connection: connection(&mut draws, producer_age_max(codec)),
    };
    item.over(drawn, &["acks", "idempotent"])
}

fn draw_consumer(cx: &Context<'_>, id: u64, partitions: &[TopicPartition]) -> consumer::Settings {
    let mut draws = cx.draws("client", id);
    let partition_max_bytes = draws.pick(&[1, 300, 10_000, 1 << 20]);
    consumer::Settings {
        id: id as usize,
        max_wait_ms: draws.pick(&[0, 20, 20, 200, 200, 500, 500, 70_000]),
        // A minimum above the maximum would make every fetch wait.
        min_bytes: draws.pick(&[1, 1, 1000, 50_000]).min(partition_max_bytes),
        max_bytes: draws.pick(&[1, 500, 100_000, 50 << 20]),
        partition_max_bytes,
        sessions: !draws.one_in(4),
        lookup_interval: draws.pick(&[0, 300, 1000, 5000]) * MILLISECOND,
        seek_interval: draws.pick(&[0, 1000, 6000]) * MILLISECOND,
        pause: draws.pick(&[1, 20, 100]) * MILLISECOND,
        partitions: some_partitions(cx, &mut draws, partitions),
        bytes_per_second: 0,
        stall_percent: 0,
        fixed_order: false,
        verifies: false,
        connection: connection(&mut draws, AGE_MAX),
    }
}
