//! Journal file number 0, the *link*: it stands in a log directory for a journal on another volume.
//!
//! It has the header of a journal file of version 2. After a crash, releases 0.4.0 and 0.5.0
//! therefore reject the directory before they change it. Beside a clean shutdown marker they remove
//! the link, like any journal file.
//!
//! Two volumes can be rolled back apart, so the link also says which files belong to the directory.
//! The upper half of their numbers is a *series*, which is drawn again after each clean stop.
//!
//! Format, big-endian: the header, the first number, the path, and a CRC of all that.

use bytes::{Buf, BufMut, Bytes};
use trialog_wire::batch::crc32c;
use trialog_wire::ids::Uuid;

use super::journal::{self, SECTOR};

pub const NUMBER: u64 = 0;
pub const FILE: &str = "trialog-journal-00000000000000000000";
const VERSION: u16 = 2;
const SERIES_LEN: u64 = 1 << 32;
const SERIES_MAX: u64 = 1 << 30;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalLink {
    /// The folder with the journal's files, where the last start has found it.
    pub path: String,
    /// The first number of the series.
    pub first: u64,
}

impl JournalLink {
    /// The link to a new series.
    pub fn draw(path: String, random: u64) -> JournalLink {
        let first = (1 + random % SERIES_MAX) * SERIES_LEN;
        JournalLink { path, first }
    }

    /// The substitute for a damaged link, from the number of a file in the folder.
    pub fn to_series_of(path: String, number: u64) -> JournalLink {
        let first = number - number % SERIES_LEN;
        JournalLink { path, first }
    }

    /// Whether the file with this number belongs to the log directory. Any other may have entries
    /// of a log that has been replaced since.
    pub fn covers(&self, number: u64) -> bool {
        number >= self.first && number / SERIES_LEN == self.first / SERIES_LEN
    }

    /// The name of the folder in `trialog.journal.dir`.
    pub fn folder(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    pub fn encode(&self) -> Bytes {
        let mut out = header();
        out.put_u64(self.first);
        out.put_slice(self.path.as_bytes());
        out.put_u32(crc32c(&out));
        out.into()
    }

    /// `None` if the file is damaged.
    pub fn decode(file: &[u8]) -> Option<JournalLink> {
        let (content, crc) = file.split_last_chunk()?;
        let mut body = content.strip_prefix(header().as_slice())?;
        let link = JournalLink {
            first: body.try_get_u64().ok()?,
            path: str::from_utf8(body).ok()?.to_owned(),
        };
        let is_valid = link.first / SERIES_LEN <= SERIES_MAX
            && trialog_base::io::Name::new(link.folder()).is_some();
        (is_valid && crc32c(content) == u32::from_be_bytes(*crc)).then_some(link)
    }
}

/// The name of the folder of log directory number `dir`, which has this `directory.id`.
pub fn folder_name(id: Option<Uuid>, dir: usize) -> String {
    let id = id.filter(|id| *id != Uuid::ZERO);
    id.map_or_else(|| format!("directory-{dir}"), |id| id.to_string())
}

/// Whether this is the name of a file in a journal's folder, and not in a log directory.
pub fn is_linked(name: &str) -> bool {
    journal::number(name).is_some_and(|number| number >= SERIES_LEN)
}

/// The advice for a folder that is missing after a crash.
pub fn remedy(folder: &str) -> String {
    format!(
        "Mount this node's journal volume, and check trialog.journal.dir. If the volume is lost, create the empty directory {folder} on a new one: the partitions that needed the journal are then replicated again, or wait for `trialog recover --partitions`"
    )
}

fn header() -> Vec<u8> {
    journal::header_of_version(VERSION, 0, 0, SECTOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_round_trips_and_is_no_readable_journal() {
        let link = JournalLink::draw("/data/journal/id".to_owned(), u64::MAX);
        let file = link.encode();
        assert!(is_linked(&journal::name(link.first)));
        assert_eq!(JournalLink::decode(&file), Some(link));
        assert_eq!(journal::name(NUMBER), FILE);
        assert_eq!(
            journal::decode_prefix(&file).1,
            Some(journal::Defect::Version(VERSION))
        );
        for at in 0..file.len() {
            assert_eq!(JournalLink::decode(&file[..at]), None, "{at} bytes");
            let mut damaged = file.to_vec();
            damaged[at] ^= 1;
            assert_eq!(JournalLink::decode(&damaged), None, "byte {at}");
        }
    }
}
