//! Rules for the repository's own files: the code's layers and terms, and the manual's pages.

mod chores;
mod docs;
mod files;
mod groups;
mod tidy;
