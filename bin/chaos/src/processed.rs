//! Follows the file in which the application lists the ids that it has processed.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::path::Path;

use trialog_terminal::exit::Failure;

pub const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

pub struct ProcessedFile<'a> {
    path: &'a Path,
    position: u64,
}

impl<'a> ProcessedFile<'a> {
    /// Lines of an earlier run would pass for results, so the file must be missing or empty.
    pub fn open(path: &'a Path) -> Result<ProcessedFile<'a>, Failure> {
        match path
            .metadata()
            .is_ok_and(|file| !file.is_file() || file.len() > 0)
        {
            true => Err(Failure::usage(format_args!(
                "--processed: {} must be a new or empty file",
                path.display()
            ))),
            false => Ok(ProcessedFile { path, position: 0 }),
        }
    }

    /// Visits the new lines. Unless `is_final`, a line counts once it has its line feed.
    pub fn read(&mut self, is_final: bool, visit: impl FnMut(&[u8])) -> Result<(), Failure> {
        let mut bytes = match self.unread() {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.position = 0;
                Vec::new()
            }
            Err(error) => {
                return Err(Failure::failed(format_args!(
                    "cannot read {}: {error}",
                    self.path.display()
                )));
            }
        };
        if !is_final {
            bytes.truncate(
                bytes
                    .iter()
                    .rposition(|byte| *byte == b'\n')
                    .map_or(0, |last| last + 1),
            );
        }
        self.position += bytes.len() as u64;
        bytes
            .split(|byte| *byte == b'\n')
            .filter_map(id_of)
            .for_each(visit);
        Ok(())
    }

    fn unread(&mut self) -> io::Result<Vec<u8>> {
        let (mut file, mut bytes) = (File::open(self.path)?, Vec::new());
        // The application has truncated it.
        if file.metadata()?.len() < self.position {
            self.position = 0;
        }
        file.seek(SeekFrom::Start(self.position))?;
        file.read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

/// `None` for a blank line.
pub fn id_of(line: &[u8]) -> Option<&[u8]> {
    let id = line
        .strip_prefix(BYTE_ORDER_MARK)
        .unwrap_or(line)
        .trim_ascii();
    (!id.is_empty()).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_and_complete_lines_count() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut processed = ProcessedFile::open(file.path()).unwrap();
        let mut after = |content: &str, is_final| {
            std::fs::write(&file, content).unwrap();
            let mut ids = Vec::new();
            processed
                .read(is_final, |id| {
                    ids.push(String::from_utf8_lossy(id).into_owned())
                })
                .unwrap();
            ids
        };
        assert_eq!(after("1\r\n\n2", false), ["1"]);
        assert_eq!(after("1\r\n\n23\n", false), ["23"]);
        assert_eq!(after("\u{feff}4\n5", true), ["4", "5"]);
        assert!(ProcessedFile::open(file.path()).is_err());
    }
}
