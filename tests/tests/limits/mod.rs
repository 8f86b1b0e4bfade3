//! Nodes at their limits: the largest requests, hostile peers and many partitions.

mod coordinator_memory;
mod coordinator_reserve;
mod crowd;
mod extremes;
mod hostile;
mod many_partitions;
mod many_topics;
mod production_day;
mod request_limits;
mod senders;
mod unread_responses;
