//! The screen and the page of a ranking with known figures.

use cleave_load_analysis::loops::CallLoop;
use cleave_load_analysis::ranking::OperationChange;
use cleave_load_analysis::ranking::left_out::LeftOut;
use cleave_load_analysis::test_traces::{names, sequential_loop};
use cleave_load_analysis::verdict::Change;
use cleave_protocol::api::placement::Placement;

use super::*;
use crate::reports::changed_answers::ChangedAnswers;
use crate::reports::faults::{Busy, BusyOutcome, BusySide, FaultKind, Impact};
use crate::reports::report::tests::comparison;
use crate::reports::sizes::{ServiceSize, ServiceUsage};

/// Returns a change whose interval is 100 µs to each side.
fn change(base_ms: f64, added_ms: f64) -> Change {
    Change {
        base_ns: base_ms * 1e6,
        added_ns: added_ms * 1e6,
        interval_ns: Some((added_ms * 1e6 - 1e5, added_ms * 1e6 + 1e5)),
    }
}

fn cut(name: &str, cpu_share: f64, added_ms: f64) -> RankedCut {
    RankedCut {
        time: Some(change(20.0, added_ms)),
        operations: vec![OperationChange {
            name: "index".to_owned(),
            time: change(40.0, 2.0 * added_ms),
        }],
        cpu_time: Some(change(10.0, added_ms)),
        cpu_share: Some(cpu_share),
        request_share: 0.05,
        surviving_share: Some(0.95),
        ..RankedCut::new(
            name.parse().unwrap(),
            format!("{name}-apart"),
            Placement::default(),
        )
    }
}

fn sizes(rate_per_s: Option<f64>) -> Box<Sizes> {
    let service = |(name, ms): (&str, f64)| {
        let usage = ServiceUsage {
            name: name.to_owned(),
            cpu_seconds_per_request: Some(ms / 1e3),
            resident_bytes: Some(50_000_000),
            ..ServiceUsage::default()
        };
        ServiceSize::new(usage, &[], rate_per_s)
    };
    Box::new(Sizes {
        side: "catalog-apart".to_owned(),
        rate_per_s,
        utilization: 0.6,
        measured_per_s: 200.0,
        requests: 800,
        services: [("rest", 4.5), ("catalog", 7.5)].map(service).into(),
        ..Sizes::default()
    })
}

fn report(cuts: Vec<RankedCut>) -> Report {
    let mut ranking = Ranking {
        base: "together".to_owned(),
        cuts,
        ..Ranking::default()
    };
    ranking.judge();

    let mut report = comparison();
    report.thresholds.clear();
    report.ranking = Some(Box::new(ranking));
    let handlers = ["frontend", "catalog", "cart"].map(|name| (name.to_owned(), "home".to_owned()));
    report.placements[0].calls.as_mut().unwrap().nodes = handlers.into();
    report
}

fn with_three_cuts() -> Report {
    let mut pair = cut("cart+checkout", 0.3, 0.5);
    pair.shared = vec![SharedState {
        name: "shop.items".to_owned(),
        inside: vec!["cart".parse().unwrap()],
        outside: vec!["frontend".parse().unwrap()],
        is_written: true,
    }];
    report(vec![cut("ad", 0.02, 0.05), pair, cut("catalog", 0.5, 0.2)])
}

#[test]
fn screen_has_the_verdict_the_cuts_and_the_command() {
    let mut report = with_three_cuts();
    report.sizes = Some(sizes(Some(200.0)));

    let expected = "\
Split off catalog. It moves 50 % of the CPU time, and 95 % of the requests
survive its failure.

Cost of each cut, for a request of 20.0 ms with 10.0 ms of CPU time
cut                added    added    CPU  survive  shared  verdict
                    time      CPU  moved  failure  tables
catalog          +200 µs  +200 µs   50 %     95 %       0  worth it
cart + checkout  +500 µs  +500 µs   30 %     95 %       1  shares data
ad               <150 µs  <150 µs    2 %     95 %       0  no gain

For 200 requests/s, the split needs ≈4.0 cores at 60 % utilization.
Cores: the rest ≈1.5 in ≈2 replicas, catalog ≈2.5 in ≈3 replicas.
Memory with shared pages: the rest 50 MB each, catalog 50 MB each.
Sizes are from 200/s and cuts from 100/s: do not compare their CPU times.
The size holds for this machine's speed during a measurement of 4 s.
6 rounds at 100 requests/s · scenario \"shop\" · --details shows more
Apply it: cleave place together --split catalog
";
    assert_eq!(report.to_document().to_screen(), expected);
}

#[test]
fn screen_says_if_survivors_call_the_killed_cut() {
    let mut ignored = cut("ad", 0.02, 0.05);
    ignored.request_share = 0.9;

    let screen = report(vec![ignored, cut("catalog", 0.5, 0.2)])
        .to_document()
        .to_screen();
    assert!(
        screen.contains("survive a failed call may lose their work"),
        "{screen}"
    );
}

#[test]
fn page_warns_of_cpu_times_from_different_rates() {
    for (measured_per_s, warns) in [(200.0, true), (100.0, false)] {
        let mut report = with_three_cuts();
        report.sizes.insert(sizes(Some(200.0))).measured_per_s = measured_per_s;

        let page = report.to_document().to_markdown();
        assert_eq!(
            page.contains("requests/s, and those of the cuts from 100."),
            warns,
            "{page}"
        );
    }
}

#[test]
fn notes_do_not_push_the_size_of_the_services_off_the_screen() {
    let mut report = with_three_cuts();
    report.sizes = Some(sizes(Some(200.0)));
    report.notes = vec!["the home node has also served the requests of other clients".to_owned(); 12];

    let screen = report.to_document().to_screen();

    assert!(screen.contains("Cores: the rest ≈1.5"), "{screen}");
}

#[test]
fn share_within_the_noise_shows_its_bound() {
    let small = RankedCut {
        cpu_share: None,
        cpu_share_max: Some(0.032),
        ..cut("ad", 0.0, 0.05)
    };
    let screen = report(vec![small]).to_document().to_screen();
    assert!(screen.contains(" <4 % "), "{screen}");
}

#[test]
fn share_has_its_interval_wherever_it_is_stated() {
    let measured = RankedCut {
        cpu_share_interval: Some((0.445, 0.553)),
        ..cut("catalog", 0.5, 0.2)
    };
    let markdown = report(vec![measured]).to_document().to_markdown();
    for expected in [
        "It moves 44 to 56 % of",
        "| 44 to 56 % |",
        "44 to 56 % of the CPU time moves with",
    ] {
        assert!(markdown.contains(expected), "{expected}\n{markdown}");
    }
}

#[test]
fn added_time_has_no_more_digits_than_its_interval_allows() {
    let mut rough = cut("seal", 0.3, 0.2);
    rough.time = Some(Change {
        interval_ns: Some((1.87e6, 2.87e6)),
        ..change(16.0, 2.37)
    });
    let markdown = report(vec![rough]).to_document().to_markdown();
    assert!(markdown.contains("| +2.4 ms | +200 µs |"), "{markdown}");
}

#[test]
fn stored_interval_that_ends_at_0_gives_no_bound() {
    let mut lucky = cut("seal", 0.3, 0.2);
    lucky.time = Some(Change {
        interval_ns: Some((-4e6, 0.0)),
        ..change(16.0, -2.0)
    });
    let markdown = report(vec![lucky]).to_document().to_markdown();
    assert!(markdown.contains("| not known | +200 µs |"), "{markdown}");
}

#[test]
fn page_has_the_rule_and_the_figures_to_follow_it() {
    let entry = RankedCut {
        surviving_share: Some(0.0),
        ..cut("web", 0.6, 5.65)
    };
    let markdown = report(vec![entry]).to_document().to_markdown();
    for expected in [
        "| 60 % × 40 % ≈ 24 % | 14 % | 55 to 58 % |",
        "times the share that stays",
        "A cut needs a gain of 10 %",
        "by more than both 50 % and 10 ms",
        "minus 2 % for each of its handlers",
    ] {
        assert!(markdown.contains(expected), "{expected}\n{markdown}");
    }
}

#[test]
fn eight_cuts_fit_one_screen_with_the_size_and_a_loop() {
    let others = (1..8).map(|number| cut(&format!("recommendation{number}"), 0.01, 1.5));
    let mut report = report(others.chain([cut("catalog", 0.5, 0.2)]).collect());
    report.sizes = Some(sizes(None));
    report.placements[0].loops = sequential_loop();

    let screen = report.to_document().to_screen();

    assert_eq!(screen.matches("no gain").count(), 7, "{screen}");
    for expected in [
        "CPU time per request: the rest 4.50 ms, catalog 7.50 ms.",
        "Memory with shared pages: the rest 50 MB, catalog 50 MB.",
        "N+1: pricing calls",
        "20.0 ms per loop in the monolith",
        "Apply it: ",
    ] {
        assert!(
            screen.replace('\n', " ").contains(expected),
            "{expected}\n{screen}"
        );
    }
    assert!(screen.lines().count() <= 24, "{screen}");
}

#[test]
fn first_screen_says_what_batching_saves_of_the_time_that_a_cut_adds() {
    for (added_ms, saving) in [
        (
            2.0,
            "≈1.60 ms of the 2.00 ms that the cut \"stock\" adds to an average request.",
        ),
        (
            0.05,
            "up to ≈120 µs of the <150 µs that the cut \"stock\" adds to an average request.",
        ),
        (-0.5, "80 % of the calls across the cut \"stock\"."),
    ] {
        let chatty = RankedCut {
            crossing_calls: 25.0,
            crossing_loop: Some(CallLoop {
                handler: "pricing".parse().unwrap(),
                callee: "stock".parse().unwrap(),
                function: None,
                repeats_per_call: 21.0,
                spare_calls: 20.0,
            }),
            ..cut("stock", 0.02, added_ms)
        };
        // The cut of the caller ranks higher, and the same loop crosses it.
        let caller = RankedCut {
            crossing_calls: 40.0,
            crossing_loop: chatty.crossing_loop.clone(),
            ..cut("pricing", 0.4, 0.05)
        };
        let others = (3..8).map(|number| cut(&format!("other{number}"), 0.01, 1.5));
        let mut report = report(others.chain([caller, chatty, cut("catalog", 0.5, 0.2)]).collect());
        report.sizes = Some(sizes(None));

        let screen = report.to_document().to_screen().replace('\n', " ");
        let expected =
            format!("N+1: pricing calls stock 21 times in a loop. One call for all would save {saving}");
        assert!(screen.contains(&expected), "{screen}");
    }
}

#[test]
fn page_has_its_parts_in_order_and_the_map_of_the_cut() {
    let mut report = with_three_cuts();
    report.sizes = Some(sizes(Some(200.0)));
    let document = report.to_document();

    let markdown = document.to_markdown();
    assert!(markdown.starts_with("## Split off catalog. "), "{markdown}");
    let headings: Vec<&str> = markdown
        .lines()
        .filter_map(|line| line.strip_prefix("### "))
        .collect();
    let first_words: Vec<&str> = headings
        .iter()
        .filter_map(|text| text.split(' ').next())
        .collect();
    assert_eq!(
        first_words,
        [
            "Cost",
            "Summary",
            "The",
            "The",
            "Cost",
            "Benefits",
            "Size",
            "Obstacles",
            "Method"
        ]
    );
    for expected in [
        "`cleave place together --split catalog` applies it",
        "| index | 40.0 ms | 40.4 ms | +400 ± 100 µs |",
        "h2 ==> h1",
        "h2 --> h0",
    ] {
        assert!(markdown.contains(expected), "{expected}\n{markdown}");
    }
    assert!(
        document
            .to_html()
            .contains("Processes: frontend with cart; catalog")
    );
}

#[test]
fn benefits_have_the_kill_of_the_cut_and_the_plain_names_of_the_sides() {
    let slow = |side: &str| Impact {
        side: side.to_owned(),
        fault: FaultKind::Slow,
        handlers: vec!["catalog".parse().unwrap()],
        success_share: Some(0.5),
        ..Impact::default()
    };
    let mut report = with_three_cuts();
    report.resilience = Some(FaultReport {
        impacts: ["together", "catalog-apart"].map(slow).into(),
        ..FaultReport::default()
    });

    let markdown = report.to_document().to_markdown();
    for expected in [
        "| the monolith | the split |",
        "| catalog is killed |",
        "| catalog is slow |",
    ] {
        assert!(markdown.contains(expected), "{expected}\n{markdown}");
    }
}

#[test]
fn page_says_how_the_cut_was_made_busy_and_names_options_that_work() {
    let page = |outcome, sides| {
        let busy = Busy {
            handlers: vec!["catalog".parse().unwrap()],
            outcome,
            sides,
            ..Busy::default()
        };
        let mut report = with_three_cuts();
        report.resilience = Some(FaultReport {
            busy: vec![busy],
            ..FaultReport::default()
        });
        report.to_document().to_markdown()
    };

    let measured = page(BusyOutcome::Same, vec![BusySide::default(); 2]);
    assert!(
        measured.contains("keeps one core free of long calls"),
        "{measured}"
    );

    assert_eq!(
        measured.matches("does not protect the others").count(),
        1,
        "{measured}"
    );

    let protected = page(BusyOutcome::Protected, vec![BusySide::default(); 2]);
    for once in ["While catalog is busy", "The busy operations reach"] {
        assert_eq!(protected.matches(once).count(), 1, "{protected}");
    }

    // A ranking refuses --rate.
    let too_rare = page(BusyOutcome::TooFewRequests, Vec::new());
    assert!(too_rare.contains("--rate, with --split"), "{too_rare}");
}

#[test]
fn only_a_terminal_names_the_option_for_a_size() {
    let mut report = with_three_cuts();
    report.sizes = Some(sizes(None));

    let document = report.to_document();
    assert!(document.to_screen().contains("--size-for RATE"));
    for page in [document.to_html(), document.to_markdown()] {
        assert!(!page.contains("size-for"), "{page}");
    }
}

#[test]
fn stopped_ranking_claims_no_kills() {
    let mut ranking = with_three_cuts().ranking.unwrap();
    ranking.verdict = None;
    assert!(
        !method_section(&ranking, None)
            .paragraphs
            .concat()
            .contains("killed")
    );
}

#[test]
fn method_names_the_mix_of_the_operations() {
    let ranking = Ranking {
        weights: vec![("index".to_owned(), 7), ("report".to_owned(), 1)],
        ..Ranking::default()
    };
    assert_eq!(
        method_section(&ranking, None).paragraphs,
        ["The figures hold for this mix of operations: \"index\" 87.5 % and \"report\" 12.5 %."]
    );
}

#[test]
fn only_a_chosen_cut_with_the_same_answers_has_a_command() {
    let mut changed = with_three_cuts();
    changed.changed_answers = vec![ChangedAnswers::default()];
    let mut stopped = with_three_cuts();
    stopped.interrupted = true;
    stopped.ranking.as_mut().unwrap().verdict = None;

    for (report, title) in [
        (
            report(vec![cut("ad", 0.02, 0.05)]),
            "Split nothing. The closest cut is ad",
        ),
        (changed, "The split changes the answers."),
        (stopped, "Stopped early. There is no verdict"),
    ] {
        let document = report.to_document();
        assert!(document.title.starts_with(title), "{}", document.title);
        assert!(!document.to_text().contains("cleave place"), "{title}");
    }
}

#[test]
fn ranking_without_cuts_says_why_no_handler_could_move() {
    let mut ranking = Ranking {
        left_out: vec![LeftOut {
            handler: "web".parse().unwrap(),
            reason: "it is the entry point".to_owned().into(),
        }],
        ..Ranking::default()
    };
    ranking.judge();
    let report = Report {
        ranking: Some(Box::new(ranking)),
        ..Report::default()
    };

    let screen = report.to_document().to_screen();

    assert!(screen.starts_with("Split nothing"), "{screen}");
    assert!(
        screen.contains("Not judged: web, because it is the entry point."),
        "{screen}"
    );
}

#[test]
fn verdict_says_in_every_format_which_handlers_it_does_not_cover() {
    let mut report = report(vec![cut("ad", 0.02, 0.05)]);
    let ranking = report.ranking.as_mut().unwrap();
    let reached = names("ad+web").into_iter().collect();
    ranking.left_out = left_out::find(&reached, &names("ad+cart+tax+web"), &["ad".parse().unwrap()]);

    let document = report.to_document();
    assert!(document.title.starts_with("Split nothing."), "{}", document.title);
    for text in [document.to_screen(), document.to_html(), document.to_markdown()] {
        for expected in [
            "2 of 4 handlers were not judged.",
            "Not judged: cart and tax, because no request reaches them. Add requests that do (--scenario).",
        ] {
            assert!(text.replace('\n', " ").contains(expected), "{expected}\n{text}");
        }
    }
}

#[test]
fn page_has_the_table_of_the_cuts_before_any_paragraph() {
    let mut report = with_three_cuts();
    report.sizes = Some(sizes(Some(200.0)));
    report.placements[0].loops = sequential_loop();

    let document = report.to_document();
    for page in [document.to_html(), document.to_markdown()] {
        let [table, paragraph] =
            ["Cost of each cut", "For 200 requests/s"].map(|text| page.find(text).unwrap());
        assert!(table < paragraph, "{page}");
        assert!(page.contains("N+1 calls and queries in the monolith"), "{page}");
    }
}
