//! Reads a password from a file, a pipe or the terminal. Other users of a machine can see a command line, so it never comes from there.

use std::io::{self, IsTerminal, Write};
use std::path::Path;

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use trialog_terminal::exit::Failure;

/// One line, without its line ending.
pub fn read(file: Option<&Path>) -> Result<String, Failure> {
    let text = match file {
        Some(path) => std::fs::read_to_string(path),
        None if io::stdin().is_terminal() => prompt_twice(),
        None => io::read_to_string(io::stdin()),
    };
    let text =
        text.map_err(|error| Failure::failed(format_args!("cannot read the password: {error}.")))?;
    match text.lines().collect::<Vec<_>>()[..] {
        [line] if !line.is_empty() => Ok(line.to_owned()),
        _ => Err(Failure::usage(
            "the password must be one line that is not empty.",
        )),
    }
}

fn prompt_twice() -> io::Result<String> {
    let original = tcgetattr(io::stdin())?;
    let mut hidden = original.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    hidden.local_modes.insert(LocalModes::ECHONL);
    tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
    let lines = prompt("Password: ").and_then(|first| Ok((first, prompt("Repeat it: ")?)));
    tcsetattr(io::stdin(), OptionalActions::Now, &original)?;
    let (first, second) = lines?;
    (first == second)
        .then_some(first)
        .ok_or_else(|| io::Error::other("the two entries differ"))
}

fn prompt(text: &str) -> io::Result<String> {
    io::stderr().write_all(text.as_bytes())?;
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(line)
}
