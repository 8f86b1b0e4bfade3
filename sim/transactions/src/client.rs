//! A transactional producer. It does not wait for responses, and may ignore that it is fenced.

use std::collections::BTreeSet;

use trialog_sim_base::choice::Draws;
use trialog_txn::{Filter, Producer, Reply, Request, Response, State, TopicPartition, Write};
use trialog_wire::wire::{ErrorCode, Str};

#[derive(Clone, Debug)]
pub struct Client {
    id: Str,
    /// It uses transaction version 2.
    bumps_epoch: bool,
    producer: Option<Producer>,
}

impl Client {
    /// A new incarnation with one of the transactional `ids`.
    pub fn draw(draws: &mut Draws, ids: &[&'static str]) -> Client {
        Client {
            id: draws.pick(ids).into(),
            bumps_epoch: draws.one_in(2),
            producer: None,
        }
    }

    /// A copy with an adjacent epoch, and perhaps the other protocol.
    pub fn with_wrong_epoch(&self, draws: &mut Draws) -> Client {
        let producer = self.producer.map(|Producer { id, epoch }| Producer {
            id,
            epoch: epoch.saturating_add(draws.pick(&[-1, 1])).max(0),
        });
        Client {
            id: self.id.clone(),
            bumps_epoch: draws.one_in(2),
            producer,
        }
    }

    pub fn write(&self, draws: &mut Draws) -> Request {
        let bumps_epoch = self.bumps_epoch;
        let write = match (self.producer, draws.below(10)) {
            (Some(producer), 0..5) => Write::Add {
                producer,
                partitions: partitions(draws),
                bumps_epoch,
            },
            (Some(producer), 5..9) => Write::End {
                producer,
                commit: draws.one_in(2),
                bumps_epoch,
            },
            (expected, _) => Write::Init {
                timeout_ms: draws.pick(&[100, 1_000, 10_000]),
                expected,
            },
        };
        Request::Write(self.id.clone(), write)
    }

    /// A request of a partition leader or an admin that concerns this producer.
    pub fn read(&self, draws: &mut Draws) -> Request {
        match (self.producer, draws.below(4)) {
            (Some(producer), 0..2) => Request::Verify(self.id.clone(), producer, partitions(draws)),
            (_, 2) => Request::Describe(self.id.clone()),
            (producer, _) => Request::List(Filter {
                states: Vec::from_iter(State::ALL.into_iter().filter(|_| !draws.one_in(4))),
                producer_ids: BTreeSet::from_iter(
                    producer
                        .filter(|_| draws.one_in(2))
                        .map(|producer| producer.id.0),
                ),
                older_than_ms: draws.pick(&[-1, 0, 500]),
            }),
        }
    }

    pub fn receive(&mut self, draws: &mut Draws, response: &Response) {
        match response {
            Ok(Reply::Producer(producer)) => self.producer = Some(*producer),
            Err(ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_PRODUCER_ID_MAPPING)
                if draws.one_in(3) =>
            {
                self.producer = None
            }
            Ok(_) | Err(_) => {}
        }
    }
}

fn partitions(draws: &mut Draws) -> BTreeSet<TopicPartition> {
    let count = draws.between(1, 2);
    BTreeSet::from_iter((0..count).map(|_| (draws.pick(&["a", "b"]).into(), draws.pick(&[0, 1]))))
}
