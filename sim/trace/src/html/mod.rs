//! The HTML report: one offline file with the page, its styles and scripts, and the trace as JSON.
//!
//! Text from a run enters the page only through that JSON, and the scripts insert it only as text nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};
use trialog_base::escape::is_invisible;
use trialog_sim_base::Violation;

use crate::event::{Event, Kind, Rank};
use crate::explain::Trace;

const PAGE: &str = include_str!("report.html");
const STYLE: &str = include_str!("report.css");
const SCRIPT: &str = concat!(
    include_str!("model.js"),
    include_str!("charts.js"),
    include_str!("panels.js"),
    include_str!("application.js"),
    include_str!("main.js"),
);

/// The most events that a report lists besides the changes and the explanation.
const EVENTS_MAX: usize = 12_000;
/// Above this number of offset samples, those of unaffected partitions are thinned.
const SAMPLES_MAX: usize = 150_000;

#[derive(Serialize)]
struct Data<'a> {
    run: Value,
    /// Rows refer to these by index.
    strings: Vec<String>,
    rows: Vec<Row<'a>>,
    samples: Samples<'a>,
}

/// Time, rank, its gap if it explains the violation, the nodes at both ends (0 is a client), the strings (actor, partition, topic,
/// group, description), and the payload of a change. `model.js` unpacks it.
#[derive(Serialize)]
struct Row<'a>(
    u64,
    u8,
    Option<usize>,
    [Option<i32>; 2],
    [usize; 5],
    Option<&'a Kind>,
);

/// By partition and node: time, log start, log end, synced offset, high watermark.
type Samples<'a> = BTreeMap<&'a str, BTreeMap<i32, Vec<(u64, i64, i64, i64, i64)>>>;

/// The report of a simulated run. The scripts read the fields of `run`.
#[must_use]
pub fn simulation_html(mut run: Value, violation: Option<&Violation>, trace: &Trace) -> String {
    let failure = violation.zip(trace.failure.as_ref()).map(|(violation, failure)| {
        let acknowledgement = failure.acknowledgement.map(|index| &trace.events[index]);
        json!({
            "invariant": violation.invariant.name(),
            "rule": violation.invariant.rule(),
            "message": crate::prose(&violation.message),
            "at": violation.at,
            "subject": failure.focus.subject(),
            "focus": failure.focus,
            "acknowledgement": acknowledgement.map(|event| json!({"at": event.at_ns, "text": event.sentence(Some(failure.focus.subject()))})),
        })
    });
    run["failure"] = failure.into();
    page(run, trace)
}

/// The report of a run of `trialog chaos`. `application.js` reads the fields of `run`.
#[must_use]
pub fn application_html(run: Value, events: Vec<Event>) -> String {
    page(run, &Trace::new(events, None, None))
}

fn page(mut run: Value, trace: &Trace) -> String {
    let (strings, rows) = rows(trace);
    run["release"] = env!("CARGO_PKG_VERSION").into();
    run["end"] = trace.events.last().map_or(0, |event| event.at_ns).into();
    run["omitted"] = (trace.events.len() - rows.len()).into();
    let data = serde_json::to_string(&Data {
        run,
        strings,
        rows,
        samples: samples(trace),
    })
    .expect("all keys are strings or numbers");
    // Without `<`, no text can end the script element. The data goes in last, so no placeholder in it is expanded.
    PAGE.replacen("/* style */", STYLE, 1)
        .replacen("/* script */", SCRIPT, 1)
        .replacen(
            "/* data */",
            &show_invisible(&data).replace('<', "\\u003c"),
            1,
        )
}

/// Makes the strings in `json` spell out their invisible characters. A browser obeys bidirectional controls even in text nodes.
fn show_invisible(json: &str) -> String {
    let mut shown = String::with_capacity(json.len());
    for character in json.chars() {
        if is_invisible(character) {
            shown.push('\\');
            shown.extend(character.escape_unicode());
        } else {
            shown.push(character);
        }
    }
    shown
}

fn rows(trace: &Trace) -> (Vec<String>, Vec<Row<'_>>) {
    let failure = trace.failure.as_ref();
    let gaps = trace.gaps();
    let (mut kept, mut optional): (Vec<usize>, Vec<usize>) = (0..trace.events.len())
        .partition(|index| gaps.contains_key(index) || trace.events[*index].rank() == Rank::Change);
    optional.sort_by_cached_key(|index| {
        let event = &trace.events[*index];
        Reverse((
            failure.is_some_and(|failure| failure.focus.includes(event)),
            event.rank(),
            *index,
        ))
    });
    kept.extend(optional.into_iter().take(EVENTS_MAX));
    kept.sort_unstable();

    let (mut strings, mut indexes) = (Vec::new(), BTreeMap::new());
    let mut intern = |text: Option<String>| {
        *indexes
            .entry(text.unwrap_or_default())
            .or_insert_with_key(|text: &String| {
                strings.push(text.clone());
                strings.len() - 1
            })
    };
    let rows = kept.iter().map(|index| {
        let event = &trace.events[*index];
        let texts = [
            Some(event.actor()),
            event.partition.clone(),
            event.topic.clone(),
            event.group.clone(),
            Some(event.description()),
        ];
        let change = (event.rank() == Rank::Change).then_some(&event.kind);
        Row(
            event.at_ns,
            event.rank() as u8,
            gaps.get(index).copied(),
            ends(event),
            texts.map(&mut intern),
            change,
        )
    });
    let rows = rows.collect();
    (strings, rows)
}

fn ends(event: &Event) -> [Option<i32>; 2] {
    match event.message() {
        Some(message) if message.outgoing => [event.node, message.peer.or(Some(0))],
        Some(message) => [message.peer.or(Some(0)), event.node],
        None => [event.node.or(event.client.as_ref().map(|_| 0)), None],
    }
}

fn samples(trace: &Trace) -> Samples<'_> {
    let total = trace
        .events
        .iter()
        .filter(|event| matches!(event.kind, Kind::Replica(_)))
        .count();
    // A thinned series keeps the last sample of each second.
    let resolution = if total > SAMPLES_MAX {
        trialog_sim_base::clock::SECOND
    } else {
        1
    };
    let mut samples = Samples::new();
    for event in &trace.events {
        if let (Kind::Replica(change), Some(node), Some(partition)) =
            (&event.kind, event.node, event.partition.as_deref())
        {
            let series = samples
                .entry(partition)
                .or_default()
                .entry(node)
                .or_default();
            if event.rank() < Rank::Change && trace.affected_log() != Some(partition) {
                series.pop_if(|last| last.0 / resolution == event.at_ns / resolution);
            }
            let now = &change.now;
            series.push((
                event.at_ns,
                now.start,
                now.end,
                now.synced,
                now.high_watermark,
            ));
        }
    }
    samples
}
