//! Valid scenario files, and the problems reported for invalid ones.

use cleave_common::splitmix64::mix;
use cleave_common::test_seed;

use super::*;

fn scenario(text: &str) -> Result<Scenario, Problems> {
    Scenario::parse(text)
}

struct Files;

impl Inputs for Files {
    fn bytes(&self, _: &str) -> Result<Vec<u8>, cleave_protocol::InvalidInput> {
        Err("no such file".into())
    }

    fn text(&self, file: &str) -> Result<String, cleave_protocol::InvalidInput> {
        Ok(if file == "bad.csv" {
            "a,b\n1\n"
        } else if file == "bare.csv" {
            "ann,hunter2\nbo,b2\n"
        } else {
            "user;password;n\nann;x;1\nbo;y;1,500\n"
        }
        .to_owned())
    }

    fn environment(&self, _: &str) -> Result<String, cleave_protocol::InvalidInput> {
        Err("it is not set".into())
    }
}

/// Returns the first scenario of the manual.
fn documented() -> &'static str {
    let manual = include_str!("../../../../../docs/measure/load-tests.md");
    manual
        .split("```toml\n")
        .nth(1)
        .unwrap()
        .split("```")
        .next()
        .unwrap()
}

#[test]
fn reports_all_problems_with_lines() {
    let text = r#"nmae = "x"
timeout = "soon"
[variables.product]
values = []
[[operations]]
name = "one"
weight = 0
steps = [{ method = "GTE", path = "product/{prodct}" }]
[[operations]]
name = "one"
steps = [{ path = "/", form = { a = "b" }, status = 700 }]
[[operations]]
name = "two"
"#;
    let problems = scenario(text).unwrap_err();
    let found: Vec<(usize, String)> = problems.0.iter().map(|p| (p.line, p.to_string())).collect();
    let expected = [
        (1, "`nmae`"),
        (2, "soon"),
        (4, "no values"),
        (7, "`weight` of operation `one`"),
        (8, "`GTE`"),
        (8, "must start with `/`"),
        (8, "did you mean `product`?"),
        (9, "two operations are named `one`"),
        (11, "sends a form with GET"),
        (
            11,
            "`status` of step 1 of `one`: expected a whole number, 100 to 599",
        ),
        (12, "no `steps`"),
    ];
    for (line, part) in expected {
        // The parser starts a table's span either at its header or at its first key.
        assert!(
            found
                .iter()
                .any(|(at, text)| at.abs_diff(line) <= 1 && text.contains(part)),
            "no problem with {part} near line {line} in {found:#?}"
        );
    }
    assert_eq!(found.len(), expected.len(), "{found:#?}");
}

/// A variable, keys of a step, and the line and a part of the problem.
const MISTAKES: &[(&str, &str, usize, &str)] = &[
    (
        "a = { csv = 'bad.csv' }",
        "json = '{a.b}'",
        2,
        "`bad.csv`, line 2: the row has 1 of the 2 columns",
    ),
    (
        "a = { csv = 'a.csv' }",
        "json = ['{a.n:number}']",
        7,
        "`a.csv`, line 3: a value of `a.n` is not a number",
    ),
    (
        "a = { csv = 'a.csv' }",
        "body = '{a.usr}'",
        7,
        "`{a.usr}` is not a column of `a.csv`",
    ),
    (
        "a = { csv = 'bare.csv' }",
        "body = '{a.hunter}'",
        7,
        "from its line 1; correct the name",
    ),
    (
        "a = { csv = 'bare.csv' }",
        "body = '{word}'",
        7,
        "known are `session`, `a.COLUMN`",
    ),
    (
        "a = { discover = { path = 'b?c=hunter2', attribute = 'd' } }",
        "",
        2,
        "must start with `/`",
    ),
    (
        "a = 'env:hunter2'",
        "body = '{a}'",
        2,
        "cannot read the environment variable of `a`: it is not set",
    ),
    ("a = 'hunter2'", "", 2, "must be \"env:NAME\", or a table"),
    ("a = { uuid = true, pasword = 'hunter2' }", "", 2, "unknown key"),
    (
        "",
        "headers = { 'a: hunter2' = [] }",
        7,
        "letters, digits and hyphens",
    ),
    ("a = { uuid = true, in_order = true }", "", 2, "has no list"),
    ("", "pause = '1s'", 3, "before its first step"),
    ("", "pause = ['2s', '1s']", 7, "the shortest and the longest"),
    (
        "",
        "[[setup]]\npath = '/'\npause = '1s'",
        7,
        "cannot have a `pause`",
    ),
    ("a = { random = [5, 1] }", "", 2, "such as `[1, 10]`"),
    ("a = { counter = -1 }", "", 2, "the first number"),
    ("a = { uuid = true, counter = 1 }", "", 2, "exactly one of"),
    (
        "a = { uuid = true }",
        "capture = { a = { regex = 'x' } }",
        7,
        "choose another name",
    ),
    (
        "a = { uuid = true }",
        "body = '{a:number}'",
        7,
        "whole string in `json`",
    ),
    ("", "body = { file = 'x' }", 7, "cannot read `x`: no such file"),
    ("", "body = '{\"password\": \"hunter2\"}'", 7, "use `json`"),
    ("", "body = 'hunter2{'", 7, "write `{{`"),
    ("", "json = '{\"a\": {n}}'", 7, "put variables in quotes"),
    ("", "json = { a = inf }", 7, "write it as a string"),
    ("", "json = {}\nbody = ''", 7, "both `json` and `body`"),
    ("", "method = 'post'", 7, "did you mean `POST`?"),
    ("", "headers = { 'a b' = '1' }", 7, "letters, digits and hyphens"),
    ("", "headers = { a = \"hunter2\\n\" }", 7, "line break"),
    ("", "headers = { Content-Length = 3 }", 7, "follows from the body"),
    (
        "",
        "check = { '$.data.items[0]' = 1 }",
        7,
        "write `\"/data/items/0\"`",
    ),
    ("", "capture = { a = '/token' }", 7, "{ json = "),
    (
        "",
        "capture = { a = { regex = 'x', decode = 'url' } }",
        7,
        "\"percent\" or \"html\"",
    ),
    ("", "capture = { a = { regex = '(' } }", 7, "unclosed group"),
    (
        "",
        "contains = 'a'\nheaders = { Accept-Encoding = 'gzip' }",
        5,
        "compressed",
    ),
    (
        "",
        "capture = { a = { regex = 'x' } }\n[[operations]]\nname = 'y'\nsteps = [{ path = '/{a}' }]",
        10,
        "capture it in `setup`",
    ),
    (
        "",
        "capture = { token = { regex = 'x' } }\n[headers]\na = '{tokn}'",
        9,
        "did you mean `token`?",
    ),
];

#[test]
fn each_mistake_gives_one_problem_with_line_and_remedy() {
    for &(variables, step, line, expected) in MISTAKES {
        let text = format!(
            "[variables]\n{variables}\n[[operations]]\nname = 'x'\n[[operations.steps]]\npath = '/'\n{step}\n"
        );
        let problems = Scenario::parse_with(&text, &Files).unwrap_err();
        let [problem] = problems.0.as_slice() else {
            panic!("{text}{problems}")
        };
        assert!(
            problem.line == line && problem.reason.contains(expected),
            "{text}{problem}"
        );
        assert!(!problem.to_string().contains("hunter2"), "{problem}");
    }
}

#[test]
fn scenario_without_inputs_reads_nothing() {
    let text = r#"
variables = { a = { csv = "a.csv" }, b = "env:HOME" }
[[operations]]
name = "x"
steps = [{ path = "/{env:PATH}", body = { file = "c" } }, { method = "PUT", path = "/", multipart = { d = { file = "d" } } }]
"#;
    let problems = scenario(text).unwrap_err().to_string();
    assert_eq!(problems.matches("only a scenario file").count(), 5, "{problems}");
}

#[test]
fn changed_text_never_panics() {
    let example = Scenario::parse_with(documented(), &Files).unwrap();
    assert_eq!((example.setup.len(), example.operations.len()), (1, 2));
    let pieces = [
        "{", "}", "\"", "é", "[]", "\n", "=", ".", ":number", "-", ",", ";", "{token}", "",
    ];
    for seed in test_seed::seeds(1_000) {
        let mut chars: Vec<String> = documented().chars().map(String::from).collect();
        for change in 0..1 + seed % 3 {
            let random = mix(seed * 4 + change) as usize;
            let at = random % chars.len();
            pieces[(random >> 32) % pieces.len()].clone_into(&mut chars[at]);
        }
        let text = chars.concat();
        let lines = 1..=text.lines().count() + 1;
        let problems = Scenario::parse_with(&text, &Files)
            .err()
            .map(|problems| problems.0);
        let mut problems = problems
            .into_iter()
            .flatten()
            .chain(crate::scenario::csv::parse(&text).err());
        assert!(problems.all(|problem| lines.contains(&problem.line)), "{text}");
    }
}

#[test]
fn steps_above_the_limit_are_not_read() {
    let text = format!(
        "[[operations]]\nname = 'x'\nsteps = [{}]",
        "{ path = 1 },".repeat(2_000)
    );
    let problems = scenario(&text).unwrap_err();
    assert_eq!(problems.0.len(), 1 + STEPS_MAX);
    assert!(
        problems.to_string().contains("must have 1 to 32 entries"),
        "{problems}"
    );
}

#[test]
fn page_of_a_discovery_is_named_without_its_query() {
    let text = "variables.id.discover = { path = '/list?appid=hunter2', attribute = 'data-id' }
        operations = [{ name = 'a', steps = [{ path = '/{id}' }] }]";
    assert_eq!(scenario(text).unwrap().discoveries[0].path, "/list");
}

#[test]
fn broken_toml_names_the_line() {
    let problems = scenario("name = \"x\"\n[[operations]\n").unwrap_err();
    assert!(problems.0.iter().any(|problem| problem.line == 2), "{problems}");
}

#[test]
fn empty_file_names_missing_keys() {
    assert!(
        scenario("")
            .unwrap_err()
            .to_string()
            .contains("`operations` is missing")
    );
}
