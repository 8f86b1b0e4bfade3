//! The leader's side of KIP-853: adding, removing and updating a voter, and upgrading a static quorum.
//!
//! Each change adds or removes at most one voter, so a majority of the old set overlaps every majority of the new one. That holds only if
//! the previous change, and a record of the leader's own epoch, are committed first.
//!
//! For an addition, the leader checks the node's versions, and waits until the node has caught up.
//! It responds when a majority of the new set has the record. A leader that has removed itself then
//! resigns.

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, Uuid};
use trialog_wire::{ApiVersionsRequest, ApiVersionsResponse, ErrorCode, KRaftVersionRecord, Str};

use super::membership::Membership;
use super::voters::{ReplicaKey, Voter, VoterSet};
use super::{Control, MetadataLog, Quorum, QuorumConfig, Role, SentRequest};
use crate::instrumentation::Mutant;

/// Why the leader does not make a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// Kafka's code for it.
    pub code: ErrorCode,
    /// For the operator.
    pub message: String,
}

/// A voter set that was appended. The change is complete if the offset commits in that epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendedChange {
    /// The leader's epoch.
    pub epoch: LeaderEpoch,
    /// The offset of the record.
    pub offset: Offset,
}

impl AppendedChange {
    /// Whether `quorum` has committed it, and is still in its epoch.
    #[must_use]
    pub fn is_committed(&self, quorum: &Quorum) -> bool {
        quorum.epoch() == self.epoch && quorum.high_watermark() > self.offset
    }
}

/// The state of an AddRaftVoter before its record is appended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Addition(Stage);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// The leader waits for the new voter's ApiVersions response.
    Probing(Voter),
    /// The handler has not taken the result yet.
    Done(Result<AppendedChange, Rejection>),
}

fn reject<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, Rejection> {
    let message = message.into();
    Err(Rejection { code, message })
}

impl Quorum {
    /// Starts to add a voter. Unless it is rejected here, [`Quorum::take_addition`] returns the result later.
    pub fn add_voter(&mut self, cx: &mut Cx, voter: Voter) -> Result<(), Rejection> {
        cx.wake(Trigger::Quorum);
        self.check_leader()?;
        let (host, port) = check_voter(&self.config, &voter)?;
        self.check_addition(cx, voter.key)?;
        let request = ApiVersionsRequest {
            client_software_name: Str::from_static("trialog"),
            client_software_version: Str::from_static(env!("CARGO_PKG_VERSION")),
            ..Default::default()
        };
        let (id, timeout) = (voter.key.id, self.config.request_timeout);
        self.peers.set_address(cx, id, &host, port);
        self.peers
            .send(cx, id, request, timeout, SentRequest::Versions);
        self.addition.0 = Stage::Probing(voter);
        Ok(())
    }

    /// The result of [`Quorum::add_voter`], once it is known.
    pub fn take_addition(&mut self) -> Option<Result<AppendedChange, Rejection>> {
        match std::mem::take(&mut self.addition.0) {
            Stage::Done(result) => return Some(result),
            stage => self.addition.0 = stage,
        }
        None
    }

    /// Takes the new voter's ApiVersions response; `None` if the request failed.
    pub(super) fn on_versions<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        response: Option<ApiVersionsResponse>,
    ) {
        if let Stage::Probing(voter) = std::mem::take(&mut self.addition.0) {
            self.addition.0 = Stage::Done(self.finish_addition(cx, store, voter, response));
        }
    }

    fn finish_addition<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        mut voter: Voter,
        response: Option<ApiVersionsResponse>,
    ) -> Result<AppendedChange, Rejection> {
        let key = voter.key;
        self.check_addition(cx, key)?;
        let Some(response) = response.filter(|response| response.error_code == ErrorCode::NONE)
        else {
            let (host, port) = check_voter(&self.config, &voter)?;
            let message = format!(
                "Controller {} does not respond at {host}:{port}. Start it, and check its advertised.listeners.",
                key.id
            );
            return reject(ErrorCode::REQUEST_TIMED_OUT, message);
        };
        let mut features = response.supported_features.iter();
        let range = features.find(|feature| feature.name == "kraft.version");
        voter.versions = range.map_or((0, 0), |range| (range.min_version, range.max_version));
        check_version(&self.membership, &voter)?;
        // A voter that lags would delay every commit that needs it.
        if !self.role.has_caught_up(cx, key, self.config.fetch_timeout) {
            let message = format!(
                "Controller {key} has not caught up with the metadata log. Check its directory id, or retry when it no longer lags."
            );
            return reject(ErrorCode::REQUEST_TIMED_OUT, message);
        }
        Ok(self.append_voters(cx, store, &self.voters().with(voter)))
    }

    /// Removes a voter. A leader that removes itself leads until the change is committed.
    pub fn remove_voter<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        key: ReplicaKey,
    ) -> Result<AppendedChange, Rejection> {
        cx.wake(Trigger::Quorum);
        self.check_leader()?;
        check_key(key)?;
        self.check_ready(cx)?;
        check_dynamic(&self.membership)?;
        check_member(&self.membership, key)?;
        if self.voters().len() == 1 {
            let message = format!("Controller {} is the last voter.", key.id);
            return reject(ErrorCode::INVALID_REQUEST, message);
        }
        Ok(self.append_voters(cx, store, &self.voters().without(key.id)))
    }

    /// Records a voter's endpoints and supported versions. A static quorum keeps them in memory, for an upgrade.
    pub fn update_voter<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        epoch: LeaderEpoch,
        voter: Voter,
    ) -> Result<(), Rejection> {
        cx.wake(Trigger::Quorum);
        if epoch < self.state.epoch() {
            return reject(ErrorCode::FENCED_LEADER_EPOCH, "The epoch has ended.");
        } else if epoch > self.state.epoch() {
            return reject(ErrorCode::UNKNOWN_LEADER_EPOCH, "The epoch is unknown.");
        }
        self.check_leader()?;
        check_voter(&self.config, &voter)?;
        check_version(&self.membership, &voter)?;
        check_member(&self.membership, voter.key)?;
        if self.kraft_version() == 0 {
            if let Role::Leader(leading) = &mut self.role {
                leading.reported = leading.reported.with(voter);
            }
            return Ok(());
        }
        self.check_ready(cx)?;
        if self.voters().get(voter.key.id) != Some(&voter) {
            self.append_voters(cx, store, &self.voters().with(voter));
        }
        Ok(())
    }

    /// The voter set with which this static quorum would become dynamic.
    ///
    /// # Errors
    /// A voter has not reported to this leader that it supports `kraft.version` 1.
    pub fn upgraded_voters(&self) -> Result<VoterSet, String> {
        let Role::Leader(leading) = &self.role else {
            return Err("This controller is no longer the leader.".to_owned());
        };
        let voters = leading
            .reported
            .with(self.membership.local_voter(&self.config));
        let is_ready = |id: &NodeId| voters.get(*id).is_some_and(|voter| voter.supports(1));
        match self.voters().ids().iter().find(|id| !is_ready(id)) {
            Some(id) => Err(format!(
                "Controller {id} has not reported that it supports this version. Every voter must be running."
            )),
            None => Ok(voters),
        }
    }

    /// Appends `kraft.version` 1 and the set from [`Quorum::upgraded_voters`].
    pub fn upgrade<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        voters: &VoterSet,
    ) -> AppendedChange {
        cx.wake(Trigger::Quorum);
        AppendedChange {
            epoch: self.state.epoch(),
            offset: self.append_controls(cx, store, version_and_voters(1, voters).into()),
        }
    }

    fn append_voters<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        voters: &VoterSet,
    ) -> AppendedChange {
        decision!(
            cx.out,
            Subject::Quorum,
            "changes the voters",
            "its epoch and the previous change are committed",
            voters = self.voters().ids(),
            new_voters = voters.ids(),
            previous_change = self.voters_offset(),
            high_watermark = self.log.high_watermark(),
            epoch_committed = self.role.has_committed_epoch(&self.log)
        );
        AppendedChange {
            epoch: self.state.epoch(),
            offset: self.append_controls(cx, store, vec![Control::Voters(voters.to_record())]),
        }
    }

    fn check_leader(&self) -> Result<(), Rejection> {
        match self.is_leading() {
            true => Ok(()),
            false => reject(
                ErrorCode::NOT_LEADER_OR_FOLLOWER,
                "This controller is not the leader of the quorum.",
            ),
        }
    }

    fn check_ready(&self, cx: &mut Cx) -> Result<(), Rejection> {
        self.check_leader()?;
        // Ongaro, "bug in single-server membership changes" (2015): an uncommitted change of an earlier leader may be on other nodes.
        let has_committed = self.role.has_committed_epoch(&self.log);
        mutate!(cx.mutants, Mutant::ChangeVotersBeforeEpochCommit => let has_committed = true);
        if !has_committed {
            let message = "The leader has not committed a record in its epoch yet. Retry.";
            return reject(ErrorCode::REQUEST_TIMED_OUT, message);
        }
        let is_uncommitted = self.voters_offset() >= Some(self.log.high_watermark());
        mutate!(cx.mutants, Mutant::OverlapVoterChanges if self.addition.0 == Stage::Idle
            => let is_uncommitted = false);
        if self.addition.0 != Stage::Idle || is_uncommitted {
            let message = "The previous change of the voters is not committed yet. Retry.";
            return reject(ErrorCode::REQUEST_TIMED_OUT, message);
        }
        Ok(())
    }

    fn check_addition(&self, cx: &mut Cx, key: ReplicaKey) -> Result<(), Rejection> {
        self.check_ready(cx)?;
        check_dynamic(&self.membership)?;
        match self.voters().get(key.id) {
            Some(voter) => reject(
                ErrorCode::DUPLICATE_VOTER,
                format!("Controller {} is already a voter.", voter.key),
            ),
            None => Ok(()),
        }
    }
}

fn check_dynamic(membership: &Membership) -> Result<(), Rejection> {
    match membership.kraft_version() {
        0 => reject(
            ErrorCode::UNSUPPORTED_VERSION,
            "The quorum is static. Upgrade the feature kraft.version to 1 first.",
        ),
        _ => Ok(()),
    }
}

fn check_member(membership: &Membership, key: ReplicaKey) -> Result<(), Rejection> {
    let voters = membership.voters();
    match voters.contains(key) {
        true => Ok(()),
        false => reject(
            ErrorCode::VOTER_NOT_FOUND,
            format!("Controller {key} is not a voter. The voters are {voters}."),
        ),
    }
}

fn check_version(membership: &Membership, voter: &Voter) -> Result<(), Rejection> {
    let (id, version) = (voter.key.id, membership.kraft_version());
    match voter.versions.0 >= 0 && voter.supports(version) {
        true => Ok(()),
        false => reject(
            ErrorCode::INVALID_REQUEST,
            format!("Controller {id} does not support kraft.version {version}."),
        ),
    }
}

/// Returns the address at which the other voters reach it.
fn check_voter(config: &QuorumConfig, voter: &Voter) -> Result<(String, u16), Rejection> {
    check_key(voter.key)?;
    let listener = &config.listener;
    match voter.endpoints.get(listener) {
        Some(address) => Ok(address.clone()),
        None => reject(
            ErrorCode::INVALID_REQUEST,
            format!("The request has no endpoint for {listener}, the listener of the quorum."),
        ),
    }
}

fn check_key(key: ReplicaKey) -> Result<(), Rejection> {
    match key.id.0 >= 0 && key.directory != Uuid::ZERO {
        true => Ok(()),
        false => reject(
            ErrorCode::INVALID_REQUEST,
            "The request needs a node id and a directory id.",
        ),
    }
}

/// The records with which a log begins to hold its voters.
pub(super) fn version_and_voters(kraft_version: i16, voters: &VoterSet) -> [Control; 2] {
    let version = KRaftVersionRecord {
        kraft_version,
        ..Default::default()
    };
    [
        Control::KRaftVersion(version),
        Control::Voters(voters.to_record()),
    ]
}
