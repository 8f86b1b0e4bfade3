//! `trialog cluster rebind-store`: makes the object store of one broker the cluster's store.
//!
//! The command sets `trialog.remote.rebind`, waits until the broker has committed the new store id,
//! and removes the property. So it needs no access to the store.

use trialog_core::config::tiering::REBIND;
use trialog_core::ids::Uuid;
use trialog_core::remote::StoreReport;

use crate::client::configs::{self, Changes, Operation};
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
    /// Rebind without a confirmation.
    #[arg(long)]
    yes: bool,
}

#[derive(serde::Serialize)]
struct Rebound {
    broker: i32,
    store_id: String,
}

/// Binds the store, and prints its new id.
pub fn run(&Args { broker, yes }: &Args, options: &Options) -> Result<(), Failure> {
    let client = &mut options.connect()?;
    let address = client.retry(|client| client.brokers())?.remove(&broker);
    let address = address
        .ok_or_else(|| Failure::failed("that broker is not running. See `trialog status`."))?;
    let query = |client: &mut Client| -> Result<Option<StoreReport>, Error> {
        let response = client.call(&address, &store_report::request(broker))?;
        Ok(store_report::read(&response))
    };
    let report = client.retry(query)?.ok_or_else(|| {
        Failure::failed("that broker reports no object store. It needs Trialog 0.5.0 or later with tiered storage, and you need DescribeConfigs on the cluster.")
    })?;
    if !yes {
        for problem in &report.problems {
            exit::say(plain(&problem.what));
        }
        exit::say(
            "this command copies no objects, so remote records that the store lacks stay unreadable. Another cluster with this id loses the store, and this cluster may delete its records there.",
        );
        confirm("rebind the store")?;
    }
    let store = Uuid::random_from(rand::random());
    change(client, Operation::Set(format!("{broker}:{store}")))?;
    let outcome = client.retry(|client| match query(client)? {
        Some(report) if report.store == Some(store) => Ok(()),
        _ => Err(Error::retriable(format!(
            "broker {broker} has not confirmed the new binding. It needs a reachable store, and all partitions of __remote_log_metadata; see `trialog status`"
        ))),
    });
    change(client, Operation::Delete)?;
    outcome?;
    let store_id = store.to_string();
    options.print(&Rebound { broker, store_id }, |_| {
        format!("The object store of broker {broker} is now the store of the cluster.")
    })
}

fn change(client: &mut Client, operation: Operation) -> Result<(), Error> {
    let changes = Changes::from([(REBIND.to_owned(), operation)]);
    configs::alter_broker(client, None, &changes).map(drop)
}
