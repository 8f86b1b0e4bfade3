//! Fetch, with and without sessions.

use super::{Pair, Side, four_batches, name, records};
use crate::wait::until;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{BrokerId, DeleteTopicsRequest, FetchRequest, FetchResponse};
use kafka_protocol::protocol::VersionRange;

/// Kafka may end a fetch in the middle of a batch, which every client drops and fetches again. Trialog ends with the last complete batch.
pub(super) fn complete_batches(response: &mut FetchResponse) {
    for part in response
        .responses
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
    {
        let Some(records) = &mut part.records else {
            continue;
        };
        let mut complete_len = 0;
        while let Some(length) = records.get(complete_len + 8..complete_len + 12) {
            let size = 12 + u32::from_be_bytes(length.try_into().expect("four bytes")) as usize;
            if complete_len + size > records.len() {
                break;
            }
            complete_len += size;
        }
        records.truncate(complete_len);
    }
}

/// The parameters of a fetch; see [`FetchParams::default`] for the defaults.
#[derive(Clone)]
pub(super) struct FetchParams {
    pub(super) topic: &'static str,
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) epoch: i32,
    pub(super) last_fetched_epoch: i32,
    pub(super) max_bytes: i32,
    pub(super) partition_max_bytes: i32,
    pub(super) session: (i32, i32),
    pub(super) isolation: i8,
}

impl Default for FetchParams {
    fn default() -> FetchParams {
        FetchParams {
            topic: "t",
            partition: 0,
            offset: 0,
            epoch: -1,
            last_fetched_epoch: -1,
            max_bytes: 1 << 20,
            partition_max_bytes: 1 << 20,
            session: (0, -1),
            isolation: 0,
        }
    }
}

pub(super) fn fetch(side: &Side, version: i16, params: &FetchParams) -> FetchRequest {
    let mut part = FetchPartition::default()
        .with_partition(params.partition)
        .with_fetch_offset(params.offset)
        .with_partition_max_bytes(params.partition_max_bytes);
    if version >= 9 {
        part = part.with_current_leader_epoch(params.epoch);
    }
    if version >= 12 {
        part = part.with_last_fetched_epoch(params.last_fetched_epoch);
    }
    let topic = FetchTopic::default().with_partitions(vec![part]);
    let topic = if version >= 13 {
        topic.with_topic_id(side.id(params.topic))
    } else {
        topic.with_topic(name(params.topic))
    };
    let request = FetchRequest::default()
        .with_max_wait_ms(10)
        .with_min_bytes(1)
        .with_max_bytes(params.max_bytes)
        .with_isolation_level(params.isolation)
        .with_topics(vec![topic]);
    let request = if version <= 14 {
        request.with_replica_id(BrokerId(-1))
    } else {
        request
    };
    if version >= 7 {
        request
            .with_session_id(params.session.0)
            .with_session_epoch(params.session.1)
    } else {
        request
    }
}

/// Fetch responses to consumers.
pub fn fetch_responses(pair: &mut Pair) {
    let sent = four_batches();
    pair.both(|side| records(side, &sent));
    let defaults = FetchParams::default;
    let cases = [
        ("from the start", defaults()),
        (
            "from the middle of a batch",
            FetchParams {
                offset: 7,
                ..defaults()
            },
        ),
        (
            "from the end",
            FetchParams {
                offset: 20,
                ..defaults()
            },
        ),
        (
            "after the end",
            FetchParams {
                offset: 21,
                ..defaults()
            },
        ),
        (
            "before the start",
            FetchParams {
                offset: -1,
                ..defaults()
            },
        ),
        (
            "an empty partition",
            FetchParams {
                partition: 1,
                ..defaults()
            },
        ),
        (
            "an unknown partition",
            FetchParams {
                partition: 9,
                ..defaults()
            },
        ),
        (
            "an unknown topic",
            FetchParams {
                topic: "unknown",
                ..defaults()
            },
        ),
        (
            "a few bytes of the partition",
            FetchParams {
                partition_max_bytes: 300,
                ..defaults()
            },
        ),
        (
            "one byte of the partition",
            FetchParams {
                partition_max_bytes: 1,
                ..defaults()
            },
        ),
        (
            "one byte in all",
            FetchParams {
                max_bytes: 1,
                ..defaults()
            },
        ),
        (
            "no bytes",
            FetchParams {
                max_bytes: 0,
                ..defaults()
            },
        ),
        (
            "fewer bytes than none",
            FetchParams {
                max_bytes: -1,
                ..defaults()
            },
        ),
        (
            "fewer bytes of the partition than none",
            FetchParams {
                partition_max_bytes: -5,
                ..defaults()
            },
        ),
        (
            "fewer bytes of the partition than none, from the end",
            FetchParams {
                offset: 20,
                partition_max_bytes: -5,
                ..defaults()
            },
        ),
        (
            "fewer bytes of the partition than none, after the end",
            FetchParams {
                offset: 21,
                partition_max_bytes: -5,
                ..defaults()
            },
        ),
        (
            "with the leader's epoch",
            FetchParams {
                epoch: 0,
                ..defaults()
            },
        ),
        (
            "with an epoch of the future",
            FetchParams {
                epoch: 5,
                ..defaults()
            },
        ),
        (
            "with a last fetched epoch",
            FetchParams {
                offset: 5,
                epoch: 0,
                last_fetched_epoch: 0,
                ..defaults()
            },
        ),
        (
            "with a diverging epoch",
            FetchParams {
                offset: 5,
                epoch: 0,
                last_fetched_epoch: 4,
                ..defaults()
            },
        ),
        (
            "read committed",
            FetchParams {
                isolation: 1,
                ..defaults()
            },
        ),
        (
            "an unknown isolation",
            FetchParams {
                isolation: 2,
                ..defaults()
            },
        ),
        (
            "an unknown isolation in a new session",
            FetchParams {
                isolation: -1,
                session: (0, 0),
                ..defaults()
            },
        ),
        (
            "an unknown isolation of an unknown topic",
            FetchParams {
                topic: "unknown",
                isolation: 2,
                ..defaults()
            },
        ),
        (
            "an unknown session",
            FetchParams {
                session: (77, 1),
                ..defaults()
            },
        ),
        (
            "a new session",
            FetchParams {
                session: (0, 0),
                ..defaults()
            },
        ),
        (
            "an epoch without a session",
            FetchParams {
                session: (0, 3),
                ..defaults()
            },
        ),
    ];
    for (case, params) in cases {
        pair.every_version_fixed(
            &format!("Fetch, {case}"),
            |side, version| fetch(side, version, &params),
            complete_batches,
        );
    }
    negative_sizes(pair);
}

/// Negative sizes and wait times at the request level.
fn negative_sizes(pair: &mut Pair) {
    let params = FetchParams {
        offset: 20,
        ..FetchParams::default()
    };
    pair.every_version("Fetch, fewer bytes than none at least", |side, version| {
        fetch(side, version, &params)
            .with_min_bytes(-1)
            .with_max_wait_ms(60_000)
    });
    pair.every_version("Fetch, a negative wait", |side, version| {
        fetch(side, version, &params).with_max_wait_ms(-1)
    });
    let two = |side: &Side, version: i16| {
        let mut request = fetch(side, version, &FetchParams::default()).with_max_bytes(-1);
        let first = request.topics[0].partitions[0].clone();
        request.topics[0].partitions.push(first.with_partition(2));
        request
    };
    pair.every_version_fixed(
        "Fetch of two partitions, fewer bytes than none",
        two,
        complete_batches,
    );
}

/// Session responses for partitions whose topic was deleted, and recreated under the same name.
pub fn sessions_over_topics_that_go(pair: &mut Pair) {
    let sent = four_batches();
    for version in 7..=18 {
        let range = VersionRange {
            min: version,
            max: version,
        };
        let opening = FetchParams {
            session: (0, 0),
            ..FetchParams::default()
        };
        pair.both(|side| records(side, &sent));
        pair.both(|side| {
            let request = fetch(side, version, &opening);
            side.session = side.client().call(version, &request)?.session_id;
            assert!(side.session > 0, "a session was opened");
            Ok(())
        });
        let mut epoch = 0;
        let mut fetch_next = |pair: &mut Pair, case: &str| {
            epoch += 1;
            let next = |side: &Side, version| {
                let params = FetchParams {
                    session: (side.session, epoch),
                    ..FetchParams::default()
                };
                fetch(side, version, &params).with_topics(Vec::new())
            };
            pair.versions(&format!("Fetch in a session, {case}"), range, next, |_| {});
        };
        fetch_next(pair, "nothing new");
        pair.both(delete);
        fetch_next(pair, "the topic is deleted");
        fetch_next(pair, "the topic is still deleted");
        pair.both(|side| records(side, &sent[..1]));
        fetch_next(pair, "the topic is another");
        fetch_next(pair, "the topic is still another");
        pair.both(delete);
    }
}

fn delete(side: &mut Side) -> std::io::Result<()> {
    let request = DeleteTopicsRequest::default()
        .with_timeout_ms(5000)
        .with_topic_names(vec![name("t")]);
    let response = side.client().call(5, &request)?;
    assert_eq!(response.responses[0].error_code, 0);
    // The partitions may still be served until the metadata shows the deletion.
    until("the topic is gone", || {
        let topics = side.client().metadata().expect("a response").topics;
        topics.iter().all(|topic| topic.name != Some(name("t")))
    });
    Ok(())
}
