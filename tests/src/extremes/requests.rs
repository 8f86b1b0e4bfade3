//! Extreme numbers in the requests of clients, and in the requests and responses of peers.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use trialog_base::io::Input;
use trialog_wire::wire::ApiKey;

use super::cluster::{CLUSTER_ID, Cluster, End};
use super::message::{self, Number, Parser, distinct};
use super::workload::{MOMENT, Workload};
use super::{Sweep, pick, values};
use crate::codec::model::Kind;

/// The combinations of values for each version of a message.
const COMBINATIONS: usize = 3;

/// Each number of each step alone, in one of its versions, and combinations in every version.
pub fn of_clients(sweep: &mut Sweep) {
    let workload = Workload::single();
    let mut seen = Vec::new();
    for (index, step) in workload.steps.iter().enumerate() {
        // These steps differ only in their topic or batch.
        let is_repetition = matches!(
            step.api,
            ApiKey::Produce | ApiKey::IncrementalAlterConfigs | ApiKey::CreateTopics
        ) && step.name != "assigned CreateTopics";
        if is_repetition && seen.contains(&step.api) {
            continue;
        }
        seen.push(step.api);
        let run = |frame: Vec<u8>| {
            let mut cluster = step.before.clone();
            let end = cluster.send(step.node, step.listener, frame.into());
            let is_waiting = cluster.receive(end, MOMENT).is_none();
            let has_written = cluster.writes > step.before.writes;
            if is_waiting || has_written {
                Workload::repeat(&mut cluster, workload.steps[index..].iter().take(4));
                if has_written {
                    Workload::restart(&mut cluster, step.node);
                }
                Workload::expire(&mut cluster);
            } else {
                Workload::repeat(&mut cluster, [step]);
            }
            has_written
        };
        let mut by_name: BTreeMap<String, Vec<(i16, Bytes, Number)>> = BTreeMap::new();
        for version in step.api.versions() {
            let frame = message::request(step.api, version, &step.values);
            let parser = Parser::new(&frame, None).frame(Kind::Request, step.api, version);
            let mut numbers = distinct(parser.numbers);
            numbers.retain(|number| number.batch.is_none());
            combine(
                sweep,
                &format!("{} v{version}", step.name),
                &frame,
                &numbers,
                run,
            );
            for number in numbers {
                let versions = by_name.entry(number.name.clone()).or_default();
                versions.push((version, frame.clone(), number));
            }
        }
        for (name, versions) in by_name {
            for value in values(versions[0].2.width) {
                let name = format!("{} {name}={value}", step.name);
                let (version, frame, number) = &versions[sweep.random(&name).below(versions.len())];
                let mut frame = frame.to_vec();
                number.write(&mut frame, value);
                sweep.case(&format!("{name} v{version}"), || run(frame));
            }
        }
    }
}

/// A message between two nodes, and the cluster in which it arrives next.
struct PeerMessage {
    name: String,
    before: Cluster,
    frame: Bytes,
    /// Those that no earlier message of this name had.
    numbers: Vec<Number>,
}

/// Each number that one node sends to another during the workload, with those of replicated
/// batches and metadata records.
pub fn of_peers(sweep: &mut Sweep) {
    let mut recorder = Recorder::default();
    let workload = Workload::run(2, &mut |cluster| recorder.observe(cluster));
    assert!(recorder.messages.len() > 20, "the nodes hardly communicate");
    for message in &recorder.messages {
        let run = |changed: Vec<u8>| {
            let mut cluster = message.before.clone();
            if let Some((_, _, Input::Frame { frame, .. })) = cluster.network.front_mut() {
                *frame = changed.into();
            }
            cluster.run(5 * MOMENT);
            let steps = ["probe plain Produce", "probe plain Fetch"];
            Workload::repeat(&mut cluster, steps.map(|name| workload.step(name)));
            // The sessions of brokers and the term of the controller end.
            cluster.skip(Duration::from_secs(10));
            cluster.run(Duration::from_millis(1500));
            cluster.is_ready()
        };
        combine(sweep, &message.name, &message.frame, &message.numbers, run);
        for number in &message.numbers {
            for value in values(number.width) {
                let mut frame = message.frame.to_vec();
                number.write(&mut frame, value);
                let name = format!("{} {}={value}", message.name, number.name);
                sweep.case(&name, || run(frame));
            }
        }
    }
}

#[derive(Default)]
struct Recorder {
    messages: Vec<PeerMessage>,
    /// The requests by the end that has sent them and their correlation id.
    requests: BTreeMap<(End, Bytes), (ApiKey, i16, Option<&'static str>)>,
    last_frame: Bytes,
}

impl Recorder {
    fn observe(&mut self, cluster: &Cluster) {
        let Some((_, to, Input::Frame { conn, frame })) = cluster.network.front() else {
            return;
        };
        let Some(from) = cluster.peers.get(&(*to, *conn)) else {
            return;
        };
        if std::mem::replace(&mut self.last_frame, frame.clone()).as_ptr() == frame.as_ptr() {
            return;
        }
        // The end that connects gets the lower id.
        let (kind, (api, version, family)) = if from.1 < *conn {
            let short = |at: usize| i16::from_be_bytes([frame[at], frame[at + 1]]);
            let api = ApiKey::from_code(short(0)).expect("an API");
            // Only the fetches of the quorum name the cluster.
            let id = CLUSTER_ID.as_bytes();
            let is_metadata = frame.windows(id.len()).any(|window| window == id);
            let family = (api == ApiKey::Fetch && is_metadata).then_some("metadata");
            let request = (api, short(2), family);
            self.requests.insert((*from, frame.slice(4..8)), request);
            (Kind::Request, request)
        } else {
            let request = self.requests.get(&((*to, *conn), frame.slice(..4)));
            (Kind::Response, *request.expect("a request"))
        };
        let name = format!("peer {} {kind:?}", api.name());
        let name = family.map_or(name.clone(), |family| format!("{name} of {family}"));
        let mut numbers = distinct(Parser::new(frame, family).frame(kind, api, version).numbers);
        for earlier in self.messages.iter().filter(|earlier| earlier.name == name) {
            numbers.retain(|number| earlier.numbers.iter().all(|it| it.name != number.name));
        }
        if !numbers.is_empty() {
            self.messages.push(PeerMessage {
                name,
                before: cluster.clone(),
                frame: frame.clone(),
                numbers,
            });
        }
    }
}

/// Cases in which several numbers are extreme. Half of them take the same end of their range.
fn combine(
    sweep: &mut Sweep,
    name: &str,
    frame: &[u8],
    numbers: &[Number],
    run: impl Fn(Vec<u8>) -> bool,
) {
    if numbers.len() < 2 {
        return;
    }
    let mut random = sweep.random(name);
    for _ in 0..COMBINATIONS {
        let (mut name, mut frame) = (name.to_owned(), frame.to_vec());
        let common = random.one_in(2).then(|| random.below(8));
        for _ in 0..2 + random.below(2) {
            let number = &numbers[random.below(numbers.len())];
            let values = values(number.width);
            let value = common.map_or_else(|| pick(&mut random, &values), |index| values[index]);
            number.write(&mut frame, value);
            name += &format!(" {}={value}", number.name);
        }
        sweep.case(&name, || run(frame));
    }
}
