//! Draws the clients. A plan that has a `clients` field gets only the clients that it lists.

use trialog_base::collect::set_of;
use trialog_base::config::{Config, broker_key, topic_key};
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::ids::{TopicNo, TopicPartition};
use trialog_sim_base::text::{self, Nanos};
use trialog_sim_client::admin::{self, NewTopic, TaskKind};
use trialog_sim_client::job::Role;
use trialog_sim_client::{committer, consumer, producer};
use trialog_sim_env::plan::MetadataVersion;
use trialog_sim_env::plan::document::Field;
use trialog_wire::wire::batch::Compression;

use super::properties::{
    DELIVERY_TIMEOUT_MS, DISORDER_MS_MAX, expires_remote_by_timestamps, producers_expire,
};
use super::themes::Theme;
use super::topics::{DELETED, LOOSE, TRIMMED};
use super::{
    Context, Ids, Scale, connection, groups, importers, jobs, memory, pipelines, queues, streams,
};
use crate::plan::clients::{Clients, Malformed, offsets_expire};
use crate::plan::validate::{AGE_MAX, producer_age_max};
use crate::plan::{Cluster, PlanError};

/// This producer is idempotent and busy, so that every seed checks the strongest guarantee.
const FIRST_PRODUCER: u64 = 1;
/// A simulated producer has one connection, so a stalled leader stops all its writes. A real one
/// continues with the other leaders, and so do these: each is idempotent and has one partition.
const STEADY_PRODUCERS: [u64; 2] = [7, 8];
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
        "committers",
        "importers",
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
    // The counts to draw from for a client that is allowed: with one of its themes, and in a mixed seed.
    let themed = |name, is_allowed: bool, themes: &[Theme], on: &[usize], mixed: &[usize]| {
        let counts = cx.by_emphasis(themes, on, &[0], mixed);
        list(name, if is_allowed { counts } else { &[0] })
    };
    let (producers, consumers): (&[usize], &[usize]) = match cx.scale {
        Scale::Tiny => (&[1, 2], &[1]),
        Scale::Full if cx.themes.is_mixed() => (&[2, 3, 4], &[1, 2, 3]),
        Scale::Full => (&[2, 2, 3], &[1, 2]),
    };
    let producers = list("producers", producers)?;
    let consumers = list("consumers", consumers)?;
    let count = [2 + usize::from(offsets_expire(config))];
    let groups = themed("groups", true, &[Theme::Groups], &count, &count)?;
    // Steady traffic can hide a missing wakeup, so some seeds have no fuzzers or probes.
    let probing = cx.workloads.probing;
    let counts = [0, 2, 3, 4, 5];
    let fuzzers = themed("fuzzers", probing, &[Theme::Groups], &counts, &counts)?;
    let rare_probes_ms: &[u64] = cx.scale.choose(&[0], &[0, 0, 400]);
    let probes_ms: [&[u64]; 3] = [&[100], rare_probes_ms, &[0, 100, 400, 400]];
    let probes_ms = cx.by_emphasis(&[Theme::Admin], probes_ms[0], probes_ms[1], probes_ms[2]);
    let probe_ms = u64::from(probing) * cx.draws("probes", 0).pick(probes_ms);
    let themes = [Theme::Security, Theme::Admin];
    let malformed = themed("malformed", probing, &themes, &[0, 1, 1], &[0, 0, 1])?;
    let bystanders = list("bystanders", &[0])?;
    let churners = list("churners", &[0])?;
    let committers = list("committers", &[0])?;
    let importers = importers::items(cx)?;
    // A throttled retry can arrive after its producer has expired. It is then a duplicate in Kafka too (`ProducerStateManager.isProducerExpired`).
    let has_quotas = !cx.is_custom() && !producers_expire(config.set());
    let (themes, rarely) = ([Theme::Memory, Theme::Admin], [0, 0, 0, 1]);
    let quota_admins = themed("quota_admins", has_quotas, &themes, &[0, 1, 1, 1], &rarely)?;
    let has_throttles = cx.has_throttles(cluster);
    let replication_admins = list("replication_admins", &[usize::from(has_throttles)])?;
    // Its topic may get relaxed flushing, or a minimum ISR of 1.
    let may_weaken = !cx.is_custom() && !cx.is_protected(cluster);
    let property_admins = themed(
        "property_admins",
        may_weaken,
        &[Theme::Admin],
        &[1],
        &rarely,
    )?;
    // A copier would repeat its input after its offsets have expired.
    let has_pipeline = cx.workloads.pipelines && !offsets_expire(config);
    let counts: &[usize] = if cx.is_custom() { &[1] } else { &[0, 1, 1, 1] };
    // Each of these features treats transactions specially.
    let related = [
        Theme::Queues,
        Theme::Tiering,
        Theme::Security,
        Theme::Groups,
    ];
    let counts = cx.by_emphasis(&related, &[0, 0, 1][..], &[0], counts);
    let counts = if cx.themes.includes(Theme::Transactions) {
        &[1]
    } else if cx.nodes > 1 && cx.themes.includes(Theme::Compaction) {
        // Only markers and tombstones make a cleaner depend on the other replicas.
        &[0, 1, 1]
    } else {
        counts
    };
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
            &committers,
            &importers,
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
    if !cx.root.is_written() {
        let kept = Vec::from_iter(partitions.iter().filter(|tp| kept.contains(&tp.topic)));
        for id in STEADY_PRODUCERS
            .into_iter()
            .take(cx.scale.choose(1, cx.nodes))
        {
            let partition = cx.draws("steady partition", id).choose(&kept);
            let partition = Vec::from_iter(partition.map(|tp| **tp));
            let mut producer = draw_producer(cx, &Field::default(), id, &partition, config)?;
            producer.interval = 100 * MILLISECOND;
            producer.value_bytes_max = 60;
            producer.connection.request_timeout = 2 * SECOND;
            producers.push(producer);
        }
    }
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
                connection: connection(cx, &mut draws, AGE_MAX),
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
                connection: connection(cx, &mut draws, AGE_MAX),
            };
            item.over(drawn, &[])
        })?,
        property_admins: each(&property_admins, |item| {
            let id = ids.of(item, 77);
            let mut draws = cx.draws("client", id);
            let drawn = admin::properties::Settings {
                id: id as usize,
                interval: Nanos(draws.pick(&[150, 500]) * MILLISECOND),
                connection: connection(cx, &mut draws, AGE_MAX),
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
        importers: each(&importers, |item| {
            importers::importer(cx, item, &mut ids, config)
        })?,
        committers: each(&committers, |item| {
            item.over(draw_committer(cx, ids.of(item, 40), &partitions), &[])
        })?,
        bystanders,
        churners,
        admin,
    };
    clients
        .consumers
        .extend(memory::readers(cx, &mut ids, &partitions));
    Ok(clients)
}

/// A run of the user's configuration file or plan keeps its full load, so that its counts of lost
/// records are comparable.
fn event_budget(cx: &Context<'_>) -> u32 {
    let budgets = if cx.themes.is_mixed() {
        [1200, 1200, 1600, 4000]
    } else {
        [600, 600, 1000, 2000]
    };
    let budget = cx.draws("event budget", 0).pick(&budgets);
    let is_users = cx.has_config || (cx.is_custom() && cx.root.is_written());
    if is_users { 0 } else { budget }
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
    let has_offsets = cx.by_emphasis(&[Theme::Groups], true, false, true);
    let tasks = [
        (TaskKind::CreateTopics, draws.one_in(2)),
        (TaskKind::DeleteTopics, config.delete_topic_enable()),
        (TaskKind::AddPartitions, true),
        (TaskKind::DeleteRecords, true),
        (TaskKind::InvalidRequests, true),
        (TaskKind::AlterConfigs, may_weaken),
        (TaskKind::Reassign, may_weaken),
        (
            TaskKind::RollOffsets,
            draws.one_in(2) && has_offsets && !cx.is_custom(),
        ),
    ];
    // A throttle limits nothing without moves.
    let slowest = if cx.has_throttles(cluster) { 400 } else { 3000 };
    let themes = [Theme::Admin, Theme::Moves, Theme::Segments];
    let intervals_ms = cx.by_emphasis(
        &themes,
        [200, 200, 400],
        [400, 800, 3000],
        [200, 800, slowest],
    );
    admin::Settings {
        interval: draws.pick(&intervals_ms) * MILLISECOND,
        tasks: set_of(
            tasks
                .into_iter()
                .filter_map(|(task, is_drawn)| (is_active && is_drawn).then_some(task)),
        ),
        trimmed_topics: Vec::from_iter(is_active.then_some(TRIMMED[0])),
        deleted_topics: Vec::from_iter(is_active.then_some(DELETED)),
        awaits_brokers: false,
        connection: connection(cx, &mut draws, AGE_MAX),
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
    let is_reliable = id == FIRST_PRODUCER || STEADY_PRODUCERS.contains(&id) || cx.has_clients();
    let prefers_idempotence = (draws.one_in(3) && id != LOOSE_PRODUCER) || is_reliable;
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
    let needs_wrong_clock = id == FIRST_PRODUCER && expires_remote_by_timestamps(config.set());
    let drawn = producer::Settings {
        id: id as usize,
        acks,
        idempotent,
        max_in_flight: draws.pick(if idempotent { &[1, 3, 5] } else { &[1, 5] }),
        records_max: draws.pick(&[1, 3, 12]),
        value_bytes_max: draws.pick(&[1, 60, 300, 2000]),
        interval: draws.pick(intervals_ms) * MILLISECOND,
        sticky_for: draws.pick(cx.scale.choose(&[0, 0, 1, 2], &[0, 0, 3, 12])) * SECOND,
        delivery_timeout: if draws.one_in(2) || expires {
            DELIVERY_TIMEOUT_MS * MILLISECOND
        } else {
            120 * SECOND
        },
        retry_backoff: draws.pick(&[10, 100]) * MILLISECOND,
        disorder_ms: draws.pick(&[0, 50, DISORDER_MS_MAX]),
        clock_errors_ms: if (draws.one_in(4) || needs_wrong_clock) && !expires && !cx.is_custom() {
            CLOCK_ERRORS_MS.to_vec()
        } else {
            Vec::new()
        },
        codec,
        partitions: some_partitions(cx, &mut draws, partitions),
        bumps_epoch: draws.one_in(2) && idempotent,
        first_epoch: None,
        first_sequence: None,
        trimmed_topics: if acks == 1 && !cx.is_custom() {
            TRIMMED.to_vec()
        } else {
            Vec::new()
        },
        connection: connection(cx, &mut draws, producer_age_max(codec)),
    };
    item.over(drawn, &["acks", "idempotent"])
}

fn draw_committer(cx: &Context<'_>, id: u64, partitions: &[TopicPartition]) -> committer::Settings {
    let mut draws = cx.draws("client", id);
    let first = TopicPartition { topic: 0, index: 0 };
    committer::Settings {
        id: id as usize,
        kind: draws.pick(&committer::Kind::ALL),
        partition: draws.choose(partitions).copied().unwrap_or(first),
        interval: Nanos(500 * MILLISECOND),
        connection: connection(cx, &mut draws, 0),
    }
}

fn draw_consumer(cx: &Context<'_>, id: u64, partitions: &[TopicPartition]) -> consumer::Settings {
    let mut draws = cx.draws("client", id);
    let partition_max_bytes = draws.pick(&[1, 300, 10_000, 1 << 20]);
    let longest_wait_ms = cx.scale.choose(3000, 70_000);
    consumer::Settings {
        id: id as usize,
        max_wait_ms: draws.pick(&[0, 20, 20, 200, 200, 500, 500, longest_wait_ms]),
        // A minimum above the maximum would make every fetch wait.
        min_bytes: draws.pick(&[1, 1, 1000, 50_000]).min(partition_max_bytes),
        max_bytes: draws.pick(&[1, 500, 100_000, 50 << 20]),
        partition_max_bytes,
        sessions: !draws.one_in(4),
        lookup_interval: draws.pick(&[0, 300, 1000, 5000]) * MILLISECOND,
        seek_interval: draws.pick(&[0, 1000, cx.scale.choose(2000, 6000)]) * MILLISECOND,
        listing_interval: 0,
        pause: draws.pick(&[1, 20, 100]) * MILLISECOND,
        partitions: some_partitions(cx, &mut draws, partitions),
        bytes_per_second: 0,
        stall_percent: 0,
        fixed_order: false,
        verifies: false,
        connection: connection(cx, &mut draws, AGE_MAX),
    }
}
