//! `trialog user`: lists, sets and deletes the SCRAM credentials in a cluster's metadata.

use std::path::PathBuf;

use serde::Serialize;
use trialog_client::users::{self, Credential};
use trialog_sasl::Mechanism;
use trialog_sasl::scram::{Hash, ITERATIONS};
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{plain, table};
use trialog_wire::wire::Str;

use super::password;
use crate::options::{Options, name};

/// The arguments of `trialog user`.
#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the users that have SCRAM credentials.
    List,
    /// Create a user, or change its password. The password comes from a prompt, from stdin or from a file.
    Set {
        #[command(flatten)]
        selection: Selection,
        /// Read the password from this file, which has one line.
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// The iteration count of the password hash, from 4096 to 16384.
        #[arg(long, value_name = "COUNT", default_value_t = *ITERATIONS.start(), value_parser = iterations)]
        iterations: i32,
    },
    /// Delete a user's credentials. Its ACLs and open connections remain.
    Delete {
        #[command(flatten)]
        selection: Selection,
        /// Succeed if the user does not exist.
        #[arg(long)]
        if_exists: bool,
    },
}

#[derive(clap::Args)]
struct Selection {
    #[arg(value_parser = name)]
    user: Str,
    /// SCRAM-SHA-256 or SCRAM-SHA-512. Default: both.
    #[arg(long, value_parser = mechanism)]
    mechanism: Option<Hash>,
}

#[derive(Serialize)]
struct Row {
    user: String,
    mechanism: &'static str,
    iterations: i32,
}

/// Runs a `user` subcommand.
pub fn run(Args { command, options }: &Args) -> Result<(), Failure> {
    let client = &mut options.connect()?;
    match command {
        Command::List => options.print(&rows(&users::list(client, None)?), |rows| {
            let cells = |row: &Row| {
                [
                    row.user.clone(),
                    row.mechanism.to_owned(),
                    row.iterations.to_string(),
                ]
            };
            table(["user", "mechanism", "iterations"], rows.iter().map(cells))
        }),
        Command::Set {
            selection,
            password_file,
            iterations,
        } => {
            let password = password::read(password_file.as_deref())?;
            let hashes = [Hash::Sha256, Hash::Sha512]
                .into_iter()
                .filter(|hash| selection.includes(*hash));
            let credentials = Vec::from_iter(hashes.map(|hash| Credential {
                user: selection.user.clone(),
                hash,
                iterations: *iterations,
            }));
            for credential in &credentials {
                users::set(client, credential, &password)?;
            }
            options.print(&rows(&credentials), |rows| selection.sentence("Set", rows))
        }
        Command::Delete {
            selection,
            if_exists,
        } => {
            let mut credentials = users::list(client, Some(&selection.user))?;
            credentials.retain(|credential| selection.includes(credential.hash));
            if credentials.is_empty() && !if_exists {
                return Err(Failure::failed(
                    selection.sentence("", &[]) + " See `trialog user list`.",
                ));
            }
            for credential in &credentials {
                users::delete(client, credential)?;
            }
            options.print(&rows(&credentials), |rows| {
                selection.sentence("Deleted", rows)
            })
        }
    }
}

impl Selection {
    fn includes(&self, hash: Hash) -> bool {
        self.mechanism.is_none_or(|selected| selected == hash)
    }

    fn sentence(&self, verb: &str, rows: &[Row]) -> String {
        let user = plain(&self.user);
        match Vec::from_iter(rows.iter().map(|row| row.mechanism)).join(" and ") {
            none if none.is_empty() => {
                let mechanism = self
                    .mechanism
                    .map_or("SCRAM", |hash| Mechanism::Scram(hash).name());
                format!("User {user} has no {mechanism} credential.")
            }
            mechanisms => format!("{verb} the password of user {user} for {mechanisms}."),
        }
    }
}

fn rows(credentials: &[Credential]) -> Vec<Row> {
    let row = |credential: &Credential| Row {
        user: credential.user.to_string(),
        mechanism: Mechanism::Scram(credential.hash).name(),
        iterations: credential.iterations,
    };
    credentials.iter().map(row).collect()
}

fn mechanism(text: &str) -> Result<Hash, &'static str> {
    match Mechanism::parse(&text.to_ascii_uppercase()) {
        Ok(Mechanism::Scram(hash)) => Ok(hash),
        Ok(_) | Err(_) => Err("expected SCRAM-SHA-256 or SCRAM-SHA-512"),
    }
}

fn iterations(text: &str) -> Result<i32, String> {
    let count = text.parse().ok().filter(|count| ITERATIONS.contains(count));
    count.ok_or_else(|| format!("expected {} to {}", ITERATIONS.start(), ITERATIONS.end()))
}
