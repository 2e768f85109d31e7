//! `Marker`: what a comment in a migration says about the statements below it. Pure.
//!
//! Only its words count, in any case, because people add and remove spaces, dashes and other decoration.

/// Number of words that are read, more than any marker has.
const WORDS_MAX: usize = 8;
/// Words that can stand around the direction in a heading, as in "Down Migration".
const FILLERS: [&str; 12] = [
    "migration",
    "migrations",
    "migrate",
    "script",
    "section",
    "sql",
    "statements",
    "changes",
    "begin",
    "start",
    "the",
    "this",
];
/// The first words of goose's annotations besides the directions.
const GOOSE_WORDS: [&str; 4] = ["statementbegin", "statementend", "no", "envsub"];
const ROLLBACK_WORDS: [&str; 5] = ["rollback", "undo", "revert", "reverse", "downgrade"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    Up,
    Down,
    /// "Down", a sign and more, such as `Down: drop the table`.
    DownHeading,
    /// Any other text that begins with "down". It is a marker for node-sqlite, but can also be about down payments.
    DownSentence,
    /// A heading such as `Rollback`, which often has only comments below it.
    Rollback,
    /// Another instruction for a tool.
    Other,
}

pub(super) struct Marker {
    pub(super) meaning: Meaning,
    /// True if nobody would write this as an ordinary comment.
    pub(super) is_of_tool: bool,
    pub(super) has_no_transaction: bool,
}

impl Marker {
    /// Reads a comment with its opening signs. Returns `None` for an ordinary one.
    pub(super) fn read(comment: &str) -> Option<Self> {
        let lower = comment.to_ascii_lowercase();
        let words = lower.split(|c: char| !c.is_alphanumeric());
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).take(WORDS_MAX).collect();
        let has_no_transaction = matches!(
            words[..],
            ["goose", "no", "transaction"]
                | ["migrate", "up", "notransaction"]
                | ["migrate", "up", "transaction", "false"]
                | ["tern", "disable", "tx"]
                | ["transactional", "false"]
        );

        // A block of several lines can hold a whole part that is not in use.
        let of_tool = of_tool(&lower, &words).filter(|_| !lower.contains('\n'));
        let of_tool = of_tool.or_else(|| has_no_transaction.then_some(Meaning::Other));
        Some(Self {
            meaning: of_tool.or_else(|| of_heading(&lower, &words))?,
            is_of_tool: of_tool.is_some(),
            has_no_transaction,
        })
    }
}

/// Returns the word before `direction` in a comment of these two words, such as `-- rambler up`.
pub(super) fn word_before<'c>(comment: &'c str, direction: &str) -> Option<&'c str> {
    let mut words = comment
        .split(|c: char| !c.is_alphanumeric())
        .filter(|word| !word.is_empty());
    let first = words.next()?;
    (words.next()?.eq_ignore_ascii_case(direction) && words.next().is_none()).then_some(first)
}

fn of_tool(comment: &str, words: &[&str]) -> Option<Meaning> {
    let has_sign =
        |tool: &str| comment.contains(&format!("+{tool}")) || comment.contains(&format!("{tool}:"));
    let is_tool = |name: &str| match name {
        "goose" if words.len() == 2 => true,
        "goose" | "migrate" => has_sign(name),
        _ => words.len() == 2 && comment.contains(&format!("+{name}")),
    };
    Some(match *words {
        // goose, dbmate, sql-migrate and their ports
        [tool, "up", ..] if is_tool(tool) => Meaning::Up,
        [tool, "down"]
        | [tool, "down", "notransaction"]
        | [tool, "down", "transaction", "true" | "false"]
            if is_tool(tool) =>
        {
            Meaning::Down
        }
        [tool, "down", ..] if is_tool(tool) => Meaning::DownHeading,
        // Goose refuses an unknown annotation too. It may be a misspelled "down".
        ["goose", other, ..] if comment.contains("+goose") && !GOOSE_WORDS.contains(&other) => {
            Meaning::DownHeading
        }
        // Play
        ["ups", ..] if comment.contains("!ups") => Meaning::Up,
        ["downs", ..] if comment.contains("!downs") => Meaning::Down,
        // MyBatis and dbdeploy
        ["undo"] if comment.contains("@undo") => Meaning::Down,
        ["undo", ..] if comment.contains("@undo") => Meaning::DownHeading,
        _ if ends_sentence(comment) => return None,
        // tern
        ["create", "above", "drop", "below"] => Meaning::Down,
        // Liquibase, whose rollbacks are comments
        ["changeset", ..] => Meaning::Other,
        _ => return None,
    })
}

fn of_heading(comment: &str, words: &[&str]) -> Option<Meaning> {
    let is_filler = |word: &str| FILLERS.contains(&word) || word.bytes().all(|byte| byte.is_ascii_digit());
    let is_rollback = |word: &str| ROLLBACK_WORDS.contains(&word);
    // "down 10%" and "down the migration" can be parts of a sentence.
    let is_bare = words
        .iter()
        .all(|word| ["down", "downs", "migration", "migrate"].contains(word) || is_rollback(word));
    let down = if is_bare { Meaning::Down } else { Meaning::DownHeading };
    let begins_with_down = words.first() == Some(&"down");
    let words: Vec<&str> = words.iter().copied().filter(|word| !is_filler(word)).collect();
    let is_heading = |first: &str| {
        let after = comment.split_once(first).unwrap_or_default().1;
        let signs = [
            ":",
            " :",
            " (",
            " - ",
            " \u{2013} ",
            " \u{2014} ",
            " /",
            " migration",
            " script",
        ];
        words.len() == 1 || signs.iter().any(|sign| after.starts_with(sign))
    };
    Some(match words[..] {
        ["down"] if ends_sentence(comment) => Meaning::DownSentence,
        ["up"] if !ends_sentence(comment) => Meaning::Up,
        ["down" | "downs"] => down,
        ["down", other] | [other, "down"] if is_rollback(other) => down,
        // Its statements are inside of the block.
        _ if comment.starts_with("/*") && comment.contains(';') => return None,
        ["down", ..] if is_heading("down") => Meaning::DownHeading,
        _ if begins_with_down => Meaning::DownSentence,
        ["roll", "back"] => Meaning::Rollback,
        [first, ..] if is_rollback(first) && is_heading(first) => Meaning::Rollback,
        _ => return None,
    })
}

/// Returns true for a line of a longer comment, such as "down migration."
fn ends_sentence(comment: &str) -> bool {
    comment.ends_with(['.', ','])
}
