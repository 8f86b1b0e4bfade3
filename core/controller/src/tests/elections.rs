//! Preferred and unclean elections, on request or by configuration.

use trialog_wire::ElectLeadersRequest;
use trialog_wire::elect_leaders_request::TopicPartitions;

use super::*;
use crate::instrumentation::Mutant;

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

impl World {
    /// Requests an election for partition 0 of `t`.
    fn elect(&mut self, election_type: i8) -> ErrorCode {
        let named = TopicPartitions {
            topic: "t".into(),
            partitions: vec![0],
            ..Default::default()
        };
        let results = self.elect_all(election_type, Some(vec![named]));
        results[0].2
    }

    fn elect_all(
        &mut self,
        election_type: i8,
        topic_partitions: Option<Vec<TopicPartitions>>,
    ) -> Vec<(String, i32, ErrorCode)> {
        let request = ElectLeadersRequest {
            election_type,
            topic_partitions,
            timeout_ms: 1000,
            ..Default::default()
        };
        let outcome = self.controller.elect_leaders(&request);
        self.append(outcome.records);
        self.check();
        let topics = outcome.response.replica_election_results.into_iter();
        let partitions = topics.flat_map(|topic| {
            let name = topic.topic.to_string();
            let partitions = topic.partition_result.into_iter();
            partitions.map(move |result| (name.clone(), result.partition_id, result.error_code))
        });
        partitions.collect()
    }

    pub(super) fn allow_unclean(&mut self, allowed: &'static str) {
        let change = Change {
            name: "unclean.leader.election.enable".into(),
            operation: Operation::Set as i8,
            value: Some(allowed.into()),
        };
        let alteration = Alteration {
            resource: Resource::topic("t".into()),
            changes: vec![change],
            replaces: false,
        };
        let outcome =
            self.controller
                .alter_configs(&[&alteration], true, false, &mut Mutants::default());
        assert_eq!(outcome.response, [Ok(())]);
        self.append(outcome.records);
        self.settle();
    }

    /// Broker 3 was the only ISR member, and is fenced.
    fn without_the_last_member() -> World {
        let mut world = World::of_three(&[]);
        world.fence(&[1, 2]);
        world.join(1, 11);
        world.join(2, 12);
        world.fence(&[3]);
        assert_eq!(world.state(), (-1, vec![3]));
        world
    }
}

#[test]
fn the_preferred_leader_leads_again_when_it_is_in_sync() {
    let mut world = World::of_three(&[]);
    assert_eq!(world.elect(PREFERRED), ErrorCode::ELECTION_NOT_NEEDED);
    world.fence(&[1]);
    world.join(1, 11);
    assert_eq!(world.state(), (2, vec![2, 3]));
    assert_eq!(
        world.elect(PREFERRED),
        ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE
    );
    assert_eq!(world.alter_isr(&[1, 2, 3]), ErrorCode::NONE);
    let epoch = world.partition().leader_epoch.0;
    assert_eq!(world.elect(PREFERRED), ErrorCode::NONE);
    assert_eq!(world.state(), (1, vec![1, 2, 3]));
    assert_eq!(world.partition().leader_epoch.0, epoch + 1);
}

#[test]
fn an_operator_can_force_an_unclean_election() {
    let mut world = World::without_the_last_member();
    assert_eq!(
        world.elect(PREFERRED),
        ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE
    );
    assert_eq!(world.elect(UNCLEAN), ErrorCode::NONE);
    assert_eq!(world.state(), (1, vec![1]));
    assert_eq!(world.partition().leader_recovery_state, 1);
    assert_eq!(world.elect(UNCLEAN), ErrorCode::ELECTION_NOT_NEEDED);
    world.fence(&[1, 2]);
    assert_eq!(
        world.elect(UNCLEAN),
        ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE
    );
}

#[test]
fn a_topic_can_enable_unclean_elections() {
    let mut world = World::without_the_last_member();
    world.allow_unclean("false");
    assert_eq!(world.state().0, -1);
    world.allow_unclean("true");
    assert_eq!(world.state(), (1, vec![1]));
    world.fence(&[1]);
    assert_eq!(world.state(), (2, vec![2]), "at once");
    // An available ISR member takes precedence over an unclean election.
    assert_eq!(world.alter_isr(&[2]), ErrorCode::NONE);
    world.fence(&[2]);
    world.join(2, 22);
    assert_eq!(world.state(), (2, vec![2]));
}

#[test]
fn an_election_outside_the_isr_is_a_bug() {
    let mut world = World::without_the_last_member();
    world.controller.unfence(NodeId(1));
    let mutants = &mut Mutants::only(Mutant::ElectOutsideIsr);
    let next = world.committed.offset.next();
    while let Some(records) = world.controller.resume(next, mutants).expect("fine") {
        world.append(records);
    }
    assert_eq!((world.state(), mutants.mattered()), ((1, vec![1]), 1));
}

#[test]
fn an_election_of_all_reports_only_partitions_that_needed_one() {
    let mut world = World::of_three(&[]);
    world.assign("u", &[2, 1]);
    world.assign("v", &[3, 1]);
    world.fence(&[2, 3]);
    world.join(2, 12);
    world.assign("w", &[1, 2]);
    let results = world.elect_all(PREFERRED, None);
    let absent = ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE;
    assert_eq!(
        results,
        [("u".to_owned(), 0, absent), ("v".to_owned(), 0, absent)]
    );

    let name = |topic: &'static str, index| TopicPartitions {
        topic: topic.into(),
        partitions: vec![index],
        ..Default::default()
    };
    let results = world.elect_all(PREFERRED, Some(vec![name("t", 1), name("x", 0)]));
    let codes: Vec<ErrorCode> = results.into_iter().map(|(_, _, code)| code).collect();
    assert_eq!(codes, [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION; 2]);
    assert_eq!(world.elect(7), ErrorCode::INVALID_REQUEST);
}
