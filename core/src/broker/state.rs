//! The states of a broker's incarnation, which decide what its heartbeats request (KIP-631).
//!
//! ```text
//! Starting -> Unfencing <-> Running -> ShuttingDown -> MayStop
//! ```
//!
//! The state advances with each heartbeat, so it may skip a step or lag behind the metadata. Only
//! the metadata says whether the broker is registered and may lead.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BrokerState {
    /// It is registering or opening its logs, and requests to stay fenced. It never returns here,
    /// even if it must register again, because the controller would take that request for a restart
    /// (Kafka's `readyToUnfence`).
    Starting,
    /// It requests to be unfenced, and the metadata does not show that yet.
    Unfencing,
    /// It is unfenced. It keeps serving while it opens the logs of new partitions.
    Running,
    /// It has requested a controlled shutdown.
    ShuttingDown,
    /// The controller has moved its leaderships and permitted the shutdown.
    MayStop,
}

impl BrokerState {
    /// Advances before a heartbeat. `is_fenced` is from the metadata. `is_settled`: every local
    /// partition is open or offline.
    pub fn advance(&mut self, is_fenced: bool, is_settled: bool) {
        *self = match *self {
            BrokerState::ShuttingDown | BrokerState::MayStop => return,
            _ if !is_fenced => BrokerState::Running,
            BrokerState::Starting if !is_settled => BrokerState::Starting,
            BrokerState::Starting | BrokerState::Unfencing | BrokerState::Running => {
                BrokerState::Unfencing
            }
        };
    }

    pub fn request_shutdown(&mut self) {
        assert!(
            !self.wants_shutdown(),
            "a second stop request skips the handover"
        );
        *self = BrokerState::ShuttingDown;
    }

    /// The controller has permitted a shutdown. That counts only if the broker is waiting for it:
    /// the response to its last heartbeat permits one too.
    pub fn permit_shutdown(&mut self) {
        if *self == BrokerState::ShuttingDown {
            *self = BrokerState::MayStop;
        }
    }

    pub fn wants_shutdown(self) -> bool {
        matches!(self, BrokerState::ShuttingDown | BrokerState::MayStop)
    }

    /// Whether its heartbeats request a change, and so follow each other quickly.
    pub fn requests_change(self) -> bool {
        self == BrokerState::Unfencing || self.wants_shutdown()
    }
}
