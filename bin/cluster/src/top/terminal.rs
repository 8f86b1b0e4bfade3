//! Redraws the screen, and restores the terminal when the user quits. The last frame stays visible.

use std::io::{self, Read, Write};

use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::signals;

use super::text::Size;

const HOME: &str = "\x1b[H";
const CLEAR_LINE: &str = "\x1b[2K";
const CLEAR_BELOW: &str = "\x1b[J";
/// For a terminal that does not know its size.
const DEFAULT_SIZE: Size = Size {
    columns: 80,
    lines: 24,
};

pub struct Terminal {
    /// The modes of stdin before the start, if it is a terminal.
    original: Option<Termios>,
}

impl Terminal {
    /// From now on, `q` and the stop signals end the process, also while it waits for a broker.
    pub fn open() -> Result<Terminal, Failure> {
        let original = tcgetattr(io::stdin()).ok();
        let modes = original.clone();
        let quit = move || {
            // The lock keeps a frame from being drawn in part.
            let _stdout = io::stdout().lock();
            restore(modes.as_ref());
            std::process::exit(0)
        };
        signals::on_stop(quit.clone())?;
        if let Some(mut modes) = original.clone() {
            modes
                .local_modes
                .remove(LocalModes::ICANON | LocalModes::ECHO);
            modes.special_codes[SpecialCodeIndex::VMIN] = 1;
            // Without these modes, `q` needs Enter.
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, &modes);
            std::thread::spawn(move || {
                let mut keys = io::stdin().lock().bytes().map_while(Result::ok);
                if keys.any(|key| key.eq_ignore_ascii_case(&b'q')) {
                    quit();
                }
            });
        }
        Ok(Terminal { original })
    }

    /// Replaces the screen with the lines for its present size, which must be escaped already.
    pub fn draw(&self, lines: impl FnOnce(Size) -> Vec<String>) -> Result<(), Failure> {
        let mut size = size().unwrap_or(DEFAULT_SIZE);
        // The cursor rests in the last line.
        size.lines -= 1;
        let mut screen = HOME.to_owned();
        for line in lines(size).iter().take(size.lines) {
            screen += &format!("{CLEAR_LINE}{line}\n");
        }
        screen += CLEAR_BELOW;
        let mut stdout = io::stdout().lock();
        let written = stdout.write_all(screen.as_bytes());
        written
            .and_then(|()| stdout.flush())
            .map_err(|error| exit::unwritten(&error))
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        restore(self.original.as_ref());
    }
}

/// `None` unless stdout is a terminal with a size.
pub fn size() -> Option<Size> {
    let size = tcgetwinsize(io::stdout()).ok()?;
    (size.ws_col > 0 && size.ws_row > 0).then_some(Size {
        columns: size.ws_col.into(),
        lines: size.ws_row.into(),
    })
}

fn restore(modes: Option<&Termios>) {
    if let Some(modes) = modes {
        // The terminal may be gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, modes);
    }
}
