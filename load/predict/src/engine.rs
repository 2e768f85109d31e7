//! Replays traced requests with other costs for some calls. Pure.
//!
//! `steps` makes a tree of each request. `order` learns from all of them which step happens before which, and `replay`
//! runs one again. `outcome` turns the replays into ranges, and checks them against the plain `sum` of the calls.

pub(crate) mod order;
pub(crate) mod outcome;
pub(crate) mod replay;
pub(crate) mod steps;
pub(crate) mod sum;

/// The bounds of a cost or of its effect. The lower one is the smaller effect, also of a saving.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Bounds<T> {
    /// With what was measured.
    pub lower: T,
    /// With what is assumed in addition.
    pub upper: T,
}

impl<T> Bounds<T> {
    pub(crate) fn exact(value: T) -> Self
    where
        T: Copy,
    {
        Self {
            lower: value,
            upper: value,
        }
    }

    pub(crate) fn map<U>(self, mut function: impl FnMut(T) -> U) -> Bounds<U> {
        Bounds {
            lower: function(self.lower),
            upper: function(self.upper),
        }
    }
}

impl std::ops::Add for Bounds<f64> {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            lower: self.lower + other.lower,
            upper: self.upper + other.upper,
        }
    }
}

impl std::ops::Mul<f64> for Bounds<f64> {
    type Output = Self;

    fn mul(self, factor: f64) -> Self {
        self.map(|value| value * factor)
    }
}
