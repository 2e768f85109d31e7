//! Narrows the intervals of the CPU shares of cuts that were measured one by one.
//!
//! Only upper ends change. The rule of `verdict` decides by estimates and bounds, so its choice stays the same.

use cleave_protocol::HandlerName;

/// The handlers of a cut, the estimate of its share, and the interval of that share.
pub type CutShare<'a> = (&'a [HandlerName], Option<f64>, &'a mut Option<(f64, f64)>);

/// Lowers the upper end of each interval to what any cut without a common handler leaves of the whole.
/// An interval keeps its estimate and its lower end, even if the measurements contradict each other.
pub fn narrow_intervals<T>(cuts: &mut [T], share_of: impl Fn(&mut T) -> CutShare<'_>) {
    let mut lower_ends = Vec::new();
    for cut in cuts.iter_mut() {
        if let (handlers, _, Some((low, _))) = share_of(cut) {
            lower_ends.push((handlers.to_vec(), *low));
        }
    }

    for cut in cuts {
        let (handlers, estimate, Some((low, high))) = share_of(cut) else {
            continue;
        };

        let disjoint = lower_ends
            .iter()
            .filter(|(others, _)| !others.iter().any(|other| handlers.contains(other)));
        let taken = disjoint.map(|(_, end)| *end).fold(0.0, f64::max);
        let least = low.max(estimate.unwrap_or(0.0));
        *high = high.min((1.0 - taken).max(least));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Interval = Option<(f64, f64)>;

    fn narrowed(cuts: &[(&str, f64, Interval)]) -> Vec<Interval> {
        let mut measured = Vec::new();
        for (cut, estimate, interval) in cuts {
            let handlers: Vec<HandlerName> = cut.split('+').map(|name| name.parse().unwrap()).collect();
            measured.push((handlers, interval.map(|_| *estimate), *interval));
        }

        narrow_intervals(&mut measured, |cut| (cut.0.as_slice(), cut.1, &mut cut.2));
        measured.into_iter().map(|cut| cut.2).collect()
    }

    #[test]
    fn upper_end_leaves_room_for_the_largest_cut_without_a_common_handler() {
        let intervals = narrowed(&[
            ("report", 0.3, Some((0.25, 0.35))),
            ("ad", 0.15, Some((0.125, 0.2))),
            ("web", 0.6, Some((0.4, 1.0))),
            ("cart+web", 0.7, Some((0.5, 0.9))),
            ("greeter", 0.0, None),
        ]);
        let expected = [(0.25, 0.35), (0.125, 0.2), (0.4, 0.75), (0.5, 0.75)].map(Some);
        assert_eq!(intervals[..4], expected);
        assert_eq!(intervals[4], None);
    }

    #[test]
    fn contradicting_intervals_keep_their_estimates_and_lower_ends() {
        let intervals = narrowed(&[("a", 0.7, Some((0.6, 0.9))), ("b", 0.5, Some((0.5, 0.8)))]);
        assert_eq!(intervals, [Some((0.6, 0.7)), Some((0.5, 0.5))]);
    }
}
