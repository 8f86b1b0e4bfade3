//! `trialog-incarnations`: the lives of this broker of which a log directory still has everything (KIP-966).
//!
//! Each life of a broker registers under a new incarnation id. Before it does, the id is in this file of every log directory, synced. After
//! a crash the metadata shows the last life that registered: where every directory lists it, and this start finds its logs whole,
//! nothing that the broker had synced is missing. A start that may have lost records begins the list anew, so that no later start takes
//! what is left for everything. Where Apache Kafka stopped cleanly, its own marker says the same of one life.
//!
//! A copy of the directory has the same list but may lack later records, so the file also holds the directory's fingerprint.
//!
//! Format, big-endian: version, boot id of the machine, whether a log is flushed loosely, count, fingerprint (since version 2), incarnation
//! ids from the oldest on, CRC. The file is replaced atomically. A release ignores versions that it does not know.

use bytes::{Buf, Bytes};

use crate::event::Level;
use crate::ids::{PartitionIndex, Uuid};
use crate::io::{Cx, LogDirBoot};
use crate::wire::batch::crc32c;

use super::directory::Directory;
use super::plan::{CheckpointKind, Then};
use super::segment::name;
use super::start::Start;
use super::store::LogStore;

/// The file's name.
pub(super) const INCARNATIONS: &str = "trialog-incarnations";
const VERSION: u16 = 2;
/// Version, boot id, looseness, count.
const HEAD_LEN: usize = 2 + 16 + 1 + 4;
const CRC_LEN: usize = 4;
/// Lives that died before they registered add up. Of more than these the oldest are forgotten, and prove nothing any more.
const MOST: usize = 1_000;

/// What the file says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct List {
    /// When it was written.
    boot_id: [u8; 16],
    /// Since then a log may have acknowledged what was in the page cache only.
    loose: bool,
    /// [`LogDirBoot::fingerprint`] when the file was written; 0 if unknown.
    fingerprint: u64,
    ids: Vec<Uuid>,
}

/// The list of one log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Incarnations {
    /// What the file says for certain.
    synced: List,
    /// What it is to say.
    wanted: List,
    /// What is being written.
    writing: Option<List>,
    /// The epoch in the marker of a clean stop.
    pub(super) clean_epoch: Option<i64>,
    /// This start found nothing damaged.
    whole: bool,
    /// Logs that were here and are not found.
    missing: Vec<Missing>,
    /// The list is not to be believed, and the file still has it: what shows that stays on the disk meanwhile.
    doubted: bool,
    /// [`LogDirBoot::fingerprint`] at this start.
    fingerprint: u64,
    /// The directory is a copy of the one in which the list was written.
    copied: bool,
}

/// A log that a file of its directory speaks of, and that is not there. If its topic is not gone, its records are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Missing {
    /// By topic id.
    OfTopic(Uuid, PartitionIndex),
    /// By the topic's name.
    Named(String, PartitionIndex),
}

impl Incarnations {
    pub(super) fn new(boot: &LogDirBoot) -> Incarnations {
        Incarnations {
            fingerprint: boot.fingerprint,
            copied: boot.copied,
            ..Incarnations::default()
        }
    }

    /// Is the file being written?
    pub(super) fn is_busy(&self) -> bool {
        self.writing.is_some()
    }

    /// Would a marker of a clean stop make the next start believe a list that is wrong?
    pub(super) fn is_doubted(&self) -> bool {
        self.doubted
    }

    /// May a log of this directory acknowledge what is only written? The file must say so before: after a power cut there may be less.
    fn allows_loose(&self) -> bool {
        let is_empty = self.synced.ids.is_empty() && self.wanted.ids.is_empty();
        is_empty || self.synced.loose && self.wanted.loose
    }
}

impl LogStore {
    /// Loads the list of a log directory. A corrupt file counts as an empty list.
    pub(super) fn load_incarnations(&mut self, cx: &mut Cx<'_>, dir: usize, file: Bytes) {
        let list = &mut self.dirs[dir].incarnations;
        list.synced = decode(file).unwrap_or_default();
        list.wanted = list.synced.clone();
        list.copied |= ![0, list.fingerprint].contains(&list.synced.fingerprint);
        if list.copied {
            let message = format!(
                "log directory {} is a copy: it was restored, cloned or moved to another file system. This node cannot join while the original runs with the same node.id",
                self.dirs[dir].path
            );
            self.note(cx, Level::Warn, message);
        }
    }

    /// Is any log directory a copy? Its list then does not prove that it has the latest records.
    #[must_use]
    pub fn has_copied_directory(&self) -> bool {
        self.working_directories()
            .any(|directory| directory.incarnations.copied)
    }

    /// Every log of the directory is open or offline: is what is there everything that was there?
    pub(super) fn judge_directory(&mut self, dir: usize, start: &Start) {
        for (key, mark) in &start.proven {
            self.note_moved(*key, mark.truncations);
        }
        let boot_id = self.boot_id;
        let directory = &mut self.dirs[dir];
        let (was_clean, failed) = (directory.was_clean, directory.failed.is_some());
        let gone = start.proven.iter().filter(|(_, mark)| mark.end.0 > 0);
        let gone = gone.map(|((topic, partition), _)| Missing::OfTopic(*topic, *partition));
        let points = &directory.checkpoint(CheckpointKind::RecoveryPoints).former;
        let named = points.iter().filter(|(_, former)| former.offset.0 > 0);
        let named = named.map(|((topic, partition), _)| Missing::Named(topic.clone(), *partition));
        let missing: Vec<Missing> = gone.chain(named).collect();
        let own = &mut directory.incarnations;
        let same_boot = boot_id != [0; 16] && own.synced.boot_id == boot_id;
        let kept_cache = was_clean || same_boot || !own.synced.loose;
        let ours = was_clean || start.had_frontier;
        own.whole = !failed && !start.broken && ours && kept_cache;
        let found = own.whole && missing.is_empty() && !own.copied;
        own.doubted = !own.synced.ids.is_empty() && !found;
        own.missing = missing;
    }

    /// Has this start found every log that the broker had, each as far as it was synced? `is_held`: the metadata says that a log which is
    /// not found should be there. Known once [`Notice::AllOpened`](super::Notice::AllOpened) was told.
    #[must_use]
    pub fn found_everything(&self, is_held: impl Fn(&Missing) -> bool) -> bool {
        let mut working = self.working_directories();
        working.all(|directory| {
            let own = &directory.incarnations;
            own.whole && !own.missing.iter().any(&is_held)
        })
    }

    /// Does every log directory list this incarnation?
    #[must_use]
    pub fn remembers(&self, incarnation: Uuid) -> bool {
        let mut working = self.working_directories();
        working.all(|directory| directory.incarnations.synced.ids.contains(&incarnation))
    }

    /// The epoch of the registration under which the broker was stopped cleanly, if every log directory names the same.
    #[must_use]
    pub fn clean_epoch(&self) -> Option<i64> {
        let mut epochs = self
            .working_directories()
            .map(|d| d.incarnations.clean_epoch);
        let first = epochs.next()??;
        epochs.all(|other| other == Some(first)).then_some(first)
    }

    /// Adds `incarnation` to the lists: [`remembers`](LogStore::remembers) tells when it lasts. Of those before, `since` and the later ones stay;
    /// without it none.
    pub fn remember(&mut self, cx: &mut Cx<'_>, incarnation: Uuid, since: Option<Uuid>) {
        for dir in 0..self.dirs.len() {
            let boot_id = self.boot_id;
            let own = &mut self.dirs[dir].incarnations;
            let known = since.map_or(Vec::new(), |since| {
                let at = own.synced.ids.iter().position(|id| *id == since);
                at.map_or(vec![since], |at| own.synced.ids[at..].to_vec())
            });
            let mut ids: Vec<Uuid> = known.into_iter().chain([incarnation]).collect();
            ids.drain(..ids.len().saturating_sub(MOST));
            own.wanted = List {
                boot_id,
                loose: false,
                fingerprint: own.fingerprint,
                ids,
            };
            self.write_incarnations(cx, dir);
        }
    }

    /// May a loosely flushed log of directory `dir` acknowledge what is only written? Not before the directory's file says that it does.
    pub(super) fn may_be_loose(&mut self, cx: &mut Cx<'_>, dir: usize) -> bool {
        let own = &mut self.dirs[dir].incarnations;
        if own.allows_loose() {
            return true;
        }
        own.wanted.loose = true;
        self.write_incarnations(cx, dir);
        false
    }

    fn write_incarnations(&mut self, cx: &mut Cx<'_>, dir: usize) {
        let directory = &mut self.dirs[dir];
        let own = &mut directory.incarnations;
        let is_due = !own.is_busy() && own.wanted != own.synced;
        // A stop syncs everything, and has its marker.
        if directory.failed.is_some() || !is_due || self.shutdown.is_some() {
            return;
        }
        own.writing = Some(own.wanted.clone());
        let content = encode(&own.wanted);
        let root = directory.root;
        let stages = self.replacement(cx, dir, root, &name(INCARNATIONS), content);
        self.begin_plan(cx, dir, stages, Then::Remembered);
    }

    pub(super) fn on_remembered(&mut self, cx: &mut Cx<'_>, dir: usize) {
        let own = &mut self.dirs[dir].incarnations;
        own.synced = own.writing.take().unwrap_or_default();
        if std::mem::take(&mut own.doubted) {
            self.retire_old_frontiers(cx, dir);
        }
        self.write_incarnations(cx, dir);
        self.go_on_shutdown(cx);
    }

    /// A stop has no room for the file: the old one stays.
    pub(super) fn on_not_remembered(&mut self, cx: &mut Cx<'_>, dir: usize) {
        self.dirs[dir].incarnations.writing = None;
        self.go_on_shutdown(cx);
    }

    fn working_directories(&self) -> impl Iterator<Item = &Directory> {
        let directories = self.dirs.iter();
        directories.filter(|directory| directory.failed.is_none())
    }
}

fn encode(list: &List) -> Bytes {
    let mut file = Vec::with_capacity(HEAD_LEN + size_of::<u64>() + list.ids.len() * 16 + CRC_LEN);
    file.extend_from_slice(&VERSION.to_be_bytes());
    file.extend_from_slice(&list.boot_id);
    file.push(u8::from(list.loose));
    let count = u32::try_from(list.ids.len()).unwrap_or(u32::MAX);
    file.extend_from_slice(&count.to_be_bytes());
    file.extend_from_slice(&list.fingerprint.to_be_bytes());
    for id in &list.ids {
        file.extend_from_slice(&id.0);
    }
    file.extend_from_slice(&crc32c(&file).to_be_bytes());
    Bytes::from(file)
}

/// `None` if the file is damaged or of another version.
fn decode(mut file: Bytes) -> Option<List> {
    let body = file.len().checked_sub(CRC_LEN)?;
    let crc = crc32c(&file[..body]);
    if body < HEAD_LEN || file.split_off(body).get_u32() != crc {
        return None;
    }
    let version = file.get_u16();
    let mut boot_id = [0; 16];
    file.copy_to_slice(&mut boot_id);
    let (loose, count) = (file.get_u8() != 0, file.get_u32() as usize);
    let fingerprint = match version {
        1 => 0,
        VERSION => file.try_get_u64().ok()?,
        _ => return None,
    };
    if file.len() != count.checked_mul(16)? {
        return None;
    }
    let ids = file.chunks_exact(16).map(|id| {
        let mut bytes = [0; 16];
        bytes.copy_from_slice(id);
        Uuid(bytes)
    });
    Some(List {
        boot_id,
        loose,
        fingerprint,
        ids: ids.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read_without_a_fingerprint() {
        let mut file = [&[0, 1][..], &[3; 16], &[1, 0, 0, 0, 1], &[9; 16]].concat();
        file.extend(crc32c(&file).to_be_bytes());
        let expected = List {
            boot_id: [3; 16],
            loose: true,
            fingerprint: 0,
            ids: vec![Uuid([9; 16])],
        };
        assert_eq!(decode(file.into()), Some(expected));
    }

    #[test]
    fn a_damaged_file_lists_nothing() {
        let list = List {
            boot_id: [3; 16],
            loose: true,
            fingerprint: 7,
            ids: vec![Uuid([1; 16]), Uuid([2; 16])],
        };
        let file = encode(&list);
        assert_eq!(decode(file.clone()), Some(list));
        for at in 0..file.len() {
            assert_eq!(decode(file.slice(..at)), None, "cut at {at}");
            let mut damaged = file.to_vec();
            damaged[at] ^= 1;
            assert_eq!(decode(damaged.into()), None, "byte {at}");
        }
        let mut longer = file.to_vec();
        longer.extend_from_slice(&[0; 16]);
        assert_eq!(decode(longer.into()), None);
    }
}
