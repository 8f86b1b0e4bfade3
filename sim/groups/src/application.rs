//! The applications that use the classic protocol, and what each embeds in its requests. That
//! decides whether a group can be upgraded, and which of its offsets may expire or be deleted.

use bytes::Bytes;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::message;
use trialog_wire::wire::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, Message, Reader, Str, Writer,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Application {
    /// A consumer that revokes all its partitions before it joins.
    Eager,
    /// A consumer that keeps its last assignment while it joins. KIP-429.
    Cooperative,
    /// A consumer whose assignments carry user data.
    CustomAssignor,
    /// A consumer whose subscriptions and assignments cannot be decoded.
    Malformed,
    /// A member with another protocol type.
    Connect,
}

impl Application {
    /// In a quarter of the seeds, most members run an application other than the eager consumer.
    pub fn of_seed(seed: u64) -> Option<Application> {
        let mut draws = Draws::new(seed, "application", 0);
        let others = [
            Self::Cooperative,
            Self::CustomAssignor,
            Self::Malformed,
            Self::Connect,
        ];
        draws.one_in(4).then(|| draws.pick(&others))
    }

    pub fn protocol_type(self) -> Str {
        Str::from(if self == Self::Connect {
            "connect"
        } else {
            "consumer"
        })
    }

    /// The metadata of a JoinGroup. `assignment` is from the member's last SyncGroup response.
    pub fn subscription(
        self,
        mut subscription: ConsumerProtocolSubscription,
        assignment: &Bytes,
    ) -> Bytes {
        if self == Self::Cooperative
            && let Some(assignment) = decode_assignment(assignment)
        {
            let owned = assignment.assigned_partitions.into_iter().map(|assigned| {
                message!(consumer_protocol_subscription::TopicPartition {
                    topic: assigned.topic,
                    partitions: assigned.partitions,
                })
            });
            subscription.owned_partitions = owned.collect();
        }
        self.encode(&subscription)
    }

    /// One member's part of the leader's SyncGroup.
    pub fn assignment(self, mut assignment: ConsumerProtocolAssignment) -> Bytes {
        if self == Self::CustomAssignor {
            assignment.user_data = Some(Bytes::from_static(b"tasks"));
        }
        self.encode(&assignment)
    }

    /// A message of the consumer protocol, after its version.
    fn encode<M: Message>(self, message: &M) -> Bytes {
        if self == Self::Malformed {
            return Bytes::from_static(&[0]);
        }
        let mut writer = Writer::new();
        writer.int16(M::MAX_VERSION);
        message
            .encode(&mut writer, M::MAX_VERSION)
            .expect("the latest version has all fields");
        writer.into_bytes()
    }
}

fn decode_assignment(bytes: &Bytes) -> Option<ConsumerProtocolAssignment> {
    let mut reader = Reader::new(bytes.clone());
    let version = reader.int16("version").ok()?;
    ConsumerProtocolAssignment::decode(&mut reader, version).ok()
}
