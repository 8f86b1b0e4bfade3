//! Loses, corrupts and expires the objects of the shared store, and restores those that the brokers
//! cannot replace.

use std::collections::BTreeMap;

use trialog_base::object::{ObjectOp, ObjectRequest};
use trialog_sim_base::choice::Draws;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::Stage;
use trialog_sim_trace::Injection;

use super::Tiering;
use crate::world::host::Env;

/// How many of the latest objects count as new.
const NEW_OBJECTS: usize = 30;
/// No CRC covers these first bytes of a batch: its offset, length, leader epoch and format.
const UNPROTECTED_BYTES: usize = 17;
/// The length of a topic id in Base64.
const TOPIC_ID_BYTES: usize = 22;

#[derive(Clone, Debug, Default)]
pub(super) struct Damage {
    written_at: BTreeMap<String, u64>,
    /// The earliest time at which the operator restores each damaged object.
    restore_at: BTreeMap<String, u64>,
    /// The latest fault, which also hits objects right after a request has written or found them.
    ongoing: Option<ObjectFault>,
}

#[derive(Clone, Debug)]
pub struct ObjectFault {
    pub kind: Fault,
    pub until: u64,
    pub draws: Draws,
}

impl Tiering {
    /// Injects `objects-lost` or `objects-corrupted`.
    pub fn damage_objects(&mut self, env: &mut Env, mut fault: ObjectFault) {
        let mut keys = Vec::from_iter(self.store.objects.keys().cloned());
        keys.sort_by_key(|key| std::cmp::Reverse(self.damage.written_at.get(key)));
        for among in [NEW_OBJECTS, NEW_OBJECTS, usize::MAX] {
            if let Some(key) = fault.draws.choose(keys.iter().take(among)) {
                self.damage_object(env, key, &mut fault);
            }
        }
        if fault.kind == Fault::ObjectsLost {
            self.abort_uploads(env, fault.kind);
        }
        self.damage.ongoing = Some(fault);
    }

    /// Injects `objects-expired`.
    pub fn expire_objects(&mut self, env: &mut Env, mut fault: ObjectFault) {
        let oldest_kept = env.now / 4 * fault.draws.between(1, 4);
        let written = self.damage.written_at.iter();
        let expired = written.filter(|(_, at)| **at < oldest_kept);
        for key in Vec::from_iter(expired.map(|(key, _)| key.clone())) {
            self.damage_object(env, &key, &mut fault);
        }
        self.abort_uploads(env, fault.kind);
    }

    /// Removes the objects of a topic for a scenario, and returns their number.
    pub fn lose_objects(&mut self, topic: &str) -> usize {
        // The first part of a key is `TOPIC-TOPICID`.
        let (prefix, count) = (format!("{topic}-"), self.store.objects.len());
        self.store.objects.retain(|key, _| {
            key.strip_prefix(&prefix).and_then(|tail| tail.find('/')) != Some(TOPIC_ID_BYTES)
        });
        count - self.store.objects.len()
    }

    /// Restores from a backup what no replica has to upload again, once its fault is over.
    pub(super) fn restore_objects(&mut self, env: &mut Env) {
        for objects in self.model.beyond_repair(&env.machines, &env.host.checker) {
            let mut times = objects
                .iter()
                .filter_map(|(key, _)| self.damage.restore_at.get(key));
            if env.stage == Stage::Safety && times.any(|at| env.now < *at) {
                continue;
            }
            for (key, bytes) in objects {
                env.emit_io(None, |_| format!("the operator restores {key}"));
                self.store.objects.insert(key.clone(), bytes);
                self.note_write(env, &key);
            }
        }
    }

    pub(super) fn note_write(&mut self, env: &Env, key: &str) {
        self.damage.written_at.insert(key.to_owned(), env.now);
        self.model.review_object(key, &self.store);
    }

    /// Random times rarely fall between an upload and its verification, or between the verifications
    /// of two replicas.
    pub(super) fn damage_after_request(
        &mut self,
        env: &mut Env,
        machine: MachineId,
        request: &ObjectRequest,
    ) {
        let key = &request.key;
        let is_active = |fault: &ObjectFault| env.now < fault.until && env.stage == Stage::Safety;
        if let Some(mut fault) = self.damage.ongoing.take().filter(is_active) {
            // The leader is about to delete its segment, so only a follower can repair the copy.
            let is_verified = request.op == ObjectOp::Head
                && self.model.has_followers(key, &env.machines[machine]);
            if self.model.is_intact(key) && fault.draws.one_in(if is_verified { 3 } else { 20 }) {
                self.damage_object(env, key, &mut fault);
            }
            self.damage.ongoing = Some(fault);
        }
    }

    fn damage_object(&mut self, env: &mut Env, key: &str, fault: &mut ObjectFault) -> Option<()> {
        let byte = if fault.kind == Fault::ObjectsCorrupted {
            Some(self.corrupt(key, &mut fault.draws)?)
        } else {
            self.store.objects.remove(key)?;
            None
        };
        self.model.review_object(key, &self.store);
        self.damage.restore_at.insert(key.to_owned(), fault.until);
        env.host.checker.ledger.store_disturbed(env.now);
        report(env, fault.kind, key, byte);
        Some(())
    }

    /// Shortens an object of an intact copy, or flips a bit in it. Returns the position.
    fn corrupt(&mut self, key: &str, draws: &mut Draws) -> Option<usize> {
        let object = self.store.objects.get_mut(key);
        let object = object.filter(|object| !object.is_empty() && self.model.is_intact(key))?;
        let within = draws.pick(&[UNPROTECTED_BYTES, usize::MAX, usize::MAX]);
        let at = draws.index(object.len().min(within));
        if draws.one_in(2) {
            object.truncate(at);
        } else {
            let mut bytes = object.to_vec();
            bytes[at] ^= 1 << draws.below(8);
            *object = bytes.into();
        }
        Some(at)
    }

    fn abort_uploads(&mut self, env: &mut Env, kind: Fault) {
        if self.store.abort_uploads() > 0 {
            report(env, kind, "the open uploads", None);
        }
    }
}

fn report(env: &mut Env, kind: Fault, path: &str, byte: Option<usize>) {
    env.count(kind.name());
    env.emit_store_fault(|| Injection::Corruption {
        fault: kind.name(),
        path: path.to_owned(),
        byte,
    });
}
