//! Reads the steps of a page from its blocks of code.

/// A block of code in a page.
pub enum Step {
    /// Commands, and the JSON that they print if the page shows it.
    Run(String, Option<String>),
    Write {
        path: String,
        text: String,
        appends: bool,
    },
    /// A part of a file that exists.
    Excerpt { path: String, text: String },
}

/// Returns the steps. A block is a file, unless it has commands (`sh`) or their output (`text`, `json`).
pub fn steps(markdown: &str) -> Vec<Step> {
    let parts: Vec<&str> = markdown.split("```").collect();
    let mut steps = Vec::new();
    for [before, block] in parts.as_chunks().0 {
        let (language, text) = block.split_once('\n').expect("a block has lines");
        match (language, steps.last_mut()) {
            ("sh", _) => steps.push(Step::Run(text.trim().to_owned(), None)),
            ("json", Some(Step::Run(_, output))) => *output = Some(text.trim().to_owned()),
            ("text", _) => {}
            _ => steps.push(file_step(before.trim_end(), text.to_owned())),
        }
    }
    steps
}

/// The reader writes a file whose name stands directly before the block. Otherwise the block is from the file that its
/// paragraph names first.
fn file_step(before: &str, text: String) -> Step {
    if let Some((verb, path)) = before.strip_suffix("`:").and_then(|text| text.rsplit_once('`')) {
        return Step::Write {
            path: path.to_owned(),
            text,
            appends: verb.trim_end().ends_with("Add to"),
        };
    }

    let paragraph = before.rsplit("\n\n").next().unwrap_or_default();
    let path = paragraph.split('`').nth(1);
    Step::Excerpt {
        path: path
            .unwrap_or_else(|| panic!("no file is named before:\n{text}"))
            .to_owned(),
        text,
    }
}
