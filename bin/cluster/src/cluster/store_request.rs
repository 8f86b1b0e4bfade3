//! Requests to one broker about its object store, for `rebind-store` and `check-store`.
//!
//! A command sets `trialog.remote.rebind`, waits for the broker's report, and removes the property.
//! So it needs no access to the store. The request of an interrupted command expires after
//! `--timeout`.

use std::time::SystemTime;

use trialog_client::configs::{self, Changes, Operation};
use trialog_client::offsets::epoch_ms;
use trialog_client::{Client, Error};
use trialog_extension::Report;
use trialog_extension::command::{REBIND, RebindMode, RebindRequest};
use trialog_extension::report::store::{CheckReport, Sample, StoreReport};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::plain;

/// The broker that has the store.
pub struct Target {
    pub broker: i32,
    pub address: String,
}

impl Target {
    /// Finds the broker, names its store on stderr, and returns its report.
    pub fn open(client: &mut Client, broker: i32) -> Result<(Target, StoreReport), Failure> {
        let address = client.retry(|client| client.brokers())?.remove(&broker);
        let address = address
            .ok_or_else(|| Failure::failed("that broker is not running. See `trialog status`."))?;
        let target = Target { broker, address };
        let report = client.retry(|client| target.report(client))?.ok_or_else(|| {
            Failure::failed("that broker reports no object store. It needs Trialog with tiered storage, and you need DescribeConfigs on the cluster.")
        })?;
        let url = plain(&report.binding.url);
        exit::say(format_args!(
            "checking the object store {url} of broker {broker}."
        ));
        Ok((target, report))
    }

    /// Submits a request that binds nothing. Returns its sample, and the broker's latest check.
    pub fn sample(
        &self,
        client: &mut Client,
        mode: RebindMode,
    ) -> Result<(Sample, Option<CheckReport>), Error> {
        self.submit(client, mode, |request, report| {
            let binding = &report.binding;
            let sample = binding.sample.filter(|_| binding.rebind == Some(request))?;
            Some((sample, binding.check.clone()))
        })
    }

    pub fn report(&self, client: &mut Client) -> Result<Option<StoreReport>, Error> {
        let response = client.call(&self.address, &StoreReport::request(self.broker))?;
        Ok(StoreReport::read(&response))
    }

    /// Keeps a request in the property until the broker's report has its result.
    pub fn submit<T>(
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
