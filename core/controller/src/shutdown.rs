//! Controlled shutdown: a broker may stop once its leaderships have moved, and every active broker has that metadata. KIP-631.
//!
//! The progress is kept only in the broker's session, so a new controller starts over.

use trialog_base::collect::set_of;
use trialog_wire::ids::Offset;

use super::Controller;
use super::changes::Leaving;
use super::startup::Job;

/// The progress of a broker's controlled shutdown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ShutdownState {
    /// The broker has not requested a shutdown.
    #[default]
    NotRequested,
    /// Its leaderships are being moved.
    MovingLeaders,
    /// It leads no partition, as of this metadata offset.
    LeadersMoved(Offset),
}

impl Controller {
    /// Advances the controlled shutdown of broker `id`. Returns true once it may stop.
    pub(super) fn shut_down(&mut self, id: i32) -> bool {
        let (is_settled, last) = (self.is_settled(), self.image.offset);
        let Some(session) = self.sessions.get_mut(&id) else {
            return false;
        };
        match session.shutdown {
            ShutdownState::NotRequested => {
                session.shutdown = ShutdownState::MovingLeaders;
                let leaving = Leaving {
                    brokers: set_of([id]),
                    ..Leaving::default()
                };
                self.jobs.push_back(Job::ShutDown(id));
                self.jobs.push_back(Job::StepDown(leaving, None));
                return false;
            }
            // A broker in controlled shutdown is never elected, so it gains no new leadership.
            ShutdownState::MovingLeaders if is_settled => {
                session.shutdown = ShutdownState::LeadersMoved(last)
            }
            ShutdownState::MovingLeaders | ShutdownState::LeadersMoved(_) => {}
        }
        let ShutdownState::LeadersMoved(last) = session.shutdown else {
            return false;
        };
        let mut others = self.image.brokers.keys();
        let all_caught_up = others.all(|other| {
            let session = self.sessions.get(other);
            !self.image.is_active(*other) || session.is_some_and(|session| session.offset >= last)
        });
        if all_caught_up {
            self.fence(set_of([id]));
        }
        all_caught_up
    }
}
