//! What moves of queues mean for backups. A restoration takes `queue.db` back in time, but no server.

use std::collections::BTreeSet;
use std::path::Path;

use cleave_broker::queue::{EngineAddress, StoredMove, stored_moves};
use cleave_protocol::format::shell_word;

use super::archive::Gap;
use crate::origin::Origin;

/// Returns the queues that were moving when the snapshots began. `copies` has the records from before them.
pub(super) fn moving(data: &Path, copies: &Path) -> Vec<Gap> {
    // A damaged file is a gap itself.
    let before = stored_moves(copies).unwrap_or_default();
    let mut moves = stored_moves(data).unwrap_or_default();
    moves.retain(|queue, now| !now.is_complete || before.get(queue) != Some(&*now));

    let gap = |queue| {
        let reason = format!(
            "the queue `{queue}` moves, so a restore can double or lose its messages; make another backup when \
             `cleave queue move {queue}` has ended"
        );
        Gap::new(&format!("a settled state of the queue {queue}"), reason)
    };
    moves.keys().map(gap).collect()
}

/// Describes the queues whose messages are not where a backup expects them. `data` still has the former data.
pub(super) fn warnings(data: &Path, unpacked: &Path) -> Vec<String> {
    // Damaged files are a reason to restore, and must not prevent it.
    let former = stored_moves(data).unwrap_or_default();
    let configured = Origin::read(data).ok().flatten().map(|origin| origin.servers);
    let restored = stored_moves(unpacked).unwrap_or_default();

    let queues: BTreeSet<_> = former.keys().chain(restored.keys()).collect();
    let mut warnings = Vec::new();
    for queue in queues {
        let text = match (former.get(queue), restored.get(queue)) {
            (_, Some(then)) if !then.is_complete => format!(
                "was moving to {} during the backup; the move continues, and can double messages, so check the queue",
                then.to.shown()
            ),
            (Some(last), then) => match forgotten_server(last, then) {
                Some(server) => format!(
                    "has used {server} since the backup, which does not know that; its messages there wait until you \
                     run `cleave queue move {queue} --to {}`; those that the backup has too then exist twice",
                    shell_word(&server)
                ),
                None if then.is_some_and(|then| then.to.is_same(&last.to)) => continue,
                None => "moved to sqlite after the backup; the moved messages are in the former `queue.db`"
                    .to_owned(),
            },
            (None, Some(then))
                if configured
                    .as_ref()
                    .is_some_and(|servers| may_have_left(&then.to, servers)) =>
            {
                format!(
                    "uses {} as at the time of the backup, whatever cleave.toml names; if it has moved since, move it again",
                    then.to.shown()
                )
            }
            (None, _) => continue,
        };
        warnings.push(format!("the queue `{queue}` {text}"));
    }
    warnings
}

/// Returns a server in which the last move has left messages, unless the move in the backup leads there.
fn forgotten_server(last: &StoredMove, then: Option<&StoredMove>) -> Option<String> {
    let holders = [Some(&last.to), (!last.is_complete).then_some(&last.from)];
    let is_known = |engine: &EngineAddress| then.is_some_and(|then| then.to.is_same(engine));
    holders
        .into_iter()
        .flatten()
        .find(|engine| engine.server().is_some() && !is_known(engine))
        .map(EngineAddress::shown)
}

/// Returns true if the last configuration, which named these servers, suggests another engine.
fn may_have_left(engine: &EngineAddress, servers: &BTreeSet<String>) -> bool {
    engine
        .server()
        .map_or(!servers.is_empty(), |server| !servers.contains(&server))
}
