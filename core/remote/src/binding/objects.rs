//! The objects below `trialog-CLUSTERID/`. All but the marker hold one stamp, and are overwritten.

use trialog_base::mutate;
use trialog_base::object::{ObjectOp, ObjectResult};
use trialog_wire::ids::Uuid;

use super::Stamp;
use crate::checks::{bytes_of, is_conclusive};
use crate::context::{Context, Ticket};
use crate::instrumentation::Mutant;

/// Reads any of these objects.
pub const GET: ObjectOp = ObjectOp::Get(0..256);

const MARKER_TEXT: &[u8] = b"This object identifies the store of a Trialog cluster. Keep it.\n";

pub struct Names {
    cluster: String,
    /// The id of the metadata topic. A new topic starts without stamps.
    topic: Uuid,
}

impl Names {
    pub fn new(cluster: &str, topic: Uuid) -> Names {
        // Kafka accepts any text as a cluster id.
        let is_unsafe = |letter: char| !letter.is_ascii_alphanumeric() && letter != '-';
        let cluster = cluster.replace(is_unsafe, "_");
        Names { cluster, topic }
    }

    pub fn marker(&self, store: Uuid) -> Marker {
        Marker(self.key(store, "marker"))
    }

    /// Names a broker that has this store, and waits for a second one.
    pub fn proposal(&self) -> String {
        self.key(self.topic, "proposal")
    }

    /// A committed stamp of the cluster that uses the store.
    pub fn owner(&self) -> String {
        self.key(self.topic, "owner")
    }

    /// Changes when a broker starts.
    pub fn claim(&self) -> String {
        self.key(self.topic, "claim")
    }

    fn key(&self, id: Uuid, suffix: &str) -> String {
        format!("trialog-{}/{id}.{suffix}", self.cluster)
    }
}

/// The object whose name has the id of the cluster's store.
#[derive(Clone, Debug)]
pub struct Marker(String);

impl Marker {
    pub fn read(self, ctx: &mut Context) -> Ticket {
        ctx.check(self.0, GET)
    }

    /// Whether [`Marker::read`] has found it.
    pub fn is_found(ctx: &mut Context, result: &ObjectResult) -> bool {
        let is_found = bytes_of(result) == MARKER_TEXT;
        mutate!(ctx.cx.mutants, Mutant::TrustAnyStore => let is_found = is_conclusive(result));
        is_found
    }

    pub(super) fn write(self, ctx: &mut Context) -> Ticket {
        ctx.check(self.0, ObjectOp::Put(MARKER_TEXT.to_vec().into()))
    }
}

pub fn write_stamp(ctx: &mut Context, key: String, stamp: Stamp) -> Ticket {
    ctx.check(key, ObjectOp::Put(stamp.encode().into()))
}

/// `None` if the object is missing or damaged.
pub fn stamp_of(result: &ObjectResult) -> Option<Stamp> {
    Stamp::decode(bytes_of(result))
}
