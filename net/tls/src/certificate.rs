//! The fields of an X.509 certificate (RFC 5280) that rustls does not expose. Parsing one verifies nothing.

use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};

use rustls::CertificateError;
use rustls::pki_types::UnixTime;

use crate::der::{self, BIT_STRING, Element, INTEGER, Malformed, OCTET_STRING, Reader, SEQUENCE};
use crate::distinguished_name::{self, COMMON_NAME};

const SUBJECT_ALT_NAME: &str = "2.5.29.17";
const BASIC_CONSTRAINTS: &str = "2.5.29.19";
const NAME_CONSTRAINTS: &str = "2.5.29.30";
const KEY_USAGE: &str = "2.5.29.15";
const NETSCAPE_TYPE: &str = "2.16.840.1.113730.1.1";
/// Bits of the first byte of a key usage.
pub(crate) const DIGITAL_SIGNATURE: u8 = 0x80;
pub(crate) const KEY_CERT_SIGN: u8 = 0x04;
const BOOLEAN: u8 = 0x01;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;

pub(crate) struct Certificate<'a> {
    /// Version 1 has no extensions. `openssl x509 -req` writes it before OpenSSL 3.2, unless it is given some.
    pub is_version_1: bool,
    /// Whether it may sign other certificates, if it is trusted.
    pub can_issue: bool,
    pub has_name_constraints: bool,
    /// The first byte of the key usage. Without the extension, all bits are set.
    pub key_usage: u8,
    /// The same for the Netscape certificate type.
    pub netscape_type: u8,
    /// The bytes that the issuer signed.
    pub signed: &'a [u8],
    pub signature_algorithm: &'a [u8],
    pub signature: &'a [u8],
    pub issuer: Element<'a>,
    pub subject: Element<'a>,
    /// The subject in RFC 2253 notation.
    pub name: String,
    pub not_before: UnixTime,
    pub not_after: UnixTime,
    pub key_info: Element<'a>,
    alternative_names: Vec<Element<'a>>,
}

/// The parts of a `SubjectPublicKeyInfo`.
pub(crate) struct PublicKey<'a> {
    pub algorithm: &'a [u8],
    pub key: &'a [u8],
}

impl<'a> Certificate<'a> {
    pub fn parse(encoded: &'a [u8]) -> Result<Certificate<'a>, Malformed> {
        let mut input = Reader(encoded);
        let mut outer = input.sequence()?;
        let signed = outer.element(SEQUENCE)?;
        let mut fields = Reader(signed.content);
        let version = fields.optional(der::explicit(0))?;
        let _serial_number = fields.element(INTEGER)?;
        let signature_algorithm = fields.content(SEQUENCE)?;
        let (repeated_algorithm, signature) = (outer.content(SEQUENCE)?, outer.bits()?);
        if repeated_algorithm != signature_algorithm || !outer.is_empty() || !input.is_empty() {
            return Err(Malformed);
        }
        let issuer = fields.element(SEQUENCE)?;
        let mut validity = fields.sequence()?;
        let subject = fields.element(SEQUENCE)?;
        let key_info = fields.element(SEQUENCE)?;
        let is_version_1 = version.is_none() && fields.is_empty();
        let extensions = Extensions::parse(fields)?;
        let key_usage = extensions.key_usage.unwrap_or(u8::MAX);
        Ok(Certificate {
            is_version_1,
            can_issue: (is_version_1 && issuer.content == subject.content)
                || (extensions.is_authority && key_usage & KEY_CERT_SIGN != 0),
            key_usage,
            netscape_type: extensions.netscape_type.unwrap_or(u8::MAX),
            has_name_constraints: extensions.has_name_constraints,
            signed: signed.encoded,
            signature_algorithm,
            signature,
            issuer,
            subject,
            name: distinguished_name::print(subject.content)?,
            not_before: time(validity.any()?)?,
            not_after: time(validity.any()?)?,
            key_info,
            alternative_names: extensions.alternative_names,
        })
    }

    pub fn check_validity(&self, time: UnixTime) -> Result<(), CertificateError> {
        let (not_before, not_after) = (self.not_before, self.not_after);
        if time > not_after {
            Err(CertificateError::ExpiredContext { time, not_after })
        } else if time < not_before {
            Err(CertificateError::NotValidYetContext { time, not_before })
        } else {
            Ok(())
        }
    }

    /// The DNS names among the subject alternative names.
    pub fn dns_names(&self) -> Vec<String> {
        let names = self.alternative_names.iter();
        let names = names.filter(|name| name.tag == DNS_NAME);
        Vec::from_iter(names.map(|name| String::from_utf8_lossy(name.content).into_owned()))
    }

    /// The IP addresses among the subject alternative names.
    pub fn addresses(&self) -> Vec<IpAddr> {
        let address = |name: &Element<'_>| {
            let v4 = <[u8; 4]>::try_from(name.content).map(IpAddr::from);
            let any = v4.or_else(|_| <[u8; 16]>::try_from(name.content).map(IpAddr::from));
            any.ok().filter(|_| name.tag == IP_ADDRESS)
        };
        self.alternative_names.iter().filter_map(address).collect()
    }

    /// Whether this certificate has every subject alternative name of `other`.
    pub fn has_alternative_names_of(&self, other: &Certificate<'_>) -> bool {
        let ours = Vec::from_iter(self.alternative_names.iter().map(|name| name.encoded));
        let mut others = other.alternative_names.iter();
        others.all(|name| ours.contains(&name.encoded))
    }

    /// The most specific common name of the subject.
    pub fn common_name(&self) -> Option<String> {
        let attributes = distinguished_name::parse(self.subject.content).ok()?;
        let (_, value) = attributes
            .iter()
            .flatten()
            .find(|(oid, _)| oid == COMMON_NAME)?;
        String::from_utf8(value.content.to_vec()).ok()
    }

    pub fn issuer_name(&self) -> String {
        distinguished_name::print(self.issuer.content).unwrap_or_default()
    }
}

impl<'a> PublicKey<'a> {
    /// Parses the content of a `SubjectPublicKeyInfo`.
    pub fn parse(key_info: &'a [u8]) -> Result<PublicKey<'a>, Malformed> {
        let mut key_info = Reader(key_info);
        Ok(PublicKey {
            algorithm: key_info.content(SEQUENCE)?,
            key: key_info.bits()?,
        })
    }
}

/// In RFC 3339 notation.
pub(crate) fn date(time: UnixTime) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time.as_secs())).to_string()
}

fn time(element: Element<'_>) -> Result<UnixTime, Malformed> {
    let text = str::from_utf8(element.content).map_err(|_| Malformed)?;
    let text = match element.tag {
        UTC_TIME if text < "50" => format!("20{text}"),
        UTC_TIME => format!("19{text}"),
        GENERALIZED_TIME => text.to_owned(),
        _ => return Err(Malformed),
    };
    if text.len() != "YYYYMMDDhhmmssZ".len() || !text.is_ascii() {
        return Err(Malformed);
    }
    if text.as_str() < "1970" {
        return Ok(UnixTime::since_unix_epoch(Duration::ZERO));
    }
    let [year, month, day, hour, minute, second] =
        [0..4, 4..6, 6..8, 8..10, 10..12, 12..15].map(|range| &text[range]);
    let time = humantime::parse_rfc3339(&format!("{year}-{month}-{day}T{hour}:{minute}:{second}"));
    let since_epoch = time
        .ok()
        .and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    since_epoch.map(UnixTime::since_unix_epoch).ok_or(Malformed)
}

/// The first eight flags of a bit string.
fn first_flags(mut value: Reader<'_>) -> Result<u8, Malformed> {
    Ok(value.content(BIT_STRING)?.get(1).copied().unwrap_or(0))
}

#[derive(Default)]
struct Extensions<'a> {
    alternative_names: Vec<Element<'a>>,
    is_authority: bool,
    has_name_constraints: bool,
    key_usage: Option<u8>,
    netscape_type: Option<u8>,
}

impl<'a> Extensions<'a> {
    /// Parses the fields that follow the public key.
    fn parse(mut fields: Reader<'a>) -> Result<Extensions<'a>, Malformed> {
        let mut found = Extensions::default();
        let _unique_ids = (fields.optional(0x81)?, fields.optional(0x82)?);
        let Some(extensions) = fields.optional(der::explicit(3))? else {
            return Ok(found);
        };
        let mut extensions = Reader(extensions.content).sequence()?;
        while !extensions.is_empty() {
            let mut extension = extensions.sequence()?;
            let (oid, _critical) = (extension.oid()?, extension.optional(BOOLEAN)?);
            let mut value = extension.nested(OCTET_STRING)?;
            match oid.as_str() {
                SUBJECT_ALT_NAME => {
                    let mut names = value.sequence()?;
                    while !names.is_empty() {
                        found.alternative_names.push(names.any()?);
                    }
                }
                BASIC_CONSTRAINTS => {
                    found.is_authority = value
                        .sequence()?
                        .optional(BOOLEAN)?
                        .is_some_and(|flag| flag.content != [0])
                }
                KEY_USAGE => found.key_usage = Some(first_flags(value)?),
                NETSCAPE_TYPE => found.netscape_type = Some(first_flags(value)?),
                NAME_CONSTRAINTS => found.has_name_constraints = true,
                _ => {}
            }
        }
        Ok(found)
    }
}
