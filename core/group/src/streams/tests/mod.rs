//! Streams groups, driven through their requests. A task is written `1_0`, and `1_0s` as a standby.

mod assignor;
mod members;
mod offsets;
mod topologies;

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_wire::streams_group_heartbeat_request::{
    Endpoint, KeyValue, Subtopology, TaskIds, TopicInfo, Topology,
};
use trialog_wire::{ErrorCode, Str, StreamsGroupHeartbeatRequest};

use super::task::{Role, Task, from_lists, to_lists};
use super::{HeartbeatResult, StatusCode};
use crate::testing::Bench;
use crate::{Request, Response};

type Name = &'static str;

const GROUP: Name = "app";
const TOPICS: [(Name, i32); 3] = [("lines", 2), ("words", 2), ("counts", 2)];
const STANDBY: (Name, Name) = ("group.streams.num.standby.replicas", "1");

fn subtopology(
    id: Name,
    sources: &[Name],
    reads: &[Name],
    writes: &[Name],
    changelogs: &[Name],
) -> Subtopology {
    let names = |names: &[Name]| Vec::from_iter(names.iter().copied().map(Str::from));
    let internal = |name| TopicInfo {
        name,
        topic_configs: vec![pair("segment.ms", "9"), pair("retention.ms", "-1")],
        ..Default::default()
    };
    Subtopology {
        subtopology_id: id.into(),
        source_topics: names(sources),
        repartition_source_topics: names(reads).into_iter().map(internal).collect(),
        repartition_sink_topics: names(writes),
        state_changelog_topics: names(changelogs).into_iter().map(internal).collect(),
        ..Default::default()
    }
}

fn pair(key: Name, value: Name) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: value.into(),
        ..Default::default()
    }
}

/// A coordinator, and the members of a word count. A member's process is the first letter of its id.
struct Application {
    bench: Bench,
    topology: Topology,
    members: BTreeMap<Name, Thread>,
}

/// What a member has received.
#[derive(Clone, Default)]
struct Thread {
    epoch: i32,
    endpoint_epoch: i32,
    tasks: Vec<Task>,
}

impl Application {
    fn new(properties: &[(Name, Name)], topics: &[(Name, i32)]) -> Application {
        let mut all = BTreeMap::from([
            ("group.streams.initial.rebalance.delay.ms", "0"),
            ("group.streams.assignment.interval.ms", "0"),
        ]);
        all.extend(properties.iter().copied());
        let mut bench = Bench::new(&Vec::from_iter(all), topics);
        bench.image.features.insert("streams.version".into(), 1);
        bench.restart();
        let subtopologies = vec![
            subtopology("0", &["lines"], &[], &["words"], &[]),
            subtopology("1", &[], &["words"], &[], &["counts"]),
        ];
        Application {
            bench,
            topology: Topology {
                epoch: 1,
                subtopologies,
                ..Default::default()
            },
            members: BTreeMap::new(),
        }
    }

    /// The member's next heartbeat, or its join.
    fn request(&self, id: Name) -> StreamsGroupHeartbeatRequest {
        let thread = self.members.get(id).cloned().unwrap_or_default();
        let [active_tasks, standby_tasks, warmup_tasks] =
            to_lists(thread.tasks.iter(), |subtopology_id, partitions| TaskIds {
                subtopology_id,
                partitions,
                ..Default::default()
            })
            .map(Some);
        StreamsGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: id.into(),
            member_epoch: thread.epoch,
            endpoint_information_epoch: thread.endpoint_epoch,
            rebalance_timeout_ms: 10_000,
            topology: (thread.epoch == 0).then(|| self.topology.clone()),
            process_id: Some(id[..1].into()),
            user_endpoint: Some(Endpoint {
                host: id[..1].into(),
                ..Default::default()
            }),
            active_tasks,
            standby_tasks,
            warmup_tasks,
            ..Default::default()
        }
    }

    /// Sends a request whose response the member does not get.
    fn send(&mut self, request: StreamsGroupHeartbeatRequest) -> HeartbeatResult {
        let response = self.bench.call(
            "client",
            1,
            Request::StreamsGroupHeartbeat(Box::new(request)),
        );
        trialog_machine::Machine::check(&self.bench.groups);
        let Response::StreamsGroupHeartbeat(result) = response else {
            panic!("{response:?}")
        };
        *result
    }

    fn beat_with(
        &mut self,
        id: Name,
        change: impl FnOnce(&mut StreamsGroupHeartbeatRequest),
    ) -> HeartbeatResult {
        let mut request = self.request(id);
        change(&mut request);
        let result = self.send(request);
        let response = &result.response;
        if response.member_epoch <= 0 {
            self.members.remove(id);
            return result;
        }
        let thread = self.members.entry(id).or_default();
        (thread.epoch, thread.endpoint_epoch) =
            (response.member_epoch, response.endpoint_information_epoch);
        if let (Some(active), Some(standby)) = (&response.active_tasks, &response.standby_tasks) {
            thread.tasks = from_lists([active, standby, &[]], |tasks| {
                (&tasks.subtopology_id, &tasks.partitions)
            });
        }
        result
    }

    /// Returns the member's tasks afterwards.
    fn beat(&mut self, id: Name) -> String {
        assert_eq!(self.error(id, |_| {}), ErrorCode::NONE);
        let name = |task: &Task| {
            format!(
                "{}_{}{}",
                task.id.0,
                task.id.1,
                if task.role == Role::Active { "" } else { "s" }
            )
        };
        Vec::from_iter(self.members[id].tasks.iter().map(name)).join(" ")
    }

    fn error(
        &mut self,
        id: Name,
        change: impl FnOnce(&mut StreamsGroupHeartbeatRequest),
    ) -> ErrorCode {
        self.beat_with(id, change).response.error_code
    }

    fn statuses(&mut self, id: Name) -> Vec<i8> {
        let response = self.beat_with(id, |_| {}).response;
        assert_eq!(response.error_code, ErrorCode::NONE);
        response
            .status
            .iter()
            .flatten()
            .map(|status| status.status_code)
            .collect()
    }

    fn leave(&mut self, id: Name) {
        assert_eq!(
            self.error(id, |request| request.member_epoch = -1),
            ErrorCode::NONE
        );
    }

    /// Sends heartbeats until the group is stable, and returns the tasks of each member.
    fn settle<const N: usize>(&mut self, ids: [Name; N]) -> [String; N] {
        let tasks = [(); 5].map(|()| ids.map(|id| self.beat(id)));
        assert_eq!(self.state(), "Stable");
        tasks[4].clone()
    }

    fn state(&self) -> &'static str {
        self.bench
            .groups
            .streams_group(GROUP)
            .expect("a streams group")
            .state()
    }

    fn pass(&mut self, seconds: u64) {
        self.bench.pass(Duration::from_secs(seconds));
    }
}
