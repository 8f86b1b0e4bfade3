//! Keeps the credentials in the URL of an OAuth endpoint out of messages, responses and recordings.

/// Replaces a secret value in the properties of a recording.
pub const HIDDEN: &str = "[hidden]";

/// True if the property is a URL with a user or a query, either of which may hold a password.
///
/// Also true once a recording has replaced the value with zeros or [`HIDDEN`], so that a replay takes the same decisions.
#[must_use]
pub fn is_secret(property: &str, value: &str) -> bool {
    property.ends_with(".url") && (value.contains(['@', '?', '\0']) || value == HIDDEN)
}

/// A URL for a message, without a user, password or query.
#[must_use]
pub fn shown(url: &str) -> &str {
    let start = url.rfind('@').map_or(0, |at| at + 1);
    let end = url.find('?').unwrap_or(url.len());
    // If `?` precedes `@`, either may be part of a password.
    url.get(start..end).unwrap_or(HIDDEN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_credential_of_a_url_is_shown() {
        for (url, expected) in [
            ("scheme://idp/keys", "scheme://idp/keys"),
            ("scheme://me:secret@idp/keys?key=1", "idp/keys"),
            ("scheme://me:se/cr@et@idp/keys", "idp/keys"),
            ("scheme://me:sec?ret@idp/keys", HIDDEN),
            ("scheme://idp/keys?user=a@b&secret=1", HIDDEN),
        ] {
            assert_eq!(shown(url), expected);
            assert_eq!(is_secret("a.url", url), url != expected);
            assert!(!is_secret("a.path", url));
        }
    }
}
