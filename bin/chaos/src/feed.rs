//! Reads the records of `--feed-file` and `--feed-command`: one JSON object on each line.

use std::collections::BTreeSet;
use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use trialog_chaos::rule::{Feed, IdField, Inputs, Line, RepeatedId, Source};
use trialog_sim::clock::SECOND;
use trialog_terminal::exit::Failure;

use super::args::Args;
use super::feed_line;
use super::shell::{self, Job};

/// A run without a duration gets the records for this time.
const OPEN_DURATION: u64 = 3600 * SECOND;

/// Reads no more than faults of this duration can use, so a command need not end.
pub fn of(args: &Args, seed: u64, duration: Option<u64>) -> Result<Option<Feed>, Failure> {
    let Some(rate) = args.feed else {
        return Ok(None);
    };
    let inputs = args.inputs();
    let lines_max = (duration.unwrap_or(OPEN_DURATION) / SECOND + 2) as usize * rate as usize;
    let source = if let Some(path) = &args.feed_file {
        let name = path.display().to_string();
        let lines = File::open(path).and_then(|file| shell::read_lines(file, lines_max));
        listed(
            &inputs,
            &name,
            &lines.map_err(|error| Failure::config(format_args!("cannot read {name}: {error}")))?,
        )?
    } else if let Some(text) = &args.feed_command {
        let environment = vec![
            ("TRIALOG_SEED", seed.to_string()),
            ("TRIALOG_RECORDS", lines_max.to_string()),
        ];
        let mut command = shell::command(text, &environment);
        let timeout = Duration::from_nanos(args.startup.nanos());
        let job = Job::start(
            "--feed-command",
            command.stdout(Stdio::piped()),
            lines_max,
            timeout,
        );
        listed(
            &inputs,
            "the output of --feed-command",
            &job.and_then(Job::wait).map_err(Failure::config)?,
        )?
    } else {
        Source::Numbered {
            value: args.feed_value.clone(),
            keys: args.feed_keys,
        }
    };
    Ok(Some(Feed {
        inputs,
        rate,
        source,
    }))
}

pub fn validate_inputs(inputs: &Inputs) -> Result<(), Failure> {
    if BTreeSet::from_iter(&inputs.topics).len() < inputs.topics.len() {
        return Err(Failure::usage("--input names a topic twice"));
    }
    if inputs.is_join && inputs.topics.len() < 2 {
        return Err(Failure::usage(
            "--join needs several topics, as in --input orders,payments",
        ));
    }
    Ok(())
}

pub fn require_unique_ids(feed: &Feed, field: &IdField) -> Result<(), Failure> {
    match feed.repeated_id(field) {
        None => Ok(()),
        Some(RepeatedId::WithinInput) => Err(Failure::usage(
            "the feed has an id twice, so a repeated record could hide a lost one; give --match a unique field, such as value or header:id",
        )),
        Some(RepeatedId::AcrossInputs) => Err(Failure::usage(
            "the feed has the same id in two inputs. If the application joins such records into one result, add --join. If each has its own, give --match a unique field, such as value or header:id",
        )),
    }
}

fn listed(inputs: &Inputs, name: &str, lines: &[Vec<u8>]) -> Result<Source, Failure> {
    let lines = lines
        .iter()
        .zip(1..)
        .filter(|(line, _)| !line.trim_ascii().is_empty());
    let mut first_topic = None;
    let records = lines.map(|(line, number)| {
        let reject = |why: String| Failure::config(format_args!("{name}, line {number}: {why}"));
        let (topic, record) = feed_line::parse(line).map_err(|why| reject(format!(
            r#"{why}. A line looks like {{"key": "a", "value": "text"}} or {{"value_base64": "AAE="}}"#
        )))?;
        let topic = topic.map(|topic| topic.escape_ascii().to_string());
        let input = input_of(inputs, topic, &mut first_topic).map_err(reject)?;
        Ok(Line { input, record })
    });
    let records: Vec<_> = records.collect::<Result<_, Failure>>()?;
    if records.is_empty() {
        return Err(Failure::config(format_args!("{name} has no records")));
    }
    Ok(Source::Listed(records))
}

/// The index of a line's input. A single input takes the export of any one topic.
fn input_of(
    inputs: &Inputs,
    topic: Option<String>,
    first_topic: &mut Option<String>,
) -> Result<usize, String> {
    match (&inputs.topics[..], topic) {
        ([_], None) => Ok(0),
        ([_], Some(topic)) => match first_topic.get_or_insert_with(|| topic.clone()) {
            first if *first == topic => Ok(0),
            first => Err(format!(
                "it names the topic {topic}, and an earlier line names {first}; give --input all topics of the feed, separated by commas"
            )),
        },
        (_, None) => Err(format!(
            "it needs a `topic`, because the inputs are {inputs}"
        )),
        (topics, Some(topic)) => topics
            .iter()
            .position(|input| *input == topic)
            .ok_or_else(|| format!("it names the topic {topic}, but the inputs are {inputs}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_goes_to_its_topic_or_is_rejected() {
        // A dot is a line without a topic.
        for (topics, lines, expected) in [
            ("a", "x.x", Some(vec![0, 0, 0])),
            ("a", "ab", None),
            ("ab", "bab", Some(vec![1, 0, 1])),
            ("ab", "a.", None),
            ("ab", "ax", None),
        ] {
            let inputs = Inputs {
                topics: topics.chars().map(String::from).collect(),
                is_join: false,
            };
            let text = Vec::from_iter(lines.chars().map(|topic| match topic {
                '.' => b"{}".to_vec(),
                _ => format!(r#"{{"topic": "{topic}"}}"#).into_bytes(),
            }));
            let routed = match listed(&inputs, "feed", &text) {
                Ok(Source::Listed(lines)) => {
                    Some(Vec::from_iter(lines.iter().map(|line| line.input)))
                }
                Ok(Source::Numbered { .. }) | Err(_) => None,
            };
            assert_eq!(routed, expected, "{topics} {lines}");
        }
    }
}
