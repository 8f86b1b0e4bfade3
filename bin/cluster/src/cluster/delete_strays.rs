//! `trialog cluster delete-strays`: deletes the stray logs that a broker never deletes by itself.
//!
//! The command puts the ids of the listed strays into `trialog.stray.delete`, waits until the
//! broker's report lacks them, and removes the property. So the broker deletes only what was shown.

use indicatif::DecimalBytes;
use serde::Serialize;
use trialog_client::configs::{self, Changes, Operation};
use trialog_client::{Client, Error};
use trialog_extension::Report;
use trialog_extension::command::{STRAY_DELETE, encode_stray_ids};
use trialog_extension::report::stray::{Class, ListedStray, StrayReport};
use trialog_terminal::confirm::confirm;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::plain;

use super::log_dirs::brokers;
use crate::options::Options;

/// The arguments of `trialog cluster delete-strays`.
#[derive(clap::Args)]
pub struct Args {
    /// The running broker that has the strays.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    broker: i32,
    /// Also delete the strays of unknown topics, those with records that the in-sync replicas lack, and the files of `trialog recover`.
    #[arg(long)]
    all: bool,
    /// Delete without a confirmation.
    #[arg(long)]
    yes: bool,
}

#[derive(Serialize)]
struct Deleted {
    path: String,
    bytes: u64,
}

/// Deletes the strays, as many at a time as one report lists.
pub fn run(args: &Args, options: &Options) -> Result<(), Failure> {
    let client = &mut options.connect()?;
    let address = brokers(client, &[args.broker])?.remove(&args.broker);
    let address = address.unwrap_or_default();
    let mut deleted = Vec::new();
    loop {
        let strays = client.retry(|client| selected(client, &address, args))?;
        if strays.is_empty() {
            break;
        }
        if !args.yes {
            for stray in &strays {
                let (path, bytes) = (plain(&stray.path), DecimalBytes(stray.bytes));
                exit::say(format_args!("{path} ({bytes}): {}.", plain(&stray.reason)));
            }
            exit::say("no other replica is known to have their records.");
            confirm("delete these strays")?;
        }
        delete(client, &address, args, &strays)?;
        let paths = strays.into_iter();
        deleted.extend(paths.map(|ListedStray { path, bytes, .. }| Deleted { path, bytes }));
    }
    options.print(&deleted, |deleted| {
        let bytes = deleted.iter().map(|stray| stray.bytes);
        format!(
            "Deleted {} of broker {}'s stray logs, with {}.",
            deleted.len(),
            args.broker,
            DecimalBytes(bytes.fold(0, u64::saturating_add))
        )
    })
}

fn selected(client: &mut Client, address: &str, args: &Args) -> Result<Vec<ListedStray>, Error> {
    let response = client.call(address, &StrayReport::request(args.broker))?;
    let mut strays = StrayReport::read(&response)
        .ok_or_else(|| Error::fatal("that broker reports no strays. It must run Trialog, and you need DescribeConfigs on the cluster"))?
        .strays;
    strays
        .retain(|stray| stray.class == Class::Earlier || (args.all && stray.class == Class::Kept));
    Ok(strays)
}

fn delete(
    client: &mut Client,
    address: &str,
    args: &Args,
    strays: &[ListedStray],
) -> Result<(), Error> {
    let change = |client: &mut Client, operation| {
        let changes = Changes::from([(STRAY_DELETE.to_owned(), operation)]);
        configs::alter_broker(client, None, &changes).map(drop)
    };
    let ids = Vec::from_iter(strays.iter().map(|stray| stray.id.as_str()));
    change(client, Operation::Set(encode_stray_ids(&ids)))?;
    let outcome = client.retry(|client| {
        let remaining = selected(client, address, args)?;
        let is_requested = |stray: &ListedStray| strays.iter().any(|old| old.path == stray.path);
        if remaining.iter().any(is_requested) {
            return Err(Error::retriable(
                "the broker has not deleted the strays. See `trialog status`, and run the command again",
            ));
        }
        Ok(())
    });
    change(client, Operation::Delete)?;
    outcome
}
