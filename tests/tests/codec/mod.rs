//! The wire codec against another implementation, and against hostile bytes.

mod hostile;
mod public_crate;
