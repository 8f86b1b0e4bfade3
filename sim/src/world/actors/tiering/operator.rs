//! The operator of tiered storage: restores lost objects, and rebinds a store whose marker the
//! brokers cannot write again.
//!
//! | Damage | Repair |
//! |---|---|
//! | An object is missing or short. A running replica has the records past their local retention, may upload, and has not verified the copy yet. | That replica must upload them again. |
//! | Any other loss, or a flipped bit, leaves remote records without an intact copy | The operator restores that copy after the fault's duration. |
//! | The marker is lost, the cluster has several brokers, and the store has the last copy of every partition | The brokers must write it again. |
//! | The marker is lost otherwise, or after a rebind | The operator rebinds the store after 6 s. |
//! | A checkpoint has lost a log start. Deleted copies return, and a hole follows them. | The broker deletes no copy without a proof, and reports the hole. The operator deletes the records again. |
//!
//! Not simulated: a lone broker's wrong first store, a mount that vanishes while the store marker
//! is missing, a move to another store, and two running clusters on the same store.

use std::collections::BTreeSet;

use trialog_extension::command::{REBIND, RebindMode, RebindRequest};
use trialog_metadata::Resource;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::message;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::{Actor, Stage, newest};
use trialog_sim_machine::node_id;

use super::Tiering;
use crate::plan::Plan;
use crate::world::actors::api_probes::ApiProbes;
use crate::world::host::{Env, Simulation};

const INTERVAL: u64 = 500 * MILLISECOND;
/// How long the brokers get to write a lost marker again.
const REBIND_AFTER: u64 = 6 * SECOND;
/// The time between two attempts to change a property.
pub(super) const RETRY: u64 = 2 * SECOND;

/// Properties and their values; `None` is the default.
pub type Configs = Vec<(String, Option<String>)>;

#[derive(Clone, Debug, Default)]
pub struct StoreOperator {
    /// When the operator acts next, while the marker is missing.
    rebind_at: Option<u64>,
    /// The broker and the request of a rebind that is not committed yet.
    rebind: Option<(MachineId, RebindRequest)>,
    has_rebound: bool,
    /// The machines whose checkpoint of log start offsets a fault has corrupted.
    lost_starts: BTreeSet<MachineId>,
}

impl Actor<Simulation> for StoreOperator {
    fn start(&mut self, env: &mut Env, _: &Plan) {
        if env.machines[0].config().remote_log_storage_system_enable() {
            env.set_timer::<Self>(INTERVAL);
        }
    }

    fn on_timer(&mut self, env: &mut Env) {
        env.with(|tiering: &mut Tiering, env| tiering.restore_objects(env));
        for machine in &self.lost_starts {
            skip_holes(env, *machine);
        }
        let tiering = env.actor::<Tiering>();
        let bound = tiering.model.binding().store_id();
        self.rebind
            .take_if(|(_, request)| Some(request.id) == bound);
        if self.rebind.is_some() || (bound.is_some() && !tiering.has_marker()) {
            env.host.checker.ledger.store_disturbed(env.now + INTERVAL);
            if *self.rebind_at.get_or_insert(env.now + REBIND_AFTER) <= env.now {
                self.rebind_at = Some(env.now + RETRY);
                self.request_rebind(env);
            }
        } else {
            self.rebind_at = None;
        }
        env.set_timer::<Self>(env.now + INTERVAL);
    }
}

impl StoreOperator {
    /// Whether the store of `machine` is about to become the cluster's, whichever that is.
    pub fn rebinds_to(&self, machine: MachineId) -> bool {
        self.rebind.is_some_and(|(broker, _)| broker == machine)
    }

    pub fn note_lost_starts(&mut self, machine: MachineId) {
        self.lost_starts.insert(machine);
    }

    fn request_rebind(&mut self, env: &mut Env) -> Option<()> {
        if self.rebind.is_none() {
            let mut draws = Draws::new(env.seed, "rebind", env.now);
            let tiering = env.actor::<Tiering>();
            // Only two brokers write a lost marker again. After a rebind, the owner object may
            // still name the former store.
            if env.brokers > 1 && tiering.model.is_recognizable() && !self.has_rebound {
                return None;
            }
            let brokers = (0..env.brokers)
                .filter(|at| env.machines[*at].serves() && tiering.mount(*at).is_right(env, *at));
            let random = u128::from(draws.word()) << 64 | u128::from(draws.word());
            let broker = draws.choose(brokers)?;
            // This operator waits for as long as the rebind takes.
            let request =
                RebindRequest::new(node_id(broker), RebindMode::AllowEmpty, i64::MAX, random);
            self.rebind = Some((broker, request));
            self.has_rebound = true;
            env.count("store-rebound");
        }
        let (_, request) = self.rebind?;
        let configs = vec![(REBIND.to_owned(), Some(request.encode()))];
        let defaults = Resource {
            kind: Resource::BROKER,
            name: "".into(),
        };
        if !is_configured(env, &defaults, &configs) {
            configure(env, defaults, &configs);
        }
        Some(())
    }
}

/// Follows the broker's advice, once the faults have ended.
fn skip_holes(env: &mut Env, machine: MachineId) {
    if env.stage == Stage::Safety || !env.machines[machine].serves() {
        return;
    }
    let model = &env.actor::<Tiering>().model;
    for (name, partition_index, hole) in model.holes_after_copies(&env.machines[machine]) {
        let partitions = vec![message!(delete_records_request::DeleteRecordsPartition {
            partition_index,
            offset: hole.end
        })];
        let topics = vec![message!(delete_records_request::DeleteRecordsTopic {
            name: name.into(),
            partitions
        })];
        let request = message!(DeleteRecordsRequest { topics });
        env.with(|probes: &mut ApiProbes, env| probes.send_unchecked(env, machine, &request));
    }
}

/// Whether the newest metadata has these values.
pub(super) fn is_configured(env: &Env, resource: &Resource, configs: &Configs) -> bool {
    newest(&env.machines).is_some_and(|image| {
        configs
            .iter()
            .all(|(name, value)| image.config(resource).get(name) == value.as_ref())
    })
}

/// Sends the change to some broker. It may be lost.
pub fn configure(env: &mut Env, resource: Resource, configs: &Configs) {
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    let brokers = (0..env.brokers).filter(|at| env.machines[*at].serves());
    let Some(broker) = Draws::new(env.seed, "configured broker", env.now).choose(brokers) else {
        return;
    };
    env.emit_io(Some(broker), |_| {
        format!("the operator sets {configs:?} of {resource:?}")
    });
    let configs = configs.iter().cloned().map(|(name, value)| {
        message!(incremental_alter_configs_request::AlterableConfig {
            name: name.into(),
            config_operation: if value.is_some() { SET } else { DELETE },
            value: value.map(Into::into)
        })
    });
    let resources = vec![message!(
        incremental_alter_configs_request::AlterConfigsResource {
            resource_type: resource.kind,
            resource_name: resource.name,
            configs: configs.collect()
        }
    )];
    let request = message!(IncrementalAlterConfigsRequest { resources });
    env.with(|probes: &mut ApiProbes, env| probes.send_unchecked(env, broker, &request));
}
