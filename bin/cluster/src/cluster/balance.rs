//! `trialog cluster balance`: shows and pauses self-healing. Also keeps it away from drained brokers.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use serde_json::json;
use trialog_client::balance::{self, EXCLUDE, PAUSE_UNTIL};
use trialog_client::configs::{self, Changes, Operation};
use trialog_client::offsets::epoch_ms;
use trialog_client::{Client, Error};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::{joined, plain};
use trialog_wire::wire::ErrorCode;

use crate::options::Options;
use crate::status;

const PAUSE_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// The arguments of `trialog cluster balance`.
#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Start no further moves for a while, as for planned work. Running moves continue.
    Pause {
        /// When the pause ends by itself.
        #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = pause_duration)]
        duration: Duration,
    },
    /// End a pause.
    Resume,
}

/// Runs `trialog cluster balance`.
pub fn run(args: &Args, options: &Options) -> Result<(), Failure> {
    let client = &mut options.connect()?;
    match args.command {
        None => {
            // This names a missing permission, which the probes of `status` pass over.
            client.retry(balance::of_cluster)?;
            let (servers, connector) = client.bootstrap();
            options.print(&status::read_balance(servers, connector)?, |report| {
                report.text()
            })
        }
        Some(Command::Pause { duration }) => {
            let until_ms = epoch_ms(SystemTime::now() + duration);
            alter(client, PAUSE_UNTIL, Operation::Set(until_ms.to_string()))?;
            let duration = humantime::format_duration(duration);
            options.print(&json!({ "paused_until_ms": until_ms }), |_| {
                format!("Self-healing is paused for {duration}. Running moves continue.")
            })
        }
        Some(Command::Resume) => {
            alter(client, PAUSE_UNTIL, Operation::Delete)?;
            options.print(&json!({ "paused_until_ms": null }), |_| {
                "Self-healing is not paused.".to_owned()
            })
        }
    }
}

/// Whether the controller runs self-healing. False without the right to find that out.
pub fn is_on(client: &mut Client) -> bool {
    let settings = client.retry(balance::of_cluster);
    settings.is_ok_and(|settings| !settings.state.enabled.is_empty())
}

/// Excludes brokers before their drain if self-healing is on, because it would fill them again.
pub fn exclude(client: &mut Client, drained: &BTreeSet<i32>) -> Result<(), Error> {
    let mut is_on = false;
    let mut excluded = drained.clone();
    // The dynamic list replaces those in the brokers' files, so it must have their ids too.
    client.retry(|client| {
        for (id, address) in client.brokers()? {
            let settings = balance::read(&client.call(&address, &balance::request(Some(id)))?)?;
            is_on |= !settings.enabled.is_empty() || !settings.state.enabled.is_empty();
            excluded.extend(settings.excluded);
        }
        Ok(())
    })?;
    if is_on {
        store_excluded(client, &excluded)?;
        exit::say(format_args!(
            "added {} to {EXCLUDE}, so self-healing moves no replica there. `trialog cluster unregister` removes an id again.",
            joined(&Vec::from_iter(drained))
        ));
    }
    Ok(())
}

/// Lets a future broker with this id get its share. The broker is unregistered by now, which needs
/// no right to the properties, so a failure is only reported.
pub fn end_exclusion(client: &mut Client, id: i32) {
    let result = match client.retry(balance::of_cluster) {
        Ok(mut settings) => {
            if !settings.excluded.remove(&id) {
                return;
            }
            store_excluded(client, &settings.excluded)
        }
        Err(error) if error.code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED => return,
        Err(error) => Err(error),
    };
    match result {
        Ok(()) => exit::say(format_args!("removed {id} from {EXCLUDE}.")),
        Err(error) => exit::say(format_args!(
            "{EXCLUDE} may still list {id}: {}.",
            plain(&error.message)
        )),
    }
}

/// Sets the entire list, because Kafka's controller cannot append to a property that it lacks.
fn store_excluded(client: &mut Client, ids: &BTreeSet<i32>) -> Result<(), Error> {
    let operation = if ids.is_empty() {
        Operation::Delete
    } else {
        Operation::Set(joined(&Vec::from_iter(ids)))
    };
    alter(client, EXCLUDE, operation)
}

fn alter(client: &mut Client, name: &str, operation: Operation) -> Result<(), Error> {
    configs::alter_broker(client, None, &Changes::from([(name.to_owned(), operation)]))?;
    Ok(())
}

fn pause_duration(text: &str) -> Result<Duration, &'static str> {
    humantime::parse_duration(text)
        .ok()
        .filter(|duration| !duration.is_zero() && *duration <= PAUSE_MAX)
        .ok_or("expected a duration above 0 and up to 365d, such as 30m or 2h")
}
