//! `Meter`: reads what the target has used, at the start and the end of the recorded time.

/// Source of readings. The generator only passes them on.
pub trait Meter {
    type Reading: Clone;

    /// Reads at the end of the warm-up, while requests are sent.
    fn read(&mut self) -> impl Future<Output = Self::Reading>;

    /// Reads after the last response, when it may take CPU time.
    fn read_at_end(&mut self) -> impl Future<Output = Self::Reading>;
}
