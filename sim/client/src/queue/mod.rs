//! The clients of a queue: a share group of slow, dying and zombie workers, the owner that feeds and audits it, and two clients that
//! exercise offset resets and the share coordinator.

mod idle_group;
mod owner;
mod resetter;
mod routing;
mod state_fuzzer;
mod worker;

use serde::{Deserialize, Serialize};
use trialog_sim_base::net::{ClientId, ToClient};
use trialog_sim_base::text::Nanos;
use trialog_sim_check::{Checker, ShareRules, Stream};
use trialog_wire::wire::Str;

use crate::lookup::Reply;
use crate::{Client, Cx, Line, Profile};
use routing::Link;

/// The topic `queue-<id>`, its share group `workers-<id>`, and the dead-letter topic `dlq.queue-<id>`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Queue {
    /// Its number.
    pub id: u32,
    /// The partition count of its topic.
    pub partitions: i32,
    /// The replication factor of both topics.
    pub replication_factor: i16,
    /// Both topics are tiered.
    pub tiered: bool,
    /// The group also consumes the input of this pipeline, which has markers, aborted records and compacted gaps.
    pub pipeline: Option<u32>,
    /// Whether `share.auto.offset.reset` is `earliest` instead of `latest`.
    pub from_earliest: bool,
    /// Whether `share.isolation.level` is `read_committed`.
    pub read_committed: bool,
    /// Whether the group has a dead-letter topic. The owner creates it late.
    pub dead_letters: bool,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub copies_records: bool,
    /// Its clients: one owner, at least one worker, and any others.
    pub members: Vec<Member>,
}

/// The role of a queue's client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Configures the group, writes the records, and finally reads them and their dead letters.
    Owner,
    /// A member of the share group.
    Worker,
    /// Resets, consumes and deletes the offsets of groups of its own. It leaves one of them idle,
    /// with a pending dead letter.
    Resetter,
    /// Sends the share coordinator's APIs as current, former and late brokers would.
    StateFuzzer,
}

/// A client of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// Its client id in the plan.
    pub id: ClientId,
    /// Its role.
    pub role: Role,
    /// The mean pause between two requests.
    pub interval: Nanos,
    /// A worker misbehaves in each way about once in this many opportunities; 0 for never.
    pub rarity: u64,
    /// How it connects. It chooses the version of each request itself.
    pub connection: Profile,
}

impl Queue {
    /// Whether it has the clients without which it cannot finish.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        let count = |role| {
            self.members
                .iter()
                .filter(|member| member.role == role)
                .count()
        };
        count(Role::Owner) == 1 && count(Role::Worker) > 0
    }

    /// The name of its topic.
    #[must_use]
    pub fn topic(&self) -> Str {
        format!("queue-{}", self.id).into()
    }

    /// The offset of the first record in partition 0.
    fn first_offset(&self, checker: &Checker) -> i64 {
        checker.first_offset_in(&format!("{}-0", self.topic()))
    }

    fn dead_letter_topic(&self) -> Str {
        format!("dlq.queue-{}", self.id).into()
    }

    /// The id of its group.
    #[must_use]
    pub fn group(&self) -> Str {
        format!("workers-{}", self.id).into()
    }

    fn subscription(&self) -> Vec<Str> {
        let input = self.pipeline.map(|pipeline| {
            Stream {
                pipeline,
                is_output: false,
                index: 0,
            }
            .topic()
            .into()
        });
        std::iter::once(self.topic()).chain(input).collect()
    }
}

/// What every role has.
#[derive(Clone, Debug)]
struct Common {
    queue: Queue,
    settings: Member,
    is_winding_down: bool,
}

impl Common {
    /// The pause before the next request.
    fn pause(&self, cx: &mut Cx<'_>) -> u64 {
        let pause = cx.below(2 * self.settings.interval.0, 0);
        cx.paced(pause)
    }
}

#[derive(Clone, Debug)]
enum Behaviour {
    Owner(owner::Owner),
    Worker(worker::Worker),
    Resetter(resetter::Resetter, idle_group::IdleGroup),
    StateFuzzer(state_fuzzer::StateFuzzer),
}

/// Any client of a queue.
#[derive(Clone, Debug)]
pub struct QueueClient {
    common: Common,
    /// A worker has two, and the others one.
    links: Vec<Link>,
    behaviour: Behaviour,
}

impl QueueClient {
    /// A client that has not connected yet.
    pub fn new(queue: &Queue, settings: &Member, checker: &mut Checker) -> QueueClient {
        let Queue {
            from_earliest,
            read_committed,
            dead_letters,
            copies_records,
            ..
        } = *queue;
        checker.follow_share_group(
            queue.group(),
            ShareRules {
                from_earliest,
                read_committed,
                dead_letters,
                copies_records,
            },
        );
        let lines = [Line::First, Line::Second]
            .into_iter()
            .take(if settings.role == Role::Worker { 2 } else { 1 });
        QueueClient {
            links: lines
                .map(|line| Link::new(line, settings.connection, queue))
                .collect(),
            behaviour: match settings.role {
                Role::Owner => Behaviour::Owner(Default::default()),
                Role::Worker => Behaviour::Worker(Default::default()),
                Role::Resetter => Behaviour::Resetter(Default::default(), Default::default()),
                Role::StateFuzzer => Behaviour::StateFuzzer(Default::default()),
            },
            common: Common {
                queue: queue.clone(),
                settings: settings.clone(),
                is_winding_down: false,
            },
        }
    }

    fn on_reply(&mut self, cx: &mut Cx<'_>, index: usize, reply: &Reply) {
        let (common, link) = (&self.common, &mut self.links[index]);
        let succeeded = match &mut self.behaviour {
            Behaviour::Owner(owner) => owner.on_reply(cx, common, link, reply),
            Behaviour::Worker(worker) => worker.on_reply(cx, common, link, reply),
            Behaviour::Resetter(_, idle) if idle.is_active() => idle.on_reply(cx, common, reply),
            Behaviour::Resetter(resetter, _) => resetter.on_reply(cx, common, link, reply),
            Behaviour::StateFuzzer(fuzzer) => fuzzer.on_reply(cx, common, link, reply),
        };
        if succeeded.is_none() {
            link.retry(cx);
        }
    }

    /// What the client still waits for; `None` once it is done. The owner waits on behalf of the workers.
    fn outstanding(&self) -> Option<String> {
        match &self.behaviour {
            Behaviour::Owner(owner) => owner.outstanding(&self.common.queue),
            Behaviour::Resetter(_, idle) => idle.outstanding(&self.common),
            Behaviour::Worker(_) | Behaviour::StateFuzzer(_) => None,
        }
    }
}

impl Client for QueueClient {
    fn name(&self) -> String {
        let Common {
            queue, settings, ..
        } = &self.common;
        let role = match settings.role {
            Role::Owner => "owner",
            Role::Worker => "worker",
            Role::Resetter => "resetter",
            Role::StateFuzzer => "state fuzzer",
        };
        format!("{role} {} of queue {}", settings.id, queue.id)
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, mut event: Option<ToClient>) {
        for index in 0..self.links.len() {
            let event = event.take_if(|_| index == cx.line as usize);
            for reply in self.links[index].on_event(cx, event) {
                self.on_reply(cx, index, &reply);
            }
        }
        for index in 0..self.links.len() {
            let (common, link) = (&self.common, &mut self.links[index]);
            match &mut self.behaviour {
                _ if !link.is_idle(cx.now) => {}
                Behaviour::Owner(owner) => owner.send(cx, common, link),
                Behaviour::Worker(worker) => worker.send(cx, common, &mut self.links, index),
                Behaviour::Resetter(resetter, idle) => {
                    if common.is_winding_down {
                        idle.wind_down();
                    }
                    if idle.is_active() {
                        idle.send(cx, common, link);
                    } else {
                        resetter.send(cx, common, link);
                    }
                }
                Behaviour::StateFuzzer(fuzzer) => fuzzer.send(cx, common, link),
            }
        }
    }

    fn next_wake(&self) -> u64 {
        self.links
            .iter()
            .map(Link::next_wake)
            .min()
            .unwrap_or(u64::MAX)
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.links.iter_mut().for_each(|link| link.reconnect(cx));
        match &mut self.behaviour {
            Behaviour::Worker(worker) => worker.restart(),
            Behaviour::Resetter(_, idle) if idle.is_active() => idle.on_failure(),
            Behaviour::Resetter(resetter, _) => resetter.abandon_group(),
            // They repeat their request.
            Behaviour::Owner(_) | Behaviour::StateFuzzer(_) => {}
        }
    }

    fn wind_down(&mut self, _now: u64) {
        self.common.is_winding_down = true;
    }

    fn is_done(&self, _checker: &Checker) -> bool {
        self.outstanding().is_none()
    }

    fn describe_wait(&self) -> String {
        self.outstanding().unwrap_or_default()
    }
}
