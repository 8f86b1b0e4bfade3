//! One node: what a driver steps. Dispatch to the rooms, nothing else.
//!
//! Takes an input to the room that it is for, then carries what rooms report to the rooms that it concerns, until nothing is left to
//! carry: the log's notices to the quorum, the partitions and the waiting requests; committed records to the image; the
//! image's changes to the partitions. Decides nothing.

mod digest;
mod directories;
mod disk_space;
mod inspect;
mod registration;
mod replication;
mod shutdown;

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::api::{Api, Rooms};
use crate::broker::Life;
use crate::config::Config;
use crate::controller::{Controller, Registration};
use crate::coordinator::Coordinator;
use crate::event::{Event, Level};
use crate::group::Groups;
use crate::ids::{ConnId, LeaderEpoch, LogId, NodeId, Offset, Uuid};
use crate::io::{Boot, Cx, Effect, Effects, Halt, Input, Room, Token, Wake};
use crate::log::{LogStore, Notice, Sizes};
use crate::mark::Mark;
use crate::metadata::{Delta, Image, Listing, OFFSETS_TOPIC, ReplayError};
use crate::mutant::{Mutant, Mutants};
use crate::partition::follower::Followers;
use crate::partition::{Partitions, Replicas};
use crate::peer::Peers;
use crate::quorum::{Quorum, QuorumConfig, QuorumEvent, SnapshotId, checkpoint};
use crate::rng::Rng;
use crate::time::{Instant, Now};
use crate::wire::{MetadataRecord, Str};

/// So many times a step goes round the rooms; what is left goes on in the next one.
const ROUNDS: usize = 8;
/// So many committed records a step brings into the image, and what is left of the batch of the last.
const RECORDS: usize = 1_000;

/// A broker, a controller, or both.
#[derive(Clone, Debug)]
pub struct Node {
    boot: Boot,
    rng: Rng,
    mutants: Mutants,
    rooms: Rooms,
    api: Api,
    replicas: Replicas,
    followers: Followers,
    watch: replication::Watch,
    places: directories::Places,
    life: Life,
    /// Who this node is in this life, once its log directories are known.
    me: Option<Registration>,
    /// The store has found everything that is on disk.
    logs_found: bool,
    /// Logs that no topic has were looked for.
    compared: bool,
    /// It is decided, and being written down, whether the log directories have everything that they had.
    judged: bool,
    phase: Phase,
    /// What the node waits for after a stop request, while it still serves.
    handover: Option<shutdown::Handover>,
    disk_space: disk_space::DiskSpace,
    /// The moment of the last step.
    now: Instant,
    /// What a snapshot of another controller says, until it is whole and takes the place of the image.
    fresh: Option<Image>,
    /// How far the image is listed for a snapshot; it rests meanwhile.
    listing: Option<Listing>,
    /// Committed records that this step has brought into the image.
    replayed: usize,
    /// Work goes on in the next step.
    more: bool,
}

/// How far the life of the node has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Its logs open, its metadata is replayed, it registers.
    Starting,
    /// Clients are served.
    Ready,
    /// It was asked to stop.
    Stopping,
    /// It has ended.
    Halted,
}

impl Node {
    /// A node that has not started: the first step must carry [`Input::Start`].
    ///
    /// `seed` feeds every random choice: from the run in simulation, from the operating system in production.
    #[must_use]
    pub fn new(config: Config, seed: [u8; 32], boot: Boot) -> Node {
        Node::with_mutants(config, seed, boot, Mutants::NONE)
    }

    /// A node in which a rule may be broken. For the simulator.
    #[must_use]
    pub fn with_mutants(config: Config, seed: [u8; 32], boot: Boot, mutants: Mutants) -> Node {
        let node = NodeId(config.node_id());
        let life = Life::new(&config);
        Node {
            rng: Rng::new(seed),
            mutants,
            api: Api::new(&config),
            replicas: Replicas::new(node),
            followers: Followers::new(&config),
            watch: replication::Watch::default(),
            places: directories::Places::default(),
            rooms: Rooms {
                node,
                store: LogStore::new(crate::partition::replicas::store_config(&config), &boot),
                quorum: Quorum::new(QuorumConfig::of(&config)),
                controller: Controller::new(&config),
                image: Image::default(),
                partitions: Partitions::default(),
                groups: Coordinator::new(OFFSETS_TOPIC, Room::Group),
                wanted: None,
                unmet_factors: BTreeSet::new(),
                file: config.clone(),
                config,
            },
            life,
            me: None,
            logs_found: false,
            compared: false,
            judged: false,
            phase: Phase::Starting,
            handover: None,
            disk_space: disk_space::DiskSpace::default(),
            now: Instant::default(),
            fresh: None,
            listing: None,
            replayed: 0,
            more: false,
            boot,
        }
    }

    /// The same node with other sizes of what it keeps. For the simulator, before the first step.
    #[must_use]
    pub fn with_sizes(mut self, sizes: Sizes) -> Node {
        self.rooms.store.resize(sizes);
        self.rooms.controller.resize(sizes.metadata_records);
        self.api.resize(sizes.appends);
        self
    }

    /// Takes one input at one moment and appends what must be done to `out`. Never fails. After [`Effect::Halt`] it does nothing.
    pub fn step(&mut self, now: Now, input: Input, out: &mut Effects) {
        if self.phase == Phase::Halted {
            return;
        }
        let rng = self.rng.clone();
        let mut mutants = self.mutants;
        let mut cx = Cx {
            now,
            out,
            rng: &rng,
            mutants: &mut mutants,
        };
        self.more = false;
        self.replayed = 0;
        self.now = now.mono;
        self.take(&mut cx, input);
        self.watch_disk_space(&mut cx);
        self.settle(&mut cx);
        self.resume_handover(&mut cx);
        if self.phase != Phase::Halted {
            self.more |= self.api.go_on_listing(&mut self.rooms, &mut cx);
            self.more |= self.api.go_on_appending(&mut self.rooms, &mut cx);
            self.write_snapshot(&mut cx);
        }
        self.mutants = mutants;
    }

    /// The mutant of this node, if any, and where it mattered so far.
    #[must_use]
    pub fn mutants(&self) -> Mutants {
        self.mutants
    }

    /// Takes an input to its room.
    fn take(&mut self, cx: &mut Cx, input: Input) {
        let now = cx.now.mono;
        let connections = self.api.connections();
        match input {
            Input::Start => self.rooms.store.start(cx),
            Input::Opened {
                conn,
                listener,
                peer,
            } => connections.opened(now, conn, listener, peer, cx.out),
            Input::Frame { conn, frame } => {
                if !self.tell_peers(cx, conn, Some(&frame)) {
                    self.api.connections().frame(now, conn, frame, cx.out);
                }
            }
            Input::Sent { conn, bytes } => connections.sent(now, conn, bytes, cx.out),
            Input::Closed { conn, reason: _ } => {
                if !self.tell_peers(cx, conn, None) {
                    self.api.closed(&mut self.rooms, cx, conn);
                }
            }
            Input::Connected { token, conn } => self.connected(cx, token, Some(conn)),
            Input::ConnectFailed { token, reason: _ } => self.connected(cx, token, None),
            Input::Disk { token, result } => match token.room {
                Room::Log => self.rooms.store.on_disk(cx, token, result),
                Room::Quorum
                | Room::Api
                | Room::Group
                | Room::Broker
                | Room::Forward
                | Room::Follow => {}
            },
            Input::Worked { token, facts } => match token.room {
                Room::Log => self.rooms.store.on_worked(cx, token, facts),
                Room::Api => self.api.on_worked(&mut self.rooms, cx, token, facts),
                Room::Group => self.rooms.groups.on_worked(cx, token, facts),
                Room::Follow => {
                    let (store, partitions) = (&mut self.rooms.store, &mut self.rooms.partitions);
                    self.followers
                        .on_worked(cx, store, partitions, token, facts);
                }
                Room::Quorum | Room::Broker | Room::Forward => {}
            },
            Input::Wakeup => {
                self.rooms.controller.expire_sessions(now);
                self.life.peers().on_wakeup(cx);
                self.followers.peers().on_wakeup(cx);
                self.rooms.store.on_wakeup(cx);
                self.rooms.quorum.on_wakeup(cx, &mut self.rooms.store);
                self.api.on_wakeup(&mut self.rooms, cx);
                let (groups, mut world) = self.rooms.coordinate();
                groups.on_wakeup(cx, &mut world);
            }
            Input::Shutdown => self.on_stop_request(cx),
        }
    }

    /// A frame came on a connection, or it has ended. False if another node or a client opened it.
    fn tell_peers(&mut self, cx: &mut Cx, conn: ConnId, frame: Option<&Bytes>) -> bool {
        let Node {
            rooms,
            api,
            life,
            followers,
            ..
        } = self;
        if rooms.quorum.peers().has(conn) {
            let tell = |peers: &mut Peers<_>, cx: &mut Cx| match frame {
                Some(frame) => peers.frame(cx, conn, frame.clone()),
                None => peers.closed(cx, conn),
            };
            rooms.quorum.on_peers(cx, &mut rooms.store, tell);
        } else if life.peers().has(conn) {
            match frame {
                Some(frame) => life.peers().frame(cx, conn, frame.clone()),
                None => life.peers().closed(cx, conn),
            }
        } else if followers.peers().has(conn) {
            match frame {
                Some(frame) => followers.peers().frame(cx, conn, frame.clone()),
                None => followers.peers().closed(cx, conn),
            }
        } else {
            return api.on_forwards(rooms, cx, conn, frame.cloned());
        }
        true
    }

    /// A connection to another node is open, or cannot be opened.
    fn connected(&mut self, cx: &mut Cx, token: Token, conn: Option<ConnId>) {
        let Node {
            rooms,
            api,
            life,
            followers,
            ..
        } = self;
        match (token.room, conn) {
            (Room::Quorum, Some(conn)) => {
                let tell = |peers: &mut Peers<_>, cx: &mut Cx| peers.connected(cx, token, conn);
                rooms.quorum.on_peers(cx, &mut rooms.store, tell);
            }
            (Room::Quorum, None) => {
                let tell = |peers: &mut Peers<_>, cx: &mut Cx| peers.connect_failed(cx, token);
                rooms.quorum.on_peers(cx, &mut rooms.store, tell);
            }
            (Room::Broker, Some(conn)) => life.peers().connected(cx, token, conn),
            (Room::Broker, None) => life.peers().connect_failed(cx, token),
            (Room::Follow, Some(conn)) => followers.peers().connected(cx, token, conn),
            (Room::Follow, None) => followers.peers().connect_failed(cx, token),
            (Room::Forward, conn) => api.on_forward_connected(cx, token, conn),
            (Room::Log | Room::Api | Room::Group, _) => {}
        }
    }

    /// Carries what rooms report to where it concerns others, until nothing is left or the step has done its share: one piece of long work.
    fn settle(&mut self, cx: &mut Cx) {
        let mut piece = false;
        for _ in 0..ROUNDS {
            let mut moved = self.carry(cx);
            if !piece {
                piece = self.do_piece(cx);
                moved |= piece;
            }
            moved |= self.replicate(cx);
            self.api.on_committed(cx, self.rooms.image.offset);
            self.api.on_quorum(&mut self.rooms, cx);
            if !self.replicas.has_work() {
                self.api.on_assigned(&self.rooms, cx);
            }
            moved |= self.api.run(&mut self.rooms, cx) > 0;
            if !moved || self.phase == Phase::Halted {
                self.more = piece || self.replayed >= RECORDS;
                return;
            }
        }
        self.more = true;
    }

    /// Does a piece of the long work that is left; true if there was any.
    fn do_piece(&mut self, cx: &mut Cx) -> bool {
        if self.replicas.has_work() {
            self.assign_partitions(cx);
            return true;
        }
        self.live(cx)
            || self.create_further(cx)
            || self.retire_directories(cx)
            || self.rooms.controller.forget_removed()
            || self.load_groups(cx)
    }

    /// The next piece of loading what coordinators must know, or of writing it anew: true if there was any.
    fn load_groups(&mut self, cx: &mut Cx) -> bool {
        let (groups, mut world) = self.rooms.coordinate();
        groups.follow(cx, &mut world)
            || groups.go_on_loading(cx, &mut world)
            || groups.go_on_renewing(cx, &mut world)
    }

    /// Carries notices and committed records. True if there were any.
    fn carry(&mut self, cx: &mut Cx) -> bool {
        let mut moved = false;
        while self.phase != Phase::Halted {
            if let Some(notice) = self.rooms.store.next_notice() {
                self.on_notice(cx, notice);
            } else if self.listing.is_some() || self.replayed >= RECORDS {
                // The image rests until it is written down; a step brings no more than its share into it.
                break;
            } else if let Some(event) = self.rooms.quorum.next_event() {
                self.on_quorum(cx, event);
            } else {
                break;
            }
            moved = true;
        }
        moved
    }

    fn on_notice(&mut self, cx: &mut Cx, notice: Notice) {
        let Node { rooms, api, .. } = self;
        // A stop does not wait for room: nobody was promised the metadata records or the vote that the disk refused.
        let too_late = self.phase == Phase::Stopping
            && matches!(
                notice,
                Notice::AppendsLost(..) | Notice::FileReplaced(_, Err(_))
            )
            && !cx.mutants.has(Mutant::StopFailsWithoutRoom);
        if !too_late && rooms.quorum.on_notice(cx, &mut rooms.store, &notice) {
            return;
        }
        match notice {
            Notice::MetadataLogOpened(log) => {
                rooms.quorum.start(cx, &mut rooms.store, log);
                if !rooms.quorum.is_alone() {
                    api.serve_controllers();
                }
            }
            Notice::Opened(log) => {
                let partitions = &mut rooms.partitions;
                self.replicas.open(cx, &mut rooms.store, partitions, log);
                rooms.groups.note();
                api.on_opened(rooms, cx, log);
                self.places.note(log);
            }
            Notice::AllOpened => {
                self.logs_found = true;
                self.compare_logs();
            }
            Notice::Offline(log, _) => self.offline(cx, log),
            Notice::Written(log, end) => api.on_written(rooms, cx, log, end),
            Notice::Durable(log, end) => {
                api.on_durable(rooms, cx, log, end);
                self.followers.on_synced(cx, &rooms.store, log);
            }
            Notice::AppendsLost(log, from, message) => {
                self.followers.on_lost(cx, log);
                api.on_lost(rooms, cx, log, from, &message);
                note(cx, Level::Error, message);
            }
            Notice::ReadDone(read, outcome) => match read.room {
                Room::Group => rooms.groups.on_read(cx, read, outcome),
                Room::Api => api.on_read(rooms, cx, read, outcome),
                // The quorum was told first; the log reads for itself without a notice.
                Room::Quorum | Room::Log | Room::Broker | Room::Forward | Room::Follow => {}
            },
            Notice::LookupDone(read, outcome) => api.on_lookup(cx, read, outcome),
            Notice::StartMoved(log, start) => {
                api.on_start_moved(rooms, cx, log, start);
                self.followers.on_start_moved(log);
            }
            Notice::FileRead(read, content) => api.on_file_read(rooms, cx, read, content),
            Notice::Truncated(log, end) => {
                let (store, partitions) = (&mut rooms.store, &mut rooms.partitions);
                Replicas::truncated(cx, store, partitions, log, end);
                rooms.groups.note();
                self.followers.on_truncated(cx, log);
            }
            Notice::Deleted(_) | Notice::FileReplaced(..) => {}
            Notice::DirectoryFailed(..) => {
                let online = self.online_directories();
                let node = self.rooms.node;
                self.rooms.controller.lose_directories(node, online);
                self.life.hurry(cx.now.mono);
            }
            Notice::Fatal(message) => self.halt(cx, Halt::Fatal(message)),
            Notice::Stopped => {
                self.api.stop(cx);
                self.halt(cx, Halt::Clean);
            }
        }
    }

    fn on_quorum(&mut self, cx: &mut Cx, event: QuorumEvent) {
        match event {
            QuorumEvent::Leads { epoch: _ } => {
                let me = self.identity(cx);
                let rooms = &mut self.rooms;
                rooms.controller.activate(&me, rooms.quorum.bootstrap());
                if rooms.controller.image().in_transaction() {
                    cx.out.mark(Mark::TransactionAborted);
                }
                // The broker of this node may have to wait until the other brokers have contacted the controller.
                if self.phase == Phase::Starting && !self.is_only_node() {
                    self.api.serve_controllers();
                }
            }
            QuorumEvent::Resigned => {
                let controller = &mut self.rooms.controller;
                controller.deactivate(&self.rooms.image, cx.mutants);
                self.api.on_resigned(cx);
                self.ask_again_for_in_sync(cx);
                self.tell_directories_again();
            }
            QuorumEvent::Anew => self.fresh = Some(Image::default()),
            QuorumEvent::Whole => self.take_fresh_image(cx),
            QuorumEvent::Loaded {
                last,
                epoch,
                records,
            } => {
                if let Some(fresh) = &mut self.fresh {
                    self.replayed += records.len();
                    let mut unused = Delta::default();
                    let read = fresh.replay(last, epoch, records, &mut unused, cx.mutants);
                    if let Err(error) = read {
                        self.halt(cx, unreadable(&error));
                    }
                    return;
                }
                let controller = &mut self.rooms.controller;
                let replayed = controller.replay(last, epoch, records.clone(), cx.mutants);
                if let Err(error) = replayed {
                    return self.halt(cx, unreadable(&error));
                }
                self.replay(cx, last, epoch, records);
            }
            QuorumEvent::Committed {
                last,
                epoch,
                records,
            } => self.replay(cx, last, epoch, records),
            QuorumEvent::Fatal(message) => self.halt(cx, Halt::Fatal(message)),
        }
    }

    /// Brings records into the image, and what they change to the partitions.
    fn replay(
        &mut self,
        cx: &mut Cx,
        last: Offset,
        epoch: LeaderEpoch,
        records: Vec<MetadataRecord>,
    ) {
        self.replayed += records.len();
        let mut delta = Delta::default();
        let image = &mut self.rooms.image;
        if let Err(error) = image.replay(last, epoch, records, &mut delta, cx.mutants) {
            return self.halt(cx, unreadable(&error));
        }
        self.on_changed(cx, delta);
    }

    /// A snapshot takes the place of the image: this node was far behind.
    fn take_fresh_image(&mut self, cx: &mut Cx) {
        let Some(fresh) = self.fresh.take() else {
            return;
        };
        let delta = Delta::between(&self.rooms.image, &fresh);
        self.rooms.image = fresh;
        let controller = &mut self.rooms.controller;
        controller.deactivate(&self.rooms.image, cx.mutants);
        self.on_changed(cx, delta);
    }

    /// The image has changed.
    fn on_changed(&mut self, cx: &mut Cx, delta: Delta) {
        if delta.configures_brokers() {
            self.api.reconfigure(&mut self.rooms, cx);
        }
        if !self.is_broker() {
            return;
        }
        self.stop_if_replaced(cx);
        self.tell_groups(cx, &delta);
        let brokers = self.rooms.image.brokers.values();
        if brokers.filter(|own| own.in_controlled_shutdown).count() > 0 {
            self.life.hurry(cx.now.mono);
        }
        let Rooms { node, image, .. } = &self.rooms;
        self.followers.guard.note(*node, image, &delta);
        self.replicas.note(&self.rooms.image, delta);
        self.compare_logs();
    }

    /// Tells the coordinators of groups which topics have changed.
    fn tell_groups(&mut self, cx: &mut Cx, delta: &Delta) {
        let topics = &self.rooms.image.topics;
        let single = delta.partitions_created.iter().map(|(id, _)| id);
        let in_runs = delta.runs.iter().map(|(id, _)| id);
        let changed: BTreeSet<&Uuid> = single.chain(in_runs).collect();
        let changed = changed.into_iter().filter(|id| {
            delta.topics_created.contains(*id) || !cx.mutants.has(Mutant::HideNewPartitions)
        });
        let changed = changed.filter_map(|id| topics.by_id(*id));
        let changed: Vec<Str> = changed.map(|topic| topic.name.clone()).collect();
        let removed = delta.topics_removed.iter();
        let removed: Vec<Str> = removed.map(|topic| topic.name.clone()).collect();
        if !changed.is_empty() || !removed.is_empty() {
            let (groups, mut world) = self.rooms.coordinate();
            groups.on_topics(cx, &mut world, &changed, &removed);
        }
    }

    /// Writes the next piece of the image down, if the metadata log has grown enough since it last was.
    fn write_snapshot(&mut self, cx: &mut Cx) {
        let Rooms {
            quorum,
            image,
            store,
            ..
        } = &mut self.rooms;
        if self.listing.is_none() {
            if !quorum.is_snapshot_due(cx.now.mono)
                || (image.in_transaction() && !cx.mutants.has(Mutant::SnapshotInTransaction))
            {
                return;
            }
            let (end, next) = (image.offset.next(), quorum.next_offset());
            let id = SnapshotId {
                end: cx.mutants.instead(Mutant::NameSnapshotTooFar, end, || next),
                epoch: image.epoch,
            };
            self.listing = quorum.begin_snapshot(cx, id).then(Listing::default);
        }
        let Some(listing) = &mut self.listing else {
            return;
        };
        let mut records = image.list(listing, checkpoint::BATCH_RECORDS);
        records.retain(|(record, _)| {
            !matches!(record, MetadataRecord::ProducerIds(_))
                || !cx.mutants.has(Mutant::LeaveProducerIdsOut)
        });
        quorum.add_to_snapshot(&records);
        if *listing == Listing::Done {
            quorum.finish_snapshot(cx, store);
            self.listing = None;
        }
        // What was committed meanwhile goes into the image now.
        self.more = true;
    }

    /// Once the image holds the registration of this life, it holds everything that was committed in earlier ones: a log that no topic has is left over.
    /// Before that its topic may still come, or a removal be undone.
    fn compare_logs(&mut self) {
        if self.logs_found && !self.compared && self.life.entry(&self.rooms.image).is_some() {
            self.compared = true;
            self.replicas.found(&self.rooms.store);
        }
    }

    fn assign_partitions(&mut self, cx: &mut Cx) {
        let Node { rooms, api, .. } = self;
        let Rooms {
            config,
            store,
            image,
            partitions,
            ..
        } = rooms;
        let released = self.replicas.go_on(cx, config, store, image, partitions);
        rooms.groups.note();
        for (log, given_up) in released {
            api.on_lost_partition(rooms, cx, log, given_up);
        }
    }

    /// The next piece of what the controller writes about controllers and brokers, or of this broker's own life: true if there may be more.
    fn live(&mut self, cx: &mut Cx) -> bool {
        let rooms = &mut self.rooms;
        if rooms.controller.is_active() {
            let next = rooms.quorum.next_offset();
            match rooms.controller.go_on(next, cx.mutants) {
                Ok(Some(records)) => {
                    rooms.append_metadata(cx, &records);
                    return true;
                }
                Ok(None) => self.api.on_controller_settled(rooms, cx),
                Err(message) => {
                    self.halt(cx, Halt::Fatal(message));
                    return false;
                }
            }
        }
        if self.is_broker() {
            return self.speak(cx) || self.serve_if_ready(cx);
        }
        let is_current = self.rooms.controller.is_active() || self.rooms.quorum.is_caught_up();
        if self.phase == Phase::Starting && is_current {
            self.phase = Phase::Ready;
            cx.out.event(Event::Ready { partitions: 0 });
            self.api.serve();
        }
        false
    }

    /// Serves clients once this broker may lead, and everything that follows from that is committed.
    fn serve_if_ready(&mut self, cx: &mut Cx) -> bool {
        let rooms = &self.rooms;
        let entry = self.life.entry(&rooms.image);
        let may_lead = entry.is_some_and(|broker| !broker.fenced);
        let committed = rooms.controller.image().offset <= rooms.image.offset;
        if self.phase == Phase::Starting && may_lead && committed && self.replicas.is_settled() {
            self.phase = Phase::Ready;
            let partitions = rooms.partitions.len() as u64;
            cx.out.event(Event::Ready { partitions });
            const MINIMUM: &str = "min.insync.replicas";
            let (own, cluster) = (rooms.file.int(MINIMUM), rooms.config.int(MINIMUM));
            if own > cluster {
                let message = format!(
                    "{MINIMUM}={own} has no effect: the cluster's metadata sets {cluster}. To change that, run kafka-configs.sh --bootstrap-server HOST:PORT --alter --entity-type brokers --entity-default --add-config {MINIMUM}={own}"
                );
                note(cx, Level::Warn, message);
            }
            let quotas = rooms.image.quotas.len();
            if quotas > 0 {
                let message = format!(
                    "the metadata sets {quotas} client quotas, and this release enforces none: clients produce and fetch as fast as they can"
                );
                let level = Level::Warn;
                cx.out.event(Event::Note { level, message });
            }
            self.api.serve();
        }
        false
    }

    /// A partition's log can be used no more.
    fn offline(&mut self, cx: &mut Cx, log: LogId) {
        self.replicas
            .open(cx, &mut self.rooms.store, &mut self.rooms.partitions, log);
        let Some(partition) = self.rooms.partitions.of_mut(log) else {
            return;
        };
        let given_up = partition.give_up();
        self.places.note(log);
        self.rooms.groups.note();
        self.api
            .on_lost_partition(&mut self.rooms, cx, log, given_up);
    }

    /// The next piece of a large creation: true if there was one.
    fn create_further(&mut self, cx: &mut Cx) -> bool {
        let rooms = &mut self.rooms;
        let Some(records) = rooms.controller.go_on_creating() else {
            return false;
        };
        let last = rooms.append_metadata(cx, &records);
        if !rooms.controller.is_creating() {
            cx.out.mark(Mark::LargeCreation);
            self.api.on_created(rooms, cx, last);
        }
        true
    }

    /// The next piece of what failed directories change in the metadata: true if there may be more.
    fn retire_directories(&mut self, cx: &mut Cx) -> bool {
        let rooms = &mut self.rooms;
        let Some(records) = rooms.controller.go_on_with_directories() else {
            return false;
        };
        rooms.append_metadata(cx, &records);
        true
    }

    fn halt(&mut self, cx: &mut Cx, halt: Halt) {
        self.phase = Phase::Halted;
        cx.out.push(Effect::Halt { halt });
    }

    /// When and why the node wants [`Input::Wakeup`], if nothing else happens before.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        if self.phase == Phase::Halted {
            return None;
        }
        if self.more {
            return Some((Instant(0), Wake::Continue));
        }
        let rooms = [
            self.rooms.store.next_wakeup(),
            self.rooms.quorum.next_wakeup(),
            self.api.next_wakeup(),
            self.rooms.groups.next_wakeup(),
            self.life_wakeup(),
            self.replication_wakeup(),
            self.handover.map(shutdown::Handover::next_wakeup),
        ];
        rooms.into_iter().flatten().min()
    }

    /// A lone node needs no sign of life, of itself or of others.
    fn life_wakeup(&self) -> Option<(Instant, Wake)> {
        if self.is_only_node() {
            return None;
        }
        let expiry = self.rooms.controller.next_expiry();
        let expiry = expiry.map(|at| (at, Wake::Broker));
        let life = self.life.next_wakeup(self.knows_controller());
        expiry.into_iter().chain(life).min()
    }

    /// Does `process.roles` have `broker`?
    #[must_use]
    pub fn is_broker(&self) -> bool {
        self.rooms.file.roles().broker
    }

    /// Is this node the only controller and the only registered broker?
    fn is_only_node(&self) -> bool {
        let mut brokers = self.rooms.controller.image().brokers.keys();
        self.rooms.file.is_standalone() && brokers.all(|id| *id == self.rooms.node.0)
    }

    /// Is there somebody to whom this broker can speak?
    fn knows_controller(&self) -> bool {
        let other = self
            .rooms
            .quorum
            .leader()
            .filter(|leader| *leader != self.rooms.node);
        self.rooms.controller.is_active() || other.is_some()
    }

    /// What committed metadata says.
    #[must_use]
    pub fn image(&self) -> &Image {
        &self.rooms.image
    }

    /// Has a metadata transaction been begun that is not ended, committed or not?
    #[must_use]
    pub fn in_transaction(&self) -> bool {
        self.rooms.controller.image().in_transaction()
    }

    /// The metadata quorum as this node sees it.
    #[must_use]
    pub fn quorum(&self) -> &Quorum {
        &self.rooms.quorum
    }

    /// The logs.
    #[must_use]
    pub fn store(&self) -> &LogStore {
        &self.rooms.store
    }

    /// The coordinators of groups.
    #[must_use]
    pub fn groups(&self) -> &Coordinator<Groups> {
        &self.rooms.groups
    }

    /// The trace of the group coordinator, for the simulator.
    pub fn group_trace(&mut self) -> &mut crate::coordinator::Trace<Groups> {
        self.rooms.groups.trace()
    }

    /// The configuration in effect, including dynamic changes.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.rooms.config
    }

    /// The partitions, with their high watermarks.
    #[must_use]
    pub fn partitions(&self) -> &Partitions {
        &self.rooms.partitions
    }

    /// Does the node serve clients?
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.phase == Phase::Ready
    }

    /// Asserts the invariants of every room. Costs as much as the node is large.
    ///
    /// # Panics
    /// If one is broken: a mistake of ours.
    pub fn check(&self) {
        self.api.check();
        self.rooms.groups.check(&self.rooms.store);
        self.rooms.store.check();
        self.rooms.quorum.check();
        for partition in self.rooms.partitions.iter() {
            if let Some(view) = self.rooms.store.view(partition.log) {
                partition.check(view.start, view.end);
            }
        }
        let ahead = self.rooms.controller.image().offset;
        assert!(
            self.rooms.image.offset <= ahead || ahead == Offset(-1),
            "the image is ahead of the controller"
        );
    }
}

fn unreadable(error: &ReplayError) -> Halt {
    Halt::Fatal(format!("the metadata log cannot be replayed: {error}"))
}

fn note(cx: &mut Cx, level: Level, message: String) {
    cx.out.event(Event::Note { level, message });
}

#[cfg(test)]
mod tests;
