//! Which functions cross a boundary if a feature has their file only by its name.

use cleave_protocol::api::advice::SourceModule;
use cleave_protocol::api::predictions::RecordingSummary;

use super::*;

/// Returns the calls of `blog` in 20 requests of `cart`, which all call a function in `file`. Half of these read a table.
fn calls_of_blog(file: &str, table: &str, has_tables: bool) -> u64 {
    let function = format!("10 2 internal shop 101 51 code.file.path={file} code.line.number=1");
    let reading = [
        function.clone(),
        statement(11, 10, &format!("SELECT 1 FROM {table}")),
    ];
    let mut blog = route("blog", 5_001, &[]);
    blog.retain(|span| has_tables || !span.contains("DELETE"));
    let routes = [
        route("cart", 5_001, &[function]),
        route("cart", 5_001, &reading),
        blog,
    ];

    let module = |name: &str, paths: &[&str]| SourceModule {
        name: name.to_owned(),
        paths: paths.iter().map(|path| (*path).to_owned()).collect(),
        is_layer: name == "utils",
        ..SourceModule::default()
    };
    let modules = vec![
        module("blog", &["blog", "utils/blog.py"]),
        module("cart", &["cart"]),
        module("utils", &["utils"]),
    ];

    let mut set = SpanSet::new(&PredictionRequest::default()).unwrap();
    set.set_summary(RecordingSummary {
        modules,
        ..RecordingSummary::default()
    });
    for (lines, first) in routes.iter().zip([100, 200, 300]) {
        let lines = Vec::from_iter(lines.iter().map(String::as_str));
        set.add(&recorded(first..first + 10, &lines));
    }

    let edges = set.predict().unwrap().edges.into_iter();
    edges
        .filter(|edge| edge.callee == "blog")
        .map(|edge| edge.calls)
        .sum()
}

#[test]
fn function_in_a_layer_is_copied_unless_it_uses_a_table_of_its_module() {
    assert_eq!(calls_of_blog("utils/blog.py", "cart_3", true), 0);
    assert_eq!(calls_of_blog("utils/blog.py", "blog_3", true), 20);
}

#[test]
fn function_crosses_if_more_than_a_name_speaks_for_its_module_or_no_table_against_it() {
    assert_eq!(calls_of_blog("blog/text.py", "cart_3", true), 20);
    assert_eq!(calls_of_blog("utils/blog.py", "cart_3", false), 20);
}
