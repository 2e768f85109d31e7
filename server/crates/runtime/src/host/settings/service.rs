//! The service on home, `SettingsDispatch`: serves the settings and secrets of handlers to the nodes that run them.
//!
//! The caller of a call determines the reply, so a handler gets only its own. Transport and routes ensure that a node
//! calls only in the names of its handlers. These calls are not sampled, so no trace contains a secret.

use std::collections::BTreeMap;

use cleave_call::dispatch::{Call, Dispatch, Reply, ReplyFuture};
use cleave_call::telemetry::Secrets;
use cleave_protocol::builtin::settings::{HandlerSettings, LOAD};
use cleave_protocol::{CallError, ErrorCode, HandlerName};
use parking_lot::RwLock;

/// The settings of all handlers. It has no `Debug` output, because it has their secrets.
#[derive(Default)]
pub struct SettingsDispatch {
    handlers: RwLock<BTreeMap<HandlerName, HandlerSettings>>,
}

impl SettingsDispatch {
    /// Serves the settings of these handlers. Others have none.
    pub fn new(handlers: BTreeMap<HandlerName, HandlerSettings>) -> Self {
        Self {
            handlers: RwLock::new(handlers),
        }
    }

    /// Returns the settings of all handlers.
    pub fn all(&self) -> BTreeMap<HandlerName, HandlerSettings> {
        self.handlers.read().clone()
    }

    /// Replaces the settings of a handler. A version that has loaded the former ones keeps them.
    pub fn set(&self, handler: &HandlerName, settings: HandlerSettings) {
        self.handlers.write().insert(handler.clone(), settings);
    }

    /// Returns the secrets of all handlers.
    pub fn secrets(&self) -> Secrets {
        let handlers = self.handlers.read();
        let settings = handlers.values().flat_map(|handler| &handler.settings);
        let secrets = settings.filter(|setting| setting.is_secret);
        Secrets::new(secrets.map(|setting| setting.value.as_str()))
    }

    fn serve(&self, call: &Call) -> Result<Reply, CallError> {
        if call.function.function.as_ref() != LOAD {
            let message = format!("there is no function `{}`", call.function);
            return Err(CallError::new(ErrorCode::NotFound, message));
        }
        let handlers = self.handlers.read();
        let settings = handlers.get(&call.caller);
        let value = settings.map_or_else(|| HandlerSettings::default().encode(), HandlerSettings::encode);
        Ok(Reply::new(value))
    }
}

impl Dispatch for SettingsDispatch {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(std::future::ready(self.serve(&call)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    use bytes::Bytes;
    use cleave_protocol::builtin::settings::{INTERFACE, Setting};
    use cleave_protocol::{FunctionPath, InterfaceName};

    use super::*;
    use cleave_call::telemetry::unsampled_context;

    #[tokio::test]
    async fn handler_gets_only_its_own_settings() {
        let name = |name: &str| HandlerName::parse(name).unwrap();
        let settings = |value: &str, is_secret| HandlerSettings {
            settings: vec![Setting {
                name: "key".to_owned(),
                value: value.to_owned(),
                is_secret,
            }],
            ..HandlerSettings::default()
        };
        let handlers = [
            (name("mailer"), settings("hunter2", true)),
            (name("greeter"), settings("Hello", false)),
        ];
        let service = SettingsDispatch::new(handlers.into());
        let load = async |caller: &str, function: &str| {
            let interface = InterfaceName::parse(INTERFACE).unwrap();
            let call = Call {
                caller: name(caller),
                handler: Some(HandlerName::state()),
                function: Arc::new(FunctionPath::new(interface, function)),
                type_hash: None,
                args: Bytes::new(),
                deadline: Instant::now() + Duration::from_secs(60),
                trace: unsampled_context(),
                propagated: Default::default(),
                hop: 0,
                lift_ns: 0,
                part: None,
                body: None,
            };
            let reply = service.dispatch(call).await.ok()?;
            HandlerSettings::decode(&reply.value).ok()
        };
        assert!(load("mailer", LOAD).await == Some(settings("hunter2", true)));
        assert!(load("greeter", LOAD).await == Some(settings("Hello", false)));
        assert!(load("cli", LOAD).await == Some(HandlerSettings::default()));
        assert!(load("mailer", "store").await.is_none());
        assert_eq!(service.secrets().redact("hunter2 Hello"), "[secret] Hello");
    }
}
