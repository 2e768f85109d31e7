//! `Settings`: the settings and secrets of a handler, as its instances see them.
//!
//! Home has them. A node asks once per version, before it starts the first instance. Secrets are removed from log lines
//! and error messages: on home those of all handlers, elsewhere the handler's own. No type here has `Debug` output with
//! them.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use cleave_call::dispatch::{Dispatcher, load_settings};
use cleave_call::telemetry::Secrets;
use cleave_common::connector::TlsClient;
use cleave_handler_sql::Pools;
use cleave_protocol::builtin::settings::HandlerSettings;
use cleave_protocol::{CallError, ErrorCode, Grants, HandlerName};
use tokio::sync::OnceCell;
use tokio::time::timeout_at;

use super::host::ConnectionPool;
use super::host::sql::GrantedDatabase;

/// The settings and secrets of one handler.
#[derive(Default)]
pub(super) struct Settings {
    /// Names and values, sorted by name.
    values: Vec<(String, String)>,
    secrets: Secrets,
    tls: TlsClient,
    /// The idle connections of outgoing requests.
    pub(super) connections: ConnectionPool,
    /// The path of the data folder on this machine, or empty.
    pub(super) data_folder: String,
    pub(super) databases: Vec<Arc<GrantedDatabase>>,
}

impl Settings {
    /// Returns names and values, which are also the environment variables of the guest.
    pub(super) fn environment(&self) -> &[(String, String)] {
        &self.values
    }

    /// Returns the value of a setting or secret.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        let found = self.values.binary_search_by(|(name, _)| name.as_str().cmp(key));
        let (_, value) = self.values.get(found.ok()?)?;
        Some(value)
    }

    /// Returns a text without the handler's secrets. Call it before a text is cut, because a part of a secret is not
    /// found.
    pub(super) fn redact<'t>(&self, text: &'t str) -> Cow<'t, str> {
        self.secrets.redact(text)
    }

    /// Returns the secrets that texts of the handler must not have.
    pub(super) fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// Returns the client for outgoing HTTPS requests.
    pub(super) fn tls(&self) -> &TlsClient {
        &self.tls
    }
}

impl From<HandlerSettings> for Settings {
    fn from(loaded: HandlerSettings) -> Self {
        let secrets = loaded.settings.iter().filter(|setting| setting.is_secret);
        let secrets = Secrets::new(secrets.map(|setting| setting.value.as_str()));
        let mut values: Vec<_> = loaded
            .settings
            .into_iter()
            .map(|setting| (setting.name, setting.value))
            .collect();
        values.sort();
        Self {
            values,
            secrets,
            tls: TlsClient::new(loaded.roots),
            connections: ConnectionPool::default(),
            data_folder: loaded.data_folder,
            databases: Vec::new(),
        }
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").finish_non_exhaustive()
    }
}

/// Loads the settings of one version of a handler.
pub(super) struct SettingsSource {
    handler: HandlerName,
    router: Dispatcher,
    /// The secrets of all handlers, if this node knows them.
    all_secrets: Secrets,
    pools: Arc<Pools>,
    loaded: OnceCell<Arc<Settings>>,
}

impl SettingsSource {
    /// Creates a source that asks home through `router`, if there is anything to load.
    pub(super) fn new(
        handler: &HandlerName,
        grants: &Grants,
        router: &Dispatcher,
        all_secrets: &Secrets,
        pools: &Arc<Pools>,
    ) -> Arc<Self> {
        let loaded = if grants.settings {
            OnceCell::new()
        } else {
            OnceCell::new_with(Some(Arc::new(Settings {
                secrets: all_secrets.clone(),
                ..Settings::default()
            })))
        };
        Arc::new(Self {
            handler: handler.clone(),
            router: Arc::clone(router),
            all_secrets: all_secrets.clone(),
            pools: Arc::clone(pools),
            loaded,
        })
    }

    /// Returns the secrets that are known without waiting for home.
    pub(super) fn secrets(&self) -> &Secrets {
        self.loaded
            .get()
            .map_or(&self.all_secrets, |settings| &settings.secrets)
    }

    /// Returns the settings. The first call loads them from home.
    pub(super) async fn load(&self, deadline: Instant) -> Result<Arc<Settings>, CallError> {
        if let Some(settings) = self.loaded.get() {
            return Ok(Arc::clone(settings));
        }
        let loading = Box::pin(self.loaded.get_or_try_init(|| self.ask_home(deadline)));
        match timeout_at(deadline.into(), loading).await {
            Ok(loaded) => loaded.map(Arc::clone),
            Err(_) => Err(self.load_error(ErrorCode::Deadline, "the home node did not respond in time")),
        }
    }

    async fn ask_home(&self, deadline: Instant) -> Result<Arc<Settings>, CallError> {
        let loaded = load_settings(&self.router, &self.handler, deadline)
            .await
            .map_err(|error| self.load_error(error.code, &error.message))?;
        let databases = loaded.databases.iter();
        let mut settings = Settings {
            databases: databases
                .filter_map(|database| GrantedDatabase::new(&self.pools, database))
                .collect(),
            ..Settings::from(loaded)
        };
        if !self.all_secrets.is_empty() {
            settings.secrets = self.all_secrets.clone();
        }
        Ok(Arc::new(settings))
    }

    fn load_error(&self, code: ErrorCode, reason: &str) -> CallError {
        let message = format!("the settings of `{}` cannot be loaded: {reason}", self.handler);
        CallError::new(code, message)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    use cleave_protocol::builtin::settings::Setting;

    use super::*;
    use cleave_call::dispatch::{Call, Dispatch, Reply, ReplyFuture};

    /// Home, which can be reached from the second attempt on.
    #[derive(Default)]
    struct Home(AtomicU32);

    impl Dispatch for Home {
        fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
            let is_first = self.0.fetch_add(1, Ordering::SeqCst) == 0;
            let setting = |name: &str, value: &str| Setting {
                name: name.to_owned(),
                value: value.to_owned(),
                is_secret: name == "key",
            };
            let settings = HandlerSettings {
                settings: vec![setting("user", call.caller.as_str()), setting("key", "hunter2")],
                ..HandlerSettings::default()
            };
            Box::pin(async move {
                if is_first {
                    Err(CallError::new(ErrorCode::NotFound, "no routes yet"))
                } else {
                    Ok(Reply::new(settings.encode()))
                }
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn settings_are_loaded_once_and_hide_secrets() {
        let home = Arc::new(Home::default());
        let router: Dispatcher = Arc::<Home>::clone(&home);
        let mailer = HandlerName::parse("mailer").unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        let grants = Grants {
            settings: true,
            ..Grants::default()
        };
        let source = SettingsSource::new(&mailer, &grants, &router, &Secrets::NONE, &Arc::default());
        for _ in 0..2 {
            let settings = source.load(deadline).await.unwrap();
            assert_eq!(settings.get("user"), Some("mailer"));
            assert_eq!(settings.get("key"), Some("hunter2"));
            assert_eq!(settings.get("other"), None);
            assert_eq!(settings.redact("hunter2 and mailer"), "[secret] and mailer");
            assert!(!format!("{settings:?}").contains("hunter2"));
        }
        let none = SettingsSource::new(
            &mailer,
            &Grants::default(),
            &router,
            &Secrets::new(["of another"]),
            &Arc::default(),
        );
        let none = none.load(deadline).await.unwrap();
        assert!(none.environment().is_empty());
        assert_eq!(none.redact("of another"), "[secret]");
        assert_eq!(home.0.load(Ordering::SeqCst), 2);
    }
}
