//! The position of a copy, as the offsets of a group at the source.
//!
//! The copy does not join the group, so it resumes at once after a kill. It compares the offsets
//! before each commit instead, and so notices a second copy.

use trialog_client::groups::{self, Generation};
use trialog_client::offsets::{self, Isolation, Position};
use trialog_client::{Client, Error, Offsets};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::plain;
use trialog_wire::wire::{ErrorCode, Str};

use super::Side;

pub struct GroupPosition {
    /// The target has acknowledged all records of the copy below these offsets.
    pub written: Offsets,
    committed: Offsets,
    generation: Generation,
}

impl GroupPosition {
    /// Takes the group's offsets, or else `first`. It commits them, so that a denied commit fails
    /// before any write, and a relative position stays the same in the next run.
    pub fn open(
        source: &mut Side,
        group: &Str,
        first: Option<Position>,
    ) -> Result<GroupPosition, Failure> {
        let Side {
            client, partitions, ..
        } = source;
        let mut committed = groups::committed(client, group, true)?;
        committed.retain(|partition, _| partitions.binary_search(partition).is_ok());
        if first.is_some() && !committed.is_empty() {
            exit::say(
                "the group's committed offsets override --offset. Change them with `trialog group reset`, or pass another --group.",
            );
        }
        let mut resolve = |position, isolation| {
            offsets::resolve(client, partitions, position, &Offsets::new(), isolation)
        };
        let mut written = resolve(first.unwrap_or(Position::Start), Isolation::ReadCommitted)?;
        written.extend(committed);
        let ends = resolve(Position::End, Isolation::ReadUncommitted)?;
        if let Some((partition, offset)) = written
            .iter()
            .find(|(partition, offset)| **offset > ends[*partition])
        {
            return Err(Failure::failed(plain(&format!(
                "group {group} has offset {offset} of {partition}, which ends at {}. Change that with `trialog group reset`.",
                ends[partition]
            ))));
        }
        let generation = Generation::none(group);
        commit(client, &generation, &written)?;
        Ok(GroupPosition {
            committed: written.clone(),
            written,
            generation,
        })
    }

    pub fn is_committed(&self) -> bool {
        self.written == self.committed
    }

    /// Commits [`GroupPosition::written`].
    pub fn commit(&mut self, client: &mut Client) -> Result<(), Failure> {
        let group = &self.generation.group;
        let present = groups::committed(client, group, true)?;
        if self
            .committed
            .iter()
            .any(|(partition, offset)| present.get(partition) != Some(offset))
        {
            return Err(Failure::failed(format_args!(
                "another process has changed the offsets of group {}. If that is a second copy, the target has duplicates.",
                plain(group)
            )));
        }
        commit(client, &self.generation, &self.written)?;
        self.committed.clone_from(&self.written);
        Ok(())
    }
}

fn commit(client: &mut Client, generation: &Generation, offsets: &Offsets) -> Result<(), Error> {
    groups::commit(client, generation, offsets).map_err(|mut error| {
        if error.code == ErrorCode::UNKNOWN_MEMBER_ID {
            error.message += ". The group has members: stop them, or pass another --group";
        }
        error
    })
}
