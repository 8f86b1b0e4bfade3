//! `STORAGE_FORMAT_ARGS`: flags of `trialog format` for a node that formats itself at its first start.

use clap::Parser;
use clap::error::{ContextKind, ErrorKind};
use trialog_terminal::exit::Failure;

use super::Settings;

pub const NAME: &str = "STORAGE_FORMAT_ARGS";

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct Variable {
    #[command(flatten)]
    settings: Settings,
}

/// The flags in the variable, which are separated by white space. Without the variable, all have their defaults.
pub(super) fn read() -> Result<Settings, Failure> {
    let text = std::env::var_os(NAME).unwrap_or_default();
    let text = text.to_str().ok_or_else(|| invalid("it is not UTF-8"))?;
    match Variable::try_parse_from(text.split_ascii_whitespace()) {
        Ok(variable) => Ok(variable.settings),
        Err(error) => Err(invalid(&describe(&error))),
    }
}

fn invalid(why: &str) -> Failure {
    Failure::config(format_args!("{NAME} in the environment: {why}."))
}

fn describe(error: &clap::Error) -> String {
    if error.kind() == ErrorKind::UnknownArgument {
        // Any other word may be the rest of a password with a space.
        let word = error.get(ContextKind::InvalidArg).map(ToString::to_string);
        let flag = word.filter(|word| word.starts_with('-') && !word.contains(']'));
        return format!(
            "{} is unexpected. The variable takes -t, -s, -I, -N, -g, -r, -f and -S of `trialog format`, or their long forms, and no value may contain a space",
            flag.as_deref().unwrap_or("a word")
        );
    }
    let message = error.to_string();
    let line = message.lines().next().unwrap_or_default();
    line.trim_start_matches("error: ").to_owned()
}
