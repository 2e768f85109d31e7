//! Certificates for HTTPS, by which browsers and the command line recognize home.

use std::net::IpAddr;

use cleave_protocol::NodeName;
use rcgen::string::Ia5String;
use rcgen::{ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, SanType};

use super::{CertificateAuthority, NODE_CERT_VALIDITY, certificate_params, invalid_identity, now};
use crate::Error;

impl CertificateAuthority {
    /// Creates a certificate for a server with these names and this address. Returns it with that of the CA, and then its
    /// private key, all in PEM. It is valid as long as that of a node.
    pub fn issue_for_server(&self, names: &[&str], address: IpAddr) -> Result<(String, String), Error> {
        let failed = |error: rcgen::Error| invalid_identity(&NodeName::home(), &error);
        let mut params = certificate_params("cleave", &self.clock, NODE_CERT_VALIDITY);
        // Browsers limit the total validity of a server's certificate.
        params.not_before = rcgen::date_time_ymd(1970, 1, 1) + (now(&self.clock) - NODE_CERT_VALIDITY);
        // The name of a machine is not always a name in the DNS.
        let names = names.iter().filter_map(|name| Ia5String::try_from(*name).ok());
        params.subject_alt_names = names.map(SanType::DnsName).collect();
        params.subject_alt_names.push(SanType::IpAddress(address));
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        let chain = format!("{}{}", certificate.pem(), self.certificate_pem);
        Ok((chain, key.serialize_pem()))
    }
}
