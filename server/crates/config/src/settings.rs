//! The keys `settings` and `secrets` in `[handler.NAME]`, the credentials of gRPC services, and the section `[tls]`.
//!
//! A configuration has only the sources of secrets and certificates. [`Config::read_settings`] reads them when a node
//! starts, so commands like `cleave check` need none of them.
//!
//! No problem quotes a value, or the name or path of its source, because people write the secret itself there.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use cleave_broker::queue::EngineAddress;
use cleave_common::environment;
use cleave_common::pem::ascii_only;
use cleave_common::text::{Error as TextError, read as read_text};
use cleave_common::toml_document::values::{path, text};
use cleave_common::toml_document::{Located, Section};
use cleave_grpc::metadata;
use cleave_protocol::builtin::settings::{HandlerSettings, RootCertificates, Setting};
use cleave_protocol::{HandlerName, InvalidInput, invalid};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::{CertificatePaths, Config, Error, Problem, listeners};

/// Maximum length of a name.
const NAME_BYTES_MAX: usize = 128;
/// Maximum length of a value. All values of a handler are in the environment of each instance.
const VALUE_BYTES_MAX: usize = 64 << 10;
/// Minimum length of a secret. Shorter ones are part of many other words, so they cannot be hidden in log lines.
const SECRET_BYTES_MIN: usize = 4;
/// Maximum size of a file with certificates.
const CERTIFICATES_BYTES_MAX: u64 = 4 << 20;
/// Entry of `roots` for the authorities of the operating system.
const SYSTEM: &str = "system";

/// The start of metadata whose value is that of a parameter.
const PARAMETER: &str = "parameter:";
const SECRET_IN_FILE: &str =
    "a secret does not belong in this file; write `env:NAME` or `file:PATH` for the place that has it";

/// A setting or a secret, with the place of its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettingSource {
    pub(super) name: Located<String>,
    pub(super) source: Source,
    pub(super) is_secret: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    Text(String),
    Variable(String),
    File(PathBuf),
}

/// `[tls]`: the authorities that outgoing requests trust: those of handlers, to gRPC services and to a collector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    system: bool,
    pub(super) files: Vec<Located<PathBuf>>,
}

impl Default for Tls {
    fn default() -> Self {
        Self {
            system: true,
            files: Vec::new(),
        }
    }
}

/// Reads the settings and secrets of one handler.
pub(super) fn read_handler(section: &mut Section<'_, '_>) -> Vec<SettingSource> {
    section.mark_secret("settings");
    section.mark_secret("secrets");

    let mut sources = Vec::<SettingSource>::new();
    for is_secret in [false, true] {
        let entries = if is_secret {
            section.entries("secrets", text(secret_source))
        } else {
            section.entries("settings", text(source))
        };
        for (name, source) in entries {
            if sources.iter().any(|other| other.name.value == name.value) {
                let reason = "`settings` has the same name; a handler could not tell them apart";
                section.report_at(&name, reason);
            } else if is_name(&name.value) {
                sources.push(SettingSource {
                    name,
                    source,
                    is_secret,
                });
            } else {
                let reason = format!(
                    "not a name of a setting; use letters, digits, `_`, `-` and `.`, at most {NAME_BYTES_MAX}"
                );
                section.report_at(&name, reason);
            }
        }
    }
    sources
}

/// Reads `metadata`, `certificate` and `key` of a service. Also returns the names of the metadata that parameters have.
pub(super) fn read_service(section: &mut Section<'_, '_>) -> (Vec<SettingSource>, BTreeMap<String, String>) {
    let mut sources = Vec::new();
    let mut parameters = BTreeMap::new();
    section.mark_secret("metadata");
    for (name, source) in section.entries("metadata", text(source)) {
        let refuse = |reason| section.report(format!("`{}` in `metadata`: {reason}", name.value));
        match (metadata::name(&name.value), source) {
            (Err(reason), _) => refuse(reason),
            (_, Source::Text(text)) if text.starts_with(PARAMETER) => {
                parameters.insert(text[PARAMETER.len()..].to_owned(), name.value);
            }
            (Ok(header), Source::Text(_)) if header == "authorization" => refuse(SECRET_IN_FILE.into()),
            (_, source) => {
                let is_secret = !matches!(source, Source::Text(_));
                sources.push(SettingSource {
                    name,
                    source,
                    is_secret,
                });
            }
        }
    }
    if let Some(CertificatePaths { certificate, key }) = listeners::certificate(section) {
        let files = [
            ("certificate", metadata::CERTIFICATE, certificate),
            ("key", metadata::KEY, key),
        ];
        sources.extend(files.into_iter().filter_map(|(key, name, path)| {
            Some(SettingSource {
                name: section.item(key)?.locate(name.to_owned()),
                source: Source::File(path),
                is_secret: name == metadata::KEY,
            })
        }));
    }
    (sources, parameters)
}

/// Reads the section `[tls]`.
pub(super) fn read_tls(section: &mut Section<'_, '_>, tls: &mut Tls) {
    let roots = section.located_names("roots", path);
    if section.has("roots") {
        let (system, files): (Vec<_>, _) = roots
            .into_iter()
            .partition(|root| root.value.as_os_str() == SYSTEM);
        tls.system = !system.is_empty();
        tls.files = files;
    }
}

fn is_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed)
}

fn source(value: &str) -> Result<Source, InvalidInput> {
    if let Some(name) = value.strip_prefix("env:") {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '_';
        return if !name.is_empty() && name.chars().all(is_allowed) {
            Ok(Source::Variable(name.to_owned()))
        } else {
            Err(invalid!(
                "write `env:` and the name of a variable, such as `env:API_KEY`"
            ))
        };
    }
    match value.strip_prefix("file:") {
        Some("") => Err(invalid!(
            "write `file:` and a path, such as `file:/run/secrets/api_key`"
        )),
        Some(path) => Ok(Source::File(path.into())),
        None => Ok(Source::Text(value.to_owned())),
    }
}

/// Refuses secrets in the configuration file, which is often shared. The error does not contain the value.
fn secret_source(value: &str) -> Result<Source, InvalidInput> {
    match source(value)? {
        Source::Text(_) => Err(SECRET_IN_FILE.into()),
        source => Ok(source),
    }
}

impl Config {
    /// Reads the values of all settings and secrets, and the certificates of `[tls]`. The error lists all that are
    /// missing. The result has the handlers whose [`Grants::settings`](cleave_protocol::Grants::settings) is true, and
    /// the services with credentials.
    pub fn read_settings(&self) -> Result<BTreeMap<HandlerName, HandlerSettings>, Error> {
        let mut problems = Vec::new();
        let roots = self.read_roots(&mut problems);
        let mut all = BTreeMap::new();
        let services = self.settings.keys().filter(|name| name.is_external());
        for handler in self
            .handlers
            .keys()
            .filter(|name| self.grants(name).settings)
            .chain(services)
        {
            let mut settings = Vec::new();
            for source in self.settings.get(handler).into_iter().flatten() {
                match self.read_value(source) {
                    Ok(value) => settings.push(Setting {
                        name: source.name.value.clone(),
                        value,
                        is_secret: source.is_secret,
                    }),
                    Err(reason) => problems.push(source.name.problem(reason)),
                }
            }
            settings.sort_by(|a, b| a.name.cmp(&b.name));
            if handler.is_external()
                && let Err(error) = metadata::credentials(&settings, roots.clone())
            {
                problems.extend(
                    self.settings[handler]
                        .last()
                        .map(|last| last.name.problem(error.to_string())),
                );
            }
            let roots = roots.clone();
            all.insert(
                handler.clone(),
                HandlerSettings {
                    settings,
                    roots,
                    ..HandlerSettings::default()
                },
            );
        }
        self.check_problems(problems)?;
        Ok(all)
    }

    /// Returns the environment variables from which secrets and URLs are read. Only home needs them.
    pub fn secret_variables(&self) -> Vec<String> {
        let mut names = Vec::new();
        for setting in self.settings.values().flatten() {
            if let (true, Source::Variable(name)) = (setting.is_secret, &setting.source) {
                names.push(name.clone());
            }
        }
        let store = self.store.as_ref();
        names.extend(store.and_then(|store| store.secret.variable()).map(str::to_owned));
        let engines = self.queue.consumers.values().flat_map(|queue| &queue.engine);
        for engine in engines
            .chain([&self.queue.engine])
            .chain(store.map(|store| &store.engine))
            .chain(self.databases.values().flat_map(|database| &database.url))
        {
            if let EngineAddress::Variable(name) = engine {
                names.push(name.clone());
            }
        }
        names
    }

    /// Reads one value. The error never contains it.
    fn read_value(&self, setting: &SettingSource) -> Result<String, InvalidInput> {
        let value = match &setting.source {
            Source::Text(text) => text.clone(),
            Source::Variable(name) => environment::read(name)
                .map_err(|reason| invalid!("cannot read its environment variable: {reason}"))?,
            Source::File(path) => read_file(&self.resolve_path(path))?,
        };
        if setting.is_secret && value.len() < SECRET_BYTES_MIN {
            return Err(invalid!(
                "the secret has fewer than {SECRET_BYTES_MIN} characters, so it could not be hidden in log lines; use \
                 a longer one"
            ));
        }
        if value.len() > VALUE_BYTES_MAX || value.contains('\0') {
            let kib = VALUE_BYTES_MAX >> 10;
            return Err(invalid!("the value is longer than {kib} KiB or has a zero byte"));
        }
        Ok(value)
    }

    /// Returns a path of the configuration, which is relative to its file.
    pub fn resolve_path(&self, path: &Path) -> PathBuf {
        let folder = self.file.as_ref().and_then(|file| file.parent());
        folder.map_or_else(|| path.to_owned(), |folder| folder.join(path))
    }

    pub fn read_roots(&self, problems: &mut Vec<Problem>) -> RootCertificates {
        let mut others = Vec::new();
        for file in &self.tls.files {
            match read_certificates(&self.resolve_path(&file.value)) {
                Ok(certificates) => others.extend(certificates),
                Err(reason) => problems.push(file.problem(reason)),
            }
        }
        RootCertificates {
            system: self.tls.system,
            others,
        }
    }
}

/// Returns the text of a file, without the line end that editors add.
fn read_file(path: &Path) -> Result<String, InvalidInput> {
    let file = File::open(path).map_err(TextError::Read);
    let value = file
        .and_then(|file| read_text(file, VALUE_BYTES_MAX as u64 + 2))
        .map_err(|error| match error {
            TextError::Read(error) => format!(
                "its file cannot be read: {error}; check its permissions, and its path from the folder of this file"
            ),
            TextError::TooLong { .. } => format!("its file is longer than {} KiB", VALUE_BYTES_MAX >> 10),
            TextError::Encoding { .. } => "its file is not text in UTF-8".to_owned(),
        })?;
    let line = value.strip_suffix('\n').unwrap_or(&value);
    Ok(line.strip_suffix('\r').unwrap_or(line).to_owned())
}

/// Returns the certificates in a PEM file, in DER.
fn read_certificates(path: &Path) -> Result<Vec<Bytes>, InvalidInput> {
    let shown = path.display();
    let mut pem = Vec::new();
    File::open(path)
        .and_then(|file| file.take(CERTIFICATES_BYTES_MAX + 1).read_to_end(&mut pem))
        .map_err(|error| invalid!("`{shown}` cannot be read: {error}; check its path and its permissions"))?;
    if pem.len() as u64 > CERTIFICATES_BYTES_MAX {
        let mib = CERTIFICATES_BYTES_MAX >> 20;
        return Err(invalid!(
            "`{shown}` is larger than {mib} MiB; keep only the certificates that handlers need"
        ));
    }
    let mut certificates = Vec::new();
    for certificate in CertificateDer::pem_slice_iter(&ascii_only(&pem)) {
        let certificate = certificate.map_err(|error| invalid!("`{shown}` is damaged: {error}"))?;
        let added = RootCertStore::empty().add(certificate.clone());
        added.map_err(|error| invalid!("`{shown}` has a certificate that cannot be used: {error}"))?;
        certificates.push(Bytes::copy_from_slice(&certificate));
    }
    if certificates.is_empty() {
        Err(invalid!("`{shown}` has no certificate in PEM format"))
    } else {
        Ok(certificates)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each key that can have a secret, with `VALUE` in place of its value.
    const PLACES: [&str; 22] = [
        "handler.a.secrets.k = VALUE",
        "handler.a.secrets.'not a name' = VALUE",
        "handler.a = { settings.k = 'x', secrets.k = VALUE }",
        "handler.a.secrets = VALUE",
        "handler.a.secret = VALUE",
        "handler.a.settings.k = VALUE",
        "handler.a.settings.'not a name' = VALUE",
        "handler.a.settings = VALUE",
        "handler.a = [{ secrets.k = VALUE }]",
        "handler.secrets = VALUE",
        "service.a = { address = 'https://a', interface = 'a:b/c', metadata.authorization = VALUE }",
        "service.a = { address = 'https://a', interface = 'a:b/c', certificate = 'a.crt', key = VALUE }",
        "service.a = { address = VALUE, interface = 'a:b/c' }",
        "store = { engine = 'postgres://db/a', secret = VALUE }",
        "store.secret = VALUE",
        "store.engine = VALUE",
        "database.a.url = VALUE",
        "database.password = VALUE",
        "queue.engine = VALUE",
        "queue.a.engine = VALUE",
        "ingress.key = VALUE",
        "ui.key = VALUE",
    ];

    /// Returns the problems of a file, or else those of the variables and files that it names.
    fn problems(text: &str) -> Vec<String> {
        let config = match Config::parse(text) {
            Ok(config) => config,
            Err(problems) => return problems.iter().map(Problem::to_string).collect(),
        };

        let databases = config.locate_databases(&mut BTreeMap::new(), Path::new("data"));
        let errors = [config.read_settings().err(), databases.err()];
        let of_store = config.store.and_then(|store| store.secret.resolve().err());
        let texts = errors.into_iter().flatten().map(|error| error.to_string());
        texts.chain(of_store.map(|error| error.reason)).collect()
    }

    #[test]
    fn no_problem_quotes_what_stands_in_the_place_of_a_secret() {
        let values = [
            "'env:pelican7714'",
            "'env:pelican-7714'",
            "'file:pelican7714'",
            "'pelican7714'",
            "7714",
            "7714.5",
            "['KEY=pelican7714']",
            "[{ value = 'pelican7714' }]",
            "pelican7714",
        ];

        for place in PLACES {
            let of_value = |value: &&str| problems(&place.replace("VALUE", value));
            let problems: Vec<String> = values.iter().flat_map(of_value).collect();

            assert!(!problems.is_empty(), "{place}");
            for problem in problems {
                assert!(
                    !problem.contains("pelican") && !problem.contains("7714"),
                    "{place}: {problem}"
                );
            }
        }
    }

    #[test]
    fn mistyped_variable_is_reported_with_its_key_and_a_similar_one() {
        let problem = problems("[handler.a]\nsecrets = { k = 'env:PAHT' }").concat();

        assert!(problem.contains("line 2: `handler.a.secrets.k`: "), "{problem}");
        assert!(problem.ends_with("did you mean `PATH`?"), "{problem}");
    }
}
