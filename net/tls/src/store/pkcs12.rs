//! PKCS12 stores (RFC 7292) with password privacy and integrity, as `keytool` and `openssl` write them.

use cms::content_info::ContentInfo;
use cms::encrypted_data::EncryptedData;
use der::asn1::OctetStringRef;
use der::oid::ObjectIdentifier;
use der::oid::db::rfc5911::{ID_DATA, ID_ENCRYPTED_DATA};
use der::{AnyRef, Decode, TagNumber};
use pkcs12::cert_type::CertBag;
use pkcs12::pfx::Pfx;
use pkcs12::safe_bag::SafeBag;
use pkcs12::{
    PKCS_12_CERT_BAG_OID as CERTIFICATE_BAG, PKCS_12_KEY_BAG_OID as KEY_BAG,
    PKCS_12_PKCS8_KEY_BAG_OID as SHROUDED_KEY_BAG,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Entries, Purpose, StoreError, encryption};
use crate::asn1::{self, Malformed};

/// The attribute of a certificate that belongs to a key.
const LOCAL_KEY_ID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.21");
/// The attribute of a certificate that `keytool` imported as trusted.
const TRUSTED_KEY_USAGE: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("2.16.840.1.113894.746875.1.1");

/// As in Java, the MAC is checked only if there is a password.
pub(super) fn parse(
    content: &[u8],
    password: Option<&str>,
    purpose: Purpose<'_>,
) -> Result<Entries, StoreError> {
    let pfx: Pfx = asn1::decode_first(content)?;
    let safe = data(&pfx.auth_safe)?;
    if let (Some(mac), Some(password)) = (&pfx.mac_data, password) {
        encryption::verify_mac(mac, safe, password)?;
    }
    let mut bags = Bags {
        password: password.unwrap_or_default(),
        purpose,
        entries: Entries::default(),
        has_key: false,
    };
    for part in asn1::decode_first::<Vec<ContentInfo>>(safe)? {
        if part.content_type == ID_ENCRYPTED_DATA {
            bags.read(&decrypt(&part, bags.password)?)?;
        } else {
            bags.read(data(&part)?)?;
        }
    }
    // `openssl pkcs12 -nokeys` marks no certificate as trusted, but such a file has no other use.
    if !bags.has_key && bags.entries.trusted.is_empty() {
        bags.entries.trusted = bags.entries.chains.clone();
    }
    Ok(bags.entries)
}

/// The content of a part that is not encrypted.
fn data(part: &ContentInfo) -> Result<&[u8], Malformed> {
    if part.content_type != ID_DATA {
        return Err(Malformed);
    }
    Ok(part.content.decode_as::<OctetStringRef<'_>>()?.as_bytes())
}

fn decrypt(part: &ContentInfo, password: &str) -> Result<Vec<u8>, StoreError> {
    let info = part.content.decode_as::<EncryptedData>()?.enc_content_info;
    let ciphertext = info.encrypted_content.ok_or(Malformed)?;
    encryption::decrypt(&info.content_enc_alg, ciphertext.as_bytes(), password)?
        .ok_or(StoreError::WrongPassword)
}

struct Bags<'a> {
    password: &'a str,
    purpose: Purpose<'a>,
    entries: Entries,
    has_key: bool,
}

impl Bags<'_> {
    fn read(&mut self, contents: &[u8]) -> Result<(), StoreError> {
        for bag in asn1::decode_first::<Vec<SafeBag>>(contents)? {
            let kind = bag.bag_id;
            let explicit = TagNumber::N0.context_specific(true);
            let value = asn1::content(AnyRef::from_der(&bag.bag_value)?, explicit)?;
            self.has_key |= kind == KEY_BAG || kind == SHROUDED_KEY_BAG;
            match (kind, self.purpose) {
                (KEY_BAG, Purpose::Keys { .. }) => self
                    .entries
                    .keys
                    .push(PrivateKeyDer::Pkcs8(value.to_vec().into())),
                (SHROUDED_KEY_BAG, Purpose::Keys { key_password }) => {
                    self.entries.keys.push(encryption::decrypt_key(
                        value,
                        key_password.unwrap_or(self.password),
                    )?);
                }
                (CERTIFICATE_BAG, _) => {
                    let certificate =
                        CertificateDer::from(CertBag::from_der(value)?.cert_value.into_bytes());
                    self.entries
                        .trusted
                        .extend(is_trusted(&bag).then(|| certificate.clone()));
                    self.entries.chains.push(certificate);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn is_trusted(bag: &SafeBag) -> bool {
    let mut attributes = bag.bag_attributes.iter().flat_map(|set| set.iter());
    attributes.any(|attribute| [LOCAL_KEY_ID, TRUSTED_KEY_USAGE].contains(&attribute.oid))
}
