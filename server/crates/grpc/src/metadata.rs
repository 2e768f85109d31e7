//! What a call to a service carries besides its message: metadata from settings and parameters, and a certificate.
//!
//! No error contains a value.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use cleave_call::wit_type::{FunctionType, WitType};
use cleave_common::connector::{TlsClient, pem};
use cleave_protocol::builtin::settings::{RootCertificates, Setting};
use cleave_protocol::encoding_layout::EncodingLayout;
use cleave_protocol::value::Reader;
use cleave_protocol::{InvalidInput, invalid};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::binding::without_option;

/// The names of the settings with the client's certificate and its key, in PEM. No metadata can have these.
pub const CERTIFICATE: &str = ":certificate";
pub const KEY: &str = ":key";

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Returns the name of metadata that a user may set.
pub fn name(text: &str) -> Result<HeaderName, InvalidInput> {
    let is_own =
        |name: &str| name.starts_with("grpc-") || ["content-type", "te", "traceparent"].contains(&name);
    let name = text
        .parse()
        .ok()
        .filter(|name: &HeaderName| !is_own(name.as_str()));
    name.ok_or_else(|| {
        invalid!("not a name of metadata; use letters, digits, `-`, `_` and `.`, and none of the names of gRPC itself")
    })
}

fn append(metadata: &mut HeaderMap, name: HeaderName, text: &str) -> Result<(), Error> {
    let value = if name.as_str().ends_with("-bin") {
        STANDARD_NO_PAD.encode(text)
    } else {
        text.to_owned()
    };
    let value = HeaderValue::try_from(value)
        .ok()
        .filter(|value| value.to_str().is_ok());
    let mut value = value.ok_or_else(|| format!("the metadata `{name}` must be one line of ASCII text"))?;
    value.set_sensitive(true);
    metadata.append(name, value);
    Ok(())
}

/// Returns the metadata of all calls and the TLS client, from the settings of a service.
pub fn credentials(settings: &[Setting], roots: RootCertificates) -> Result<(HeaderMap, TlsClient), Error> {
    let mut metadata = HeaderMap::new();
    for setting in settings.iter().filter(|setting| !setting.name.starts_with(':')) {
        append(&mut metadata, name(&setting.name)?, &setting.value)?;
    }
    let find = |name| {
        Some(
            settings
                .iter()
                .find(|setting| setting.name == name)?
                .value
                .as_bytes(),
        )
    };
    let files = find(CERTIFICATE).zip(find(KEY));
    let certificate = files.map(|(chain, key)| pem::parse(chain, key)).transpose();
    let certificate =
        certificate.map_err(|error| format!("`certificate` or `key` cannot be used: {error}"))?;
    Ok((
        metadata,
        TlsClient::with_certificate(roots, certificate.map(Arc::new)),
    ))
}

/// The parameters of a function, if some of them are metadata.
#[derive(Debug)]
pub(crate) struct Parameters(Vec<Parameter>);

#[derive(Debug)]
enum Parameter {
    Field(EncodingLayout),
    Metadata { name: HeaderName, is_optional: bool },
}

impl Parameters {
    /// Removes the parameters that are metadata from a type. `names` maps parameters to metadata keys.
    pub(crate) fn split(
        ty: &mut FunctionType,
        names: &BTreeMap<String, String>,
    ) -> Result<Option<Self>, InvalidInput> {
        let parameters = ty.params.iter().map(|(param, ty)| match names.get(param) {
            None => Ok(Parameter::Field(
                ty.layout().ok_or("its values cannot leave the process")?,
            )),
            Some(metadata) if *without_option(ty) == WitType::String => Ok(Parameter::Metadata {
                name: name(metadata)?,
                is_optional: *ty != WitType::String,
            }),
            Some(_) => Err(invalid!(
                "`{param}` is metadata, so it must be a `string` or an option of one"
            )),
        });
        let parameters = parameters.collect::<Result<Vec<_>, _>>()?;
        ty.params.retain(|(param, _)| !names.contains_key(param));
        Ok((ty.params.len() < parameters.len()).then_some(Self(parameters)))
    }

    /// Adds the metadata among the arguments, and returns the other arguments.
    pub(crate) fn extract(&self, args: &[u8], metadata: &mut HeaderMap) -> Result<Vec<u8>, Error> {
        let mut reader = Reader::new(args);
        let mut fields = Vec::new();
        for parameter in &self.0 {
            match parameter {
                Parameter::Field(layout) => fields.extend(layout.take(&mut reader)?),
                Parameter::Metadata { name, is_optional } => {
                    if !is_optional || reader.bool()? {
                        append(metadata, name.clone(), reader.str()?)?;
                    }
                }
            }
        }
        Ok(fields)
    }
}
