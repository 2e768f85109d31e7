//! Tests of query completion.

use super::*;

fn names() -> Names {
    Names {
        handlers: vec!["cart".into(), "checkout".into()],
        nodes: vec!["home".into()],
        edges: vec!["cart -> state:store".into()],
        requests: vec!["GET /cart".into()],
    }
}

/// Returns the suggestions at the `§`, without trailing spaces.
fn suggestions_at(text: &str) -> Vec<String> {
    let caret = text.find('§').unwrap();
    let completion = complete(&text.replace('§', ""), caret, &names());
    completion
        .suggestions
        .iter()
        .map(|suggestion| suggestion.text.trim_end().to_owned())
        .collect()
}

#[test]
fn suggests_valid_tokens() {
    assert_eq!(suggestions_at("§")[..3], ["handler", "status", "duration"]);
    assert_eq!(suggestions_at("{ hand§"), ["handler", "root.handler"]);
    assert_eq!(suggestions_at("{ handler §"), ["=", "!=", "=~", "!~"]);
    assert_eq!(suggestions_at("{ handler = §"), ["cart", "checkout"]);
    assert_eq!(suggestions_at("{ handler = ch§"), ["checkout"]);
    assert_eq!(suggestions_at("{ handler = cart §"), ["&&", "||", "}"]);
    assert_eq!(
        suggestions_at("{ handler = cart && sta§"),
        ["status", "root.status"]
    );
    assert_eq!(suggestions_at("{ status = §"), ["ok", "err", "error"]);
    assert_eq!(suggestions_at("{ handler = cart } §"), ["&&", "||", ">>", ">"]);
    assert_eq!(suggestions_at("{ handler = cart } && §")[0], "{ handler");
    assert_eq!(suggestions_at("{ handler = cart } >> §")[0], "{ handler");
    assert_eq!(suggestions_at("{ edge = \"car§"), ["\"cart -> state:store\""]);
    assert_eq!(suggestions_at("{ name = §"), ["\"GET /cart\""]);
    assert_eq!(suggestions_at("duration > 5§"), ["5ms", "50ms", "500ms"]);
    assert_eq!(suggestions_at("duration §")[..2], [">", ">="]);
    assert_eq!(suggestions_at("duration > 5ms && ! §")[0], "handler");
    assert_eq!(suggestions_at("cold = true §"), ["&&", "||"]);
    assert_eq!(suggestions_at(".http.status §").len(), 8);
    assert_eq!(suggestions_at("{ log = §"), Vec::<String>::new());
}

#[test]
fn suggestion_replaces_word_at_caret() {
    let take = |text: &str, which: usize| {
        let caret = text.find('§').unwrap();
        let text = text.replace('§', "");
        let completion = complete(&text, caret, &names());
        let (text, at) = accept(&text, &completion, &completion.suggestions[which]);
        format!("{}§{}", &text[..at], &text[at..])
    };
    assert_eq!(take("{ ha§ndl }", 0), "{ handler§ }");
    assert_eq!(
        take("{ edge = \"ca§rt -> x\" }", 0),
        "{ edge = \"cart -> state:store\"§ }"
    );
    assert_eq!(take("{ status = §", 2), "{ status = error §");
    assert_eq!(take("§", 0), "handler §");
}

#[test]
fn never_panics_on_odd_text_or_caret() {
    for text in [
        "\"",
        "{{{ ) && || = =",
        "ü = ü && \u{1f600} = \"\u{1f600}",
        "a!b<c>d~e",
        "`x",
        "{ a = \"\\",
    ] {
        for caret in 0..=text.len() + 3 {
            let completion = complete(text, caret, &names());
            assert!(
                completion.from <= completion.to && completion.to <= text.len(),
                "{text} {caret}"
            );
            assert!(text.is_char_boundary(completion.from) && text.is_char_boundary(completion.to));
            for suggestion in &completion.suggestions {
                accept(text, &completion, suggestion);
            }
        }
    }
}

#[test]
fn finds_error_position() {
    assert_eq!((character_offset("ü > 5", 4), character_offset("abc", 9)), (4, 3));
    assert_eq!(
        (byte_offset("aü\u{1f600}b", 4), utf16_offset("aü\u{1f600}b", 7)),
        (7, 4)
    );
}
