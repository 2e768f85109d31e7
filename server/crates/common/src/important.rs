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
}
