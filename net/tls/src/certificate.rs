//! The fields of an X.509 certificate (RFC 5280) that rustls does not expose. Parsing one verifies nothing.
//!
//! `x509_cert::Certificate` rejects certificates that are in use: those with a date before 1970, a
//! long serial number, or a UUID in an object identifier. So only the fields that are needed are
//! decoded. They borrow from the input, and a peer's length field never sizes an allocation.

use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};

use der::asn1::BitStringRef;
use der::oid::ObjectIdentifier;
use der::oid::db::rfc5280::{
    ID_CE_BASIC_CONSTRAINTS, ID_CE_KEY_USAGE, ID_CE_NAME_CONSTRAINTS, ID_CE_SUBJECT_ALT_NAME,
};
use der::{AnyRef, Decode, Encode, Sequence, SliceReader, Tag, Tagged};
use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_cert::time::Time;

use crate::asn1::{self, Malformed, RawSequence};
use crate::distinguished_name::{self, COMMON_NAME};

const NETSCAPE_TYPE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113730.1.1");
/// Bits of the first byte of a key usage.
pub(crate) const DIGITAL_SIGNATURE: u8 = 0x80;
pub(crate) const KEY_CERT_SIGN: u8 = 0x04;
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
    pub issuer: RawSequence<'a>,
    pub subject: RawSequence<'a>,
    /// The subject in RFC 2253 notation.
    pub name: String,
    pub not_before: UnixTime,
    pub not_after: UnixTime,
    pub key_info: RawSequence<'a>,
    alternative_names: Vec<AnyRef<'a>>,
}

/// The parts of a `SubjectPublicKeyInfo`.
pub(crate) struct PublicKey<'a> {
    pub algorithm: &'a [u8],
    pub key: &'a [u8],
}

impl<'a> Certificate<'a> {
    pub fn parse(encoded: &'a [u8]) -> Result<Certificate<'a>, Malformed> {
        let outer = SignedCertificate::from_der(encoded)?;
        let fields = TbsCertificate::from_der(outer.signed.encoded)?;
        fields.serial_number.tag().assert_eq(Tag::Integer)?;
        let signature_algorithm = fields.signature_algorithm.content;
        if outer.signature_algorithm.content != signature_algorithm {
            return Err(Malformed);
        }
        let TbsCertificate {
            issuer,
            subject,
            key_info,
            ..
        } = fields;
        let is_version_1 = fields.version.is_none()
            && fields.issuer_unique_id.is_none()
            && fields.subject_unique_id.is_none()
            && fields.extensions.is_none();
        let extensions = Extensions::parse(&fields.extensions.unwrap_or_default())?;
        let key_usage = extensions.key_usage.unwrap_or(u8::MAX);
        Ok(Certificate {
            is_version_1,
            can_issue: (is_version_1 && issuer.content == subject.content)
                || (extensions.is_authority && key_usage & KEY_CERT_SIGN != 0),
            key_usage,
            netscape_type: extensions.netscape_type.unwrap_or(u8::MAX),
            has_name_constraints: extensions.has_name_constraints,
            signed: outer.signed.encoded,
            signature_algorithm,
            signature: outer.signature.as_bytes().ok_or(Malformed)?,
            issuer,
            subject,
            name: distinguished_name::print(subject.content)?,
            not_before: time(fields.validity.not_before)?,
            not_after: time(fields.validity.not_after)?,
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
        let names = names.filter(|name| name.tag().octet() == DNS_NAME);
        Vec::from_iter(names.map(|name| String::from_utf8_lossy(name.value()).into_owned()))
    }

    /// The IP addresses among the subject alternative names.
    pub fn addresses(&self) -> Vec<IpAddr> {
        let address = |name: &AnyRef<'_>| {
            let v4 = <[u8; 4]>::try_from(name.value()).map(IpAddr::from);
            let any = v4.or_else(|_| <[u8; 16]>::try_from(name.value()).map(IpAddr::from));
            any.ok().filter(|_| name.tag().octet() == IP_ADDRESS)
        };
        self.alternative_names.iter().filter_map(address).collect()
    }

    /// Whether this certificate has every subject alternative name of `other`.
    pub fn has_alternative_names_of(&self, other: &Certificate<'_>) -> bool {
        let mut others = other.alternative_names.iter();
        others.all(|name| self.alternative_names.contains(name))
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
        let mut key_info = SliceReader::new(key_info)?;
        Ok(PublicKey {
            algorithm: RawSequence::decode(&mut key_info)?.content,
            key: BitStringRef::decode(&mut key_info)?
                .as_bytes()
                .ok_or(Malformed)?,
        })
    }
}

/// In RFC 3339 notation.
pub(crate) fn date(time: UnixTime) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time.as_secs())).to_string()
}

/// A time before 1970 becomes the start of that year.
fn time(value: AnyRef<'_>) -> der::Result<UnixTime> {
    let since_epoch = match (value.tag(), value.value()) {
        (Tag::UtcTime, text @ [b'5' | b'6', ..]) if text.len() == "YYMMDDhhmmssZ".len() => {
            Duration::ZERO
        }
        (Tag::GeneralizedTime, text)
            if text.len() == "YYYYMMDDhhmmssZ".len() && text < b"1970".as_slice() =>
        {
            Duration::ZERO
        }
        _ => Time::from_der(&value.to_der()?)?.to_unix_duration(),
    };
    Ok(UnixTime::since_unix_epoch(since_epoch))
}

/// The first eight flags of a bit string.
fn first_flags(encoded: &[u8]) -> der::Result<u8> {
    let content = asn1::content(asn1::decode_first(encoded)?, Tag::BitString)?;
    Ok(content.get(1).copied().unwrap_or(0))
}

#[derive(Sequence)]
struct SignedCertificate<'a> {
    signed: RawSequence<'a>,
    signature_algorithm: RawSequence<'a>,
    signature: BitStringRef<'a>,
}

#[derive(Sequence)]
struct TbsCertificate<'a> {
    #[asn1(context_specific = "0", optional = "true")]
    version: Option<u8>,
    serial_number: AnyRef<'a>,
    signature_algorithm: RawSequence<'a>,
    issuer: RawSequence<'a>,
    validity: Validity<'a>,
    subject: RawSequence<'a>,
    key_info: RawSequence<'a>,
    #[asn1(context_specific = "1", tag_mode = "IMPLICIT", optional = "true")]
    issuer_unique_id: Option<BitStringRef<'a>>,
    #[asn1(context_specific = "2", tag_mode = "IMPLICIT", optional = "true")]
    subject_unique_id: Option<BitStringRef<'a>>,
    #[asn1(context_specific = "3", optional = "true")]
    extensions: Option<Vec<Vec<AnyRef<'a>>>>,
}

#[derive(Sequence)]
struct Validity<'a> {
    not_before: AnyRef<'a>,
    not_after: AnyRef<'a>,
}

#[derive(Default)]
struct Extensions<'a> {
    alternative_names: Vec<AnyRef<'a>>,
    is_authority: bool,
    has_name_constraints: bool,
    key_usage: Option<u8>,
    netscape_type: Option<u8>,
}

impl<'a> Extensions<'a> {
    /// Each extension is an identifier, an optional flag that marks it as critical, and a value.
    fn parse(extensions: &[Vec<AnyRef<'a>>]) -> Result<Extensions<'a>, Malformed> {
        let mut found = Extensions::default();
        for extension in extensions {
            let ([oid, value] | [oid, _, value]) = extension[..] else {
                return Err(Malformed);
            };
            let value = asn1::content(value, Tag::OctetString)?;
            let fields = || asn1::decode_first::<Vec<AnyRef<'a>>>(value);
            match ObjectIdentifier::from_bytes(asn1::content(oid, Tag::ObjectIdentifier)?) {
                Ok(ID_CE_SUBJECT_ALT_NAME) => found.alternative_names.extend(fields()?),
                Ok(ID_CE_BASIC_CONSTRAINTS) => {
                    found.is_authority = fields()?
                        .first()
                        .is_some_and(|flag| flag.tag() == Tag::Boolean && flag.value() != [0]);
                }
                Ok(ID_CE_KEY_USAGE) => found.key_usage = Some(first_flags(value)?),
                Ok(NETSCAPE_TYPE) => found.netscape_type = Some(first_flags(value)?),
                Ok(ID_CE_NAME_CONSTRAINTS) => found.has_name_constraints = true,
                Ok(_) | Err(_) => {}
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_before_1970_and_after_2049_are_read() {
        for (tag, text, expected) in [
            (Tag::UtcTime, "500101000000Z", "1970-01-01T00:00:00Z"),
            (Tag::UtcTime, "491231235959Z", "2049-12-31T23:59:59Z"),
            (
                Tag::GeneralizedTime,
                "00010101000000Z",
                "1970-01-01T00:00:00Z",
            ),
            (
                Tag::GeneralizedTime,
                "99991231235959Z",
                "9999-12-31T23:59:59Z",
            ),
        ] {
            let value = AnyRef::new(tag, text.as_bytes()).unwrap();
            assert_eq!(date(time(value).unwrap()), expected);
        }
    }
}
