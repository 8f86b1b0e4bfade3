//! The identity under which this process registers, and the evidence that it has the data of the previous one.

use trialog_base::config::{Config, Listener, replica_limit};
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::{Event, Level};
use trialog_base::io::{Boot, Cx};
use trialog_base::mutate;
use trialog_base::rng::Purpose;
use trialog_controller::Registration;
use trialog_log::{LogStore, Missing};
use trialog_metadata::{Image, Partition};
use trialog_partition::LocalLogs;
use trialog_quorum::Quorum;
use trialog_wire::Str;
use trialog_wire::ids::{NodeId, PartitionIndex, Uuid};

use super::conflict::Conflict;
use super::previous_epoch::{PreviousEpoch, has_kept_directories, previous_epoch};
use super::relaxed_replicas::{RelaxedReplicas, Withdrawal};
use crate::instrumentation::{Mark, Mutant};

#[derive(Clone, Debug)]
pub struct Incarnation {
    /// The store has opened every log on disk.
    pub logs_recovered: bool,
    boot: Boot,
    /// The features to register with.
    features: Vec<(Str, i16, i16)>,
    /// Fixed at its first use, when the log directories are known.
    identity: Option<Registration>,
    /// The log directories have been checked for lost data, and the result is being written to them.
    is_verified: bool,
    pub(super) conflict: Conflict,
    pub(super) relaxed_replicas: RelaxedReplicas,
}

impl Incarnation {
    pub(super) fn new(file: &Config, boot: Boot) -> Incarnation {
        let mut features = Registration::supported();
        features.extend(replica_limit::feature(file));
        Incarnation {
            logs_recovered: false,
            boot,
            features,
            identity: None,
            is_verified: false,
            conflict: Conflict::default(),
            relaxed_replicas: RelaxedReplicas::default(),
        }
    }

    /// How this process registers, as a broker and as a controller.
    pub fn identity(
        &mut self,
        cx: &Cx,
        config: &Config,
        store: &LogStore,
        quorum: &Quorum,
    ) -> &Registration {
        let identity = self
            .identity
            .take()
            .unwrap_or_else(|| self.create(cx, config, store, quorum));
        self.identity.insert(identity)
    }

    fn create(&self, cx: &Cx, config: &Config, store: &LogStore, quorum: &Quorum) -> Registration {
        let node = NodeId(config.node_id());
        let nth = cx.now.wall.0.unsigned_abs();
        let incarnation = cx.rng.bits(Purpose::Incarnation, cx.now.mono.0, nth);
        let bound = |listener: Listener| {
            let mut boots = self.boot.listeners.iter();
            match boots.find(|boot| boot.name == listener.name) {
                Some(boot) => listener.bound_to(&boot.host, boot.port),
                None => listener,
            }
        };
        Registration {
            node_id: node,
            incarnation: Uuid::random_from(incarnation),
            broker_listeners: config
                .advertised_listeners()
                .iter()
                .cloned()
                .map(bound)
                .collect(),
            controller_listeners: quorum.advertised_listeners(),
            rack: config.rack().map(str::to_owned),
            log_dirs: self.online_directories(store),
            features: self.features.clone(),
        }
    }

    /// The previous epoch is known once the logs are recovered and the result is on disk for later starts. An error is fatal.
    pub(super) fn previous_epoch(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        quorum: &Quorum,
    ) -> Result<PreviousEpoch, String> {
        let incarnation = self
            .identity(cx, logs.config, logs.store, quorum)
            .incarnation;
        let known = logs.image.brokers.get(&logs.config.node_id());
        if known.is_some_and(|known| known.incarnation_id == incarnation) {
            return Ok(PreviousEpoch::Unknown);
        }
        // The quorum's leader has all committed metadata, and the voters have confirmed it as the owner of its node id.
        if !quorum.is_leading()
            && (!quorum.is_caught_up() || self.waits_for_other_process(cx, logs, quorum)?)
        {
            return Ok(PreviousEpoch::Unknown);
        }
        if !self.logs_recovered {
            return Ok(PreviousEpoch::Reading);
        }
        let online = self.online_directories(logs.store);
        if !self.is_verified {
            let withdrawal = self.withdraw_replicas(cx, logs, &online);
            if withdrawal == Withdrawal::InProgress {
                return Ok(PreviousEpoch::Reading);
            }
            self.is_verified = true;
            let since = claim_incarnation(cx, logs, withdrawal == Withdrawal::Complete);
            logs.store.add_incarnation(cx, incarnation, since);
            return Ok(PreviousEpoch::Reading);
        }
        Ok(match logs.store.has_incarnation(incarnation) {
            true => PreviousEpoch::Known(previous_epoch(known, &online, |id| {
                logs.store.has_incarnation(id)
            })),
            false => PreviousEpoch::Reading,
        })
    }

    /// Withdraws the replicas that may have lost unsynced records, unless synced data is lost too.
    fn withdraw_replicas(&mut self, cx: &mut Cx, logs: &LocalLogs, online: &[Uuid]) -> Withdrawal {
        if !has_synced_data(cx, logs, online) {
            return Withdrawal::Impossible;
        }
        mutate!(cx.mutants, Mutant::KeepRelaxedReplicasElectable => return Withdrawal::Complete);
        self.relaxed_replicas.withdraw(cx, logs)
    }

    /// Whether this process has the addresses of the registered one, and no copy of its files.
    pub(super) fn is_successor(&self, logs: &LocalLogs) -> bool {
        let registered = logs.image.brokers.get(&logs.config.node_id());
        self.identity
            .as_ref()
            .zip(registered)
            .is_some_and(|(me, registered)| {
                let has_stopped = logs.store.clean_epoch() == Some(registered.broker_epoch);
                (has_stopped || !logs.store.has_copied_directory())
                    && me.has_addresses_of(registered)
            })
    }

    /// True if the registered incarnation may still be running elsewhere. Then this one neither fences nor replaces it.
    fn waits_for_other_process(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        quorum: &Quorum,
    ) -> Result<bool, String> {
        let LocalLogs {
            store,
            image,
            config,
            ..
        } = logs;
        let Some(registered) = image.brokers.get(&config.node_id()) else {
            return Ok(false);
        };
        if registered.fenced {
            return Ok(self.conflict.yields(cx.now.mono, config)
                && !store.has_incarnation(registered.incarnation_id));
        }
        if self.is_successor(logs) {
            return Ok(false);
        }
        self.conflict.wait(cx, config, quorum.epoch(), registered)?;
        Ok(true)
    }

    /// Fails if the committed metadata shows that another process serves under this node's id.
    pub fn check_not_replaced(&mut self, cx: &Cx, image: &Image) -> Result<(), String> {
        if let Some(me) = &self.identity
            && let Some(registered) = image.brokers.get(&me.node_id.0)
        {
            self.conflict
                .observe(cx.now.mono, me.incarnation, registered)?;
        }
        Ok(())
    }

    /// The ids of the log directories that work.
    pub fn online_directories(&self, store: &LogStore) -> Vec<Uuid> {
        let online = (0..self.boot.log_dirs.len()).filter(|at| store.holds_partitions(*at));
        online.filter_map(|at| store.directory_id(at)).collect()
    }

    /// The ids of the log directories that have failed since the start.
    pub(super) fn offline_directories(&self, store: &LogStore) -> Vec<Uuid> {
        let Some(me) = &self.identity else {
            return Vec::new();
        };
        let online = self.online_directories(store);
        let known = me.log_dirs.iter().copied();
        known.filter(|id| !online.contains(id)).collect()
    }
}

/// Whether the directories `online` still have all synced data of the registered incarnation.
fn has_synced_data(cx: &mut Cx, logs: &LocalLogs, online: &[Uuid]) -> bool {
    let (store, image, node) = (&*logs.store, logs.image, logs.config.node_id());
    let known = image.brokers.get(&node);
    let found = store.found_all_synced_records(|log| is_assigned(store, image, node, log));
    mutate!(cx.mutants, Mutant::ClaimFormerEpoch => let found = true);
    mutate!(cx.mutants, Mutant::ExcuseRepairedLog if !found && store.has_repairs()
        => let found = true);
    let listed = known.is_some_and(|known| {
        let epoch = store.clean_epoch();
        let is_copy = store.has_copied_directory();
        mutate!(cx.mutants, Mutant::TrustCopiedDirectory => let is_copy = false);
        has_kept_directories(
            known,
            online,
            |id| !is_copy && store.has_incarnation(id),
            epoch,
        )
    });
    found && listed
}

/// Reports whether the broker `is_intact`. If so, returns the registered incarnation.
fn claim_incarnation(cx: &mut Cx, logs: &LocalLogs, is_intact: bool) -> Option<Uuid> {
    let (store, image, node) = (&*logs.store, logs.image, logs.config.node_id());
    let known = image.brokers.get(&node);
    if known.is_some() {
        decision!(
            cx.out,
            Subject::Broker(NodeId(node)),
            if is_intact {
                "claims its previous broker epoch"
            } else {
                "registers as after an unclean shutdown"
            },
            "only a broker with all its synced data stays electable",
            found_synced_records =
                store.found_all_synced_records(|log| is_assigned(store, image, node, log)),
            directories_list_incarnation =
                known.map(|known| store.has_incarnation(known.incarnation_id)),
            copied_directory = store.has_copied_directory()
        );
    }
    if is_intact {
        cx.out.mark(Mark::NothingLost);
    } else if known.is_some() {
        cx.out.mark(Mark::MayHaveLost);
        let message = "This broker cannot verify that it kept all its synced data. It must catch up before it leads partitions that have other in-sync replicas.";
        cx.out.event(Event::Note {
            level: Level::Info,
            message: message.to_owned(),
        });
    }
    known
        .filter(|_| is_intact)
        .map(|known| known.incarnation_id)
}

/// True if the metadata assigns this missing log to broker `node`.
fn is_assigned(store: &LogStore, image: &Image, node: i32, log: &Missing) -> bool {
    let (topic, index) = match log {
        Missing::OfTopic(id, index) | Missing::Unlisted(id, index) => {
            (image.topics.by_id(*id), *index)
        }
        Missing::Named(name, index) => (image.topics.by_name(name), *index),
    };
    topic.is_some_and(|topic| {
        let partition = topic.partitions.get(&index.0);
        let was_removed = matches!(log, Missing::Unlisted(..))
            || store.repair_directory(topic.id, index).is_some();
        partition.is_some_and(|partition| must_have_records(partition, node, was_removed))
            && store.find(topic.id, PartitionIndex(index.0)).is_none()
    })
}

/// A replica that a reassignment is adding starts empty, even if the broker has had an earlier one.
/// A second reassignment hides that it is being added, but the manifest shows that its log
/// `was_removed` by the broker. So does the directory of a repair.
///
/// Neither excuses an electable replica. For example, a repaired one joins the ISR, and a power loss
/// undoes the rename that has ended the repair. If its new log is then missing, records are lost.
fn must_have_records(partition: &Partition, node: i32, was_removed: bool) -> bool {
    let is_electable = partition.isr.contains(&node) || partition.elr.contains(&node);
    let is_new = partition.adding_replicas.contains(&node) || was_removed;
    partition.replicas.contains(&node) && (is_electable || !is_new)
}
