//! `quorum-state`: this voter's epoch and vote, in Kafka's format (JSON, versions 0 and 1). Also its copy, `trialog-vote`.
//!
//! Only formats and parses the text. The [quorum](super::Quorum) syncs it before sending any message of its epoch.

use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, Uuid};

use super::{LogEnd, ReplicaKey};

/// The file's name, in the directory of the metadata log.
pub const FILE_NAME: &str = "quorum-state";
/// The name of its copy, in the same directory. No pattern for the original should match it.
pub const COPY_NAME: &str = "trialog-vote";

/// The content of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumState {
    /// The latest epoch that this voter knows.
    pub epoch: LeaderEpoch,
    /// The leader of that epoch; [`NodeId::NONE`] if it is unknown.
    pub leader: NodeId,
    /// The candidate that it voted for in that epoch; [`NodeId::NONE`] if it has not voted.
    pub voted: NodeId,
    /// The log directory of that node; only with kraft.version 1.
    pub voted_directory: Uuid,
}

impl QuorumState {
    pub(super) fn set_vote(&mut self, candidate: Option<ReplicaKey>) {
        (self.voted, self.voted_directory) =
            candidate.map_or((NodeId::NONE, Uuid::ZERO), |key| (key.id, key.directory));
    }

    /// Is the vote of this epoch unused, or already given to `candidate`?
    pub(super) fn may_vote_for(&self, candidate: ReplicaKey) -> bool {
        let voted = ReplicaKey::new(self.voted.0, self.voted_directory);
        self.voted == NodeId::NONE || voted.matches(candidate)
    }

    /// The file's text for a quorum of these voters.
    #[must_use]
    pub fn to_text(&self, kraft_version: i16, voters: impl IntoIterator<Item = NodeId>) -> String {
        let QuorumState {
            epoch,
            leader,
            voted,
            voted_directory,
        } = self;
        if kraft_version == 0 {
            let voters = voters.into_iter();
            let voters: Vec<String> = voters.map(|id| format!(r#"{{"voterId":{id}}}"#)).collect();
            let voters = voters.join(",");
            return format!(
                r#"{{"clusterId":"","leaderId":{leader},"leaderEpoch":{epoch},"votedId":{voted},"appliedOffset":0,"currentVoters":[{voters}],"data_version":0}}"#
            );
        }
        format!(
            r#"{{"leaderId":{leader},"leaderEpoch":{epoch},"votedId":{voted},"votedDirectoryId":"{voted_directory}","data_version":1}}"#
        )
    }

    /// Reads the file's text.
    ///
    /// # Errors
    /// The text is malformed, or has an unknown version.
    pub fn parse(text: &str) -> Result<QuorumState, String> {
        let fields =
            fields(text.lines().next().unwrap_or_default()).ok_or("it is not a JSON object")?;
        let find = |name: &str| {
            fields
                .iter()
                .find(|(key, _)| *key == name)
                .map(|(_, value)| *value)
        };
        let number = |name: &str| {
            let value = find(name).ok_or_else(|| format!("it has no {name}"))?;
            value
                .parse::<i32>()
                .map_err(|_| format!("{name} is {value}, which is not a number"))
        };
        let version = number("data_version")?;
        if !(0..=1).contains(&version) {
            return Err(format!(
                "its data_version is {version}; this release reads 0 and 1"
            ));
        }
        let voted_directory = match find("votedDirectoryId") {
            Some(id) if version == 1 => id
                .trim_matches('"')
                .parse()
                .map_err(|_| format!("votedDirectoryId is {id}, which is not a valid id"))?,
            _ => Uuid::ZERO,
        };
        Ok(QuorumState {
            epoch: LeaderEpoch(number("leaderEpoch")?),
            leader: NodeId(number("leaderId")?),
            voted: NodeId(number("votedId")?),
            voted_directory,
        })
    }
}

/// The content of `trialog-vote`: a line as in `quorum-state`, and a second JSON object with the other fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct VoteCopy {
    pub state: QuorumState,
    /// The fingerprint of the log directory in which it was written.
    pub fingerprint: u64,
    /// When the files of that directory were created. Releases before 0.9.0 did not record it.
    pub created_ns: Option<u64>,
    /// `state` may lack votes: a start has found the directory restored, and `quorum-state` may still
    /// be the backup's, or the voter is catching up without that file.
    pub is_restored: bool,
    /// This voter elects no shorter log.
    pub min_log_end: Option<LogEnd>,
    /// This voter does not lead alone with a log that ends in an earlier epoch.
    pub required_epoch: Option<LeaderEpoch>,
}

/// The text of a [`COPY_NAME`] with which its voter votes only for logs that reach `end`; `None` if
/// `copy` is damaged. A voter that discards its log needs that until it has fetched it again.
#[must_use]
pub fn require_log_end(copy: &str, end: LogEnd) -> Option<String> {
    let mut copy = VoteCopy::parse(copy)?;
    copy.min_log_end = copy.min_log_end.max(Some(end));
    Some(copy.to_text())
}

/// The state in the text of a [`COPY_NAME`]; `None` if that is damaged, or may lack votes.
#[must_use]
pub fn complete_state(copy: &str) -> Option<QuorumState> {
    let copy = VoteCopy::parse(copy)?;
    (!copy.is_restored).then_some(copy.state)
}

impl VoteCopy {
    pub fn to_text(self) -> String {
        let (state, fingerprint) = (self.state.to_text(1, []), self.fingerprint);
        let LogEnd { epoch, offset } = self.min_log_end.unwrap_or(LogEnd {
            epoch: LeaderEpoch::NONE,
            offset: Offset(-1),
        });
        let created = self.created_ns.map(|ns| format!("\"createdNs\":{ns},"));
        let (created, restored) = (created.unwrap_or_default(), self.is_restored);
        let required = self.required_epoch;
        let required =
            required.map_or(String::new(), |epoch| format!("\"requiredEpoch\":{epoch},"));
        format!(
            "{state}\n{{\"version\":0,\"fingerprint\":{fingerprint},{created}{required}\"restored\":{restored},\"minLogEpoch\":{epoch},\"minLogEnd\":{offset}}}\n"
        )
    }

    /// `None` if the text is corrupt or has an unknown version.
    pub fn parse(text: &str) -> Option<VoteCopy> {
        let fields = fields(text.lines().nth(1)?)?;
        let find = |name: &str| Some(fields.iter().find(|(key, _)| *key == name)?.1);
        let epoch = LeaderEpoch(find("minLogEpoch")?.parse().ok()?);
        let offset = Offset(find("minLogEnd")?.parse().ok()?);
        let required = find("requiredEpoch").map(str::parse);
        (find("version")? == "0").then_some(VoteCopy {
            state: QuorumState::parse(text).ok()?,
            fingerprint: find("fingerprint")?.parse().ok()?,
            created_ns: find("createdNs").and_then(|ns| ns.parse().ok()),
            is_restored: find("restored") == Some("true"),
            min_log_end: (offset >= Offset(0)).then_some(LogEnd { epoch, offset }),
            required_epoch: required.transpose().ok()?.map(LeaderEpoch),
        })
    }
}

/// The members of a JSON object, with unparsed values. Escapes in keys are not supported, which is enough for a generated file.
fn fields(text: &str) -> Option<Vec<(&str, &str)>> {
    let inside = text.trim().strip_prefix('{')?.strip_suffix('}')?;
    let mut fields = Vec::new();
    let (mut depth, mut quoted, mut escaped, mut start) = (0_i32, false, false, 0);
    for (at, c) in inside.char_indices().chain([(inside.len(), ',')]) {
        match c {
            _ if escaped => escaped = false,
            '\\' if quoted => escaped = true,
            '"' => quoted = !quoted,
            _ if quoted && at < inside.len() => {}
            '[' | '{' => depth += 1,
            ']' | '}' => depth -= 1,
            ',' if depth == 0 && !quoted => {
                let member = inside[start..at].trim();
                start = (at + 1).min(inside.len());
                if member.is_empty() && fields.is_empty() && at == inside.len() {
                    break;
                }
                let (key, value) = member.split_once(':')?;
                fields.push((
                    key.trim().strip_prefix('"')?.strip_suffix('"')?,
                    value.trim(),
                ));
            }
            _ => {}
        }
    }
    (depth == 0 && !quoted).then_some(fields)
}
