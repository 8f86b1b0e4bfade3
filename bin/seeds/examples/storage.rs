//! `trialog sim storage` without the node, for a short way from an edit in the log to a seed.
//! `tests/chore storage` builds and runs it.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use clap::Parser;
use trialog_base::mutant::MutantId as Mutant;
use trialog_platform::allocator::{self, Allocator};
use trialog_seeds::printable_lines;
use trialog_seeds::small_world::{self, MutantCatalog};
use trialog_terminal::exit::{self, Failure};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Run the log store alone, and crash and recover it after every disk operation.
#[derive(Parser)]
#[command(bin_name = "tests/chore storage")]
struct Cli {
    #[command(flatten)]
    args: small_world::Args<LogMutants>,
}

/// The mutants of the packages that the storage world runs.
struct LogMutants;

impl MutantCatalog for LogMutants {
    fn named(name: &str) -> Result<Mutant, String> {
        let packages = [
            trialog_base::Mutant::ALL,
            trialog_log::Mutant::ALL,
            trialog_log::format::Mutant::ALL,
        ];
        let mut all = packages.into_iter().flatten().copied();
        all.find(|mutant| mutant.name() == name)
            .ok_or_else(|| "the log has no such mutant".to_owned())
    }
}

fn main() -> ExitCode {
    allocator::disable_huge_pages();
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => return exit::usage(error),
    };
    match small_world::run(&trialog_sim_storage::WORLD, &cli.args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure { code, message }) => {
            if !message.is_empty() {
                exit::say(printable_lines(&message));
            }
            ExitCode::from(code)
        }
    }
}
