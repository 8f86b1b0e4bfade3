//! The confirmation before a change that is expensive or loses data.

use std::io::{self, IsTerminal, Write};

use crate::exit::Failure;

/// Prompts for `action`, such as "run this plan". Fails unless the user confirms it on a terminal.
pub fn confirm(action: &str) -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(format_args!(
            "nothing was changed. Pass --yes to {action} without a terminal."
        )));
    }
    let mut reply = String::new();
    write!(io::stderr(), "Do you want to {action}? [y/N] ")
        .and_then(|()| io::stdin().read_line(&mut reply))
        .map_err(Failure::failed)?;
    match reply.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::failed("nothing was changed.")),
    }
}
