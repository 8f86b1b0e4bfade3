//! The side that a mirror and a restore share: the topics that a Trialog cluster imports.

pub mod completion;
pub mod imports;
pub mod notes;
pub mod topics;
pub mod writer;
