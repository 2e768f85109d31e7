//! `cleave completions`: prints the script with which a shell completes commands and options.
//!
//! The script describes the running binary, without its hidden commands. No node is needed.

use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::{Args, Command};
use clap_complete::aot::{Shell, generate};

use super::error::Error;
use super::help;
use super::output::print;

/// Arguments of `cleave completions`.
#[derive(Debug, Args)]
#[command(after_help = "\
Packages install these scripts. After `cargo install`, write the script to your shell's directory and open a new shell.

EXAMPLES:
  mkdir -p ~/.local/share/bash-completion/completions
  cleave completions bash > ~/.local/share/bash-completion/completions/cleave  requires bash-completion
  cleave completions zsh > \"${fpath[1]}/_cleave\"                                 any directory in $fpath, before compinit
  cleave completions fish > ~/.config/fish/completions/cleave.fish")]
pub(super) struct CompletionsArgs {
    /// Shell to print the script for
    #[arg(value_parser = PossibleValuesParser::new(["bash", "zsh", "fish"]).try_map(|name| name.parse::<Shell>()))]
    shell: Shell,
}

pub(super) fn run(args: &CompletionsArgs) -> Result<(), Error> {
    print(&script(args.shell))
}

fn script(shell: Shell) -> String {
    let mut script = Vec::new();
    generate(shell, &mut visible(help::command()), "cleave", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Returns the command line without hidden commands, because the generators would include them.
fn visible(full: Command) -> Command {
    let subcommands = full.get_subcommands().filter(|command| !command.is_hide_set());
    Command::new("cleave")
        .version(env!("CARGO_PKG_VERSION"))
        .args(full.get_arguments().cloned())
        .subcommands(subcommands.cloned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completions_omit_hidden_commands() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let script = script(shell);
            for word in ["place", "status", "deploy", "completions", "ingress", "poisson"] {
                assert!(script.contains(word), "{shell:?} does not know `{word}`");
            }
            // Syntax of a subcommand in bash, zsh and fish.
            for hidden in ["cleave,man)", "'man:", "-a \"man\"", "cleave,drain)"] {
                assert!(!script.contains(hidden), "{shell:?} offers `{hidden}`");
            }
        }
    }
}
