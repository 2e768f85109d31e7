//! Applies a limit to a list so that the items which explain a failure are dropped last. Pure.

/// Returns at most `max` items in their order. The important ones get their places first, and earlier before later ones.
pub fn keep_important<T>(items: &[T], max: usize, is_important: impl Fn(&T) -> bool) -> Vec<&T> {
    let important = items.iter().filter(|item| is_important(item)).take(max).count();
    let mut places = [max - important, important];
    let kept = items.iter().filter(|item| {
        let left = &mut places[usize::from(is_important(item))];
        let has_place = *left > 0;
        *left -= usize::from(has_place);
        has_place
    });
    kept.collect()
}

/// Returns the places that a limit of `max` has in addition, only for important items. Where items arrive one after the
/// other, the important ones would otherwise find all places taken.
pub const fn reserve(max: usize) -> usize {
    max / 8
}

/// Returns the items that fit beside `used` earlier ones: `max` of any kind, and then important ones in the [`reserve`].
pub fn keep_with_reserve<T>(
    items: &[T],
    used: usize,
    max: usize,
    is_important: impl Fn(&T) -> bool,
) -> Vec<&T> {
    let important = items.iter().filter(|item| is_important(item)).count();
    let for_important = important.min((max + reserve(max)).saturating_sub(used));
    keep_important(items, max.saturating_sub(used).max(for_important), is_important)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn important_items_are_dropped_last() {
        let kept = |max| {
            String::from_iter(keep_important(&['a', 'b', 'C', 'd', 'E'], max, |c| {
                c.is_uppercase()
            }))
        };
        assert_eq!([0, 1, 2, 3, 9].map(kept), ["", "C", "CE", "aCE", "abCdE"]);
    }

    #[test]
    fn only_important_items_use_the_reserve() {
        let kept = |used| {
            String::from_iter(keep_with_reserve(&['a', 'b', 'C', 'd', 'E'], used, 16, |c| {
                c.is_uppercase()
            }))
        };
        assert_eq!(
            [11, 13, 15, 16, 17, 18].map(kept),
            ["abCdE", "aCE", "CE", "CE", "C", ""]
        );
    }
}
