//! Draws the parts of a plan that the user has left open. Limits are tiny in some seeds, so that they are reached within seconds.

mod clients;
mod faults;
mod groups;
mod importers;
mod jobs;
mod memory;
mod old_ids;
mod old_logs;
mod pipelines;
mod properties;
mod queues;
mod scale;
mod streams;
mod themes;
mod topics;
mod workloads;

use trialog_log::Sizes;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::SKEW_MS_MAX;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::hardware::Hardware;
use trialog_sim_client::Profile;
use trialog_sim_env::plan::acls::Acls;
use trialog_sim_env::plan::document::Field;
use trialog_sim_env::plan::sasl::Sasl;
use trialog_sim_env::plan::{Cluster, MetadataVersion};
use trialog_sim_machine::DynamicQuorum;

use super::{Plan, PlanError, Properties};
pub(super) use clients::clients;
pub(super) use faults::faults;
pub(super) use old_ids::start_old_ids;
pub(super) use old_logs::old_logs;
pub(super) use pipelines::hasten_cleaner;
pub(super) use properties::{is_set_in, producers_expire, properties};
pub(super) use scale::Scale;
pub(super) use themes::Themes;
use themes::{Emphasis, Theme};
pub(super) use topics::topics;
pub(super) use workloads::{Workloads, with_allowed_workloads};

/// The settings that the user has fixed.
pub(super) struct Context<'a> {
    pub seed: u64,
    /// The plan file.
    pub root: Field<'a>,
    pub nodes: usize,
    /// The largest replication factor that the user has set.
    pub brokers_min: usize,
    /// The broker properties that the user has set.
    pub fixed: Properties,
    /// `fixed` is a complete configuration, to which the seed adds only what the clients need.
    pub has_config: bool,
    /// The `acks` of all producers.
    pub acks: Option<i16>,
    /// The user may depend on clock jumps, which rule out expiring producers.
    pub needs_clock_jumps: bool,
    /// The user has selected only faults that change voters.
    pub needs_dynamic_quorum: bool,
    /// Only faults of the object store are selected.
    pub needs_tiering: bool,
    /// Only `files-damaged` is selected.
    pub needs_protection: bool,
    pub workloads: Workloads,
    pub themes: Themes,
    pub scale: Scale,
}

impl Context<'_> {
    fn draws(&self, label: &str, id: u64) -> Draws {
        Draws::new(self.seed, label, id)
    }

    /// Does the run test the user's settings? Then no draw may weaken or change them.
    fn is_custom(&self) -> bool {
        self.has_config
            || !self.fixed.is_empty()
            || self.acks.is_some()
            || self.root.get("topics").is_written()
            || self.has_clients()
    }

    /// Whether the seed may vary what no property describes, such as sizes and authentication. A
    /// plan file gets a variation only if it states it.
    fn may_vary(&self) -> bool {
        self.workloads.probing && !self.root.is_written()
    }

    /// True in one of so many seeds that may vary.
    fn has_variation(&self, label: &str, one_in: u64) -> bool {
        self.may_vary() && self.draws(label, 0).one_in(one_in)
    }

    /// Whether the seed has a feature of these themes. One in so many mixed seeds has it too.
    fn has_feature(&self, themes: &[Theme], label: &str, one_in: u64) -> bool {
        self.by_emphasis(themes, true, false, self.draws(label, 0).one_in(one_in))
    }

    /// Selects the value for a seed that has one of these themes, has others, or mixes all.
    fn by_emphasis<T>(&self, themes: &[Theme], on: T, off: T, mixed: T) -> T {
        match self.themes.emphasis(themes) {
            Emphasis::On => on,
            Emphasis::Off => off,
            Emphasis::Mixed => mixed,
        }
    }

    fn has_clients(&self) -> bool {
        self.root.get("clients").is_written()
    }

    fn fixes_any(&self, prefix: &str) -> bool {
        self.fixed.keys().any(|name| name.starts_with(prefix))
    }

    /// Whether every partition of the seed has three replicas and a minimum ISR of 2, so that any file of one broker may be damaged.
    fn is_protected(&self, cluster: &Cluster) -> bool {
        !self.is_custom()
            && !self.root.is_written()
            && cluster.brokers >= 3
            && cluster.metadata_version == MetadataVersion::Latest
            && (self.needs_protection || self.has_feature(&[Theme::Damage], "protected", 3))
    }

    /// Whether that protection comes from the defaults alone: neither a node nor a topic has a
    /// setting for its replication.
    fn has_default_replication(&self, cluster: &Cluster) -> bool {
        self.is_protected(cluster) && self.draws("default replication", 0).one_in(2)
    }

    /// Whether the seed throttles replication. Such a seed has lagging replicas, so it also gets the features whose bugs need them.
    fn has_throttles(&self, cluster: &Cluster) -> bool {
        !self.is_custom()
            && cluster.brokers > 1
            && !self.is_protected(cluster)
            && self.has_feature(&[Theme::Moves], "replication_admins", 3)
    }

    /// Whether the controller replaces dead brokers and fills new ones.
    fn has_healing(&self, cluster: &Cluster) -> bool {
        !self.is_custom()
            && !self.root.is_written()
            && cluster.brokers > 1
            && cluster.metadata_version == MetadataVersion::Latest
            && !self.is_protected(cluster)
            && self.has_feature(&[Theme::Healing], "healing", 8)
    }
}

/// Assigns ids to the elements of a plan that have none.
struct Ids(std::collections::BTreeSet<u64>);

impl Ids {
    /// Reserves the written ids of `items`.
    fn new<'a>(items: impl IntoIterator<Item = &'a Field<'a>>) -> Result<Ids, PlanError> {
        let mut used = std::collections::BTreeSet::new();
        for item in items {
            if let Some(id) = item.get("id").read::<u32>()? {
                item.require(
                    "id",
                    used.insert(u64::from(id)),
                    format_args!("{id} is used twice, expected a unique id"),
                )?;
            }
        }
        Ok(Ids(used))
    }

    /// The written id of `item`, or the first free one from `first` on.
    fn of(&mut self, item: &Field<'_>, first: u64) -> u64 {
        let written = item.get("id").value.and_then(serde_json::Value::as_u64);
        written
            .or_else(|| (first..u64::MAX).find(|id| self.0.insert(*id)))
            .unwrap_or(first)
    }
}

pub(super) fn cluster(cx: &Context<'_>) -> Result<Cluster, PlanError> {
    let (field, nodes) = (cx.root.get("cluster"), cx.nodes);
    let mut draws = cx.draws("cluster", 0);
    let mut quorum_draws = cx.draws("quorum", 0);
    let is_dynamic = match cx.root.is_written() {
        true => field
            .get("dynamic_quorum")
            .value
            .is_some_and(serde_json::Value::is_object),
        false => {
            let percent = cx.by_emphasis(&[Theme::Quorum], 85, 10, 40);
            let is_drawn = cx.may_vary() && quorum_draws.below(100) < percent;
            nodes > 1 && (cx.needs_dynamic_quorum || is_drawn)
        }
    };
    let controllers = match nodes {
        _ if is_dynamic => nodes.min(quorum_draws.pick(&[4, 5, 5])),
        1 | 3 => nodes,
        2 => 1,
        4 => draws.pick(&[1, 3, 3]),
        _ => draws.pick(&[1, 3, 3, 3, 5]),
    };
    let without_broker = nodes.saturating_sub(field.get("brokers").read()?.unwrap_or(nodes));
    let controllers = field
        .get("controllers")
        .read()?
        .unwrap_or(controllers.max(without_broker))
        .min(nodes);
    let combined = if nodes <= 3 {
        controllers
    } else {
        draws.pick(&[0, 1, controllers])
    };
    let written_version = field.get("metadata_version").read()?;
    let has_two_dirs = draws.below(100) < cx.by_emphasis(&[Theme::Disks], 85, 15, 35);
    let log_dirs = if has_two_dirs && written_version != Some(MetadataVersion::Kafka36) {
        2
    } else {
        1
    };
    let log_dirs = field.get("log_dirs").read()?.unwrap_or(log_dirs);
    let new_features = [Theme::Queues, Theme::Streams, Theme::Damage, Theme::Healing];
    let metadata_version = match draws.below(8) {
        _ if cx.themes.emphasis(&new_features) == Emphasis::On => MetadataVersion::Latest,
        _ if nodes == 1 || cx.is_custom() || cx.root.is_written() => MetadataVersion::Latest,
        0 if log_dirs == 1 && !is_dynamic => MetadataVersion::Kafka36,
        0 | 1 => MetadataVersion::Kafka39,
        _ => MetadataVersion::Latest,
    };
    let machines = field.get("machines").items(nodes)?;
    let machines = (0..)
        .zip(machines)
        .map(|(index, machine)| machine.over(hardware(cx, index), &[]));
    let drawn = Cluster {
        brokers: (nodes - controllers + combined)
            .max(cx.brokers_min)
            .max(2)
            .min(nodes),
        controllers,
        dynamic_quorum: is_dynamic.then(|| dynamic_quorum(cx, controllers, quorum_draws)),
        racks: if nodes == 1 {
            0
        } else {
            draws.pick(&[0, 2, 2, 3])
        },
        log_dirs,
        metadata_version,
        acls: (cx.may_vary() && cx.has_feature(&[Theme::Security], "has acls", 2))
            .then(|| Acls::draw(cx.draws("acls", 0))),
        sasl: cx
            .has_variation("has sasl", cx.by_emphasis(&[Theme::Security], 2, 20, 6))
            .then(|| Sasl::draw(cx.draws("sasl", 0))),
        incomplete_file: None,
        machines: machines.collect::<Result<_, _>>()?,
        sizes: if cx.has_config {
            Sizes::default()
        } else {
            sizes(cx)
        },
    };
    let mut cluster = field.over(drawn, &["machines"])?;
    if cluster.brokers > 1 && !cx.is_custom() && cx.has_variation("incomplete file", 8) {
        let index = cx
            .draws("incomplete file", 1)
            .below(cluster.brokers as u64 - 1);
        cluster.incomplete_file = Some(index as usize + 2);
    }
    Ok(cluster)
}

/// Half of the seeds that repair or replace replicas have well-filled disks. Nothing limits a move
/// between log directories to the free space, so they have one directory.
pub(super) fn disk_usage_percent(cx: &Context<'_>, cluster: &Cluster) -> Option<u8> {
    let is_themed = cx.themes.emphasis(&[Theme::Damage, Theme::Healing]) == Emphasis::On;
    let is_filled = is_themed && !cx.is_custom() && cx.has_variation("filled disks", 2);
    (is_filled && cluster.log_dirs == 1).then_some(70)
}

/// Half of the seeds with themes save the cost of the nodes' checks of themselves.
pub(super) fn skips_self_checks(cx: &Context<'_>) -> bool {
    !cx.themes.is_mixed() && cx.draws("self-checks", 0).one_in(2)
}

/// Scales the drawn clock errors down to what the user's settings tolerate.
pub(super) fn fit_clocks(cx: &Context<'_>, plan: &mut Plan) {
    // In a cluster, a leader whose clock is ahead would expire the producers that its predecessor has just served.
    let skew_ms_max = match producers_expire(&cx.fixed) {
        true => 0,
        false => plan.skew_ms_max(),
    };
    let machines = cx.root.get("cluster").get("machines");
    for (index, machine) in plan.cluster.machines.iter_mut().enumerate() {
        let field = machines.at(index);
        if !field.get("skew_ms").is_written() {
            machine.skew_ms = machine.skew_ms * skew_ms_max / SKEW_MS_MAX;
        }
        if !field.get("drift_ppm").is_written() {
            machine.drift_ppm = machine.drift_ppm * skew_ms_max / SKEW_MS_MAX;
        }
    }
}

fn dynamic_quorum(cx: &Context<'_>, controllers: usize, mut draws: Draws) -> DynamicQuorum {
    DynamicQuorum {
        voters: draws.pick(&[1, 1, 2, 3, 3, 3]).min(controllers),
        starts_static: draws.one_in(4) && !cx.root.is_written() && !cx.needs_dynamic_quorum,
        via_brokers: draws.one_in(3),
        auto_join: draws.one_in(6) && !cx.root.is_written(),
    }
}

fn hardware(cx: &Context<'_>, index: u64) -> Hardware {
    let mut hardware = Hardware::draw(cx.draws("machine", index));
    // A small chunk takes little time, so the work as a whole still fits the deadlines.
    if chunk_items(cx).is_some() {
        hardware.pace.chunk = hardware.pace.chunk.min(MILLISECOND / 2);
    }
    hardware
}

fn chunk_items(cx: &Context<'_>) -> Option<usize> {
    cx.has_variation("chunk items", 4)
        .then(|| cx.draws("chunk items", 1).pick(&[2, 3, 5, 8]))
}

fn sizes(cx: &Context<'_>) -> Sizes {
    let mut draws = cx.draws("sizes", 0);
    let deployed = Sizes::default();
    Sizes {
        hot_bytes: draws.pick(&[deployed.hot_bytes, 20_000, 1000]),
        cold_bytes: draws.pick(&[deployed.cold_bytes, 50_000, 1000]),
        cold_files: draws.pick(&[deployed.cold_files, 2]),
        journal_file_bytes: draws.pick(&[500_000, 60_000, 15_000]),
        fenced_logs: draws.pick(&[deployed.fenced_logs, 1, 3]),
        metadata_records: draws.pick(&[deployed.metadata_records, 1, 3]),
        appends: draws.pick(&[deployed.appends, 1, 2]),
        recovery_snapshot_bytes: draws.pick(&[deployed.recovery_snapshot_bytes, 4000, 1000]),
        producer_epochs: draws.pick(&[deployed.producer_epochs, 2, 5, 20]),
        journal_bypass_bytes: draws.pick(&[deployed.journal_bypass_bytes, 2000, 400, 0]),
        response_bytes: memory::response_bytes(cx),
        chunk_items: chunk_items(cx),
        chunk_bytes: cx
            .has_variation("chunk bytes", 4)
            .then(|| draws.pick(&[4000, 16_000])),
    }
}

/// The connection settings of a client that is at most `age_max` API versions behind.
fn connection(cx: &Context<'_>, draws: &mut Draws, age_max: i16) -> Profile {
    Profile {
        age: draws.pick(&[-1, 0, 0, 0, 1, 2, 4, 7]).min(age_max),
        request_timeout: draws.pick(&[2, 5, cx.scale.choose(2, 30)]) * SECOND,
        backoff: draws.pick(&[20, 50, 200]) * MILLISECOND,
    }
}
