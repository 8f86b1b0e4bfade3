//! What the report shows of the application itself: its name, and with `--record-payloads` its output.

use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use trialog_chaos::Transcript;

/// A mark is looked for in so many first bytes of a line.
const LINE_BYTES_MAX: usize = 16 << 10;
const KEPT_BYTES_MAX: usize = 400;
/// A daemon that the application has left behind may keep its pipes open for ever.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Gets each line with the number of its instance.
pub type LineObserver = Arc<dyn Fn(usize, &[u8]) + Send + Sync>;

/// Passes the output of processes on unchanged, and keeps its lines. Each pipe's thread has a clone.
#[derive(Clone, Default)]
pub struct Capture(Arc<Mutex<Shared>>);

#[derive(Default)]
struct Shared {
    transcript: Transcript,
    now: u64,
    observer: Option<LineObserver>,
    /// The pipes that have not ended.
    pipes: usize,
}

impl Capture {
    /// Later lines get this time of the cluster.
    pub fn set_time(&self, now: u64) {
        self.lock().now = now;
    }

    pub fn observe(&self, observer: Option<LineObserver>) {
        self.lock().observer = observer;
    }

    /// Starts an instance. Its stdout goes to `stdout`.
    pub fn spawn(
        &self,
        command: &mut Command,
        instance: usize,
        stdout: impl Write + Send + 'static,
    ) -> io::Result<Child> {
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        self.relay(child.stdout.take().expect("it is piped"), stdout, instance);
        self.relay(
            child.stderr.take().expect("it is piped"),
            io::stderr(),
            instance,
        );
        Ok(child)
    }

    /// Waits for the last lines of the processes, which must have ended.
    pub fn finish(&self) -> Transcript {
        let started = Instant::now();
        while self.lock().pipes > 0 && started.elapsed() < DRAIN_TIMEOUT {
            thread::sleep(Duration::from_millis(10));
        }
        std::mem::take(&mut self.lock().transcript)
    }

    fn relay(
        &self,
        mut pipe: impl Read + Send + 'static,
        mut sink: impl Write + Send + 'static,
        instance: usize,
    ) {
        let capture = self.clone();
        capture.lock().pipes += 1;
        thread::spawn(move || {
            let mut buffer = [0; 8192];
            let mut line = Vec::new();
            loop {
                let chunk = match pipe.read(&mut buffer) {
                    Ok(count @ 1..) => &buffer[..count],
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                    Ok(0) | Err(_) => break,
                };
                for part in chunk.split_inclusive(|byte| *byte == b'\n') {
                    line.extend(part.iter().take(LINE_BYTES_MAX - line.len()));
                    if part.ends_with(b"\n") {
                        capture.add(instance, &line);
                        line.clear();
                    }
                }
                // A closed terminal must not stop the application.
                let _ = sink.write_all(chunk).and_then(|()| sink.flush());
            }
            if !line.is_empty() {
                capture.add(instance, &line);
            }
            capture.lock().pipes -= 1;
        });
    }

    fn add(&self, instance: usize, line: &[u8]) {
        let line = line.trim_ascii_end();
        // The observer may wait for the event loop, which needs the lock.
        let observer = self.lock().observer.clone();
        observer.inspect(|observer| observer(instance, line));
        let text = String::from_utf8_lossy(&line[..line.len().min(KEPT_BYTES_MAX)]).into_owned();
        let Shared {
            transcript, now, ..
        } = &mut *self.lock();
        transcript.add(*now, instance, text);
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The program, and the first argument that is a file, such as a script. Others may hold passwords.
/// A shell alone is no name.
pub fn command_name(command: &[String]) -> Option<String> {
    let mut words = command.iter().map(Path::new);
    let paths = [Some(words.next()?), words.find(|path| path.is_file())];
    let names = paths
        .into_iter()
        .filter_map(|path| path?.file_name()?.to_str());
    Some(Vec::from_iter(names).join(" ")).filter(|name| !["sh", "bash"].contains(&name.as_str()))
}
