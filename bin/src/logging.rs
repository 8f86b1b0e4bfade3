//! Sets up a node's log on stderr.

use std::io::{self, IsTerminal, Write};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tracing_subscriber::filter::{EnvFilter, LevelFilter};
use tracing_subscriber::reload::Handle;
use trialog_base::escape;
use trialog_net::background_writer::BackgroundWriter;
use trialog_net::events;
use trialog_terminal::exit;

/// Lines beyond this backlog are dropped.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// The prefixes of the targets that a node logs to.
const TARGETS: [&str; 3] = ["trialog", "requests", "step_time"];

static WRITER: OnceLock<Arc<BackgroundWriter>> = OnceLock::new();
static FORMAT: OnceLock<LogFormat> = OnceLock::new();
static RELOAD: OnceLock<Reload> = OnceLock::new();

/// Replaces the logger's filter. Its argument is a value of `trialog.log.level`.
type Reload = Box<dyn Fn(Option<&str>) + Send + Sync>;

/// The format of log lines.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    Json,
}

/// Installs the logger. `TRIALOG_LOG` selects the level, which defaults to info.
pub fn init(format: LogFormat) {
    init_with(format, &std::env::var("TRIALOG_LOG").unwrap_or_default());
}

/// The value of `TRIALOG_LOG` for the nodes of `trialog dev`. The default omits the lines on memory
/// budgets and threads, so that the output begins with the addresses.
pub fn dev_setting() -> String {
    std::env::var("TRIALOG_LOG")
        .ok()
        .filter(|setting| !setting.is_empty())
        .unwrap_or_else(|| "trialog::runtime=warn".to_owned())
}

/// Installs the logger, with `setting` in place of `TRIALOG_LOG`.
pub fn init_with(format: LogFormat, setting: &str) {
    let error = filter(setting).err();
    let setting = if error.is_none() { setting } else { "" };
    if let Ok(writer) = BackgroundWriter::start("log", QUEUED_BYTES_MAX, io::stderr()) {
        WRITER.get_or_init(|| writer);
    }
    let has_colours = format == LogFormat::Text && io::stderr().is_terminal();
    let logger = tracing_subscriber::fmt()
        .with_env_filter(filter_at(setting, None))
        .with_target(false)
        .with_writer(move || LineWriter { has_colours })
        // Reporting a failed write to stderr on stderr would panic.
        .log_internal_errors(false);
    match FORMAT.get_or_init(|| format) {
        LogFormat::Text => {
            let logger = logger.with_ansi(has_colours).with_filter_reloading();
            follow_level(logger.reload_handle(), setting);
            logger.init();
        }
        LogFormat::Json => {
            let logger = logger.json().flatten_event(true).with_filter_reloading();
            follow_level(logger.reload_handle(), setting);
            logger.init();
        }
    }
    if let Some(error) = error {
        tracing::warn!(
            "Ignoring TRIALOG_LOG: {error}. Set a log level, such as TRIALOG_LOG=debug."
        );
    }
}

/// Lets `trialog.log.level` replace the filter behind `handle`.
fn follow_level<S: 'static>(handle: Handle<EnvFilter, S>, setting: &str) {
    let setting = setting.to_owned();
    // A reload fails only if the logger has been dropped.
    let reload = move |level: Option<&str>| _ = handle.reload(filter_at(&setting, level));
    RELOAD.get_or_init(|| Box::new(reload));
    events::SET_LEVEL.get_or_init(|| |level| RELOAD.get().expect("it is set first")(level));
}

/// The filter of a valid `TRIALOG_LOG`, with the value of `trialog.log.level`. The property selects
/// no library's trace, because that may show secrets. Nor can a client silence the audit trail with it.
fn filter_at(setting: &str, level: Option<&str>) -> EnvFilter {
    let audit = level.map(|_| format!("{}=info", events::AUDIT_TARGET));
    let audit = audit.unwrap_or_default();
    let level = match level {
        Some("trace") => "debug,requests=trace",
        level => level.unwrap_or_default(),
    };
    EnvFilter::new(format!("info,{audit},{setting},{level}"))
}

/// Escapes the invisible characters in a log line, and writes it. The logger passes each line in one call.
struct LineWriter {
    has_colours: bool,
}

impl Write for LineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = match self.has_colours {
            true => escape_except_colours(&text).into(),
            false => escape::output(&text),
        };
        match WRITER.get().map(Arc::as_ref) {
            Some(mut writer) => writer.write_all(text.as_bytes())?,
            None => io::stderr().write_all(text.as_bytes())?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Keeps the logger's own sequences, such as `ESC [ 32 m`.
fn escape_except_colours(line: &str) -> String {
    let mut parts = line.split("\x1b[");
    let mut escaped = escape::output(parts.next().unwrap_or_default()).into_owned();
    for part in parts {
        let command = part.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';');
        escaped += match command.starts_with('m') {
            true => "\x1b[",
            false => "\\u001b[",
        };
        escaped += &escape::output(part);
    }
    escaped
}

/// Parses `TRIALOG_LOG`. `EnvFilter` takes a misspelled level for a target, and disables all targets that are not named. Either would
/// hide even errors.
fn filter(setting: &str) -> Result<EnvFilter, String> {
    let is_unknown = |word: &&str| {
        !word.is_empty()
            && !word.contains('=')
            && word.parse::<LevelFilter>().is_err()
            && !TARGETS.iter().any(|target| word.starts_with(target))
    };
    match setting.split(',').map(str::trim).find(is_unknown) {
        Some(word) => Err(format!(
            "{word} is not one of error, warn, info, debug and trace"
        )),
        None => EnvFilter::try_new(format!("info,{setting}")).map_err(|error| error.to_string()),
    }
}

/// Gives the queued lines time to be written before the process ends.
pub fn flush() {
    if let Some(writer) = WRITER.get() {
        writer.drain(Duration::from_secs(2));
    }
}

/// Reports the error that ends the process, as JSON if the log is JSON.
pub fn fatal(message: &str) {
    if FORMAT.get() == Some(&LogFormat::Json) && tracing::enabled!(tracing::Level::ERROR) {
        tracing::error!("{message}");
        flush();
    } else {
        exit::say(message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_coloured_line_keeps_only_its_colours() {
        let line = escape_except_colours("\x1b[1;32mINFO\x1b[0m \x1b[2J\x1b]0;\u{202e}\n");
        assert_eq!(line, "\x1b[1;32mINFO\x1b[0m \\u001b[2J\\u001b]0;\\u202e\n");
    }
}
