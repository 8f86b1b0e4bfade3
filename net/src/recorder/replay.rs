//! Replays a recording, and compares the effects of every step with the recorded ones.

use std::fmt;
use std::io::{self, Read};

use trialog_base::config::ConfigErrors;
use trialog_base::io::{Effect, Effects, Input};
use trialog_base::time::Now;

use crate::driver::Machine;

use super::codec::{CHUNK_HEADER, CHUNK_MAX, Item, Reader, Writer};
use super::digest::Digest;
use super::outline::Outline;
use super::redact::Redactor;
use super::steps::Moment;
use super::{MAGIC, Origin};

/// The summary of a successful replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replayed {
    /// Steps that were compared.
    pub steps: u64,
    /// Effects that were compared.
    pub effects: u64,
    /// Bytes of the recording that were read.
    pub bytes: u64,
    /// Did the recording end in the middle of a chunk or of a step? A killed process leaves that.
    pub torn: bool,
    /// The release that recorded.
    pub version: String,
    /// A digest over every outline: equal for equal runs.
    pub hash: u64,
}

/// Why a replay ended early.
#[derive(Debug)]
pub enum ReplayError {
    /// The file cannot be read.
    Io(io::Error),
    /// The file is no recording, or of another format.
    Foreign,
    /// Only the release that wrote the recording can decode it.
    OtherRelease {
        /// That release.
        version: String,
    },
    /// This release rejects the recorded configuration.
    Config(ConfigErrors),
    /// A chunk is complete but corrupt. A killed process does not leave that.
    Damaged {
        /// Where the chunk begins in the file, in bytes.
        at: u64,
        /// Steps before it, all as recorded.
        steps: u64,
    },
    /// A step produced different effects.
    Differs(Box<Difference>),
}

/// This release.
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The first step that produced different effects.
#[derive(Debug)]
pub struct Difference {
    /// Its number, from 0.
    pub step: u64,
    /// When it was.
    pub now: Now,
    /// Its input.
    pub input: Input,
    /// Its recorded effects.
    pub recorded: Vec<Outline>,
    /// Its effects in the replay.
    pub outlines: Vec<Outline>,
    /// The same in full.
    pub effects: Vec<Effect>,
    /// The release that recorded.
    pub version: String,
}

impl fmt::Display for ReplayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReplayError::Io(error) => write!(f, "cannot read the recording: {error}. Check the file and its disk"),
            ReplayError::Foreign => f.write_str(
                "this file is not a recording, or a newer release wrote it. Create one with `trialog start CONFIG --record DIR`",
            ),
            ReplayError::OtherRelease { version } => write!(
                f,
                "recorded by release {version}, and this is release {RELEASE}: replay it with that release, {version}"
            ),
            ReplayError::Config(errors) => write!(
                f,
                "this release rejects the recorded configuration. Replay it with the release that recorded it:\n{errors}"
            ),
            ReplayError::Damaged { at, steps } => write!(
                f,
                "the recording is corrupt at byte {at}: the {steps} steps before it replay as recorded, the rest cannot be read. \
                 Copy the file from the node again"
            ),
            ReplayError::Differs(difference) => difference.fmt(f),
        }
    }
}
impl std::error::Error for ReplayError {}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self
            .recorded
            .iter()
            .zip(&self.outlines)
            .take_while(|(recorded, now)| recorded == now)
            .count();
        let (recorded, now) = (self.recorded.get(at), self.outlines.get(at));
        let show = |outline: Option<&Outline>| {
            outline.map_or_else(|| "no further effect".to_owned(), Outline::to_string)
        };
        writeln!(
            f,
            "the replay differs from the recording in step {} (at {} ns), effect {at}; effects recorded: {}, replayed: {}",
            self.step,
            self.now.mono.0,
            self.recorded.len(),
            self.outlines.len()
        )?;
        writeln!(f, "  input    {}", brief(&self.input))?;
        writeln!(f, "  recorded {}", show(recorded))?;
        writeln!(f, "  replayed {}", show(now))?;
        if let Some(effect) = self.effects.get(at) {
            writeln!(f, "  in full  {}", brief(effect))?;
        }
        write!(f, "recorded by release {}", self.version)?;
        if self.version != RELEASE {
            write!(
                f,
                ", which may behave differently from this one, {RELEASE}: replay it with that release"
            )?;
        }
        Ok(())
    }
}

/// The beginning of a value's full form.
fn brief(value: &impl fmt::Debug) -> String {
    const MOST: usize = 2_000;
    let full = format!("{value:?}");
    match full.char_indices().nth(MOST) {
        Some((end, _)) => format!("{}…", &full[..end]),
        None => full,
    }
}

/// Replays `recording` on a machine that `make` builds like the recorded one.
///
/// # Errors
/// If it cannot be read to its end, or a step produces different effects.
pub fn replay<M: Machine>(
    mut recording: impl Read,
    make: impl FnOnce(Origin) -> Result<M, ConfigErrors>,
) -> Result<Replayed, ReplayError> {
    let mut magic = [0; MAGIC.len()];
    recording
        .read_exact(&mut magic)
        .map_err(|_| ReplayError::Foreign)?;
    // The last byte is the version of the format.
    if !magic.starts_with(&MAGIC[..MAGIC.len() - 1]) {
        return Err(ReplayError::Foreign);
    }
    let mut replayed = Replayed {
        steps: 0,
        effects: 0,
        bytes: MAGIC.len() as u64,
        torn: false,
        version: String::new(),
        hash: 0,
    };
    let first = next_chunk(&mut recording, &mut replayed)?.ok_or(ReplayError::Foreign)?;
    // Every format begins with the release.
    replayed.version = String::take(&mut Reader::new(&first)).map_err(|_| ReplayError::Foreign)?;
    let origin = Origin::take(&mut Reader::new(&first)).ok();
    let origin = origin
        .filter(|_| magic == *MAGIC)
        .ok_or_else(|| undecodable(&replayed))?;
    let redactor = Redactor::new(origin.payloads);
    let mut run = Run {
        machine: make(origin).map_err(ReplayError::Config)?,
        out: Effects::default(),
        redactor,
        moment: Moment::default(),
        digest: Digest::default(),
    };
    while let Some(chunk) = next_chunk(&mut recording, &mut replayed)? {
        let mut reader = Reader::new(&chunk);
        while !reader.is_empty() {
            run.step(&mut reader, &mut replayed)?;
        }
    }
    replayed.hash = run.digest.finish();
    Ok(replayed)
}

/// The error for a chunk that is intact, but has another format.
fn undecodable(replayed: &Replayed) -> ReplayError {
    if replayed.version == RELEASE {
        return ReplayError::Foreign;
    }
    ReplayError::OtherRelease {
        version: replayed.version.clone(),
    }
}

/// The machine and the state of the replay.
struct Run<M> {
    machine: M,
    out: Effects,
    redactor: Redactor,
    moment: Moment,
    digest: Digest,
}

impl<M: Machine> Run<M> {
    fn step(&mut self, from: &mut Reader<'_>, replayed: &mut Replayed) -> Result<(), ReplayError> {
        let now = self.moment.take(from).map_err(|_| undecodable(replayed))?;
        let input = Input::take(from).map_err(|_| undecodable(replayed))?;
        self.redactor.input(&input);
        self.machine.step(now, input.clone(), &mut self.out);
        if from.is_empty() {
            // The recorded step did not end: a panic in it would have come again by now.
            replayed.torn = true;
            return Ok(());
        }
        let recorded = Vec::<Outline>::take(from).map_err(|_| undecodable(replayed))?;
        self.out.events.clear();
        let effects = std::mem::take(&mut self.out.effects);
        let mut outlines = Vec::with_capacity(effects.len());
        for effect in &effects {
            outlines.push(Outline::of(effect, &mut self.redactor));
        }
        if outlines != recorded {
            return Err(ReplayError::Differs(Box::new(Difference {
                step: replayed.steps,
                now,
                input,
                recorded,
                outlines,
                effects,
                version: replayed.version.clone(),
            })));
        }
        let mut encoded = Writer::default();
        outlines.put(&mut encoded);
        self.digest.bytes(&encoded.take_chunk());
        replayed.steps += 1;
        replayed.effects += outlines.len() as u64;
        Ok(())
    }
}

/// The next complete chunk, or `None` at the end. A partial chunk marks the recording as torn.
fn next_chunk(
    from: &mut impl Read,
    replayed: &mut Replayed,
) -> Result<Option<Vec<u8>>, ReplayError> {
    let mut header = Vec::new();
    let head = CHUNK_HEADER as u64;
    from.take(head)
        .read_to_end(&mut header)
        .map_err(ReplayError::Io)?;
    let Some((len, digest)) = header
        .split_first_chunk::<4>()
        .and_then(|(len, rest)| Some((*len, *rest.first_chunk::<8>()?)))
    else {
        replayed.torn |= !header.is_empty();
        return Ok(None);
    };
    let damaged = ReplayError::Damaged {
        at: replayed.bytes,
        steps: replayed.steps,
    };
    let len = u32::from_le_bytes(len);
    if len as usize > CHUNK_MAX {
        return Err(damaged);
    }
    let mut chunk = Vec::new();
    let content = from.take(u64::from(len)).read_to_end(&mut chunk);
    content.map_err(ReplayError::Io)?;
    if chunk.len() != len as usize {
        replayed.torn = true;
        return Ok(None);
    }
    if Digest::of(&chunk) != u64::from_le_bytes(digest) {
        return Err(damaged);
    }
    replayed.bytes += head + u64::from(len);
    Ok(Some(chunk))
}
