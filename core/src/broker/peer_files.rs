//! Compares this node's `server.properties` with the settings that the other brokers have reported.
//!
//! Owns which brokers count. `config::omissions` has the properties, and what to do about each.
//!
//! A broker opens its replicas and loads its coordinators only once the metadata has its own
//! registration. By then it has the registrations of the others, so it has adopted their values
//! before it can delete anything.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::config::omissions::{Files, Omission, Remedy};
use trialog_base::time::Instant;
use trialog_extension::feature;
use trialog_metadata::Image;
use trialog_wire::{RegisterBrokerRecord, Str};

const MINUTE: Duration = Duration::from_secs(60);
/// A broker that has been fenced for so long no longer counts. Otherwise a dead one would keep the
/// operator from lowering a retention.
const ABSENT_MINUTES_MAX: u32 = 60;

#[derive(Clone, Debug, Default)]
pub struct PeerFiles {
    /// The other brokers that are fenced.
    absences: BTreeMap<i32, Absence>,
    /// What this node's file omits, compared with the brokers that count.
    omissions: Vec<Omission>,
    /// An omission with [`Remedy::Exit`], compared with the brokers that are unfenced.
    unenforced: Option<Omission>,
    /// Whether such an omission stops this node's start. A node that is only a controller must also
    /// differ from another controller: if all controllers omit the line, the quorum would end.
    is_checked_at_start: bool,
}

/// How long this process has seen a broker fenced. It counts minutes instead of comparing times, so
/// that neither a jump of the clock nor an outage of the quorum makes an absence seem longer.
#[derive(Clone, Copy, Debug)]
struct Absence {
    broker_epoch: i64,
    minutes: u32,
    next_minute: Instant,
}

impl Absence {
    fn counts(&self) -> bool {
        self.minutes < ABSENT_MINUTES_MAX
    }
}

/// The features with which a broker reports the settings of its `file`.
pub(super) fn reported_settings(file: &Config) -> Vec<(Str, i16, i16)> {
    let settings = file.protective_settings(&[Remedy::Adopt, Remedy::Exit]);
    let features = settings
        .iter()
        .map(|(name, value)| feature::of_setting(name, value));
    features.collect()
}

impl PeerFiles {
    /// Compares the files again, because registrations have changed or a broker no longer counts.
    pub fn review(&mut self, now: Instant, file: &Config, image: &Image) {
        let others = image.brokers.values();
        let others = others.filter(|broker| broker.broker_id != file.node_id());
        let absences = others.clone().filter(|broker| broker.fenced).map(|broker| {
            let known = self.absences.get(&broker.broker_id);
            let known = known.filter(|known| known.broker_epoch == broker.broker_epoch);
            let absence = known.copied().unwrap_or(Absence {
                broker_epoch: broker.broker_epoch,
                minutes: 0,
                next_minute: now + MINUTE,
            });
            (broker.broker_id, absence)
        });
        self.absences = absences.collect();
        let counts = |id| self.absences.get(&id).is_none_or(Absence::counts);
        let mut files: Files = others
            .filter(|broker| counts(broker.broker_id))
            .map(|broker| (broker.broker_id, settings_of(broker)))
            .collect();
        self.omissions = file.omissions(&files);
        files.retain(|id, _| image.is_unfenced(*id));
        let mut of_unfenced = file.omissions(&files).into_iter();
        self.unenforced = of_unfenced.find(|omission| omission.remedy == Remedy::Exit);
        self.is_checked_at_start = file.roles().broker || is_laxer_than_controllers(file, image);
    }

    /// Counts the minutes that have ended. Returns true if a broker no longer counts.
    pub fn count_absences(&mut self, now: Instant, follows_metadata: bool) -> bool {
        let mut has_dropped = false;
        for absence in self.absences.values_mut() {
            if absence.counts() && absence.next_minute <= now {
                absence.next_minute = now + MINUTE;
                absence.minutes += u32::from(follows_metadata);
                has_dropped |= !absence.counts();
            }
        }
        has_dropped
    }

    /// When [`PeerFiles::count_absences`] is due.
    pub fn next_minute(&self) -> Option<Instant> {
        let absences = self.absences.values().filter(|absence| absence.counts());
        absences.map(|absence| absence.next_minute).min()
    }

    pub fn omissions(&self) -> &[Omission] {
        &self.omissions
    }

    /// An access control that this node must not start without, if the broker that has it is alive.
    pub fn suspicion(&self) -> Option<&Omission> {
        let mut omissions = self.omissions.iter();
        omissions.find(|omission| omission.remedy == Remedy::Exit && self.is_checked_at_start)
    }

    /// An access control of an unfenced broker that this node's file omits.
    pub fn unenforced(&self) -> Option<&Omission> {
        self.unenforced.as_ref()
    }

    /// A sentence for the operator about each omission that has an effect under `config`.
    pub fn warnings(&self, config: &Config) -> Vec<String> {
        let me = config.node_id();
        let adopted = self.omissions.iter();
        let adopted = adopted.filter(|omission| config.adopted(&omission.name).is_some());
        let adopted = adopted.map(|Omission { name, value, node, .. }| {
            format!("The properties file of broker {me} omits {name}. It uses {name}={value}, because the default would delete data that broker {node} keeps.")
        });
        let unenforced = self.unenforced.iter().map(|Omission { name, node, .. }| {
            format!("The properties file of node {me} omits {name}, so it admits clients that broker {node} rejects.")
        });
        adopted.chain(unenforced).collect()
    }
}

fn is_laxer_than_controllers(file: &Config, image: &Image) -> bool {
    let others = image
        .controllers
        .iter()
        .filter(|(id, _)| **id != file.node_id());
    let files = others.map(|(id, controller)| {
        let features = controller.features.iter();
        let features = features.map(|it| (it.name.as_str(), it.max_supported_version));
        (*id, feature::settings(features))
    });
    let omissions = file.omissions(&files.collect());
    omissions
        .iter()
        .any(|omission| omission.remedy == Remedy::Exit)
}

fn settings_of(broker: &RegisterBrokerRecord) -> BTreeMap<String, String> {
    let features = broker.features.iter();
    feature::settings(features.map(|it| (it.name.as_str(), it.max_supported_version)))
}

#[cfg(test)]
pub(super) mod tests {
    use trialog_base::config::authorizer::STANDARD;
    use trialog_wire::register_broker_record::BrokerFeature;
    use trialog_wire::register_controller_record::ControllerFeature;

    use super::*;

    /// The metadata of a cluster whose broker `id` has `line` in its file.
    pub fn image_with(id: i32, line: (&str, &str), fenced: bool) -> Image {
        let file = Config::single(id, &["/data"], &[line]).expect("valid");
        let features = reported_settings(&file).into_iter();
        let features = features.map(|(name, _, max_supported_version)| BrokerFeature {
            name,
            max_supported_version,
            ..Default::default()
        });
        let broker = RegisterBrokerRecord {
            broker_id: id,
            features: features.collect(),
            fenced,
            ..Default::default()
        };
        let mut image = Image::default();
        image.brokers.insert(id, broker);
        image
    }

    const UNLIMITED: (&str, &str) = ("log.retention.hours", "-1");

    #[test]
    fn a_broker_counts_until_it_has_been_seen_absent_for_an_hour() {
        let file = Config::single(1, &["/data"], &[]).expect("valid");
        let (mut files, image) = (PeerFiles::default(), image_with(2, UNLIMITED, true));
        let mut now = Instant(0);
        files.review(now, &file, &image);
        for _ in 0..100 {
            now = files.next_minute().expect("it counts");
            assert!(!files.count_absences(now, false), "without a quorum");
        }
        // A jump of the clock is one minute.
        now = now + MINUTE * 10_000;
        for _ in 1..ABSENT_MINUTES_MAX {
            assert!(!files.count_absences(now, true));
            files.review(now, &file, &image);
            assert_eq!(files.omissions().len(), 1);
            now = now + MINUTE;
        }
        assert!(files.count_absences(now, true));
        files.review(now, &file, &image);
        assert_eq!((files.omissions(), files.next_minute()), (&[][..], None));

        files.review(now, &file, &image_with(2, UNLIMITED, false));
        assert_eq!(files.omissions().len(), 1, "it has returned");
    }

    #[test]
    fn a_controller_must_also_differ_from_another_controller() {
        let lines = [
            ("process.roles", "controller"),
            ("listeners", "CONTROLLER://127.0.0.1:9093"),
        ];
        let file = Config::single(1, &["/data"], &lines).expect("valid");
        let mut image = image_with(2, ("authorizer.class.name", STANDARD), false);
        let mut files = PeerFiles::default();
        files.review(Instant(0), &file, &image);
        assert!(files.unenforced().is_some() && files.suspicion().is_none());

        let feature = ControllerFeature {
            name: image.brokers[&2].features[0].name.clone(),
            ..Default::default()
        };
        image
            .controllers
            .entry(3)
            .or_default()
            .features
            .push(feature);
        files.review(Instant(0), &file, &image);
        assert!(files.suspicion().is_some());
    }

    #[test]
    fn the_previous_incarnation_does_not_count() {
        let file = Config::single(1, &["/data"], &[]).expect("valid");
        let mut files = PeerFiles::default();
        files.review(Instant(0), &file, &image_with(1, UNLIMITED, false));
        assert_eq!(files.omissions(), []);
    }
}
