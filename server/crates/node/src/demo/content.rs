//! `Content`: the handlers and the configuration of a demo.

use std::borrow::Cow;

use cleave_embedded as embedded;

use super::labs;

/// The file name and the bytes of a handler.
pub(crate) type Component = (String, Cow<'static, [u8]>);

/// The files of a demo.
#[derive(Debug, Clone)]
pub struct Content {
    /// File names and components of the handlers.
    pub handlers: Vec<Component>,
    /// The configuration, in the format of `cleave.toml`.
    pub config: Cow<'static, str>,
    /// The requests of its visitors, in the format of `scenario.toml`.
    pub scenario: Option<&'static str>,
}

impl Content {
    /// Returns the labs or the shop.
    pub fn new(labs: bool) -> Self {
        if labs { Self::labs() } else { Self::shop() }
    }

    pub(super) fn shop() -> Self {
        let handlers = embedded::components().iter();
        Self {
            handlers: handlers
                .map(|file| (file.path.to_owned(), file.bytes()))
                .collect(),
            config: embedded::demo_config().into(),
            scenario: Some(embedded::demo_scenario()),
        }
    }

    /// Returns the shop's recommendations and its catalog as one composed file, if this demo has them.
    pub(super) fn composed(&self) -> anyhow::Result<Option<Component>> {
        let find = |file: &str| {
            let found = self.handlers.iter().find(|(name, _)| name == file);
            found.map(|(_, bytes)| bytes.as_ref())
        };
        let Some((importer, provider)) = find("recommendation.wasm").zip(find("catalog.wasm")) else {
            return Ok(None);
        };
        let composed = cleave_composition::plug(importer, &[provider])?;
        Ok(Some(("composed.wasm".to_owned(), composed.into())))
    }

    /// Returns the labs: each component once for each participant.
    fn labs() -> Self {
        Self {
            handlers: labs::components(|_, _| true),
            config: labs::config().into(),
            scenario: None,
        }
    }
}
