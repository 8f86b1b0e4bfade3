//! `KAFKA_SSL_*_FILENAME` and `KAFKA_SSL_*_CREDENTIALS` of Apache Kafka's image. Each names a file in `/etc/kafka/secrets`: a store, or
//! its password.

use std::path::Path;

use trialog_client::properties::text;

use super::{Properties, Source};

const DIRECTORY: &str = "/etc/kafka/secrets";

/// The name that each variable has as a property, and the property that it sets.
const VARIABLES: [(&str, &str); 5] = [
    ("ssl.keystore.filename", "ssl.keystore.location"),
    ("ssl.keystore.credentials", "ssl.keystore.password"),
    ("ssl.key.credentials", "ssl.key.password"),
    ("ssl.truststore.filename", "ssl.truststore.location"),
    ("ssl.truststore.credentials", "ssl.truststore.password"),
];

impl Properties {
    /// Replaces these variables with the properties that they set. Only the command line overrides them.
    pub(super) fn resolve_secret_files(&mut self) -> Result<(), String> {
        for (name, property) in VARIABLES {
            let Some(source @ Source::Environment(_)) = self.sources.get(name).cloned() else {
                continue;
            };
            let file = self.get(name).unwrap_or_default();
            if !file.is_empty() && self.sources.get(property) != Some(&Source::CommandLine) {
                let path = Path::new(DIRECTORY).join(file);
                let value = match name.ends_with(".filename") {
                    true => path.display().to_string(),
                    // The path is left out, because a password in place of the file's name is a likely mistake.
                    false => password(&path).map_err(|why| {
                        let what = format!(
                            "cannot read the password file: {why}. Set the variable to the name of a file in {DIRECTORY}, or to an absolute path"
                        );
                        self.at(name, &what)
                    })?,
                };
                self.insert(property.to_owned(), value, source);
            }
            self.values.remove(name);
        }
        Ok(())
    }
}

fn password(path: &Path) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    let text = text::decode(&bytes).map_err(|why| why.to_string())?;
    Ok(text.trim_ascii().to_owned())
}
