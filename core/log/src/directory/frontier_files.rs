//! Creates, rotates and retires the frontier files of a log directory.

use trialog_base::invariant;
use trialog_base::io::{Cx, Name};
use trialog_wire::ids::FileId;

use crate::disk::{DirectoryPlan, Folder, Io, Stage, Step};
use crate::format::frontier;
use crate::format::names::name;
use crate::instrumentation::Mark;

#[derive(Clone, Debug)]
pub struct FrontierFiles {
    root: Folder,
    boot_id: [u8; 16],
    /// The number of the first file since startup, which identifies this incarnation in the headers.
    incarnation: Option<u64>,
    last_number: u64,
    /// The file that sync rounds append to.
    pub(super) current: Option<FrontierFile>,
    next: Option<FrontierFile>,
    /// The files that were found at startup. They are retired once all their logs are open.
    pub(super) inherited: Vec<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct FrontierFile {
    number: u64,
    pub(super) file: FileId,
    pub(super) len: u64,
    /// Its directory entry is durable.
    is_ready: bool,
}

pub(super) fn file_name(number: u64) -> Name {
    name(frontier::name(number))
}

impl FrontierFiles {
    pub(super) fn new(root: Folder, boot_id: [u8; 16]) -> FrontierFiles {
        FrontierFiles {
            root,
            boot_id,
            incarnation: None,
            last_number: 0,
            current: None,
            next: None,
            inherited: Vec::new(),
        }
    }

    pub(super) fn inherit(&mut self, number: u64) {
        self.last_number = self.last_number.max(number);
        self.inherited.push(number);
    }

    /// The stages that create the next file. The steps in `first` run before, and share its directory sync.
    pub(super) fn create_next(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        mut first: Stage,
    ) -> [Stage; 3] {
        self.last_number += 1;
        let (root, file, number) = (self.root, io.ops.new_file(), self.last_number);
        self.next = Some(FrontierFile {
            number,
            file,
            len: frontier::HEADER_LEN as u64,
            is_ready: false,
        });
        first.extend([
            root.unlink(file_name(number)),
            root.create(file_name(number), file),
        ]);
        // The first round syncs the header.
        let header = frontier::encode_header(
            *self.incarnation.get_or_insert(number),
            number,
            self.boot_id,
        );
        [
            first,
            vec![Step::write(file, 0, header)],
            root.sync(cx.mutants),
        ]
    }

    /// The stages that create [`frontier::AFTER_KAFKA`].
    pub(super) fn mark_as_foreign(&mut self, cx: &mut Cx<'_>, io: &mut Io) -> Vec<Stage> {
        let (file, number) = (io.ops.new_file(), frontier::AFTER_KAFKA);
        let mut stages = Vec::new();
        if !self.inherited.contains(&number) {
            self.inherited.push(number);
            stages = vec![
                vec![self.root.create(file_name(number), file)],
                vec![Step::close(file)],
            ];
        }
        stages.push(self.root.sync(cx.mutants));
        stages
    }

    pub(super) fn use_first(&mut self) {
        self.current = self.next.take();
    }

    pub(super) fn prepare_rotation_if_full(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if self
            .current
            .is_some_and(|current| current.len > io.config.frontier_bytes)
            && self.next.is_none()
            && !io.stopping
        {
            let stages = self.create_next(cx, io, Vec::new());
            io.run_for_directory(cx, self.root.dir, stages, DirectoryPlan::FrontierReady);
        }
    }

    /// If the next file could not be created, the current one keeps growing.
    pub fn on_next_created(&mut self, success: bool) {
        self.next = self.next.filter(|_| success).map(|next| FrontierFile {
            is_ready: true,
            ..next
        });
    }

    /// Switches to the next file if it is ready, and returns the number of the previous one.
    pub(super) fn rotate(&mut self, cx: &mut Cx<'_>, io: &mut Io) -> Option<u64> {
        let previous = self
            .current
            .replace(self.next.take_if(|next| next.is_ready)?)?;
        invariant!(
            cx.mutants,
            io.volumes[self.root.dir].syncing.is_none(),
            "{}: retiring frontier file {} during a sync round",
            io.path(self.root.dir),
            previous.number
        );
        io.ops.close(cx, previous.file);
        cx.out.mark(Mark::FrontierRotated);
        Some(previous.number)
    }

    /// The stages that close and unlink all files, including the `retired` ones.
    pub(super) fn remove_all(&mut self, retired: Vec<u64>) -> [Stage; 2] {
        let open = [self.current.take(), self.next.take()]
            .into_iter()
            .flatten();
        let numbers = self
            .inherited
            .drain(..)
            .chain(retired)
            .chain(open.clone().map(|open| open.number));
        [
            open.map(|open| Step::close(open.file)).collect(),
            self.root.unlink_all(numbers.map(file_name)),
        ]
    }
}
