//! Rules that hold for the whole tree of commands.

use super::*;

/// Returns all visible commands, with the program itself.
fn visible_commands() -> Vec<Command> {
    let mut program = command().disable_help_subcommand(true).term_width(COLUMNS);
    program.build();
    let mut all = Vec::new();
    let mut open = vec![program];
    while let Some(command) = open.pop() {
        open.extend(
            command
                .get_subcommands()
                .filter(|command| !command.is_hide_set())
                .cloned(),
        );
        all.push(command);
    }
    all
}

fn name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or("cleave")
}

#[test]
fn groups_have_the_visible_commands_in_their_order() {
    let program = command();
    let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
    let visible: Vec<&str> = visible.map(Command::get_name).collect();
    assert_eq!(GROUPS.map(|(_, names)| names).concat(), visible);
}

#[test]
fn section_of_commands_has_every_command_and_alias() {
    for mut command in visible_commands() {
        let help = command.render_long_help().to_string();
        let section = help.split_once("Commands:\n").unwrap_or_default().1;
        let section = section.split_once("\n\n").unwrap_or_default().0;
        for verb in command
            .get_subcommands()
            .filter(|verb| !matches!(verb.get_name(), "man" | "pod"))
        {
            for word in verb.get_aliases().chain([verb.get_name()]) {
                let is_listed = section
                    .lines()
                    .any(|line| line.starts_with(&format!("  {word} ")));
                assert!(is_listed, "{} {word}:\n{help}", name(&command));
            }
        }
    }
}

#[test]
fn all_help_fits_a_terminal() {
    let mut wide = Vec::new();
    for mut command in visible_commands() {
        let help = format!("{}{}", command.render_help(), command.render_long_help());
        // Clap would break these lines anywhere, so they are checked before it does.
        let notes = command
            .get_after_long_help()
            .map(ToString::to_string)
            .unwrap_or_default();
        let lines = help.lines().chain(notes.lines());
        wide.extend(
            lines
                .filter(|line| line.chars().count() > COLUMNS)
                .map(str::to_owned),
        );
    }
    assert!(wide.is_empty(), "{}", wide.join("\n"));
}

#[test]
fn short_help_fits_one_screen_and_long_help_has_every_option() {
    const LINES_MAX: usize = 40;
    let mut long = Vec::new();
    for mut command in visible_commands() {
        let lines = command.render_help().to_string().lines().count();
        long.extend((lines > LINES_MAX).then(|| format!("{}: {lines}", name(&command))));
        let help = command.render_long_help().to_string();
        let options = command.get_arguments().filter(|arg| !arg.is_hide_set());
        for option in options.filter_map(Arg::get_long) {
            assert!(
                help.contains(&format!(" --{option}")),
                "{} --{option}",
                name(&command)
            );
        }
    }
    assert!(long.is_empty(), "{long:?}");
}

#[test]
fn unknown_command_gets_at_most_one_suggestion() {
    for (line, expected) in [
        ("cleave split", Some("'place --split'")),
        ("cleave lod", Some("'load'")),
        ("cleave handlers", Some("'handler'")),
        ("cleave queue list", Some("'ls'")),
        ("cleave profile", None),
    ] {
        let error = command().try_get_matches_from(line.split(' ')).unwrap_err();
        let text = with_suggestion(error).to_string();
        let tip = text.lines().find_map(|line| line.split_once("exists: "));
        assert_eq!(tip.map(|(_, meant)| meant), expected, "{text}");
        assert_eq!(text.contains("tip"), expected.is_some(), "{text}");
    }
}

#[test]
fn second_target_points_to_scenarios() {
    let words = "cleave compare --target /a --target /b".split(' ');
    let text = with_suggestion(command().try_get_matches_from(words).unwrap_err()).to_string();
    assert!(text.contains("tip: for several requests"), "{text}");
}

#[test]
fn explanations_stand_beside_or_below_their_examples() {
    assert_eq!(
        paragraph("Two\nlines:\n  a     first\n  bcd  second\n  e \\\n  f"),
        "Two lines:\n  a    # first\n  bcd  # second\n  e \\\n      f"
    );
    let words = " word".repeat(14);
    assert_eq!(
        paragraph(&format!("Text:\n  a  first\n  b {words} last")),
        format!("Text:\n  a\n      # first\n  b\n      #{words}\n      # last")
    );
}

/// Nouns whose objects no command removes: they follow from the placement, the calls, `cleave.toml` or the retention.
const WITHOUT_RM: [&str; 5] = ["node", "edge", "topic", "schedule", "trace"];

#[test]
fn every_noun_has_the_same_verbs() {
    let nouns = visible_commands().into_iter();
    for noun in nouns.filter(|command| command.has_subcommands() && name(command) != "cleave") {
        let verbs = noun.get_subcommands().filter(|verb| !verb.is_hide_set());
        let verbs: Vec<&str> = verbs.flat_map(Command::get_name_and_visible_aliases).collect();
        let has = |verb| verbs.contains(&verb);
        assert!(has("ls") && has("show"), "{}: {verbs:?}", name(&noun));
        assert_eq!(
            has("rm"),
            !WITHOUT_RM.contains(&noun.get_name()),
            "{}",
            name(&noun)
        );
        for synonym in ["list", "get", "describe", "remove", "delete", "revoke", "clear"] {
            assert!(!has(synonym), "{} {synonym}", name(&noun));
        }
    }
}

#[test]
fn common_options_are_the_same_everywhere() {
    for command in visible_commands() {
        for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
            let Some(long) = arg.get_long() else { continue };
            let place = format!("{} --{long}", name(&command));
            for (name, short) in [("follow", 'f'), ("limit", 'n'), ("output", 'o'), ("yes", 'y')] {
                assert_eq!(long == name, arg.get_short() == Some(short), "{place}");
            }
            assert!(!long.ends_with("-ms") && !long.ends_with("-seconds"), "{place}");
            let value = arg.get_value_names().and_then(<[_]>::first);
            let value = value.map_or("", |name| name.as_str());
            assert_eq!(matches!(long, "since" | "until"), value == "WHEN", "{place}");
            let accepts = |text: &str| {
                let alone = Arg::new("value").value_parser(arg.get_value_parser().clone());
                Command::new("test")
                    .arg(alone)
                    .try_get_matches_from(["test", text])
                    .is_ok()
            };
            if matches!(value, "D" | "WHEN") {
                assert!(accepts("150ms") && accepts("2000us") && !accepts("5"), "{place}");
                assert_eq!(accepts("2020-01-02T03:04:05Z"), value == "WHEN", "{place}");
            }
        }
    }
}

#[test]
fn every_example_is_a_valid_command_line() {
    for command in visible_commands() {
        let notes = command
            .get_after_long_help()
            .map(ToString::to_string)
            .unwrap_or_default();
        for line in notes
            .replace("\\\n", "")
            .lines()
            .filter(|line| line.starts_with("  cleave "))
        {
            let line = line.replace(" ID", " 4bf92f3577b34da6a3ce929d0e0e4736");
            // Every second part is in quotes.
            let words = line
                .split('\'')
                .enumerate()
                .flat_map(|(index, part)| match index % 2 {
                    0 => part.split_whitespace().collect(),
                    _ => vec![part],
                });
            let words = words.take_while(|word| !matches!(*word, "#" | "|" | "<" | ">" | ">>"));
            if let Err(error) = super::command().try_get_matches_from(words) {
                panic!("{line}: {error}");
            }
        }
    }
}
