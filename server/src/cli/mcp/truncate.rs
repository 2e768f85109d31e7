//! Limits the size of results, because they fill the context of a model.

use serde_json::{Value, json};

/// Maximum length of a result in bytes.
const RESULT_BYTES_MAX: usize = 100_000;

/// Returns a result as JSON. If it is too long, its longest lists are shortened, and a hint says how many entries are
/// missing.
pub(super) fn to_text(mut result: Value) -> String {
    let mut text = result.to_string();
    let mut omitted = 0;
    while text.len() > RESULT_BYTES_MAX {
        let Some(list) = longest_list(&mut result) else {
            return cut(&text);
        };
        // The entries have different sizes, so this can take several rounds.
        let kept = (list.len() * RESULT_BYTES_MAX / text.len()).min(list.len() - 1);
        omitted += list.len() - kept;
        list.truncate(kept);
        let hint =
            "some entries are missing, because the result is too long; ask for less, with filters or a limit";
        text = json!({ "result": &result, "omitted_entries": omitted, "hint": hint }).to_string();
    }
    text
}

/// Returns the list with the most text.
fn longest_list(value: &mut Value) -> Option<&mut Vec<Value>> {
    let lists: Vec<&mut Vec<Value>> = match value {
        Value::Array(list) => vec![list],
        Value::Object(fields) => fields.values_mut().filter_map(Value::as_array_mut).collect(),
        _ => Vec::new(),
    };
    lists
        .into_iter()
        .filter(|list| !list.is_empty())
        .max_by_key(|list| list.iter().map(|entry| entry.to_string().len()).sum::<usize>())
}

/// Returns the beginning of a text that has no list.
fn cut(text: &str) -> String {
    let end = text.floor_char_boundary(RESULT_BYTES_MAX);
    json!({ "beginning": text[..end], "hint": "the result is too long; ask for less" }).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_are_shortened_with_a_hint() {
        let short = json!({ "items": [1, 2, 3] });
        assert_eq!(to_text(short.clone()), short.to_string());
        let entries = |count: usize| vec![json!("x".repeat(1_000)); count];
        let text = to_text(json!({ "items": entries(500), "other": entries(5) }));
        assert!(text.len() <= RESULT_BYTES_MAX);
        let shortened: Value = serde_json::from_str(&text).unwrap();
        let kept = shortened["result"]["items"].as_array().unwrap().len();
        assert!(kept > 50, "{kept}");
        assert_eq!(shortened["omitted_entries"], 500 - kept);
        assert_eq!(shortened["result"]["other"].as_array().unwrap().len(), 5);
    }

    #[test]
    fn long_text_is_cut() {
        let text = to_text(json!({ "wit": "ä".repeat(RESULT_BYTES_MAX) }));
        assert!(text.contains("too long"), "{}", text.len());
    }
}
