//! kafka-go, franz-go and a reader as strict as brod get every record of a ledger, from nodes that
//! are short of memory and from logs with gaps.

mod compaction;
mod expected;
mod memory;
mod programs;
mod release;
mod rewritten;
mod strict;
