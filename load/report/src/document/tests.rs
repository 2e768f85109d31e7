//! Documents in each format.

use super::*;

fn document(text: &str) -> Document {
    let mut table = Table::new(&[("operation", "What a user does."), ("#p99", "The tail latency.")]);
    table.row([text, "1.0 ms"]);
    Document {
        title: text.to_owned(),
        bars: vec![BarGroup {
            label: text.to_owned(),
            bars: vec![Bar {
                label: text.to_owned(),
                ns: 3e6,
                parts: vec![BarPart {
                    label: text.to_owned(),
                    ns: 1e6,
                    remote_calls: Some(1.0),
                }],
                ..Bar::default()
            }],
        }],
        details: "100 requests/s".to_owned(),
        summary: vec!["A checkout takes 2 ms longer.".to_owned()],
        sections: vec![Section {
            heading: "Operations".to_owned(),
            chart: Some(Chart {
                label: text.to_owned(),
                x: Axis::linear(10.0, |value| value.to_string()),
                y: Axis::linear(7.0, |value| value.to_string()),
                right: None,
                series: vec![Series {
                    name: text.to_owned(),
                    points: vec![(0.0, 1.0), (5.0, f64::NAN), (10.0, 7.0)],
                    ..Series::default()
                }],
            }),
            ..Section::with_table("", table)
        }],
        ..Document::default()
    }
}

#[test]
fn every_format_has_the_same_facts() {
    let document = document("checkout");
    for text in [
        document.to_screen(),
        document.to_text(),
        document.to_html(),
        document.to_markdown(),
    ] {
        for fact in [
            "checkout",
            "3.00 ms",
            "100 requests/s",
            "2 ms longer",
            "1.0 ms",
            "p99",
        ] {
            assert!(text.contains(fact), "{fact}: {text}");
        }
    }
}

#[test]
fn foreign_text_stays_text() {
    let document = document("<b>|x|</b>\u{1b}[31m\n@team");
    assert!(!document.to_html().contains("<b>"));
    assert!(!(document.to_text() + &document.to_screen()).contains('\u{1b}'));
    let markdown = document.to_markdown();
    assert!(markdown.contains(r"| &lt;b&gt;\|x\|&lt;/b&gt;"), "{markdown}");
    assert!(!markdown.contains("@team"), "{markdown}");
}

#[test]
fn numbers_are_aligned_and_long_text_wraps() {
    let mut table = Table::new(&[("edge", "Who calls whom."), ("#share", "Its part of the time.")]);
    table.row(["frontend", "7 %"]);
    table.row([&"word ".repeat(40), "36 %"]);
    let document = Document {
        sections: vec![Section::with_table("Edges", table)],
        ..Document::default()
    };
    let text = document.to_text();
    assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
    let ends: Vec<usize> = text
        .lines()
        .filter(|line| line.ends_with('%'))
        .map(|line| line.chars().count())
        .collect();
    assert_eq!(ends.len(), 2);
    assert_eq!(ends[0], ends[1], "{text}");
}

#[test]
fn each_part_of_a_bar_has_its_own_style() {
    let parts = [
        ("a → b", Some(1.0)),
        ("other edges", None),
        ("own hops", Some(1.0)),
        ("the remainder", None),
    ];
    let mut document = document("checkout");
    document.bars[0].bars[0].parts = Vec::from(parts.map(|(label, remote_calls)| BarPart {
        label: label.to_owned(),
        ns: 1e5,
        remote_calls,
    }));

    let html = document.to_html();
    let legend = html.split("<li><i class=\"").skip(1);
    let classes = std::collections::BTreeSet::from_iter(legend.map(|item| item.split('"').next().unwrap()));
    assert_eq!(classes.len(), parts.len(), "{classes:?}");
    for class in classes {
        assert!(html.contains(&format!(".bars .{class}{{background")), "{class}");
    }
}

#[test]
fn heading_of_a_shortened_work_list_counts_its_items() {
    let screen = |rows| {
        let mut table = Table::new(&[("table", "What needs work.")]);
        (0..rows).for_each(|_| table.row(["an item"]));
        let work_list = vec![Section::with_table("Reads", table)];
        Document {
            work_list,
            ..Document::default()
        }
        .to_screen()
    };

    let shown = screen(40).matches("an item").count();
    assert!(
        screen(40).contains(&format!("Reads, {shown} shown\n")),
        "{}",
        screen(40)
    );
    assert!(screen(2).contains("Reads\n"), "{}", screen(2));
}

#[test]
fn heading_says_how_many_rows_the_screen_shows() {
    let screen = |rows| {
        let mut table = Table::new(&[("calls", "The edge.")]);
        (0..rows).for_each(|_| table.row(["an edge"]));
        let sections = vec![Section::with_table("Parts", table)];
        Document {
            sections,
            ..Document::default()
        }
        .to_screen()
    };

    let shown = screen(40).matches("an edge").count();
    assert!(
        screen(40).contains(&format!("Parts, {shown} of 40 rows\n")),
        "{}",
        screen(40)
    );
    assert!(screen(shown).contains("Parts\n"), "{}", screen(shown));
}

#[test]
fn table_with_wrapped_rows_is_shortened_and_not_left_out() {
    let four_lines = vec!["x".repeat(60); 4].join(" ");
    let mut table = Table::new(&[("cut", "Its handlers.")]);
    (0..8).for_each(|_| table.row([four_lines.as_str()]));
    let document = Document {
        sections: vec![Section::with_table("Cuts", table)],
        ..Document::default()
    };

    let screen = document.to_screen();

    assert!(screen.contains("Cuts, 4 of 8 rows\n"), "{screen}");
}

/// Every mode of `cleave load` is a document, so no result can exceed the screen. Warnings add lines.
#[test]
fn any_document_fits_one_screen() {
    use unicode_width::UnicodeWidthStr;
    let texts = [
        "a".to_owned(),
        "long words ".repeat(40),
        "茶".repeat(300),
        "x".repeat(500),
    ];
    for (text, count) in texts
        .iter()
        .flat_map(|text| [1, 3, 60].map(|count| (text, count)))
    {
        let one = document(text);
        let many = Document {
            warnings: vec![text.clone(); count - 1],
            options: vec!["--rate"],
            bars: vec![one.bars[0].clone(); count],
            summary: vec![text.clone(); count],
            details: text.clone(),
            sections: vec![one.sections[0].clone(); count],
            ..one
        };
        let screen = many.to_screen();
        assert!(screen.lines().all(|line| line.width() <= 80), "{screen}");
        assert!(screen.lines().last().unwrap().contains("--details"), "{screen}");

        let (warnings, options) = Default::default();
        let result = Document {
            warnings,
            options,
            ..many
        }
        .to_screen();
        assert!(result.lines().count() <= 23, "{result}");
        assert!(result.lines().all(|line| screen.contains(line)), "{screen}");
    }
}

#[test]
fn axis_ends_at_a_round_number() {
    let axis = Axis::linear(7.3, |value| format!("{value:.0}"));
    assert_eq!((axis.low, axis.high), (0.0, 8.0));
    assert_eq!(axis.marks.len(), 5);
    assert_eq!(Axis::linear(0.0, |value| value.to_string()).low, 0.0);
}

#[test]
fn logarithmic_axis_contains_its_values() {
    for (low, high) in [(1e6, 1e6), (1.3e6, 4.1e7), (2e3, 9e9)] {
        let axis = Axis::logarithmic(low, high, |value| value.to_string());
        assert!(
            axis.low <= low && axis.high >= high && axis.low < axis.high,
            "{axis:?}"
        );
        assert!((2..=7).contains(&axis.marks.len()), "{axis:?}");
    }
}

#[test]
fn details_are_only_in_formats_with_room() {
    let mut document = document("checkout");
    document.sections[0].is_detail = true;
    assert!(!document.to_screen().contains("1.0 ms") && document.to_text().contains("1.0 ms"));
    assert!(document.to_html().contains("<summary>Operations</summary>"));
    let markdown = document.to_markdown();
    assert!(
        markdown.contains("<details><summary>Operations</summary>\n\n| operation"),
        "{markdown}"
    );
}

#[test]
fn no_format_keeps_control_characters() {
    let hostile = "a\x1b[2J\x07\u{9b}\u{202e}b";
    let document = Document {
        title: hostile.to_owned(),
        sections: vec![Section {
            is_detail: true,
            ..Section::with_paragraphs(hostile, vec![hostile.to_owned()])
        }],
        ..Document::default()
    };
    for text in [document.to_text(), document.to_html(), document.to_markdown()] {
        assert!(!text.contains(['\x1b', '\x07', '\u{9b}', '\u{202e}']), "{text:?}");
    }
}

#[test]
fn html_shows_backticks_as_code() {
    let document = Document {
        title: "Split `<a>` or `b`, not `c".to_owned(),
        ..Document::default()
    };
    let heading = "<h1>Split <code>&lt;a&gt;</code> or <code>b</code>, not `c</h1>";
    assert!(document.to_html().contains(heading));
}

#[test]
fn formats_with_room_explain_the_columns() {
    let mut document = document("checkout");
    document.sections.push(document.sections[0].clone());
    assert_eq!(document.to_text().matches("p99: The tail latency.").count(), 1);
    assert!(document.to_markdown().contains("- **p99**: The tail latency."));
    assert!(
        document
            .to_html()
            .contains("<dt>p99</dt><dd>The tail latency.</dd>")
    );
}

#[test]
fn long_routes_keep_different_labels() {
    let routes = [
        "GET /api/v1/organizations/users",
        "GET /api/v1/organizations/teams",
    ];
    let both = Document {
        bars: routes.map(|route| document(route).bars).concat(),
        ..Document::default()
    };
    let screen = both.to_screen();
    assert!(routes.into_iter().all(|route| screen.contains(route)), "{screen}");
}

#[test]
fn every_format_names_the_kind_of_build_once() {
    let formats = [
        Document::to_screen,
        Document::to_text,
        Document::to_html,
        Document::to_markdown,
    ];
    for build in [None, Some(Build::Release), Some(Build::Debug)] {
        let crowded = Document {
            build,
            summary: vec!["A sentence.".to_owned(); 40],
            details: ["a detail"; 20].join(" · "),
            ..Document::default()
        };
        assert_eq!(crowded.to_screen().lines().count(), 23);

        for text in formats.map(|render| render(&crowded)) {
            for kind in [Build::Release, Build::Debug] {
                assert_eq!(
                    text.matches(kind.label()).count(),
                    usize::from(build == Some(kind)),
                    "{text}"
                );
            }
            assert_eq!(
                text.contains("its calls cost less"),
                build == Some(Build::Debug),
                "{text}"
            );
        }
    }
}

#[test]
fn clipped_end_of_an_error_bar_has_no_cap() {
    for (interval, end) in [
        ((2e6, 4e6), "%"),
        ((2e6, 9e6), "%;border-right:0"),
        ((-1e6, 4e6), "%;border-left:0"),
    ] {
        let mut document = document("checkout");
        document.bars[0].bars[0].interval_ns = Some(interval);
        assert!(
            document.to_html().contains(&format!("{end}\"></u>")),
            "{interval:?}"
        );
    }
}

#[test]
fn terminal_cuts_names_of_columns_only_without_room() {
    for (count, expected) in [(2, "database-engine-apart"), (5, "database-engi…")] {
        let table = Table::new(&vec![("#database-engine-apart", "A side."); count]);
        let rows = text::table_rows(&table, 80);
        assert_eq!(rows[0][0].matches(expected).count(), count, "{rows:?}");
    }
}

#[test]
fn terminal_shows_long_labels_of_bars_whole() {
    let mut document = document("checkout");
    let operation = "GET /api/v1/inventory/reservations?warehouse=7";
    let side = "nebula-inventory-apart+15ms";
    document.bars[0].label = operation.to_owned();
    document.bars[0].bars[0].label = side.to_owned();

    let lines = bars::lines(&document.bars, 80).concat();
    assert_eq!(lines[0], operation);
    assert!(lines[1].contains(side), "{lines:?}");
    assert!(
        lines.iter().all(|line| line.trim_end().chars().count() <= 80),
        "{lines:?}"
    );
}

#[test]
fn long_operation_does_not_shrink_the_bars() {
    for width in 1..100 {
        let mut document = document("checkout-apart");
        document.bars[0].label = "x".repeat(width);
        document.bars[0].bars[0].change = "+1.99 ± 0.19 ms".to_owned();

        let screen = document.to_screen();
        assert!(screen.matches('█').count() >= 16, "{screen}");
    }
}

#[test]
fn section_off_the_screen_is_open_elsewhere_with_its_map() {
    let hostile = "a\"]\n```<b>";
    let map = SidePicture {
        nodes: [("web", "home"), (hostile, "other")]
            .map(|(handler, node)| (handler.to_owned(), node.to_owned()))
            .into(),
        edges: vec![SideEdge {
            caller: "web".to_owned(),
            callee: hostile.to_owned(),
            calls_per_request: None,
            remote: true,
        }],
        ..SidePicture::default()
    };
    let section = Section {
        maps: vec![map],
        ..Section::with_paragraphs("The cut", vec!["It has two processes.".to_owned()])
    };
    let document = Document {
        sections: vec![section.off_screen()],
        ..Document::default()
    };

    assert!(!document.to_screen().contains("The cut"));
    let html = document.to_html();
    assert!(html.contains("<h2>The cut</h2>") && html.contains("class=\"processes\""));
    let markdown = document.to_markdown();
    assert!(
        markdown.contains("### The cut") && markdown.contains("h1 ==> h0"),
        "{markdown}"
    );
    assert!(
        markdown.matches("```").count() == 2 && !markdown.contains("<b>"),
        "{markdown}"
    );
}

#[test]
fn screen_has_the_sentences_of_a_conclusion_without_a_table_once() {
    let document = Document {
        conclusion: Some(Section::with_paragraphs(
            "Benefits",
            vec!["None is known.".to_owned()],
        )),
        ..document("title")
    };
    assert_eq!(document.to_screen().matches("None is known.").count(), 1);
}
