//! Checks authorization while faults are injected: an administrator keeps changing the ACLs of guests, who keep trying everything.
//!
//! Like API probes, their requests reach a node without the network, so the metadata that the node had meanwhile is known exactly.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_base::io::{CloseReason, Effect, Input};
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::{ConnRole, MachineId, conn_role};
use trialog_sim_base::users::WORKLOAD_USER;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_check::authorization::{Condition, User};
use trialog_sim_client::api_probe;
use trialog_sim_client::guest::{self, Call, Cursor, Route, TOPIC, USERS};
use trialog_sim_env::{Actor, Hook, Signal, Stage, newest};
use trialog_sim_machine::{Machine, machine_of};
use trialog_sim_model::coverage::error_codes;
use trialog_wire::ids::{ConnId, ListenerId, Offset, Uuid};
use trialog_wire::wire::{ApiKey, ErrorCode, FetchRequest, decode_response};

use super::generated::GeneratedRequests;
use crate::plan::Plan;
use crate::world::host::{Env, Simulation};

/// Marks the guests' connections. The other checkers skip them, as they skip API probes.
const TAG: u64 = api_probe::TAG | 1 << 41;
const INTERVAL: u64 = 100 * MILLISECOND;
const TIMEOUT: u64 = 5 * SECOND;
const PENDING_MAX: usize = 6;
const DENIALS: [ErrorCode; 4] = [
    ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode::GROUP_AUTHORIZATION_FAILED,
    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
];

#[derive(Clone, Debug, Default)]
pub struct Guests {
    /// Set if the nodes have an authorizer.
    seed: Option<u64>,
    allow_everyone: bool,
    /// Counts the turns. A request has the number of its turn.
    serial: u64,
    /// All running nodes have applied the permanent ACLs and the topic. From then on, metadata without them must not allow anything.
    has_begun: bool,
    pending: BTreeMap<ConnId, Pending>,
    /// For each of [`USERS`].
    cursors: [Cursor; USERS.len()],
    /// The serial numbers of the records whose Produce was denied.
    denied_records: BTreeSet<u64>,
}

#[derive(Clone, Debug)]
struct Pending {
    call: Call,
    /// An index into [`USERS`]; `None` for the administrator.
    user: Option<usize>,
    machine: MachineId,
    incarnation: u64,
    deadline: u64,
    is_finished: bool,
    /// The latest `serial` at which a deciding node's metadata met the condition.
    held_until: Option<u64>,
    /// A deciding node's metadata has failed the condition, or the node was starting.
    may_be_denied: bool,
    /// The latest result for each deciding node, with its metadata offset and number of ACLs.
    results: BTreeMap<MachineId, ((Offset, usize), bool)>,
}

impl Actor<Simulation> for Guests {
    fn start(&mut self, env: &mut Env, plan: &Plan) {
        if let Some(acls) = plan.cluster.acls {
            self.allow_everyone = acls.allow_everyone;
            self.seed = Some(plan.seed);
            env.set_timer::<Self>(INTERVAL);
        }
    }

    fn hooks(&self) -> &'static [Hook] {
        match self.seed {
            Some(_) => &[Hook::Network, Hook::Handled, Hook::Effect],
            None => &[],
        }
    }

    fn on_timer(&mut self, env: &mut Env) {
        self.run_guest(env);
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        match *signal {
            // A new connection of the workload gets its principal.
            Signal::Accepted(conn) if conn_role(conn) == ConnRole::ServesClient => {
                self.certify(env, machine, conn, WORKLOAD_USER)
            }
            Signal::Handled => self.observe_acls(env),
            Signal::Effect(effect) => self.observe_guest_effect(env, effect),
            _ => {}
        }
    }
}

impl Guests {
    fn certify(&mut self, env: &mut Env, machine: MachineId, conn: ConnId, user: &str) {
        let principal = user.to_owned();
        env.step_for(self, machine, Input::Certified { conn, principal });
    }

    fn run_guest(&mut self, env: &mut Env) {
        self.close_guest_connections(env);
        let is_active = env.stage == Stage::Safety;
        if is_active || !self.pending.is_empty() {
            env.set_timer::<Self>(env.now + INTERVAL);
        }
        self.serial += 1;
        let mut draws = Draws::new(self.seed.unwrap_or(0), "guest", self.serial);
        if is_active
            && self.pending.len() < PENDING_MAX
            && let Some((user, call)) = self.next_call(env, &mut draws)
            && let Some(machine) = pick_node(env, &mut draws, call.route)
        {
            self.send_call(env, machine, user, call);
        }
    }

    fn next_call(&mut self, env: &mut Env, draws: &mut Draws) -> Option<(Option<usize>, Call)> {
        let image = newest(&env.machines)?;
        let nodes = || env.machines.iter().filter_map(Machine::node);
        let topic = image.topics.id(TOPIC);
        self.has_begun |= nodes()
            .all(|node| !node.image().acls.is_empty() && node.image().topics.id(TOPIC).is_some());
        let is_busy = |user, api: Option<ApiKey>| {
            let mut pending = self.pending.values();
            pending.any(|pending| {
                pending.user == user && api.is_none_or(|api| api == pending.call.api)
            })
        };
        if !self.has_begun || draws.one_in(5) {
            let call = match topic {
                _ if is_busy(None, None) => return None,
                _ if image.acls.is_empty() => guest::create_base_acls(),
                None => guest::create_topic(env.brokers.min(3) as i16),
                Some(_) => {
                    guest::change_acls(draws, image, env.actor::<GeneratedRequests>().entities())
                }
            };
            return Some((None, call));
        }
        let (index, topic) = (draws.index(USERS.len()), topic.unwrap_or(Uuid::ZERO));
        let user = USERS[index];
        let has_starting_controller = env
            .machines
            .iter()
            .any(|host| host.roles().controller && host.runs() && !host.serves());
        let call = match draws.below(8) {
            _ if has_starting_controller && draws.one_in(2) => guest::describe_acls(user),
            0..3 if is_busy(Some(index), Some(ApiKey::Fetch)) => return None,
            0..3 => guest::fetch(user, topic, self.cursors[index]),
            3 | 4 => guest::produce(
                user,
                topic,
                self.serial,
                env.machines[0].times(env.now).0.wall.0,
            ),
            _ => guest::harmless(draws, user, topic),
        };
        Some((Some(index), call))
    }

    fn send_call(&mut self, env: &mut Env, machine: MachineId, user: Option<usize>, call: Call) {
        let (conn, host) = (ConnId(TAG | self.serial), &env.machines[machine]);
        let listener = ListenerId(u16::from(
            call.route == Route::AnyController && host.roles().broker,
        ));
        let (frame, identity) = (call.frame.clone(), user.map(|index| USERS[index]));
        let pending = Pending {
            call,
            user,
            machine,
            incarnation: host.incarnation,
            deadline: env.now + TIMEOUT,
            is_finished: false,
            held_until: None,
            may_be_denied: false,
            results: BTreeMap::new(),
        };
        env.emit_io(Some(machine), |_| {
            format!(
                "guest: {:?} that needs {}",
                pending.call.api, pending.call.condition
            )
        });
        self.pending.insert(conn, pending);
        let peer = identity.map_or("127.0.0.1:30002".to_owned(), User::peer);
        env.step_for(
            self,
            machine,
            Input::Opened {
                conn,
                listener,
                peer,
            },
        );
        if let Some(User { name, .. }) = identity {
            self.certify(env, machine, conn, name);
        }
        env.step_for(self, machine, Input::Frame { conn, frame });
    }

    fn close_guest_connections(&mut self, env: &mut Env) {
        let (machines, now) = (&env.machines, env.now);
        let is_gone =
            |pending: &Pending| machines[pending.machine].incarnation != pending.incarnation;
        let ended = self.pending.extract_if(.., |_, pending| {
            is_gone(pending)
                || ((pending.is_finished || pending.deadline < now)
                    && machines[pending.machine].paused_until < now)
        });
        let open = ended.filter(|(_, pending)| !is_gone(pending));
        for (conn, machine) in Vec::from_iter(open.map(|(conn, pending)| (conn, pending.machine))) {
            let reason = CloseReason::PeerClosed;
            env.step_for(self, machine, Input::Closed { conn, reason });
        }
    }

    /// Evaluates each pending request against the current metadata of the nodes that may decide it. Follows every step.
    fn observe_acls(&mut self, env: &mut Env) {
        for pending in self
            .pending
            .values_mut()
            .filter(|pending| !pending.is_finished)
        {
            for (machine, host) in env.machines.iter().enumerate() {
                let Some(node) = host.node().filter(|node| match pending.call.route {
                    // A controller may resign in the step in which it commits a change.
                    Route::Forwarded => pending.user.is_none() || node.controller().is_active(),
                    _ => machine == pending.machine,
                }) else {
                    continue;
                };
                let image = node.image();
                // The offset stays at -1 while a starting node loads the chunks of its snapshot.
                let version = (image.offset, image.acls.len());
                let known = pending
                    .results
                    .get(&machine)
                    .filter(|(known, _)| *known == version);
                // Guests begin after the permanent ACLs are committed, so `allow.everyone.if.no.acl.found` cannot justify a decision without them.
                let allow_everyone = self.allow_everyone && !image.acls.is_empty();
                let holds = known.map_or_else(
                    || pending.call.condition.holds(&image.acls, allow_everyone),
                    |(_, holds)| *holds,
                );
                pending.results.insert(machine, (version, holds));
                pending.held_until = pending.held_until.max(holds.then_some(self.serial));
                pending.may_be_denied |=
                    !holds || (!node.is_ready() && !node.controller().is_active());
            }
        }
    }

    /// Checks the response if `effect` is for a guest.
    fn observe_guest_effect(&mut self, env: &mut Env, effect: &Effect) {
        let (Effect::Send { conn, .. } | Effect::Close { conn, .. }) = effect else {
            return;
        };
        let Some(mut pending) = self.pending.remove(conn) else {
            return;
        };
        pending.is_finished = true;
        let creates_topics = env.machines[pending.machine]
            .config()
            .auto_create_topics_enable();
        if let Effect::Send { parts, .. } = effect
            && let Err(why) = self.check(
                conn.0 ^ TAG,
                &pending,
                &parts.to_bytes().slice(size_of::<u32>()..),
                creates_topics,
            )
        {
            let (node, Call { api, condition, .. }) = (pending.machine + 1, &pending.call);
            env.host.checker.violate_of(
                Subject::Node(pending.machine),
                Invariant::Authorization,
                format!("node {node} {why}: {api:?} that needs {condition}"),
            );
        }
        self.pending.insert(*conn, pending);
    }

    /// An error completes "the node …".
    fn check(
        &mut self,
        serial: u64,
        pending: &Pending,
        response: &Bytes,
        creates_topics: bool,
    ) -> Result<(), &'static str> {
        let api = pending.call.api;
        let errors = error_codes(api, api.latest_stable_version(), response)
            .ok_or("sent a malformed response")?;
        let is_denied = errors.iter().any(|error| DENIALS.contains(error));
        let Some(user) = pending.user else {
            let is_applied = !errors.is_empty() || pending.held_until.is_some();
            return match (is_denied, is_applied) {
                (true, _) => Err("denied a super user"),
                (_, false) => Err("acknowledged a change of ACLs that no controller has committed"),
                _ => Ok(()),
            };
        };
        let reveals = api != ApiKey::Fetch || self.take_fetch(user, pending, response)?;
        // Without automatic creation, a missing topic does not need the second right.
        let needs_less = !creates_topics
            && matches!(&pending.call.condition, Condition::Has(_, rights) if rights.len() > 1);
        if is_denied && api == ApiKey::Produce {
            self.denied_records.insert(serial);
        }
        match is_denied {
            true if !pending.may_be_denied => Err("denied a request that its ACLs allow"),
            false if reveals && !needs_less && pending.held_until.is_none() => {
                Err("served a request that its ACLs forbid")
            }
            _ => Ok(()),
        }
    }

    /// Checks the records of a response, and moves the user's cursor. True if the response says anything about the partition.
    fn take_fetch(
        &mut self,
        user: usize,
        pending: &Pending,
        frame: &Bytes,
    ) -> Result<bool, &'static str> {
        for serial in guest::serials(frame) {
            if self.denied_records.contains(&serial) {
                return Err("returned a record whose Produce was denied");
            }
            if pending
                .held_until
                .is_some_and(|last_held| last_held < serial)
            {
                return Err("returned a record that was written after the permission was revoked");
            }
        }
        let (_, response) =
            decode_response::<FetchRequest>(frame.clone(), ApiKey::Fetch.latest_stable_version())
                .map_err(|_| "sent a malformed response")?;
        let partition = response
            .responses
            .first()
            .and_then(|topic| topic.partitions.first());
        let cursor = &mut self.cursors[user];
        let offset = partition.map_or(cursor.offset, |partition| match partition.error_code {
            ErrorCode::OFFSET_OUT_OF_RANGE => 0,
            _ => cursor.offset.max(partition.high_watermark),
        });
        let is_continued = response.session_id != 0 && response.error_code == ErrorCode::NONE;
        if matches!(&pending.call.condition, Condition::Has(_, rights) if rights[0][0].2 == TOPIC) {
            *cursor = Cursor {
                offset,
                session_id: if is_continued { response.session_id } else { 0 },
                session_epoch: if is_continued {
                    cursor.session_epoch + 1
                } else {
                    0
                },
                is_known: is_continued && offset == cursor.offset,
            };
        }
        Ok(partition.is_some())
    }
}

fn pick_node(env: &Env, draws: &mut Draws, route: Route) -> Option<MachineId> {
    let leader = || {
        machine_of(
            newest(&env.machines)?
                .topics
                .by_name(TOPIC)?
                .partitions
                .get(&0)?
                .leader
                .0,
        )
    };
    let fits = |machine: &MachineId| {
        let host = &env.machines[*machine];
        host.runs()
            && host.paused_until < env.now
            && match route {
                Route::AnyController => host.roles().controller && !env.has_sasl,
                Route::Leader => host.serves() && leader() == Some(*machine),
                Route::AnyBroker | Route::Forwarded => host.serves() && host.roles().broker,
            }
    };
    draws.choose((0..env.machines.len()).filter(fits))
}
