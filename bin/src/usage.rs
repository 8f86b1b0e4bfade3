//! Parses the command line. It accepts common flags before the command, and adds the right command
//! to the errors that clap has no advice for.

#[cfg(test)]
mod tests;

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, Parser};

/// The flags with a value that may precede the command. `-X` is not among them, because its meaning
/// depends on the command.
const LEADING_OPTIONS: [&str; 4] = ["-b", "--bootstrap-server", "--command-config", "--timeout"];

/// Parses the arguments of this process.
pub fn parse<Cli: Parser>() -> Result<Cli, clap::Error> {
    let mut words = Vec::from_iter(std::env::args_os());
    let arguments = words.get_mut(1..).unwrap_or_default();
    let flags = leading_flags(arguments);
    if flags > 0 && flags < arguments.len() {
        let names = subcommand(&Cli::command(), &arguments[flags..]).0.len();
        // Without a command, clap reports the word in its place.
        arguments[..flags + names.max(1)].rotate_left(flags);
    }
    Cli::try_parse_from(&words).map_err(|mut error| {
        if let Some(tip) = tip(&Cli::command(), words.get(1..).unwrap_or_default(), &error) {
            let tips = ContextValue::StyledStrs(vec![StyledStr::from(tip)]);
            error.insert(ContextKind::Suggested, tips);
        }
        error
    })
}

/// The number of words that the common flags at the start of `arguments` take.
fn leading_flags(arguments: &[OsString]) -> usize {
    let mut count = 0;
    while let Some(word) = arguments.get(count).and_then(|word| word.to_str()) {
        let name = word.split_once('=').map_or(word, |(name, _)| name);
        if LEADING_OPTIONS.contains(&word) {
            count += 2;
        } else if LEADING_OPTIONS.contains(&name) || word.starts_with("-b") || word == "--json" {
            count += 1;
        } else {
            break;
        }
    }
    count
}

/// The names of the nested commands at the start of `arguments`, and the innermost command.
fn subcommand<'a>(root: &'a Command, arguments: &[OsString]) -> (Vec<&'a str>, &'a Command) {
    let mut names = Vec::new();
    let mut command = root;
    for word in arguments {
        let Some(inner) = command.find_subcommand(word) else {
            break;
        };
        names.push(inner.get_name());
        command = inner;
    }
    (names, command)
}

/// The advice for `error`. It repeats only command names and seeds, because other arguments may be
/// passwords.
fn tip(root: &Command, arguments: &[OsString], error: &clap::Error) -> Option<String> {
    match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let word = error.get(ContextKind::InvalidSubcommand)?.to_string();
            let name = root.find_subcommand(word)?.get_name();
            Some(format!("use 'trialog {name}'"))
        }
        ErrorKind::UnknownArgument => {
            let word = error.get(ContextKind::InvalidArg)?.to_string();
            seed_tip(root, arguments, &word)
        }
        _ => None,
    }
}

/// Some commands take a seed after a flag, and others without one.
fn seed_tip(root: &Command, arguments: &[OsString], unexpected: &str) -> Option<String> {
    let (names, command) = subcommand(root, arguments);
    let path = names.join(" ");
    if unexpected == "--seed" && command.get_positionals().any(takes_seed) {
        let words = arguments.iter().filter_map(|word| word.to_str());
        let seed = words
            .flat_map(|word| word.split('='))
            .skip_while(|word| *word != "--seed")
            .nth(1)
            .filter(|word| is_seed(word))
            .unwrap_or("SEED");
        return Some(format!("leave out --seed: 'trialog {path} {seed}'"));
    }
    let flag = match unexpected.split_once("..") {
        None if is_seed(unexpected) => "seed",
        Some((first, last)) if is_seed(first) && is_seed(last) => "seeds",
        _ => return None,
    };
    let has_flag = command
        .get_arguments()
        .any(|argument| argument.get_long() == Some(flag));
    has_flag.then(|| format!("add --{flag}: 'trialog {path} --{flag} {unexpected}'"))
}

fn takes_seed(argument: &Arg) -> bool {
    let names = argument.get_value_names().unwrap_or_default();
    names.iter().any(|name| name.as_str().starts_with("SEED"))
}

fn is_seed(word: &str) -> bool {
    word.parse::<u64>().is_ok()
}
