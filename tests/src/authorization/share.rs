//! Cases for share groups. No case changes a membership or acquires a record.

use super::Cases;
use super::fixture::{Fixture, NAMES, PRESENT, each};
use crate::share;

/// Share groups without members.
pub const GROUPS: [&str; 2] = ["ok-share", "no-share"];
/// Their topics, which have no records.
pub const IDLE: [&str; 2] = ["ok-idle", "no-idle"];

pub fn add(cases: &mut Cases) {
    let group_ids = each(&[&GROUPS[..], &NAMES].concat(), |name| name);
    cases.fixed(
        "groups",
        message!(ShareGroupDescribeRequest {
            group_ids,
            include_authorized_operations: true
        }),
    );
    for group in GROUPS {
        for topic in PRESENT {
            cases.fixed(
                &format!("{group} {topic}"),
                share::heartbeat(group, 1, topic),
            );
        }
        cases.add(group, move |fixture, _| {
            share::fetch(group, 0, 0, &IDLE.map(|topic| fixture.id(topic)))
        });
        cases.add(group, move |fixture, _| {
            share::acknowledge(group, 1, 1, fixture.id(IDLE[0]), &[])
        });
        cases.fixed(group, share::describe_offsets(group, Some(&IDLE)));
        cases.fixed(
            &format!("{group}, all topics"),
            share::describe_offsets(group, None),
        );
        cases.fixed(group, share::alter_offsets(group, &IDLE, 0));
        cases.fixed(group, share::delete_offsets(group, &NAMES[2..]));
    }
    let topic = |fixture: &Fixture| fixture.id(IDLE[0]);
    cases.add("state", move |fixture, _| {
        share::initialize_state("state", topic(fixture))
    });
    cases.add("state", move |fixture, _| {
        share::read_state("state", topic(fixture))
    });
    cases.add("state", move |fixture, _| {
        share::write_state("state", topic(fixture))
    });
    cases.add("state", move |fixture, _| {
        share::summarize_state("state", topic(fixture))
    });
    cases.add("state", move |fixture, _| {
        share::delete_state("state", topic(fixture))
    });
    cases
        .add("share", |_, _| {
            let coordinator_keys = vec!["ok-share:AQEBAQEBAQEBAQEBAQEBAQ:0".into()];
            message!(FindCoordinatorRequest {
                key_type: 2,
                coordinator_keys
            })
        })
        .since(6);
}
