//! `trialog cluster rebind-store`: makes the object store of one broker the cluster's store.
//!
//! The command sets `trialog.remote.rebind`, waits for the broker's report, and removes the
//! property: first for a dry run, and then for the rebind. So it needs no access to the store. The
//! request of an interrupted command expires after `--timeout`.

use std::time::SystemTime;

use trialog_core::config::tiering::REBIND;
use trialog_core::remote::{RebindMode, RebindRequest, Sample, StoreReport};

use crate::client::configs::{self, Changes, Operation};
use crate::client::offsets::epoch_ms;
use crate::client::{Client, Error, store_report};
use crate::exit::{self, Failure};
use crate::output::plain;
use crate::tools::confirm::confirm;
use crate::tools::options::Options;

/// The arguments of `trialog cluster rebind-store`.
#[derive(clap::Args)]
pub struct Args {
    /// The running broker whose trialog.remote.url is the right one.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    broker: i32,
    /// Accept a store that has none of the sampled remote segments.
    #[arg(long)]
    allow_empty: bool,
    /// Rebind without a confirmation.
    #[arg(long)]
    yes: bool,
}

#[derive(serde::Serialize)]
struct Rebound {
    broker: i32,
    store_id: String,
    url: String,
    sampled_segments: usize,
    found_segments: usize,
}

/// Binds the store, and prints its new id.
pub fn run(args: &Args, options: &Options) -> Result<(), Failure> {
    let broker = args.broker;
    let client = &mut options.connect()?;
    let address = client.retry(|client| client.brokers())?.remove(&broker);
    let address = address
        .ok_or_else(|| Failure::failed("that broker is not running. See `trialog status`."))?;
    let target = Target { broker, address };
    let report = client.retry(|client| target.report(client))?.ok_or_else(|| {
        Failure::failed("that broker reports no object store. It needs Trialog 0.5.0 or later with tiered storage, and you need DescribeConfigs on the cluster.")
    })?;
    let url = plain(&report.binding.url);
    exit::say(format_args!(
        "checking the object store {url} of broker {broker}."
    ));
    let sample = target.submit(client, RebindMode::DryRun, |request, report| {
        let binding = &report.binding;
        binding.sample.filter(|_| binding.rebind == Some(request))
    })?;
    let Sample { sampled, found } = sample;
    if sampled == 0 {
        exit::say("the cluster has no remote segments to look for.");
    } else {
        exit::say(format_args!(
            "the store has {found} of {sampled} sampled remote segments."
        ));
    }
    if sample.lacks_all() && !args.allow_empty {
        return Err(Failure::failed(
            "nothing was changed. Correct the broker's store, or copy the objects there. If the remote records are lost for good, pass --allow-empty.",
        ));
    }
    if !args.yes {
        for problem in &report.problems {
            exit::say(plain(&problem.what));
        }
        exit::say(
            "this command copies no objects, so remote records that the store lacks stay unreadable. Another cluster with this id loses the store, and this cluster may delete its records there.",
        );
        confirm("rebind the store")?;
    }
    let mode = if args.allow_empty {
        RebindMode::AllowEmpty
    } else {
        RebindMode::RequireCopies
    };
    let store = target.submit(client, mode, |request, report| {
        report.store.filter(|store| *store == request.id)
    })?;
    let rebound = Rebound {
        broker,
        store_id: store.to_string(),
        url: report.binding.url,
        sampled_segments: sampled,
        found_segments: found,
    };
    options.print(&rebound, |_| {
        format!("The object store {url} of broker {broker} is now the store of the cluster.")
    })
}

/// The broker that has the store.
struct Target {
    broker: i32,
    address: String,
}

impl Target {
    fn report(&self, client: &mut Client) -> Result<Option<StoreReport>, Error> {
        let response = client.call(&self.address, &store_report::request(self.broker))?;
        Ok(store_report::read(&response))
    }

    /// Keeps a request in the property until the broker's report has its result.
    fn submit<T>(
        &self,
        client: &mut Client,
        mode: RebindMode,
        result_of: impl Fn(RebindRequest, &StoreReport) -> Option<T>,
    ) -> Result<T, Error> {
        let broker = self.broker;
        let deadline_ms = epoch_ms(SystemTime::now() + client.timeout());
        let request = RebindRequest::new(broker, mode, deadline_ms, rand::random());
        change(client, Operation::Set(request.encode()))?;
        let unconfirmed = format!(
            "broker {broker} has not confirmed the request. It needs a reachable store, all partitions of __remote_log_metadata, and a clock that agrees with this machine's; see `trialog status`"
        );
        let outcome = client.retry(|client| {
            let report = self.report(client)?;
            let result = report.and_then(|report| result_of(request, &report));
            result.ok_or_else(|| Error::retriable(&unconfirmed))
        });
        change(client, Operation::Delete)?;
        outcome
    }
}

fn change(client: &mut Client, operation: Operation) -> Result<(), Error> {
    let changes = Changes::from([(REBIND.to_owned(), operation)]);
    configs::alter_broker(client, None, &changes).map(drop)
}
