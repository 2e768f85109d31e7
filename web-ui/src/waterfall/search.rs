//! Turns what a user types into the search of a trace into a query.

/// Fields in which plain text is searched.
const FIELDS: [&str; 6] = ["handler", "peer", "name", "attribute", "log", "message"];

/// Returns the query. Conditions stay as they are. Other text, and anything in quotes, is searched everywhere.
pub fn query(typed: &str) -> String {
    let quoted = typed.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    if quoted.is_none() && is_query(typed) {
        return typed.to_owned();
    }

    let text = quoted.unwrap_or(typed).replace('\\', "\\\\").replace('"', "\\\"");
    // A pattern with a wildcard has to match the whole value.
    let around = if text.contains(['*', '?']) { "*" } else { "" };
    FIELDS
        .map(|field| format!("{field} =~ \"{around}{text}{around}\""))
        .join(" || ")
}

/// URLs and SQL statements have operators too, but no single name before the first one.
fn is_query(typed: &str) -> bool {
    let is_field = |text: &str| {
        text.starts_with("attr.")
            || !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "._:-".contains(c))
    };
    let typed = typed.trim_start_matches(['!', '(', ' ']);
    let comparison = typed.split_once(['=', '<', '>', '~']);
    typed.starts_with('{') || comparison.is_some_and(|(left, _)| is_field(left.trim_end_matches(['!', ' '])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_stay_as_they_are() {
        for typed in [
            "status = error",
            "{ duration > 5ms }",
            ".user.id!=7",
            "!(handler = cart)",
        ] {
            assert_eq!(query(typed), typed);
        }
    }

    #[test]
    fn other_text_is_searched_in_attributes_too() {
        for (typed, pattern) in [
            ("cart", "cart"),
            ("/users/{id}", "/users/{id}"),
            ("/customer?id=7", "*/customer?id=7*"),
            ("WHERE \"id\" = 7", r#"WHERE \"id\" = 7"#),
            ("\"id=7\"", "id=7"),
        ] {
            assert!(
                query(typed).contains(&format!("|| attribute =~ \"{pattern}\" ||")),
                "{typed}"
            );
        }
    }
}
