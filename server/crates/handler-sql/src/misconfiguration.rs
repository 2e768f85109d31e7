//! `Misconfiguration`: why a database cannot be used or migrated until somebody changes its settings or its files.

use std::fmt;

/// A reason, and the remedy if Cleave knows one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Misconfiguration {
    pub reason: String,
    pub remedy: Option<String>,
}

impl Misconfiguration {
    pub fn new(reason: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            remedy: Some(remedy.into()),
        }
    }

    /// Puts the object that it is about before the reason.
    #[must_use]
    pub fn about(self, object: &str) -> Self {
        Self {
            reason: format!("{object} {}", self.reason),
            ..self
        }
    }
}

impl From<String> for Misconfiguration {
    fn from(reason: String) -> Self {
        Self { reason, remedy: None }
    }
}

impl fmt::Display for Misconfiguration {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.reason)?;
        match &self.remedy {
            Some(remedy) => write!(out, "; {remedy}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Misconfiguration {}
