//! Divides units among processes so that the fewest calls cross them: a minimum k-cut, by branch and bound. Pure.

use std::cmp::Reverse;

/// Number of steps after which the search returns the best division so far. It suffices for about twenty units.
const STEPS_MAX: usize = 1_000_000;

struct Search<'s> {
    calls: &'s [Vec<u64>],
    processes: usize,
    /// The units in the order in which they are placed.
    order: Vec<usize>,
    current: Vec<usize>,
    best: Vec<usize>,
    best_cut: u64,
    steps: usize,
}

/// Returns the process of each unit, and true if no division is better. `calls` is symmetric. No process is empty, so
/// there must be enough units. Unit 0 is in process 0.
pub(super) fn best(calls: &[Vec<u64>], processes: usize) -> (Vec<usize>, bool) {
    let mut order = Vec::from_iter(0..calls.len());
    // Busy units first, so that bad divisions are recognized early.
    order.sort_by_key(|unit| (*unit != 0, Reverse(calls[*unit].iter().sum::<u64>())));
    let mut search = Search {
        calls,
        processes,
        order,
        current: vec![0; calls.len()],
        best: Vec::new(),
        best_cut: u64::MAX,
        steps: 0,
    };
    search.place(0, 0, 0);
    (search.best, search.steps < STEPS_MAX)
}

impl Search<'_> {
    /// Places the remaining units. `placed` units are in `used` processes, and `cut` of their calls cross them.
    fn place(&mut self, placed: usize, used: usize, cut: u64) {
        self.steps += 1;
        let Some(&unit) = self.order.get(placed) else {
            self.best.clone_from(&self.current);
            self.best_cut = cut;
            return;
        };
        let mut calls_into = vec![0; used + 1];
        for other in &self.order[..placed] {
            calls_into[self.current[*other]] += self.calls[unit][*other];
        }
        let all: u64 = calls_into.iter().sum();
        let needs_new = self.processes - used == self.order.len() - placed;
        let mut choices = Vec::from_iter(if needs_new { used } else { 0 }..self.processes.min(used + 1));
        choices.sort_by_key(|process| Reverse(calls_into[*process]));
        for process in choices {
            let cut = cut + all - calls_into[process];
            if cut < self.best_cut && self.steps < STEPS_MAX {
                self.current[unit] = process;
                self.place(placed + 1, used.max(process + 1), cut);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cleave_load_model::schedule::splitmix64;

    const UNITS: usize = 6;

    fn cut(calls: &[Vec<u64>], division: &[usize]) -> u64 {
        let pairs = (0..UNITS).flat_map(|a| (0..a).map(move |b| (a, b)));
        pairs
            .filter(|(a, b)| division[*a] != division[*b])
            .map(|(a, b)| calls[a][b])
            .sum()
    }

    #[test]
    fn no_division_has_fewer_calls() {
        for (seed, processes) in (0..20).zip([1, 2, 3, 4].into_iter().cycle()) {
            let weight = |a: usize, b: usize| splitmix64(seed, (a.min(b) * UNITS + a.max(b)) as u64) % 10;
            let calls =
                Vec::from_iter((0..UNITS).map(|a| Vec::from_iter((0..UNITS).map(|b| weight(a, b).pow(3)))));
            let is_valid = |division: &Vec<usize>| (0..processes).all(|process| division.contains(&process));
            let digits = |number: usize| {
                Vec::from_iter((0..UNITS as u32).map(|at| number / processes.pow(at) % processes))
            };
            let all = (0..processes.pow(UNITS as u32)).map(digits).filter(is_valid);
            let (found, is_best) = best(&calls, processes);
            assert!(is_best && is_valid(&found) && found[0] == 0, "{found:?}");
            assert_eq!(
                Some(cut(&calls, &found)),
                all.map(|division| cut(&calls, &division)).min()
            );
        }
    }
}
