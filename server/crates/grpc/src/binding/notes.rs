//! `Notes`: what a binding by name has found, and `Fit`, by which the bindings to several schemas are compared.

/// The distance between a WIT type and a schema. Lower is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fit {
    /// Fields and cases of the WIT without a partner.
    pub(crate) missing: usize,
    /// Other signs that the WIT was not made from the schema: further fields or values, or another order.
    pub(crate) different: usize,
}

impl Fit {
    pub(crate) fn is_exact(self) -> bool {
        self == Self::default()
    }
}

#[derive(Default)]
pub(super) struct Notes {
    /// Values that can get lost.
    pub(super) texts: Vec<String>,
    pub(super) fit: Fit,
}

impl Notes {
    pub(super) fn append(&mut self, other: Self) {
        self.texts.extend(other.texts);
        self.fit.missing += other.fit.missing;
        self.fit.different += other.fit.different;
    }
}
