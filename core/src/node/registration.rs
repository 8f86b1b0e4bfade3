//! How this node registers as a broker: who it is in this life, and what it may say of the one before. Carries what the disks, the metadata
//! and the controller tell each other; what it means is decided in [`broker`](crate::broker).

use super::{Node, note};
use crate::api::Rooms;
use crate::broker::{Past, Said, View, is_former_life_whole, previous_epoch};
use crate::controller::Registration;
use crate::event::Level;
use crate::ids::{PartitionIndex, Uuid};
use crate::io::{Cx, Halt};
use crate::log::{LogStore, Missing};
use crate::mark::Mark;
use crate::metadata::Image;
use crate::mutant::Mutant;
use crate::rng::Purpose;
use crate::wire::ErrorCode;

impl Node {
    /// Tells the controller of this broker what is due. True if that is this node, and it has taken note.
    pub(super) fn speak(&mut self, cx: &mut Cx) -> bool {
        if let Some(controller) = self.rooms.quorum.leader() {
            self.life.turn_to(cx, controller);
        }
        if let Some(code) = self.life.take_replies(cx.now.mono) {
            let message = format!("the controller rejected this broker's registration: {code:?}");
            note(cx, Level::Error, message);
        }
        if !self.knows_controller() {
            return false;
        }
        let here = self.rooms.controller.is_active();
        let leader = self.rooms.quorum.leader();
        if !self.life.has_begun() {
            let me = self.identity(cx);
            let cluster_id = self.rooms.store.cluster_id().unwrap_or_default();
            self.life.begin(me.request(cluster_id));
        }
        let alone = self.is_only_node();
        let image = match here {
            true => self.rooms.controller.image(),
            false => &self.rooms.image,
        };
        if self.life.is_silent(cx.now.mono, image, alone) {
            return false;
        }
        let past = self.past(cx);
        let (online, offline) = (self.online_directories(), self.offline_directories());
        let rooms = &mut self.rooms;
        let view = View {
            image: if here {
                rooms.controller.image()
            } else {
                &rooms.image
            },
            settled: self.replicas.is_settled(),
            online: &online,
            offline: &offline,
            past,
        };
        let Some(said) = self.life.next(cx.now.mono, view, alone) else {
            return false;
        };
        if let Some(leader) = leader.filter(|_| !here) {
            if let Some((host, port)) = rooms.quorum.address(leader) {
                self.life.peers().place(cx, leader, host, port);
            }
            self.life.say(cx, leader, said);
            return false;
        }
        let now = cx.now.mono;
        match said {
            Said::Registration(request) => {
                let cluster_id = rooms.store.cluster_id().unwrap_or_default();
                let registered = rooms
                    .controller
                    .register_broker(&request, cluster_id, now, cx.mutants);
                if let Err(code) = registered {
                    if code == ErrorCode::NOT_CONTROLLER {
                        return false;
                    }
                    let message = format!("this broker cannot be registered: {code:?}");
                    self.halt(cx, Halt::Fatal(message));
                    return false;
                }
            }
            Said::Heartbeat(request) => {
                let answer = rooms.controller.heartbeat(&request, now);
                self.life.heard(&answer);
            }
        }
        !rooms.controller.is_settled()
    }

    /// What this broker may say of its former life: known once its logs are read, and the answer is on disk for every later start.
    fn past(&mut self, cx: &mut Cx) -> Past {
        let here = self.rooms.controller.is_active();
        let image = match here {
            true => self.rooms.controller.image(),
            false => &self.rooms.image,
        };
        // Nothing is asked any more once this life is registered.
        if self.life.entry(image).is_some() || !here && !self.rooms.quorum.is_caught_up() {
            return Past::Unknown;
        }
        if !here && self.waits_for_other_process(cx) {
            return Past::Unknown;
        }
        if !self.logs_found {
            return Past::Reading;
        }
        let incarnation = self.identity(cx).incarnation;
        let online = self.online_directories();
        let rooms = &mut self.rooms;
        let image = match here {
            true => rooms.controller.image(),
            false => &rooms.image,
        };
        let known = image.brokers.get(&rooms.node.0);
        if !self.judged {
            self.judged = true;
            let store = &rooms.store;
            let found = store.found_everything(|log| is_held(store, image, rooms.node.0, log));
            let found = cx.mutants.instead(Mutant::ClaimFormerEpoch, found, || true);
            let listed = known.is_some_and(|known| {
                let epoch = store.clean_epoch();
                let is_copy =
                    store.has_copied_directory() && !cx.mutants.has(Mutant::TrustCopiedDirectory);
                is_former_life_whole(known, &online, |id| !is_copy && store.remembers(id), epoch)
            });
            let rule = Mutant::TrustWholeLogs;
            let listed = cx.mutants.instead(rule, listed, || known.is_some());
            let is_whole = found && listed;
            if is_whole {
                cx.out.mark(Mark::NothingLost);
            } else if known.is_some() {
                cx.out.mark(Mark::MayHaveLost);
                let message = "This broker cannot verify that it kept all its synced data. It must catch up before it leads partitions that have other in-sync replicas.";
                note(cx, Level::Info, message.to_owned());
            }
            let since = known.filter(|_| is_whole).map(|known| known.incarnation_id);
            rooms.store.remember(cx, incarnation, since);
            return Past::Reading;
        }
        if !rooms.store.remembers(incarnation) {
            return Past::Reading;
        }
        Past::Known(previous_epoch(known, &online, |id| {
            rooms.store.remembers(id)
        }))
    }

    /// May the registered incarnation of this broker still be running elsewhere? Then this one neither fences nor replaces it.
    fn waits_for_other_process(&mut self, cx: &mut Cx) -> bool {
        let Rooms {
            node,
            image,
            store,
            config,
            quorum,
            ..
        } = &self.rooms;
        let (Some(me), Some(registered)) = (&self.me, image.brokers.get(&node.0)) else {
            return false;
        };
        let conflict = &mut self.life.conflict;
        if registered.fenced {
            return conflict.yields(cx.now.mono, config)
                && !store.remembers(registered.incarnation_id);
        }
        let has_stopped = store.clean_epoch() == Some(registered.broker_epoch);
        let is_copy = store.has_copied_directory() && !has_stopped;
        if !is_copy && me.has_addresses_of(registered) {
            return false;
        }
        if let Err(message) = conflict.wait(cx, config, quorum.epoch(), registered) {
            self.halt(cx, Halt::Fatal(message));
        }
        true
    }

    /// Stops this node if the committed metadata shows that another process serves under its id.
    pub(super) fn stop_if_replaced(&mut self, cx: &mut Cx) {
        if let Some(me) = &self.me
            && let Some(registered) = self.rooms.image.brokers.get(&me.node_id.0)
            && let Err(message) =
                self.life
                    .conflict
                    .observe(cx.now.mono, me.incarnation, registered)
        {
            self.halt(cx, Halt::Fatal(message));
        }
    }

    /// The ids of the log directories that work.
    pub(super) fn online_directories(&self) -> Vec<Uuid> {
        let store = &self.rooms.store;
        let online = (0..self.boot.log_dirs.len()).filter(|at| store.directory_online(*at));
        online.filter_map(|at| store.directory_id(at)).collect()
    }

    /// The ids of log directories that failed in this life.
    fn offline_directories(&self) -> Vec<Uuid> {
        let Some(me) = &self.me else {
            return Vec::new();
        };
        let online = self.online_directories();
        let known = me.log_dirs.iter().copied();
        known.filter(|id| !online.contains(id)).collect()
    }

    /// Who this node is in this life: the same whenever it is asked.
    pub(super) fn identity(&mut self, cx: &Cx) -> Registration {
        if self.me.is_none() {
            self.me = Some(self.registration(cx));
        }
        self.me.clone().unwrap_or_else(|| self.registration(cx))
    }

    fn registration(&self, cx: &Cx) -> Registration {
        let Rooms { node, config, .. } = &self.rooms;
        let nth = cx.now.wall.0.unsigned_abs();
        let incarnation = cx.rng.bits(Purpose::Incarnation, cx.now.mono.0, nth);
        let bound = |listener: crate::config::Listener| {
            let mut boots = self.boot.listeners.iter();
            match boots.find(|boot| boot.name == listener.name) {
                Some(boot) => listener.bound_to(&boot.host, boot.port),
                None => listener,
            }
        };
        let controller = config
            .listeners()
            .iter()
            .filter(|l| config.is_controller_listener(&l.name));
        // Tools cannot connect to a wildcard address: they get the host that the other nodes use.
        let reachable = |mut listener: crate::config::Listener| {
            let voter = self.rooms.quorum.address(*node);
            if let Some((host, _)) =
                voter.filter(|_| ["0.0.0.0", "::"].contains(&listener.host.as_str()))
            {
                host.clone_into(&mut listener.host);
            }
            listener
        };
        Registration {
            node_id: *node,
            incarnation: Uuid::random_from(incarnation),
            broker_listeners: config
                .advertised_listeners()
                .iter()
                .cloned()
                .map(bound)
                .collect(),
            controller_listeners: controller.cloned().map(bound).map(reachable).collect(),
            rack: config.rack().map(str::to_owned),
            log_dirs: self.online_directories(),
            features: Registration::supported(),
        }
    }
}

/// Should broker `node` have this log, which is not found?
fn is_held(store: &LogStore, image: &Image, node: i32, log: &Missing) -> bool {
    let (topic, index) = match log {
        Missing::OfTopic(id, index) => (image.topics.by_id(*id), *index),
        Missing::Named(name, index) => (image.topics.by_name(name), *index),
    };
    topic.is_some_and(|topic| {
        let partition = topic.partitions.get(&index.0);
        partition.is_some_and(|own| own.replicas.contains(&node))
            && store.find(topic.id, PartitionIndex(index.0)).is_none()
    })
}
