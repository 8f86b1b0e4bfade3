//! Runs each command that gives a verdict with each right missing, and with each optional request
//! unserved. It must be right, or say what it lacks.

use std::thread;

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cli::{Cli, Outcome};
use trialog_tests::transactional::Transactional;
use trialog_tests::wait::{Wait, until};
use trialog_wire::wire::{ApiKey, ErrorCode};

use super::proxy::{Imitation, Proxy};
use super::secured::{USERS, User, create_lagging, create_on, start_cluster, words};

/// So many cases run at once. The commands mostly wait.
const THREADS: usize = 4;

/// A command, and its exit code and a part of its output if it sees everything.
const VERDICTS: [(&str, i32, &str); 13] = [
    ("status", 1, "1 under-replicated"),
    ("cluster wait 2 --timeout 500ms", 1, "out of sync in 1 of"),
    ("cluster drain 1 --dry-run", 0, "secret-small-0"),
    ("cluster rebalance -r 3 --dry-run", 0, "secret-small-0"),
    ("cluster elect --dry-run", 0, "secret-lagging"),
    // It names five replicas, and both internal topics may be on this broker.
    ("cluster unregister 1", 1, "secret-lagging-0"),
    (
        "cluster check",
        1,
        "out of sync (1 partition): secret-lagging-0",
    ),
    ("sim risk --incident broker-dies", 0, "secret-small"),
    ("transaction list", 0, "secret-writer"),
    (
        "backup run --once --topics open|secret-small BACKUP",
        0,
        "2 topics, 2 partitions, 2 groups",
    ),
    ("mirror status -b TARGET", 0, "secret-small caught up"),
    ("mirror verify -b TARGET", 0, "3 partitions"),
    (
        "mirror promote busy --quiet-for 10ms -b TARGET",
        1,
        "has an open transaction",
    ),
];

/// What a user is denied, and the name of that right in a message.
const DENIALS: [(&str, &str); 8] = [
    ("--cluster --operation describe", "describe"),
    ("--cluster --operation describe-configs", "describeconfigs"),
    ("--topic secret --prefixed --operation describe", "describe"),
    ("--topic __ --prefixed --operation describe", "describe"),
    ("--topic * --operation describe-configs", "describeconfigs"),
    ("--topic * --operation read", "read"),
    ("--group secret --prefixed --operation describe", "describe"),
    ("--transactional-id * --operation describe", "describe"),
];
const HIDDEN_TOPICS: usize = 2;

const OPTIONAL_APIS: [ApiKey; 11] = [
    ApiKey::DescribeAcls,
    ApiKey::DescribeCluster,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeGroups,
    ApiKey::DescribeLogDirs,
    ApiKey::DescribeProducers,
    ApiKey::DescribeQuorum,
    ApiKey::DescribeTopicPartitions,
    ApiKey::DescribeTransactions,
    ApiKey::ListPartitionReassignments,
    ApiKey::ListTransactions,
];

#[derive(Debug)]
struct Case {
    user: &'static str,
    /// The right that the user lacks.
    right: Option<&'static str>,
    imitation: Imitation,
}

#[test]
fn each_verdict_is_right_or_says_what_it_lacks() {
    let (cluster, brokers) = start_cluster();
    let admin = cluster.cli();
    let target = Setup::temporary(Kind::Trialog).format_and_start();
    grant(&admin);
    let _producer = fill(&admin, &cluster.bootstraps()[0], &target.cli());
    let cases = cases();
    thread::scope(|scope| {
        for first in 0..THREADS {
            let (cases, brokers, target) = (&cases, &brokers, target.bootstrap());
            scope.spawn(move || {
                for case in cases.iter().skip(first).step_by(THREADS) {
                    case.run(brokers, &target);
                }
            });
        }
    });
}

/// Each user may do everything but what its entry of [`DENIALS`] names. The last one has none.
fn grant(admin: &Cli) {
    let everything = "--cluster --topic * --group * --transactional-id * --operation all";
    admin.text(&format!("acl add --principal User:* {everything}"));
    for (user, (denial, _)) in USERS.iter().zip(DENIALS) {
        admin.text(&format!("acl add --principal {user} --deny {denial}"));
    }
}

/// Creates what the verdicts are about. Returns the producer of the open transaction.
fn fill(admin: &Cli, first_broker: &str, target: &Cli) -> Transactional {
    for topic in ["open", "secret-small", "busy"] {
        create_on(admin, topic, 1);
        admin.pipe(&format!("produce {topic}"), "record\n");
    }
    for group in ["billing", "secret-readers"] {
        admin.text(&format!("consume open --group {group} --count 1"));
    }
    let mut producer = Transactional::connect(first_broker, "secret-writer", "busy");
    producer.timeout_ms = 900_000;
    assert_eq!(producer.init(5, false), ErrorCode::NONE);
    assert_eq!(producer.produce(12, 0, 0, "open"), ErrorCode::NONE);
    let from = format!("--from {}", admin.0);
    let _mirror = target.spawn(&format!(
        "mirror run {from} --topics open|secret-small|busy"
    ));
    create_lagging(admin, "secret-lagging");
    until("the mirror has caught up", || {
        let mut status = target.spawn(&format!("mirror status {from}"));
        status.wait() == 0 && status.stdout().matches("caught up").count() == 3
    });
    producer
}

fn cases() -> Vec<Case> {
    let denied = |index: usize, imitation| Case {
        user: USERS[index],
        right: Some(DENIALS[index].1),
        imitation,
    };
    let allowed = |unserved| Case {
        user: USERS[DENIALS.len()],
        right: None,
        imitation: Imitation {
            unserved,
            ..Imitation::default()
        },
    };
    let without_evidence = Imitation {
        unserved: vec![ApiKey::DescribeLogDirs],
        ..Imitation::release_0_8()
    };
    let mut cases = vec![
        allowed(Vec::new()),
        denied(HIDDEN_TOPICS, Imitation::release_0_8()),
        denied(HIDDEN_TOPICS, without_evidence),
    ];
    cases.extend((0..DENIALS.len()).map(|index| denied(index, Imitation::default())));
    cases.extend(OPTIONAL_APIS.map(|api| allowed(vec![api])));
    cases
}

impl Case {
    fn run(&self, brokers: &[String], target: &str) {
        let proxy = Proxy::start(brokers, self.imitation.clone());
        let user = User::new(self.user, &proxy.addresses);
        for (command, code, truth) in VERDICTS {
            // A request can time out on a busy machine. No repetition makes a blind command see.
            Wait::SLOW.until_ok(&format!("{command} is honest in {self:?}"), || {
                let backup = tempfile::tempdir().expect("a directory");
                let path = backup.path().to_str().expect("text");
                let outcome = user.run(&command.replace("TARGET", target).replace("BACKUP", path));
                let text = words(&outcome);
                assert!(!text.contains("hanging transaction of"), "{self:?}: {text}");
                assert!(!text.contains("no majority"), "{self:?}: {text}");
                let is_right = outcome.code == code && text.contains(truth);
                if is_right || self.is_named_by(command, &outcome) {
                    Ok(())
                } else {
                    Err(outcome)
                }
            });
        }
        assert_eq!(proxy.unexpected(), [], "{self:?}");
    }

    /// Whether the command has failed, and has named what this case takes away. A list only warns.
    fn is_named_by(&self, command: &str, outcome: &Outcome) -> bool {
        let text = words(outcome);
        let folded = text.to_lowercase().replace('-', "");
        let blames_acls = folded.contains("acl") || folded.contains("may not");
        let names_right = self
            .right
            .is_some_and(|right| blames_acls && folded.contains(right));
        let names_api = self.imitation.unserved.iter().any(|api| {
            text.contains(&format!("does not serve {}", api.name()))
                || (*api == ApiKey::DescribeConfigs && text.contains("cannot judge this software"))
        });
        (names_right || names_api) && (outcome.code != 0 || command == "transaction list")
    }
}
