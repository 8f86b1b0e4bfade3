//! Request handlers, in one folder per family of APIs, and the connections that they respond on.
//!
//! A handler that responds at once is a function from a request to a response. One that waits is a struct that owns its pending
//! requests. Each takes the components that it uses as arguments, which `node/api_table.rs` supplies. Handlers implement no rule of
//! partitions, groups or metadata.

pub(crate) mod authorization;
mod chunks;
pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod connection;
pub mod connection_quotas;
pub(crate) mod context;
pub(crate) mod controller;
mod delayed;
pub(crate) mod groups;
mod listings;
pub(crate) mod quorum;
pub(crate) mod records;
pub(crate) mod sasl;
pub(crate) mod transactions;

use trialog_base::config::Config;
use trialog_base::io::Wake;
use trialog_base::situation::Situation;
use trialog_base::time::Instant;

/// The handlers that have state. None of them knows another.
#[derive(Clone, Debug)]
pub(crate) struct Handlers {
    pub logins: sasl::Logins,
    pub produce: records::produce::Produces,
    pub fetch: records::fetch::Fetches,
    pub list_offsets: records::list_offsets::OffsetLookups,
    pub delete_records: records::delete_records::Deletions,
    pub markers: transactions::write_txn_markers::MarkerWrites,
    pub producer_ids: transactions::init_producer_id::ProducerIds,
    pub transactions: transactions::coordinator::TransactionRequests,
    pub txn_offsets: transactions::txn_offset_commit::OffsetVerifications,
    pub groups: groups::GroupRequests,
    pub listings: listings::Listings,
    pub auto_creation: controller::auto_creation::AutoCreation,
    pub commits: controller::commits::Commits,
    pub forwards: controller::forward::Forwards,
    pub elections: quorum::elections::Elections,
    pub voter_changes: quorum::voters::VoterChanges,
    pub metadata_fetch: quorum::fetch::MetadataFetches,
}

impl Handlers {
    pub fn new(config: &Config) -> Handlers {
        Handlers {
            logins: sasl::Logins::new(config),
            produce: Default::default(),
            fetch: records::fetch::Fetches::new(config),
            list_offsets: Default::default(),
            delete_records: Default::default(),
            markers: Default::default(),
            producer_ids: Default::default(),
            transactions: Default::default(),
            txn_offsets: Default::default(),
            groups: Default::default(),
            listings: Default::default(),
            auto_creation: Default::default(),
            commits: Default::default(),
            forwards: Default::default(),
            elections: Default::default(),
            voter_changes: Default::default(),
            metadata_fetch: Default::default(),
        }
    }

    /// The earliest timeout or retry of any pending request.
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let deadlines = [
            (self.logins.next_deadline(), Wake::IdleConnections),
            (self.produce.next_deadline(), Wake::DelayedProduce),
            (self.fetch.next_deadline(), Wake::DelayedFetch),
            (self.list_offsets.next_deadline(), Wake::DelayedProduce),
            (self.delete_records.next_deadline(), Wake::DelayedProduce),
            (self.markers.next_deadline(), Wake::DelayedProduce),
            (self.producer_ids.next_deadline(), Wake::ControllerTimeout),
            (
                self.commits.new_logs.next_deadline(),
                Wake::ControllerTimeout,
            ),
            (self.forwards.next_deadline(), Wake::ControllerTimeout),
            (self.voter_changes.next_deadline(), Wake::Quorum),
            (self.metadata_fetch.next_deadline(), Wake::Quorum),
        ];
        deadlines
            .iter()
            .filter_map(|&(at, why)| Some((at?, why)))
            .min()
    }

    /// Adds the pending requests to the node's digest.
    pub fn describe(&self, out: &mut Situation) {
        self.logins.describe(out);
        self.produce.describe(out);
        self.fetch.describe(out);
        self.list_offsets.describe(out);
        self.delete_records.describe(out);
        self.markers.describe(out);
        self.transactions.describe(out);
        self.groups.describe(out);
        self.listings.describe(out);
        self.commits.describe(out);
    }

    /// Asserts the invariants that hold between steps.
    pub fn check(&self) {
        self.fetch.check();
        self.listings.check();
    }
}
