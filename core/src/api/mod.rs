//! Request handlers, in one folder per family of APIs, and the connections that they respond on.
//!
//! A handler that responds at once is a function from a request to a response. One that waits inserts an operation into the table of
//! `delayed`. Each takes the components that it uses as arguments, which `node/api_table.rs` supplies. Handlers implement no rule of
//! partitions, groups or metadata.

pub(crate) mod audit;
pub(crate) mod authorization;
mod chunks;
pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod connection;
pub mod connection_quotas;
pub(crate) mod context;
pub(crate) mod controller;
pub(crate) mod coordinator_request;
pub(crate) mod delayed;
pub(crate) mod delegation_tokens;
pub(crate) mod env;
pub(crate) mod groups;
pub(crate) mod id_reserve;
mod listings;
pub(crate) mod quorum;
pub(crate) mod records;
pub(crate) mod response_memory;
pub(crate) mod sasl;
pub(crate) mod share;
pub(crate) mod transactions;

use trialog_base::config::Config;

/// The state that handlers keep between requests. None of them knows another.
#[derive(Clone, Debug)]
pub(crate) struct Handlers {
    pub logins: sasl::Logins,
    pub produce: records::produce::Produces,
    pub fetch: records::fetch::Fetches,
    pub share: share::Shares,
    pub producer_ids: transactions::init_producer_id::ProducerIds,
    pub listings: listings::Listings,
    pub auto_creation: controller::auto_creation::AutoCreation,
    pub commits: controller::commits::Commits,
    pub report_order: controller::directory_reports::ReportOrder,
    pub forwards: controller::forward::Forwards,
    pub elections: quorum::elections::Elections,
    pub metadata_fetch: quorum::fetch::MetadataFetches,
}

impl Handlers {
    pub fn new(config: &Config) -> Handlers {
        Handlers {
            logins: sasl::Logins::new(config),
            produce: Default::default(),
            fetch: records::fetch::Fetches::new(config),
            share: share::Shares::new(config),
            producer_ids: Default::default(),
            listings: Default::default(),
            auto_creation: Default::default(),
            commits: Default::default(),
            report_order: Default::default(),
            forwards: Default::default(),
            elections: Default::default(),
            metadata_fetch: Default::default(),
        }
    }

    /// Asserts the invariants that hold between steps.
    pub fn check(&self) {
        self.fetch.check();
        self.share.leaders.check();
        self.listings.check();
    }
}
