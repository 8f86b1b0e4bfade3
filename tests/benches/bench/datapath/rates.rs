//! Fixed rates of compressed records over TLS, with a consumer. A latency counts from the time at
//! which a record was to be sent, so a broker that holds up its producer is charged for that.
//!
//! The loads of Java and librdkafka are one process each for all runs and both brokers, so that
//! Java's compiler has finished with the client too. Their arguments are a file of certificates and
//! a file with a record's value in each line. For each line `BOOTSTRAP TOPIC RECORDS_PER_SECOND
//! WARM_UP_MS MEASURED_MS` of its input, a load prints:
//!
//! 1. `measuring`, when the warm-up has ended.
//! 2. `result RECORDS P50_MS P99_MS`, for the records that were planned from then on. One that has
//!    not arrived two seconds after the end is not counted, and has an infinite latency.
//! 3. `closed`, when its clients have disconnected.

use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use tempfile::NamedTempFile;
use trialog_base::rng::keyed;
use trialog_tests::broker::{kafka_jars, root};
use trialog_tests::tls;

use super::table::Sample;
use super::target::Target;
use crate::meter::Usage;

const RECORD_BYTES: usize = 1_000;
const WARM_UP_SECONDS: f64 = 2.0;
const RUN_SECONDS: f64 = 6.0;
/// The first run of a load's process, which is not measured.
const FIRST_RUN: Duration = Duration::from_secs(30);

static JAVA: Mutex<Option<Process>> = Mutex::new(None);
static LIBRDKAFKA: Mutex<Option<Process>> = Mutex::new(None);

/// The program that offers the load. Apart from TLS and compression, the clients have their defaults.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Generator {
    Java,
    Librdkafka,
    /// Its rate is that of the compressed batches.
    Perf,
}

struct Process {
    /// Exits at the end of its input.
    child: Child,
    output: BufReader<ChildStdout>,
    _values: NamedTempFile,
}

struct Outcome {
    mb_per_second: f64,
    /// p50 and p99.
    latencies_ms: [f64; 2],
    usage: Usage,
    /// The brokers' CPU time in each second.
    cores: f64,
}

impl Generator {
    pub fn label(self) -> &'static str {
        match self {
            Generator::Java => "Java with lz4",
            Generator::Librdkafka => "librdkafka with zstd",
            Generator::Perf => "`trialog perf` with zstd",
        }
    }

    /// Offers `rate` MB/s.
    pub fn run(self, target: &Target, topic: &str, rate: u32) -> (Sample, Usage) {
        let outcome = match self {
            Generator::Java => drive(&JAVA, java, target, topic, rate),
            Generator::Librdkafka => drive(&LIBRDKAFKA, python, target, topic, rate),
            Generator::Perf => perf(target, topic, rate),
        };
        let [p50, p99] = outcome.latencies_ms;
        let figures = [
            ("MB/s", outcome.mb_per_second),
            ("p50 ms", p50),
            ("p99 ms", p99),
            ("% of a core", 100.0 * outcome.cores),
        ];
        (Sample::of(figures), outcome.usage)
    }
}

fn perf(target: &Target, topic: &str, rate: u32) -> Outcome {
    let durations = target.settings.durations(WARM_UP_SECONDS, RUN_SECONDS);
    let flags = format!("--compression zstd --rate {rate}MB {durations}");
    let run = target.perf(topic, &flags);
    Outcome {
        mb_per_second: run.mb_per_second(),
        latencies_ms: run.latencies_ms(),
        cores: run.usage.broker_cpu * run.mb_per_second() / 1e3,
        usage: run.usage,
    }
}

fn drive(
    slot: &Mutex<Option<Process>>,
    command: fn() -> Command,
    target: &Target,
    topic: &str,
    rate: u32,
) -> Outcome {
    // A run that panics does not return its process, so the next row starts another.
    let running = slot.lock().expect("nothing panics under it").take();
    let mut process = running.unwrap_or_else(|| {
        let mut process = Process::start(command());
        let duration = target.settings.duration(FIRST_RUN.as_secs_f64());
        process.run(target, topic, 8, [Duration::ZERO, duration]);
        process
    });
    let durations = [WARM_UP_SECONDS, RUN_SECONDS].map(|it| target.settings.duration(it));
    let outcome = process.run(target, topic, rate, durations);
    *slot.lock().expect("nothing panics under it") = Some(process);
    outcome
}

fn java() -> Command {
    let mut java = Command::new("java");
    java.args(["-Xmx512m", "--enable-native-access=ALL-UNNAMED", "-cp"])
        .arg(kafka_jars().join("*"))
        .arg(root().join("tests/java/RateLoad.java"));
    java
}

fn python() -> Command {
    let mut python = Command::new(root().join(".cache/python/bin/python"));
    python.arg(root().join("tests/python/rate_load.py"));
    python
}

impl Process {
    fn start(mut command: Command) -> Process {
        let values = NamedTempFile::new().expect("a temporary file");
        std::fs::write(&values, events()).expect("a writable file");
        let mut child = (command.arg(tls::fixture("ca.pem")).arg(values.path()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the load starts: tests/run installs its client");
        Process {
            output: BufReader::new(child.stdout.take().expect("a pipe")),
            child,
            _values: values,
        }
    }

    fn run(
        &mut self,
        target: &Target,
        topic: &str,
        rate: u32,
        [warm_up, measured]: [Duration; 2],
    ) -> Outcome {
        writeln!(
            self.child.stdin.as_mut().expect("a pipe"),
            "{} {topic} {} {} {}",
            target.tls_address(),
            rate as usize * 1_000_000 / RECORD_BYTES,
            warm_up.as_millis(),
            measured.as_millis()
        )
        .expect("the load runs");
        self.read_line("measuring");
        let (meter, started) = (target.meter(), Instant::now());
        let result = self.read_line("result");
        let seconds = started.elapsed().max(measured).as_secs_f64();
        let figures = result.split_whitespace().map(str::parse::<f64>);
        let Ok([records, p50, p99]) = <[_; 3]>::try_from(Vec::from_iter(figures.flatten())) else {
            panic!("not a result: {result}");
        };
        let bytes = records * RECORD_BYTES as f64;
        let usage = meter.finish(bytes as u64);
        self.read_line("closed");
        Outcome {
            mb_per_second: bytes / 1e6 / seconds,
            latencies_ms: [p50, p99],
            cores: usage.broker_cpu * bytes / 1e9 / seconds,
            usage,
        }
    }

    /// The rest of the next line that begins with `word`. Java's client may log to stdout too.
    fn read_line(&mut self, word: &str) -> String {
        let mut lines = (&mut self.output).lines().map_while(Result::ok);
        let rest = lines.find_map(|line| Some(line.strip_prefix(word)?.to_owned()));
        rest.unwrap_or_else(|| panic!("the load has ended before `{word}`"))
    }
}

/// Lines of JSON with repeated names and random values, more than a codec's window holds.
fn events() -> String {
    let mut text = String::new();
    for line in 0..4_000 {
        let mut event = "{".to_owned();
        for field in 0.. {
            let random = keyed(0, 0, [line, field]);
            let (id, state) = (random as u32, ["open", "paid", "sent"][random as usize % 3]);
            let item = format!(r#""item_{field}":{{"id":"{id:08x}","state":"{state}"}},"#);
            if event.len() + item.len() + r#""note":""}"#.len() > RECORD_BYTES {
                break;
            }
            event += &item;
        }
        let padding = RECORD_BYTES - event.len() - r#""note":""}"#.len();
        writeln!(text, r#"{event}"note":"{:padding$}"}}"#, "").expect("it writes to memory");
    }
    text
}
