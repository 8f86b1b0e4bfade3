//! Draws consumer groups that fit the coordinator's configuration, and group fuzzers.

use trialog_base::config::Config;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::ids::{GroupNo, TopicNo};
use trialog_sim_base::text::Nanos;
use trialog_sim_client::group::fuzzer;
use trialog_sim_env::plan::document::Field;

use super::{Context, Ids, connection};
use crate::plan::PlanError;
use crate::plan::clients::{Group, GroupProtocol, Member, allows_migration};
use crate::plan::validate::{AGE_MAX, member_age_max};

/// This group starts with the consumer protocol, and the others with the classic one.
const CONSUMER_GROUP: u64 = 1;
/// This group exists in seeds whose offsets expire. Its only member leaves often.
const EXPIRING_GROUP: u64 = 2;

pub(super) fn group(
    cx: &Context<'_>,
    item: &Field<'_>,
    id: u64,
    client_ids: &mut Ids,
    topics: &[TopicNo],
    config: &Config,
) -> Result<Group, PlanError> {
    use GroupProtocol::{Consumer, CooperativeSticky, Range, RoundRobin, RoundRobinOrRange};
    let mut draws = cx.draws("group", id);
    let eager = draws.pick(&[Range, RoundRobin, RoundRobinOrRange]);
    // A full group evicts the last member to rejoin, and a cooperative one would still own its partitions.
    let classic = if draws.one_in(3) && config.group_max_size() > 100 {
        CooperativeSticky
    } else {
        eager
    };
    let has_consumer_protocol = config
        .group_coordinator_rebalance_protocols()
        .iter()
        .any(|name| name.eq_ignore_ascii_case("consumer"));
    let is_expiring = id == EXPIRING_GROUP && !cx.has_clients();
    let migrates = draws.below(8) < 3 && allows_migration(config);
    let protocols = match (id == CONSUMER_GROUP, migrates) {
        _ if is_expiring || !has_consumer_protocol => vec![classic],
        (true, true) => vec![Consumer, classic],
        (true, false) => vec![Consumer],
        (false, true) => vec![classic, Consumer],
        (false, false) => vec![classic],
    };
    let topics = if cx.has_clients() {
        topics.to_vec()
    } else {
        Vec::from_iter(draws.choose(topics).copied())
    };
    let mut group = item.over(
        Group {
            id: id as GroupNo,
            topics,
            protocols,
            members: Vec::new(),
        },
        &["members"],
    )?;
    for item in item
        .get("members")
        .items(if is_expiring { 1 } else { draws.pick(&[2, 3]) })?
    {
        let mut member = member(cx, &item, client_ids.of(&item, 20 + 5 * id), &group)?;
        if is_expiring {
            member.restart_interval = Nanos(5 * SECOND);
        }
        group.members.push(member);
    }
    Ok(group)
}

fn member(cx: &Context<'_>, item: &Field<'_>, id: u64, group: &Group) -> Result<Member, PlanError> {
    let mut draws = cx.draws("client", id);
    let is_static = item.get("static").read()?.unwrap_or(draws.one_in(3));
    let commit_intervals_ms = cx.scale.choose(&[200, 500, 1000], &[500, 2000, 5000]);
    let restart_intervals = cx.scale.choose(&[0, 2, 5], &[0, 5, 20]);
    let drawn = Member {
        id: id as usize,
        is_static,
        rebalance_timeout_ms: draws.pick(&[3000, 6000]),
        heartbeat_interval: Nanos(draws.pick(&[500, 1000, 1000]) * MILLISECOND),
        poll_interval: Nanos(draws.pick(&[300, 1000, 2000]) * MILLISECOND),
        commit_interval: Nanos(draws.pick(commit_intervals_ms) * MILLISECOND),
        commits_on_revoke: !draws.one_in(3) || cx.is_custom(),
        // A member that starts before its topic exists reads nothing until it refreshes.
        metadata_max_age: Nanos(
            draws.pick(if cx.is_custom() { &[1] } else { &[3, 15, 300] }) * SECOND,
        ),
        // In a test of the user's settings, only faults should cause redeliveries.
        restart_interval: Nanos(
            draws.pick(if cx.is_custom() {
                &[0]
            } else {
                restart_intervals
            }) * SECOND,
        ),
        connection: connection(cx, &mut draws, member_age_max(group, is_static)),
    };
    item.over(drawn, &[])
}

/// `transaction_version_max` is 0 if the seed has no transactions.
pub(super) fn fuzzer(
    cx: &Context<'_>,
    id: u64,
    topics: &[TopicNo],
    transaction_version_max: u8,
) -> fuzzer::Settings {
    // All fuzzers behave alike, so that their group can stabilize.
    let mut shared = cx.draws("fuzzer group", 0);
    let subscriptions = [
        topics,
        &topics[..topics.len().min(2)],
        &topics[topics.len().saturating_sub(1)..],
    ];
    fuzzer::Settings {
        id: id as usize,
        classic_share: shared.pick(&[0, 1, 2, 2, 3, 4]),
        topics: shared.pick(&subscriptions).to_vec(),
        rarity: shared.pick(&[5, 10, 20]),
        transaction_version: cx
            .draws("fuzzer transactions", id)
            .pick(&[1, 2])
            .min(transaction_version_max),
        connection: connection(cx, &mut cx.draws("client", id), AGE_MAX),
    }
}
