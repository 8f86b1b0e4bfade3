//! `trialog mirror` between real processes.

mod apache_kafka;
mod following;
mod other_software;
mod pair;
mod promotion;
mod site;
mod sources;
mod stops;
