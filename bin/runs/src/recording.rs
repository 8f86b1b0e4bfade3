//! `trialog sim replay DIR`: re-executes the recordings of a real node, and compares each effect.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use trialog_base::config::Config;
use trialog_base::io::{Effects, Input, Wake};
use trialog_base::time::{Instant, Now};
use trialog_core::node::Node;
use trialog_net::driver::Machine;
use trialog_net::recorder;
use trialog_net::recorder::replay::{ReplayError, Replayed, replay};
use trialog_sim::trace::Event;
use trialog_sim_tracer::Tracer;
use trialog_terminal::exit::{self, Failure};

use super::events::{Printer, Selection};

/// Replays every recording of a directory, or one file.
pub fn run(path: &Path, selection: &Selection) -> Result<(), Failure> {
    let files = match path.is_dir() {
        true => recorder::recordings(path).map_err(Failure::failed)?,
        false if path.is_file() => vec![path.to_owned()],
        false => Vec::new(),
    };
    if files.is_empty() {
        return Err(Failure::usage(format!(
            "`{}` is neither a seed nor a recording nor a plan: `trialog start CONFIG --record DIR` makes a recording",
            path.display()
        )));
    }
    exit::at_panic(|| {
        exit::say(
            "a step of the recording broke an invariant, which is a bug: please report the lines above.",
        );
    });
    let mut outcome = Ok(());
    for file in files {
        let name = file.display();
        let mut printer = Printer::new(selection)?;
        let replayed = replay_file(&file, selection, &mut |events| {
            printer.print(events);
            // A recording may end in a panic, and the last events before it matter most.
            printer.flush();
        });
        // After an upgrade, newer recordings follow these in the same directory.
        if let Err(error @ ReplayError::OtherRelease { .. }) = &replayed {
            exit::say(format_args!("{name}: {error}"));
            outcome = Err(Failure::failed(
                "the recordings of other releases were not replayed",
            ));
            continue;
        }
        let replayed = replayed.map_err(|error| Failure::failed(format!("{name}: {error}")))?;
        let torn = match replayed.torn {
            true => "; the recording is truncated, which is normal after a kill",
            false => "",
        };
        let hash = format!("{:016x}", replayed.hash);
        let text = format!(
            "{name}: {} steps and {} effects as recorded by release {}, hash {hash}{torn}",
            replayed.steps, replayed.effects, replayed.version
        );
        let json = serde_json::json!({
            "type": "summary",
            "file": name.to_string(),
            "steps": replayed.steps,
            "effects": replayed.effects,
            "release": replayed.version,
            "hash": hash,
            "truncated": replayed.torn,
        });
        printer.finish(&text, &json)?;
        if replayed.steps == 0 {
            return Err(Failure {
                code: 2,
                message: format!("{name}: it ends before its first step, so nothing was compared"),
            });
        }
    }
    outcome
}

/// Replays one recording. If the user has selected events, `output` gets those of each step.
pub(crate) fn replay_file(
    file: &Path,
    selection: &Selection,
    output: &mut dyn FnMut(Vec<Event>),
) -> Result<Replayed, ReplayError> {
    let bytes = File::open(file)
        .map(BufReader::new)
        .map_err(ReplayError::Io)?;
    replay(bytes, move |origin| {
        let config = Config::from_recorded(origin.properties)?;
        Ok(TracedNode {
            node: Node::new(config, origin.seed, origin.boot),
            tracer: selection
                .is_given()
                .then(|| Tracer::of_recording(selection.rank())),
            output,
            start: None,
        })
    })
}

struct TracedNode<'a> {
    node: Node,
    tracer: Option<Tracer>,
    output: &'a mut dyn FnMut(Vec<Event>),
    /// The time of the first step.
    start: Option<Instant>,
}

impl Machine for TracedNode<'_> {
    fn step(&mut self, now: Now, input: Input, out: &mut Effects) {
        let Some(tracer) = &mut self.tracer else {
            return self.node.step(now, input, out);
        };
        let at = now
            .mono
            .0
            .saturating_sub(self.start.get_or_insert(now.mono).0);
        (self.output)(tracer.step(at, &mut self.node, now, input, out));
    }

    fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        self.node.next_wakeup()
    }
}
