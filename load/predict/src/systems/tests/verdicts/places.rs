//! The files and lines in a work list.

use cleave_protocol::api::advice::WorkCause;

use super::*;

#[test]
fn statement_of_the_framework_has_the_file_of_its_view() {
    let page = [
        "1 0 server shop 1 5001 name=page otel.scope.name=cleave.record record.operation=request record.module=blog record.file=blog.py"
            .to_owned(),
        statement(2, 1, "SELECT 1 FROM cart_3"),
    ];
    let work = rank(&[(10, page.to_vec()), (20, route("cart", 5_001, &[]))]).work;
    assert_eq!(work[0].location.as_deref(), Some("blog.py"), "{work:?}");

    let with_line = statement(3, 1, "SELECT 2 FROM cart_3") + " code.file.path=blog.py code.line.number=7";
    let page = [&page[..], &[with_line]].concat();
    let work = rank(&[(10, page), (20, route("cart", 5_001, &[]))]).work;
    assert_eq!(work[0].location.as_deref(), Some("blog.py:7"), "{work:?}");
}

#[test]
fn module_that_writes_a_foreign_table_has_the_lines_of_its_reads_too() {
    let at_line =
        |line, text| statement(line, 2, text) + &format!(" code.file.path=blog.py code.line.number={line}");
    let uses = [
        at_line(10, "DELETE FROM cart_3"),
        at_line(11, "SELECT 1 FROM cart_3"),
    ];

    let work = rank(&[(10, route("blog", 5_001, &uses)), (20, route("cart", 5_001, &[]))]).work;
    assert_eq!(work[0].location.as_deref(), Some("blog.py:10"), "{work:?}");
    assert!(work[0].text.ends_with("; read at blog.py:11"), "{work:?}");
}

#[test]
fn statement_of_a_general_helper_has_the_line_of_the_dependency_that_runs_it() {
    let by_helper = |id, table: &str| {
        statement(id, 3, &format!("SELECT 1 FROM {table}"))
            + " code.file.path=repository.py code.line.number=9"
    };
    let page = vec![
        "1 0 server shop 1 5001 name=page otel.scope.name=cleave.record record.operation=request record.module=blog record.file=blog.py"
            .to_owned(),
        "2 1 internal shop 11 901 record.role=callback code.file.path=login.py code.line.number=7".to_owned(),
        "3 2 internal shop 21 801 code.file.path=repository.py code.line.number=5".to_owned(),
        by_helper(4, "cart_3"),
        by_helper(5, "news_3"),
        by_helper(6, "unowned"),
    ];
    let owners = ["cart", "news"].map(|module| (20, route(module, 5_001, &[])));

    let ranking = rank(&[&[(10, page)], &owners[..]].concat());

    let table = ranking.tables.iter().find(|used| used.table == "cart_3").unwrap();
    let reader = table.users.iter().find(|user| user.module == "blog").unwrap();
    assert!(
        reader.location.as_ref().unwrap().contains("login.py:7"),
        "{reader:?}"
    );
}

#[test]
fn shared_transaction_has_the_line_of_each_route_that_makes_it() {
    let page = |line: u32| {
        let write = |id, table: &str| {
            let text = statement(id, 2, &format!("DELETE FROM {table}"));
            format!("{text} record.transaction=1 code.file.path=blog.py code.line.number={line}")
        };
        (
            10,
            route("blog", 5_001, &[write(10, "cart_3"), write(11, "blog_3")]),
        )
    };

    let work = rank(&[page(7), page(9), (40, route("cart", 5_001, &[]))]).work;

    let item = work
        .iter()
        .find(|item| item.cause == WorkCause::Transaction)
        .unwrap();
    let places = format!("{:?} {}", item.location, item.text);
    assert!(
        places.contains("blog.py:7") && places.contains("blog.py:9"),
        "{item:?}"
    );
}

#[test]
fn split_warns_of_the_tables_that_its_copy_of_the_middleware_needs() {
    let login = [
        "10 1 internal shop 1 11 record.role=middleware code.file.path=login.py code.line.number=3"
            .to_owned(),
        statement(11, 10, "SELECT 1 FROM cart_3"),
    ];
    let routes = [
        route("cart", 5_001, &login),
        route("blog", 5_001, &login),
        route("news", 5_001, &[]),
        route("cached", 5_001, &login[..1]),
    ];
    let spans = routes
        .iter()
        .zip([100, 200, 300, 400])
        .flat_map(|(lines, first)| {
            recorded(
                first..first + 10,
                &Vec::from_iter(lines.iter().map(String::as_str)),
            )
        });
    let spans = Vec::from_iter(spans);
    let warnings = |module: &str| ask(&spans, serde_json::json!({"split": [module]})).warnings;

    assert_eq!(
        warnings("blog"),
        ["Its middleware also needs the table cart_3, which no figure counts."]
    );
    assert_eq!(warnings("cached"), warnings("blog"));
    assert!(warnings("cart").is_empty() && warnings("news").is_empty());
}
