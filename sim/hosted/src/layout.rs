//! The shape and the default properties of a hosted cluster. Nothing here is drawn: real clients need ordinary hardware.

use serde_json::{Value, json};
use trialog_log::Sizes;
use trialog_sim_base::hardware::{Hardware, Pace};
use trialog_sim_env::plan::{
    Cluster, Document, MetadataVersion, NODES_MAX, PlanError, Properties, validate,
};

const HARDWARE: Hardware = Hardware {
    pace: Pace {
        disk: 50_000,
        sync: 500_000,
        work: 20_000,
        chunk: 10_000,
    },
    skew_ms: 0,
    drift_ppm: 0,
};

/// A valid cluster, and the properties of its nodes.
#[derive(Clone, Debug)]
pub struct Layout {
    pub(crate) cluster: Cluster,
    pub(crate) properties: Properties,
}

impl Layout {
    /// `written` is the `cluster` field of a plan, or null. If `is_complete`, `properties` describe a deployment, so topics and failovers
    /// get Kafka's defaults for the properties that it omits.
    ///
    /// # Errors
    /// The first invalid field or property.
    pub fn new(
        nodes: usize,
        written: &Value,
        mut properties: Properties,
        is_complete: bool,
    ) -> Result<Layout, PlanError> {
        let document = Document::of(json!({ "cluster": written }));
        document.root().within("nodes", nodes, 1..=NODES_MAX)?;
        let field = document.root().get("cluster");
        field.allow_only(&[
            "brokers",
            "controllers",
            "racks",
            "log_dirs",
            "metadata_version",
            "machines",
        ])?;
        let machines = field.get("machines").items(nodes)?;
        let default = Cluster {
            brokers: nodes,
            controllers: if nodes < 3 { 1 } else { 3 },
            dynamic_quorum: None,
            racks: 0,
            log_dirs: 1,
            metadata_version: MetadataVersion::Latest,
            sasl: None,
            acls: None,
            incomplete_file: None,
            machines: machines
                .iter()
                .map(|machine| machine.over(HARDWARE, &[]))
                .collect::<Result<_, _>>()?,
            sizes: Sizes::default(),
        };
        let cluster = field.over(default, &["machines"])?;
        validate::cluster(&cluster, nodes)?;
        add_defaults(&mut properties, cluster.brokers, is_complete);
        validate::properties(&properties, &cluster)?;
        Ok(Layout {
            cluster,
            properties,
        })
    }

    /// The number of nodes.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.cluster.machines.len()
    }

    /// The first so many nodes are brokers.
    #[must_use]
    pub fn brokers(&self) -> usize {
        self.cluster.brokers
    }

    /// The properties that all nodes share.
    #[must_use]
    pub fn properties(&self) -> &Properties {
        &self.properties
    }
}

fn add_defaults(properties: &mut Properties, brokers: usize, is_complete: bool) {
    let replicas = brokers.min(3);
    let min_isr = (replicas - 1).max(1);
    let mut defaults = vec![
        ("offsets.topic.num.partitions", 3),
        ("offsets.topic.replication.factor", replicas),
        ("transaction.state.log.num.partitions", 3),
        ("transaction.state.log.replication.factor", replicas),
        ("transaction.state.log.min.isr", min_isr),
        ("share.coordinator.state.topic.num.partitions", 3),
        ("share.coordinator.state.topic.replication.factor", replicas),
        ("share.coordinator.state.topic.min.isr", min_isr),
        ("group.initial.rebalance.delay.ms", 500),
        (
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
            1000,
        ),
    ];
    if trialog_sim_env::plan::is_tiered(properties) {
        defaults.extend([
            ("rlmm.config.remote.log.metadata.topic.num.partitions", 3),
            (
                "rlmm.config.remote.log.metadata.topic.replication.factor",
                replicas,
            ),
            ("rlmm.config.remote.log.metadata.topic.min.isr", min_isr),
        ]);
    }
    if is_complete {
        // The application may run on Kafka, so a file's omissions mean Kafka's defaults.
        defaults.extend([
            ("default.replication.factor", 1),
            ("min.insync.replicas", 1),
        ]);
    } else {
        defaults.extend([
            ("num.partitions", 3),
            ("default.replication.factor", replicas),
            ("min.insync.replicas", min_isr),
        ]);
        // A minute then has time for several failovers. The two must be consistent with each other.
        let session = [
            ("broker.session.timeout.ms", 3000),
            ("broker.heartbeat.interval.ms", 750),
        ];
        if session
            .iter()
            .all(|(name, _)| !properties.contains_key(*name))
        {
            defaults.extend(session);
            defaults.push(("trialog.disk.stall.timeout.ms", 1500));
        }
    }
    // The application may run on Kafka, where the crash of a broker is an outage of a session timeout.
    properties
        .entry("trialog.fast.failover.enable".to_owned())
        .or_insert_with(|| false.to_string());
    for (name, value) in defaults {
        properties
            .entry(name.to_owned())
            .or_insert_with(|| value.to_string());
    }
}
