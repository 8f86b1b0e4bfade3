//! Reports what a cluster uses and this release lacks. Apache Kafka's controllers can put both into the metadata.

use trialog_base::config::{Config, tiering, topic_key};
use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_group::{consumer, streams};
use trialog_log::LogStore;
use trialog_metadata::{Image, Resource, features};

/// Fails if the cluster has finalized a feature level that this release lacks. A controller would reject the broker, and a voter could be
/// elected without being able to serve.
pub fn check_features(image: &Image) -> Result<(), String> {
    let missing = features::missing(image.features.iter());
    if missing.is_empty() {
        return Ok(());
    }
    let levels = features::nearest_supported(image.features.iter());
    let flags = levels.map(|(name, level)| format!(" --feature {name}={level}"));
    Err(format!(
        "the cluster has finalized features that this release does not implement: {}. `trialog cluster check` lists what uses them. To clear them, run: kafka-features.sh --bootstrap-server HOST:PORT downgrade{}",
        missing.join(", "),
        String::from_iter(flags)
    ))
}

/// Fails if a broker without tiered storage has a tiered log whose start may be remote. As the leader it would report its first local
/// offset as the log start, and the other brokers would delete the remote records.
pub fn check_tiered_logs(config: &Config, image: &Image, store: &LogStore) -> Result<(), String> {
    if config.remote_log_storage_system_enable()
        || image.topics.id(tiering::METADATA_TOPIC).is_none()
    {
        return Ok(());
    }
    let trimmed = store
        .logs()
        .filter_map(|log| store.view(log))
        .filter(|view| view.start.0 > 0);
    let mut topics = trimmed.filter_map(|view| image.topics.by_id(view.topic_id));
    match topics.find(|topic| {
        tiering::is_enabled(config, image.config(&Resource::topic(topic.name.clone())))
    }) {
        Some(topic) => Err(format!(
            "topic {} has records in tiered storage, which this broker would lose. Set remote.log.storage.system.enable=true and trialog.remote.url",
            topic.name
        )),
        None => Ok(()),
    }
}

/// Logs an error for each of `resources` that is a tiered topic, if this broker has no tiered storage.
pub fn report_tiered_topics<'a>(
    cx: &mut Cx,
    config: &Config,
    image: &Image,
    resources: impl Iterator<Item = &'a Resource>,
) {
    if config.remote_log_storage_system_enable() {
        return;
    }
    for topic in resources.filter(|resource| resource.kind == Resource::TOPIC) {
        let value = image
            .config(topic)
            .get(topic_key::REMOTE_STORAGE_ENABLE.name);
        if value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
            let message = format!(
                "Topic {} has remote.storage.enable=true, but remote.log.storage.system.enable is false: this broker cannot read, replicate or upload its remote segments. Enable tiered storage here, or keep the topic's replicas on other brokers.",
                topic.name
            );
            cx.out.event(Event::Note {
                level: Level::Error,
                message,
            });
        }
    }
}

/// Logs what a broker that has just become ready does not serve.
pub fn report_unsupported(cx: &mut Cx, config: &Config, image: &Image) {
    report_tiered_topics(cx, config, image, image.configs.keys());
    let of_consumers =
        consumer::unknown_assignors(config).map(|name| (name, "consumer", "uniform and range"));
    let of_streams = streams::unknown_assignors(config).map(|name| (name, "streams", "sticky"));
    for (name, kind, known) in of_consumers.chain(of_streams) {
        let message = format!(
            "{name} in group.{kind}.assignors has no effect: this release has only {known}"
        );
        cx.out.event(Event::Note {
            level: Level::Warn,
            message,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_each_missing_feature_and_the_command() {
        let mut image = Image::default();
        image.features.insert(features::METADATA_VERSION.into(), 33);
        assert_eq!(check_features(&image), Ok(()));
        image.features.insert("future.version".into(), 2);
        image.features.insert("later.version".into(), 1);
        let error = check_features(&image).expect_err("two features");
        assert!(
            error.contains(": future.version=2, later.version=1."),
            "{error}"
        );
        assert!(
            error.ends_with("downgrade --feature future.version=0 --feature later.version=0"),
            "{error}"
        );
    }
}
