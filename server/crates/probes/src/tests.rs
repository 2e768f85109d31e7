//! What can be checked without Node.js. `server/tracers/tests` runs the results.

use cleave_common::splitmix64::mix;

use super::lines::Position;
use super::*;

fn source(text: &str) -> Source {
    Source {
        file: "/shop/cart.js".into(),
        text: text.to_owned(),
        ..Source::default()
    }
}

/// Returns `NAME:LINE` of each function with a probe, and its form if it has one.
fn probed(source: &Source) -> Vec<String> {
    let describe = |rest: &str| {
        let mut literals = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        let definition: serde_json::Value = serde_json::from_str(&literals.next().unwrap().unwrap()).unwrap();
        let [name, form] = ["name", "form"].map(|key| definition[key].as_str().unwrap_or_default());
        format!("{name}:{} {form}", definition["line"]).trim().to_owned()
    };
    let text = instrument(source).unwrap().text;
    text.split("\"enter\",").skip(1).map(describe).collect()
}

#[test]
fn functions_have_the_names_that_people_use() {
    let text = "exports.a = () => 1; Old.prototype.b = function () {};\r
        class Cart { c() {} d = () => {}; get e() {} }
        const f = memoize(() => items.map((item) => item)), o = { g() {} };
        const logged = (inner) => (...all) => inner(...all);";
    let expected = [
        "a:1",
        "Old.b:1",
        "Cart.c:2",
        "Cart.d:2",
        "Cart.e:2",
        "f:3",
        "(anonymous):3 closure",
        "g:3",
        "logged:4",
        "(anonymous):4 decorator",
    ];
    assert_eq!(probed(&source(text)), expected);
}

#[test]
fn typescript_is_read() {
    let text =
        "function f(a: 1): 1;\nfunction f<T>(this: X, a: T): T { return a as T }\ntype G = () => void;";
    assert_eq!(instrument(&source(text)).unwrap_err(), Error::Syntax);

    let typed = Source {
        is_typescript: true,
        ..source(text)
    };
    assert_eq!(probed(&typed), ["f:2"]);
}

#[test]
fn getters_of_exports_have_no_probe() {
    let text = "__export(all, { a: () => a }); Object.defineProperty(exports, 'b', { get() { return b } });
        Object.defineProperty(cart, 'total', { get() { return 1 } });";
    assert_eq!(probed(&source(text)), ["get:2"]);
}

#[test]
fn what_gets_no_probe_is_named() {
    let text = "function a() { var b; function b() {} }\nasync function c() { await using d = e(); }";
    assert_eq!(probed(&source(text)), ["b:1"]);
    assert_eq!(
        instrument(&source(text)).unwrap().skipped,
        [
            "`a` in line 1 declares a name twice",
            "`c` in line 2 has `await using`"
        ]
    );

    let large = source(&" ".repeat((SOURCE_MIB_MAX << 20) + 1));
    assert_eq!(instrument(&large).unwrap_err(), Error::TooLarge);
}

#[test]
fn positions_count_as_javascript_does() {
    let text = "\u{feff}a\r\nb\u{2028}é😀c";
    let position = Lines::new(text).position(text.find('c').unwrap() as u32);
    assert_eq!(position, Position { line: 2, column: 3 });
}

/// Each `S` and `E` stands for another statement or expression.
const STATEMENTS: [&str; 11] = [
    "x=E\n",
    "return(E)\n",
    "return E,E;",
    "{S S}",
    "if(E)S else S",
    "try{S}catch{S}finally{S}",
    "for await(x of E)S",
    "a:b:for await(const x of[E]){S continue a}",
    "do S while(E);",
    "{yield\n[E]}",
    "{S// é\n}",
];
const EXPRESSIONS: [&str; 9] = [
    "await(E)",
    "(yield)",
    "(yield*E)",
    "`${E}`",
    "async function*(a,{b},...c){'use x'\nS}",
    "class{async*m(){S}}",
    "(a=()=>({}))=>async b=>await b",
    "x?E:E",
    "/`/",
];

fn expand(template: &str, depth: u32, seed: &mut u64) -> String {
    let mut part = |char| {
        let choices: &[&str] = match (char, depth) {
            ('S', 0) => return ";".to_owned(),
            ('E', 0) => return "x".to_owned(),
            ('S', _) => &STATEMENTS,
            ('E', _) => &EXPRESSIONS,
            _ => return String::from(char),
        };
        *seed += 1;
        expand(choices[mix(*seed) as usize % choices.len()], depth - 1, seed)
    };
    template.chars().map(&mut part).collect()
}

#[test]
fn random_programs_stay_valid_and_keep_their_lines() {
    let mut seed = 0;
    for _ in 0..500 {
        let text = expand("async function*f(){S S}", 4, &mut seed);
        let result = instrument(&source(&text))
            .unwrap_or_else(|error| panic!("{error}: {text}"))
            .text;

        assert!(parse(&Allocator::default(), &source(&result)).is_ok(), "{result}");
        assert_eq!(result.lines().count(), text.lines().count(), "{result}");
    }
}
