//! The flag `-X NAME=VALUE`, or `--command-property`, which sets a client property.
//!
//! In some subcommands `-X` sets a topic or broker property, so it cannot be an ordinary global flag. Those get only the long name.

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use trialog_client::properties::Override;

const ID: &str = "command_property";

/// The client properties of the command line. Declare this field after the subcommand, and before `bootstrap_server`.
pub struct ClientProperties {
    /// In the order of the command line.
    pub values: Vec<Override>,
    /// Whether `--bootstrap-server` was typed, and does not come from the environment.
    pub has_bootstrap_flag: bool,
}

impl clap::Args for ClientProperties {
    fn augment_args(command: Command) -> Command {
        if !command.has_subcommands() {
            let flag = flag_of(&command);
            return command.arg(flag);
        }
        // A global flag receives the values of the subcommand. They would replace any given before it, so it accepts none itself.
        let reject = |_: &str| Err::<Override, _>("put this flag after the subcommand");
        let receiver = flag().short('X').global(true).hide(true);
        command
            .mut_subcommands(add_to_subcommand)
            .arg(receiver.value_parser(reject))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for ClientProperties {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let values = matches.get_many::<Override>(ID).into_iter().flatten();
        Ok(ClientProperties {
            values: values.cloned().collect(),
            has_bootstrap_flag: matches.value_source("bootstrap_server")
                == Some(ValueSource::CommandLine),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn add_to_subcommand(command: Command) -> Command {
    let flag = flag_of(&command);
    command
        .mut_subcommands(add_to_subcommand)
        .arg(flag.help_heading("Common options"))
}

/// The flag, with its short name unless `command` uses that.
fn flag_of(command: &Command) -> Arg {
    let is_taken = command
        .get_arguments()
        .any(|argument| argument.get_short() == Some('X'));
    if is_taken { flag() } else { flag().short('X') }
}

fn flag() -> Arg {
    Arg::new(ID)
        .long("command-property")
        .value_name("NAME=VALUE")
        .action(ArgAction::Append)
        .value_parser(value_parser!(Override))
        .help("Set a client property, such as security.protocol=SSL. Overrides --command-config. Repeatable")
}
