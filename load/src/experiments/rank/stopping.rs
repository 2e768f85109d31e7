//! Says whether more precision could still change the verdict of a ranking. Pure.

use cleave_load_analysis::ranking::{RankedCut, Ranking};
use cleave_load_analysis::verdict::Decision;
use cleave_protocol::Cut;

/// Returns true if the verdict is decided, and stays the same with the chosen cut at the bad end of its intervals and all
/// others at their good end. `share_errors` has half the interval of the CPU share of each cut, in their order.
pub(super) fn is_settled(ranking: &Ranking, share_errors: &[f64]) -> bool {
    let (decision, chosen) = outcome(ranking.clone());

    let mut adverse = ranking.clone();
    for (ranked, error) in adverse.cuts.iter_mut().zip(share_errors) {
        let is_favoured = chosen.as_ref() != Some(&ranked.cut);
        move_to_end(ranked, *error, is_favoured);
    }
    decision != Decision::NotKnown && outcome(adverse) == (decision, chosen)
}

fn outcome(mut ranking: Ranking) -> (Decision, Option<Cut>) {
    ranking.judge();
    let chosen = ranking.chosen().map(|ranked| ranked.cut.clone());
    (ranking.verdict.unwrap_or_default().decision, chosen)
}

fn move_to_end(ranked: &mut RankedCut, share_error: f64, is_favoured: bool) {
    let shift = if is_favoured { share_error } else { -share_error };
    ranked.cpu_share = ranked.cpu_share.map(|share| (share + shift).clamp(0.0, 1.0));

    if let Some(cpu_time) = &mut ranked.cpu_time
        && let Some((low, high)) = cpu_time.interval_ns
    {
        cpu_time.added_ns = if is_favoured { low } else { high };
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::placement::Placement;

    use super::*;
    use cleave_load_analysis::verdict::Change;

    /// Each cut has its CPU share, and the interval of the percent that it adds. Hardly any request uses it.
    fn ranking(cuts: &[(f64, (f64, f64))]) -> Ranking {
        let cut = |(index, (share, (low, high))): (usize, &(f64, (f64, f64)))| RankedCut {
            cpu_share: Some(*share),
            request_share: 0.0,
            cpu_time: Some(Change {
                base_ns: 100.0,
                added_ns: f64::midpoint(*low, *high),
                interval_ns: Some((*low, *high)),
            }),
            ..RankedCut::new(
                format!("h{index}").parse().unwrap(),
                String::new(),
                Placement::default(),
            )
        };
        Ranking {
            cuts: cuts.iter().enumerate().map(cut).collect(),
            ..Ranking::default()
        }
    }

    #[test]
    fn clear_winner_needs_no_narrow_intervals() {
        let ranking = ranking(&[(0.05, (0.0, 40.0)), (0.6, (0.0, 20.0))]);
        assert!(is_settled(&ranking, &[0.03, 0.05]));
    }

    #[test]
    fn goes_on_while_another_cut_could_be_better() {
        assert!(!is_settled(
            &ranking(&[(0.45, (0.0, 10.0)), (0.4, (0.0, 10.0))]),
            &[0.0; 2]
        ));

        let narrow = ranking(&[(0.45, (4.0, 6.0)), (0.4, (4.0, 6.0))]);
        assert!(is_settled(&narrow, &[0.0; 2]));
        assert!(!is_settled(&narrow, &[0.03; 2]));
    }

    #[test]
    fn nothing_is_split_only_if_no_cut_could_be_worth_it() {
        assert!(is_settled(&ranking(&[(0.3, (50.0, 90.0))]), &[0.05]));
        assert!(!is_settled(&ranking(&[(0.3, (5.0, 90.0))]), &[0.0]));
        assert!(!is_settled(&ranking(&[(0.1, (0.0, 1.0))]), &[0.05]));
        assert!(is_settled(&ranking(&[]), &[]));
    }
}
