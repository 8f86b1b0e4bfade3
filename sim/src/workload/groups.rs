//! The groups of a seed: one of each protocol, and how their coordinator is configured.

use std::collections::BTreeMap;

use super::{Draw, profile};
use crate::check::{Checker, GroupNo, GroupRules, TopicNo};
use crate::client::group::assignor::Strategy;
use crate::client::group::fuzzer::{self, GroupFuzzer};
use crate::client::group::{GroupConsumer, Protocol, Settings};
use crate::client::{Client, MILLISECOND, Profile, SECOND};

/// One group begins with each protocol.
const GROUPS: GroupNo = 2;

/// What the members of a classic group may offer. They must have one in common: it is the group's.
const STRATEGIES: [&[Strategy]; 4] = [
    &[Strategy::Range],
    &[Strategy::RoundRobin],
    &[Strategy::RoundRobin, Strategy::Range],
    &[Strategy::Cooperative],
];

/// The members of every group of the seed. `properties` get those of the coordinator.
pub(super) fn members(
    draw: &mut Draw<'_>,
    checker: &mut Checker,
    properties: &mut BTreeMap<String, String>,
    topics: &[TopicNo],
    nodes: usize,
) -> Vec<Client> {
    let session_ms = draw.pick(&[2000, 4000, 6000], 300);
    configure(draw, properties, session_ms);
    // By the clock of the next coordinator, which may be ten minutes ahead, everything would be old.
    let expires = draw.below(4, 303) == 0 && nodes == 1;
    let mut members = Vec::new();
    let (mut any_mixed, mut any_cooperative) = (false, false);
    for group in 0..GROUPS + u32::from(expires) {
        let what = 310 + u64::from(group);
        // Some groups move from one protocol to the other and back, a member at a time.
        let classic = Protocol::Classic(draw.pick(&STRATEGIES, what).to_vec());
        let protocols = match (group, draw.below(4, what)) {
            (0, 0) => vec![classic, Protocol::Modern],
            (1, 0) => vec![Protocol::Modern, classic],
            (1, _) => vec![Protocol::Modern],
            (_, _) => vec![classic],
        };
        let rules = GroupRules {
            expires,
            is_modern: protocols.contains(&Protocol::Modern),
            is_mixed: protocols.len() > 1,
        };
        checker.group_rules(group, rules);
        any_mixed |= rules.is_mixed;
        any_cooperative |= protocols.contains(&Protocol::Classic(vec![Strategy::Cooperative]));
        // Each group reads a part of the topics: what it costs is for reading.
        let topic = topics[usize::try_from(draw.below(topics.len() as u64, what)).unwrap_or(0)];
        // Where offsets expire, a group of one member is empty whenever that leaves.
        let count = match group {
            0..GROUPS => 2 + draw.below(2, what),
            _ => 1,
        };
        for _ in 0..count {
            let number = u32::try_from(members.len()).unwrap_or(0);
            let mut settings = settings(draw, number, group, &protocols, session_ms);
            settings.topics = vec![topic];
            if group == GROUPS {
                settings.stay = 5 * SECOND;
            }
            let profile = profile_for(draw, number, &settings);
            let member = GroupConsumer::new(settings, profile, number);
            members.push(Client::Member(Box::new(member)));
        }
    }
    // An idle timeout also closes a connection that waits for JoinGroup (Kafka's `Selector.maybeCloseOldestConnection`). Each retry
    // then adds a member, and the abandoned ones can keep a small group full for ever.
    let closes_idle = properties.contains_key("connections.max.idle.ms");
    let mut set = |name: &str, value: &str| properties.insert(name.to_owned(), value.to_owned());
    // Fuzzers commit offsets with a short retention of their own.
    let expiry_interval = if expires {
        "500"
    } else {
        draw.pick(&["1500", "600000"], 304)
    };
    set("offsets.retention.check.interval.ms", expiry_interval);
    if expires {
        set("offsets.retention.minutes", "1");
    }
    if !any_mixed {
        let policies = [
            "bidirectional",
            "bidirectional",
            "upgrade",
            "downgrade",
            "disabled",
        ];
        set("group.consumer.migration.policy", draw.pick(&policies, 305));
    }
    // A full group evicts the last member to join again, and a cooperative one would still own its partitions.
    if !any_cooperative && draw.below(3, 306) == 0 && !closes_idle {
        set("group.max.size", "3");
        set("group.consumer.max.size", "3");
    }
    members.extend(fuzzers(draw));
    members
}

/// Some seeds have none, because their steady writes could hide a coordinator that stalls when it is idle.
fn fuzzers(draw: &mut Draw<'_>) -> Vec<Client> {
    // The admin deletes and recreates the last of these topics.
    let subscriptions: [&[TopicNo]; 3] = [&[0, 1, 2, super::LASTING], &[0, 1], &[super::LASTING]];
    let settings = fuzzer::Settings {
        classic_share: draw.pick(&[0, 0, 2, 3, 4, 4], 350),
        topics: draw.pick(&subscriptions, 351).to_vec(),
        rarity: draw.pick(&[5, 10, 20], 352),
    };
    let fuzzers = (0..draw.pick(&[0, 2, 3, 4, 5], 353)).map(|index| {
        let fuzzer = GroupFuzzer::new(settings.clone(), profile(draw, 360 + index));
        Client::GroupFuzzer(Box::new(fuzzer))
    });
    fuzzers.collect()
}

fn configure(draw: &mut Draw<'_>, properties: &mut BTreeMap<String, String>, session_ms: i32) {
    let mut set = |name: &str, value: &str| properties.insert(name.to_owned(), value.to_owned());
    set("offsets.topic.num.partitions", draw.pick(&["1", "3"], 301));
    let delay = draw.pick(&["0", "300", "3000"], 302);
    set("group.initial.rebalance.delay.ms", delay);
    set(
        "offsets.commit.timeout.ms",
        draw.pick(&["1000", "5000"], 307),
    );
    set(
        "offset.metadata.max.bytes",
        &fuzzer::METADATA_MAX_BYTES.to_string(),
    );
    set(
        "group.consumer.assignment.interval.ms",
        draw.pick(&["0", "1000"], 308),
    );
    set(
        "group.consumer.assignors",
        draw.pick(&["uniform,range", "uniform,range", "range,uniform"], 309),
    );
    set("group.min.session.timeout.ms", "1000");
    set("group.consumer.min.session.timeout.ms", "1000");
    set("group.consumer.min.heartbeat.interval.ms", "100");
    set("group.consumer.heartbeat.interval.ms", "500");
    let session = session_ms.to_string();
    set("group.consumer.session.timeout.ms", &session);
}

fn settings(
    draw: &mut Draw<'_>,
    number: u32,
    group: GroupNo,
    protocols: &[Protocol],
    session_ms: i32,
) -> Settings {
    let what = 320 + u64::from(number);
    let is_static = draw.below(3, what) == 0;
    Settings {
        group,
        topics: Vec::new(),
        protocols: protocols.to_vec(),
        instance: is_static.then(|| format!("instance-{number}")),
        session_timeout_ms: session_ms,
        rebalance_timeout_ms: draw.pick(&[3000, 6000], what),
        heartbeat_interval: draw.pick(&[500, 1000, 1000], what) * MILLISECOND,
        poll_interval: draw.pick(&[300, 1000, 2000], what) * MILLISECOND,
        commit_interval: draw.pick(&[500, 2000, 5000], what) * MILLISECOND,
        commits_last: draw.below(3, what) > 0,
        metadata_age: draw.pick(&[3, 15, 300], what) * SECOND,
        stay: draw.pick(&[0, 5, 20], what) * SECOND,
    }
}

/// Member epochs come with late versions (KIP-848), and only the last one of JoinGroup tells a static leader that comes back that it leads
/// (KIP-814): before, nobody notices new partitions.
fn profile_for(draw: &mut Draw<'_>, number: u32, settings: &Settings) -> Profile {
    let mut profile = profile(draw, 320 + u64::from(number));
    if settings.instance.is_some() {
        profile.age = 0;
    } else if settings.protocols.contains(&Protocol::Modern) {
        profile.age = profile.age.min(1);
    }
    profile
}
