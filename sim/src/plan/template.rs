//! The settings that a user fixes for a run, and the order in which a seed draws the others.

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::mutant::{self, Mutant};
use trialog_sim_base::Strictness;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::{Family, Fault};
use trialog_sim_base::text::{self, Nanos};
use trialog_sim_env::plan::TIERED_STORAGE;
use trialog_sim_env::plan::document::Field;

use super::draw::{self, Context, Scale};
use super::{
    Document, Expect, FORMAT, Minimum, NODES_MAX, Plan, PlanError, Properties, RELEASE, validate,
};

/// The top-level fields of a plan file.
const FIELDS: [&str; 19] = [
    "description",
    "nodes",
    "duration",
    "properties",
    "topics",
    "old_logs",
    "clients",
    "faults",
    "expect",
    "strict",
    "cluster",
    "disk_usage_percent",
    "skips_self_checks",
    "seed",
    "mutant",
    "minimum",
    "format",
    "release",
    "failure",
];

/// A plan file and command-line options. The options take precedence.
#[derive(Clone, Debug, Default)]
pub struct Template {
    /// The plan file.
    pub document: Document,
    /// The number of nodes. Default: 1, or enough for the configured replication factors.
    pub nodes: Option<usize>,
    /// The length of the first phase. Default: 60 s.
    pub duration: Option<Nanos>,
    /// A known bug to enable.
    pub mutant: Option<Mutant>,
    /// Conditions that must hold besides the invariants.
    pub expect: Option<Expect>,
    /// A lenient template still draws strict plans from a file that says so.
    pub strictness: Strictness,
    /// A complete broker configuration: properties that it omits keep their defaults.
    pub config: Option<Properties>,
    /// Single broker properties, and `acks` for the producers.
    pub overrides: Properties,
    /// Inject only these kinds of fault.
    pub only: Option<BTreeSet<Fault>>,
    /// Inject neither these kinds, nor those that involve them.
    pub without: BTreeSet<Fault>,
}

impl Template {
    /// The seed in the plan file.
    ///
    /// # Errors
    /// It is not a number.
    pub fn seed(&self) -> Result<Option<u64>, PlanError> {
        self.document.root().get("seed").read()
    }

    /// Completes the plan. Each part depends only on those before it: the workload never depends on the drawn faults.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn draw(&self, seed: u64) -> Result<Plan, PlanError> {
        let root = self.document.root();
        let format = root.get("format").read()?.unwrap_or(FORMAT);
        root.require(
            "format",
            format == FORMAT,
            format_args!("release {RELEASE} reads only format {FORMAT}, not {format}"),
        )?;
        root.allow_only(&FIELDS)?;
        draw::with_allowed_workloads(self.context(seed)?, |cx| self.complete(cx))
    }

    fn duration(&self) -> Result<Nanos, PlanError> {
        let written = self.document.root().get("duration").read()?;
        Ok(self.duration.or(written).unwrap_or(Nanos(60 * SECOND)))
    }

    fn complete(&self, cx: &Context<'_>) -> Result<Plan, PlanError> {
        let root = &cx.root;
        let cluster = draw::cluster(cx)?;
        validate::cluster(&cluster, cx.nodes)?;
        let properties = draw::properties(cx, &cluster);
        let config = validate::properties(&properties, &cluster)?;
        let topics = draw::topics(cx, &cluster, &config)?;
        validate::topics(&topics, &cluster, &config)?;
        let mutant = root
            .get("mutant")
            .read::<String>()?
            .map(|name| text::lookup(&mutant::ALL.map(|mutant| (mutant.name(), mutant)), &name));
        let mut plan = Plan {
            format: FORMAT,
            release: root
                .get("release")
                .read()?
                .unwrap_or_else(|| RELEASE.to_owned()),
            description: (root.get("description").read()?).unwrap_or_else(|| cx.themes.describe()),
            failure: root.get("failure").read()?,
            seed: cx.seed,
            mutant: self.mutant.or(mutant
                .transpose()
                .map_err(|why| root.get("mutant").error(why))?),
            expect: self.expect.or(root.get("expect").read()?),
            strict: root.get("strict").read()?.unwrap_or(false)
                || self.strictness == Strictness::Strict,
            nodes: cx.nodes,
            duration: self.duration()?,
            faults: Vec::new(),
            clients: draw::clients(cx, &cluster, &topics, &config)?,
            topics,
            old_logs: Default::default(),
            properties,
            disk_usage_percent: (root.get("disk_usage_percent").read()?)
                .or_else(|| draw::disk_usage_percent(cx, &cluster)),
            skips_self_checks: (root.get("skips_self_checks").read()?)
                .unwrap_or_else(|| draw::skips_self_checks(cx)),
            cluster,
            minimum: Minimum::default(),
        };
        root.require(
            "duration",
            plan.duration.0 >= MILLISECOND,
            "expected 1ms to 24h",
        )?;
        if let Some(percent) = plan.disk_usage_percent {
            root.within("disk_usage_percent", percent, 1..=95)?;
        }
        draw::fit_clocks(cx, &mut plan);
        draw::hasten_cleaner(cx, &mut plan);
        draw::start_old_ids(cx, &mut plan, &config);
        validate::clients(&plan, &config)?;
        plan.old_logs = draw::old_logs(cx, &plan)?;
        plan.faults = draw::faults(cx, &plan, self.only.as_ref(), &self.without)?;
        validate::jobs(&plan)?;
        self.check_selection()?;
        let has_default_faults =
            self.only.is_none() && self.without.is_empty() && !root.get("faults").is_written();
        let minimum = Minimum {
            operations: if root.get("clients").is_written() {
                1
            } else {
                cx.scale.choose(40, 200)
            },
            fault_kinds: if has_default_faults {
                3
            } else {
                usize::from(self.only.is_some() || !plan.faults.is_empty())
            },
        };
        plan.minimum = root.get("minimum").over(minimum, &[])?;
        Ok(plan)
    }

    /// How many faults of each kind a hand-written plan names, unless the options exclude it. A name without details counts as one.
    #[must_use]
    pub fn named_faults(&self) -> BTreeMap<Fault, u64> {
        let mut counts = BTreeMap::new();
        let (items, kind_of) = (self.handwritten_faults(), |field: Field<'_>| {
            field.read::<Fault>().ok().flatten()
        });
        for kind in items.iter().filter_map(|item| kind_of(item.get("kind"))) {
            *counts.entry(kind).or_insert(0) += 1;
        }
        for kind in items.into_iter().filter_map(kind_of) {
            counts.entry(kind).or_insert(1);
        }
        counts.retain(|kind, _| self.allows(*kind));
        counts
    }

    /// A warning for each hand-written fault that the end of the first phase repairs before its `duration` is over.
    #[must_use]
    pub fn shortened_faults(&self, plan: &Plan) -> Vec<PlanError> {
        let warning = |item: &Field<'_>| {
            let kind: Fault = item.get("kind").read().ok()??;
            let Nanos(duration) = item.get("duration").read().ok()??;
            let Nanos(at) = item.get("at").read().ok()?.unwrap_or_default();
            let is_repaired = kind == Fault::SlowWork
                || matches!(kind.spec().family, Family::Network | Family::Disk);
            (is_repaired && self.allows(kind) && at + duration > plan.duration.0).then(|| {
                item.get("duration").error(format_args!(
                    "{kind} ends early, with the plan's duration of {}; it needs at least {}",
                    plan.duration,
                    Nanos(at + duration)
                ))
            })
        };
        self.handwritten_faults()
            .iter()
            .filter_map(warning)
            .collect()
    }

    /// Empty for a saved plan, whose faults were drawn. Only such a plan states its release.
    fn handwritten_faults(&self) -> Vec<Field<'_>> {
        let root = self.document.root();
        match root.get("release").is_written() {
            true => Vec::new(),
            false => root.get("faults").items(0).unwrap_or_default(),
        }
    }

    fn allows(&self, kind: Fault) -> bool {
        let mut steps = kind.spec().involves.iter().chain([&kind]);
        self.only.as_ref().is_none_or(|only| only.contains(&kind))
            && !steps.any(|step| self.without.contains(step))
    }

    /// Rejects a selection of faults of which nothing can be injected.
    fn check_selection(&self) -> Result<(), PlanError> {
        let Some(only) = &self.only else {
            return Ok(());
        };
        if !only.iter().any(|kind| self.allows(*kind)) {
            return Err(PlanError::new(
                "--faults",
                "--without excludes every selected kind, or a fault that it involves; see `trialog sim faults`",
            ));
        }
        let field = self.document.root().get("faults");
        let items = field.items(0)?;
        let names = items
            .iter()
            .filter_map(|item| item.get("kind").value.or(item.value)?.as_str());
        if field.is_written()
            && !names
                .flat_map(Fault::select)
                .flatten()
                .any(|kind| self.allows(kind))
        {
            return Err(field.error("--faults only filters this list, and selects none of its entries; add the kinds to the list instead"));
        }
        Ok(())
    }

    fn context(&self, seed: u64) -> Result<Context<'_>, PlanError> {
        let root = self.document.root();
        let written = root.get("properties").read_with(text::properties)?;
        let has_config = written.is_some() || self.config.is_some();
        let mut overrides = self.overrides.clone();
        let acks = overrides
            .remove("acks")
            .map(|acks| text::acks::parse(&acks));
        let mut fixed = Properties::new();
        for layer in [written, self.config.clone(), Some(overrides)]
            .into_iter()
            .flatten()
        {
            fixed.retain(|name, _| !draw::is_set_in(&layer, name));
            fixed.extend(layer);
        }
        let mut replicas: Vec<usize> = validate::REPLICA_COUNTS
            .iter()
            .filter_map(|key| fixed.get(key.name)?.parse().ok())
            .collect();
        for topic in root.get("topics").items(0)? {
            let factor = topic.get("replication_factor").read::<i64>()?;
            replicas.extend(factor.and_then(|factor| usize::try_from(factor).ok()));
        }
        let needed = replicas.into_iter().max().unwrap_or(1).clamp(1, NODES_MAX);
        let written_nodes = root.get("nodes").read().map_err(|_| {
            PlanError::new(
                "nodes",
                format_args!("expected a whole number from 1 to {NODES_MAX}"),
            )
        })?;
        let nodes = self
            .nodes
            .or(written_nodes)
            .unwrap_or(if needed == 2 { 3 } else { needed });
        root.within("nodes", nodes, 1..=NODES_MAX)?;
        let acks = acks
            .transpose()
            .map_err(|why| PlanError::new("acks", why))?;
        // The user's faults and settings must meet all clients. Tiering only adds a feature.
        let has_themes = !root.is_written()
            && !has_config
            && self.only.is_none()
            && acks.is_none()
            && fixed.keys().all(|name| name == TIERED_STORAGE);
        let (themes, scale) = if has_themes {
            let scale = Scale::of(self.duration()?.0);
            (draw::Themes::draw(seed, nodes, scale), scale)
        } else {
            Default::default()
        };
        Ok(Context {
            themes,
            scale,
            needs_clock_jumps: root.is_written() || self.only == Some([Fault::ClockJump].into()),
            needs_tiering: self
                .only
                .as_ref()
                .is_some_and(|only| only.iter().all(|kind| kind.affects_store())),
            needs_protection: self.only == Some([Fault::FilesDamaged].into()),
            needs_dynamic_quorum: self
                .only
                .as_ref()
                .is_some_and(|only| only.iter().all(|kind| kind.changes_voters())),
            seed,
            root,
            nodes,
            brokers_min: needed.min(nodes),
            fixed,
            has_config,
            workloads: draw::Workloads::default(),
            acks,
        })
    }
}
