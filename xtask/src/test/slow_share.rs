//! `SlowShare`: the slow tests that a full run includes without `--slow`.
//!
//! The commit chooses them. So every slow test runs now and then, and a second run of a commit has the same tests.

use crate::command;
use crate::project::Project;

/// Number of shares into which the slow tests are divided.
const SHARES: usize = 6;

/// One of the shares.
#[derive(Debug, Clone, Copy)]
pub struct SlowShare(usize);

impl SlowShare {
    /// Returns the share of the current commit. All sources without git have the same one.
    pub fn of_checkout(project: &Project) -> Self {
        let mut git = command::program("git");
        let commit = command::capture_stdout(git.current_dir(&project.root).args(["rev-parse", "HEAD"]));
        Self::of_commit(&commit.unwrap_or_default())
    }

    fn of_commit(commit: &str) -> Self {
        let number = commit
            .get(..7)
            .and_then(|start| usize::from_str_radix(start, 16).ok());
        Self(number.unwrap_or_default() % SHARES)
    }

    /// Takes its tests from all slow ones. They are dealt out by name, so each share has few of one kind.
    pub fn choose(self, mut tests: Vec<String>) -> Vec<String> {
        tests.sort();
        tests.into_iter().skip(self.0).step_by(SHARES).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_test_is_in_one_share_whatever_the_order() {
        let tests: Vec<String> = ('a'..='m').map(String::from).collect();
        let mut chosen = Vec::new();
        for commit in 0..SHARES {
            let share = SlowShare::of_commit(&format!("f00000{commit}abc\n"));
            let own = share.choose(tests.clone());
            assert!((2..=3).contains(&own.len()), "{own:?}");
            assert_eq!(own, share.choose(tests.iter().rev().cloned().collect()));
            chosen.extend(own);
        }

        chosen.sort();
        assert_eq!(chosen, tests);
    }
}
