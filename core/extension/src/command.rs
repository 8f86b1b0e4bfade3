//! Commands for a broker. A client sets a property, waits until the broker's report shows the
//! result, and deletes the property. So ACLs, forwarding and the audit trail apply as to any other.

use std::collections::BTreeSet;

use trialog_wire::ids::Uuid;

/// The cluster-wide property that lists the strays to delete.
pub const STRAY_DELETE: &str = "trialog.stray.delete";
/// The cluster-wide property that holds a [`RebindRequest`].
pub const REBIND: &str = "trialog.remote.rebind";

/// The value of [`STRAY_DELETE`] for the `ids` from a stray report.
#[must_use]
pub fn encode_stray_ids(ids: &[&str]) -> String {
    ids.join(",")
}

/// The inverse of [`encode_stray_ids`].
#[must_use]
pub fn decode_stray_ids(value: &str) -> BTreeSet<&str> {
    value.split(',').collect()
}

/// What the broker does after it has sampled the copies in its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebindMode {
    /// Only reports the sample.
    DryRun = 0,
    /// Binds the store, unless it lacks all sampled copies.
    RequireCopies = 1,
    /// Binds the store whatever it holds.
    AllowEmpty = 2,
    /// Starts a check of every segment.
    Check = 3,
}

impl RebindMode {
    /// Whether the request may change the cluster's store.
    #[must_use]
    pub fn binds(self) -> bool {
        matches!(self, RebindMode::RequireCopies | RebindMode::AllowEmpty)
    }
}

/// The value of `trialog.remote.rebind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RebindRequest {
    /// The broker that has the store.
    pub broker: i32,
    /// Becomes the id of the store. Six of its bytes hold the deadline, one holds the mode, and
    /// nine are random.
    pub id: Uuid,
}

impl RebindRequest {
    /// The request expires when the broker's wall clock reaches `deadline_ms`.
    #[must_use]
    pub fn new(broker: i32, mode: RebindMode, deadline_ms: i64, random: u128) -> RebindRequest {
        let mut id = random.to_be_bytes();
        id[..6].copy_from_slice(&deadline_ms.clamp(0, (1 << 48) - 1).to_be_bytes()[2..]);
        id[6] = mode as u8;
        RebindRequest {
            broker,
            id: Uuid(id),
        }
    }

    /// The text of the property.
    #[must_use]
    pub fn encode(self) -> String {
        format!("{}:{}", self.broker, self.id)
    }

    /// `None` if `text` is malformed.
    #[must_use]
    pub fn decode(text: &str) -> Option<RebindRequest> {
        let (broker, id) = text.split_once(':')?;
        Some(RebindRequest {
            broker: broker.parse().ok()?,
            id: id.parse().ok()?,
        })
    }

    /// In milliseconds since the Unix epoch.
    #[must_use]
    pub fn deadline_ms(self) -> i64 {
        (u128::from_be_bytes(self.id.0) >> 80) as i64
    }

    /// An unknown mode changes nothing.
    #[must_use]
    pub fn mode(self) -> RebindMode {
        [
            RebindMode::RequireCopies,
            RebindMode::AllowEmpty,
            RebindMode::Check,
        ]
        .into_iter()
        .find(|mode| *mode as u8 == self.id.0[6])
        .unwrap_or(RebindMode::DryRun)
    }
}
